//! Checks the rules of `docs/internals/durable-protocol.md` at each step of a child, in tests and simulations.
//!
//! The audit sees the events that a child gets, the turns that it applies, and everything that it sends. It keeps its
//! own account of the stored head and of the open calls, so a mistake in the child's account cannot hide a breach. This
//! file checks answers, callbacks, deliveries and attempts, and `writes` checks each write.

/// An `invariant!` that names its rule.
macro_rules! rule {
    ($number:literal, $holds:expr, $($text:tt)+) => {
        invariant!($holds, "rule {}: {}", $number, format_args!($($text)+))
    };
}

mod items;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_typed::core::Time;
use smol_str::SmolStr;

use self::writes::{Changes, Fate};
use super::{Call, Child, Event, Step};
use crate::machine::{CallId, Delivery, Effect, Job, Launch, Ran, Work};
use crate::record::spill::Item;
use crate::record::{AttemptId, Outcome, Pending, Receiver, Record, RequestId, Stage, millis};
use crate::simulation::{Applied, CallName, Cause};
use crate::store::{Loaded, RowWrite, Version, Write, Written};
use crate::wire::{Answer, Op, Receipt, Stop, Why};

/// The audit of a child ends at a head of more bytes than this, since it would slow down tests of full records.
const LARGEST_HEAD: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The head that the store has confirmed last. `None` while the child must load it.
    stored: Option<(Option<Version>, Record)>,
    /// The write without a result, with its head and its changes.
    writing: Option<(Write, Record, Changes)>,
    /// The items of spilled queues that the child has read or written since its load, by the keys of their rows.
    items: BTreeMap<Bytes, Option<Item>>,
    /// The changes that belong into the next write.
    next: Changes,
    /// How many requests for the head have left, and the number of the last one that has succeeded.
    sent: u64,
    confirmed: u64,
    calls: BTreeMap<CallId, OpenCall>,
    /// The running callback, with its call if it has one.
    running: Option<Option<CallId>>,
    /// Whether the child has loaded another head since the callback began.
    is_outdated: bool,
    /// The versions of the head that the read of rows under way may find.
    versions: Option<Vec<Option<Version>>>,
    /// Whether a read of rows has found another version.
    is_stale: bool,
    /// The alarms that this child has postponed and not fired, and the attempts that it has written and not started.
    postponed: BTreeSet<SmolStr>,
    unstarted: BTreeSet<AttemptId>,
    /// When each delivery under way has begun.
    delivering: BTreeMap<Receiver, Time>,
    is_over: bool,
}

#[derive(Debug)]
struct OpenCall {
    name: Option<CallName>,
    deadline: Time,
    is_cached: bool,
    /// For a delivery, how long the child must remember its sender.
    keep_ms: u64,
    /// The attempt whose result the call brings.
    attempt: Option<((RequestId, AttemptId), writes::Ending)>,
    /// The request that must succeed before the call gets an outcome, and the rule that demands that.
    needs: (u64, u8),
    /// For a call to an existing child only, the request that must confirm the child's absence.
    absence: Option<u64>,
    /// The first request after the call's arrival, which must confirm an answer that is not stored.
    proof: u64,
    has_turn: bool,
}

/// The facts about a step's event that its effects are checked against.
#[derive(Default)]
pub(super) struct Begun {
    /// The lengths of the effects, and of the queues of loads, reads of rows and writes.
    lengths: [usize; 4],
    /// The callback that has ended, with its call if it has one.
    ended: Option<Option<CallId>>,
    has_failed_read: bool,
    must_wake: bool,
}

