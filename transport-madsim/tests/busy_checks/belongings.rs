//! Follows timers, watches and subscriptions from instance to instance. Each delivers all that is due, and no more.
//!
//! An instance that adopts a state gets its predecessor's belongings, in place of those that each `start` of the child
//! makes. Any other instance has at least those that it has made itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::history::*;
use super::truthful::{Watch, allows_gap, has_happened};
use super::{Promise, Report, Subject, Topic};

/// Within this time, a child at rest gets all that is due.
const DELIVERY: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default)]
struct Belongings {
    /// The pending timers by number, each with its name and its due time.
    timers: BTreeMap<u64, (Option<String>, Time)>,
    used_names: BTreeSet<String>,
    watches: BTreeMap<usize, Watch>,
    subscriptions: BTreeMap<usize, Subscription>,
}

#[derive(Clone, Copy, Debug)]
struct Subscription {
    since: Time,
    /// The time up to which the subscriber has all events or a gap. `None` before the first update.
    complete_until: Option<Time>,
    /// When the last event that has arrived was published, or else `since`.
    last_event_at: Time,
    /// The number of the last update, if that was an event.
    number: Option<u64>,
}

struct Replay<'a> {
    history: &'a History,
    report: &'a mut Report,
    held: Vec<Belongings>,
    snapshots: BTreeMap<usize, Belongings>,
}

pub(super) fn judge(history: &History, report: &mut Report) {
    let held = vec![Belongings::default(); history.instances.len()];
    let mut replay = Replay { history, report, held, snapshots: BTreeMap::new() };
    let rested = history.notes.partition_point(|note| note.at <= history.rested_at);

    (0..rested).for_each(|position| replay.note(position));
    for (instance, it) in history.instances.iter().enumerate() {
        if it.serves_since.is_some() && it.lifetime.from <= history.rested_at && history.rested_at < it.lifetime.to {
            replay.timers_at_rest(instance);
            replay.watches_at_rest(instance);
            replay.subscriptions_at_rest(instance);
        }
    }
    (rested..history.notes.len()).for_each(|position| replay.note(position));
}

