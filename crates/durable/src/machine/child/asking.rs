//! The asker's side of an ask. An ask travels as the last message of a delivery. The receiver stores the reply under the
//! message's key, as for a call, and returns it with the receipt. So a child that many others ask needs no outbox.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Step;
use super::draft::Draft;
use crate::machine::{Mishap, Note};
use crate::record::{Pending, Record, RequestId, Target};
use crate::requests::FailureKind;

impl Draft {
    /// The numbers of the messages whose replies the child awaits.
    pub(super) fn asks(&self) -> BTreeSet<u64> {
        self.record.pending.values().filter_map(Pending::awaited_message).collect()
    }

    /// Rule 92: the message of an ask stays marked after its request has ended.
    pub(super) fn mark_asks(&mut self) {
        let Record { pending, outbox, .. } = self.record.upkeep();
        for (id, pending) in pending {
            if let Target::Child(_, number) = &pending.target
                && let Some(sent) = outbox.messages.get_mut(number)
            {
                sent.ask = Some(*id);
            }
        }
    }

    /// The ask that awaits the reply to this message.
    fn ask(&self, number: u64) -> Option<RequestId> {
        self.record
            .pending
            .iter()
            .find_map(|(id, pending)| (pending.awaited_message() == Some(number)).then_some(*id))
    }

    /// Takes the reply to a message. Returns false if the record has no room for it yet.
    pub(super) fn replied(&mut self, number: u64, reply: Bytes, step: &Step<'_>) -> bool {
        let fits = self.has_room_for_result(&reply, step);
        let growth = Pending::growth(&reply);
        let Some(id) = self.ask(number) else { return true };
        if fits && let Some(ask) = self.record.change().pending.get_mut(&id) {
            ask.end(Ok(reply), step.now.wall_ms);
            self.unwritten_bytes += growth;
            self.hold_deliveries();
        }

        fits
    }

    /// Ends the ask whose message gets no further delivery. Returns false if the child awaits no reply to it.
    pub(super) fn give_ask_up(&mut self, number: u64, error: &str, perhaps: bool, step: &mut Step<'_>) -> bool {
        let Some(ask) = self.ask(number).and_then(|id| self.record.change().pending.get_mut(&id)) else { return false };
        ask.error = error.to_owned();
        ask.perhaps = perhaps;
        ask.end(Err(FailureKind::Failed), step.now.wall_ms);
        step.note(Note::Request(ask.name.clone(), Mishap::AskFailed, error.to_owned()));
        true
    }

    /// Like [`Draft::give_ask_up`], if the receiver has stored its failure. That is certain, so nothing is parked.
    pub(super) fn ask_failed(&mut self, number: u64, error: &str, step: &mut Step<'_>) -> bool {
        let is_ask = self.give_ask_up(number, error, false, step);
        if is_ask {
            self.drop_failed(number, step);
        }
        is_ask
    }

    /// Rule 66: an ask without a reply by its deadline ends as one that may have taken effect.
    pub(super) fn time_asks_out(&mut self, step: &mut Step<'_>) {
        let wall_ms = step.now.wall_ms;
        let is_overdue = |pending: &Pending| pending.awaited_message().is_some() && pending.retry.at_ms <= wall_ms;
        if !self.record.pending.values().any(is_overdue) {
            return;
        }

        let Record { pending, outbox, .. } = self.record.change();
        for ask in pending.values_mut().filter(|pending| is_overdue(pending)) {
            let Some(number) = ask.awaited_message() else { continue };
            ask.error = outbox
                .messages
                .get(&number)
                .and_then(|sent| sent.error.clone())
                .unwrap_or_default();
            ask.time_out(wall_ms);
            step.note(Note::Request(ask.name.clone(), Mishap::AskFailed, "it has timed out".to_owned()));
        }
        self.hold_deliveries();
    }
}
