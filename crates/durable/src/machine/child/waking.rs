//! The work that a child does without a caller. A wake-up fires an alarm, hands over a result, reports a parked message,
//! takes a step of a clean-up, or only writes the record: that resends its messages, and removes a tombstone.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use bytes::Bytes;
use smol_str::SmolStr;

use super::draft::{Draft, Turn};
use super::room::{Claimant, TooLarge};
use super::{Child, Running, Step};
use crate::machine::{Effect, Job, Mishap, Note, Ran, Retried, Work};
use crate::record::spill::Agenda;
use crate::record::{Pending, RequestId, Schedule, SentMessage, millis};
use crate::simulation::Cause;

/// How often a child's code may fail to handle the report of a parked message. The message stays parked.
const REPORTS: u32 = 5;
/// How long a stand-in leaves due work to the host of the shard.
const HEAD_START: Duration = Duration::from_secs(2);
/// For how long one wake-up goes on handling results, which then share writes. Each counts for at least a hundredth.
const SLICE: Duration = Duration::from_millis(100);

/// The stages of a wake-up for scheduled work. One wake-up runs one callback or a [`SLICE`] of results, so that children
/// take turns.
#[derive(Debug)]
pub(super) enum Wake {
    /// The child has yet to find the due work. Holds the number of store requests that it had sent when it was woken.
    Asked(u64),
    /// The task has been rescheduled, in case it fails. It runs once the store has the given number of the child's
    /// changes, which include the new schedule.
    Claimed(Task, Option<Schedule>, u64),
    Firing(Task),
    /// A clean-up waits for its read.
    Cleaning,
    /// The wake-up ends once the store has this many of the child's changes.
    Ending(u64),
}

/// Scheduled work that runs a callback.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Alarm(SmolStr),
    /// Reports the parked message with this number.
    Report(u64),
    /// Handles the result of an activity or ask, or the notice of a failed attempt.
    Result(RequestId),
}

impl Draft {
    fn schedule(&self, task: &Task) -> Option<Schedule> {
        match task {
            Task::Alarm(name) => self.record.alarms.get(name).copied(),
            Task::Report(number) => self.record.outbox.parked.get(number).map(|sent| sent.retry),
            Task::Result(id) => self.record.pending.get(id).map(|it| it.handling().unwrap_or(it.retry)),
        }
    }

    /// Returns the task's new schedule.
    fn postpone(&mut self, task: &Task, wall_ms: u64) -> Option<Schedule> {
        let record = self.record.change();
        let schedule = match task {
            Task::Alarm(name) => record.alarms.get_mut(name)?,
            Task::Report(number) => &mut record.outbox.parked.get_mut(number)?.retry,
            Task::Result(id) => record.pending.get_mut(id)?.schedule_mut(),
        };
        schedule.postpone(wall_ms);
        Some(*schedule)
    }

    /// Marks the parked messages as reported that their sender's code cannot be given: it has failed too often, or the
    /// child is deleted and must not be revived.
    fn skip_reports(&mut self) {
        let is_deleted = self.record.state.is_none();
        reached!(Reports, if self.record.outbox.parked.values().any(|sent| sent.retry.attempts >= REPORTS));
        let parked = self.record.upkeep().outbox.parked.values_mut();
        for sent in parked {
            sent.is_reported |= is_deleted || sent.retry.attempts >= REPORTS;
        }
    }

    fn result_handled(&mut self, id: RequestId, mut pending: Pending, turn: Result<Turn, String>, step: &mut Step<'_>) {
        match turn {
            Ok(turn) => {
                self.apply(turn, || Cause::Result(id, Box::new(pending)), Some(Bytes::new()), step);
            }
            // Rule 57: the result stays, and only its handler is retried.
            Err(problem) => {
                step.note(Note::Retries(
                    Retried::Result,
                    pending.name.clone(),
                    pending.retry.attempts,
                    problem.clone(),
                ));
                step.note(Note::Request(pending.name.clone(), Mishap::HandlerFailed, problem));

                if pending.retry.attempts == 0 {
                    pending.retry.postpone(step.now.wall_ms);
                }
                self.record.change().pending.insert(id, pending);
            }
        }
    }

    /// Whether a task is the first try at a result that has arrived on this node. Its handler has no outside effect, and
    /// cannot have killed a node yet, so it needs no write before it runs.
    fn is_new_result(&self, task: &Task) -> bool {
        let Task::Result(id) = task else { return false };
        let handling = self.record.pending.get(id).and_then(Pending::handling);
        handling.is_some_and(|it| it.attempts == 0 && it.at_ms >= self.loaded_ms)
    }

    /// Whether a wake-up must wait: for the end of a rest, or for a read of work that is due. Activities do not need the
    /// wake-up, so they delay no other work.
    fn delays_wake(&self, step: &Step<'_>) -> bool {
        let delays = |agenda: &Agenda| !matches!(agenda, Agenda::Ready(_)) || self.first_due(step).is_none();
        self.rests_until.is_some() || self.lacking(step.now.wall_ms).any(delays)
    }

