//! Assignments (pins): the nodes chosen to run a child, where its id alone does not determine them.
//!
//! An assignment is a value attached to one start of a child, which is identified by its dot (unique id). Any member
//! may write it, and the highest value wins. It is removed with its start, so it can never bring back a stopped child.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::declared::mix;
use super::{Context, Dot, Key, Registry};
use crate::hashing::stable_hash;
use crate::protocol::Assignment;

/// The result of applying an assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Assigned {
    /// The assignment is now in effect.
    Taken,
    /// An equal or higher assignment is already known.
    Outranked,
    /// The start has not arrived yet, so the assignment is buffered.
    Early,
    /// The start was removed, so the assignment is dropped.
    Gone,
}

/// The maximum number of assignments that are buffered until their starts arrive. An assignment can overtake its start
/// if the two come from different members. Assignments beyond the limit are dropped, and anti-entropy fetches them
/// later.
const MAX_EARLY: usize = 4_096;

/// Assignments that arrived before their starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Early {
    given: BTreeMap<Dot, Given>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Given {
    key: Key,
    assignment: Assignment,
}

impl Early {
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.given.len()
    }

    fn keep(&mut self, key: &Key, dot: Dot, assignment: Assignment) {
        let full = self.given.len() >= MAX_EARLY;
        match self.given.get_mut(&dot) {
            Some(given) if given.key == *key && given.assignment < assignment => given.assignment = assignment,
            Some(_) => {}
            None if full => {}
            None => {
                self.given.insert(dot, Given { key: key.clone(), assignment });
            }
        }
    }

    /// Removes and returns the buffered assignment for this start of this child.
    pub(super) fn take(&mut self, key: &Key, dot: Dot) -> Option<Assignment> {
        if self.given.is_empty() {
            return None;
        }
        let given = self.given.remove(&dot)?;
        (given.key == *key).then_some(given.assignment)
    }

    fn retain(&mut self, is_kept: impl Fn(Dot) -> bool) {
        self.given.retain(|dot, _| is_kept(*dot));
    }

    /// Drops the buffered assignments for the starts that were accepted by the incarnation with index `origin`.
    pub(super) fn forget(&mut self, origin: u16) {
        self.retain(|dot| dot.origin() != origin);
    }

    /// Drops the buffered assignments for starts that are known to have been removed.
    pub(super) fn prune(&mut self, seen: &Context) {
        self.retain(|dot| !seen.covers(dot));
    }
}

impl Registry {
    /// The nodes that this start of a child is assigned to. `None` if the start is not declared or has no assignment.
    pub(crate) fn assignment(&self, key: &Key, dot: Dot) -> Option<&Assignment> {
        self.records.get(key)?.starts.iter().find(|start| start.dot == dot)?.assigned.as_deref()
    }

    /// Applies an assignment. The resulting state does not depend on arrival order or duplicates.
    pub(crate) fn assign(&mut self, key: &Key, dot: Dot, assignment: Assignment) -> Assigned {
        let Some(start) = self.records.get(key).and_then(|record| record.starts.iter().find(|start| start.dot == dot))
        else {
            if self.seen.covers(dot) {
                return Assigned::Gone;
            }
            self.early.keep(key, dot, assignment);
            return Assigned::Early;
        };
        if start.assigned.as_deref().is_some_and(|known| *known >= assignment) {
            return Assigned::Outranked;
        }
        self.exceptions += usize::from(!start.is_exception());
        self.toggle(key, dot, false);
        self.edit(key, |record| {
            if let Some(start) = record.starts.iter_mut().find(|start| start.dot == dot) {
                start.assigned = Some(Box::new(assignment));
            }
        });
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
