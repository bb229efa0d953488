//! Which copy of a child survives when two sides of a hub without a quorum meet.
//!
//! A node remembers when it lost each member, and when each of its copies began and was changed. Once a copy has a
//! rival, its node publishes a [`HealRank`] from those facts, and the child's home keeps the copy with the highest.
//! `docs/internals/ALGORITHM.md`, "Heals", has the reasons.

mod splits;

use alloc::collections::{BTreeMap, BTreeSet};
use core::cmp::Reverse;
use core::time::Duration;

use super::{Migrations, Stage};
use crate::config::Partition;
use crate::id::{Boot, NodeId};
use crate::membership::ViewChange;
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::time::Time;
use crate::wire::protocol::{HealRank, RowState, WirePast};
use splits::{Split, Splits, side_of};

/// A time on this node's clock, in microseconds. Another node may report one from before this clock began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Moment(i64);

impl Moment {
    const NEVER: Self = Self(i64::MAX);

    fn of(now: Time) -> Self {
        Self(now.0.cast_signed())
    }

    fn before(now: Time, age: Duration) -> Self {
        let age = i64::try_from(age.as_micros()).unwrap_or(i64::MAX);
        Self(Self::of(now).0.saturating_sub(age))
    }

    fn age(self, now: Time) -> Duration {
        Duration::from_micros(Self::of(now).0.saturating_sub(self.0).max(0).cast_unsigned())
    }
}

/// The past of a state, which follows the state through moves. A time from before all splits is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Past {
    began: Option<Moment>,
    changed: Option<Moment>,
    /// The rank that the state has had against its present rivals. A move to the other side must not lower it.
    rank: Option<HealRank>,
}

impl Past {
    fn is_changed_since(self, split: Moment) -> bool {
        self.changed >= Some(split)
    }