impl Audit {
    pub(super) fn begin(&mut self, event: &Event, child: &Child, step: &Step<'_>) -> Begun {
        let shared = &step.shared;
        let lengths = [step.effects.len(), shared.reads.len(), shared.fetches.len(), shared.writes.len()];
        let mut begun = Begun { lengths, ..Begun::default() };

        match event {
            Event::Call(call) => self.arrived(call),
            Event::Wake(_) => begun.must_wake = !child.is_waking() && step.is_hosted && !step.stands_in,
            Event::Ran(ran) => {
                begun.ended = self.running.take();
                let call = begun.ended.flatten().and_then(|id| self.calls.get_mut(&id));
                let has_outcome =
                    matches!(ran, Ran::Done { .. } | Ran::Failed(_) | Ran::Rejected(_)) && !self.is_outdated;
                if let Some(it) = call.filter(|it| has_outcome && it.name.is_some()) {
                    it.needs = (self.sent + 1, 1);
                }
            }
            Event::Loaded(Ok(loaded)) => self.loaded(loaded, child.is_loaded()),
            Event::Fetched(Ok(page)) => {
                let is_current = self.versions.take().map(|versions| versions.contains(&page.version));
                self.is_stale |= is_current == Some(false);
                self.is_outdated |= self.is_stale;
                if is_current == Some(true) {
                    self.read_items(page);
                }
            }
            Event::Fetched(Err(_)) => begun.has_failed_read = true,
            Event::Written(Written::Done) => {
                self.stored = self
                    .writing
                    .take()
                    .map(|(head, record, _)| (head.row.map(|_| head.version), record));
                self.confirmed = self.sent;
            }
            Event::Written(Written::Conflict) => {
                self.stored = None;
                self.writing = None;
            }
            Event::Delivered(delivery, receipt) => self.delivered(delivery, receipt),
            _ => {}
        }

        self.next.see_clocks(step);
        begun
    }

    /// Returns false if the audit has ended.
    pub(super) fn end(&mut self, begun: Begun, child: &Child, step: &Step<'_>) -> bool {
        if self.is_over {
            return false;
        }

        let [effects, reads, fetches, writes] = begun.lengths;
        for turn in &step.turns {
            self.applied(turn, begun.ended, step);
        }

        for effect in &step.effects[effects..] {
            match effect {
                Effect::Answer(id, answer) => self.answered(*id, answer, step),
                Effect::Run(_, job) => self.runs(job, step),
                Effect::Rows(_, Some(_)) => {
                    rule!(25, !self.is_stale, "a callback reads rows after another node's write");
                    rule!(26, !begun.has_failed_read, "a failed read gives a callback a page");
                }
                Effect::Deliver(_, delivery) => self.delivers(delivery, step),
                Effect::Attempt(_, launch) => self.attempts(launch, step),
                Effect::Publish(_, before, events) => {
                    let last = before.number.saturating_add(events.len() as u64);
                    let stored = self.head().position();
                    rule!(
                        21,
                        (before.epoch, last) == (stored.epoch, stored.number),
                        "event {last} is not the last stored"
                    );
                }
                _ => {}
            }
        }

        if step.shared.fetches.len() > fetches {
            let writing = self.writing.iter().map(|(head, ..)| head.row.as_ref().map(|_| head.version));
            self.versions = Some(self.stored.iter().map(|(version, _)| *version).chain(writing).collect());
        }

        if step.shared.reads.len() > reads {
            self.sent += 1;
            // The child has given its write up, so it no longer knows the head.
            self.stored.take_if(|_| self.writing.take().is_some());
        }

        for write in step.shared.writes.queued(writes) {
            self.writes(write, step);
        }
        rule!(15, !begun.must_wake || child.is_waking(), "a wake-up ends without asking the store");
        self.check_rest(child);
        !self.is_over
    }

    /// The stored head, on which something that leaves the child depends.
    fn head(&self) -> &Record {
        match &self.stored {
            Some((_, record)) => record,
            None => panic!("invariant violated: rule 5: a child acts without having loaded its head"),
        }
    }

    /// The changes that the store has not confirmed.
    fn unconfirmed(&self) -> impl Iterator<Item = &Changes> {
        self.writing.iter().map(|(.., changes)| changes).chain([&self.next])
    }

    fn arrived(&mut self, call: &Call) {
        let name = call.op.key().map(CallName::of);
        let needs = match &name {
            None => (self.sent + 1, 8),
            Some(name) if self.next.calls.contains(name) => (self.sent + 1, 4),
            Some(name) if self.unconfirmed().any(|changes| changes.calls.contains(name)) => (self.sent, 4),
            Some(_) => (0, 0),
        };

        let attempt = if let Op::Settle(it) = &call.op {
            Some(((it.request, it.attempt), writes::Ending::of(it)))
        } else {
            None
        };
        let is_cached = matches!(call.op, Op::Query { is_cached: true, .. });
        let deadline = call.deadline;
        let keep_ms = call.batch.as_ref().map_or(0, |batch| batch.keep_ms);
        let absence = call.must_exist.then_some(self.sent + 1);
        let proof = self.sent + 1;
        let open = OpenCall {
            name,
            deadline,
            is_cached,
            keep_ms,
            attempt,
            needs,
            absence,
            proof,
            has_turn: false,
        };
        self.calls.insert(call.id, open);
    }

