//! The values that are attached to a start: its changed metadata, and its assignment (pin), which names the nodes that
//! run the child where its id alone does not determine them.
//!
//! Any member may write such a value, and the highest version wins. The value is removed with its start, so it can
//! never bring back a stopped child.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::declared::mix;
use super::metadata::Changed;
use super::{Context, Dot, Key, Registry, Start};
use crate::hashing::stable_hash;
use crate::protocol::{Assignment, VersionedMetadata};

/// The values of a start that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Attached {
    pub(super) pin: Option<Assignment>,
    pub(super) metadata: Option<Box<Changed>>,
}

/// The result of applying a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Assigned {
    /// The value is now in effect.
    Taken,
    /// An equal or higher value is already known.
    Outranked,
    /// The start has not arrived yet, so the value is buffered.
    Early,
    /// The start was removed, so the value is dropped.
    Gone,
}

/// The maximum number of starts whose values are buffered until the starts arrive. A value can overtake its start if
/// the two come from different members. Values beyond the limit are dropped, and anti-entropy fetches them later.
const MAX_EARLY: usize = 4_096;

/// Values that arrived before their starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Early {
    given: BTreeMap<Dot, Given>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Given {
    key: Key,
    pub(super) pin: Option<Assignment>,
    pub(super) metadata: Option<VersionedMetadata>,
}

impl Early {
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.given.len()
    }

    fn entry(&mut self, key: &Key, dot: Dot) -> Option<&mut Given> {
        if self.given.len() < MAX_EARLY {
            self.given.entry(dot).or_insert_with(|| Given { key: key.clone(), pin: None, metadata: None });
        }
        self.given.get_mut(&dot).filter(|given| given.key == *key)
    }

    /// Removes and returns the buffered values for this start of this child.
    pub(super) fn take(&mut self, key: &Key, dot: Dot) -> Option<Given> {
        if self.given.is_empty() {
            return None;
        }
        let given = self.given.remove(&dot)?;
        (given.key == *key).then_some(given)
    }

    fn retain(&mut self, is_kept: impl Fn(Dot) -> bool) {
        self.given.retain(|dot, _| is_kept(*dot));
    }

    /// Drops the buffered values for the starts that were accepted by the incarnation with index `origin`.
    pub(super) fn forget(&mut self, origin: u16) {
        self.retain(|dot| dot.origin() != origin);
    }

    /// Drops the buffered values for starts that are known to have been removed.
    pub(super) fn prune(&mut self, seen: &Context) {
        self.retain(|dot| !seen.covers(dot));
    }
}

impl Registry {
    /// The nodes that this start of a child is assigned to. `None` if the start is not declared or has no assignment.
    pub(crate) fn assignment(&self, key: &Key, dot: Dot) -> Option<&Assignment> {
        self.peek(key, dot)?.pin()
    }

    /// Like [`Registry::start`], but does not count as a visit.
    pub(super) fn peek(&self, key: &Key, dot: Dot) -> Option<&Start> {
        self.records.get(key)?.starts.iter().find(|start| start.dot == dot)
    }

    /// Buffers a value of a start that is not declared, unless that start was removed.
    pub(super) fn keep_early(&mut self, key: &Key, dot: Dot, merge: impl FnOnce(&mut Given)) -> Assigned {
        if self.seen.covers(dot) {
            return Assigned::Gone;
        }
        if let Some(given) = self.early.entry(key, dot) {
            merge(given);
        }
        Assigned::Early
    }

    /// Changes the values of a declared start. The caller updates the digests.
    pub(super) fn attach(&mut self, key: &Key, dot: Dot, change: impl FnOnce(&mut Attached)) {
        self.edit(key, |record| {
            if let Some(start) = record.starts.iter_mut().find(|start| start.dot == dot) {
                change(start.attached.get_or_insert_default());
            }
        });
    }

    /// Applies an assignment. The resulting state does not depend on arrival order or duplicates.
    pub(crate) fn assign(&mut self, key: &Key, dot: Dot, assignment: Assignment) -> Assigned {
        let Some(start) = self.peek(key, dot) else {
            return self.keep_early(key, dot, |early| early.pin = early.pin.take().max(Some(assignment)));
        };
        if start.pin().is_some_and(|known| *known >= assignment) {
            return Assigned::Outranked;
        }
        self.exceptions += usize::from(!start.is_exception());
        self.toggle(key, dot, false);
        self.attach(key, dot, |attached| attached.pin = Some(assignment));
        self.toggle(key, dot, true);
        Assigned::Taken
    }

    /// The assignment's contribution to the digest of its start, or 0 if the start has no assignment.
    pub(super) fn assigned_print(&self, key: &Key, dot: Dot) -> u64 {
        if self.has_exceptions() { self.assignment(key, dot).map_or(0, print) } else { 0 }
    }
}

fn print(assignment: &Assignment) -> u64 {
    let mut text: Vec<u8> = Vec::new();
    text.extend_from_slice(&assignment.version.to_le_bytes());
    text.push(u8::from(assignment.is_preference));
    for name in core::iter::once(&assignment.by).chain(&assignment.nodes) {
        text.extend_from_slice(name.as_str().as_bytes());
        text.push(0);
    }
    mix(stable_hash(&text))
}
