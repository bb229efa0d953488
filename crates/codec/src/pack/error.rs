//! The error of the reader and the writer. It names types and fields, and quotes no value.

use std::fmt::Display;

use serde::de::{self, Expected, Unexpected, value};

use crate::redact::{without_text, without_value};

const UNKNOWN_VARIANT: &str = "unknown variant";

/// With an error of one word, each element's result stays in registers.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.text)]
pub(crate) struct Error(Box<Problem>);

#[derive(Debug)]
struct Problem {
    text: String,
    /// Whether the type has worded the text, which may then quote its input.
    is_custom: bool,
}

impl Error {
    #[cold]
    pub(super) fn new(text: impl Display) -> Self {
        Self(Box::new(Problem { text: text.to_string(), is_custom: false }))
    }

    pub(super) fn too_deep(levels: usize) -> Self {
        Self::new(format_args!("it is nested more than {levels} levels deep"))
    }

    /// Adds the name to an error about an unknown variant, where that name is known to be no user's text.
    #[cold]
    pub(super) fn naming_variant(self, name: &str) -> Self {
        match self.0.text.strip_prefix(UNKNOWN_VARIANT).filter(|rest| rest.starts_with(',')) {
            Some(rest) => Self::new(format_args!("{UNKNOWN_VARIANT} `{name}`{rest}")),
            None => self,
        }
    }

    /// Removes the last text that the type was given from an error that the type has worded.
    #[cold]
    pub(super) fn without_input(self, last_text: Option<&str>) -> Self {
        match last_text {
            Some(text) if self.0.is_custom => Self::new(without_text(&self.0.text, text)),
            _ => self,
        }
    }
}

impl serde::ser::Error for Error {
    fn custom<T: Display>(text: T) -> Self {
        Self::new(text)
    }
}

/// `value::Error` supplies serde's own wording.
impl de::Error for Error {
    #[cold]
    fn custom<T: Display>(text: T) -> Self {
        Self(Box::new(Problem { text: without_value(&text.to_string()), is_custom: true }))
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(without_value(&value::Error::invalid_type(found, expected).to_string()))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(without_value(&value::Error::invalid_value(found, expected).to_string()))
    }

    fn invalid_length(len: usize, expected: &dyn Expected) -> Self {
        Self::new(value::Error::invalid_length(len, expected))
    }

    /// A variant without content is written like any text, so the name may be a user's value.
    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::new(value::Error::unknown_variant("", expected).to_string().replacen(" ``", "", 1))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::new(value::Error::unknown_field(field, expected))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(value::Error::missing_field(field))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::new(value::Error::duplicate_field(field))
    }
}
