//! The requests with which a mailbox follows its child.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::WireTrace;
use crate::id::Kind;
use crate::wire::bounded;

/// A request about a child's casts, which a [`CallReply`](super::HubMessage::CallReply) answers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MailRequest {
    /// Asks the receiver to take over these casts. After an error, the sender still owns them.
    Parcel {
        /// The kind that the casts are meant for.
        kind: Kind,
        /// The casts, oldest first.
        #[serde(with = "bounded::list")]
        casts: Vec<WireCast>,
    },
    /// Asks for a reply once the receiver has passed on all casts that it keeps for the child.
    Flush,
    /// New casts of the sender's callers, which go behind all messages that the receiver has for the child.
    Bundle {
        /// The kind that the casts are meant for.
        kind: Kind,
        /// The casts, oldest first.
        #[serde(with = "bounded::list")]
        casts: Vec<WireCast>,
    },
    /// Shortens the wait for room of the sender's message with this number. Only that message gets an answer.
    Hurry(u64),
}

/// A cast in a parcel or a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireCast {
    /// The message.
    #[serde(with = "bounded::payload")]
    pub payload: Bytes,
    /// The sender's span.
    pub trace: Option<Arc<WireTrace>>,
}
