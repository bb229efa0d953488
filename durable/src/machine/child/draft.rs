//! A child's record in memory: the stored record, with the changes that are not confirmed yet.

use bytes::Bytes;
use process_hub::layer::Position;
use smol_str::SmolStr;

use super::Step;
use crate::machine::Effect;
use crate::record::{ENTRY, MAX_RECORD, Order, Outcome, Record, State, millis};
use crate::simulation::{Applied, CallName, Cause};
use crate::store::Version;
use crate::wire::{CallKey, Refusal, Why};

#[derive(Debug)]
pub(super) struct Draft {
    pub(super) record: Record,
    /// How often `record` has changed since it was loaded.
    pub(super) changes: u64,
    pub(super) stored: Stored,
    /// The size of the record when it was last loaded or written.
    pub(super) bytes: usize,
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
    /// The stored record includes the outgoing messages with numbers below this.
    pub(super) sent: u64,
    pub(super) due_ms: Option<u64>,
    pub(super) position: Position,
}

impl Stored {
    pub(super) fn of(record: &Record, version: Option<Version>, changes: u64) -> Self {
        let (state, sent) = (record.state.clone(), record.outbox.next);
        Self { version, changes, state, sent, due_ms: record.due_ms(), position: record.position() }
    }

    /// Publishes this record's last events. Even an empty list lets subscribers detect that they have missed events.
    pub(super) fn publish(&self, events: Vec<Bytes>, step: &mut Step<'_>) {
        if self.position.number > 0 {
            let before = Position { number: self.position.number.saturating_sub(events.len() as u64), ..self.position };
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

/// Why the effects of a callback (a turn) do not fit into the record.
pub(super) enum TooLarge {
    /// The turn itself is too large.
    Turn(String),
    /// The record's keys and unsent messages leave too little room for the turn.
    Record(Refusal),
}

impl Draft {
    pub(super) fn new(record: Record, version: Option<Version>) -> Self {
        let (stored, bytes) = (Stored::of(&record, version, 0), record.size());
        Self { stored, bytes, record, changes: 0, events: Vec::new(), turns: Vec::new() }
    }

    pub(super) fn is_stored(&self) -> bool {
        self.changes == self.stored.changes
    }

    /// Checks that the record has room for a callback's effects (`turn`), and for `extra` bytes that hold the call's
    /// key and outcome.
    pub(super) fn check_room(&mut self, turn: &Turn, extra: usize, step: &Step<'_>) -> Result<(), TooLarge> {
        let record = &mut self.record;
        let deletes = turn.orders.contains(&Order::Delete);
        let state = turn.state.as_ref().map_or(record.state_size(), |state| state.bytes.len());
        let lasting = if deletes { 0 } else { state + record.alarms_size() };
        let own = lasting + turn.orders.iter().map(Order::size).sum::<usize>() + extra + 4 * ENTRY;
        if own > MAX_RECORD {
            return Err(TooLarge::Turn(format!(
                "its record would have {own} bytes, and the limit is {MAX_RECORD}: keep less in the state"
            )));
        }
        let others = |record: &Record| record.size() - record.state_size() - record.alarms_size() - 2 * ENTRY;
        if own + others(record) <= MAX_RECORD {
            return Ok(());
        }
        record.keys.expire(step.now.wall_ms);
        let taken = others(record);
        if own + taken <= MAX_RECORD {
            Ok(())
        } else if own + taken - record.keys.awaited_size() <= MAX_RECORD {
            Err(TooLarge::Record(Refusal::new(
                Why::Overloaded,
                "too many of its replies are under way: send fewer calls at once",
            )))
        } else {
            let text = format!(
                "its keys and unsent messages take {taken} of the record's {MAX_RECORD} bytes: wait until they expire, or \
                 lower `KEEP_KEYS`"
            );
            Err(TooLarge::Record(Refusal::new(Why::Full, text)))
        }
    }

    /// Applies the effects of a call's callback. Rule 3: the call's key and outcome go into the same write as its
    /// effects.
    pub(super) fn apply_call(
        &mut self,
        key: &CallKey,
        message: &Bytes,
        turn: Turn,
        outcome: &Outcome,
        step: &mut Step<'_>,
    ) {
        let cause = || match key {
            CallKey::Numbered { is_send: true, .. } => Cause::Send(CallName::of(key), message.clone()),
            _ => Cause::Call(CallName::of(key), message.clone()),
        };
        self.record.keys.insert(key, outcome.clone(), key_expiry(step));
        self.apply(turn, cause, outcome.reply(), step);
    }

    /// Applies the effects of an alarm's callback. Rule 17: the alarm is removed first, so that the callback can set it
    /// again.
    pub(super) fn apply_alarm(&mut self, name: &SmolStr, turn: Turn, step: &mut Step<'_>) {
        self.record.alarms.remove(name);
        self.apply(turn, || Cause::Alarm(name.clone()), Some(Bytes::new()), step);
        if sabotaged!(step, DropAlarmAfterRun) {
            self.record.alarms.remove(name);
        }
    }

    fn apply(&mut self, turn: Turn, cause: impl FnOnce() -> Cause, reply: Option<Bytes>, step: &mut Step<'_>) {
        let bytes = |record: &Record| record.state.as_ref().map(|state| state.bytes.clone());
        let observed = step.shared.config.is_observed.then(|| (bytes(&self.record), turn.orders.clone()));
        if turn.state.is_some() {
            self.record.state = turn.state;
        }
        for order in turn.orders {
            if let Order::Publish { event, .. } = &order {
                self.events.push(event.clone());
            }
            self.record.apply(order, step.now.wall_ms, || step.random());
        }
        self.changes += 1;
        if let Some((before, orders)) = observed {
            self.turns.push(Applied {
                cause: cause(),
                before,
                after: bytes(&self.record),
                orders,
                reply,
                kept_until_ms: key_expiry(step),
            });
        }
    }
}

fn key_expiry(step: &Step<'_>) -> u64 {
    step.now.wall_ms.saturating_add(millis(step.shared.config.kinds[step.address.kind].keep_keys))
}
