//! The values that are attached to a start: its changed metadata, and its pin, which names the nodes that run the child
//! where its id alone does not determine them.
//!
//! Any member may write such a value, and the highest version wins. The value is removed with its start, so it can
//! never bring back a stopped child.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::declared::mix;
use super::metadata::ChangedMetadata;
use super::{Context, Dot, Key, Registry, Start};
use crate::hashing::stable_hash;
use crate::wire::protocol::{Assignment, VersionedMetadata};

/// The values of a start that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Attachments {
    pub(super) pin: Option<Assignment>,
    pub(super) metadata: Option<Box<ChangedMetadata>>,
}

/// The result of applying a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttachOutcome {
    /// The value is now in effect.
    Applied,
    /// An equal or higher value is already known.
    Outranked,
    /// The start has not arrived yet, so the value is buffered.
    Buffered,
    /// The start was removed, so the value is dropped.
    StartRemoved,
}

/// The maximum number of starts whose values are buffered until the starts arrive. A value can overtake its start if
/// the two come from different members. Values beyond the limit are dropped, and anti-entropy fetches them later.
const MAX_EARLY_ATTACHMENTS: usize = 4_096;

/// Values that arrived before their starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EarlyAttachments {
    by_start: BTreeMap<Dot, EarlyEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct EarlyEntry {
    key: Key,
    pub(super) pin: Option<Assignment>,
    pub(super) metadata: Option<VersionedMetadata>,
}

impl EarlyAttachments {
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_start.len()
    }

    fn entry(&mut self, key: &Key, dot: Dot) -> Option<&mut EarlyEntry> {
        if self.by_start.len() < MAX_EARLY_ATTACHMENTS {
            self.by_start
                .entry(dot)
                .or_insert_with(|| EarlyEntry { key: key.clone(), pin: None, metadata: None });
        }
        self.by_start.get_mut(&dot).filter(|given| given.key == *key)
    }

    /// Removes and returns the buffered values for this start of this child.
    pub(super) fn take(&mut self, key: &Key, dot: Dot) -> Option<EarlyEntry> {
        if self.by_start.is_empty() {
            return None;
        }
        let given = self.by_start.remove(&dot)?;
        (given.key == *key).then_some(given)
    }

    fn retain(&mut self, is_kept: impl Fn(Dot) -> bool) {
        self.by_start.retain(|dot, _| is_kept(*dot));
    }

    /// Drops the buffered values for the starts that were accepted by the incarnation with index `origin`.
    pub(super) fn forget_origin(&mut self, origin: u16) {
        self.retain(|dot| dot.origin() != origin);
    }

    /// Drops the buffered values for starts that are known to have been removed.
    pub(super) fn prune_removed_starts(&mut self, seen: &Context) {
        self.retain(|dot| !seen.covers(dot));
    }
}

impl Registry {
    /// The nodes that this start of a child is assigned to. `None` if the start is not declared or has no assignment.
    pub(crate) fn assignment(&self, key: &Key, dot: Dot) -> Option<&Assignment> {
        self.peek_start(key, dot)?.pin()
    }

    /// Like [`Registry::start`], but does not count as a visit.
    pub(super) fn peek_start(&self, key: &Key, dot: Dot) -> Option<&Start> {
        self.records.get(key)?.starts.iter().find(|start| start.dot == dot)
    }

    /// Buffers a value of a start that is not declared, unless that start was removed.
    pub(super) fn buffer_early(&mut self, key: &Key, dot: Dot, merge: impl FnOnce(&mut EarlyEntry)) -> AttachOutcome {
        if self.seen.covers(dot) {
            return AttachOutcome::StartRemoved;
        }

        if let Some(given) = self.early_attachments.entry(key, dot) {
            merge(given);
        }

        AttachOutcome::Buffered
    }

    /// Changes the values of a declared start. The caller updates the digests.
    pub(super) fn attach(&mut self, key: &Key, dot: Dot, change: impl FnOnce(&mut Attachments)) {
        self.edit(key, |record| {
            if let Some(start) = record.starts.iter_mut().find(|start| start.dot == dot) {
                change(start.attached.get_or_insert_default());
            }
        });
    }

    /// Applies an assignment. The resulting state does not depend on arrival order or duplicates.
    pub(crate) fn assign(&mut self, key: &Key, dot: Dot, assignment: Assignment) -> AttachOutcome {
        let Some(start) = self.peek_start(key, dot) else {
            return self.buffer_early(key, dot, |early| early.pin = early.pin.take().max(Some(assignment)));
        };
        if start.pin().is_some_and(|known| *known >= assignment) {
            return AttachOutcome::Outranked;
        }

        self.constrained_start_count += usize::from(!start.is_constrained());
        self.update_digests(key, dot, false);
        self.attach(key, dot, |attached| attached.pin = Some(assignment));
        self.update_digests(key, dot, true);
        AttachOutcome::Applied
    }

    /// The assignment's contribution to the digest of its start, or 0 if the start has no assignment.
    pub(super) fn pin_digest(&self, key: &Key, dot: Dot) -> u64 {
        if self.has_constrained_starts() {
            self.assignment(key, dot).map_or(0, assignment_digest)
        } else {
            0
        }
    }
}

fn assignment_digest(assignment: &Assignment) -> u64 {
    let mut text: Vec<u8> = Vec::new();
    text.extend_from_slice(&assignment.version.to_le_bytes());
    text.push(u8::from(assignment.is_preference));

    for name in core::iter::once(&assignment.by).chain(&assignment.nodes) {
        text.extend_from_slice(name.as_str().as_bytes());
        text.push(0);
    }

    mix(stable_hash(&text))
}
