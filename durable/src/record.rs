//! A child's record: its state, alarms, keys and unsent messages, and their stored form.
//!
//! Format 1 is `PHD`, the byte 1, the [`Record`] in bincode's standard configuration, and the XXH3 hash of all that in
//! eight bytes, little-endian. Format 2 has [`Published`] after the record, and is written only for a child that has
//! published events. Any change to these types needs a new format.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub::ChildId;
use process_hub::core::hashing::stable_hash;
use process_hub::layer::Position;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::store::Row;
use crate::wire::{CallKey, Refusal, Why};

const MAGIC: &[u8; 3] = b"PHD";
const FORMAT: u8 = 2;

/// The largest record that a callback may produce, in bytes as counted by [`Record::size`], which overestimates.
pub(crate) const MAX_RECORD: usize = 1 << 20;
/// An upper bound on the bytes that one entry of a record (such as an alarm, key or message) takes, not counting its
/// names and payload.
pub(crate) const ENTRY: usize = 48;
/// The latest time that can be stored, because SQL integers are signed.
const LATEST: u64 = i64::MAX as u64;

const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(3_600);

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// `None` if the child has no state, as in the record that remains after a deletion (a tombstone).
    pub(crate) state: Option<State>,
    pub(crate) alarms: BTreeMap<SmolStr, Schedule>,
    pub(crate) keys: Keys,
    pub(crate) outbox: Outbox,
    #[serde(skip)]
    pub(crate) published: Option<Published>,
}

/// The numbering of a child's events. The events themselves are not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Published {
    /// Random and never 0, so that subscribers can tell this record from an earlier one of the same child.
    epoch: u64,
    count: u64,
    /// A deleted child's record is kept until this time, so that subscribers can learn of its last events even if they
    /// were published together with the deletion.
    expires_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) version: u32,
    pub(crate) bytes: Bytes,
}

/// When to try something next, and how often it was tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) at_ms: u64,
    pub(crate) attempts: u32,
}

impl Schedule {
    /// Counts an attempt, and schedules the next one in case it fails.
    pub(crate) fn postpone(&mut self, wall_ms: u64) {
        let wait = FIRST_RETRY.saturating_mul(1 << self.attempts.min(16)).min(LONGEST_RETRY);
        *self = Self { at_ms: wall_ms.saturating_add(millis(wait)), attempts: self.attempts.saturating_add(1) };
    }
}

/// The outcome of a call, which its repeats get too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Reply(Bytes),
    Failed(String),
}

impl Outcome {
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Reply(bytes) => bytes.len(),
            Self::Failed(text) => text.len(),
        }
    }
}

/// The calls that have taken effect and may still be repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keys {
    callers: BTreeMap<u128, Caller>,
    named: BTreeMap<SmolStr, Named>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Caller {
    expires_ms: u64,
    floor: u64,
    outcomes: BTreeMap<u64, Outcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Named {
    expires_ms: u64,
    outcome: Outcome,
}

/// The result of looking up a call's key.
pub(crate) enum Seen<'a> {
    New,
    Done(&'a Outcome),
    /// The caller no longer awaits this call, and its outcome, if any, was dropped. The call must not run.
    Abandoned,
}

impl Keys {
    pub(crate) fn find(&self, key: &CallKey) -> Seen<'_> {
        let outcome = match key {
            CallKey::Named(name) => self.named.get(name).map(|named| &named.outcome),
            CallKey::Numbered { caller, number, .. } => match self.callers.get(caller) {
                Some(caller) if *number < caller.floor => return Seen::Abandoned,
                caller => caller.and_then(|caller| caller.outcomes.get(number)),
            },
        };
        outcome.map_or(Seen::New, Seen::Done)
    }

    /// Drops the outcomes that the caller of `key` no longer awaits.
    pub(crate) fn raise_floor(&mut self, key: &CallKey) {
        if let CallKey::Numbered { caller, floor, .. } = key
            && let Some(caller) = self.callers.get_mut(caller).filter(|caller| caller.floor < *floor)
        {
            caller.floor = *floor;
            caller.outcomes = caller.outcomes.split_off(floor);
        }
    }

    pub(crate) fn insert(&mut self, key: &CallKey, outcome: Outcome, expires_ms: u64) {
        match key {
            CallKey::Named(name) => drop(self.named.insert(name.clone(), Named { expires_ms, outcome })),
            CallKey::Numbered { caller, number, floor, .. } => {
                let caller =
                    self.callers.entry(*caller).or_insert_with(|| Caller { floor: *floor, ..Caller::default() });
                caller.expires_ms = caller.expires_ms.max(expires_ms);
                caller.outcomes.insert(*number, outcome);
            }
        }
    }

    pub(crate) fn expire(&mut self, wall_ms: u64) {
        self.callers.retain(|_, caller| caller.expires_ms > wall_ms);
        self.named.retain(|_, named| named.expires_ms > wall_ms);
    }

    fn last_expiry(&self) -> Option<u64> {
        self.callers
            .values()
            .map(|caller| caller.expires_ms)
            .chain(self.named.values().map(|named| named.expires_ms))
            .max()
    }

    /// The bytes that are free again once the callers have received their replies.
    pub(crate) fn awaited_size(&self) -> usize {
        let outcomes = self.callers.values().flat_map(|caller| caller.outcomes.values().skip(1));
        outcomes.map(|outcome| ENTRY + outcome.size()).sum()
    }

    fn size(&self) -> usize {
        let outcomes = self.callers.values().flat_map(|caller| caller.outcomes.values());
        let named = self.named.iter().map(|(name, named)| ENTRY + name.len() + named.outcome.size());
        self.callers.len() * ENTRY + outcomes.map(|outcome| ENTRY + outcome.size()).chain(named).sum::<usize>()
    }
}

