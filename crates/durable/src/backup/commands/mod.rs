//! The sequences of `process-hub durable move`, `restore` and a `backup` without a snapshot. They may change in any release.
//!
//! A sequence decides the order of its steps, their repeats, and the cleanup after a failure. It has no clock, task or
//! connection: the program implements the traits over HTTP, and the simulators implement them on their nodes.

#![allow(async_fn_in_trait, reason = "only this workspace implements the traits")]

mod held;
mod moving;
mod restore;
mod tally;
#[cfg(test)]
mod tests;

use process_hub_typed::ChildId;

pub use self::held::{Held, RENEW_EVERY, back_up};
pub use self::moving::{Mover, move_store};
pub use self::restore::{Restore, Restorer};
pub use self::tally::{Pulled, Tally};
use super::{Archive, Maintenance, VersionPage, invalid};
use crate::error::{DurableError, ErrorKind};

/// The error of a command.
pub trait CommandError: Sized {
    /// A failure that the sequence itself has found. The hint may be empty.
    fn found(problem: &str, hint: &str) -> Self;
    /// Prefixes the message.
    #[must_use]
    fn context(self, context: &str) -> Self;
    /// Whether the node has answered with this kind of error.
    fn is(&self, kind: ErrorKind) -> bool;
    /// The message.
    fn problem(&self) -> String;
}

/// The children in a store. The methods are those of [`Archive`].
pub trait Children<E> {
    /// The kinds in the store and on its nodes.
    async fn kinds(&self) -> Result<Vec<String>, E>;
    /// One page of the children of a kind.
    async fn versions(&self, kind: &str, after: Option<&ChildId>) -> Result<VersionPage, E>;
    /// Removes these children.
    async fn erase(&self, kind: &str, ids: &[ChildId]) -> Result<(), E>;
}

/// An operator's session with one node of a hub.
pub trait Session<E> {
    /// The children in the node's store.
    fn children(&self) -> &impl Children<E>;
    /// [`Durables::maintenance`](crate::Durables::maintenance).
    async fn reason(&self) -> Result<Option<Maintenance>, E>;
    /// [`Durables::begin_maintenance`](crate::Durables::begin_maintenance).
    async fn begin(&self, purpose: Maintenance) -> Result<Held, E>;
    /// [`Durables::hold_maintenance`](crate::Durables::hold_maintenance).
    async fn hold(&self, token: u64, reason: Maintenance) -> Result<(), E>;
    /// [`Durables::end_maintenance`](crate::Durables::end_maintenance).
    async fn end(&self, token: Option<u64>) -> Result<(), E>;
    /// Runs `work`, and meanwhile calls [`Held::renew`] at intervals of [`RENEW_EVERY`].
    async fn renewing<T>(&self, held: &Held, work: impl Future<Output = T>) -> T;
    /// Shows the operator the current step.
    fn note(&self, text: &str);

    /// Shows the operator a warning.
    fn warn(&self, text: &str) {
        self.note(text);
    }

    /// A counter of the children in a long pass, for the operator to watch.
    fn progress(&self, _verb: &'static str) -> impl FnMut(usize) {
        |_| ()
    }
}

impl CommandError for DurableError {
    fn found(problem: &str, hint: &str) -> Self {
        if hint.is_empty() {
            invalid(problem)
        } else {
            invalid(format_args!("{problem}: {hint}"))
        }
    }

    fn context(self, context: &str) -> Self {
        Self::new(self.kind(), format_args!("{context}: {self}")).perhaps(self.may_have_taken_effect())
    }

    fn is(&self, kind: ErrorKind) -> bool {
        self.kind() == kind
    }

    fn problem(&self) -> String {
        self.to_string()
    }
}

impl Children<DurableError> for Archive {
    async fn kinds(&self) -> Result<Vec<String>, DurableError> {
        Archive::kinds(self).await
    }

    async fn versions(&self, kind: &str, after: Option<&ChildId>) -> Result<VersionPage, DurableError> {
        Archive::versions(self, kind, after).await
    }

    async fn erase(&self, kind: &str, ids: &[ChildId]) -> Result<(), DurableError> {
        Archive::erase(self, kind, ids).await
    }
}

/// A pass over all children of some kinds.
struct Pages<'a> {
    kinds: &'a [String],
    after: Option<ChildId>,
}

impl<'a> Pages<'a> {
    fn of(kinds: &'a [String]) -> Self {
        Self { kinds, after: None }
    }

    async fn next<E>(&mut self, children: &impl Children<E>) -> Result<Option<(&'a str, VersionPage)>, E> {
        let Some((kind, later)) = self.kinds.split_first() else { return Ok(None) };
        let mut page = children.versions(kind, self.after.as_ref()).await?;
        self.after = page.next.take();
        if self.after.is_none() {
            self.kinds = later;
        }

        Ok(Some((kind, page)))
    }
}
