//! The sender's side of messages between children: delivers them in batches, retries them, and parks those that cannot
//! be delivered.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_typed::core::hashing::stable_hash;

use super::draft::{Draft, Found};
use super::room::Claimant;
use super::slots::{Deliveries, Queue};
use super::{Child, Step};
use crate::machine::{Delivery, Effect, KindConfig, Note, parking};
use crate::record::rejection::is_rejection;
use crate::record::rows;
use crate::record::{Order, Receiver, Record, Sent, brief, decode_value, encode_value, millis};
use crate::store::Entry;
use crate::wire::{Batch, Receipt, Refusal, Stop, Why};

/// How long a receiver remembers a sender at least, without rows and with them. A message is parked after half of that.
const SENDER_KEPT: Duration = Duration::from_secs(24 * 3_600);
const SENDER_KEPT_IN_ROWS: Duration = parking::LONGEST_WAIT.saturating_mul(2);

fn kind_of<'a>(to: &Receiver, step: &'a Step<'_>) -> Option<&'a KindConfig> {
    step.shared.config.kinds.iter().find(|kind| kind.name == to.kind)
}

impl Child {
    /// Begins to deliver the stored messages for each receiver whose retry time has come.
    pub(super) fn deliver(&mut self, step: &mut Step<'_>) {
        let must_look = self.deliveries.take_look(step.now.time) && step.is_hosted;
        if !must_look {
            return;
        }
        let Some(draft) = self.draft.as_mut() else { return };

        draft.window.is_filled = false;
        if draft.record.outbox.messages.is_empty() {
            return;
        }

        // Rule 45: a message is parked before its receiver may forget that it has applied it.
        let expiry_ms = step.expiry_ms();
        let is_over = |sent: &Sent| sent.until_ms <= expiry_ms;
        if draft.record.outbox.messages.values().any(is_over) {
            let firsts = draft.queues(&self.deliveries).into_iter().map(|queue| queue[0]);
            let over = firsts.filter(|(_, sent)| is_over(sent)).take(step.sizes().deliveries);
            for (number, error) in over.map(|(number, sent)| (number, sent.error.clone())).collect::<Vec<_>>() {
                draft.park(number, error.unwrap_or_else(|| "it was not delivered in time".to_owned()), false, step);
            }
        }

        if !draft.may_deliver() {
            return;
        }

        let mut queues = draft.queues(&self.deliveries);
        let asks = draft.asks();

        for queue in &mut queues {
            queue.truncate(queue.iter().take_while(|(_, sent)| !is_over(sent)).count());
        }
        queues.retain(|queue| queue.first().is_some_and(|(_, sent)| sent.retry.wait_ms(step.now.wall_ms) == 0));
        self.deliveries.sort(&mut queues, step);

        for queue in &queues {
            if self.deliveries.admits(queue, step) {
                let delivery = draft.delivery(queue, &asks, step);
                self.deliveries.begin(&delivery, queue, step);
                step.effects.push(Effect::Deliver(step.address.clone(), delivery));
            }
        }
    }

    pub(super) fn delivered(&mut self, delivery: &Delivery, mut receipt: Receipt, step: &mut Step<'_>) {
        self.deliveries.end(&delivery.to, step);
        let Some(draft) = self
            .draft
            .as_mut()
            .filter(|draft| draft.record.outbox.sender == delivery.sender)
        else {
            return;
        };

        let mut numbers = std::iter::once(&delivery.first)
            .chain(&delivery.batch.more)
            .map(|(number, _)| *number);

        // A draft that is younger than the delivery may lack the request that awaits the reply.
        let outbox = &draft.record.outbox;
        if numbers
            .clone()
            .any(|number| outbox.messages.get(&number).is_some_and(|it| draft.unknown_ask(it).is_some()))
        {
            return;
        }

        if let Some((ask, reply)) = numbers.clone().next_back().zip(receipt.reply)
            && !draft.replied(ask, reply, step)
        {
            reached!(RoomForReply);
            receipt.applied = delivery.batch.more.len();
            receipt.stop = Some((Stop::Unanswered, "the asker's record has no room for the reply".to_owned()));
        }

        draft.record.change_if(|Record { outbox, spilled, .. }| {
            let removed = numbers
                .by_ref()
                .take(receipt.applied)
                .filter_map(|it| outbox.messages.remove(&it))
                .count();

            // While further deliveries follow, an acknowledgement rides on the next write. Losing it costs a repeat.
            draft.has_acknowledged |= removed > 0;
            removed > 0 && (outbox.messages.is_empty() || spilled.is_some())
        });

        let next = numbers
            .next()
            .filter(|number| draft.record.outbox.messages.contains_key(number));
        if let (Some(number), Some((stop, error))) = (next, receipt.stop) {
            draft.delivery_stopped(number, stop, brief(&error), step);
        }
    }
}

