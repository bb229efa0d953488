//! Schedules anti-entropy: which peers to compare with, and the progress of the current comparisons. Routine
//! comparisons run one at a time, except that a silent peer does not block the others.
//!
//! A new stream omits earlier starts, stops and pins: it leaves a *gap*, which a comparison closes. Until then this
//! node is *stale* in the ranges that may differ, and decides nothing there. So the peers with a gap are all asked at
//! once.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::NodeId;
use crate::membership::view::View;
use crate::registry::{Context, Dot, Registry};
use crate::time::Time;
use crate::util::ordered::{OrderedMap, OrderedSet};
use crate::util::small_map::SmallMap;

/// An unanswered request is repeated after at least this long. It keeps its number, so a late answer still counts.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

/// If a peer does not answer for this long, the next comparison begins in parallel.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(200);

/// A difference of more buckets than this is fetched from one peer at a time, since the others probably have the same.
const MAX_PARALLEL_BUCKETS: usize = 32;

fn is_large(ranges: &[(u64, u64)]) -> bool {
    ranges
        .iter()
        .map(|(first, last)| Registry::bucket_of(last - first) + 1)
        .sum::<usize>()
        > MAX_PARALLEL_BUCKETS
}

/// A comparison under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Comparison {
    pub(crate) peer: NodeId,
    pub(crate) number: u32,
    /// The context that the peer sent with its digests. It is merged into this node's context once all ranges are
    /// compared.
    pub(crate) context: Option<Context>,
    /// The ranges that differ and were not compared yet, in order.
    pub(crate) ranges: VecDeque<(u64, u64)>,
    /// The buckets that got a start or a pin before the first answer. The digest that this node has sent omits those
    /// changes, so "same" does not hold for these buckets.
    dirty_buckets: BTreeSet<usize>,
    /// When the last request was sent.
    asked_at: Time,
    /// How long after that the request is repeated.
    timeout: Duration,
    request: LastRequest,
    /// Whether it began after the last gap in the peer's changes, and so finds all that the gap has hidden.
    closes_gap: bool,
}

/// The state of a comparison's last request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LastRequest {
    Sent,
    /// Its answer was overdue, so it was sent again.
    Repeated,
    /// It is answered, and the comparison waits for another one to fetch its ranges. It then begins again.
    Parked,
}

impl Comparison {
    pub(super) fn is_parked(&self) -> bool {
        self.request == LastRequest::Parked
    }

    /// Whether the peer's first answer has arrived, which carries its context.
    fn has_answered(&self) -> bool {
        self.context.is_some()
    }

    /// Whether the peer has answered, and no bucket of this hash is left to compare.
    fn has_compared(&self, hash: u64) -> bool {
        let (first, last) = Registry::bucket_range(Registry::bucket_of(hash));
        let next = self.ranges.get(self.ranges.partition_point(|&(_, to)| to < first));
        self.has_answered() && next.is_none_or(|&(from, _)| from > last)
    }

    /// The time from which this comparison no longer blocks others.
    fn blocks_until(&self) -> Time {
        if self.request == LastRequest::Repeated {
            self.asked_at
        } else if self.has_answered() {
            // A peer that has answered gets longer, to avoid fetching one listing from several peers.
            self.asked_at + self.timeout / 2
        } else {
            self.asked_at + SILENCE_TIMEOUT
        }
    }

    fn overdue_at(&self) -> Time {
        self.asked_at + self.timeout
    }
}

/// A series of comparisons that fetches one peer's long table of forgotten names. The number of a comparison selects a
/// window of the table, so a series counts its own numbers, whatever happens with other peers. A window's closed
/// incarnations count only if the comparison ends. So an abandoned comparison restarts the series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ComparisonSeries {
    /// How many comparisons must end in a row, and how many have.
    needed_count: usize,
    ended_count: usize,
    /// The number of the last comparison with the peer. It never passes [`Pulls::number`], so no number is used twice.
    number: u32,
    /// Whether that comparison has yet to end.
    is_open: bool,
}

impl ComparisonSeries {
    /// Returns the number of the next comparison.
    fn begin(&mut self) -> u32 {
        if core::mem::replace(&mut self.is_open, true) {
            self.ended_count = 0;
        }
        self.number = self.number.wrapping_add(1);
        self.number
    }

    /// Counts a comparison that has ended. Returns whether the series is over.
    fn end(&mut self) -> bool {
        self.is_open = false;
        self.ended_count += 1;
        self.ended_count >= self.needed_count
    }
}

