//! Watches: a caller follows a child's name, and learns once of a real end.
//!
//! Every registry sees every instance go. A watch asks for the reason of each such end in turn, and passes over the
//! moves. So a watch sends nothing while its child runs, and all that travels with a watcher is a [`WatchMark`], which
//! selects the ends to catch up on. A leaver cannot be asked later, so it sends its real ends to all members unasked.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::first_marks::FirstMarks;
use super::past::{End, PastEnds};
use super::{EndReasons, Questions, RETRY_INTERVAL, WatchAction, ask, next_action};
use crate::config::limits;
use crate::driver::{Effect, Reply};
use crate::id::{Boot, ChildId, NodeId, Pid, RequestId};
use crate::monitor::{EndReason, MonitorError, WatchFrom, WatchMark};
use crate::registry::{Key, Record, Row};
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;
use crate::time::Time;
use crate::util::uncompared::Uncompared;
use crate::wire::protocol::{Phase, RowState};

/// How long a watch waits for a name that the registry lacks. An address can overtake its child's start, and a stop can
/// overtake the last instance's row.
const ABSENCE: Duration = Duration::from_secs(2);

/// The mark of a watch that knows no instance of its child.
const BEFORE_ANY_INSTANCE: WatchMark = WatchMark(0, 0);

/// The watches of this node's callers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Watches {
    open: BTreeMap<RequestId, Watch>,
    by_child: BTreeSet<(ChildId, RequestId)>,
    /// The watches that wait for the reason of their first end.
    asking: BTreeSet<(Pid, RequestId)>,
    due: BTreeSet<(Time, RequestId)>,
    past: Uncompared<PastEnds>,
    first_marks: Uncompared<FirstMarks>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Watch {
    key: Key,
    mark: WatchMark,
    /// The ends to judge, oldest first. Each goes when its node answers or is lost.
    ends: VecDeque<End>,
    /// The answer about the first of `ends`.
    reason: Option<EndReason>,
    /// The report if the name is gone without a real end; `None` until the watch has seen its child.
    last_resort: Option<EndReason>,
    awaits_start: bool,
    /// Whether the marked instance may have ended before this node joined.
    may_predate_node: bool,
    absent_since: Option<Time>,
    due: Option<Time>,
}

/// Whether a watch reports this reason. After the others, the child goes on elsewhere or later.
fn is_real(reason: &EndReason) -> bool {
    !matches!(reason, EndReason::Moved | EndReason::Superseded | EndReason::Locked)
}

fn mark_of(row: &Row) -> WatchMark {
    WatchMark(row.lineage, row.token)
}

fn rows<'a>(site: &'a Site, key: &Key) -> impl Iterator<Item = &'a Row> + use<'a> {
    let rows = site.registry.record(key).map_or(&[][..], Record::rows).iter();
    rows.filter(|row| site.registry.is_visible(row.host) && !row.awaits_restart())
}

/// Whether another copy stands for the child, as when a move is aborted, or a spare replica fails.
fn is_spare(site: &Site, key: &Key, row: &Row) -> bool {
    // The old node may be taking its state back already, or still be giving it, when a successor's end arrives.
    let is_successor =
        matches!(row.state, RowState::Starting | RowState::Standby) && site.move_settings(key).hands_over;
    let may_hold_state = |other: &Row| is_successor && matches!(other.state, RowState::Starting | RowState::Stopping);

    rows(site, key)
        .filter(|other| other.host != row.host && other.dot() == row.dot())
        .any(|other| {
            let is_replica = site.view.wanted_copy_count() > 1 && other.role == Role::Active;
            let has_child = matches!(other.state, RowState::Running | RowState::Kept);
            has_child && (row.state != RowState::Running || is_replica) || may_hold_state(other)
        })
}

/// Whether the child has an instance, or its owner is starting one. A node lists a first instance only once it is up.
fn runs(site: &Site, key: &Key) -> bool {
    let Some(record) = site.registry.record(key).filter(|record| record.is_declared()) else { return false };
    if record.rows().iter().any(|row| site.registry.is_visible(row.host)) {
        rows(site, key).next().is_some()
    } else {
        site.owner_without_copy(key).is_some()
    }
}

fn callers<T: Ord + Clone>(index: &BTreeSet<(T, RequestId)>, of: &T) -> Vec<RequestId> {
    if index.is_empty() {
        return Vec::new();
    }

    index
        .range((of.clone(), RequestId(0))..=(of.clone(), RequestId(u64::MAX)))
        .map(|(_, caller)| *caller)
        .collect()
}

