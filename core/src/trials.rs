//! Judges this node's release by the states that it is handed. The verdict becomes the node's refusals
//! (`placement/refusals.rs`).
//!
//! | the node has failed on | it refuses |
//! |---|---|
//! | a state | that child |
//! | two states of older nodes, or the only one that it got at its start | the whole kind |
//!
//! A failed trial costs no state, since the state stays with its node or goes on to another. So the node tries one
//! refused child again from time to time, and a failure is over once that child serves here.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use smol_str::SmolStr;

use crate::config::{HubOptions, Migration};
use crate::id::{ChildId, Kind, NodeId};
use crate::protocol::{Refusal, RowState};
use crate::registry::{Dot, Key, RangeStart, Row};
use crate::site::Site;
use crate::time::{Time, earlier};

/// With a kind's name appended, the label by which an operator accepts the loss of that kind's states.
const OVERRIDE_LABEL: &str = "accept-loss:";

/// How many states of each kind a new node tries before it is ready, and how long it waits for them.
const SAMPLE_SIZE: usize = 16;
const MAX_WAIT: Duration = Duration::from_secs(3);
/// After this many failures that count, the node refuses the whole kind.
const FAILURES_OF_A_KIND: usize = 2;
/// How many failures the node remembers in all, so that its refusals fit a frame.
const MAX_FAILURES: usize = 256;
/// The pause before a refused child is tried again. It doubles with each try.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// How long a retry spares a state that this node has passed on. The next node's own tries take over two seconds.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// The trials of one hub's states on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Trials {
    probation: Probation,
    /// The kinds for whose states a new node does not wait.
    stateless_kinds: BTreeSet<Kind>,
    /// How many states of each kind have passed.
    passed: BTreeMap<Kind, usize>,
    /// The successors that have a state and have yet to begin serving, each with that state's origin.
    pending: BTreeMap<u64, Option<Origin>>,
    failed: BTreeMap<Kind, FailedKind>,
    /// The serial number of the view of the last review.
    reviewed_view: u64,
    is_review_due: bool,
}

/// The time before a new node is first ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Probation {
    /// The node is not ready in other respects yet.
    Ahead,
    Waiting(Wait),
    /// The wait has ended, and the node refuses a kind.
    Failed,
    #[default]
    Over,
}

/// A new node's wait for its first states.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Wait {
    until: Time,
    /// Where the search for due states continues.
    scan_from: Option<RangeStart>,
    awaited: BTreeMap<Kind, BTreeSet<Key>>,
}

/// The node from which a state has come.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Origin {
    pub(crate) node: NodeId,
    /// Whether a failure on the state speaks against this node's release. A newer node may have a bad release itself,
    /// and a state on which another node has failed may be corrupt.
    pub(crate) is_trusted: bool,
    /// Whether that node has failed on the state too, and has only passed it on.
    pub(crate) has_failed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct FailedKind {
    failures: BTreeMap<Key, Failure>,
    /// The failures whose children have changed since the last review.
    changed: BTreeSet<Key>,
    /// The child of the last retry, and whether that retry is still open.
    retried: Option<Key>,
    is_retry_open: bool,
    retry_at: Time,
    /// Whether the failures are being reviewed for the next retry.
    is_retry_due: bool,
    pause: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Failure {
    at: Time,
    start: Dot,
    reason: SmolStr,
    /// The node that has the state.
    holder: NodeId,
    /// Whether the failure counts towards a refusal of the whole kind.
    counts: bool,
    /// Whether the state had left its node. A retry then needs another node to which the state can go.
    needs_way_back: bool,
    /// Whether another release may have written the state since. The failure then still counts, but bars no try.
    is_outdated: bool,
    /// Whether this node had an instance or the state of the child at the last review.
    is_here: bool,
    /// Whether this node was an owner of the child at the last review.
    is_owned: bool,
}

/// A child on whose state a node has failed.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RefusedState<'a> {
    /// The child's kind.
    pub kind: &'a Kind,
    /// The child.
    pub id: &'a ChildId,
    /// The error.
    pub reason: &'a SmolStr,
    /// Whether the failure speaks against this node's release.
    pub is_from_older_node: bool,
}

/// The result of a review.
pub(crate) struct Verdict {
    pub(crate) refusals: Vec<Refusal>,
    /// Refused children that must belong to this node again, or no retry and no mended release would ever try them.
    pub(crate) diverted: Vec<Key>,
}