impl Replay<'_> {
    fn note(&mut self, position: usize) {
        let Note { at, instance, ref what } = self.history.notes[position];
        let held = &mut self.held[instance];
        match *what {
            What::Packs => drop(self.snapshots.insert(position, held.clone())),
            What::Adopts { snapshot } => held.adopt(self.snapshots.get(&snapshot).cloned().unwrap_or_default()),
            What::SetsTimer { timer, ref name, due } => {
                held.timers.retain(|_, (other, _)| name.is_none() || other != name);
                held.timers.insert(timer, (name.clone(), due));
                held.used_names.extend(name.clone());
            }
            What::CancelsTimer { ref name } => held.timers.retain(|_, (other, _)| other.as_ref() != Some(name)),
            What::TimerFires { timer } => self.timer_fires(instance, timer, at),
            What::Watches { child, seen } => {
                // Without a newer instance in sight, an open watch goes on.
                let open = held.watches.get(&child).filter(|open| seen <= open.seen).copied();
                let watch = open.unwrap_or(Watch { child, since: at, renewed_at: at, seen });
                held.watches.insert(child, Watch { renewed_at: at, ..watch });
            }
            What::Unwatches { child } => drop(held.watches.remove(&child)),
            What::WatchEnds { child, reason } => self.watch_ends(instance, child, reason, at),
            What::Subscribes { child } => {
                let new = Subscription { since: at, complete_until: None, last_event_at: at, number: None };
                held.subscriptions.entry(child).or_insert(new);
            }
            What::Unsubscribes { child } => drop(held.subscriptions.remove(&child)),
            What::Publishes => {}
            What::Receives { child, number, event } => self.receives(instance, child, number, event),
            What::Gap { child } => self.gap(instance, child, at),
        }
    }

    /// Whether the instance may have got belongings without a state, which the history does not show.
    fn may_inherit(&self, instance: usize) -> bool {
        let it = &self.history.instances[instance];
        !self.history.children[it.child].hands_over && self.history.instances_of(it.child).any(|(at, _)| at < instance)
    }

    fn timer_fires(&mut self, instance: usize, timer: u64, at: Time) {
        let is_due = match self.held[instance].timers.remove(&timer) {
            Some((_, due)) => due <= at + Duration::from_millis(1),
            None => self.may_inherit(instance),
        };
        self.report.check(Topic(Promise::Truthful, Subject::Timers), is_due, || {
            format!("a timer fires that is not due: {timer} of {} at {at:.2?}", self.history.name_of(instance))
        });
        self.report.check(Topic(Promise::Accounted, Subject::Timers), true, String::new);
    }

    fn timers_at_rest(&mut self, instance: usize) {
        for (timer, (name, due)) in &self.held[instance].timers {
            let may_be_pending = *due + DELIVERY > self.history.rested_at;
            self.report
                .check(Topic(Promise::Accounted, Subject::Timers), may_be_pending, || {
                    format!(
                        "a timer never fires: {timer}, {name:?}, of {}, due at {due:.2?}",
                        self.history.name_of(instance)
                    )
                });
        }
    }

    fn watch_ends(&mut self, instance: usize, child: usize, reason: Reason, at: Time) {
        let history = self.history;
        let own = self.held[instance].watches.remove(&child);
        let watch = if self.may_inherit(instance) {
            Some(Watch { child, since: Time::ZERO, renewed_at: at, seen: None })
        } else {
            own
        };

        let is_true = watch.is_some_and(|it| has_happened(history, &history.instances[instance], it, reason, at));
        self.report.check(Topic(Promise::Truthful, Subject::Watches), is_true, || {
            let watcher = history.name_of(instance);
            let name = &history.children[child].name;
            format!("a watch reports a false end: {reason:?} of {name} to {watcher} at {at:.2?}, for {watch:?}")
        });
    }

    fn watches_at_rest(&mut self, instance: usize) {
        let history = self.history;
        for watch in self.held[instance].watches.values() {
            let span = Span { from: watch.since, to: history.rested_at.saturating_sub(DELIVERY) };
            if history.is_partitioned(span) {
                continue;
            }

            // A watch passes over the end of an instance while another one serves.
            let is_alone = |ended: usize, at: Time| {
                let mut others = history.instances_of(watch.child).filter(|(other, _)| *other != ended);
                !others.any(|(_, it)| it.lifetime.contains(at))
            };

            // Watching again discards the ends before a newer instance, even if a lookup does not show that one yet.
            let is_superseded = |ended: usize| {
                let mut newer = history.instances_of(watch.child).filter(|(other, _)| *other > ended);
                newer.any(|(_, it)| it.lifetime.from <= watch.renewed_at)
            };

            // A new node does not know which children ended before it started, unless the watch names the instance.
            let joined_at = history.nodes[history.instances[instance].node].joined_at();
            let may_know_of = |ended: &Instance| watch.seen.is_some() || ended.lifetime.to >= joined_at;
            let missed = watch.instances(history).find(|(number, it)| {
                let Some((at, End::Removed | End::Finished | End::Failed)) = it.end else { return false };
                it.serves_since.is_some()
                    && span.contains(at)
                    && span.contains(it.lifetime.to)
                    && is_alone(*number, it.lifetime.to)
                    && !is_superseded(*number)
                    && may_know_of(it)
            });

            self.report
                .check(Topic(Promise::Accounted, Subject::Watches), missed.is_none(), || {
                    let ended = missed.map(|(number, _)| history.name_of(number)).unwrap_or_default();
                    format!("a watch misses an end: {watch:?} of {}, that of {ended}", history.name_of(instance))
                });
        }
    }

    fn receives(&mut self, instance: usize, child: usize, number: u64, event: usize) {
        let history = self.history;
        let Some(subscription) = self.held[instance].subscriptions.get_mut(&child) else { return };
        let last = subscription.number.replace(number);
        let published_at = history.notes[event].at;
        subscription.last_event_at = published_at;
        subscription.complete_until = subscription.complete_until.max(Some(published_at));

        let is_next = last.is_none_or(|last| number == last + 1);
        self.report
            .check(Topic(Promise::Accounted, Subject::Subscriptions), is_next, || {
                let name = &history.children[child].name;
                format!("events are out of order: {} gets {number} of {name} after {last:?}", history.name_of(instance))
            });
    }

    fn gap(&mut self, instance: usize, child: usize, at: Time) {
        let history = self.history;
        let may_inherit = self.may_inherit(instance);
        let Some(subscription) = self.held[instance].subscriptions.get_mut(&child) else { return };
        let is_first = subscription.complete_until.replace(at).is_none();
        let has_events = subscription.last_event_at > subscription.since;
        subscription.number = None;

        // A subscription may begin during the publisher's move, or continue one that has moved without a state.
        let began = Span { from: subscription.since, to: subscription.since }.widened(NEWS);
        let mut publishers = history.instances_of(child);
        let is_moving = publishers.any(|(_, it)| {
            let starting = Span { to: it.serves_since.unwrap_or(it.lifetime.to), ..it.lifetime };
            // A move goes on while the state waits, also between two tries.
            let waiting = Span { from: it.lifetime.to, to: history.continued_at(it).unwrap_or_default() };
            starting.overlaps(began) || waiting.from < waiting.to && waiting.overlaps(began)
        });
        let is_beginning = !has_events && (may_inherit || is_moving);

        let since = subscription.last_event_at;
        let is_allowed =
            is_first || is_beginning || allows_gap(history, &history.instances[instance], child, since, at);
        self.report
            .check(Topic(Promise::Truthful, Subject::Subscriptions), is_allowed, || {
                let name = &history.children[child].name;
                format!("a gap has no cause: {} gets one of {name} at {at:.2?}", history.name_of(instance))
            });
    }

    fn subscriptions_at_rest(&mut self, instance: usize) {
        let history = self.history;
        for (child, subscription) in &self.held[instance].subscriptions {
            // The events of a successor that does not serve yet may be replaced.
            let is_due = |note: &&Note| {
                let publisher = &history.instances[note.instance];
                let serves = publisher.serves_since.is_some()
                    && publisher.served_at.is_some_and(|at| at <= note.at)
                    && publisher.end.is_none_or(|(at, _)| note.at < at)
                    && !has_serving_successor(history, note.instance, note.at)
                    && !fails_to_resume(history, note.instance, note.at)
                    && !is_dropped_duplicate(history, publisher);
                let span = Span { from: subscription.since, to: history.rested_at.saturating_sub(DELIVERY) };
                note.what == What::Publishes && publisher.child == *child && serves && span.contains(note.at)
            };
            let Some(last) = history.notes.iter().rfind(is_due) else { continue };

            let has_arrived = subscription.complete_until >= Some(last.at);
            self.report
                .check(Topic(Promise::Accounted, Subject::Subscriptions), has_arrived, || {
                    let publisher = history.name_of(last.instance);
                    let subscriber = history.name_of(instance);
                    format!("an event brings no update: {subscriber} misses that of {publisher} at {:.2?}", last.at)
                });
        }
    }
}

