//! A kind whose successors have failed on this node, or are slow.
//!
//! | event | the node then refuses |
//! |---|---|
//! | a child fails for the first time, or is slow | the whole kind |
//! | another child serves | only the failed children |
//! | a failed child serves | nothing, since the cause is over |
//! | a failed child starts without a predecessor | the same as before, except for that child |
//!
//! Meanwhile one child at a time tries again. The first is an untried child, which tells a bad state from a bad node.
//! After that the failed children take turns, so that the others stay untouched.
//!
//! The end of the failed children proves nothing. So the kind stays refused until a child serves, or none is due.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use smol_str::{SmolStr, format_smolstr};

use super::successors::{SLOW_CALLBACK, Successors};
use super::{Facts, RefusedState};
use crate::id::{ChildId, Kind};
use crate::membership::peers::readiness::NotReady;
use crate::registry::{Dot, Key, RangeStart, Record, Row};
use crate::site::Site;
use crate::time::Time;
use crate::util::backoff::Backoff;
use crate::wire::protocol::{Refusal, RowState};

/// The pause before the next try. It doubles with each failed try.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(30);
const TRIES_BEFORE_MAX_PAUSE: u32 = 7;
/// How long a try waits for its child to begin moving. The child may defer its move.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// A new node is not ready while this many children of one kind have failed, even if others serve.
pub(super) const FAILURES_OF_A_KIND: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Trouble {
    gate: Gate,
    /// The latest error.
    reason: SmolStr,
    /// The callback of the latest failure. `None` while successors are only slow.
    failed_in: Option<FailedIn>,
    blame: Blame,
    /// Whether the last review has found no failed child, and no child on trial.
    was_vacant: bool,
    /// The failed children that are still due here.
    failures: BTreeMap<Key, Failure>,
    /// The failures whose children have changed since the last review.
    changed: BTreeSet<Key>,
    retry: Retry,
    backoff: Backoff,
    /// The child of the last try.
    last_tried: Option<Key>,
    /// Where the next search for an untried child begins.
    search_from: RangeStart,
}

/// Whether the trouble speaks against this node's readiness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Blame {
    /// The kind is new to this node, so the node's release may be the cause.
    OnRelease,
    /// The node served the kind before, and waits for the reports of the other members.
    Pending { until: Time },
    /// The node served the kind before, but no other member fails on it.
    OnNode,
    /// The node served the kind before, and another member fails on it too.
    OnOutage,
}