impl Trials {
    pub(crate) fn new(options: &HubOptions) -> Self {
        if !options.reports_trials {
            return Self::default();
        }

        let accounting = &options.accounting;
        let stateless_kinds = accounting.stored_kinds.union(&accounting.kinds_without_handover);
        Self {
            probation: Probation::Ahead,
            stateless_kinds: stateless_kinds.cloned().collect(),
            ..Self::default()
        }
    }

    /// Whether the node has yet to try its first states.
    pub(crate) fn is_trying(&self) -> bool {
        matches!(self.probation, Probation::Ahead | Probation::Waiting(_))
    }

    /// Ends a new node's wait for its first states with the next review.
    pub(crate) fn cut_wait_short(&mut self, now: Time) {
        if let Probation::Waiting(wait) = &mut self.probation {
            wait.until = now;
        }
    }

    pub(crate) fn is_pending(&self, sequence: u64) -> bool {
        self.pending.contains_key(&sequence)
    }

    pub(crate) fn origin_of(&self, sequence: u64) -> Option<&Origin> {
        self.pending.get(&sequence)?.as_ref()
    }

    /// One refused child of each kind that has any.
    pub(crate) fn refused_states(&self) -> impl Iterator<Item = RefusedState<'_>> {
        self.failed.iter().filter_map(|(kind, failed)| {
            let (key, failure) = failed.example()?;
            Some(RefusedState { kind, id: &key.id, reason: &failure.reason, is_from_older_node: failure.counts })
        })
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let wait = match &self.probation {
            _ if self.is_review_due => return Some(Time::ZERO),
            Probation::Waiting(wait) if wait.scan_from.is_some() => return Some(Time::ZERO),
            Probation::Waiting(wait) => Some(wait.until),
            _ => None,
        };
        self.failed.values().map(|failed| Some(failed.retry_at)).fold(wait, earlier)
    }

    /// Notes that a child's start or its instances may have changed.
    pub(crate) fn child_changed(&mut self, key: &Key) {
        for failed in self.failed.values_mut().filter(|failed| failed.failures.contains_key(key)) {
            failed.changed.insert(key.clone());
            self.is_review_due = true;
        }
    }

    /// Notes a successor that has its state. A repeated report shows a rebuild, whose verdict a new node awaits.
    pub(crate) fn record_pending(&mut self, now: Time, sequence: u64, origin: Option<Origin>) {
        if !self.is_pending(sequence) {
            self.pending.insert(sequence, origin);
        } else if let Probation::Waiting(wait) = &mut self.probation {
            wait.until = now + MAX_WAIT;
        }
    }

    /// Ends a trial that has not failed.
    pub(crate) fn record_end(&mut self, site: &Site, key: &Key, sequence: u64, has_passed: bool) {
        self.pending.remove(&sequence);
        self.child_changed(key);
        let Some(start) = site.registry.winner(key) else { return };

        if has_passed {
            let passed = self.passed.entry(start.spec.kind.clone()).or_default();
            self.is_review_due |= *passed == 0 && self.failed.contains_key(&start.spec.kind);
            *passed = passed.saturating_add(1);
        }
        self.stop_awaiting(&start.spec.kind, key);
    }

    fn stop_awaiting(&mut self, kind: &Kind, key: &Key) {
        if let Probation::Waiting(wait) = &mut self.probation
            && let Some(awaited) = wait.awaited.get_mut(kind)
        {
            awaited.remove(key);
        }
    }

    /// Records a failure on a state that `holder` has now. Returns false if there is no room for the failure.
    #[must_use]
    pub(crate) fn record_failure(
        &mut self,
        now: Time,
        site: &Site,
        key: &Key,
        origin: &Origin,
        holder: NodeId,
        reason: SmolStr,
    ) -> bool {
        let Some(start) = site.registry.winner(key) else { return true };
        self.stop_awaiting(&start.spec.kind, key);

        let others = self.failed.values().flat_map(|failed| failed.failures.keys());
        let is_full = others.filter(|other| *other != key).count() >= MAX_FAILURES;
        let counts = origin.is_trusted && !origin.has_failed;

        // The failures of other kinds must not hide those that decide on this kind.
        let counted = self.failed.get(&start.spec.kind).map_or(0, FailedKind::counted);
        let is_decisive = counts && counted < FAILURES_OF_A_KIND;
        if is_full && !is_decisive && !self.failed.get_mut(&start.spec.kind).is_some_and(FailedKind::make_room) {
            return false;
        }

        let failed = self.failed.entry(start.spec.kind.clone()).or_insert(FailedKind {
            failures: BTreeMap::new(),
            changed: BTreeSet::new(),
            retried: None,
            is_retry_open: false,
            retry_at: now + MIN_PAUSE,
            is_retry_due: false,
            pause: MIN_PAUSE,
        });
        if failed.retried.as_ref() == Some(key) {
            failed.is_retry_open = false;
        }

        let has_counted = failed.failures.get(key).is_some_and(|earlier| earlier.counts);
        let failure = Failure {
            at: now,
            start: start.dot,
            reason,
            counts: counts || has_counted,
            needs_way_back: holder == site.me.node,
            holder,
            is_outdated: false,
            is_here: true,
            is_owned: false,
        };
        failed.failures.insert(key.clone(), failure);
        failed.changed.insert(key.clone());
        self.is_review_due = true;
        true
    }

    pub(crate) fn instance_ended(&mut self, sequence: u64) {
        self.pending.remove(&sequence);
    }

    /// Brings the verdict up to date; `None` if nothing can have changed. `is_ready` is the node's readiness in all
    /// other respects. `takes` says whether this node would take a child, and `has_way_back` whether another node would.
    pub(crate) fn review(
        &mut self,
        now: Time,
        site: &Site,
        is_ready: impl FnOnce() -> bool,
        takes: impl Fn(&Key) -> bool,
        has_way_back: impl Fn(&Key) -> bool,
    ) -> Option<Verdict> {
        if self.probation == Probation::Ahead && is_ready() {
            self.begin_probation(now, site);
        }
        self.wait_for_states(now, site, takes);

        let has_new_view = !self.failed.is_empty() && self.reviewed_view != site.view.serial();
        if !has_new_view && self.deadline().is_none_or(|at| at > now) {
            return None;
        }
        self.is_review_due = false;
        self.reviewed_view = site.view.serial();

        let mut verdict = Verdict { refusals: Vec::new(), diverted: Vec::new() };
        for (kind, failed) in &mut self.failed {
            if has_new_view {
                // The open retry may have lost its way back.
                failed.is_retry_open = false;
                failed.retry_soon(now + MIN_PAUSE);
            }

            let was_retry_due = core::mem::replace(&mut failed.is_retry_due, failed.retry_at <= now);
            if has_new_view || failed.is_retry_due && !was_retry_due {
                failed.changed = failed.failures.keys().cloned().collect();
            }

            let mut diverted = failed.follow_states(now, site, &self.pending);
            self.is_review_due |= !failed.changed.is_empty();

            let has_taken_others = self.passed.contains_key(kind);
            let is_only_state = self.probation == Probation::Failed && !has_taken_others;
            let is_whole = failed.counted() >= if is_only_state { 1 } else { FAILURES_OF_A_KIND };
            diverted.extend(failed.retry_if_due(now, site, is_whole, &has_way_back));

            if !accepts_loss(site, kind) {
                verdict.refusals.extend(failed.refusal(kind, is_whole, has_taken_others));
                verdict.diverted.append(&mut diverted);
            }
        }
        self.failed.retain(|_, failed| !failed.failures.is_empty());

        if self.probation == Probation::Failed && !verdict.refusals.iter().any(|refusal| refusal.is_whole) {
            self.probation = Probation::Over;
        }
        Some(verdict)
    }

    fn begin_probation(&mut self, now: Time, site: &Site) {
        let migration = &site.config().migration;
        let may_hand_over = migration.hands_over() || matches!(migration, Migration::Custom(_));
        let scan_from = may_hand_over.then_some(RangeStart::Hash(0));
        self.probation = Probation::Waiting(Wait { until: now + MAX_WAIT, scan_from, awaited: BTreeMap::new() });
    }

    /// Continues the wait for the first states. At its end, the next verdict decides the probation.
    fn wait_for_states(&mut self, now: Time, site: &Site, takes: impl Fn(&Key) -> bool) {
        let Probation::Waiting(wait) = &mut self.probation else { return };
        let is_awaited = |key: &Key| is_due(site, key, &self.pending) && takes(key);

        if let Some(from) = wait.scan_from.take() {
            let most = site.config().rechecks_per_step();
            for (at, (key, record)) in site.registry.range(&from, u64::MAX).take(most).enumerate() {
                if let Some(kind) = record.winner().map(|start| &start.spec.kind)
                    && !self.stateless_kinds.contains(kind)
                    && wait.awaited.get(kind).is_none_or(|awaited| awaited.len() < SAMPLE_SIZE)
                    && is_awaited(key)
                {
                    wait.awaited.entry(kind.clone()).or_default().insert(key.clone());
                }
                wait.scan_from = (at + 1 == most).then(|| RangeStart::After(key.clone()));
            }
        }

        wait.awaited.retain(|kind, awaited| {
            awaited.retain(is_awaited);
            !awaited.is_empty() && self.passed.get(kind).is_none_or(|passed| *passed < SAMPLE_SIZE)
        });
        if wait.until <= now || wait.scan_from.is_none() && wait.awaited.is_empty() {
            self.probation = Probation::Failed;
            self.is_review_due = true;
        }
    }
}