/// The peers to compare with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pulls {
    queue: OrderedSet<NodeId>,
    /// The comparisons under way, by peer.
    comparisons: OrderedMap<NodeId, Comparison>,
    number: u32,
    /// The peers of which this node may have missed changes. Each has a comparison queued, deferred or under way.
    peers_with_gaps: BTreeSet<NodeId>,
    /// The joining peers whose comparisons wait until they have fetched the children.
    deferred: BTreeSet<NodeId>,
    /// The peers that have had a gap since this node was last up to date in a complete view with them.
    newly_met: BTreeSet<NodeId>,
    /// The hash of the view after whose marks the peers in `newly_met` were last compared again.
    rechecked_view: Option<u64>,
    series: SmallMap<NodeId, ComparisonSeries>,
}

impl Pulls {
    pub(crate) fn enqueue(&mut self, peer: &NodeId) {
        self.queue.insert(peer.clone());
    }

    /// Queues comparisons with a peer until `needed` in a row have ended.
    pub(crate) fn enqueue_series(&mut self, peer: &NodeId, needed: usize) {
        let number = self.comparison_with(peer).map_or(self.number, |comparison| comparison.number);
        self.series
            .entry(peer.clone())
            .or_insert(ComparisonSeries { needed_count: needed, ended_count: 0, number, is_open: true })
            .needed_count = needed;
        self.enqueue(peer);
    }

    /// Queues a comparison with a peer of which this node may have missed changes.
    pub(crate) fn note_gap(&mut self, now: Time, peer: &NodeId) {
        // A comparison that has only just begun is replaced. An older one goes on, so that a slow link makes progress.
        match self.comparisons.get_mut(peer) {
            Some(comparison) if comparison.has_answered() || comparison.blocks_until() <= now => {
                comparison.closes_gap = false
            }
            _ => drop(self.take(peer)),
        }

        self.peers_with_gaps.insert(peer.clone());
        self.newly_met.insert(peer.clone());
        // The view may stay the same, and this meeting needs its own check.
        self.rechecked_view = None;
        self.enqueue(peer);
    }

    /// Compares again with the members that this node has just met, once all have marked the view. Before its mark,
    /// a member may have acknowledged a stop of a node that this node never hears from.
    pub(crate) fn recheck_newly_met(&mut self, view: &View) {
        if self.rechecked_view != Some(view.hash()) {
            self.rechecked_view = Some(view.hash());
            let members = self
                .newly_met
                .clone()
                .into_iter()
                .filter(|peer| view.members().contains_key(peer));
            for peer in members {
                // A comparison under way may have been answered before the peer's mark.
                self.take(&peer);
                self.enqueue(&peer);
                self.peers_with_gaps.insert(peer);
            }
        }
    }

    /// Ends the meeting with the members of a complete view, if this node has compared with them all.
    pub(crate) fn clear_newly_met(&mut self, view: &View) {
        // A peer that still has a gap must stay in the set, for the check after the marks.
        if !self.newly_met.is_empty() && view.is_complete() && !self.has_gap(view) {
            self.newly_met.retain(|peer| !view.members().contains_key(peer));
        }
    }

    /// The members of the view with a gap. Other peers hold no decision up.
    fn gaps_in(&self, view: &View) -> impl Iterator<Item = &NodeId> {
        self.peers_with_gaps.iter().filter(|peer| view.members().contains_key(*peer))
    }

    /// Whether the peer has a gap, or a series under way.
    pub(crate) fn catches_up_with(&self, peer: &NodeId) -> bool {
        self.peers_with_gaps.contains(peer) || self.series.contains_key(peer)
    }

    pub(crate) fn has_gap(&self, view: &View) -> bool {
        self.gaps_in(view).next().is_some()
    }

    /// Whether a member of the view may know of a start, stop or pin at this hash that this node has missed.
    pub(crate) fn may_lack_changes_at(&self, view: &View, hash: u64) -> bool {
        // A comparison from before the last gap may lack the changes that the gap has hidden.
        self.gaps_in(view).any(|peer| {
            !self
                .comparison_with(peer)
                .is_some_and(|comparison| comparison.closes_gap && comparison.has_compared(hash))
        })
    }

    /// Records that a start or a pin has arrived for this hash. A peer with a gap may already have replaced either.
    pub(crate) fn note_dirty_hash(&mut self, hash: u64) {
        let unanswered = self
            .comparisons
            .values_mut()
            .filter(|comparison| comparison.closes_gap && !comparison.has_answered());
        for comparison in unanswered {
            comparison.dirty_buckets.insert(Registry::bucket_of(hash));
        }
    }