impl Watch {
    fn new(key: Key, mark: WatchMark, ends: VecDeque<End>) -> Self {
        Self {
            key,
            mark,
            ends,
            reason: None,
            last_resort: None,
            awaits_start: false,
            may_predate_node: false,
            absent_since: None,
            due: None,
        }
    }

    /// Judges the first end, and returns the report if that end is real. `reason` is `None` if the instance is back.
    fn judge(&mut self, reason: Option<EndReason>) -> Option<EndReason> {
        self.reason = None;
        let (end, reason) = self.ends.pop_front().zip(reason)?;
        // A node that has removed an instance in order, and has left without a word, has moved the instance.
        let is_unexplained = reason == EndReason::Unknown || reason == EndReason::Lost && end.is_confirmed;
        self.last_resort = Some(if is_unexplained { EndReason::Unknown } else { EndReason::Stopped });
        (!is_unexplained && is_real(&reason)).then_some(reason)
    }
}

impl Watches {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(crate) fn mark(&self, caller: RequestId) -> Option<WatchMark> {
        self.open.get(&caller).map(|watch| watch.mark)
    }

    pub(crate) fn open(&mut self, step: &mut Step<'_>, site: &Site, caller: RequestId, id: &ChildId, from: WatchFrom) {
        if self.open.len() >= limits::MONITORS {
            let reply = Reply::Ended(Err(MonitorError::TooMany(self.open.len())));
            return step.fx.push(Effect::Reply { id: caller, reply });
        }

        self.cancel(step, caller);
        let key = Key::new(id);
        let watch = match from {
            WatchFrom::Mark(mark) => self.catch_up(step.now, key, mark),
            WatchFrom::CurrentMark(mark) => Watch {
                may_predate_node: mark != BEFORE_ANY_INSTANCE,
                ..self.catch_up(step.now, key, mark)
            },
            WatchFrom::Again(earlier) => self.repeat(step, site, key, earlier),
            WatchFrom::Now => self.begin(step.now, site, key),
            WatchFrom::Start => Watch { awaits_start: true, ..self.begin(step.now, site, key) },
        };

        self.open.insert(caller, watch);
        self.by_child.insert((id.clone(), caller));
        self.review_at(step.now, caller);
    }

    /// A watch that no past end concerns.
    fn begin(&mut self, now: Time, site: &Site, key: Key) -> Watch {
        let past = self.past.0.of(now, &key.id);
        let oldest = rows(site, &key).map(mark_of).min();
        let after_past = || past.map(|end| WatchMark(end.mark.0, end.mark.1.saturating_add(1))).max();
        let mark = oldest.or_else(after_past).unwrap_or(BEFORE_ANY_INSTANCE);
        Watch::new(key, mark, VecDeque::new())
    }

    /// Where a watch goes on if its watcher moves now. `None` if that is where it began.
    pub(crate) fn after_move(&mut self, now: Time, site: &Site, id: &ChildId, from: WatchFrom) -> Option<WatchFrom> {
        match from {
            WatchFrom::Mark(mark) | WatchFrom::CurrentMark(mark) => {
                self.current_mark(site, id, mark).map(WatchFrom::CurrentMark)
            }
            // The snapshot has overtaken the request. The successor's "now" would skip the ends during the move.
            WatchFrom::Now => Some(WatchFrom::Mark(self.begin(now, site, Key::new(id)).mark)),
            WatchFrom::Start | WatchFrom::Again(_) => None,
        }
    }

    /// The instance at which a moving watcher's watch goes on. A node that has not seen the earlier instances would take
    /// their moves for missed ends. `None` if the child has no instance.
    fn current_mark(&self, site: &Site, id: &ChildId, mark: WatchMark) -> Option<WatchMark> {
        let watches = callers(&self.by_child, id)
            .into_iter()
            .filter_map(|caller| self.open.get(&caller));
        let alike = watches.filter(|watch| watch.mark == mark && !watch.may_predate_node);
        let Some(furthest) = alike.min_by_key(|watch| watch.ends.len()) else {
            // The watch has reported an end that its watcher has yet to handle, or has judged nothing so far.
            return Some(mark);
        };

        let unjudged = furthest.ends.iter().map(|end| end.mark).min();
        // A predecessor that stops beside a serving instance no longer stands for the child.
        let listed = rows(site, &Key::new(id)).min_by_key(|row| (row.state != RowState::Running, mark_of(row)));
        let current = unjudged.or(listed.map(mark_of))?;
        Some(current.max(mark))
    }