impl FailedKind {
    /// The failure to show to operators.
    fn example(&self) -> Option<(&Key, &Failure)> {
        self.failures.iter().min_by_key(|(_, failure)| !failure.counts)
    }

    fn counted(&self) -> usize {
        self.failures.values().filter(|failure| failure.counts).count()
    }

    /// Forgets the oldest failure that the refusal of the whole kind makes needless. Returns false if there is none.
    fn make_room(&mut self) -> bool {
        if self.counted() <= FAILURES_OF_A_KIND {
            return false;
        }

        let needless = self.failures.iter().filter(|(_, failure)| !failure.is_here);
        let oldest = needless.min_by_key(|(_, failure)| failure.at).map(|(key, _)| key.clone());
        oldest.is_some_and(|key| self.failures.remove(&key).is_some())
    }

    fn refusal(&self, kind: &Kind, is_whole: bool, has_taken_others: bool) -> Option<Refusal> {
        let (_, example) = self.example()?;
        let current = self.failures.iter().filter(|(_, failure)| !failure.is_outdated);
        let mut children: Vec<ChildId> = current.map(|(key, _)| key.id.clone()).collect();
        children.sort_unstable();

        let retried = self.retried.as_ref().filter(|_| self.is_retry_open);
        Some(Refusal {
            kind: kind.clone(),
            reason: example.reason.clone(),
            children,
            is_whole,
            is_last_resort: has_taken_others || self.failures.values().all(|failure| !failure.needs_way_back),
            retried: retried.map(|key| key.id.clone()),
        })
    }

