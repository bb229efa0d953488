//! A child's record in memory: the stored record, with the changes that are not confirmed yet.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::Position;
use process_hub_typed::core::Time;
use smol_str::SmolStr;

use super::inbox::Taken;
use super::layers::Layers;
use super::spilling::Window;
use super::tracked::Tracked;
use super::{Call, Step};
use crate::index::Index;
use crate::machine::{Effect, Mishap, Note};
use crate::record::rows::{self, PREFIX};
use crate::record::{Backlog, ENTRY, Keys, LATEST, Order, Outcome, Record, Seen, State, digest, millis};
use crate::simulation::{Applied, CallName, Cause};
use crate::store::{Entry, Version};
use crate::wire::{CallKey, Refusal};

/// The pause after each turn that lengthens full queues.
const REST: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Draft {
    pub(super) record: Tracked,
    pub(super) layers: Layers,
    pub(super) window: Window,
    pub(super) taken: Taken,
    /// The length of the queues after the last turn, and the end of the pause if that turn has lengthened full queues.
    queued: u64,
    pub(super) rests_until: Option<Time>,
    /// The record's count of changes when a message was last parked, dropped, answered, or applied by its own sender.
    settled_at: u64,
    /// Whether a receipt has removed messages since the last write began. That does not count as a change.
    pub(super) has_acknowledged: bool,
    /// The record's count of changes when the activities were last advanced.
    pub(super) advanced_changes: u64,
    /// When the first of the activities is due to be advanced again.
    pub(super) advance_due_ms: u64,
    pub(super) loaded_ms: u64,
    pub(super) stored: Stored,
    /// Whether a read has shown that another node has written the record. The draft is discarded once the request for
    /// its head has ended.
    pub(super) is_stale: bool,
    /// The size of the record when it was last loaded or written.
    pub(super) head_bytes: usize,
    /// The bytes that turns have added since the last write began.
    pub(super) unwritten_bytes: usize,
    /// The bytes that turns have added to the write under way.
    pub(super) writing_bytes: usize,
    /// The nodes that have called last, the latest first.
    recent: VecDeque<u128>,
    /// The caller whose call has begun last.
    current: Option<u128>,
    /// The events that callbacks have published since the last write began. They are sent once they are stored.
    pub(super) events: Vec<Bytes>,
    /// The callback runs (turns) that were applied since the last write. Empty unless a simulation observes the child.
    pub(super) turns: Vec<Applied>,
}

/// Facts about the record as it is in the store, which a child needs in addition to its in-memory copy (the draft).
#[derive(Debug)]
pub(super) struct Stored {
    /// `None` if the store has no record.
    pub(super) version: Option<Version>,
    /// How many of the draft's changes the stored record includes.
    pub(super) changes: u64,
    pub(super) state: Option<State>,
    pub(super) index: Option<Arc<Index>>,
    /// The stored record includes the outgoing messages with numbers below this.
    pub(super) sent: u64,
    pub(super) due_ms: Option<u64>,
    pub(super) position: Position,
    pub(super) backlog: Backlog,
}

impl Stored {
    pub(super) fn of(record: &Record, version: Option<Version>, changes: u64, step: &Step<'_>) -> Self {
        let state = record.state.clone();
        let sent = record.outbox.next;
        let backlog = record.backlog();
        Self {
            version,
            changes,
            state,
            index: record.index.clone(),
            sent,
            due_ms: record.due_ms(step.lag_ms()),
            position: record.position(),
            backlog,
        }
    }

    /// Publishes this record's last events. Even an empty list lets subscribers detect that they have missed events.
    pub(super) fn publish(&self, events: Vec<Bytes>, step: &mut Step<'_>) {
        if self.position.number > 0 {
            let before = Position {
                number: self.position.number.saturating_sub(events.len() as u64),
                ..self.position
            };
            step.effects.push(Effect::Publish(step.address.clone(), before, events));
        }
    }
}

/// The effects of a callback.
#[derive(Default)]
pub(super) struct Turn {
    /// `None` leaves the state as it is.
    pub(super) state: Option<State>,
    pub(super) orders: Vec<Order>,
}

/// The result of looking for something that may be in a row.
pub(super) enum Found<T> {
    Known(T),
    /// The row must be read from the store first.
    Unread,
    Unreadable(Refusal),
}

