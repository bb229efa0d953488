//! Delays the answer to an operator's command until its result is saved.

use core::time::Duration;

use crate::driver::{Effect, Reply};
use crate::id::RequestId;
use crate::steering::{SteerError, Steered};
use crate::step::Step;
use crate::time::Time;

/// How long the answer to an operator's command waits for the disk write before the command fails.
const WRITE_CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer to an operator's command, held back until the disk write with `write_number` is confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingAnswer {
    caller: RequestId,
    outcome: Steered,
    write_number: u64,
    deadline: Time,
}

impl super::Disk {
    /// When the oldest waiting answer times out.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.pending_operator_answers.first().map(|waiting| waiting.deadline)
    }

    /// The number of answers that wait.
    pub(crate) fn open_requests(&self) -> usize {
        self.pending_operator_answers.len()
    }

    /// Answers `caller` once the write with this number is confirmed.
    pub(crate) fn answer_when_saved(&mut self, step: &mut Step<'_>, caller: RequestId, outcome: Steered, number: u64) {
        invariant!(number == self.last_requested_write, "an answer waits for write {number}, which is not the latest");

        self.pending_operator_answers.push(PendingAnswer {
            caller,
            outcome,
            write_number: number,
            deadline: step.now + WRITE_CONFIRM_TIMEOUT,
        });
        self.answer_due(step, step.now);
    }

    /// Answers the callers whose write is confirmed, and fails those whose deadline is not after `now`.
    pub(crate) fn answer_due(&mut self, step: &mut Step<'_>, now: Time) {
        // The list is sorted by both write number and deadline, so the answers that are due form a prefix.
        let due = self
            .pending_operator_answers
            .partition_point(|waiting| waiting.write_number <= self.last_confirmed_write || waiting.deadline <= now);
        for PendingAnswer { caller, outcome, write_number: number, .. } in self.pending_operator_answers.drain(..due) {
            let result = if number <= self.last_confirmed_write {
                Ok(outcome)
            } else {
                Err(SteerError::NotSaved)
            };
            step.fx.push(Effect::Reply { id: caller, reply: Reply::Steered(result) });
        }
    }
}