impl Draft {
    /// The next stored messages in memory for each receiver to which no delivery is under way.
    fn queues(&self, deliveries: &Deliveries) -> Vec<Queue<'_>> {
        let mut queues = BTreeMap::<&Receiver, Queue<'_>>::new();
        for (number, sent) in self.record.outbox.messages.range(..self.stored.sent) {
            if !deliveries.goes_to(&sent.to) {
                queues.entry(&sent.to).or_default().push((*number, sent));
            }
        }

        for queue in queues.values_mut() {
            queue.truncate(self.in_turn(queue));
        }

        queues.into_values().filter(|queue| !queue.is_empty()).collect()
    }

    /// The delivery of the first messages in a queue. It ends with the first of these `asks`.
    fn delivery(&self, queue: &Queue<'_>, asks: &BTreeSet<u64>, step: &Step<'_>) -> Delivery {
        let keep_ms = |sent: &Sent| {
            sent.until_ms
                .saturating_sub(step.expiry_ms())
                .saturating_mul(2)
                .max(millis(SENDER_KEPT))
        };

        let (number, first) = queue[0];
        let from = Receiver { kind: step.kind().name.into(), id: step.address.id.clone() };
        let is_ask = asks.contains(&number);
        let mut bytes = first.size();
        let mut batch = Batch {
            more: Vec::new(),
            keep_ms: keep_ms(first),
            may_park: true,
            from: Some(from),
            is_ask,
        };

        for &(number, sent) in &queue[1..] {
            bytes += sent.size();
            reached!(BatchBytes, if bytes > step.sizes().batch_bytes);
            reached!(BatchLength, if batch.more.len() + 1 >= step.sizes().batch);
            if batch.is_ask || bytes > step.sizes().batch_bytes || batch.more.len() + 1 >= step.sizes().batch {
                break;
            }

            batch.more.push((number, sent.message.clone()));
            batch.is_ask = asks.contains(&number);
            batch.keep_ms = batch.keep_ms.max(keep_ms(sent));
        }

        Delivery {
            to: first.to.clone(),
            sender: self.record.outbox.sender,
            first: (number, first.message.clone()),
            batch,
        }
    }

    /// Gives the messages from this number on their times, unless they have them.
    pub(super) fn stamp_messages(&mut self, from: u64, step: &Step<'_>) {
        let has_rows = step.has_rows();
        let without_deadline = self
            .record
            .upkeep()
            .outbox
            .messages
            .range_mut(from..)
            .filter(|(_, sent)| sent.until_ms == 0);
        for (_, sent) in without_deadline {
            let keep_keys = kind_of(&sent.to, step).map_or(Duration::ZERO, |kind| kind.keep_keys);
            let kept = if has_rows { SENDER_KEPT_IN_ROWS } else { SENDER_KEPT.max(keep_keys) };
            sent.since_ms = step.now.wall_ms;
            sent.until_ms = step.expiry_ms().saturating_add(millis(kept / 2));
        }
    }

    /// Rule 32: a message that has not taken effect is retried or parked.
    fn delivery_stopped(&mut self, number: u64, stop: Stop, error: String, step: &mut Step<'_>) {
        if stop == Stop::Failed && self.ask_failed(number, &error, step) {
            return;
        }
        if stop == Stop::Failed && is_rejection(&error) {
            return self.park_rejected(number, error, step);
        }

        let has_many = !self.may_spill(step) && self.record.outbox.messages.len() > step.sizes().explained;
        reached!(Explained, if has_many);

        let is_explained = !has_many && self.has_room_for(&error, step);
        let wall_ms = step.now.wall_ms;
        let outbox = &mut self.record.change().outbox;
        let Some(sent) = outbox.messages.get_mut(&number) else { return };
        let age_ms = wall_ms.saturating_sub(sent.since_ms);
        let is_lasting = parking::refusal_parks(kind_of(&sent.to, step), sent.retry.attempts, age_ms);
        sent.retry = parking::next_attempt(sent.retry, wall_ms);

        match stop {
            Stop::Failing(wait_ms) => sent.retry.at_ms = wall_ms.saturating_add(wait_ms),
            Stop::Unanswered => {
                let hash = stable_hash(step.address.id.as_str().as_bytes()) ^ stable_hash(&number.to_le_bytes());
                sent.retry = parking::staggered(sent.retry, wall_ms, hash);
            }
            Stop::Failed | Stop::Refused => {}
        }

        sent.error = is_explained.then(|| error.clone());
        let to = sent.to.clone();
        let gives_up = stop == Stop::Failed || stop == Stop::Refused && is_lasting;
        if gives_up {
            self.park(number, error, stop == Stop::Failed, step);
        } else {
            step.note(Note::Undelivered(to, error));
        }
    }

    pub(super) fn has_room_for(&self, error: &str, step: &Step<'_>) -> bool {
        let fits = self.may_spill(step) || self.record.size() + error.len() <= Claimant::Explanation.limit(step);
        reached!(RoomForError, if !fits);
        fits
    }

    fn park(&mut self, number: u64, error: String, has_failed: bool, step: &mut Step<'_>) {
        let Some(sent) = self.record.outbox.messages.get(&number) else { return };
        step.note(Note::Parked(sent.to.clone(), error.clone()));

        // A full record needs parking most, so the message is parked even if its error does not fit.
        let error = match self.has_room_for(&error, step) {
            true => error,
            false => sent.error.clone().unwrap_or_default(),
        };
        self.give_ask_up(number, &error, true, step);
        self.record.change().outbox.park(number, error, has_failed);
        self.hold_deliveries();
    }

    /// Moves the parked messages that their sender's code has seen to rows.
    pub(super) fn move_parked_out(&mut self, step: &mut Step<'_>) {
        let reported: Vec<_> = self
            .record
            .upkeep()
            .outbox
            .parked
            .extract_if(.., |_, sent| sent.is_reported)
            .collect();

        for (number, sent) in reported {
            self.put(Entry::new(rows::parked_key(number), encode_value(&sent), None), step);
            self.record.upkeep().outbox.parked_rows += 1;
        }
    }

    /// The stored key of the row that may hold the parked message with this number.
    pub(super) fn parked_row(&self, number: u64) -> Option<bytes::Bytes> {
        let outbox = &self.record.outbox;
        let is_in_head = outbox.messages.contains_key(&number) || outbox.parked.contains_key(&number);
        self.record
            .rows
            .key(&rows::parked_key(number))
            .filter(|_| !is_in_head && outbox.parked_rows > 0)
    }

    /// The orders that drop a message or redeliver a parked one; none if there is no such message. A parked message
    /// moves back from its row for that.
    pub(super) fn unpark(&mut self, number: u64, redeliver: bool) -> Found<Vec<Order>> {
        if let Some(key) = self.parked_row(number) {
            match self.layers.get(&key).map(|row| row.map(|entry| decode_value(&entry.value))) {
                None => return Found::Unread,
                Some(None) => {}
                Some(Some(Err(refusal))) if redeliver => return Found::Unreadable(refusal),
                Some(Some(sent)) => {
                    self.layers.remove(key);
                    self.record.upkeep().outbox.parked_rows -= 1;
                    self.record.upkeep().outbox.parked.extend(sent.ok().map(|sent| (number, sent)));
                }
            }
        }

        let outbox = &self.record.outbox;
        Found::Known(match outbox.parked.get(&number) {
            Some(Sent { ask: Some(_), .. }) if redeliver => {
                let text = "that message is an ask, whose asker has had its result and may have undone it: drop it";
                return Found::Unreadable(Refusal::new(Why::BadMessage, text));
            }
            Some(Sent { to, message, .. }) if redeliver => {
                let send = Order::Send { kind: to.kind.clone(), id: to.id.clone(), message: message.clone() };
                vec![Order::DropMessage(number), send]
            }
            None if redeliver || !outbox.messages.contains_key(&number) => Vec::new(),
            _ => vec![Order::DropMessage(number)],
        })
    }
}