impl Draft {
    pub(super) fn new(record: Record, version: Option<Version>, step: &Step<'_>) -> Self {
        let mut draft = Self {
            stored: Stored::of(&record, version, 0, step),
            head_bytes: record.size(),
            queued: record.queued(),
            record: Tracked::new(record),
            layers: Layers::default(),
            window: Window::default(),
            taken: Taken::default(),
            rests_until: None,
            settled_at: 0,
            advanced_changes: 0,
            advance_due_ms: 0,
            loaded_ms: step.now.wall_ms,
            has_acknowledged: false,
            is_stale: false,
            unwritten_bytes: 0,
            writing_bytes: 0,
            recent: VecDeque::new(),
            current: None,
            events: Vec::new(),
            turns: Vec::new(),
        };

        draft.stamp_messages(0, step);
        draft.mark_asks();
        draft
    }

    pub(super) fn is_stored(&self) -> bool {
        self.record.changes() == self.stored.changes
    }

    /// Rules 33 and 65: a receiver takes a message as the sender's word that all earlier ones are settled, and then
    /// forgets their replies. So no delivery begins until the changes so far are stored.
    pub(super) fn hold_deliveries(&mut self) {
        self.settled_at = self.record.changes();
    }

    pub(super) fn may_deliver(&self) -> bool {
        self.stored.changes >= self.settled_at
    }

    pub(super) fn bytes(&self) -> usize {
        self.head_bytes + self.window.bytes + self.pending_bytes() + self.layers.cache_bytes()
    }

    /// The size of the changes that stay in memory until the store has answered a write or a read.
    fn pending_bytes(&self) -> usize {
        self.unwritten_bytes + self.writing_bytes + self.layers.landed_bytes()
    }

    /// Whether another call may run. Rule 39: while the store fails or lags, a child stops adding changes.
    pub(super) fn may_run(&self, step: &Step<'_>) -> bool {
        let pending = self.pending_bytes() + self.window.changed_bytes;
        let has_room = pending == 0 || pending < step.sizes().unwritten && !step.is_over_budget;
        reached!(Unwritten, if !has_room);
        !self.is_stale && self.rests_until.is_none() && has_room
    }

    /// The stored key of the row that may hold a call's key, if the head does not.
    pub(super) fn key_row(&self, key: &CallKey, step: &Step<'_>) -> Option<Bytes> {
        let has_rows = self.record.rows.keys_until_ms > step.expiry_ms();
        if !has_rows || self.record.keys.find(key).is_some() {
            return None;
        }

        self.record.rows.key(&rows::call_key(key))
    }

    /// Looks up the key of a call that is about to run. Rule 28: it may be in a row. A caller that has a new call moves
    /// back into the head.
    pub(super) fn find_key(&mut self, key: &CallKey, step: &Step<'_>) -> Found<Seen> {
        if let Some(stored) = self.key_row(key, step) {
            let Some(row) = self.layers.get(&stored) else { return Found::Unread };
            if let Some(Entry { value, expires_ms, .. }) = row.cloned() {
                if expires_ms > Some(step.expiry_ms()) {
                    let mut alone = Keys::default();
                    match alone.move_in(&stored[PREFIX..], &value).map(|()| alone.find(key)) {
                        Ok(Some(seen @ (Seen::Done(..) | Seen::Abandoned))) => return Found::Known(seen),
                        Ok(_) => self.record.upkeep().keys.append(alone),
                        Err(refusal) => return Found::Unreadable(refusal),
                    }
                }
                self.layers.remove(stored);
            }
        }

        let seen = self.record.keys.find(key).unwrap_or(Seen::New);
        if seen == Seen::New {
            self.record.upkeep().keys.raise_floor(key);
        }

        if let CallKey::Numbered { caller, is_send, .. } = key {
            self.current = Some(*caller);
            if !is_send && self.recent.front() != Some(caller) {
                self.recent.retain(|recent| recent != caller);
                reached!(Callers, if self.recent.len() >= step.sizes().callers);
                self.recent.truncate(step.sizes().callers - 1);
                self.recent.push_front(*caller);
            }
        }

        Found::Known(seen)
    }