    fn is_older_than(self, split: Moment) -> bool {
        self.began < Some(split)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Heal {
    splits: Splits,
    /// The pasts of the local copies and kept states, by sequence number. Most have none.
    pasts: BTreeMap<u64, Past>,
    /// The copies that have begun during a split, and are not up yet. They may still turn out to have a rival.
    starting: BTreeSet<u64>,
    /// The local copies and kept states that have published a rank.
    ranked: BTreeSet<u64>,
    /// The local copies whose messages wait for a rival's rank, or for their own end.
    held: BTreeSet<u64>,
    /// Whether this node has stalled, and has completed no view since.
    is_waking: bool,
}

impl Heal {
    /// See [`Hub::change_round`](crate::Hub::change_round).
    pub(crate) fn change_round(&self) -> u16 {
        self.splits.round()
    }

    /// Whether no local state has a past or a rank.
    pub(crate) fn is_unused(&self) -> bool {
        self.pasts.is_empty()
    }

    pub(crate) fn is_waking(&self) -> bool {
        self.is_waking
    }

    /// Whether a copy's messages must wait, because another copy may be the one that stays.
    #[inline]
    pub(crate) fn holds(&self, sequence: u64) -> bool {
        self.is_waking || self.held.contains(&sequence)
    }

    pub(crate) fn holds_any(&self) -> bool {
        self.is_waking || !self.held.is_empty()
    }

    pub(crate) fn view_changed(&mut self, now: Time, site: &Site, change: &ViewChange) {
        if site.config().partition != Partition::Divergence {
            return;
        }

        for node in &change.lost {
            self.member_lost(now, site, node);
        }
        for node in &change.joined {
            self.close(|splits| splits.close(node));
        }
        for node in &change.met {
            self.splits.meet(node, self.side(change.members_before));
        }

        let size = side_of(site.view.members().len());
        self.splits.resize(&site.view, |side| side.min(size));
    }

    pub(crate) fn member_lost(&mut self, now: Time, site: &Site, node: &NodeId) {
        if site.config().partition == Partition::Divergence {
            let side = self.side(site.view.members().len());
            self.splits.lose(node, Split { since: Moment::of(now), side });
        }
    }

    /// A stalled node's view has members that have long given the node up.
    fn side(&self, members: usize) -> u16 {
        if self.is_waking { 0 } else { side_of(members) }
    }

    pub(crate) fn node_stalled(&mut self) {
        self.is_waking = true;
    }

    /// Ends the hold after a stall. Against a member that is still absent, this node is now a side like any other.
    pub(crate) fn end_waking(&mut self, site: &Site) {
        self.is_waking = false;
        let size = side_of(site.view.members().len());
        self.splits.resize(&site.view, |side| if side == 0 { size } else { side });
    }

    /// Forgets the splits that have healed, unless a local copy may still have a rival. The view must be complete.
    pub(crate) fn close_healed(&mut self, site: &Site) {
        if self.ranked.is_empty() && self.starting.is_empty() {
            self.close(|splits| splits.close_healed(&site.view));
        }
    }

    /// Without a split, instances report no changes. So no copy can count as blank once the last split is closed.
    fn close(&mut self, close: impl FnOnce(&mut Splits)) {
        if self.splits.is_empty() {
            return;
        }

        close(&mut self.splits);
        if self.splits.is_empty() {
            for past in self.pasts.values_mut() {
                past.began = None;
            }
            self.pasts.retain(|_, past| *past != Past::default());
        }
    }

    /// Records that a copy begins without a state.
    pub(crate) fn copy_began(&mut self, now: Time, site: &Site, sequence: u64) {
        if self.splits.has_absent(&site.view) {
            self.starting.insert(sequence);
        }
        if !self.splits.is_empty() {
            self.pasts
                .insert(sequence, Past { began: Some(Moment::of(now)), ..Past::default() });
        }
    }

    /// Records that a caller has changed a copy. Returns whether that may raise the copy's rank.
    pub(crate) fn copy_changed(&mut self, now: Time, sequence: u64) -> bool {
        if !self.splits.is_empty() {
            self.pasts.entry(sequence).or_default().changed = Some(Moment::of(now));
        }
        self.ranked.contains(&sequence)
    }

    pub(super) fn forget_instance(&mut self, sequence: u64) {
        self.pasts.remove(&sequence);
        self.starting.remove(&sequence);
        self.ranked.remove(&sequence);
        self.held.remove(&sequence);
    }

    pub(super) fn past(&self, sequence: u64) -> Past {
        self.pasts.get(&sequence).copied().unwrap_or_default()
    }

    /// Gives a copy the past of a state that the copy has adopted or merged.
    pub(super) fn take_past(&mut self, sequence: u64, other: Past, is_merge: bool) {
        let own = if is_merge { self.past(sequence) } else { other };
        let past = Past {
            began: own.began.min(other.began),
            changed: own.changed.max(other.changed),
            rank: own.rank,
        };
        if past == Past::default() {
            self.pasts.remove(&sequence);
        } else {
            self.pasts.insert(sequence, past);
        }
    }

    /// The past of a local state for its offer. `None` if no split can ever concern it.
    pub(super) fn past_to_wire(&self, now: Time, site: &Site, sequence: u64) -> Option<WirePast> {
        if self.splits.is_empty() {
            return None;
        }

        let Past { began, changed, rank } = self.past(sequence);
        Some(WirePast {
            began: began.map(|at| at.age(now)),
            changed: changed.map(|at| at.age(now)),
            rank,
            absent: self.splits.to_wire(now, &site.view),
        })
    }

    pub(super) fn receive_past(&mut self, now: Time, site: &Site, past: &WirePast) -> Past {
        self.splits.learn(now, &site.view, &past.absent);
        Past {
            began: past.began.map(|age| Moment::before(now, age)),
            changed: past.changed.map(|age| Moment::before(now, age)),
            rank: past.rank,
        }
    }

    /// Whether a state that must yield to another may hold a caller's change.
    pub(crate) fn is_worth_a_report(&self, mine: &Row) -> bool {
        match mine.heal_rank {
            Some(rank) => !rank.is_blank(),
            None => self.past(mine.sequence).changed.is_some(),
        }
    }

    /// Whether an idle copy may be removed. No heal can undo a removal, and a lost member may have a busy copy.
    pub(crate) fn allows_idle_removal(&self, now: Time, site: &Site, sequence: u64) -> bool {
        let Some(since) = self.splits.recent_losses(now, &site.view).min() else { return true };
        let is_larger_side = self.splits.recent_losses(now, &site.view).count() < site.view.members().len();
        let past = self.past(sequence);
        is_larger_side && (past.is_older_than(since) || past.is_changed_since(since))
    }

    /// The rank of a local state against the states on these nodes.
    fn rank<'a>(&self, sequence: u64, rivals: impl Iterator<Item = &'a NodeId>) -> HealRank {
        let mut widest = Split::UNNOTICED;
        for split in rivals.filter_map(|node| self.splits.get(node)) {
            widest.since = widest.since.min(split.since);
            widest.side = widest.side.max(split.side);
        }

        let past = self.past(sequence);
        let rank = HealRank::new(widest.side, past.is_changed_since(widest.since), past.is_older_than(widest.since));
        past.rank.map_or(rank, |earlier| earlier.max(rank))
    }
}

/// The place of a state in the order in which the child's home keeps states. The greatest stays.
fn standing(site: &Site, row: &Row) -> Option<(Reverse<Option<Boot>>, HealRank)> {
    Some((Reverse(site.started_alone_boot(row)), row.heal_rank?))
}

fn has_state(row: &Row) -> bool {
    matches!(row.state, RowState::Running | RowState::Kept)
}

/// The other members' states from the same start. A ranked copy that ends counts, since its node may keep its state.
fn other_states<'a>(site: &'a Site, key: &Key, mine: &'a Row) -> impl Iterator<Item = &'a Row> {
    let counts = |row: &Row| has_state(row) || row.heal_rank.is_some();
    site.registry
        .peer_rows(key)
        .filter(move |row| row.dot() == mine.dot() && counts(row))
}

impl Migrations {
    /// Whether `row` has the same state as the local instance, because one has committed a move to the other.
    fn is_partner_in_move(&self, site: &Site, mine: &Row, row: &Row) -> bool {
        let sending = self.source(mine.sequence).and_then(|source| source.sending.as_ref());
        sending.is_some_and(|sending| sending.committed && sending.to == site.target(row))
            || self.is_successor_of(mine.sequence, &site.with_pid_boot(&site.target(row)), row.token)
    }