    fn loaded(&mut self, loaded: &Loaded, has_draft: bool) {
        self.confirmed = self.sent;
        let known = self.stored.as_ref().filter(|_| has_draft).map(|(version, _)| *version);
        let (version, body) = match loaded {
            Loaded::Found(version, body) => (Some(*version), &body[..]),
            Loaded::Absent => (None, &[][..]),
            Loaded::Unchanged => (known.flatten(), &[][..]),
        };

        self.is_over |= body.len() > LARGEST_HEAD;
        if known == Some(version) || self.is_over {
            return;
        }

        // A deletion replaces a damaged or half-imported record as if that were empty.
        let record = Record::decode(body)
            .ok()
            .filter(|record| !record.is_importing)
            .unwrap_or_default();

        self.next = Changes::after(&record);
        self.items = BTreeMap::new();
        self.stored = Some((version, record));
        self.versions = None;
        self.is_stale = false;
        self.is_outdated = true;

        for call in self.calls.values_mut().filter(|call| call.name.is_some()) {
            call.needs = (0, 0);
        }
    }

    fn delivered(&mut self, delivery: &Delivery, receipt: &Receipt) {
        self.delivering.remove(&delivery.to);
        if self
            .stored
            .as_ref()
            .is_none_or(|(_, record)| record.outbox.sender != delivery.sender)
        {
            return;
        }

        for (index, (number, _)) in std::iter::once(&delivery.first).chain(&delivery.batch.more).enumerate() {
            let fate = match index {
                _ if index >= receipt.applied => Fate::Unknown,
                _ if index == delivery.batch.more.len() && receipt.reply.is_some() => Fate::Replied,
                _ => Fate::Applied,
            };
            self.next
                .receipts
                .entry(*number)
                .and_modify(|known| *known = fate.max(*known))
                .or_insert(fate);
        }
    }

    fn applied(&mut self, turn: &Applied, ended: Option<Option<CallId>>, step: &Step<'_>) {
        // Another node may deliver a message of the write under way, which may also be the first to name the sender.
        let own_id = self.writing.as_ref().map_or(self.head(), |(_, record, _)| record).outbox.sender;
        // Deletions and an operator's acts have no message, and run no callback.
        let has_callback = ended.is_some() && !matches!(&turn.cause, Cause::Call(_, message) if message.is_empty());
        rule!(25, !(has_callback && self.is_outdated), "{:?} has run on a head that was discarded", turn.cause);

        if let (Cause::Call(name, _), Some(call)) =
            (&turn.cause, ended.flatten().and_then(|id| self.calls.get_mut(&id)))
        {
            call.has_turn |= call.name.as_ref() == Some(name);
        }

        let keep_ms = |sender| {
            let is_sender = |call: &&OpenCall| matches!(call.name, Some(CallName::Numbered(id, _)) if id == sender);
            self.calls
                .values()
                .filter(is_sender)
                .map(|call| call.keep_ms)
                .min()
                .unwrap_or(0)
        };

        let mut kept_until_ms = turn.kept_until_ms;
        if let Cause::Send(CallName::Numbered(sender, number), _) = turn.cause {
            kept_until_ms = kept_until_ms.max(step.now.wall_ms.saturating_add(keep_ms(sender)));
            self.next.dropped.extend((sender == own_id).then_some(number));
        }
        self.next.add(turn, kept_until_ms);
    }

