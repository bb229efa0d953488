//! The stored forms of a record: `PHD`, the format's number in one byte, the body, and the XXH3 hash of all that in
//! eight bytes, little-endian.
//!
//! | format | body |
//! |---|---|
//! | 1 | [`Plain`] in bincode's standard configuration |
//! | 2 | the same, then [`Published`] |
//! | 3 | [`Record`] in the value encoding of `docs/internals/values.md`: MessagePack, with the names of fields |
//!
//! Only format 3 is written. A record of another format changes to it with the child's next write.
//!
//! Format 3 grows by fields that are omitted while they have their defaults. A release refuses a record with a field
//! that it does not know, so it never erases one. Rows of the system area are encoded like the body of format 3.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_typed::__private::layer;
use process_hub_typed::core::hashing::stable_hash;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

use super::keys::{Caller, Named};
use super::{Keys, MAX_ENCODED, MAX_RECORD, Outbox, Outcome, Published, Receiver, Record, Schedule, Sent, State};
use crate::wire::{Refusal, Why};

const MAGIC: &[u8; 3] = b"PHD";
const FORMAT: u8 = 3;

/// The body of format 1: state, alarms, keys and outbox. These types must never change.
type Plain = (Option<State>, BTreeMap<SmolStr, Schedule>, PlainKeys, PlainOutbox);
/// Each caller's expiry, floor and outcomes, and each named key's expiry and outcome.
type PlainKeys = (BTreeMap<u128, (u64, u64, BTreeMap<u64, Outcome>)>, BTreeMap<SmolStr, (u64, Outcome)>);
/// The sender's id, its next number, its next resend, and its unsent messages.
type PlainOutbox = (u128, u64, Schedule, BTreeMap<u64, (Receiver, Bytes)>);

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
    pub(crate) fn encode(&self) -> Bytes {
        let body = encode_value(self);
        let mut bytes = Vec::with_capacity(MAGIC.len() + 1 + body.len() + size_of::<u64>());
        bytes.extend(MAGIC);
        bytes.push(FORMAT);
        bytes.extend_from_slice(&body);
        bytes.extend(stable_hash(&bytes).to_le_bytes());
        bytes.into()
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

        // These formats have one count of attempts for all receivers. It goes to the first message for each.
        let mut receivers = BTreeSet::new();
        let mut converted = BTreeMap::new();
        for (number, (to, message)) in messages {
            let mut sent = Sent::new(to.clone(), message);
            if receivers.insert(to) {
                sent.retry.attempts = resend.attempts;
            }
            converted.insert(number, sent);
        }

        let resend = Schedule { attempts: 0, ..resend };
        let outbox = Outbox { sender, next, resend, messages: converted, ..Outbox::default() };
        Self { state, alarms, keys, outbox, published, ..Self::default() }
    }
}
