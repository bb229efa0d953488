//! The error of operations on durable children.

use crate::store::StoreError;

/// An operation on a durable child has failed. The text names the cause and a remedy.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct DurableError {
    kind: ErrorKind,
    text: String,
    perhaps: bool,
}

process_hub_core::debug_as_sentence!(DurableError);

/// The class of a [`DurableError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The hub has no such durable kind or activity on this node.
    UnknownKind,
    /// An id, key, message, reply or imported record is invalid, or does not fit the kind's types.
    Invalid,
    /// The callback panicked, took too long, or made the state too large. The state is unchanged and the call's key
    /// stays unused, so a repeat runs the callback again.
    Failed,
    /// The child's record or state cannot be read. It stays as it is.
    Unreadable,
    /// A later release has written the child's record or state, or the turn would erase a stored field that the child's
    /// node does not know: see [`RETIRED_FIELDS`](crate::Durable::RETIRED_FIELDS). Or the caller's node and the
    /// child's node run different releases, and one of them cannot read the other's message or reply.
    Newer,
    /// The child's record is full. The text names the largest part.
    Full,
    /// Until the deadline, the child or its node had too many waiting calls to accept this one.
    Overloaded,
    /// No node answered before the deadline.
    Timeout,
    /// The store kept failing until the deadline.
    Store,
    /// The hub keeps its durable children in a different store from the one that this node uses.
    OtherStore,
    /// The node was shut down, or has left the hub.
    Closed,
    /// The key was used for another message: see [`DurableRef::call_once`](crate::DurableRef::call_once). This
    /// message was not handled, but the first was, so the error counts as one that may have taken effect.
    KeyReused,
    /// Until the deadline, the hub was in [maintenance](crate::backup::Maintenance). Try again later.
    Maintenance,
    /// Some children have another version of the index, or none: see [`Durables::reindex`](crate::Durables::reindex).
    IndexOutdated,
    /// The child has no state, and the request was only for an [existing](crate::DurableRef::existing) one.
    NotFound,
}

impl DurableError {
    pub(crate) fn new(kind: ErrorKind, text: impl ToString) -> Self {
        Self { kind, text: text.to_string(), perhaps: false }
    }

    pub(crate) fn failed_turn(cause: &str) -> Self {
        Self::new(ErrorKind::Failed, format!("it has failed, and is unchanged: {cause}"))
    }

    pub(crate) fn unknown_kind(kind: &str, known: &[&str]) -> Self {
        let (known, remedy) = match known {
            [] => ("none".to_owned(), "give the node a store, and register the kind"),
            _ => (format!("`{}`", known.join("`, `")), "correct the name, or ask a node that has registered the kind"),
        };
        let text = format!("the hub has no durable kind `{kind}` on this node, which knows {known}: {remedy}");
        Self::new(ErrorKind::UnknownKind, text)
    }

    pub(crate) fn perhaps(self, perhaps: bool) -> Self {
        Self { perhaps, ..self }
    }

    pub(crate) fn about(self, kind: &str, id: &str) -> Self {
        Self { text: format!("{kind} `{id}`: {}", self.text), ..self }
    }

    /// The class of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the call may have taken effect, or may still do so. If true, it is safe to repeat the call only if it
    /// was made with [`DurableRef::call_once`](crate::DurableRef::call_once), and under the same key.
    #[must_use]
    pub fn may_have_taken_effect(&self) -> bool {
        self.perhaps
    }
}

impl From<StoreError> for DurableError {
    fn from(error: StoreError) -> Self {
        Self::new(ErrorKind::Store, error)
    }
}