    /// Rule 27: moves keys to rows, if the head has more than `room` bytes of them besides those of recent callers.
    /// With no room, these move too. Rule 29: the caller whose call may be running stays, since its entry is about to
    /// change.
    pub(super) fn move_keys_out(&mut self, room: usize, step: &mut Step<'_>) {
        if !step.has_rows() {
            return;
        }

        let must_stay = |caller: &u128| self.current == Some(*caller) || room > 0 && self.recent.contains(caller);
        for entry in self.record.upkeep().keys.move_out(room, must_stay) {
            let until_ms = &mut self.record.upkeep().rows.keys_until_ms;
            *until_ms = entry.expires_ms.unwrap_or(0).max(*until_ms);
            self.put(entry, step);
        }
    }

    /// Puts a row, whose key is still its name.
    pub(super) fn put(&mut self, entry: Entry, step: &mut Step<'_>) {
        let key = self
            .record
            .upkeep()
            .rows
            .key_to_put(&entry.key, step.now.wall_ms, || step.random());
        let expires_ms = entry.expires_ms.map(|at_ms| at_ms.min(LATEST));
        if let Some(at_ms) = expires_ms {
            self.record.upkeep().rows.clean_by(step.clean_time_ms(at_ms));
        }
        self.layers.put(Entry::new(key, entry.value, expires_ms));
    }

    /// Applies the effects of a call's callback. Rule 3: the call's key and outcome go into the same write as its
    /// effects.
    pub(super) fn apply_call(
        &mut self,
        call: &Call,
        key: &CallKey,
        turn: Turn,
        outcome: &Outcome,
        step: &mut Step<'_>,
    ) {
        let cause = || match call.sender() {
            Some(_) => Cause::Send(CallName::of(key), call.message()),
            None => Cause::Call(CallName::of(key), call.message()),
        };

        if let Some(number) = self.own_message(key, outcome) {
            self.record.change().outbox.messages.remove(&number);
            self.hold_deliveries();
        }

        let origin = call.origin.as_deref().copied();
        let identity = matches!(key, CallKey::Named(_)).then(|| (digest(&call.message()), origin));
        self.record
            .change()
            .keys
            .insert(key, outcome.clone(), identity, call.expires_ms(step));
        self.unwritten_bytes += ENTRY + outcome.size();
        self.apply(turn, cause, outcome.reply(), step);
    }

    /// The number of the message that the child has sent to itself, if this call applies it. Its room is free at once,
    /// unless it is an ask, whose reply must return first.
    pub(super) fn own_message(&self, key: &CallKey, outcome: &Outcome) -> Option<u64> {
        match (key, outcome) {
            (&CallKey::Numbered { caller, number, is_send: true, .. }, Outcome::Reply(reply)) => {
                (caller == self.record.outbox.sender && reply.is_empty()).then_some(number)
            }
            _ => None,
        }
    }

    /// Applies the effects of an alarm's callback. Rule 17: the alarm is removed first, so that the callback can set it
    /// again.
    pub(super) fn apply_alarm(&mut self, name: &SmolStr, mut turn: Turn, step: &mut Step<'_>) {
        // An alarm that keeps setting itself for a past time would starve all later work.
        for order in &mut turn.orders {
            if let Order::SetAlarm { at_ms, .. } = order {
                *at_ms = step.now.wall_ms.max(*at_ms);
            }
        }

        self.record.change().alarms.remove(name);
        self.apply(turn, || Cause::Alarm(name.clone()), Some(Bytes::new()), step);
    }

    /// Applies a turn, and shows the turn to the audit and the observer.
    pub(super) fn apply(
        &mut self,
        mut turn: Turn,
        cause: impl FnOnce() -> Cause,
        reply: Option<Bytes>,
        step: &mut Step<'_>,
    ) {
        self.complete_orders(&mut turn.orders, step);
        let bytes = |record: &Record| record.state.as_ref().map(|state| state.bytes.clone());
        let is_observed = step.shared.config.is_observed;
        let is_audited = step.shared.config.is_audited();
        let observed = (is_observed || is_audited).then(|| (bytes(&self.record), turn.orders.clone()));
        self.apply_turn(turn, step);
        self.throttle(step);

        if let Some((before, orders)) = observed {
            let kept_until_ms = step.key_expiry_ms().saturating_sub(step.keys_early_ms());
            let turn = Applied { cause: cause(), before, after: bytes(&self.record), orders, reply, kept_until_ms };
            if is_audited {
                step.turns.push(turn.clone());
            }
            if is_observed {
                self.turns.push(turn);
            }
        }
    }

