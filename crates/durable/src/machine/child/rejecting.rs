//! Messages whose handler returns an `Err`. Rule 32: such a message is parked at once, or dropped and counted.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;

use super::draft::{Draft, Turn};
use super::{Call, Child, Step};
use crate::machine::Note;
use crate::record::{Order, Outcome, rejection};
use crate::simulation::Cause;
use crate::wire::{Refusal, Why};

/// The bytes for rejected messages in a record without rows, beside the record's limit.
pub(super) fn allowance(step: &Step<'_>) -> usize {
    step.sizes().record / 8
}

impl Child {
    /// The receiver's side.
    pub(super) fn reject(&mut self, call: Call, reply: &str, step: &mut Step<'_>) {
        let error = rejection::labelled(reply);
        step.note(Note::Rejected);

        // The inbox keeps the error. Stored under the message's key, the error would rule out a retry.
        let Some(key) = call.key().filter(|_| call.post.is_none()) else {
            return self.decline(call, Refusal::new(Why::BadMessage, error), step);
        };

        self.take_turn(call, &key, Turn::default(), Outcome::Failed(error), step);
    }
}

impl Draft {
    /// The sender's side.
    pub(super) fn park_rejected(&mut self, number: u64, error: String, step: &mut Step<'_>) {
        // Rule 92: the asker has had its result, and an operator could only drop the message.
        if self.record.outbox.messages.get(&number).is_some_and(|sent| sent.ask.is_some()) {
            return self.drop_failed(number, step);
        }

        let is_handled = step.kind().handles_rejections && self.record.state.is_some();
        let error = if self.has_room_for(&error, step) {
            error
        } else {
            rejection::labelled("")
        };
        self.record.change().outbox.park(number, error, true);
        self.hold_deliveries();

        if !is_handled {
            self.leave_to_operator(number, step);
        }
    }

    /// Ends the report of a parked message. The bound applies only now, so `undelivered` misses no rejection.
    pub(super) fn leave_to_operator(&mut self, number: u64, step: &mut Step<'_>) {
        let Some(sent) = self.record.change().outbox.parked.get_mut(&number) else { return };
        sent.is_reported = true;
        if !sent.is_rejected() {
            return;
        }

        let to = sent.to.clone();
        let error = sent.error.clone().unwrap_or_default();
        let has_room = step.has_rows() || self.record.outbox.rejected_size() <= allowance(step);
        if has_room && self.record.outbox.parked_len() <= step.sizes().parked {
            return step.note(Note::Parked(to, error));
        }

        reached!(Rejections);
        self.drop_failed(number, step);
        step.note(Note::Dropped(format!("no room is left to park its message to {} `{}`: {error}", to.kind, to.id)));
    }

    /// Removes a message whose failure the receiver has stored.
    pub(super) fn drop_failed(&mut self, number: u64, step: &mut Step<'_>) {
        let turn = Turn { state: None, orders: vec![Order::DropMessage(number)] };
        self.apply(turn, || Cause::Report(number), Some(Bytes::new()), step);
    }
}
