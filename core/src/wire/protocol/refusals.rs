//! The children that a member cannot take.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::id::{ChildId, Kind};
use crate::wire::bounded;

/// All that a member's release cannot take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Refusals {
    /// Counts the changes in this incarnation. The higher version wins.
    pub version: u64,
    /// The only kinds that the member has; `None` if it cannot say.
    pub known: Option<KnownKinds>,
    /// The kinds on whose states the member has failed.
    #[serde(with = "bounded::list")]
    pub failed: Vec<Refusal>,
    /// The facts about the states that the member keeps.
    pub keeping: Keeping,
}

/// A member's report to the homes about its kept states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Keeping {
    /// The member waits for others to return with their states, so no home should start their children.
    pub awaits_return: bool,
    /// The member may lack the memory for a further deposit.
    pub is_full: bool,
}

/// A member's kinds, sorted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KnownKinds(#[serde(with = "bounded::list")] pub Vec<Kind>);

/// A member's failures on the states of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Refusal {
    /// The kind.
    pub kind: Kind,
    /// One of the errors, as text for operators.
    pub reason: SmolStr,
    /// The children on whose states the member has failed, sorted.
    #[serde(with = "bounded::list")]
    pub children: Vec<ChildId>,
    /// Whether the member refuses all other children of the kind too, except those that it has already.
    pub is_whole: bool,
    /// The one child that the member wants to try again.
    pub retried: Option<ChildId>,
}

impl Refusals {
    pub(crate) fn lacks(&self, kind: &Kind) -> bool {
        self.known.as_ref().is_some_and(|known| known.0.binary_search(kind).is_err())
    }

    pub(crate) fn of_kind(&self, kind: &Kind) -> Option<&Refusal> {
        self.failed.iter().find(|refusal| refusal.kind == *kind)
    }

    pub(crate) fn whole_kinds(&self) -> impl Iterator<Item = &Kind> {
        self.failed
            .iter()
            .filter(|refusal| refusal.is_whole)
            .map(|refusal| &refusal.kind)
    }

    /// The approximate size on the wire, in bytes.
    pub(crate) fn size(&self) -> usize {
        let known = self.known.iter().flat_map(|known| &known.0);
        let known: usize = known.map(|kind| kind.as_str().len() + 1).sum();
        let failed: usize = self.failed.iter().map(Refusal::size).sum();
        known + failed + 8
    }
}

impl Refusal {
    pub(crate) fn names(&self, child: &ChildId) -> bool {
        self.children.binary_search(child).is_ok()
    }

    fn size(&self) -> usize {
        let children: usize = self.children.iter().chain(&self.retried).map(|id| id.as_str().len() + 2).sum();
        self.kind.as_str().len() + self.reason.len() + children + 8
    }
}