/// Whether the instance began in a partition, and an older one outlives it without its state. A subscriber follows the
/// state that survives, so it has missed nothing.
fn is_dropped_duplicate(history: &History, instance: &Instance) -> bool {
    let outlives = |it: &Instance| it.lifetime.from < instance.lifetime.from && instance.lifetime.to < it.lifetime.to;
    !history.children[instance.child].hands_over
        && history.is_partitioned(instance.starting())
        && history.instances_of(instance.child).any(|(_, it)| outlives(it))
}

/// The events after a snapshot go out only if the instance resumes.
fn fails_to_resume(history: &History, instance: usize, at: Time) -> bool {
    let mut own = history
        .callbacks
        .iter()
        .filter(|it| it.instance == instance && it.occasion == Occasion::Serve);
    own.any(|it| (it.has_failed || it.is_cut) && it.span.overlaps(Span { from: at, to: at }))
}

/// A hot swap without handover runs two instances at once, and a subscriber follows the newer one.
fn has_serving_successor(history: &History, instance: usize, at: Time) -> bool {
    let mut newer = history
        .instances_of(history.instances[instance].child)
        .filter(|(other, _)| *other > instance);
    newer.any(|(_, it)| it.serves_since.is_some_and(|since| since <= at) && it.lifetime.contains(at))
}

impl Belongings {
    fn adopt(&mut self, mut inherited: Self) {
        inherited.timers.retain(|_, (name, _)| name.is_some());

        // The predecessor decides only the names that it has used itself.
        let is_new = |name: &Option<String>| name.as_ref().is_none_or(|name| !inherited.used_names.contains(name));
        self.timers.retain(|_, (name, _)| is_new(name));
        self.timers.extend(inherited.timers);
        self.used_names.extend(inherited.used_names);

        self.watches = inherited.watches;
        self.subscriptions = inherited.subscriptions;
    }
}