/// The messages that a child has sent and their receivers have not answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outbox {
    /// The child's id as a caller. It is random, so that a child whose record was removed reuses no key.
    pub(crate) sender: u128,
    /// The number of the next message.
    pub(crate) next: u64,
    pub(crate) resend: Schedule,
    pub(crate) messages: BTreeMap<u64, Unsent>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unsent {
    pub(crate) to: Receiver,
    pub(crate) message: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Receiver {
    pub(crate) kind: SmolStr,
    pub(crate) id: ChildId,
}

/// A change, other than to the state, that a callback has requested.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "only the unstable module `simulation` exports it")]
pub enum Order {
    SetAlarm { name: SmolStr, at_ms: u64 },
    CancelAlarm(SmolStr),
    Send { kind: SmolStr, id: ChildId, message: Bytes },
    Delete,
    Publish { event: Bytes, kept_until_ms: u64 },
}

impl Order {
    /// By how many bytes the order may enlarge a record.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::SetAlarm { name, .. } => ENTRY + name.len(),
            Self::Send { kind, id, message } => ENTRY + kind.len() + id.as_str().len() + message.len(),
            Self::Publish { event, .. } => ENTRY + event.len(),
            Self::CancelAlarm(_) | Self::Delete => 0,
        }
    }
}

impl Record {
    pub(crate) fn state_size(&self) -> usize {
        self.state.as_ref().map_or(0, |state| state.bytes.len())
    }

    pub(crate) fn alarms_size(&self) -> usize {
        self.alarms.keys().map(|name| ENTRY + name.len()).sum()
    }