    /// The work that has been due for longest; `Some(None)` for a clean-up.
    fn first_due(&self, step: &Step<'_>) -> Option<Option<Task>> {
        let record = &self.record;
        let wall_ms = step.now.wall_ms;
        let alarms = record
            .alarms
            .iter()
            .map(|(name, alarm)| (alarm.at_ms, Some(Task::Alarm(name.clone()))));
        let report = record
            .outbox
            .next_report(wall_ms)
            .map(|(at_ms, number)| (at_ms, Some(Task::Report(number))));
        let clean = record.rows.clean_at_ms.map(|at_ms| (at_ms.saturating_add(step.lag_ms()), None));
        let results = record
            .pending
            .iter()
            .filter_map(|(id, it)| Some((it.handling()?.at_ms, Some(Task::Result(*id)))));
        alarms
            .chain(results)
            .chain(report)
            .chain(clean)
            .filter(|(at_ms, _)| *at_ms <= wall_ms)
            .min()
            .map(|(_, task)| task)
    }
}

impl Child {
    pub(super) fn begin_wake(&mut self) {
        // Rule 15: the in-memory record may be stale and lack the alarm. So note the current request count: only a
        // later store request can show that nothing is due.
        self.wake.get_or_insert(Wake::Asked(self.trips));
    }

    pub(super) fn restart_wake(&mut self) {
        if matches!(self.wake, Some(Wake::Claimed(..) | Wake::Cleaning | Wake::Ending(_))) {
            self.wake = Some(Wake::Asked(self.trips));
        }
    }

    pub(super) fn wake_needs_proof(&self) -> bool {
        matches!(self.wake, Some(Wake::Asked(trips)) if self.verified <= trips)
    }

    pub(super) fn advance_wake(&mut self, step: &mut Step<'_>) {
        let Some(wake) = self.wake.take() else { return };
        let stored = self
            .draft
            .as_ref()
            .filter(|draft| !draft.is_stale)
            .map(|draft| draft.stored.changes);

        self.wake = match wake {
            Wake::Asked(_) if !step.is_hosted => None,
            Wake::Asked(_) if self.draft.as_ref().is_some_and(|draft| draft.delays_wake(step)) => Some(wake),
            Wake::Asked(_) if stored.is_some() && self.defers(step) => None,
            Wake::Asked(trips) if stored.is_some() => self.claim(step).or((self.verified <= trips).then_some(wake)),
            Wake::Claimed(task, schedule, changes) if stored >= Some(changes) && self.running.is_none() => {
                self.fire(task, schedule, step)
            }
            Wake::Ending(changes) if stored >= Some(changes) => None,
            wake => Some(wake),
        };
        self.has_new_due |= self.wake.is_none();
    }

    /// Rule 50: a stand-in may be cut off from a live host. It gives that host a head start, and then lets its callback
    /// finish. The two would otherwise keep discarding each other's results.
    fn defers(&mut self, step: &Step<'_>) -> bool {
        let Some(draft) = self
            .draft
            .as_mut()
            .filter(|draft| step.stands_in && draft.record.changes() == 0)
        else {
            return false;
        };

        let is_past = |at_ms: &u64| *at_ms <= step.now.wall_ms;
        let first = draft.first_due(step).flatten().and_then(|task| draft.schedule(&task));
        let tried = draft.record.alarms.values().chain(&first).filter_map(|it| it.tried_at_ms());
        let tried = tried
            .chain(draft.record.spilled.as_ref().and_then(|spilled| spilled.tried_ms))
            .filter(is_past);
        let ends = tried.map(|at_ms| at_ms.saturating_add(millis(step.kind().turn_timeout)));
        let head_start = draft
            .stored
            .due_ms
            .filter(is_past)
            .map(|at_ms| at_ms.saturating_add(millis(HEAD_START)));
        self.deferred_ms = ends.chain(head_start).max().filter(|at_ms| !is_past(at_ms)).unwrap_or(0);
        self.deferred_ms > 0
    }

