//! The messages between a caller and a shard. They are encoded with their names, so a later release may add fields
//! that have defaults.

use bytes::Bytes;
use process_hub::ChildId;
use process_hub::core::config::limits;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::record::Outcome;

/// The largest encoded message, query or reply. The rest of a hub's payload is for the fields around it.
pub(crate) const MAX_MESSAGE: usize = limits::PAYLOAD - (12 << 10);
/// The longest key that a caller may choose, in bytes.
pub(crate) const MAX_KEY: usize = 256;

/// One attempt of a call or query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) id: ChildId,
    pub(crate) op: Op,
    /// How long the shard may keep the request. The caller waits a little longer, to learn the cause of a failure.
    pub(crate) wait_ms: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Op {
    Call { key: CallKey, message: Bytes },
    Delete { key: CallKey },
    Query { query: Bytes, is_cached: bool },
}

impl Op {
    pub(crate) fn key(&self) -> Option<&CallKey> {
        match self {
            Self::Call { key, .. } | Self::Delete { key } => Some(key),
            Self::Query { .. } => None,
        }
    }

    /// The memory that the operation takes while it waits, in bytes.
    pub(crate) fn size(&self) -> usize {
        const OVERHEAD: usize = 256;
        match self {
            Self::Call { message: bytes, .. } | Self::Query { query: bytes, .. } => OVERHEAD + bytes.len(),
            Self::Delete { .. } => OVERHEAD,
        }
    }
}

/// Identifies a call across its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CallKey {
    Numbered {
        /// The random id of a hub on a node, or of a child that sends.
        caller: u128,
        number: u64,
        /// The lowest number that the caller still awaits from this child.
        floor: u64,
        /// Whether the caller is a child, which drops the reply.
        is_send: bool,
    },
    Named(SmolStr),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done(Outcome),
    Refused {
        refusal: Refusal,
        /// Whether this attempt has run, so that a write with its effect may land.
        perhaps: bool,
    },
}

/// Why an attempt has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    pub(crate) why: Why,
    pub(crate) text: String,
}

impl Refusal {
    pub(crate) fn new(why: Why, text: impl ToString) -> Self {
        Self { why, text: text.to_string() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Why {
    Moved,
    Overloaded,
    Expired,
    Store,
    /// The caller has stopped waiting for this number.
    Abandoned,
    BadMessage,
    Unreadable,
    Newer,
    Full,
    /// A reason that only a later release knows.
    #[serde(other)]
    Other,
}