    /// Drops the orders that a deletion makes void, and adds the event of a deletion.
    fn complete_orders(&self, orders: &mut Vec<Order>, step: &Step<'_>) {
        if orders.contains(&Order::Delete) {
            orders.retain(|order| {
                !matches!(order, Order::Row { .. } | Order::Log { .. } | Order::Index(_) | Order::Layout(..))
            });
            let publishes = orders.iter().any(|order| matches!(order, Order::Publish { .. }));
            // The subscribers' copies of the state are now wrong, so they get a gap.
            if self.record.state.is_some() && self.record.published.is_some() || publishes {
                orders.push(Order::Publish { event: Bytes::new(), kept_until_ms: step.key_expiry_ms() });
            }
        }
    }

    fn apply_turn(&mut self, Turn { state, orders }: Turn, step: &mut Step<'_>) {
        let deletes = orders.contains(&Order::Delete);
        let next = self.record.outbox.next;
        let erases = || orders.iter().any(|order| matches!(order, Order::EraseKeys(_)));
        let ends_events = deletes && (erases() || !step.kind().keep_events.is_zero());
        let record = self.record.change();

        // Rules 71 and 72: an index ends with the state that it was derived from, even if the turn brings no other.
        if deletes || state.is_some() {
            record.index = None;
        }

        if let Some(state) = state {
            self.unwritten_bytes += state.bytes.len().saturating_sub(record.state_size());
            record.state = Some(state);
        }
        for order in orders {
            self.apply_order(order, step);
        }

        if ends_events {
            let last = self.record.position();
            self.record.change().rows.end_events(last, step.now.wall_ms);
        }
        if self.record.outbox.next > next {
            self.stamp_messages(next, step);
        }
    }

    /// Begins a rest if the last turn has lengthened full queues.
    fn throttle(&mut self, step: &Step<'_>) {
        let earlier = std::mem::replace(&mut self.queued, self.record.queued());
        if self.queued > earlier.max(step.sizes().queued) {
            reached!(Rest);
            self.rests_until = Some(step.now.time + REST);
        }
    }

    /// Rule 61: a deletion ends all requests. Their results would revive the child, or reach its successor.
    fn abandon_requests(&mut self, step: &mut Step<'_>) {
        self.forget_spilled(step);
        for pending in std::mem::take(&mut self.record.change().pending).into_values() {
            self.hold_deliveries();
            if let Some(key) = pending.key() {
                step.note(Note::Request(pending.name.clone(), Mishap::Abandoned, format!("its key is `{key}`")));
            }
        }
    }

    fn apply_order(&mut self, mut order: Order, step: &mut Step<'_>) {
        if let Order::Publish { kept_until_ms, .. } = &mut order {
            // The turn has only the node's clock, which may be behind the store's.
            let keep = step.kind().keep_keys.max(step.kind().keep_events);
            *kept_until_ms = step.kept_until_ms(millis(keep)).max(*kept_until_ms);
        }

        self.unwritten_bytes += order.size();
        if self.record.spilled.is_some() {
            self.count_rows(&order);
        }
        if order == Order::Delete {
            self.abandon_requests(step);
        }

        self.record.change().apply(order.clone(), step.now.wall_ms, || step.random());
        match order {
            Order::Publish { event, .. } => {
                let keep_ms = millis(step.kind().keep_events);
                if keep_ms > 0 && step.has_rows() {
                    let expires_ms = Some(step.kept_until_ms(keep_ms));
                    self.put(Entry::new(rows::event_key(self.record.position()), event.clone(), expires_ms), step);
                }
                self.events.push(event);
            }
            Order::Row { key, value } => {
                self.unwritten_bytes += ENTRY + key.len() + value.as_ref().map_or(0, Bytes::len);
                match value {
                    Some(value) => self.put(Entry::new(key, value, None), step),
                    None => {
                        if let Some(key) = self.record.rows.key(&key) {
                            self.layers.remove(key);
                        }
                    }
                }
            }
            Order::DropMessage(number) => {
                self.give_ask_up(number, "an operator has dropped its message", true, step);
                self.hold_deliveries();
            }
            Order::EraseKeys(names) => self.erase_key_rows(names, step),
            Order::Dismiss { .. } => self.hold_deliveries(),
            Order::Delete | Order::Send { .. } | Order::SetAlarm { .. } | Order::CancelAlarm(_) | Order::Index(_) => {}
            Order::Request(..) | Order::Cancel(_) | Order::Log { .. } | Order::Layout(..) | Order::Retry(_) => {}
        }
    }
}
