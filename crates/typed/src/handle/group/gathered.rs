//! The results of a message to a group.

use std::collections::BTreeMap;

use process_hub_core::id::ChildId;
use process_hub_core::request::CallError as Refusal;

use crate::shared::error::CallError;

/// The result of a message to a [`Group`](crate::Group), for each of its children.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "some children may have failed"]
#[non_exhaustive]
pub struct Gathered<T> {
    /// Each child's reply, or why there is none. For a cast, `Ok` means the same as for one child.
    pub results: BTreeMap<ChildId, Result<T, GroupError>>,
    /// The children that pass the group's filters but are of another kind, sorted by name. They were sent nothing.
    pub other_kinds: Vec<ChildId>,
    /// Whether children may be missing from the results, because this node was joining, without a quorum, leaving or
    /// shut down.
    pub stale: bool,
}

impl<T> Gathered<T> {
    /// The children that replied, by name.
    pub fn replies(&self) -> impl Iterator<Item = (&ChildId, &T)> {
        self.results.iter().filter_map(|(id, result)| Some((id, result.as_ref().ok()?)))
    }

    /// The children that did not reply, by name.
    pub fn errors(&self) -> impl Iterator<Item = (&ChildId, &GroupError)> {
        self.results
            .iter()
            .filter_map(|(id, result)| Some((id, result.as_ref().err()?)))
    }

    /// Whether every child replied, and the list of children is not stale. Also true for a group without children.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.stale && self.errors().next().is_none()
    }
}

/// Why one child of a group has no reply.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The call or cast failed before the deadline.
    #[error(transparent)]
    Failed(CallError),
    /// The deadline passed first. The child may or may not have handled the message.
    #[error("no reply arrived by the group's deadline; the child may or may not have handled the message")]
    NoAnswer,
    /// The deadline passed while the message waited for its turn. It was not handled.
    #[error("the group's deadline passed before the message was sent: raise its timeout or its concurrency")]
    NotSent,
}

process_hub_core::debug_as_sentence!(GroupError);

impl GroupError {
    /// Whether the child may have handled the message. If not, it never will, and the message is safe to send again.
    #[must_use]
    pub fn may_have_been_handled(&self) -> bool {
        match self {
            Self::Failed(error) => error.may_have_been_handled(),
            Self::NoAnswer => true,
            Self::NotSent => false,
        }
    }

    pub(super) fn of(error: CallError) -> Self {
        match error {
            CallError::Refused(Refusal::Timeout(_)) => Self::NoAnswer,
            error => Self::Failed(error),
        }
    }
}
