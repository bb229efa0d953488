//! Command failures: a message, a hint on how to fix the problem, and an exit status.

use std::fmt;

use crate::api::{ErrorBody, ErrorRow};

/// The kind of failure, which is also the exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The operation failed.
    Failed = 1,
    /// The command line, or a file it names, is wrong.
    Usage = 2,
    /// The node does not answer.
    Unreachable = 3,
}

/// The reason why a command exits with a non-zero status.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// A machine-readable code: that of the admin API's error, or the name of the exit status.
    code: String,
    message: String,
    hint: Option<String>,
    /// The id of the child that the node's error refers to, if any.
    pub(crate) child: Option<String>,
    /// For a call that the node answered with an error: whether the child may have handled the message.
    handled: Option<bool>,
    /// Whether the message and hint came from a node. If so, a line break in them can only be part of quoted input, so
    /// it is printed escaped instead of starting a new line.
    is_from_node: bool,
}

impl Failure {
    fn new(exit: Exit, code: &str, message: impl fmt::Display) -> Self {
        Self {
            exit,
            code: code.to_owned(),
            message: message.to_string(),
            hint: None,
            child: None,
            handled: None,
            is_from_node: false,
        }
    }

    /// The node answered with an error: it rejected the request, or the operation failed.
    pub(crate) fn from_node(error: ErrorRow) -> Self {
        let child = error.child;
        let handled = error.may_have_been_handled;
        Self {
            code: error.code,
            child,
            handled,
            is_from_node: true,
            ..Self::failed(error.message).hint(error.hint)
        }
    }

    /// The operation was tried and failed.
    pub(crate) fn failed(message: impl fmt::Display) -> Self {
        Self::new(Exit::Failed, "failed", message)
    }

    /// The user's input is invalid.
    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, "usage", message)
    }

    /// No admin API answers at the given address.
    pub(crate) fn unreachable(message: impl fmt::Display) -> Self {
        Self::new(Exit::Unreachable, "unreachable", message)
    }

    pub(crate) fn code(&self) -> &str {
        &self.code
    }

    /// The hint, if there is one.
    pub(crate) fn remedy(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    /// The description of the problem, without the hint.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Adds a hint on how to fix the problem.
    pub(crate) fn hint(mut self, hint: impl fmt::Display) -> Self {
        let hint = hint.to_string();
        self.hint = (!hint.is_empty()).then_some(hint);
        self
    }

    /// Prefixes the message with context, such as the location of the error.
    pub(crate) fn with_context(mut self, before: impl fmt::Display) -> Self {
        self.message = format!("{before}: {}", self.message);
        self
    }

    /// The lines to print for this failure. If the message or hint has several lines (a quote from a file, for
    /// example), all but the first are indented, so that none looks like a separate error.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        self.push_lines(&mut lines, "error: ", &self.message);
        if let Some(hint) = &self.hint {
            self.push_lines(&mut lines, "  hint: ", hint);
        }

        lines
    }

    fn push_lines(&self, lines: &mut Vec<String>, label: &str, text: &str) {
        if self.is_from_node {
            lines.push(format!("{label}{text}"));
            return;
        }

        for (at, line) in text.split('\n').enumerate() {
            let prefix = if at == 0 { label } else { "    " };
            lines.push(format!("{prefix}{line}"));
        }
    }

    /// Serializes the failure in the JSON format of the admin API's errors.
    pub(crate) fn to_json(&self) -> String {
        let error = ErrorRow {
            code: self.code.clone(),
            message: self.message.clone(),
            hint: self.hint.clone().unwrap_or_default(),
            child: self.child.clone(),
            may_have_been_handled: self.handled,
        };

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

/// The result of a command.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;
