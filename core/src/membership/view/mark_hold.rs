//! Merges changes of the view that come close together (rule V5 in `docs/internals/placement.md`).
//!
//! A node installs each view at once, but in a large hub it may *hold* its mark. No other node learns of a view that
//! the next one replaces meanwhile, so all such views cost one round of marks together.
//!
//! No caller waits out a hold: the caller's node marks its view, and *asks* the members for their marks of that view.

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::id::NodeId;
use crate::membership::view::barrier::hold_stretch;
use crate::time::Time;

/// How long the view must stay the same, for each pair of nodes. A round of marks takes two messages for each pair.
const QUIET_PER_PAIR: Duration = Duration::from_micros(50);

/// While the view keeps changing, a hold ends after this many times the quiet time.
const MAX_QUIET_PERIODS: u32 = 8;

/// How long a node holds its mark.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldTimes {
    /// The time after the last change.
    quiet: Duration,
    /// A newcomer's hold, if the view stays the same.
    newcomer: Duration,
    /// The longest time after the first change.
    max: Duration,
}

impl HoldTimes {
    /// A hold ends at most a quarter of the stretched `barrier_timeout` after the last change, so that no member drops
    /// this node for it. `lag` is the median round trip.
    pub(super) fn new(nodes: usize, lag: Duration, barrier_timeout: Duration) -> Self {
        let stretch = hold_stretch(lag);
        let limit = barrier_timeout.saturating_mul(stretch) / 4;
        if stretch > 1 {
            // Slow members learn of one change seconds apart. No view completes meanwhile, and marks add to the load.
            let quiet = limit / 2;
            return Self { quiet, newcomer: limit, max: quiet.saturating_mul(MAX_QUIET_PERIODS) };
        }

        let quiet = QUIET_PER_PAIR * u32::try_from(nodes.saturating_mul(nodes)).unwrap_or(u32::MAX);
        // Changes that belong together arrive a round trip apart.
        let quiet = quiet.max(lag);
        let max = (quiet * MAX_QUIET_PERIODS).min(limit);
        Self { quiet: quiet.min(max / 2), newcomer: max, max }
    }
}

/// How far this node has come in the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinStage {
    Joining,
    /// The node has joined, but has had no complete view since. It is probably still meeting the members.
    New,
    Settled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MarkHold {
    /// No member waits for the mark of a joining node.
    WhileJoining,
    Timed {
        since: Time,
        until: Time,
    },
}

/// The recent changes of the view. A small hub records none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MarkDebouncer {
    /// Until when another change counts as close to the last one.
    burst_until: Option<Time>,
    hold: Option<MarkHold>,
    /// The first two members that have gone since the last complete view.
    gone_members: BTreeSet<NodeId>,
    /// This node's last request for marks, if it has made one since the last complete view.
    last_request: Option<MarkRequest>,
}

/// A request for the members' marks of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct MarkRequest {
    /// Whether this node has installed another view since.
    pub(super) is_outdated: bool,
    /// The operation number of the request, which the members acknowledge.
    pub(super) op: u64,
}

impl MarkDebouncer {
    /// Decides whether to hold the mark of a new view, which lacks the members that are `gone`. A small hub has no
    /// `times`.
    pub(super) fn note_view_change(&mut self, now: Time, times: Option<HoldTimes>, stage: JoinStage, gone: &[NodeId]) {
        let Some(HoldTimes { quiet, newcomer, max }) = times else {
            *self = Self::default();
            return;
        };

        for node in gone {
            if self.gone_members.len() < 2 {
                self.gone_members.insert(node.clone());
            }
        }

        if let Some(request) = &mut self.last_request {
            request.is_outdated = true;
        }

        let is_close = self.burst_until.replace(now + quiet).is_some_and(|until| now < until);
        let since = if let Some(MarkHold::Timed { since, .. }) = self.hold {
            since
        } else {
            now
        };

        let until = (now + quiet).min(since + max);
        self.hold = match stage {
            JoinStage::Joining => Some(MarkHold::WhileJoining),
            _ if self.gone_members.len() == 1 => None,
            JoinStage::New => Some(MarkHold::Timed { since, until: until.max(since + newcomer) }),
            JoinStage::Settled => is_close.then_some(MarkHold::Timed { since, until }),
        };
    }

    pub(super) fn is_holding(&self) -> bool {
        self.hold.is_some()
    }

    /// When the hold ends.
    pub(super) fn deadline(&self) -> Option<Time> {
        if let Some(MarkHold::Timed { until, .. }) = self.hold {
            Some(until)
        } else {
            None
        }
    }

