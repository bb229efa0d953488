//! Compares the head before and after a write with the turns, receipts and results in between.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::index::Index;
use crate::machine::child::Step;
use crate::record::rows::{self, Area, Name, PREFIX};
use crate::record::spill::{Agenda, Item};
use crate::record::{AttemptId, LATEST, Order, Pending, Record, RequestId, RunnerId, Schedule, Stage, millis};
use crate::requests::FailureKind;
use crate::simulation::{Applied, CallName, Cause};
use crate::store::RowWrite;
use crate::wire::Attempted;

// The manual's times, in milliseconds. They repeat the machine's constants on purpose.
const FIRST_RETRY: u64 = 5_000;
const LONGEST_BACKOFF: u64 = 300_000;
const HOUR: u64 = 3_600_000;

/// The contents that the next head must have, and the events that allow it to differ from the last.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) state: Option<Bytes>,
    index: Option<Arc<Index>>,
    pub(super) alarms: BTreeMap<SmolStr, Schedule>,
    /// The idempotency key of each request, and whether the request is cancelled.
    requests: BTreeMap<RequestId, (Option<SmolStr>, bool)>,
    /// Until when the keys of calls must be kept, by the names of their rows.
    keys: BTreeMap<Bytes, u64>,
    pub(super) has_turns: bool,
    pub(super) calls: BTreeSet<CallName>,
    pub(super) deletes: bool,
    /// Whether the last turn is a step of an erasure.
    erases: bool,
    sends: u64,
    events: u64,
    /// The size of the turns' events and rows.
    pub(super) bytes: usize,
    pub(super) receipts: BTreeMap<u64, Fate>,
    /// The messages that a turn has dropped, or that the child has applied itself.
    pub(super) dropped: BTreeSet<u64>,
    /// The attempts whose results have arrived.
    pub(super) reported: BTreeMap<(RequestId, AttemptId), Ending>,
    /// The runners of the last head's attempts that have counted as alive ever since.
    alive: BTreeSet<RunnerId>,
    /// The requests that an operator has failed.
    failed: BTreeSet<RequestId>,
    /// The requests whose back-off an operator has ended.
    retried: BTreeSet<RequestId>,
    /// The failed attempts that turns have handled, by their numbers.
    noticed: BTreeSet<(RequestId, u32)>,
    /// Whether the node has not been ending at some step.
    has_stayed: bool,
    clocks: Option<Clocks>,
}

/// How an attempt has ended, according to its runner.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    skips_pause: bool,
    is_interrupted: bool,
    is_unstarted: bool,
    pause_ms: Option<u64>,
}

impl Ending {
    pub(super) fn of(attempted: &Attempted) -> Self {
        let pause_ms = attempted.result.as_ref().err().and_then(|error| error.pause_ms);
        let Attempted { skips_pause, is_interrupted, .. } = *attempted;
        Self { skips_pause, is_interrupted, is_unstarted: attempted.is_unstarted(), pause_ms }
    }
}

/// The fate of a message according to a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Unknown,
    Applied,
    Replied,
}

/// The extremes of the clocks since the last write. A clock may jump either way.
#[derive(Clone, Copy, Debug, Default)]
struct Clocks {
    earliest_ms: u64,
    latest_ms: u64,
    /// Keys may have expired up to this time.
    expired_ms: u64,
    /// A full record may have shortened its named keys to this time.
    shortened_ms: u64,
}

/// The alarms that a write postpones, and the attempts in it that the child may start.
pub(super) struct Claimed {
    pub(super) alarms: Vec<SmolStr>,
    pub(super) attempts: BTreeSet<AttemptId>,
}

/// The time by which keys and rows may expire (rule 40).
pub(super) fn expiry_ms(step: &Step<'_>) -> u64 {
    let stored = step
        .shared
        .settings
        .clock
        .map(|(ms, at)| ms.saturating_add(millis(2 * step.now.time.since(at))));
    stored.unwrap_or(u64::MAX).min(step.now.wall_ms)
}

fn requests(head: &Record) -> BTreeMap<RequestId, (Option<SmolStr>, bool)> {
    head.pending
        .iter()
        .map(|(id, pending)| (*id, (pending.key().cloned(), pending.is_cancelled)))
        .collect()
}

