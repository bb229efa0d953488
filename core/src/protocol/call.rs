//! The trace context of a call, and the messages by which a caller's node learns the outcome of its open calls.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::id::Boot;
use crate::wire::bounded;

/// Asks a host about calls that the sender has sent there, and that have no answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallInquiry {
    /// The boot with which the sender's process began. It may have sent the calls under any boot since.
    pub first_boot: Boot,
    /// The numbers of the calls.
    #[serde(with = "bounded::list")]
    pub numbers: Vec<u64>,
    /// Whether to send the replies again, instead of listing them in [`CallReport::answered`].
    pub repeat: bool,
}

/// The answer to a [`CallInquiry`]. It omits the calls that the host is still working on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallReport {
    /// The calls that have not arrived. The host drops them if they arrive later.
    #[serde(with = "bounded::list")]
    pub missed: Vec<u64>,
    /// The calls whose replies the host has sent, and can send again.
    #[serde(with = "bounded::list")]
    pub answered: Vec<u64>,
    /// The calls of which the host no longer knows whether they were handled, or with which reply.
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
    /// The header `tracestate`.
    #[serde(deserialize_with = "bounded::bytes")]
    pub state: Bytes,
}
