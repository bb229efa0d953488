//! How a command fails: with words that say what to do, and an exit status that a program can read.

use std::fmt;

use crate::api::{ErrorBody, ErrorRow};

/// What went wrong, for the exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The operation failed.
    Failed = 1,
    /// The command line, or a file it names, is wrong.
    Usage = 2,
    /// The node does not answer.
    Unreachable = 3,
}

/// Why a command ends with another status than 0.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// What a program can go by: the code of the admin API's error, or a word for the exit status.
    code: String,
    message: String,
    hint: Option<String>,
    /// The child that the node found fault with.
    pub(crate) child: Option<String>,
}

impl Failure {
    fn new(exit: Exit, code: &str, message: impl fmt::Display) -> Self {
        Self { exit, code: code.to_owned(), message: message.to_string(), hint: None, child: None }
    }

    /// The node refused, or tried and failed.
    pub(crate) fn answered(error: ErrorRow) -> Self {
        let child = error.child;
        Self { code: error.code, child, ..Self::failed(error.message).hint(error.hint) }
    }

    /// The operation was tried and failed.
    pub(crate) fn failed(message: impl fmt::Display) -> Self {
        Self::new(Exit::Failed, "failed", message)
    }

    /// The user gave something that cannot be used.
    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, "usage", message)
    }

    /// Nobody answers where the node should be.
    pub(crate) fn unreachable(message: impl fmt::Display) -> Self {
        Self::new(Exit::Unreachable, "unreachable", message)
    }

    /// The same with what to do about it.
    pub(crate) fn hint(mut self, hint: impl fmt::Display) -> Self {
        let hint = hint.to_string();
        self.hint = (!hint.is_empty()).then_some(hint);
        self
    }

    /// The same after what has to be said first, such as where the fault is.
    pub(crate) fn after(mut self, before: impl fmt::Display) -> Self {
        self.message = format!("{before}: {}", self.message);
        self
    }

    /// The form of the admin API's errors, for programs.
    pub(crate) fn to_json(&self) -> String {
        let (code, message) = (self.code.clone(), self.message.clone());
        let error = ErrorRow { code, message, hint: self.hint.clone().unwrap_or_default(), child: self.child.clone() };
        serde_json::to_string(&ErrorBody { error }).unwrap_or_else(|error| error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

/// What a command comes to.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;