    /// An upper bound of the stored size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let unsent = |it: &Unsent| ENTRY + it.to.kind.len() + it.to.id.as_str().len() + it.message.len();
        let outbox: usize = self.outbox.messages.values().map(unsent).sum();
        let published = self.published.map_or(0, |_| ENTRY);
        2 * ENTRY + self.state_size() + self.alarms_size() + self.keys.size() + outbox + published
    }

    /// The child's position in its sequence of events: the epoch, and how many events it has published.
    pub(crate) fn position(&self) -> Position {
        self.published.map_or_else(Position::default, |it| Position { epoch: it.epoch, number: it.count })
    }

    /// Forgets the event numbering of a deleted child once it has expired.
    pub(crate) fn expire_published(&mut self, wall_ms: u64) {
        self.published.take_if(|published| self.state.is_none() && published.expires_ms <= wall_ms);
    }

    /// Applies a change that a callback has requested. `random` is called if the child needs a new sender id for its
    /// messages, or a new epoch for its events.
    pub(crate) fn apply(&mut self, order: Order, wall_ms: u64, random: impl FnOnce() -> u128) {
        match order {
            Order::SetAlarm { name, at_ms } => drop(self.alarms.insert(name, Schedule { at_ms, attempts: 0 })),
            Order::CancelAlarm(name) => drop(self.alarms.remove(&name)),
            Order::Delete => (self.state, self.alarms) = (None, BTreeMap::new()),
            Order::Publish { kept_until_ms, .. } => {
                let first = || Published { epoch: (random() as u64).max(1), count: 0, expires_ms: 0 };
                let published = self.published.get_or_insert_with(first);
                published.count = published.count.saturating_add(1);
                published.expires_ms = published.expires_ms.max(kept_until_ms);
            }
            Order::Send { kind, id, message } => {
                let outbox = &mut self.outbox;
                if outbox.next == 0 {
                    outbox.sender = random();
                }
                // A new message must not inherit the back-off of one whose receiver is broken.
                outbox.resend = Schedule::default();
                outbox.resend.postpone(wall_ms);
                outbox.messages.insert(outbox.next, Unsent { to: Receiver { kind, id }, message });
                outbox.next = outbox.next.saturating_add(1);
            }
        }
    }

    /// When the child must wake next: for an alarm, to send a message again, or to remove its record after a deletion.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let resend = (!self.outbox.messages.is_empty()).then_some(self.outbox.resend.at_ms);
        let work = self.alarms.values().map(|alarm| alarm.at_ms).chain(resend).min();
        let expiry = || self.keys.last_expiry().max(self.published.map(|published| published.expires_ms));
        work.or_else(|| self.state.is_none().then(expiry).flatten()).map(|at| at.min(LATEST))
    }

    /// The record as a store takes it. `None` if it holds nothing, and can be removed.
    pub(crate) fn row(&self) -> Option<Row> {
        let due_ms = self.due_ms();
        (self.state.is_some() || due_ms.is_some()).then(|| Row {
            body: self.encode(),
            due_ms,
            is_deleted: self.state.is_none(),
        })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.size());
        bytes.extend(MAGIC);
        bytes.push(if self.published.is_some() { 2 } else { 1 });
        // The results can be ignored: these types always encode, and writing to a `Vec` cannot fail.
        let _ = bincode::serde::encode_into_std_write(self, &mut bytes, bincode::config::standard());
        if let Some(published) = self.published {
            let _ = bincode::serde::encode_into_std_write(published, &mut bytes, bincode::config::standard());
        }
        bytes.extend(stable_hash(&bytes).to_le_bytes());
        bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        let damaged = |problem: &str| {
            let text = format!("its record {problem}: import it from an export, or delete the child");
            Refusal::new(Why::Unreadable, text)
        };
        let Some([format, ..]) = bytes.strip_prefix(MAGIC) else { return Err(damaged("is not one of ProcessHub")) };
        if *format > FORMAT {
            let text = format!("its record has format {format}, and this release reads {FORMAT}: upgrade this node");
            return Err(Refusal::new(Why::Newer, text));
        }
        if bytes.len() > 2 * MAX_RECORD {
            return Err(damaged(&format!("has {} bytes, and the limit is {MAX_RECORD}", bytes.len())));
        }
        let intact =
            bytes.split_last_chunk().filter(|(hashed, hash)| stable_hash(hashed) == u64::from_le_bytes(**hash));
        let body = intact.and_then(|(hashed, _)| hashed.get(MAGIC.len() + 1..)).ok_or_else(|| damaged("is damaged"))?;
        // The limit is well above `MAX_RECORD`, because bincode counts numbers by their size in memory, not their
        // encoded size.
        let config = bincode::config::standard().with_limit::<{ 32 * MAX_RECORD }>();
        let decoded = match format {
            2 => bincode::serde::decode_from_slice(body, config)
                .map(|((record, published), read)| (Self { published: Some(published), ..record }, read)),
            _ => bincode::serde::decode_from_slice(body, config),
        };
        match decoded {
            Ok((record, read)) if read == body.len() => Ok(record),
            _ => Err(damaged("is malformed")),
        }
    }

    pub(crate) fn info(&self) -> RecordInfo {
        let alarm = |(name, it): (&SmolStr, &Schedule)| AlarmInfo {
            name: name.to_string(),
            at_ms: it.at_ms,
            attempts: it.attempts,
        };
        RecordInfo {
            state_version: self.state.as_ref().map(|state| state.version),
            alarms: self.alarms.iter().map(alarm).collect(),
            keys: self.keys.callers.len() + self.keys.named.len(),
            unsent: self.outbox.messages.len(),
            bytes: self.size(),
        }
    }
}

/// A summary of a child's record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordInfo {
    /// The version of its state. `None` if the child was deleted.
    pub state_version: Option<u32>,
    /// Its alarms, by name.
    pub alarms: Vec<AlarmInfo>,
    /// How many callers and `call_once` keys the record remembers, in order to recognise repeated calls.
    pub keys: usize,
    /// How many of its messages to other children are unanswered.
    pub unsent: usize,
    /// Its size, as it counts towards the limit of 1 MiB.
    pub bytes: usize,
}

/// An alarm of a child.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AlarmInfo {
    /// Its name.
    pub name: String,
    /// When it fires next, in milliseconds since 1970.
    pub at_ms: u64,
    /// How often it has fired without success.
    pub attempts: u32,
}

#[cfg(test)]
mod tests;
