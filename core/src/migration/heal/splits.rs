//! The members from which this node is split, or was until a heal that is not over yet.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Moment;
use crate::config::limits;
use crate::id::NodeId;
use crate::membership::view::View;
use crate::time::Time;
use crate::wire::protocol::WireAbsence;

/// How many lost members an offer names. The receiver needs only one of each side.
const MAX_NAMED: usize = 8;

/// How long a lost member may still be serving on another side, as far as idle removals are concerned.
const IDLE_CAUTION: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Split {
    pub(super) since: Moment,
    /// The least number of members on this node's side. 0 if this node has only stalled.
    pub(super) side: u16,
}

impl Split {
    /// The split from a member that has given this node up without this node's knowledge.
    pub(super) const UNNOTICED: Self = Self { since: Moment::NEVER, side: 0 };
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Splits {
    by_node: BTreeMap<NodeId, Split>,
    /// Changes with each loss, and is never 0 after the first.
    round: u16,
}

pub(super) fn side_of(members: usize) -> u16 {
    u16::try_from(members).unwrap_or(u16::MAX)
}

impl Splits {
    pub(super) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<Split> {
        self.by_node.get(node).copied()
    }

    /// 0 while no change of a copy can affect a rank.
    pub(super) fn round(&self) -> u16 {
        if self.is_empty() { 0 } else { self.round }
    }

    /// Records a loss. If the last heal with that member is not over, its split goes on.
    pub(super) fn lose(&mut self, node: &NodeId, split: Split) {
        self.round = self.round.checked_add(1).unwrap_or(1);
        let known = self.by_node.entry(node.clone()).or_insert(split);
        known.since = known.since.min(split.since);

        // Names that never return must not pile up.
        if self.by_node.len() > limits::MEMBERS
            && let Some((oldest, _)) = self.by_node.iter().min_by_key(|(_, split)| split.since)
        {
            self.by_node.remove(&oldest.clone());
        }
    }

    /// Records that a member has come from another side. One that this node never lost has replaced a lost member.
    pub(super) fn meet(&mut self, node: &NodeId, side: u16) {
        let since = self.by_node.values().map(|split| split.since).min().unwrap_or(Moment::NEVER);
        self.by_node.entry(node.clone()).or_insert(Split { since, side });
    }

    pub(super) fn close(&mut self, node: &NodeId) {
        self.by_node.remove(node);
    }

    /// Forgets the members that have returned.
    pub(super) fn close_healed(&mut self, view: &View) {
        self.by_node.retain(|node, _| !view.members().contains_key(node));
    }

    /// Changes the size of this side against each member that is still absent.
    pub(super) fn resize(&mut self, view: &View, resize: impl Fn(u16) -> u16) {
        for (node, split) in &mut self.by_node {
            if !view.members().contains_key(node) {
                split.side = resize(split.side);
            }
        }
    }

    fn absent<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (&'a NodeId, &'a Split)> {
        self.by_node.iter().filter(|(node, _)| !view.members().contains_key(*node))
    }

    pub(super) fn has_absent(&self, view: &View) -> bool {
        self.absent(view).next().is_some()
    }

    /// When each member was lost that may still have callers.
    pub(super) fn recent_losses<'a>(&'a self, now: Time, view: &'a View) -> impl Iterator<Item = Moment> {
        let losses = self.absent(view).map(|(_, split)| split.since);
        losses.filter(move |since| since.age(now) < IDLE_CAUTION)
    }

    pub(super) fn to_wire(&self, now: Time, view: &View) -> Vec<WireAbsence> {
        let absence = |(node, split): (&NodeId, &Split)| WireAbsence {
            node: node.clone(),
            age: split.since.age(now),
            side: split.side,
        };
        let mut absent: Vec<WireAbsence> = self.absent(view).map(absence).collect();
        absent.sort_by_key(|absence| absence.age);
        absent.truncate(MAX_NAMED);
        absent
    }

    /// Adopts the losses of a member that was on this side before this node.
    pub(super) fn learn(&mut self, now: Time, view: &View, absent: &[WireAbsence]) {
        for WireAbsence { node, age, side } in absent.iter().take(MAX_NAMED) {
            if !view.members().contains_key(node) && !self.by_node.contains_key(node) {
                self.lose(node, Split { since: Moment::before(now, *age), side: *side });
            }
        }
    }
}