    fn retry_soon(&mut self, at: Time) {
        self.retry_at = self.retry_at.min(at);
        self.pause = MIN_PAUSE;
    }

    /// Reviews a slice of the changed failures, and forgets those that are over. Returns the children whose refused
    /// states have reached another node.
    fn follow_states(&mut self, now: Time, site: &Site, pending: &BTreeMap<u64, Option<Origin>>) -> Vec<Key> {
        let mut diverted = Vec::new();
        let mut has_recovered = false;
        let mut has_passed_on = false;
        let changed = core::iter::from_fn(|| self.changed.pop_first());
        let changed: BTreeSet<Key> = changed.take(site.config().children_per_slice()).collect();
        self.failures.retain(|key, failure| {
            if !changed.contains(key) {
                return true;
            }
            if site.registry.winner(key).is_none_or(|start| start.dot != failure.start) {
                return false;
            }
            if serves_here(site, key, pending) {
                has_recovered = true;
                return false;
            }

            let own_row = site.registry.own_row(key);
            failure.is_here = own_row.is_some_and(|row| !row.awaits_restart());
            failure.is_owned = site.owns(key);

            let rows = || site.registry.peer_rows(key).chain(own_row);
            let holds = |row: &Row| row.state != RowState::Standby && *site.registry.node_of(row) == failure.holder;
            if rows().any(holds) {
                return true;
            }

            // A release that cannot serve fails on every state, but a state's type depends on its writer.
            failure.is_outdated = !failure.needs_way_back;

            // A newer node's state is likely to end with that node. An older node's child goes on in an older release.
            let goes_on = failure.counts || failure.holder == site.me.node;
            let Some(next) = site.registry.peer_rows(key).find(|row| row.state == RowState::Running) else {
                return failure.counts || rows().next().is_some();
            };
            if goes_on {
                has_passed_on |= failure.holder == site.me.node;
                failure.holder = site.registry.node_of(next).clone();
                diverted.push(key.clone());
            }
            goes_on
        });

        if has_recovered {
            self.retry_soon(now);
        }
        if has_passed_on {
            self.retry_at = self.retry_at.max(now + SETTLING_TIME);
        }
        if self.retried.as_ref().is_some_and(|key| !self.failures.contains_key(key)) {
            self.is_retry_open = false;
        }
        diverted
    }