    /// The ranges that remain to be compared if the peer answers that the digests were the same.
    pub(crate) fn dirty_ranges(&self, peer: &NodeId) -> Vec<(u64, u64)> {
        self.comparison_with(peer)
            .into_iter()
            .flat_map(|comparison| &comparison.dirty_buckets)
            .map(|at| Registry::bucket_range(*at))
            .collect()
    }

    /// The context of a comparison under way which shows that a start, unseen by this node, is removed: the peer has
    /// seen the start, and did not list it.
    pub(crate) fn context_proving_removal(&self, hash: u64, dot: Dot) -> Option<&Context> {
        let compared = self.comparisons.values().filter(|comparison| comparison.has_compared(hash));
        compared
            .filter_map(|comparison| comparison.context.as_ref())
            .find(|context| context.covers(dot))
    }

    /// Restarts the comparison under way with a peer, if any, because its messages may have been lost. The peer goes to
    /// the front of the queue.
    pub(crate) fn restart(&mut self, peer: &NodeId) {
        if self.take(peer).is_some() {
            self.queue.shift_insert(0, peer.clone());
        }
    }

    /// Forgets a peer; a comparison with it ends.
    pub(crate) fn forget_peer(&mut self, peer: &NodeId) {
        self.queue.shift_remove(peer);
        self.peers_with_gaps.remove(peer);
        self.deferred.remove(peer);
        self.newly_met.remove(peer);
        self.series.remove(peer);
        self.take(peer);
    }

    /// Begins the next queued comparison, unless this node still expects a prompt answer in another. If the node
    /// `decides`, a comparison that closes a gap does not wait for that.
    pub(crate) fn begin(&mut self, now: Time, decides: bool) -> Option<NodeId> {
        if self.queue.is_empty() && self.comparisons.is_empty() {
            return None;
        }

        if self.expects_listing_until().is_none_or(|until| until <= now) {
            while let Some(peer) = self.first_parked().map(|parked| parked.peer.clone()) {
                self.restart(&peer);
            }
        }

        let next = self.next_queue_index()?;
        let closes_gap = self.peers_with_gaps.contains(&self.queue[next]);
        if !(closes_gap && decides) && self.in_flight().any(|comparison| comparison.blocks_until() > now) {
            return None;
        }

        let peer = self.queue.shift_remove_index(next)?;
        self.number = self.number.wrapping_add(1);

        let comparison = Comparison {
            peer: peer.clone(),
            number: self.series.get_mut(&peer).map_or(self.number, ComparisonSeries::begin),
            context: None,
            ranges: VecDeque::new(),
            dirty_buckets: BTreeSet::new(),
            asked_at: now,
            timeout: REPEAT_AFTER,
            request: LastRequest::Sent,
            closes_gap,
        };
        self.comparisons.insert(peer.clone(), comparison);
        Some(peer)
    }

    /// The queue position of the first peer that has no comparison under way. Peers with a gap go first.
    fn next_queue_index(&self) -> Option<usize> {
        let is_idle = |peer: &NodeId| !self.comparisons.contains_key(peer);
        let urgent = self
            .queue
            .iter()
            .position(|peer| self.peers_with_gaps.contains(peer) && is_idle(peer));
        urgent.or_else(|| self.queue.iter().position(is_idle))
    }

    fn first_parked(&self) -> Option<&Comparison> {
        self.comparisons.values().find(|comparison| comparison.is_parked())
    }

    /// The comparisons that wait for the answer to their last request, which need not be their first.
    fn in_flight(&self) -> impl Iterator<Item = &Comparison> {
        self.comparisons.values().filter(|comparison| !comparison.is_parked())
    }

    /// Until when this node expects a prompt listing from a peer with a gap.
    fn expects_listing_until(&self) -> Option<Time> {
        let fetches =
            |comparison: &&Comparison| comparison.has_answered() && self.peers_with_gaps.contains(&comparison.peer);
        self.in_flight().filter(fetches).map(Comparison::blocks_until).max()
    }

