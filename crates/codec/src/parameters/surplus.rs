//! Decides whether a reader may ignore the arguments for which it has no parameter.

use super::{Written, required};
use crate::Error;
use crate::fields::quoted;
use crate::pack::Splitter;
use crate::pack::parts::{Entry, NIL, Parts};

/// A written argument that no parameter takes.
pub(super) struct Surplus {
    /// Such as "argument 2".
    label: String,
    is_required: bool,
    is_nil: bool,
}

impl Surplus {
    pub(super) fn of_entry(entry: &Entry<'_>) -> Self {
        Self {
            label: named_argument(entry.name.unwrap_or_default()),
            is_required: entry.is_required(),
            is_nil: entry.value == NIL,
        }
    }

    /// The first surplus item that has a value, if the reader takes `taken` items of a list.
    pub(super) fn of_list(written: Written<'_>, items: &[&[u8]], taken: usize) -> Vec<Self> {
        let required = match written.content {
            Some(list) if written.has_required => required::count_in_list(list, items.len()),
            _ => 0,
        };

        // The header may mark an `Option` too, so nil never counts as required.
        let first = (taken..items.len()).find(|at| items[*at] != NIL);
        let surplus =
            first.map(|at| Self { label: format!("argument {}", at + 1), is_required: at < required, is_nil: false });
        Vec::from_iter(surplus)
    }

    /// The arguments for a reader without parameters, which cannot tell one map or list from several arguments.
    pub(super) fn of_all<'a>(written: Written<'a>, splitter: &mut Splitter<'a>) -> Vec<Self> {
        let Some(content) = written.content else { return Vec::new() };
        let is_nil = match splitter.split(content) {
            Some(Parts::Map(entries)) => entries.iter().all(|entry| entry.value == NIL),
            Some(Parts::List(items)) => items.iter().all(|item| *item == NIL),
            _ => content == NIL,
        };

        vec![Self { label: "an argument".to_owned(), is_required: written.has_required, is_nil }]
    }
}

/// Fails if the sender requires one of these arguments. Otherwise names the first that has a value.
pub(super) fn judge(surplus: Vec<Surplus>) -> Result<Option<String>, Error> {
    if let Some(argument) = surplus.iter().find(|it| it.is_required) {
        return Err(Error::Decode(required_argument(&argument.label)));
    }

    Ok(surplus.into_iter().find(|it| !it.is_nil).map(|it| it.label))
}

pub(crate) fn named_argument(name: &str) -> String {
    format!("the argument {}", quoted(name))
}

/// The error for a required argument that the reader would ignore.
pub(crate) fn required_argument(label: &str) -> String {
    format!("its sender requires {label}, which this release does not take: send it again once both run one release")
}