    /// Opens the retry of the next child, unless one is under way. Returns that child. Only a node that refuses the
    /// whole kind needs a retry so much that it may fetch a child from another owner.
    fn retry_if_due(
        &mut self,
        now: Time,
        site: &Site,
        is_whole: bool,
        has_way_back: impl Fn(&Key) -> bool,
    ) -> Option<Key> {
        if !self.is_retry_due || now < self.retry_at || !self.changed.is_empty() {
            return None;
        }

        self.is_retry_due = false;
        self.pause = (self.pause * 2).min(MAX_PAUSE);
        self.retry_at = now + self.pause;
        if self.failures.values().any(|failure| failure.is_here) {
            return None;
        }

        let last = self.retried.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.failures.range::<Key, _>((last, Bound::Unbounded));
        let next = later.chain(&self.failures).find(|(_, failure)| is_whole || failure.is_owned);
        self.retried = next.map(|(key, _)| key.clone());

        let risks_state = |key: &Key| site.registry.peer_rows(key).next().is_some() && !has_way_back(key);
        self.is_retry_open = next.is_some_and(|(key, failure)| !failure.needs_way_back || !risks_state(key));
        self.retried.clone().filter(|_| self.is_retry_open)
    }
}

/// Whether this node's copy of the child serves, and has passed its trial if it had one.
fn serves_here(site: &Site, key: &Key, pending: &BTreeMap<u64, Option<Origin>>) -> bool {
    let own = site.registry.own_row(key);
    own.is_some_and(|row| row.state == RowState::Running && !pending.contains_key(&row.sequence))
}

/// Whether another member is to hand the child's state to this node, or has done so and the trial goes on.
fn is_due(site: &Site, key: &Key, pending: &BTreeMap<u64, Option<Origin>>) -> bool {
    if site
        .registry
        .own_row(key)
        .is_some_and(|row| pending.contains_key(&row.sequence))
    {
        return true;
    }

    !site.is_paused()
        && !site.attributes.cordoned
        && site.owns(key)
        && site.move_settings(key).hands_over
        && !serves_here(site, key, pending)
        && site.registry.peer_rows(key).any(|row| row.state != RowState::Standby)
}

/// Whether the operator has accepted the loss of this kind's states on this node.
pub(crate) fn accepts_loss(site: &Site, kind: &Kind) -> bool {
    site.attributes
        .labels
        .iter()
        .any(|label| label.strip_prefix(OVERRIDE_LABEL) == Some(kind.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A kind on which the children have failed in this order. Only the first one's state is still on this node.
    fn failed_kind(ids: &[&str]) -> FailedKind {
        let failures = (0..).zip(ids).map(|(at, id)| {
            let failure = Failure {
                at: Time::from_millis(at),
                start: Dot::new(0, at),
                reason: SmolStr::default(),
                holder: NodeId::new("n2").unwrap(),
                counts: true,
                needs_way_back: false,
                is_outdated: false,
                is_here: at == 0,
                is_owned: false,
            };
            (Key::new(&ChildId::new(*id).unwrap()), failure)
        });

        FailedKind {
            failures: failures.collect(),
            changed: BTreeSet::new(),
            retried: None,
            is_retry_open: false,
            retry_at: Time::ZERO,
            is_retry_due: false,
            pause: MIN_PAUSE,
        }
    }

    #[test]
    fn room_costs_the_oldest_failure_that_no_refusal_needs() {
        let mut failed = failed_kind(&["here", "old", "new"]);
        assert_eq!([failed.make_room(), failed.make_room()], [true, false]);

        let kept: BTreeSet<&str> = failed.failures.keys().map(|key| key.id.as_str()).collect();
        assert_eq!(kept, ["here", "new"].into());
    }
}