    /// A watch that first judges the ends since `mark`.
    fn catch_up(&mut self, now: Time, key: Key, mark: WatchMark) -> Watch {
        // An instance that has come back into view has several ends, of which the last one holds.
        let mut seen = BTreeSet::new();
        let past = self.past.0.of(now, &key.id).rev();
        let mut ends: VecDeque<_> = past
            .filter(|end| end.mark >= mark && seen.insert(end.pid.clone()))
            .cloned()
            .collect();
        ends.make_contiguous().reverse();
        Watch::new(key, mark, ends)
    }

    /// A watch in place of `earlier`. If that one is not open, it has reported an end that its caller has withheld.
    fn repeat(&mut self, step: &mut Step<'_>, site: &Site, key: Key, earlier: RequestId) -> Watch {
        let unanswered = self.open.get(&earlier).filter(|watch| watch.key == key).cloned();
        if unanswered.is_some() {
            self.cancel(step, earlier);
        }

        if runs(site, &key) {
            return self.begin(step.now, site, key);
        }
        if let Some(watch) = unanswered {
            return Watch { due: None, ..watch };
        }

        let last = self.past.0.of(step.now, &key.id).next_back().map(|end| end.mark);
        self.catch_up(step.now, key, last.unwrap_or(BEFORE_ANY_INSTANCE))
    }

    pub(crate) fn cancel(&mut self, step: &mut Step<'_>, caller: RequestId) {
        self.answer(step, caller, Err(MonitorError::Cancelled));
    }

    /// Handles a row that is removed, or whose instance gets a new token.
    pub(crate) fn token_gone(&mut self, key: &Key, row: &Row) {
        if !row.awaits_restart() {
            self.first_marks.0.mark_gone(key, mark_of(row));
        }
    }

    pub(crate) fn row_removed(&mut self, now: Time, site: &Site, key: &Key, row: &Row, is_confirmed: bool) {
        self.token_gone(key, row);
        if row.awaits_restart() || is_spare(site, key, row) {
            return;
        }

        let end = End { pid: site.registry.pid(row), mark: mark_of(row), is_confirmed };
        for caller in callers(&self.by_child, &key.id) {
            if let Some(watch) = self.review_at(now, caller) {
                watch.ends.push_back(end.clone());
            }
        }
        self.past.0.push(now, &key.id, end);
    }

    /// Handles a member's complete list of its instances, which disproves that they were lost with the member.
    pub(crate) fn member_listed(&mut self, node: &NodeId, pid_boot: Boot) {
        self.past.0.disprove_loss(node, pid_boot);
    }

    pub(crate) fn start_removed(&mut self, now: Time, id: &ChildId) {
        for caller in callers(&self.by_child, id) {
            if let Some(watch) = self.review_at(now, caller) {
                watch.last_resort.get_or_insert(EndReason::Stopped);
                watch.absent_since = None;
            }
        }
    }

    /// Records a reason that another node has given.
    pub(crate) fn record_reason(&mut self, now: Time, pid: &Pid, reason: &EndReason) {
        self.past.0.record_reason(pid, reason);
        for caller in callers(&self.asking, pid) {
            self.asking.remove(&(pid.clone(), caller));
            if let Some(watch) = self.review_at(now, caller) {
                watch.reason = Some(reason.clone());
            }
        }
    }

    /// Queues this node's recent real ends for all members, because this node leaves.
    pub(crate) fn share_ends(&mut self, site: &Site, ends: &mut EndReasons) {
        let is_own = |pid: &Pid| pid.node == site.me.node && pid.boot == site.presence().pid_boot();
        for sequence in self.past.0.take_unshared(is_own) {
            if let Some(reason) = ends.reason(&site.supervisor, sequence).filter(is_real) {
                ends.tell_all(site, sequence, &reason);
            }
        }
    }

