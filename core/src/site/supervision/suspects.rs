//! The children whose starts were under way on a node when it was lost. Such a start may have killed the process, and
//! would then kill one node after the other.
//!
//! A node cannot report a start that kills it. So a suspect is a child that belonged to a lost member, and had not come
//! up. A suspect is only delayed, and is cleared as soon as it serves anywhere.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::hashing::Ring;
use crate::id::{ChildId, NodeId};
use crate::registry::{Key, Record, Registry, Row};
use crate::time::Time;
use crate::wire::protocol::{RowState, WireSuspect};

/// Further children start as usual.
const MAX_SUSPECTS: usize = 1_024;

/// The longest wait after a first loss. It lets the starts of other children finish, and the members confirm the view.
const FIRST_WAIT: Duration = Duration::from_millis(600);
const MAX_WAIT: Duration = Duration::from_secs(3_600);
const WAIT_FACTOR: u32 = 6;

/// By how much another node's time for a try may precede this node's.
const SKEW: Duration = Duration::from_millis(100);

/// A child that has been starting on a node at each of its losses, as far as this node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Suspect {
    losses: u8,
    next_try: Time,
}

/// The loss whose suspects are being searched for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Loss {
    pub(crate) at: Time,
    pub(crate) nodes: Vec<NodeId>,
    /// The ring from before the loss.
    pub(crate) ring: Ring,
    /// Whether the view before the loss was complete. If not, several nodes may have been lost at once.
    pub(crate) was_settled: bool,
}

impl Loss {
    fn has_interrupted_start(&self, registry: &Registry, key: &Key, record: &Record) -> bool {
        let is_lost_start = |row: &Row| {
            row.state == RowState::Starting && !row.awaits_restart() && self.nodes.contains(registry.node_of(row))
        };
        if !record.rows().is_empty() {
            return record.winner().is_some() && record.rows().iter().all(is_lost_start);
        }

        let pinned = record.winner().and_then(|start| start.pin()?.nodes.first());
        pinned
            .or_else(|| self.ring.owner(key.hash))
            .is_some_and(|owner| self.nodes.contains(owner))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Suspects {
    all: BTreeMap<Key, Suspect>,
    pub(crate) loss: Option<Loss>,
    /// The members whose processes have ended, until a view has lost them.
    pub(crate) ended: Vec<NodeId>,
    /// Whether the view has fewer members than the one before.
    pub(crate) has_view_shrunk: bool,
}

/// The wait differs between children, so that their tries lie apart, and in another order each time.
fn wait_after(losses: u8, key: &Key) -> Duration {
    let factor = WAIT_FACTOR.saturating_pow(u32::from(losses.saturating_sub(1)));
    let longest = FIRST_WAIT.saturating_mul(factor).min(MAX_WAIT);
    let share = u32::from(key.hash.rotate_left(8 * u32::from(losses)).to_le_bytes()[0]);
    longest / 3 + longest * 2 * share / (3 * 255)
}

impl Suspects {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Counts the present loss against a child whose start it has interrupted. Returns the time of the next try.
    pub(crate) fn examine(&mut self, registry: &Registry, key: &Key, record: &Record) -> Option<Time> {
        let loss = self
            .loss
            .as_ref()
            .filter(|loss| loss.has_interrupted_start(registry, key, record))?;
        let losses = match self.all.get(key) {
            Some(known) if loss.was_settled && known.next_try <= loss.at + SKEW => known.losses.saturating_add(1),
            None if self.all.len() < MAX_SUSPECTS => 1,
            _ => return None,
        };

        let next_try = loss.at + wait_after(losses, key);
        self.all.insert(key.clone(), Suspect { losses, next_try });
        Some(next_try)
    }

    /// Returns the time of the next try, if the child was a suspect.
    pub(crate) fn clear(&mut self, key: &Key) -> Option<Time> {
        self.all.remove(key).map(|suspect| suspect.next_try)
    }

    /// Whether two nodes or more were lost while they started the child.
    pub(crate) fn is_dangerous(&self, key: &Key) -> bool {
        self.all.get(key).is_some_and(|suspect| suspect.losses > 1)
    }

    /// The suspect with the most losses, and their number.
    pub(crate) fn worst(&self) -> Option<(&ChildId, u8)> {
        let (key, suspect) = self.all.iter().max_by_key(|(_, suspect)| suspect.losses)?;
        Some((&key.id, suspect.losses))
    }

    pub(crate) fn to_wire(&self, now: Time) -> Vec<WireSuspect> {
        let entry = |(key, suspect): (&Key, &Suspect)| WireSuspect {
            id: key.id.clone(),
            losses: suspect.losses,
            wait: suspect.next_try.since(now),
        };
        self.all.iter().map(entry).collect()
    }

    /// Adopts a member's suspect if the member has counted more losses. Returns the time of the next try.
    pub(crate) fn learn(&mut self, now: Time, key: &Key, theirs: &WireSuspect) -> Option<Time> {
        let is_news = match self.all.get(key) {
            Some(known) => known.losses < theirs.losses,
            None => self.all.len() < MAX_SUSPECTS,
        };
        if !is_news {
            return None;
        }

        let next_try = now + theirs.wait.min(MAX_WAIT);
        self.all.insert(key.clone(), Suspect { losses: theirs.losses, next_try });
        Some(next_try)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn two_losses_cost_seconds_and_many_at_most_an_hour() {
        for child in 0..100 {
            let key = Key::new(&ChildId::new(alloc::format!("c{child}")).unwrap());
            assert!(wait_after(1, &key) > SKEW && wait_after(1, &key) <= FIRST_WAIT);
            assert!(wait_after(2, &key) < Duration::from_secs(4));
            assert!((MAX_WAIT / 3..=MAX_WAIT).contains(&wait_after(u8::MAX, &key)));
        }
    }
}
