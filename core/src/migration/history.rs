//! Pure data structures for deciding whether a child's state, kept while the hub was locked, is still the newest. Each
//! member records the views that it has confirmed, and the conclusion is drawn from all members' reports. The
//! correctness argument is in `docs/internals/ALGORITHM.md`, "States through a lock".
//!
//! Here a member is identified by the boot in the ids of its instances. That number stays the same even if the running
//! process later raises its boot.

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::InstanceRef;
use crate::config::limits;
use crate::id::{Member, NodeId};
use crate::util::small_map::SmallMap;
use crate::wire::protocol::WireHistory;

/// How many views the history remembers. Successive views with the same members count as one.
const MAX_VIEWS: usize = 64;

/// The views that this node has helped a quorum to confirm, and the children that it started in each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The history has no gaps after this ballot (the number that rises with each confirmed view). It is the ballot of
    /// the first recorded view, or the ballot restored from the node's disk.
    gapless_after_ballot: Option<u64>,
    /// The highest ballot among the views that were dropped from `views`.
    evicted_ballot: u64,
    views: VecDeque<ConfirmedView>,
    /// The standbys that have accepted a state but have not served, each with the node that sent the state.
    unserved_standbys: BTreeMap<u64, NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ConfirmedView {
    ballot: u64,
    members: BTreeSet<Member>,
    /// Whether this node saw all members acknowledge the view, which allowed it to start children.
    completed: bool,
    /// The hashes of the children that this node started in the view, each with the sequence of its first instance.
    /// `None` if there are too many, or if starts are not recorded.
    started: Option<BTreeMap<u64, u64>>,
}

impl History {
    /// Records that, before its restart, this node voted for no view whose ballot is above `ballot`.
    pub(super) fn begin_after(&mut self, ballot: u64) {
        self.gapless_after_ballot = Some(ballot);
    }

    /// Records a view that a quorum is confirming under the sequence number `ballot`. Starts of children are recorded
    /// only if a known node is missing from the view (`lacks_names`): otherwise only an earlier process of a current
    /// member could ask about them.
    pub(super) fn record_confirmed_view(&mut self, ballot: u64, members: BTreeSet<Member>, lacks_names: bool) {
        self.gapless_after_ballot.get_or_insert(ballot);
        if let Some(last) = self.views.back_mut().filter(|last| last.members == members) {
            // Requests may overtake each other. Under a lower ballot, a report would leave the view out.
            last.ballot = last.ballot.max(ballot);
            return;
        }

        self.views.push_back(ConfirmedView {
            ballot,
            members,
            completed: false,
            started: lacks_names.then(BTreeMap::new),
        });

        if self.views.len() > MAX_VIEWS {
            self.evicted_ballot = self
                .evicted_ballot
                .max(self.views.pop_front().map_or(0, |oldest| oldest.ballot));
        }
    }

    /// Records that the last view is complete on this node: all members have acknowledged it.
    pub(super) fn complete_last_view(&mut self) {
        if let Some(last) = self.views.back_mut() {
            last.completed = true;
        }
    }

    /// Records that an instance may serve. The start is recorded under the view that authorized it: the last one that
    /// all members acknowledged.
    pub(super) fn record_start(&mut self, child: u64, sequence: u64) {
        // A later view that is only being confirmed may include the asker, and would hide the start from it.
        let Some(view) = self.views.iter_mut().rfind(|view| view.completed) else { return };
        let Some(started) = &mut view.started else { return };
        started.entry(child).or_insert(sequence);
        if started.len() > limits::BATCH {
            view.started = None;
        }
    }

    /// Forgets the start of an instance that never came up.
    pub(super) fn cancel_start(&mut self, child: u64, sequence: u64) {
        for started in self.views.iter_mut().filter_map(|view| view.started.as_mut()) {
            if started.get(&child) == Some(&sequence) {
                started.remove(&child);
            }
        }
    }

    /// The instances that this node started in views that lack `asker` and are newer than the ballot
    /// `since`.
    pub(super) fn started_in_absence(&self, asker: &Member, since: u64) -> impl Iterator<Item = u64> {
        self.views_without(asker, since)
            .flat_map(|view| view.started.iter().flat_map(BTreeMap::values))
            .copied()
    }

    fn views_without(&self, asker: &Member, since: u64) -> impl Iterator<Item = &ConfirmedView> {
        self.views
            .iter()
            .filter(move |view| view.ballot > since && !view.members.contains(asker))
    }

    /// Records that a standby has taken a state from `source`.
    pub(super) fn standby_accepted(&mut self, standby: u64, source: &NodeId) {
        if self.gapless_after_ballot.is_some() {
            self.unserved_standbys.insert(standby, source.clone());
        }
        if self.unserved_standbys.len() > limits::BATCH {
            self.unserved_standbys.pop_first();
        }
    }

