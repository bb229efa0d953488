//! Calls and casts, and the messages by which a caller's node learns the outcome of its open calls.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::id::{Boot, ChildId, Kind};
use crate::wire::bounded;

/// A call or a cast.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireCall {
    /// The sender's number for this message; never reused.
    pub number: u64,
    /// The child, or the name of a service.
    pub id: ChildId,
    /// The receiver on the node.
    pub to: Callee,
    /// How the node treats the message.
    pub terms: CallTerms,
    /// How many more milliseconds the sender waits for an answer. `None` if it awaits none, or waits without end.
    pub timeout_ms: Option<u32>,
    /// The kind that the child must have, if the sender cannot be sure of it.
    pub kind: Option<Kind>,
    /// The sender's span.
    pub trace: Option<Arc<WireTrace>>,
    /// The message. It comes last, so that a large one need not be copied.
    #[serde(with = "bounded::payload")]
    pub payload: Bytes,
}

/// The receiver of a message on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Callee {
    /// The instance with this sequence number.
    Instance(u64),
    /// The node itself, which keeps a cast while no instance of the child takes messages.
    Keeper,
    /// A service of the node.
    Service,
}

/// How the child's node treats a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallTerms {
    /// Whether the message is a call or a cast.
    pub form: Form,
    /// The behaviour at a full mailbox.
    pub wait: Wait,
}

/// The sort of a message to a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Form {
    /// The sender waits for the child's reply.
    Call,
    /// A cast by name, which follows its child.
    Cast,
    /// A cast for one instance. The instance gets it as a call, so that it never follows the child.
    PinnedCast,
}

/// A message's behaviour at a full mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Wait {
    /// The message is refused or dropped.
    Never,
    /// The message joins the backlog. A move or a start has delayed it, so it may be part of a burst.
    InBacklog,
    /// The message waits for its turn, for at most this long.
    ForRoom(Duration),
}

impl WireCall {
    /// A call to an instance, without a timeout.
    #[cfg(any(test, feature = "internals"))]
    #[must_use]
    pub fn plain(number: u64, id: ChildId, sequence: u64, payload: Bytes) -> Self {
        Self {
            number,
            id,
            to: Callee::Instance(sequence),
            terms: CallTerms { form: Form::Call, wait: Wait::Never },
            timeout_ms: None,
            kind: None,
            trace: None,
            payload,
        }
    }

    /// How much longer the sender waits for an answer.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(|millis| Duration::from_millis(millis.into()))
    }

    /// The value of `timeout_ms`. It is rounded up, so that the message never expires before its sender gives up. A
    /// wait of months counts as endless.
    pub(crate) fn millis(timeout: Duration) -> Option<u32> {
        u32::try_from(timeout.as_micros().div_ceil(1_000)).ok()
    }
}

impl CallTerms {
    pub(crate) fn waits_for_room(self) -> bool {
        matches!(self.wait, Wait::ForRoom(_))
    }

    /// Whether the child's node answers the message.
    pub(crate) fn is_answered(self) -> bool {
        self.form != Form::Cast || self.waits_for_room()
    }
}

/// Asks a node about the calls that the sender has sent to it, and that are still unanswered.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallInquiry {
    /// The boot with which the sender's process began. A running node can raise its boot, so the calls may have been
    /// sent under this boot or any later one.
    pub first_boot: Boot,
    /// The numbers of the calls.
    #[serde(with = "bounded::list")]
    pub numbers: Vec<u64>,
    /// Whether to send the replies again, instead of listing them in [`CallReport::answered`].
    pub repeat: bool,
}

/// The answer to a [`CallInquiry`]. It omits the calls that the answering node is still working on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallReport {
    /// The calls that have not arrived. The answering node drops them if they arrive later.
    #[serde(with = "bounded::list")]
    pub missed: Vec<u64>,
    /// The calls whose replies the answering node has sent, and can send again.
    #[serde(with = "bounded::list")]
    pub answered: Vec<u64>,
    /// The calls for which the answering node no longer knows whether they were handled, or no longer has the reply.
    #[serde(with = "bounded::list")]
    pub unknown: Vec<u64>,
}

/// A W3C trace context as it was sent. The receiver drops a malformed one, and still delivers the message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireTrace {
    /// The id of the trace.
    pub trace_id: [u8; 16],
    /// The id of the caller's span.
    pub span_id: [u8; 8],
    /// The trace flags.
    pub flags: u8,
    /// The value of the W3C `tracestate` header.
    #[serde(deserialize_with = "bounded::bytes")]
    pub state: Bytes,
}