    /// Gives up a comparison with a joining peer if its first answer shows a large difference. Returns whether it does.
    pub(crate) fn defer(&mut self, peer: &NodeId, number: u32, ranges: &[(u64, u64)]) -> bool {
        // A repeated first answer must not give up a comparison that is already fetching.
        let defers = is_large(ranges)
            && self
                .comparison_numbered(peer, number)
                .is_some_and(|comparison| !comparison.has_answered());
        if defers {
            self.take(peer);
            self.queue.shift_remove(peer);
            self.deferred.insert(peer.clone());
        }

        defers
    }

    /// The peers whose comparisons are deferred.
    pub(crate) fn deferred(&self) -> impl Iterator<Item = &NodeId> {
        self.deferred.iter()
    }

    /// Queues a deferred comparison again.
    pub(crate) fn resume(&mut self, peer: &NodeId) {
        self.deferred.remove(peer);
        self.enqueue(peer);
    }

    /// Records a peer's first answer: its context, and the ranges that differ. Returns false if none is awaited.
    pub(crate) fn record_first_answer(
        &mut self,
        now: Time,
        peer: &NodeId,
        number: u32,
        context: Context,
        ranges: Vec<(u64, u64)>,
    ) -> bool {
        let is_parked = is_large(&ranges) && self.expects_listing_until().is_some_and(|until| until > now);
        // A repeated first answer would replace the ranges that are left.
        let Some(comparison) = self
            .comparison_numbered(peer, number)
            .filter(|comparison| !comparison.has_answered())
        else {
            return false;
        };

        comparison.context = Some(context);
        comparison.ranges = ranges.into();
        if is_parked {
            comparison.request = LastRequest::Parked;
        }
        true
    }

    /// The comparison with this peer under this number, if it is under way.
    pub(crate) fn comparison_numbered(&mut self, peer: &NodeId, number: u32) -> Option<&mut Comparison> {
        self.comparisons.get_mut(peer).filter(|comparison| comparison.number == number)
    }

    /// The comparison with this peer that is under way.
    pub(crate) fn comparison_with(&self, peer: &NodeId) -> Option<&Comparison> {
        self.comparisons.get(peer)
    }

    /// Ends the comparison with a peer.
    pub(crate) fn take(&mut self, peer: &NodeId) -> Option<Comparison> {
        self.comparisons.shift_remove(peer)
    }

    /// Records that a comparison which [`Pulls::take`] removed is complete.
    pub(crate) fn complete(&mut self, comparison: &Comparison) {
        if comparison.closes_gap {
            self.peers_with_gaps.remove(&comparison.peer);
        }

        match self.series.get_mut(&comparison.peer).map(ComparisonSeries::end) {
            Some(true) => _ = self.series.remove(&comparison.peer),
            Some(false) => self.enqueue(&comparison.peer),
            None => {}
        }
    }

    /// Puts back a comparison that [`Pulls::take`] removed, and restarts its timer for the next request.
    pub(crate) fn put_back(&mut self, comparison: Comparison, now: Time) {
        let request = if comparison.is_parked() {
            LastRequest::Parked
        } else {
            LastRequest::Sent
        };
        self.comparisons
            .insert(comparison.peer.clone(), Comparison { asked_at: now, request, ..comparison });
    }

    /// Waits at least `timeout` for the answer to the last request to a peer, and twice that for a repeated request.
    pub(crate) fn set_timeout(&mut self, peer: &NodeId, timeout: Duration) {
        if let Some(comparison) = self.comparisons.get_mut(peer) {
            let factor = if comparison.request == LastRequest::Repeated { 2 } else { 1 };
            comparison.timeout = REPEAT_AFTER.max(timeout * factor);
        }
    }

    /// The peers whose answers are overdue.
    pub(crate) fn overdue(&self, now: Time) -> Vec<NodeId> {
        let overdue = self.in_flight().filter(|comparison| comparison.overdue_at() <= now);
        overdue.map(|comparison| comparison.peer.clone()).collect()
    }

    /// Returns the peers whose answers are overdue, and restarts their timers. The caller repeats the requests.
    pub(crate) fn retry_overdue(&mut self, now: Time) -> Vec<NodeId> {
        let mut peers = Vec::new();
        let overdue = self
            .comparisons
            .values_mut()
            .filter(|comparison| !comparison.is_parked() && comparison.overdue_at() <= now);
        for comparison in overdue {
            if comparison.closes_gap && comparison.request == LastRequest::Sent {
                crate::util::log::warn!(
                    member = %comparison.peer,
                    "a node does not answer a comparison of the children; while that node is a member, starts and \
                     takeovers here may wait for its answer, so check its load and its link"
                );
            }

            comparison.asked_at = now;
            comparison.request = LastRequest::Repeated;
            peers.push(comparison.peer.clone());
        }

        peers
    }

