//! The messages between a caller and a shard (an ordinary child that hosts a group of durable children). They are
//! encoded with their field names, so a later release may add fields that have defaults.

use bytes::Bytes;
use process_hub::ChildId;
use process_hub::core::config::limits;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::record::Outcome;

/// The maximum size of an encoded message, query or reply, in bytes. It leaves 12 KiB of the hub's payload limit for
/// the enclosing fields.
pub(crate) const MAX_MESSAGE: usize = limits::PAYLOAD - (12 << 10);
/// The maximum length of an idempotency key that a caller chooses, in bytes.
pub(crate) const MAX_KEY: usize = 256;

/// One attempt of a call or query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) id: ChildId,
    pub(crate) op: Op,
    /// How long the receiving node may take to answer. The caller waits a little longer, so that it receives the cause
    /// of a failure instead of timing out.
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
        /// A random id for the caller, which is either a hub on one node or a durable child that sends a message.
        caller: u128,
        number: u64,
        /// The lowest number among the caller's unanswered calls to this child. The child can forget the outcomes of
        /// lower numbers.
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
        /// Whether the call may take effect despite the refusal, because it may have run and its write may still reach
        /// the store.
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
    /// The caller has stopped waiting for this call.
    Abandoned,
    BadMessage,
    Unreadable,
    Newer,
    Full,
    /// A reason that only a later release knows.
    #[serde(other)]
    Other,
}
