//! The messages between a caller and a shard (an ordinary child that hosts a group of durable children). They are
//! encoded with their field names, so a later release may add fields that have defaults.

use bytes::Bytes;
use process_hub_typed::ChildId;
use process_hub_typed::core::config::limits;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::record::{AttemptId, ENTRY, Origin, Outcome, Receiver, RequestId, Scheduled};
use crate::requests::ActivityError;

/// The maximum size of an encoded message, query or reply, in bytes. It leaves 12 KiB of the hub's payload limit for
/// the enclosing fields.
pub(crate) const MAX_MESSAGE: usize = limits::PAYLOAD - (12 << 10);
/// The maximum length of an idempotency key that a caller chooses, in bytes.
pub(crate) const MAX_KEY: usize = 256;
/// The maximum length of a principal, in bytes.
pub(crate) const MAX_PRINCIPAL: usize = 1_024;

/// One attempt of a call or query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) id: ChildId,
    pub(crate) op: Op,
    /// How long the receiving node may take to answer. The caller waits a little longer, so that it receives the cause
    /// of a failure instead of timing out.
    pub(crate) wait_ms: u32,
    /// How much longer than `wait_ms` the caller keeps repeating the request.
    #[serde(default)]
    pub(crate) spare_ms: u32,
    /// Whether a child that wakes for this request sleeps again at once, so that a pass over many children keeps none in
    /// memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_brief: bool,
    /// Present for a named key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<Box<Origin>>,
    /// The user on whose behalf a call is made. It is never stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<SmolStr>,
    /// Whether a child without a state refuses the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) must_exist: bool,
    /// Present if `op` is a message from another child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<Box<Batch>>,
    /// Present if `op` is a message from the inbox. Such a request never leaves its node.
    #[serde(skip)]
    pub(crate) post: Option<Post>,
}

/// The place of a message in the inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Post {
    pub(crate) number: u64,
    /// The call of the message before this one, unless that had left the inbox when this one was read.
    pub(crate) after: Option<u64>,
}

impl Request {
    pub(crate) fn new(id: ChildId, op: Op) -> Self {
        Self {
            id,
            op,
            wait_ms: 0,
            spare_ms: 0,
            is_brief: false,
            origin: None,
            principal: None,
            must_exist: false,
            batch: None,
            post: None,
        }
    }

    /// The memory that the request takes while it waits, in bytes.
    pub(crate) fn size(&self) -> usize {
        // A flat amount for all fields that are not counted below.
        const OVERHEAD: usize = 256;

        match &self.op {
            Op::Call { message: bytes, .. } | Op::Query { query: bytes, .. } => {
                let further = self.batch.iter().flat_map(|batch| &batch.more);
                let further_bytes: usize = further.map(|(_, message)| ENTRY + message.len()).sum();
                let principal_bytes = self.principal.as_ref().map_or(0, SmolStr::len);
                OVERHEAD + bytes.len() + further_bytes + principal_bytes
            }
            Op::Settle(attempted) => OVERHEAD + attempted.result.as_ref().map_or_else(|it| it.text.len(), Bytes::len),
            Op::Expedite { work: Scheduled::Alarm(name), .. } => OVERHEAD + name.len(),
            Op::Erase { rows, .. } => OVERHEAD + rows.iter().map(|name| ENTRY + name.len()).sum::<usize>(),
            Op::Delete { .. } | Op::Unpark { .. } | Op::Dismiss { .. } | Op::Expedite { .. } => OVERHEAD,
        }
    }
}

/// The terms of a delivery from one child to another, and its messages after the first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// The sender's next messages to this receiver, with their numbers.
    pub(crate) more: Vec<(u64, Bytes)>,
    /// How long the receiver must remember that it has applied a message.
    pub(crate) keep_ms: u64,
    /// Always set, and never read: a receiver of the previous release requires the field.
    #[serde(default)]
    pub(crate) may_park: bool,
    /// The sender.
    #[serde(default)]
    pub(crate) from: Option<Receiver>,
    /// Whether the sender awaits the reply to the last message.
    #[serde(default)]
    pub(crate) is_ask: bool,
}