    /// Whether any comparison under way holds a peer's context.
    pub(crate) fn keeps_context(&self) -> bool {
        self.comparisons.values().any(Comparison::has_answered)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.comparisons.is_empty() {
            return None;
        }

        let overdue = self.in_flight().map(Comparison::overdue_at).min();
        let silent = self
            .in_flight()
            .map(Comparison::blocks_until)
            .max()
            .filter(|_| self.next_queue_index().is_some());
        let unpark = self.first_parked().and_then(|_| self.expects_listing_until());
        overdue.into_iter().chain(silent).chain(unpark).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_goes_before_routine_comparisons() {
        let mut pulls = Pulls::default();
        let [routine, urgent] = ["n1", "n2"].map(|name| NodeId::new(name).unwrap());
        pulls.enqueue(&routine);
        pulls.note_gap(Time::ZERO, &urgent);
        assert_eq!(pulls.begin(Time::ZERO, false), Some(urgent));
    }

    #[test]
    fn only_a_comparison_that_begins_after_a_gap_closes_it() {
        let mut pulls = Pulls::default();
        let peer = NodeId::new("n1").unwrap();
        pulls.note_gap(Time::ZERO, &peer);
        pulls.begin(Time::ZERO, true);
        pulls.note_gap(Time::ZERO + SILENCE_TIMEOUT, &peer);

        for is_left in [true, false] {
            let comparison = pulls.take(&peer).unwrap();
            pulls.complete(&comparison);
            assert_eq!(pulls.peers_with_gaps.contains(&peer), is_left);
            pulls.begin(Time::ZERO, true);
        }
    }

    #[test]
    fn a_deferred_comparison_keeps_its_gap() {
        let mut pulls = Pulls::default();
        let peer = NodeId::new("n1").unwrap();
        pulls.note_gap(Time::ZERO, &peer);
        pulls.begin(Time::ZERO, true);
        assert!(!pulls.defer(&peer, 1, &[Registry::bucket_range(0)]), "the difference is small");
        assert!(!pulls.defer(&peer, 2, &[(0, u64::MAX)]), "the answer belongs to another comparison");

        pulls.enqueue(&peer);
        assert!(pulls.defer(&peer, 1, &[(0, u64::MAX)]));
        assert_eq!((pulls.begin(Time::ZERO, true), pulls.deadline()), (None, None));

        pulls.resume(&peer);
        assert_eq!(pulls.begin(Time::ZERO, true), Some(peer.clone()));
        assert!(pulls.comparison_with(&peer).unwrap().closes_gap && pulls.deferred().next().is_none());
    }

    /// Ends the comparison with a peer, and returns its number.
    fn end(pulls: &mut Pulls, peer: &NodeId) -> Option<u32> {
        let comparison = pulls.take(peer)?;
        pulls.complete(&comparison);
        Some(comparison.number)
    }

    #[test]
    fn a_series_has_consecutive_numbers_beside_other_comparisons_and_ends() {
        let mut pulls = Pulls::default();
        let [first, second, routine] = ["n1", "n2", "n3"].map(|name| NodeId::new(name).unwrap());
        pulls.enqueue_series(&first, 3);
        pulls.enqueue_series(&second, 3);

        let mut now = Time::ZERO;
        let mut numbers = [Vec::new(), Vec::new()];
        for _ in 0..10 {
            // All peers are slow, so the comparisons overlap. They end in the opposite order.
            pulls.enqueue(&routine);
            while pulls.begin(now, true).is_some() {
                now += SILENCE_TIMEOUT;
            }

            end(&mut pulls, &routine);
            numbers[1].extend(end(&mut pulls, &second));
            numbers[0].extend(end(&mut pulls, &first));
        }
        assert_eq!(numbers, [[1, 2, 3], [1, 2, 3]]);
    }

    #[test]
    fn an_abandoned_comparison_restarts_a_series_under_a_new_number() {
        let mut pulls = Pulls::default();
        let peer = NodeId::new("n1").unwrap();
        pulls.enqueue_series(&peer, 2);

        let mut numbers = Vec::new();
        while pulls.begin(Time::ZERO, true).is_some() {
            match pulls.comparison_with(&peer).unwrap().number {
                2 => pulls.restart(&peer),
                _ => numbers.extend(end(&mut pulls, &peer)),
            }
        }
        assert_eq!(numbers, [1, 3, 4]);
    }
}