/// Whether the children that have not failed may come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Gate {
    Open,
    /// No untried child has failed since the gate was closed.
    NewlyClosed,
    Closed,
    /// More children have failed than a refusal can name, so only the success of a failed child opens the gate.
    Overflowed,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Retry {
    Paused {
        until: Time,
    },
    /// The node searches its registry for an untried child, in slices.
    Searching,
    /// The refusal leaves this child out.
    Open {
        key: Key,
        review_at: Time,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Failure {
    start: Dot,
    at: FailedIn,
    reason: SmolStr,
    /// Whether the child has failed on another node too.
    is_shared: bool,
}

/// The callback in which a successor has failed. Operators are shown a failure of the last variant that has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum FailedIn {
    Start,
    BeginServing,
    AcceptHandover,
}

impl FailedIn {
    fn verdict(self) -> NotReady {
        match self {
            Self::Start => NotReady::CannotStart,
            Self::BeginServing => NotReady::CannotServe,
            Self::AcceptHandover => NotReady::UndecodableStates,
        }
    }
}

/// How an open try stands.
enum Try {
    /// The try can bring no verdict.
    Moot,
    InTime,
    /// The try has had its time, but must stay open.
    UnderWay,
    Expired,
}

/// The result of one slice of a search.
enum Search {
    Found(Key),
    Unfinished,
    Exhausted,
}

impl Trouble {
    pub(super) fn new(now: Time, blame: Blame) -> Self {
        Self {
            gate: Gate::Open,
            reason: SmolStr::default(),
            failed_in: None,
            blame,
            was_vacant: false,
            failures: BTreeMap::new(),
            changed: BTreeSet::new(),
            retry: Retry::Paused { until: now + MIN_PAUSE },
            backoff: Backoff::default(),
            last_tried: None,
            search_from: RangeStart::Hash(0),
        }
    }

    pub(super) fn failure_count(&self) -> usize {
        self.failures.len()
    }

    pub(super) fn has_failed(&self, key: &Key) -> bool {
        self.failures.contains_key(key)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.gate != Gate::Open
    }

    pub(super) fn is_excused(&self) -> bool {
        matches!(self.blame, Blame::Pending { .. } | Blame::OnOutage)
    }

    /// Whether another member's failures would change the blame.
    pub(super) fn may_be_outage(&self) -> bool {
        matches!(self.blame, Blame::Pending { .. } | Blame::OnNode)
    }

    /// The number of children that have failed on this node alone.
    pub(super) fn own_failure_count(&self) -> usize {
        self.failures.values().filter(|failure| !failure.is_shared).count()
    }

    /// The readiness of a new node with this trouble.
    pub(super) fn verdict(&self) -> NotReady {
        let at = self.failures.values().map(|failure| failure.at).max();
        // Trouble without a failure is a slow successor, which may yet serve.
        at.or(self.failed_in).map_or(NotReady::TryingStates, FailedIn::verdict)
    }

    /// The failure to show to operators.
    pub(super) fn example<'a>(&'a self, kind: &'a Kind) -> Option<RefusedState<'a>> {
        let (key, failure) = self.failures.iter().max_by_key(|(_, failure)| failure.at)?;
        Some(RefusedState { kind, id: &key.id, reason: &failure.reason, verdict: failure.at.verdict() })
    }

    pub(super) fn refusal(&self, kind: &Kind) -> Option<Refusal> {
        if !self.is_closed() && self.failures.is_empty() {
            return None;
        }

        let mut children: Vec<ChildId> = self.failures.keys().map(|key| key.id.clone()).collect();
        children.sort_unstable();
        Some(Refusal {
            kind: kind.clone(),
            reason: self.reason.clone(),
            children,
            is_whole: self.is_closed(),
            retried: self.retried().map(|key| key.id.clone()),
        })
    }

    fn retried(&self) -> Option<&Key> {
        match &self.retry {
            Retry::Open { key, .. } => Some(key),
            Retry::Paused { .. } | Retry::Searching => None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let at = match self.retry {
            _ if !self.changed.is_empty() => Time::ZERO,
            Retry::Searching => Time::ZERO,
            Retry::Paused { until: at } | Retry::Open { review_at: at, .. } => at,
        };
        match self.blame {
            Blame::Pending { until } => Some(until.min(at)),
            Blame::OnRelease | Blame::OnNode | Blame::OnOutage => Some(at),
        }
    }

    /// Returns whether the change needs a review.
    pub(super) fn child_changed(&mut self, key: &Key) -> bool {
        if self.has_failed(key) {
            self.changed.insert(key.clone());
        }
        self.has_failed(key) || self.retried() == Some(key)
    }

    pub(super) fn record_failure(
        &mut self,
        now: Time,
        key: Key,
        start: Dot,
        at: FailedIn,
        reason: SmolStr,
        has_room: bool,
    ) {
        self.reason = reason.clone();
        self.failed_in = Some(at);
        let is_known = self.has_failed(&key);
        // A known bad state must not close the gate again with each of its tries.
        if !is_known {
            self.close(now);
        }

        if self.retried() == Some(&key) {
            self.back_off(now);
            // Only a verdict uses up the untried child's turn.
            if !is_known && self.gate == Gate::NewlyClosed {
                self.gate = Gate::Closed;
            }
        }

        // The failures of other kinds must not hide those that decide on this kind.
        if is_known || has_room || self.failures.len() < FAILURES_OF_A_KIND {
            let is_shared = self.failures.get(&key).is_some_and(|failure| failure.is_shared);
            self.failures.insert(key, Failure { start, at, reason, is_shared });
        } else {
            self.gate = Gate::Overflowed;
        }
    }

    pub(super) fn record_slowness(&mut self, now: Time, key: &Key) {
        if self.failures.is_empty() {
            self.failed_in = None;
            self.reason = format_smolstr!("a callback of `{}` has taken over {SLOW_CALLBACK:?}", key.id);
        }
        if !self.has_failed(key) {
            self.close(now);
        }
    }

    fn close(&mut self, now: Time) {
        if self.gate == Gate::Open {
            self.gate = Gate::NewlyClosed;
            self.search_from = RangeStart::Hash(0);
            self.retry_by(now + MIN_PAUSE);
        }
    }

    pub(super) fn record_success(&mut self, now: Time, key: &Key) {
        if self.retried() == Some(key) {
            self.retry = Retry::Paused { until: now };
        }

        if self.has_failed(key) {
            // The others have probably failed for the same cause. A child that fails again returns to the list.
            self.failures.clear();
            self.gate = Gate::Open;
        } else if matches!(self.gate, Gate::NewlyClosed | Gate::Closed) || self.failures.is_empty() {
            self.gate = Gate::Open;
            self.retry_by(now);
        }
    }

    /// Forgets a failed child that runs here without a trial. The cause may be over, so another child tries at once.
    pub(super) fn forget_failure(&mut self, now: Time, key: &Key) {
        if self.failures.remove(key).is_some() {
            self.retry_by(now);
        }
    }

    /// Begins the pauses again, and ends the present one at `at` or earlier.
    fn retry_by(&mut self, at: Time) {
        self.backoff = Backoff::default();
        if let Retry::Paused { until } = &mut self.retry {
            *until = at.min(*until);
        }
    }

    pub(super) fn review(&mut self, facts: Facts<'_>, successors: &Successors, kind: &Kind, has_new_view: bool) {
        if has_new_view {
            // The view may make other children due, or none.
            self.changed = self.failures.keys().cloned().collect();
            self.retry_by(facts.now + MIN_PAUSE);
        }

        self.forget_failures(facts);
        self.review_blame(facts, kind);
        self.review_vacancy(facts.now, successors, kind);
        self.advance_retry(facts, successors, kind);
    }

    /// An excuse lasts, because the other members may recover a little earlier than this node.
    fn review_blame(&mut self, Facts { now, site, placement, .. }: Facts<'_>, kind: &Kind) {
        if self.may_be_outage() && placement.has_peer_that_fails_on(site, kind) {
            self.blame = Blame::OnOutage;
        } else if matches!(self.blame, Blame::Pending { until } if until <= now) {
            self.blame = Blame::OnNode;
        }

        // Further failures of this node alone would not change its readiness.
        let mut own_count = 0;
        for (key, failure) in self.failures.iter_mut().filter(|(_, failure)| !failure.is_shared) {
            failure.is_shared = placement.has_failed_on_peer(site, kind, key);
            own_count += usize::from(!failure.is_shared);
            if own_count == FAILURES_OF_A_KIND {
                break;
            }
        }
    }

    /// Ends the pause when the last failed or arriving child has gone: another child must show how the kind fares.
    fn review_vacancy(&mut self, now: Time, successors: &Successors, kind: &Kind) {
        let is_vacant = self.failures.is_empty() && !successors.arriving_kinds().any(|its| its == kind);
        if is_vacant
            && !self.was_vacant
            && let Retry::Paused { until } = &mut self.retry
        {
            *until = now;
        }
        self.was_vacant = is_vacant;
    }

    /// Reviews a slice of the changed failures, and forgets those whose children will not come here anyway.
    fn forget_failures(&mut self, Facts { site, placement, .. }: Facts<'_>) {
        for _ in 0..site.config().children_per_slice() {
            let Some(key) = self.changed.pop_first() else { return };
            let start = site.registry.winner(&key).map(|start| start.dot);
            let is_same_start = self.failures.get(&key).is_some_and(|failure| Some(failure.start) == start);

            // The next complete view reviews all failures again.
            let may_be_due = !site.view.is_complete() || site.may_come_here(&key);
            // The report of unreadable arguments lasts, so no try could ever end this failure.
            let may_try_again = placement.fitness(site, &site.me.node, &key).reads_spec();
            if !(is_same_start && may_be_due && may_try_again) {
                self.failures.remove(&key);
            }
        }
    }

    fn advance_retry(&mut self, facts: Facts<'_>, successors: &Successors, kind: &Kind) {
        let now = facts.now;
        match &mut self.retry {
            Retry::Paused { until } if now < *until => {}
            Retry::Paused { .. } | Retry::Searching => self.begin_try(facts, kind),
            Retry::Open { key, review_at } => match judge_try(facts, successors, key, *review_at) {
                Try::Moot => self.retry = Retry::Paused { until: now },
                Try::InTime => {}
                Try::UnderWay => *review_at = now + RETRY_TIMEOUT,
                // A successor that has started keeps its place, so its move can still succeed.
                Try::Expired => self.back_off(now),
            },
        }
    }

    fn begin_try(&mut self, facts: Facts<'_>, kind: &Kind) {
        let now = facts.now;
        let search = if self.wants_untried_child() {
            self.search(facts, kind)
        } else {
            Search::Exhausted
        };
        let next = match search {
            Search::Unfinished => {
                self.retry = Retry::Searching;
                return;
            }
            Search::Found(key) => Some(key),
            Search::Exhausted if self.was_vacant && facts.site.view.is_complete() => return self.end_search(),
            Search::Exhausted => self.next_failed_child(facts),
        };

        let Some(key) = next else { return self.back_off(now) };
        self.last_tried = Some(key.clone());
        self.retry = Retry::Open { key, review_at: now + RETRY_TIMEOUT };
    }

    /// Opens the gate if a search of the whole registry has found no child that is due.
    fn end_search(&mut self) {
        let was_partial = self.last_tried.take().is_some();
        if was_partial {
            self.retry = Retry::Searching;
        } else {
            self.gate = Gate::Open;
        }
    }

    fn back_off(&mut self, now: Time) {
        self.retry = Retry::Paused { until: now + self.backoff.next(2 * MIN_PAUSE, MAX_PAUSE) };
    }

    fn wants_untried_child(&self) -> bool {
        match self.gate {
            Gate::Open => false,
            Gate::NewlyClosed => true,
            Gate::Closed | Gate::Overflowed => self.failures.is_empty(),
        }
    }

    /// Searches the next slice of the registry for an untried child.
    fn search(&mut self, Facts { site, placement, .. }: Facts<'_>, kind: &Kind) -> Search {
        let most = site.config().rechecks_per_step();
        let from = core::mem::replace(&mut self.search_from, RangeStart::Hash(0));

        let may_try = |key: &Key, record: &Record| {
            let is_untried = record.winner().is_some_and(|start| start.spec.kind == *kind)
                && record.own_row().is_none()
                && !self.has_failed(key);
            is_untried && record.peer_rows(&site.registry).next().is_some() && placement.would_come_here(site, key)
        };

        // A child that has stopped already can come at once, while one that serves may be busy for the whole try.
        let beginning = RangeStart::Hash(0);
        let around = site
            .registry
            .range(&from, u64::MAX)
            .chain(site.registry.range(&beginning, u64::MAX));
        let has_stopped = |(key, record): &(&Key, &Record)| {
            record.peer_rows(&site.registry).any(|row| row.state == RowState::Kept) && may_try(key, record)
        };
        if let Some((key, _)) = around.take(most).find(has_stopped) {
            self.search_from = from.clone();
            return Search::Found(key.clone());
        }

        for (at, (key, record)) in site.registry.range(&from, u64::MAX).take(most).enumerate() {
            if may_try(key, record) {
                self.search_from = RangeStart::After(key.clone());
                return Search::Found(key.clone());
            }

            if at + 1 == most {
                self.search_from = RangeStart::After(key.clone());
                return Search::Unfinished;
            }
        }

        Search::Exhausted
    }

    fn next_failed_child(&self, Facts { site, placement, .. }: Facts<'_>) -> Option<Key> {
        let last = self.last_tried.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.failures.range::<Key, _>((last, Bound::Unbounded));
        let children = later.chain(&self.failures).map(|(key, _)| key);

        // A start that hangs on the stand-in must give way in the end.
        let has_waited = self.backoff.failures() >= TRIES_BEFORE_MAX_PAUSE;
        children
            .filter(|key| site.may_come_here(key))
            .find(|key| has_waited || !placement.moves_to_stand_in(site, key))
            .cloned()
    }
}

fn judge_try(facts: Facts<'_>, successors: &Successors, key: &Key, review_at: Time) -> Try {
    // The next try must see where the children go without one that is no longer due. And a child that had not served
    // before brings no state.
    if !facts.site.may_come_here(key) || serves_without_trial(facts.site, successors, key) {
        Try::Moot
    } else if facts.now < review_at {
        Try::InTime
    } else if holds_try(facts, successors, key) {
        Try::UnderWay
    } else {
        Try::Expired
    }
}

fn serves_without_trial(site: &Site, successors: &Successors, key: &Key) -> bool {
    let row = site.registry.own_row(key);
    row.is_some_and(|row| row.state == RowState::Running && !successors.contains(row.sequence))
}

/// Whether a try that has had its time must stay open.
fn holds_try(Facts { site, migrations, .. }: Facts<'_>, successors: &Successors, key: &Key) -> bool {
    match site.registry.own_row(key) {
        // A second try would probably hang too.
        Some(row) => successors.runs_callback(row.sequence) || migrations.has_transfer(row.sequence),
        // The child would go back without its try.
        None => has_ceased_to_serve(site, key),
    }
}

/// Whether the child's predecessor has given its state for a cold swap, or is ending.
pub(super) fn has_ceased_to_serve(site: &Site, key: &Key) -> bool {
    let has_ceased = |row: &Row| matches!(row.state, RowState::Stopping | RowState::Kept);
    site.registry.peer_rows(key).any(has_ceased)
}
