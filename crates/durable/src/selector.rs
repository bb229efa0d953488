//! Judges the ids and prefixes by which operators and grants select children.

use std::fmt;

use process_hub_typed::ChildId;

/// An id or a prefix, as a person has written it. Each problem is worded as `PROBLEM: REMEDY`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Selector<'a> {
    /// Selects one child of a kind.
    Id(&'a str),
    /// Selects the children whose ids begin with this text.
    Prefix(&'a str),
}

impl Selector<'_> {
    /// The lowest selected id. `None` for the empty prefix, which selects all children.
    ///
    /// # Errors
    /// When no id can match.
    pub fn first(self) -> Result<Option<ChildId>, String> {
        let (sort, text) = match self {
            Self::Prefix("") => return Ok(None),
            Self::Prefix(text) => ("prefix", text),
            Self::Id(text) => ("id", text),
        };
        ChildId::new(text)
            .map(Some)
            .map_err(|error| format!("the {sort} is invalid, because {error}"))
    }

    /// The likely slip behind a selector that matches no child. Real ids may have these characters too.
    #[must_use]
    pub fn slip(self) -> Option<String> {
        let (Self::Id(text) | Self::Prefix(text)) = self;
        let problem = if text.contains('*') || text.ends_with('%') || text.starts_with('^') {
            "is no pattern: remove the `*`, `%` or `^`"
        } else if text.trim() != text {
            "begins or ends with a space: remove the space"
        } else if text.starts_with(['"', '\'']) && text.ends_with(['"', '\'']) {
            "includes its quotes: remove the quotes"
        } else if text.starts_with('$') || text.contains("${") || text.contains("{{") {
            "has an unexpanded variable: give the variable's value"
        } else {
            return None;
        };

        Some(format!("{self} {problem}"))
    }

    /// The problem of a prefix that ends without a separator, and so selects more or less than one tenant.
    #[must_use]
    pub fn open_end(self) -> Option<String> {
        match self {
            Self::Prefix(text) if text.ends_with(['*', '%']) => self.slip(),
            Self::Prefix(text) if text.ends_with(char::is_alphanumeric) => {
                Some(format!("{self} also covers ids such as `{text}2`: end it with the separator of your ids"))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Selector<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(text) => write!(f, "the id `{text}`"),
            Self::Prefix(text) => write!(f, "the prefix `{text}`"),
        }
    }
}