    /// Makes the end of the hold due at once.
    pub(super) fn expire_hold(&mut self) {
        if let Some(MarkHold::Timed { until, .. }) = &mut self.hold {
            *until = Time::ZERO;
        }
    }

    pub(super) fn release(&mut self) {
        self.hold = None;
    }

    pub(super) fn last_request(&self) -> Option<MarkRequest> {
        self.last_request
    }

    pub(super) fn note_request(&mut self, op: u64) {
        self.last_request = Some(MarkRequest { is_outdated: false, op });
    }

    pub(super) fn note_view_complete(&mut self) {
        invariant!(self.hold.is_none(), "[hold] a view is complete while this node holds its mark");
        self.gone_members.clear();
        self.last_request = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies a change at `millis` in a hub of 20 nodes, whose quiet time is 20 ms. Returns the end of the hold.
    fn change_as(debouncer: &mut MarkDebouncer, stage: JoinStage, millis: u64, gone: &[&str]) -> Option<u64> {
        let gone: alloc::vec::Vec<NodeId> = gone.iter().map(|name| NodeId::new(*name).unwrap()).collect();
        debouncer.note_view_change(
            Time::from_millis(millis),
            Some(HoldTimes::new(20, Duration::ZERO, Duration::from_secs(5))),
            stage,
            &gone,
        );

        debouncer.deadline().map(|until| until.0 / 1_000)
    }

    fn change(debouncer: &mut MarkDebouncer, millis: u64, gone: &[&str]) -> Option<u64> {
        change_as(debouncer, JoinStage::Settled, millis, gone)
    }

    #[test]
    fn a_newcomer_holds_its_mark_for_the_longest_time_from_its_join() {
        let mut debouncer = MarkDebouncer::default();
        assert_eq!((change_as(&mut debouncer, JoinStage::Joining, 0, &[]), debouncer.is_holding()), (None, true));
        assert_eq!([1_000, 1_100].map(|at| change_as(&mut debouncer, JoinStage::New, at, &[])), [Some(1_160); 2]);
    }

    #[test]
    fn only_a_change_close_to_another_is_held() {
        let mut debouncer = MarkDebouncer::default();
        assert_eq!([0, 20, 39, 50].map(|at| change(&mut debouncer, at, &[])), [None, None, Some(59), Some(70)]);
    }

    #[test]
    fn endless_changes_do_not_prolong_a_hold() {
        let mut debouncer = MarkDebouncer::default();
        let last = (0..17).filter_map(|step| change(&mut debouncer, step * 10, &[])).max();
        assert_eq!(last, Some(170));
    }

    #[test]
    fn no_mark_is_held_from_a_single_failure_until_the_view_is_complete() {
        let mut debouncer = MarkDebouncer::default();
        assert_eq!([0, 1].map(|at| change(&mut debouncer, at, &[])), [None, Some(21)]);
        assert_eq!([change(&mut debouncer, 2, &["a"]), change(&mut debouncer, 3, &[])], [None, None]);
        assert_eq!(change(&mut debouncer, 4, &["a"]), None);
        debouncer.note_view_complete();
        assert_eq!([change(&mut debouncer, 5, &["b"]), change(&mut debouncer, 6, &["c"])], [None, Some(26)]);
    }

    #[test]
    fn slow_members_hold_their_marks_until_the_changes_pause() {
        let times = HoldTimes::new(40, Duration::from_millis(400), Duration::from_secs(5));
        for stage in [JoinStage::New, JoinStage::Settled] {
            let mut debouncer = MarkDebouncer::default();
            let ends: alloc::vec::Vec<u64> = (0..16)
                .filter_map(|second| {
                    debouncer.note_view_change(Time::from_millis(second * 1_000), Some(times), stage, &[]);
                    debouncer.deadline().map(|until| until.0 / 1_000)
                })
                .collect();

            let since = if stage == JoinStage::New { 0 } else { 1_000 };
            assert_eq!(ends[10], since + 10_000 + 1_875, "{stage:?}");
            assert_eq!(ends.last(), Some(&(since + 15_000)), "{stage:?}");
        }
    }

    #[test]
    fn a_hold_ends_long_before_the_barrier() {
        let times = HoldTimes::new(1_024, Duration::ZERO, Duration::from_secs(1));
        assert_eq!((times.quiet, times.max), (Duration::from_millis(125), Duration::from_millis(250)));
    }
}