    fn answered(&mut self, id: CallId, answer: &Answer, step: &Step<'_>) {
        let Some(call) = self.calls.remove(&id) else { panic!("invariant violated: call {id} is answered twice") };
        self.next.reported.extend(call.attempt);
        match answer {
            Answer::Refused { refusal, perhaps } => {
                let is_true = *perhaps || !call.has_turn;
                rule!(
                    85,
                    *perhaps || refusal.why != Why::KeyReused,
                    "{call:?} denies the effect of its key's first call"
                );

                let is_absent = call.absence.is_some_and(|request| request <= self.confirmed);
                rule!(114, is_absent || refusal.why != Why::NotFound, "{call:?} is refused without asking the store");
                rule!(6, is_true, "{call:?} may be stored, but is refused as not applied");
                invariant!(refusal.why != Why::Expired || call.deadline <= step.now.time, "{call:?} expires early");
            }
            Answer::Delivered(Receipt { stop: Some((Stop::Refused | Stop::Unanswered, _)), .. }) => {}
            Answer::Done(_) | Answer::Delivered(_) => {
                let is_named = matches!(call.name, Some(CallName::Named(_)));
                let (request, rule) = match (answer, call.needs) {
                    (Answer::Done(Outcome::Failed(_)), (_, 1)) if is_named => (call.proof, 11),
                    (_, needs) => needs,
                };
                let is_confirmed = call.is_cached || request <= self.confirmed;
                invariant!(is_confirmed, "rule {rule}: the answer to {call:?} does not wait for the store");
            }
        }
    }

    fn runs(&mut self, job: &Job, step: &Step<'_>) {
        invariant!(self.running.replace(job.call).is_none(), "a child runs two callbacks at once");
        rule!(10, self.stored.is_some(), "a callback runs although no load has succeeded");
        rule!(25, !self.is_stale, "a callback begins after another node's write");
        self.is_outdated = false;

        let state = job.state.as_ref().map(|state| &state.bytes);
        let head = self.head();
        let is_cached = job.call.and_then(|id| self.calls.get(&id)).is_some_and(|call| call.is_cached);
        let is_current = match is_cached && !step.kind().uses_rows {
            true => job.state == head.state,
            false => state == self.next.state.as_ref(),
        };
        rule!(5, is_current, "a callback gets another state than the last turn has left");

        let must_exist = job
            .call
            .and_then(|id| self.calls.get(&id))
            .is_some_and(|call| call.absence.is_some());
        rule!(114, state.is_some() || !must_exist, "a call for an existing child runs on the default state");

        let bytes = self.unconfirmed().map(|changes| changes.bytes).sum::<usize>();
        rule!(
            39,
            job.call.is_none() || bytes <= step.sizes().unwritten,
            "a call runs while {bytes} bytes are unwritten"
        );

        match &job.work {
            Work::Alarm(name) => {
                let is_stored = head.alarms.get(name).is_some_and(|it| self.next.alarms.get(name) == Some(it));
                rule!(
                    16,
                    is_stored && self.postponed.remove(name),
                    "the alarm {name} runs, but is not stored as postponed"
                );
            }
            Work::Report(sent) => {
                rule!(
                    32,
                    head.outbox.parked.contains_key(&sent.number),
                    "{sent:?} is reported, but not stored as parked"
                );
                rule!(92, !sent.is_ask, "{sent:?} is reported, although its asker gets a result");
            }
            _ => {}
        }
    }

    fn delivers(&mut self, delivery: &Delivery, step: &Step<'_>) {
        let Delivery { to, sender, first, batch } = delivery;
        invariant!(self.delivering.insert(to.clone(), step.now.time).is_none(), "two deliveries go to {to:?}");

        let all = self.delivering.values();
        let slots = step.sizes().deliveries;
        let recent = all.clone().filter(|began| millis(step.now.time.since(**began)) < 100).count();
        rule!(94, recent <= slots && all.len() <= 32 * slots, "one delivery too many goes to {to:?}");

        let head = self.head();
        let last = batch.more.last().unwrap_or(first).0;
        let expiry_ms = writes::expiry_ms(step);
        let asks: BTreeSet<_> = head.pending.values().filter_map(Pending::awaited_message).collect();
        let fate = |number| {
            self.unconfirmed()
                .filter_map(|changes| changes.receipts.get(&number).copied())
                .max()
        };
        let mut carried = std::iter::once(first).chain(&batch.more).peekable();
        for (&number, sent) in head.outbox.messages.range(..=last).filter(|(_, sent)| sent.to == *to) {
            if carried.next_if(|it| it.0 == number && it.1 == sent.message).is_none() {
                rule!(33, fate(number) >= Some(Fate::Applied), "a delivery passes the stored message {number}");
                let is_lost = fate(number) == Some(Fate::Replied) && asks.contains(&number);
                rule!(65, !is_lost, "a delivery passes the ask {number}, whose reply is not stored");
                continue;
            }

            let is_early = number == first.0 && fate(number).is_none() && sent.retry.wait_ms(step.now.wall_ms) > 0;
            rule!(34, !is_early, "{sent:?} is delivered before its retry time");
            rule!(35, batch.keep_ms / 2 >= sent.until_ms.saturating_sub(expiry_ms), "the receiver may forget {sent:?}");
            rule!(45, !(1..=expiry_ms).contains(&sent.until_ms), "{sent:?} is delivered too late");
            rule!(65, asks.contains(&number) == (batch.is_ask && number == last), "{sent:?} would get the wrong reply");
        }
        rule!(1, carried.next().is_none() && *sender == head.outbox.sender, "a message to {to:?} is not stored");
    }