    pub(super) fn standby_served(&mut self, standby: u64) {
        self.unserved_standbys.remove(&standby);
    }

    /// Reports the children that this node has started in the absence of `asker`. `since` is the ballot (sequence
    /// number) of the last view that was complete at `asker`. `reports` returns whether a given member also sends
    /// `asker` a report.
    pub(super) fn report(&self, asker: &Member, since: u64, reports: impl Fn(&Member) -> bool) -> WireHistory {
        // A forgotten view, a view without recorded starts, and a member that does not report may each hide a start.
        let mut is_whole = self.evicted_ballot <= since;
        let mut started = BTreeSet::new();
        for view in self.views_without(asker, since) {
            is_whole &= view.started.is_some() && view.members.iter().all(&reports);
            started.extend(view.started.iter().flat_map(BTreeMap::keys).copied());
        }
        is_whole &= started.len() <= limits::BATCH;

        WireHistory {
            // A node that has restarted since may have confirmed views that it no longer remembers.
            reaches_back: self.gapless_after_ballot.is_some_and(|first| first <= since),
            is_whole,
            started: started.into_iter().filter(|_| is_whole).collect(),
            unserved: self
                .unserved_standbys
                .iter()
                .filter(|(_, from)| **from == asker.node)
                .map(|(at, _)| *at)
                .collect(),
        }
    }
}

/// A view that all its members confirmed while this node held a lease. At that time, every child state on this node was
/// the newest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BaselineView {
    pub(super) ballot: u64,
    pub(super) rule: QuorumRule,
    /// The other members, each with its term (how often its hub has lost its quorum).
    pub(super) other_member_terms: SmallMap<Member, u32>,
}

/// The quorum that is in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct QuorumRule {
    /// The quorum's epoch, which rises when, for example, an operator resets the cluster size. Quorums of different
    /// epochs need not share a member.
    pub(super) quorum_epoch: u32,
    pub(super) needed: u32,
}

/// The conclusion that this node draws from the members' reports of the children that they started in its absence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Evidence {
    /// Whether `started` lists every child that any node started in a view without this node.
    is_exhaustive: bool,
    started: BTreeSet<u64>,
    /// The standbys that never served, for each member that has reported.
    unserved_standbys: SmallMap<Member, BTreeSet<u64>>,
}

/// Whether a state that this node kept while the hub had no quorum is still the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// No other instance has served.
    Newest,
    /// The standby that was sent `Commit` has served with this state.
    Delivered,
    /// Another node has started the child.
    Stale,
    /// The node of the standby that was sent `Commit` has not reported.
    CommitUnconfirmed,
    /// The members that have reported cannot rule out another instance.
    Unknown,
}

impl Evidence {
    /// Draws the conclusion from the reports of all members that are able to report. `rule` is the current quorum.
    pub(super) fn from_reports(
        baseline: &BaselineView,
        rule: QuorumRule,
        reports: &SmallMap<Member, WireHistory>,
    ) -> Self {
        let is_witness = |member: &&Member| reports.get(*member).is_some_and(|report| report.reaches_back);
        let is_witnessed = if rule.quorum_epoch == baseline.rule.quorum_epoch {
            // A quorum of witnesses (members whose history reaches back far enough) is needed. The 1 is this node,
            // which cannot have confirmed a view that excludes it.
            1 + reports.keys().filter(is_witness).count() >= rule.needed.max(baseline.rule.needed) as usize
        } else {
            baseline.other_member_terms.keys().all(|member| is_witness(&member))
        };

        let unserved = reports
            .iter()
            .map(|(member, report)| (member.clone(), report.unserved.iter().copied().collect()));
        Self {
            is_exhaustive: is_witnessed && reports.values().all(|report| report.is_whole),
            started: reports.values().flat_map(|report| &report.started).copied().collect(),
            unserved_standbys: unserved.collect(),
        }
    }

    /// Judges the state of the child with this hash. `committed` is the standby that was sent `Commit` for it, if any.
    pub(super) fn judge(&self, child: u64, committed: Option<&InstanceRef>) -> Freshness {
        let served =
            committed.map(|(member, standby)| self.unserved_standbys.get(member).map(|all| !all.contains(standby)));
        match served {
            Some(Some(true)) => Freshness::Delivered,
            _ if self.started.contains(&child) => Freshness::Stale,
            _ if !self.is_exhaustive => Freshness::Unknown,
            Some(None) => Freshness::CommitUnconfirmed,
            Some(Some(false)) | None => Freshness::Newest,
        }
    }
}
