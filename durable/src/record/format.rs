//! The stored forms of a record: `PHD`, the format's number in one byte, the body, and the XXH3 hash of all that in
//! eight bytes, little-endian.
//!
//! | format | body | written for a child that |
//! |---|---|---|
//! | 1 | [`Plain`] in bincode's standard configuration | needs no more |
//! | 2 | the same, then [`Published`] | has published events |
//! | 3 | [`Record`] in the value encoding of `docs/internals/values.md`: MessagePack, with the names of fields | has rows, an index, requests, parked or unsent messages, or named keys |
//!
//! Format 3 grows by fields that are omitted while they have their defaults. A release refuses a record with a field
//! that it does not know, so it never erases one. Rows of the system area are encoded like the body of format 3.

use std::collections::BTreeMap;

use bytes::Bytes;
use driver::core::hashing::stable_hash;
use driver::layer;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use smol_str::SmolStr;

use super::keys::{Caller, Named};
use super::{
    Keys, MAX_ENCODED, MAX_RECORD, Outbox, Outcome, Published, Receiver, Record, Schedule, Sent, State, is_default,
};
use crate::wire::{Refusal, Why};

const MAGIC: &[u8; 3] = b"PHD";
const FORMAT: u8 = 3;

/// The body of format 1: state, alarms, keys and outbox. These types must never change.
type Plain = (Option<State>, BTreeMap<SmolStr, Schedule>, PlainKeys, PlainOutbox);
/// Each caller's expiry, floor and outcomes, and each named key's expiry and outcome.
type PlainKeys = (BTreeMap<u128, (u64, u64, BTreeMap<u64, Outcome>)>, BTreeMap<SmolStr, (u64, Outcome)>);
/// The sender's id, its next number, its next resend, and its unsent messages.
type PlainOutbox = (u128, u64, Schedule, BTreeMap<u64, (Receiver, Bytes)>);

/// Serializes a map with each value converted.
struct Converted<'a, K, V, T>(&'a BTreeMap<K, V>, fn(&'a V) -> T);

impl<K: Serialize, V, T: Serialize> Serialize for Converted<'_, K, V, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, self.1(value))))
    }
}

fn damaged(problem: &str) -> Refusal {
    Refusal::new(Why::Unreadable, format!("its record {problem}: import it from an export, or delete the child"))
}

/// Encodes a part of a record. That cannot fail for these types.
pub(crate) fn encode_value(value: &impl Serialize) -> Bytes {
    layer::encode(value, usize::MAX).unwrap_or_default()
}

pub(crate) fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    layer::decode(bytes).map_err(|error| match error.to_string() {
        text if text.contains("unknown field") => {
            Refusal::new(Why::Newer, "a later release has written its record: upgrade this node")
        }
        _ => damaged("is malformed"),
    })
}

impl Record {
    /// Whether only format 3 can hold the record.
    pub(crate) fn is_extended(&self) -> bool {
        !is_default(&self.rows)
            || self.outbox.parked_len() > 0
            || self.is_importing
            || self.spilled.is_some()
            || self.index.is_some()
            || !self.pending.is_empty()
    }

    /// Encodes the record in the lowest format that holds it. Without `may_extend`, digests and the schedules of
    /// messages are dropped rather than written in format 3.
    pub(crate) fn encode(&self, may_extend: bool) -> Bytes {
        let mut bytes = Vec::with_capacity(self.size());
        bytes.extend(MAGIC);
        if self.is_extended() || may_extend && (self.keys.has_details() || !self.outbox.messages.is_empty()) {
            bytes.push(3);
            bytes.extend_from_slice(&encode_value(self));
        } else {
            bytes.push(if self.published.is_some() { 2 } else { 1 });
            self.encode_plain(&mut bytes);
        }

        bytes.extend(stable_hash(&bytes).to_le_bytes());
        bytes.into()
    }

    fn encode_plain(&self, bytes: &mut Vec<u8>) {
        let Outbox { sender, next, resend, messages, .. } = &self.outbox;
        let callers = Converted(&self.keys.callers, |it| (it.expires_ms, it.floor, &it.outcomes));
        let named = Converted(&self.keys.named, |it| (it.expires_ms, &it.outcome));
        let outbox = (sender, next, resend, Converted(messages, |it| (&it.to, &it.message)));
        let plain = (&self.state, &self.alarms, (callers, named), outbox);
        let config = bincode::config::standard();
        // The results can be ignored: these types always encode, and writing to a `Vec` cannot fail.
        let _ = bincode::serde::encode_into_std_write(plain, bytes, config);

        if let Some(published) = self.published {
            let _ = bincode::serde::encode_into_std_write(published, bytes, config);
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        let Some([format, ..]) = bytes.strip_prefix(MAGIC) else { return Err(damaged("is not one of ProcessHub")) };
        if *format > FORMAT {
            let text = format!("its record has format {format}, and this release reads {FORMAT}: upgrade this node");
            return Err(Refusal::new(Why::Newer, text));
        }

        // Formats 1 and 2 have no names of fields.
        let limit = if *format == 3 { MAX_ENCODED } else { 2 * MAX_RECORD };
        if bytes.len() > limit {
            return Err(damaged(&format!("has {} bytes, and the limit is {limit}", bytes.len())));
        }

        let intact = bytes
            .split_last_chunk()
            .filter(|(hashed, hash)| stable_hash(hashed) == u64::from_le_bytes(**hash));
        let body = intact
            .and_then(|(hashed, _)| hashed.get(MAGIC.len() + 1..))
            .ok_or_else(|| damaged("is damaged"))?;

        // The limit is well above `MAX_RECORD`, because bincode counts numbers by their size in memory, not their
        // encoded size.
        let config = bincode::config::standard().with_limit::<{ 32 * MAX_RECORD }>();
        let decoded = match format {
            3 => return decode_value(body),
            2 => bincode::serde::decode_from_slice(body, config)
                .map(|((plain, published), read)| (Self::of(plain, Some(published)), read)),
            _ => bincode::serde::decode_from_slice(body, config).map(|(plain, read)| (Self::of(plain, None), read)),
        };

        match decoded {
            Ok((record, read)) if read == body.len() => Ok(record),
            _ => Err(damaged("is malformed")),
        }
    }

    fn of((state, alarms, keys, (sender, next, resend, messages)): Plain, published: Option<Published>) -> Self {
        let caller = |(id, (expires_ms, floor, outcomes))| (id, Caller { expires_ms, floor, outcomes, failing: None });
        let named = |(name, (expires_ms, outcome))| (name, Named { expires_ms, outcome, digest: None, origin: None });
        let keys = Keys {
            callers: keys.0.into_iter().map(caller).collect(),
            named: keys.1.into_iter().map(named).collect(),
            at_most: None,
        };

        let messages = messages
            .into_iter()
            .map(|(number, (to, message))| (number, Sent::new(to, message)))
            .collect();
        let outbox = Outbox { sender, next, resend, messages, ..Outbox::default() };
        Self { state, alarms, keys, outbox, published, ..Self::default() }
    }
}