    /// Reviews a bounded number of the watches that are due.
    pub(crate) fn review(&mut self, step: &mut Step<'_>, site: &Site, ends: &EndReasons) {
        let now = step.now;
        let mut questions = Questions::new();
        for _ in 0..site.config().rechecks_per_step() {
            let Some(&(_, caller)) = self.due.first().filter(|(at, _)| *at <= now) else { break };
            self.due.pop_first();
            let Some(watch) = self.open.get_mut(&caller) else { continue };
            watch.due = None;

            let Some(pid) = watch.ends.front().map(|end| end.pid.clone()) else {
                self.review_name(step, site, caller);
                self.review_origin(step, site, caller);
                continue;
            };
            let known = watch.reason.as_ref().or(self.past.0.reason(&pid));
            let report = match next_action(site, ends, (&watch.key, &pid), known, false) {
                WatchAction::Wait | WatchAction::Ask { repeats: false, .. } => watch.judge(None),
                WatchAction::Report(reason) => watch.judge(Some(reason)),
                action => {
                    if let WatchAction::Ask { host, .. } = action {
                        questions.entry((host, pid.boot)).or_default().push(pid.sequence);
                    }
                    self.asking.insert((pid, caller));
                    self.review_at(now + RETRY_INTERVAL, caller);
                    continue;
                }
            };

            self.asking.remove(&(pid, caller));
            match report {
                Some(reason) => self.answer(step, caller, Ok(reason)),
                None => _ = self.review_at(now, caller),
            }
        }
        ask(step, questions);
    }

    /// Reviews a watch that has no end to judge.
    fn review_name(&mut self, step: &mut Step<'_>, site: &Site, caller: RequestId) {
        let Some(watch) = self.open.get_mut(&caller) else { return };
        let is_listed = site.registry.winner(&watch.key).is_some() || rows(site, &watch.key).next().is_some();
        if is_listed || watch.awaits_start && watch.last_resort.is_none() {
            watch.absent_since = None;
            return;
        }

        let since = if site.phase == Phase::Joining {
            step.now
        } else {
            *watch.absent_since.get_or_insert(step.now)
        };

        if step.now < since + ABSENCE {
            self.review_at(since + ABSENCE, caller);
        } else if let Some(reason) = watch.last_resort.replace(EndReason::Unknown) {
            self.answer(step, caller, Ok(reason));
        } else {
            // The child was gone before the watch began.
            watch.ends.extend(self.past.0.of(step.now, &watch.key.id).next_back().cloned());
            self.review_at(step.now, caller);
        }
    }

    /// Reports the end of a marked instance that was gone before this node could list it.
    fn review_origin(&mut self, step: &mut Step<'_>, site: &Site, caller: RequestId) {
        let Some(watch) = self.open.get_mut(&caller).filter(|watch| watch.may_predate_node) else { return };
        let is_listed = rows(site, &watch.key).any(|row| mark_of(row) <= watch.mark);
        if is_listed || self.first_marks.0.may_have_listed(&watch.key, watch.mark) {
            watch.may_predate_node = false;
            return;
        }

        // The marked instance's row may still be on its way, unless a later one is listed and all members have reported.
        let has_later_instance = rows(site, &watch.key).any(|row| row.state != RowState::Standby);
        if has_later_instance && site.view.is_complete() {
            self.answer(step, caller, Ok(EndReason::Unknown));
        } else if watch.due.is_none() {
            self.review_at(step.now + RETRY_INTERVAL, caller);
        }
    }

    /// Answers all watches, because this node has left the hub.
    pub(crate) fn abandon(&mut self, step: &mut Step<'_>) {
        while let Some((&caller, _)) = self.open.first_key_value() {
            self.answer(step, caller, Ok(EndReason::Lost));
        }
    }

    fn review_at(&mut self, at: Time, caller: RequestId) -> Option<&mut Watch> {
        let watch = self.open.get_mut(&caller)?;
        if let Some(before) = watch.due.replace(at) {
            self.due.remove(&(before, caller));
        }
        self.due.insert((at, caller));
        Some(watch)
    }

    fn answer(&mut self, step: &mut Step<'_>, caller: RequestId, outcome: Result<EndReason, MonitorError>) {
        let Some(Watch { key, mut ends, due, .. }) = self.open.remove(&caller) else { return };
        step.fx.push(Effect::Reply { id: caller, reply: Reply::Ended(outcome) });
        self.by_child.remove(&(key.id, caller));

        if let Some(due) = due {
            self.due.remove(&(due, caller));
        }
        if let Some(end) = ends.pop_front() {
            self.asking.remove(&(end.pid, caller));
        }
        invariant!(self.due.len().max(self.asking.len()) <= self.open.len(), "an index outlives its watch");
    }
}
