//! The receiver's side of a delivery. Its messages run one after the other, like calls, and stop at the first that does
//! not take effect.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use bytes::Bytes;

use super::draft::Turn;
use super::queue::Needs;
use super::{Call, Child, Step};
use crate::record::{Failing, Outcome, Schedule, Seen, brief};
use crate::wire::{Answer, CallKey, Receipt, Stop};

/// About how long one delivery may hold up other calls.
const SLICE: Duration = Duration::from_millis(100);

impl Call {
    /// When the entry for this call expires, if it is stored now. Rule 35: a sender's entry outlasts its retries,
    /// whatever `KEEP_KEYS` is.
    pub(super) fn expires_ms(&self, step: &Step<'_>) -> u64 {
        let keep_ms = self.batch.as_ref().map_or(0, |batch| batch.keep_ms);
        step.key_expiry_ms().max(step.kept_until_ms(keep_ms))
    }
}

impl Child {
    /// Goes on to the next message, unless that would delay the receipt or other calls for too long.
    pub(super) fn message_applied(&mut self, call: Call, step: &mut Step<'_>) {
        let call = Call { applied: call.applied + 1, has_run: true, ..call };
        let is_fair = self.queue.is_empty() || self.pace.saturating_mul(call.applied as u32) < SLICE;
        if call.later_message().is_some() && is_fair && step.now.time + self.pace * 2 + SLICE * 10 < call.deadline {
            return self.run_next(call);
        }
        self.end_delivery(call, None, step);
    }

    /// Ends a delivery with the reply to its last message. There is none if that message first arrived as a plain one.
    pub(super) fn ask_applied(&mut self, call: Call, reply: Bytes, step: &mut Step<'_>) {
        let receipt = Receipt {
            applied: call.applied + 1,
            stop: None,
            reply: Some(reply).filter(|it| !it.is_empty()),
        };
        self.hold(call, Answer::Delivered(receipt), Needs::Write, step);
    }

    /// Counts a failure of the handler. Only the last attempt's failure becomes the message's outcome.
    pub(super) fn message_failed(&mut self, call: Call, key: &CallKey, error: &str, step: &mut Step<'_>) {
        let (Some(draft), &CallKey::Numbered { caller, number, .. }) = (&mut self.draft, key) else { return };
        let mut retry = match draft.record.keys.find(key) {
            Some(Seen::Failing(failing)) => failing.retry,
            _ => Schedule::default(),
        };
        retry.postpone(step.now.wall_ms);

        if step.kind().attempts.is_some_and(|most| retry.attempts >= most) {
            let outcome = Outcome::Failed(brief(error));
            draft.apply_call(&call, key, Turn::default(), &outcome, step);
            return self.conclude(call, outcome, step);
        }

        draft.record.change().keys.set_failing(
            caller,
            Failing { number, retry, error: brief(error) },
            call.expires_ms(step),
        );
        self.end_delivery(call, Some((Stop::Failing(retry.wait_ms(step.now.wall_ms)), brief(error))), step);
    }

    pub(super) fn end_delivery(&mut self, call: Call, stop: Option<(Stop, String)>, step: &mut Step<'_>) {
        let needs = if matches!(stop, Some((Stop::Refused, _))) {
            Needs::Proof
        } else {
            Needs::Write
        };

        let receipt = Receipt { applied: call.applied, stop, reply: None };
        self.hold(call, Answer::Delivered(receipt), needs, step);
    }
}
