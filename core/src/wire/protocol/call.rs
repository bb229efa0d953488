//! The trace context of a call, and the messages by which a caller's node learns the outcome of its open calls.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::id::Boot;
use crate::wire::bounded;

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