    /// Reschedules any due work for a retry. Rule 16: the new schedule is stored before the work begins, so the work is
    /// repeated if it fails, hangs or kills the node. That write also keeps a child with a stale record from firing an
    /// alarm.
    fn claim(&mut self, step: &mut Step<'_>) -> Option<Wake> {
        let draft = self.draft.as_mut()?;
        let wall_ms = step.now.wall_ms;
        draft
            .record
            .due_ms(0)
            .into_iter()
            .chain(draft.stored.due_ms)
            .find(|due_ms| *due_ms <= wall_ms)?;

        draft.skip_reports();
        draft.time_asks_out(step);
        self.deliveries.look_again();

        let due = draft.first_due(step);
        if let Some(look_ms) = step.last_look_ms()
            && due.is_none()
            && draft.record.pending.values().any(|pending| pending.awaits_next_host(step))
        {
            reached!(NextHost);
            // The record stays due. The child looks again for other work, and since the leave may be refused.
            self.deferred_ms = draft.record.alarms.values().map(|alarm| alarm.at_ms).fold(look_ms, u64::min);
            return None;
        }

        if due == Some(None) {
            if !draft.has_trimmed() {
                return Some(Wake::Cleaning);
            }
            draft.record.change().rows.clean_at_ms = Some(step.expiry_ms());
        }

        self.slice_used = Duration::ZERO;
        if let Some(task) = due.clone().flatten().filter(|task| draft.is_new_result(task)) {
            let schedule = draft.schedule(&task);
            return match self.running {
                Some(_) => Some(Wake::Claimed(task, schedule, 0)),
                None => self.fire(task, schedule, step),
            };
        }

        let Some(Some(task)) = due else {
            draft.record.touch();
            return Some(Wake::Ending(draft.record.changes()));
        };
        let schedule = draft.postpone(&task, wall_ms)?;
        Some(Wake::Claimed(task, Some(schedule), draft.record.changes()))
    }

    /// Runs the callback of a task, unless a call has cancelled or replaced the task since `claim` rescheduled it.
    fn fire(&mut self, task: Task, claimed: Option<Schedule>, step: &mut Step<'_>) -> Option<Wake> {
        let draft = self.draft.as_mut()?;
        if draft.schedule(&task) != claimed {
            return None;
        }

        let work = match &task {
            Task::Alarm(name) => Work::Alarm(name.clone()),
            Task::Result(id) => Work::Result(Box::new(draft.record.pending.get(id)?.clone())),
            Task::Report(number) => {
                let sent = draft
                    .record
                    .outbox
                    .parked
                    .get(number)
                    .filter(|_| draft.record.state.is_some())?;

                Work::Report(Box::new(SentMessage::new(*number, sent, true)))
            }
        };

        step.effects
            .push(Effect::Run(step.address.clone(), Job::new(&draft.record, work)));
        self.running = Some(Running::new(None, step));
        Some(Wake::Firing(task))
    }

    pub(super) fn task_ran(&mut self, ran: Ran, took: Duration, is_outdated: bool, step: &mut Step<'_>) {
        let Some(Wake::Firing(task)) = self.wake.take() else { return };
        self.has_new_due = true;
        if is_outdated {
            return;
        }
        let Some(draft) = self.draft.as_mut() else { return };

        let turn = match ran {
            Ran::Done { state, orders, .. } => Ok(Turn { state, orders }),
            Ran::Failed(text) | Ran::Rejected(text) => Err(text),
            Ran::Refused(refusal) => Err(refusal.text),
            Ran::Dropped => Err("its rows could not be read".to_owned()),
        };

        let claimant = if matches!(task, Task::Alarm(_)) {
            Claimant::Inside
        } else {
            Claimant::Relief
        };

        // Rule 56: a result leaves the record in the write that has its handler's effects.
        let handled = if let Task::Result(id) = &task { draft.take_result(*id) } else { None };
        let turn = turn.and_then(|turn| match draft.make_room(&turn, None, claimant, step) {
            Ok(()) => Ok(turn),
            Err(TooLarge::Turn(text)) => Err(text),
            Err(TooLarge::Record(refusal)) => Err(refusal.text),
        });

        match (task, turn) {
            (Task::Alarm(name), Ok(turn)) => draft.apply_alarm(&name, turn, step),
            (Task::Report(number), Ok(turn)) => {
                draft.apply(turn, || Cause::Report(number), Some(Bytes::new()), step);
                draft.leave_to_operator(number, step);
            }
            (Task::Result(id), turn) => match handled {
                Some(pending) => draft.result_handled(id, pending, turn, step),
                None => draft.notice_handled(id, turn, step),
            },
            (Task::Alarm(name), Err(problem)) => {
                let attempts = draft.record.alarms.get(&name).map_or(0, |alarm| alarm.attempts);
                step.note(Note::Retries(Retried::Alarm, name.clone(), attempts, problem.clone()));
                return step.note(Note::AlarmFailed(name, problem));
            }
            (Task::Report(_), Err(problem)) => return step.note(Note::ReportFailed(problem)),
        }
        self.slice_used += took.max(SLICE / 100);

        let goes_on =
            self.slice_used < SLICE && step.is_hosted && draft.may_run(step) && !draft.record.pending.is_empty();
        let next = goes_on
            .then(|| draft.first_due(step)?)
            .flatten()
            .filter(|task| draft.is_new_result(task));
        self.wake = Some(match next {
            Some(task) => Wake::Claimed(task.clone(), draft.schedule(&task), 0),
            None => Wake::Ending(draft.record.changes()),
        });
    }
}