    fn attempts(&mut self, launch: &Launch, step: &Step<'_>) {
        let is_first_start = self.unstarted.remove(&launch.attempt);
        let stored = self
            .head()
            .pending
            .get(&launch.request)
            .filter(|it| it.stage == Stage::Running(launch.attempt));
        rule!(53, stored.is_some() && is_first_start, "{launch:?} is not stored, or has started before");

        let Some((pending, policy)) = stored.zip(step.policy(launch.permit.name())) else { return };
        rule!(54, pending.name == policy.name, "{launch:?} has the permit of another activity");

        let runners = &step.shared.runners;
        rule!(76, !runners.stopping.contains(&step.address.kind), "{launch:?} begins on a stopping node");
        rule!(60, !pending.is_cancelled, "{launch:?} is cancelled");
        rule!(
            62,
            step.now.wall_ms + millis(policy.timeout) <= pending.retry.at_ms,
            "{launch:?} may outlast {pending:?}"
        );
        rule!(64, pending.key() == Some(&launch.key), "{launch:?} lacks the key of {pending:?}");
    }

    fn writes(&mut self, write: &RowWrite, step: &Step<'_>) {
        self.sent += 1;
        if let Some((unsettled, ..)) = &self.writing {
            return rule!(6, *unsettled == write.head, "a write that may still land is followed by another");
        }

        let Write { expected, version, row, .. } = &write.head;
        let builds_on_stored = self.stored.as_ref().is_some_and(|(stored, _)| stored == expected);
        rule!(
            2,
            builds_on_stored && *expected != Some(*version),
            "a write does not build on the confirmed version"
        );

        self.is_over |= row.as_ref().is_some_and(|row| row.body.len() > LARGEST_HEAD);
        if self.is_over {
            return;
        }

        let record = match row.as_ref().map(|row| Record::decode(&row.body)).transpose() {
            Ok(record) => record.unwrap_or_default(),
            Err(refusal) => panic!("invariant violated: a written head cannot be read: {}", refusal.text),
        };
        let record = self.with_items(record, write);
        self.next.reported.extend(self.calls.values().filter_map(|call| call.attempt));

        let begun = self.next.check(self.head(), &record, write, &self.unstarted, step);
        self.postponed.extend(begun.alarms);
        self.postponed.retain(|name| record.alarms.contains_key(name));

        // After a conflict, the request of such an attempt may be in a row that the child has yet to read.
        let is_seen = |attempt: AttemptId| self.head().pending.values().any(|it| it.stage == Stage::Running(attempt));
        let unseen = self
            .unstarted
            .iter()
            .copied()
            .filter(|attempt| record.spilled.is_some() && !is_seen(*attempt));
        self.unstarted = unseen.chain(begun.attempts).collect();

        if let Some(versions) = &mut self.versions {
            versions.push(row.as_ref().map(|_| *version));
        }

        let changes = std::mem::replace(&mut self.next, Changes::after(&record));
        self.next.see_clocks(step);
        self.writing = Some((write.head.clone(), record, changes));
    }

    /// Checks the child's wish to sleep, and its next tick.
    fn check_rest(&self, child: &Child) {
        let is_unwritten = child.is_loaded() && (self.writing.is_some() || self.next.has_turns);
        let is_busy = is_unwritten || self.running.is_some() || !self.calls.is_empty() || !self.delivering.is_empty();
        rule!(12, !(child.is_idle() && is_busy), "a child with unfinished work may sleep");

        // The oldest calls expire first, and a pass over all would make a long queue quadratic.
        for (_, call) in self.calls.iter().filter(|(id, _)| self.running != Some(Some(**id))).take(8) {
            invariant!(child.deadline().is_some_and(|at| at <= call.deadline), "no tick would expire {call:?}");
        }
    }
}
