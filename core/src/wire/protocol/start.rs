//! The answer to a get-or-start between two nodes.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::config::limits;
use crate::wire::codec::{decode_body, encode_body};

/// The answer to a [`StartOnce`](super::HubMessage::StartOnce), from the one member that decides whether to declare the child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Decision {
    Started,
    /// The child is already declared, or the cluster is changing. The requester must check the child again.
    LookAgain,
    Failed(String),
}

impl Decision {
    /// The result is empty if the decision is too large, which the limit on reasons rules out.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        encode_body(self, limits::PAYLOAD, &mut bytes).map_or_else(|_| Bytes::new(), |()| bytes.into())
    }

    pub(crate) fn decode(reply: &[u8]) -> Option<Self> {
        decode_body(reply).ok()
    }
}
