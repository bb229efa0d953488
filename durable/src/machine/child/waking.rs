//! The work that a child does without a caller: firing alarms, delivering its messages, and removing the record that
//! remains after its deletion (the tombstone).

use std::collections::BTreeSet;

use smol_str::SmolStr;

use super::draft::{TooLarge, Turn};
use super::{Child, Running, Step};
use crate::machine::{Delivery, Effect, Job, Note, Ran, Work};
use crate::record::{Receiver, Schedule};
use crate::wire::CallKey;

/// The most receivers to which a child delivers messages at the same time.
const MAX_DELIVERIES: usize = 64;

/// The stages of a wake-up for scheduled work. One wake-up fires at most one alarm, so that children take turns.
#[derive(Debug)]
pub(super) enum Wake {
    /// The child has yet to find the due work. Holds the number of store requests that it had sent when it was woken.
    Asked(u64),
    /// The named alarm has been rescheduled, in case it fails. It fires once the store has the given number of the
    /// child's changes, which include the new schedule.
    Claimed(SmolStr, Option<Schedule>, u64),
    Firing(SmolStr),
    /// The wake-up ends once the store has this many of the child's changes.
    Ending(u64),
}

#[derive(Debug, Default)]
pub(super) struct Deliveries {
    under_way: BTreeSet<Receiver>,
    /// The receivers that have not answered. They are tried again at the outbox's next resend time.
    resting: BTreeSet<Receiver>,
    may_begin: bool,
}

impl Deliveries {
    pub(super) fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    pub(super) fn look_again(&mut self) {
        self.may_begin = true;
    }
}

impl Child {
    pub(super) fn begin_wake(&mut self, step: &Step<'_>) {
        // Rule 15: the in-memory record may be stale and lack the alarm. So note the current request count: only a
        // later store request can show that nothing is due.
        self.wake.get_or_insert(Wake::Asked(if sabotaged!(step, WakeWithoutCheck) { 0 } else { self.trips }));
    }

    pub(super) fn restart_wake(&mut self) {
        if matches!(self.wake, Some(Wake::Claimed(..) | Wake::Ending(_))) {
            self.wake = Some(Wake::Asked(self.trips));
        }
    }

    pub(super) fn wake_needs_proof(&self) -> bool {
        matches!(self.wake, Some(Wake::Asked(_)))
    }

    pub(super) fn advance_wake(&mut self, step: &mut Step<'_>) {
        let Some(wake) = self.wake.take() else { return };
        let stored = self.draft.as_ref().map(|draft| draft.stored.changes);
        self.wake = match wake {
            Wake::Asked(_) if !step.is_hosted => None,
            Wake::Asked(trips) if stored.is_some() => self.claim(step).or((self.verified <= trips).then_some(wake)),
            Wake::Claimed(name, schedule, changes) if stored >= Some(changes) && self.running.is_none() => {
                self.fire(name, schedule, step)
            }
            Wake::Ending(changes) if stored >= Some(changes) => None,
            wake => Some(wake),
        };
        self.has_new_due |= self.wake.is_none();
    }

    /// Reschedules any due work for a retry. Rule 16: the new schedule is stored before the work begins, so the work is
    /// repeated if it fails, hangs or kills the node. That write also keeps a child with a stale record from firing an
    /// alarm.
    fn claim(&mut self, step: &Step<'_>) -> Option<Wake> {
        let (draft, wall_ms) = (self.draft.as_mut()?, step.now.wall_ms);
        draft.record.due_ms().filter(|due_ms| *due_ms <= wall_ms)?;
        draft.changes += 1;
        let outbox = &mut draft.record.outbox;
        if !outbox.messages.is_empty() && outbox.resend.at_ms <= wall_ms {
            outbox.resend.postpone(wall_ms);
            self.deliveries.resting.clear();
        }
        let due = draft.record.alarms.iter_mut().filter(|(_, alarm)| alarm.at_ms <= wall_ms);
        let Some((name, alarm)) = due.min_by_key(|(_, alarm)| alarm.at_ms) else {
            return Some(Wake::Ending(draft.changes));
        };
        alarm.postpone(wall_ms);
        let name = name.clone();
        if sabotaged!(step, DropAlarmBeforeRun) {
            draft.record.alarms.remove(&name);
        }
        let schedule = draft.record.alarms.get(&name).copied();
        Some(Wake::Claimed(name, schedule, draft.changes))
    }

    /// Runs the callback of an alarm, unless a call has cancelled or replaced the alarm since `claim` rescheduled it.
    fn fire(&mut self, name: SmolStr, claimed: Option<Schedule>, step: &mut Step<'_>) -> Option<Wake> {
        let record =
            self.draft.as_ref().map(|draft| &draft.record).filter(|it| it.alarms.get(&name).copied() == claimed)?;
        let (state, published) = (record.state.clone(), record.position().number);
        step.run(Job { state, published, work: Work::Alarm(name.clone()), call: None });
        self.running = Some(Running { call: None, is_outdated: false });
        Some(Wake::Firing(name))
    }

    pub(super) fn alarm_ran(&mut self, ran: Ran, is_outdated: bool, step: &mut Step<'_>) {
        let Some(Wake::Firing(name)) = self.wake.take() else { return };
        self.has_new_due = true;
        let Some(draft) = self.draft.as_mut().filter(|_| !is_outdated) else { return };
        let problem = match ran {
            Ran::Done { state, orders, .. } => {
                let turn = Turn { state, orders };
                match draft.check_room(&turn, 0, step) {
                    Ok(()) => {
                        draft.apply_alarm(&name, turn, step);
                        self.wake = Some(Wake::Ending(draft.changes));
                        return;
                    }
                    Err(TooLarge::Turn(text)) => text,
                    Err(TooLarge::Record(refusal)) => refusal.text,
                }
            }
            Ran::Failed(text) => text,
            Ran::Refused(refusal) => refusal.text,
        };
        step.note(Note::AlarmFailed(name, problem));
    }

    /// Begins to deliver the oldest stored message for each receiver.
    pub(super) fn deliver(&mut self, step: &mut Step<'_>) {
        let Deliveries { under_way, resting, may_begin } = &mut self.deliveries;
        let Some(draft) = self.draft.as_ref().filter(|_| std::mem::take(may_begin) && step.is_hosted) else { return };
        let outbox = &draft.record.outbox;
        if outbox.messages.is_empty() {
            resting.clear();
        }
        for (number, unsent) in outbox.messages.range(..draft.stored.sent) {
            if under_way.len() == MAX_DELIVERIES {
                return;
            }
            if !resting.contains(&unsent.to) && under_way.insert(unsent.to.clone()) {
                let key = CallKey::Numbered { caller: outbox.sender, number: *number, floor: *number, is_send: true };
                let delivery = Delivery { to: unsent.to.clone(), key, message: unsent.message.clone() };
                step.effects.push(Effect::Deliver(step.address.clone(), delivery));
            }
        }
    }

    pub(super) fn delivered(&mut self, delivery: &Delivery, is_answered: bool) {
        self.deliveries.under_way.remove(&delivery.to);
        self.deliveries.look_again();
        if !is_answered {
            self.deliveries.resting.insert(delivery.to.clone());
        } else if let (Some(draft), CallKey::Numbered { caller, number, .. }) = (&mut self.draft, &delivery.key)
            && draft.record.outbox.sender == *caller
            && draft.record.outbox.messages.remove(number).is_some()
        {
            draft.changes += 1;
        }
    }
}