    /// The rank that this node's row must show. A rank only rises, until the last other state is gone.
    pub(crate) fn review_rank(&mut self, site: &Site, key: &Key, mine: &Row) -> Option<HealRank> {
        if !has_state(mine) && !self.source(mine.sequence).is_some_and(|source| source.stage == Stage::Ending) {
            return mine.heal_rank;
        }

        let sequence = mine.sequence;
        self.heal.starting.remove(&sequence);

        // The home awaits all ranks as soon as one node sees a rival.
        let is_rival = |row: &Row| row.heal_rank.is_some() || !self.is_partner_in_move(site, mine, row);
        let is_contested = other_states(site, key, mine).any(|row| mine.heal_rank.is_some() || is_rival(row));
        if !is_contested || !site.ranks_copies_of(key) {
            self.heal.ranked.remove(&sequence);
            if let Some(past) = self.heal.pasts.get_mut(&sequence) {
                past.rank = None;
            }
            return None;
        }

        let rivals = other_states(site, key, mine).map(|row| site.registry.node_of(row));
        let rank = self.heal.rank(sequence, rivals);
        self.heal.ranked.insert(sequence);
        self.heal.pasts.entry(sequence).or_default().rank = Some(rank);
        Some(rank)
    }

    /// Holds or releases the messages of this node's copy. Returns whether that is a change.
    pub(crate) fn review_hold(&mut self, site: &Site, key: &Key, mine: &Row) -> bool {
        let Some(own) = standing(site, mine) else {
            return self.heal.held.remove(&mine.sequence);
        };

        // Of equal copies, the home keeps the owner's.
        let wins_tie = |row: &Row| row.state == RowState::Running && !site.owns(key);
        let may_win = |row: &Row| standing(site, row).is_none_or(|its| its > own || its == own && wins_tie(row));
        let is_held =
            other_states(site, key, mine).any(|row| may_win(row) && !self.is_partner_in_move(site, mine, row));
        if is_held {
            self.heal.held.insert(mine.sequence)
        } else {
            self.heal.held.remove(&mine.sequence)
        }
    }

    /// Whether a serving copy is merging a state that outranks its own.
    pub(super) fn merges_better_state(&self, site: &Site, sequence: u64) -> bool {
        let Some(taker) = self.taker(sequence).filter(|taker| !taker.is_standby) else { return false };
        let Some(own) = site.registry.own_row(&taker.key).and_then(|mine| standing(site, mine)) else { return false };

        let is_source = |row: &Row| taker.transfer.as_ref().is_some_and(|it| it.source_instance == site.target(row));
        let mut rows = site.registry.peer_rows(&taker.key);
        rows.any(|row| is_source(row) && standing(site, row) > Some(own))
    }
}
