//! The fence that keeps writes out of a store from which the children have moved. See
//! [`Profile::has_fence`](super::Profile::has_fence).
//!
//! Rule 81: the fence is the due time of the hub's control record, so one write sets or ends both the mark and the fence.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use process_hub_typed::ChildId;
use smol_str::SmolStr;

use super::{Key, StoreError, StoreTrouble};
use crate::machine::{CONTROL_ID, CONTROL_KIND, space};

impl Key {
    /// The control record of this child's hub. `None` for a control record, which no fence stops.
    #[must_use]
    pub fn control(&self) -> Option<Self> {
        Some(Self { space: control_space(&self.space)?, id: ChildId::new(CONTROL_ID).ok()? })
    }

    #[cfg(feature = "postgres")]
    pub(super) fn is_control(&self) -> bool {
        self.space.rsplit('/').next() == Some(CONTROL_KIND)
    }
}

fn control_space(of: &str) -> Option<SmolStr> {
    of.rsplit_once('/')
        .filter(|(_, kind)| *kind != CONTROL_KIND)
        .map(|(hub, _)| space(hub, CONTROL_KIND))
}

/// The spaces in which a record with a due time stops these writes.
#[cfg(any(feature = "sqlite", feature = "postgres"))]
pub(super) fn spaces<'a>(writes: impl Iterator<Item = &'a super::Write>) -> Vec<SmolStr> {
    let written: std::collections::BTreeSet<_> = writes.map(|write| write.key.space.as_str()).collect();
    let mut spaces: Vec<_> = written.into_iter().filter_map(control_space).collect();
    spaces.dedup();
    spaces
}

/// The error of a write that the fence has stopped, in the store called `name`.
pub(super) fn moved(name: impl ToString) -> StoreError {
    let words = ("is marked as moved", "restart this node on the new store");
    StoreError { words, ..StoreError::new(StoreTrouble::ReadOnly, name) }
}