impl Changes {
    pub(super) fn after(head: &Record) -> Self {
        Self {
            state: head.state.as_ref().map(|state| state.bytes.clone()),
            index: head.index.clone(),
            alarms: head.alarms.clone(),
            requests: requests(head),
            keys: head.keys.expiries().collect(),
            alive: head.pending.values().filter_map(|pending| Some(pending.runner?.id)).collect(),
            ..Self::default()
        }
    }

    /// Adds an item that the head has had all along, in a row.
    pub(super) fn learn(&mut self, item: &Item) {
        match item {
            Item::Alarm(name, alarm) => drop(self.alarms.insert(name.clone(), *alarm)),
            Item::Request(id, it) => drop(self.requests.insert(*id, (it.key().cloned(), it.is_cancelled))),
            Item::Message(..) | Item::Report(..) | Item::Lane(..) => {}
        }
    }

    pub(super) fn see_clocks(&mut self, step: &Step<'_>) {
        let wall_ms = step.now.wall_ms;
        let expired_ms = expiry_ms(step).saturating_add(step.keys_early_ms());
        let first = Clocks { earliest_ms: wall_ms, latest_ms: wall_ms, expired_ms, shortened_ms: u64::MAX };
        let clocks = self.clocks.get_or_insert(first);

        clocks.earliest_ms = clocks.earliest_ms.min(wall_ms);
        clocks.latest_ms = clocks.latest_ms.max(wall_ms);
        clocks.expired_ms = clocks.expired_ms.max(expired_ms);
        clocks.shortened_ms = clocks.shortened_ms.min(step.key_expiry_ms());
        self.has_stayed |= !step.shared.runners.is_ending;
        self.alive.retain(|runner| step.shared.runners.alive.contains(runner));
    }

    pub(super) fn add(&mut self, turn: &Applied, kept_until_ms: u64) {
        rule!(5, turn.before == self.state, "{:?} does not build on the last turn", turn.cause);
        self.state = turn.after.clone();
        self.has_turns = true;
        self.index.take_if(|_| turn.before != turn.after);
        self.erases = turn.orders.iter().any(|order| matches!(order, Order::EraseKeys(_)));

        match &turn.cause {
            Cause::Call(name, _) | Cause::Send(name, _) => {
                let row = match name {
                    CallName::Numbered(caller, _) => rows::caller_key(*caller),
                    CallName::Named(name) => rows::named_key(name),
                };
                self.keys
                    .entry(row)
                    .and_modify(|it| *it = kept_until_ms.max(*it))
                    .or_insert(kept_until_ms);
                self.calls.insert(name.clone());
            }
            Cause::Alarm(name) => rule!(17, self.alarms.remove(name).is_some(), "the alarm {name} is not set"),
            Cause::Result(id, _) => rule!(56, self.requests.remove(id).is_some(), "{:?} is not awaited", turn.cause),
            Cause::Notice(id, number) => rule!(99, self.noticed.insert((*id, *number)), "{:?} is repeated", turn.cause),
            Cause::Report(_) => {}
        }

        for order in &turn.orders {
            match order {
                Order::SetAlarm { name, at_ms } => {
                    self.alarms.insert(name.clone(), Schedule { at_ms: *at_ms, attempts: 0 });
                }
                Order::CancelAlarm(name) => drop(self.alarms.remove(name)),
                Order::Request(id, pending) => drop(self.requests.insert(*id, (pending.key().cloned(), false))),
                Order::Cancel(key) => {
                    for it in self.requests.values_mut() {
                        it.1 |= it.0.as_ref() == Some(key);
                    }
                }
                Order::Delete => {
                    self.deletes = true;
                    self.index = None;
                    self.alarms = [].into();
                    self.requests = [].into();
                }
                Order::Index(index) => self.index = Some(index.clone()),
                Order::Send { .. } => self.sends += 1,
                Order::Publish { event, .. } => {
                    self.events += 1;
                    self.bytes += event.len();
                }
                Order::Row { value, .. } => self.bytes += value.as_ref().map_or(0, Bytes::len),
                Order::DropMessage(number) => drop(self.dropped.insert(*number)),
                Order::Dismiss { request, fails: true } => drop(self.failed.insert(*request)),
                Order::Dismiss { request, fails: false } => drop(self.requests.remove(request)),
                Order::Retry(request) => drop(self.retried.insert(*request)),
                Order::EraseKeys(_) => self.keys.retain(|name, _| matches!(Name::of(name), Some(Name::Caller(_)))),
                Order::Log { .. } | Order::Layout(..) => {}
            }
        }
    }