/// The result of a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// How many of the messages have taken effect, now or earlier.
    pub(crate) applied: usize,
    /// Why the next message has not. `None` if there is none, or the receiver has not tried it.
    pub(crate) stop: Option<(Stop, String)>,
    /// The reply to the last message, if that is an ask and has taken effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reply: Option<Bytes>,
}

/// The result of one attempt of an activity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempted {
    pub(crate) request: RequestId,
    pub(crate) attempt: AttemptId,
    pub(crate) result: Result<Bytes, ActivityError>,
    /// Whether a failure is retried without a back-off, because the attempt's node is stopping.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) skips_pause: bool,
    /// Whether a leave has interrupted the attempt, which may still take effect unless the error rules that out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_interrupted: bool,
}

impl Attempted {
    /// A result of no request. It only wakes the child, which then asks its own host for permits.
    pub(crate) fn referral() -> Self {
        Self {
            request: 0,
            attempt: 0,
            result: Ok(Bytes::new()),
            skips_pause: false,
            is_interrupted: false,
        }
    }

    /// The result of an attempt that may be stored, but never begins: an interruption without any effect.
    pub(crate) fn unstarted(request: RequestId, attempt: AttemptId) -> Self {
        Self {
            request,
            attempt,
            result: Err(ActivityError::unavailable("it has not begun")),
            skips_pause: true,
            is_interrupted: true,
        }
    }

    pub(crate) fn is_unstarted(&self) -> bool {
        self.is_interrupted && self.result.as_ref().is_err_and(|error| !error.perhaps)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stop {
    /// The receiver has stored the message's failure, so it never takes effect.
    Failed,
    /// The handler has failed, and runs again after this many milliseconds at the earliest.
    Failing(u64),
    /// The receiver refuses the message until something changes, such as its release or the room in its record.
    Refused,
    /// The receiver was too busy, or could not be reached.
    Unanswered,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Op {
    Call {
        key: CallKey,
        message: Bytes,
    },
    Delete {
        key: CallKey,
    },
    Query {
        query: Bytes,
        is_cached: bool,
    },
    /// Removes an unsent or parked message, and sends a parked one again if asked to. The reply is empty if there was
    /// no such message.
    Unpark {
        key: CallKey,
        number: u64,
        redeliver: bool,
    },
    /// Needs no key, since the pending activity shows whether it has this result already.
    Settle(Box<Attempted>),
    /// Fails or removes a pending request. The reply is empty if there was none.
    Dismiss {
        key: CallKey,
        request: RequestId,
        fails: bool,
    },
    /// Makes an alarm or a retry due now. The reply is empty if there was none.
    Expedite {
        key: CallKey,
        work: Scheduled,
    },
    /// One step of an erasure, with the names of the rows of keys that it erases.
    Erase {
        key: CallKey,
        rows: Vec<Bytes>,
    },
}

impl Op {
    pub(crate) fn key(&self) -> Option<&CallKey> {
        match self {
            Self::Call { key, .. } | Self::Delete { key } | Self::Unpark { key, .. } | Self::Dismiss { key, .. } => {
                Some(key)
            }
            Self::Expedite { key, .. } | Self::Erase { key, .. } => Some(key),
            Self::Query { .. } | Self::Settle(_) => None,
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
    /// Only for a request with a [`Batch`].
    Delivered(Receipt),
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

    pub(crate) fn not_found() -> Self {
        Self::new(Why::NotFound, "it does not exist: check the id, or create the child first")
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
    KeyReused,
    /// Only for a request with `must_exist`.
    NotFound,
    /// A reason that only a later release knows.
    #[serde(other)]
    Other,
}

impl Why {
    /// Whether an immediate repeat would be refused again.
    pub(crate) fn is_lasting(self) -> bool {
        !matches!(self, Self::Moved | Self::Overloaded | Self::Expired | Self::Store | Self::Other)
    }
}