    /// Checks a write that replaces the head `before` by `after`.
    pub(super) fn check(
        &self,
        before: &Record,
        after: &Record,
        write: &RowWrite,
        unstarted: &BTreeSet<AttemptId>,
        step: &Step<'_>,
    ) -> Claimed {
        let comparison = Comparison {
            changes: self,
            clocks: self.clocks.unwrap_or_default(),
            before,
            after,
            write,
            step,
        };

        comparison.check_state();
        comparison.check_keys();
        comparison.check_messages();
        comparison.check_due_time();
        Claimed {
            alarms: comparison.check_alarms(),
            attempts: comparison.check_requests(unstarted),
        }
    }
}

struct Comparison<'a> {
    changes: &'a Changes,
    clocks: Clocks,
    before: &'a Record,
    after: &'a Record,
    write: &'a RowWrite,
    step: &'a Step<'a>,
}

impl Comparison<'_> {
    /// The rows that the write puts, by their names, with their expiry.
    fn puts(&self) -> impl Iterator<Item = (Bytes, Option<u64>)> {
        self.write.puts.iter().map(|put| (put.key.slice(PREFIX..), put.expires_ms))
    }

    fn check_state(&self) {
        let Self { changes, before, after, write, .. } = self;
        rule!(
            11,
            after.state.as_ref().map(|it| &it.bytes) == changes.state.as_ref(),
            "no turn has left the written state"
        );

        let old = before.position();
        let new = after.position();
        let is_counted = old.epoch != new.epoch || new.number == old.number.saturating_add(changes.events);
        rule!(21, is_counted, "{} events lead from {old:?} to {new:?}", changes.events);

        let generation = |head: &Record| head.rows.key_in(Area::Data, b"");
        let keeps_rows = generation(before).is_some() && generation(before) == generation(after);
        rule!(30, !(changes.deletes && keeps_rows), "a deleted child keeps its rows");

        if changes.erases {
            let has_names = after
                .keys
                .expiries()
                .any(|(name, _)| matches!(Name::of(&name), Some(Name::Named(_))));
            let has_messages = before.spilled.is_none() && !after.outbox.messages.is_empty();
            rule!(110, after.state.is_none() && !has_names && !has_messages, "an erasure leaves {after:?}");
        }

        let index = after.index.clone().unwrap_or_default();
        let indexed = write.index.as_ref().or(before.index.as_ref()).cloned().unwrap_or_default();
        rule!(70, index == indexed, "the head has {index:?}, and the index {indexed:?}");
        rule!(72, index.version() == 0 || after.index == changes.index, "{index:?} belongs to an earlier state");
    }

    fn check_keys(&self) {
        let Self { after, clocks, step, .. } = self;
        let mut kept: BTreeMap<_, _> = after.keys.expiries().collect();
        invariant!(kept.values().all(|until_ms| *until_ms > expiry_ms(step)), "a head is written with expired keys");

        for (name, until_ms) in self.puts().filter_map(|(name, expires_ms)| Some((name, expires_ms?))) {
            invariant!(after.rows.clean_at_ms.is_some(), "no clean-up would remove the row {name:?}");
            if let Some(Name::Event(event)) = Name::of(&name) {
                let least_ms = clocks.earliest_ms.saturating_add(millis(step.kind().keep_events));
                invariant!(until_ms >= least_ms.min(LATEST), "the event {event:?} expires early");
            } else if until_ms > clocks.expired_ms {
                rule!(28, after.rows.keys_until_ms >= until_ms, "no call would look for the row {name:?}");
                rule!(27, kept.insert(name.clone(), until_ms).is_none(), "{name:?} is in the head and in a row");
            }
        }

        for (name, &until_ms) in &self.changes.keys {
            let is_named = matches!(Name::of(name), Some(Name::Named(_)));
            let until_ms = until_ms.min(if is_named { clocks.shortened_ms } else { u64::MAX }).min(LATEST);
            let is_kept = until_ms <= clocks.expired_ms || kept.get(name) >= Some(&until_ms);
            rule!(3, is_kept, "the key {name:?} must be kept until {until_ms}, not {:?}", kept.get(name));
        }
    }

    /// Returns the alarms that the write postpones.
    fn check_alarms(&self) -> Vec<SmolStr> {
        let set = &self.changes.alarms;
        let written = &self.after.alarms;
        rule!(17, set.keys().eq(written.keys()), "the turns have left the alarms {set:?}, not {written:?}");

        let postponed =
            set.iter()
                .zip(written.values())
                .filter(|((_, old), new)| old != new)
                .map(|((name, old), new)| {
                    let tried_ms = new.at_ms.saturating_sub((FIRST_RETRY << old.attempts.min(16)).min(HOUR));
                    let was_due = (self.clocks.earliest_ms.max(old.at_ms)..=self.clocks.latest_ms).contains(&tried_ms);
                    rule!(
                        16,
                        was_due && new.attempts == old.attempts.saturating_add(1),
                        "{name} moves from {old:?} to {new:?}"
                    );

                    name.clone()
                });

        postponed.collect()
    }

    fn check_messages(&self) {
        let Self { changes, clocks, .. } = self;
        let old = &self.before.outbox;
        let new = &self.after.outbox;
        let has_new_numbers = old.sender != new.sender || new.next >= old.next.saturating_add(changes.sends);
        rule!(41, has_new_numbers || self.write.head.row.is_none(), "a message's number is used again");

        let sent = new.next.saturating_sub(changes.sends)..new.next;
        for number in old.messages.keys().chain(old.parked.keys()).copied().chain(sent) {
            let is_settled = changes.dropped.contains(&number) || changes.receipts.get(&number) >= Some(&Fate::Applied);
            let is_kept = new.messages.contains_key(&number) || new.parked.contains_key(&number);
            let is_in_row = || self.puts().any(|(name, _)| name == rows::parked_key(number));
            rule!(32, is_settled || is_kept || is_in_row(), "the message {number} is lost");
        }

        let asks = self.after.pending.values().filter_map(Pending::awaited_message);
        for sent in asks.filter_map(|number| new.messages.get(&number)) {
            rule!(92, sent.ask.is_some(), "{sent:?} is not marked");
        }

        // Formats 1 and 2 have no times.
        for (number, sent) in old.messages.iter().filter(|(_, sent)| sent.until_ms > 0) {
            if let Some(now) = new.messages.get(number).filter(|now| now.until_ms > 0) {
                let keeps_time = now.retry == sent.retry || changes.receipts.contains_key(number);
                rule!(34, keeps_time && now.until_ms == sent.until_ms, "{sent:?} becomes {now:?} without a receipt");
            } else if let Some(parked) = new.parked.get(number) {
                let is_old =
                    sent.until_ms <= clocks.expired_ms || sent.since_ms.saturating_add(HOUR) <= clocks.latest_ms;
                rule!(32, parked.has_failed || is_old, "{parked:?} is parked early");
            }
        }
    }

    fn check_due_time(&self) {
        let (Some(row), after, wall_ms) = (&self.write.head.row, self.after, self.step.now.wall_ms) else { return };

        // In rows, activities and messages may wait behind others that the audit has not seen.
        let is_spilled = after.spilled.is_some();
        let timed = after
            .pending
            .values()
            .filter(|it| !(is_spilled && matches!(it.agenda().0, Agenda::Ready(_))));
        let schedules = after
            .alarms
            .values()
            .copied()
            .chain(timed.map(|it| it.handling().unwrap_or(it.retry)));

        let checks = after.pending.values().filter_map(|pending| Some(pending.runner?.check_ms));
        let resends = after.outbox.firsts().map(|(_, sent)| match sent.retry.wait_ms(wall_ms) {
            _ if sent.until_ms == 0 || is_spilled => HOUR,
            0 => FIRST_RETRY,
            wait_ms => wait_ms,
        });
        let outbox = resends
            .chain((after.outbox.parked_len() > 0).then_some(HOUR))
            .map(|wait_ms| wall_ms + wait_ms);
        let clean_up = after
            .rows
            .clean_at_ms
            .map(|at_ms| at_ms.saturating_add(wall_ms - expiry_ms(self.step)));
        if let Some(work_ms) = schedules.map(|it| it.at_ms).chain(checks).chain(outbox).chain(clean_up).min() {
            rule!(13, row.due_ms.is_some_and(|it| it <= work_ms), "work at {work_ms} is due at {:?}", row.due_ms);
        }

        let would_end = row.due_ms.is_some() || self.write.head.expected.is_none();
        rule!(
            9,
            row.is_deleted == after.state.is_none() && (would_end || !row.is_deleted),
            "a tombstone would stay"
        );
    }

    /// Returns the running attempts that the child has yet to start.
    fn check_requests(&self, unstarted: &BTreeSet<AttemptId>) -> BTreeSet<AttemptId> {
        let made = &self.changes.requests;
        let written = requests(self.after);
        rule!(56, *made == written, "the turns have left the requests {made:?}, not {written:?}");

        let mut attempts = BTreeSet::new();
        for (id, new) in &self.after.pending {
            let old = self.before.pending.get(id);
            self.check_runner(old, new);
            if let Some(old) = old {
                self.check_request(*id, old, new, unstarted);
                self.check_notice(*id, old, new, unstarted);
            }

            if let Stage::Running(attempt) = new.stage
                && (unstarted.contains(&attempt) || old.is_none_or(|old| old.stage != new.stage))
            {
                attempts.insert(attempt);
            }
        }

        attempts
    }

    fn check_runner(&self, old: Option<&Pending>, new: &Pending) {
        let is_running = matches!(new.stage, Stage::Running(_));
        rule!(78, is_running || new.runner.is_none(), "{new:?} has a runner, but no attempt");

        let is_new_failure = matches!(new.stage, Stage::Ended(Err(_))) && new.retry.attempts == 0;
        rule!(79, !is_new_failure || new.retry.at_ms >= new.abandoned_ms, "the failure of {new:?} is due early");
        rule!(79, old.is_none_or(|old| old.abandoned_ms <= new.abandoned_ms), "{new:?} forgets a deadline");
    }

    fn check_notice(&self, id: RequestId, old: &Pending, new: &Pending, unstarted: &BTreeSet<AttemptId>) {
        let Self { changes, step, .. } = self;
        rule!(99, new.notice.is_none() || !matches!(new.stage, Stage::Running(_)), "{new:?} passes its notice");

        let is_wanted = step.policy(&new.name).is_some_and(|policy| policy.has_notices);
        let has_begun = |attempt| {
            !unstarted.contains(&attempt) && changes.reported.get(&(id, attempt)).is_none_or(|it| !it.is_unstarted)
        };
        let has_failed = old.stage != new.stage && matches!(old.stage, Stage::Running(it) if has_begun(it));
        let owed = old
            .notice
            .map(|it| it.number)
            .or((is_wanted && has_failed).then_some(old.retry.attempts));
        let is_superseded = matches!(new.stage, Stage::Ended(Ok(_))) || changes.failed.contains(&id);
        if let Some(number) = owed
            && !is_superseded
        {
            let is_kept = new.notice.is_some_and(|notice| notice.number == number);
            rule!(99, is_kept != changes.noticed.contains(&(id, number)), "{new:?} loses or repeats attempt {number}");
        }
    }

    fn check_request(&self, id: RequestId, old: &Pending, new: &Pending, unstarted: &BTreeSet<AttemptId>) {
        let Clocks { earliest_ms, latest_ms, .. } = self.clocks;
        let policy = self.step.policy(&new.name);
        rule!(59, new.perhaps || !old.perhaps, "{old:?} becomes certain");
        if self.changes.failed.contains(&id) {
            return rule!(89, new.has_ended() && new.perhaps, "an operator has failed {old:?}, which becomes {new:?}");
        }

        let is_retried = self.changes.retried.contains(&id);
        if old.stage == new.stage {
            let is_put_off = new.stage == Stage::Queued && new.retry.at_ms > old.retry.at_ms.max(latest_ms);
            rule!(76, self.changes.has_stayed || policy.is_none() || !is_put_off, "an ending node puts off {old:?}");
            let keeps_deadline = !matches!(new.stage, Stage::Running(_)) || new.retry.at_ms >= old.retry.at_ms;
            return rule!(101, !is_retried || keeps_deadline, "an operator has shortened the attempt {old:?}");
        }

        let has_succeeded = matches!(new.stage, Stage::Ended(Ok(_)));
        let was_due = old.retry.at_ms <= latest_ms;
        let has_result = self.changes.reported.range((id, 0)..=(id, AttemptId::MAX)).next().is_some();
        let may_change = !old.has_ended() || has_succeeded && !matches!(old.stage, Stage::Ended(Ok(_)));
        rule!(58, may_change, "the result of {old:?} becomes {:?}", new.stage);

        if new.stage == Stage::Ended(Err(FailureKind::TimedOut)) && !has_result {
            rule!(66, new.until_ms <= latest_ms, "{new:?} times out early");
            rule!(66, new.perhaps || new.key().is_some(), "{new:?} denies an effect");
        }

        let Some(policy) = policy.filter(|_| new.key().is_some()) else {
            return rule!(63, new.key().is_none() || has_result, "the undeclared {old:?} becomes {new:?}");
        };

        if let Stage::Running(_) = new.stage {
            let may_begin = !old.is_cancelled && new.retry.attempts <= policy.attempts && earliest_ms < new.until_ms;
            rule!(60, may_begin, "{old:?} gets another attempt");

            let is_rival = |it: &&Pending| it.name == new.name && matches!(it.stage, Stage::Running(_));
            let running = self
                .after
                .pending
                .values()
                .filter(is_rival)
                .filter(|it| it.retry.at_ms > latest_ms)
                .count();

            rule!(54, running <= policy.at_once.div_ceil(2), "one child runs {running} attempts of {}", new.name);
            invariant!(old.stage != Stage::Waiting || was_due || is_retried, "{old:?} is attempted early");
        }

        let Stage::Running(attempt) = old.stage else { return };
        let ending = self.changes.reported.get(&(id, attempt));
        let skips_pause = ending.map(|it| it.skips_pause);
        let is_interrupted = ending.is_some_and(|it| it.is_interrupted);
        // The deadline may have come before the result. The activity then waits only for its notice.
        let is_overdue = policy.has_notices && was_due && new.retry.at_ms <= latest_ms;
        let waits = new.stage == Stage::Waiting && new.retry.attempts == old.retry.attempts;
        let backs_off = waits && !is_overdue && !is_retried;
        if new.abandoned_ms > old.abandoned_ms {
            let is_dead = old.runner.is_some_and(|runner| !self.changes.alive.contains(&runner.id));
            rule!(78, is_interrupted || is_dead && old.abandoned_ms <= latest_ms, "{old:?} is abandoned");
            rule!(79, new.abandoned_ms >= old.retry.at_ms && new.perhaps, "{new:?} lacks the deadline of {old:?}");
        } else if skips_pause.is_none() {
            let is_taken_back = unstarted.contains(&attempt);
            rule!(
                55,
                has_succeeded || is_taken_back || was_due && new.perhaps,
                "{old:?} becomes {new:?} without a result"
            );
        } else if let Some(pause_ms) = ending.and_then(|it| it.pause_ms) {
            let after = |from_ms: u64| from_ms.saturating_add(pause_ms).min(new.until_ms);
            let times = after(earliest_ms)..=after(latest_ms);
            rule!(98, !backs_off || times.contains(&new.retry.at_ms), "{new:?} is not retried within {times:?}");
        } else if skips_pause == Some(true) {
            rule!(77, !backs_off || new.retry.at_ms <= latest_ms, "{new:?} backs off after its node has stopped");
        } else if backs_off {
            let first_ms = millis(policy.backoff);
            let doublings = new.retry.attempts.saturating_sub(1).min(20);
            let pause = policy.backoff.saturating_mul(1 << doublings);
            let pause_ms = millis(pause).min(LONGEST_BACKOFF.max(first_ms));
            let after = |from_ms: u64| from_ms.saturating_add(pause_ms).min(new.until_ms);
            let times = after(earliest_ms)..=after(latest_ms.saturating_add(pause_ms / 4));
            invariant!(times.contains(&new.retry.at_ms), "{new:?} is not retried within {times:?}");
        }
    }
}
