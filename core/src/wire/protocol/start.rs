//! The wire encoding of a get-or-start between two nodes.
//!
//! The wire has no tag for [`HubMessage::StartOnce`]. It travels as a call to an instance
//! that cannot exist, and the codec converts between the two.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::HubMessage;
use crate::config::limits;
use crate::spec::ChildSpec;
use crate::wire::codec::{decode_body, encode_body};

/// A sequence number that no instance has. It marks a call as a `StartOnce`.
const STARTER: u64 = u64::MAX;

/// The answer to a [`HubMessage::StartOnce`], from the one member that decides whether to declare the child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Decision {
    Started,
    /// The child is already declared, or the cluster is changing. The requester must check the child again.
    LookAgain,
    Failed(String),
}

impl Decision {
    pub(crate) fn encode(&self) -> Bytes {
        payload(self)
    }

    pub(crate) fn decode(reply: &[u8]) -> Option<Self> {
        decode_body(reply).ok()
    }
}

impl HubMessage {
    /// Converts a [`HubMessage::StartOnce`] to the call that represents it on the wire; `None` for any other message.
    pub(crate) fn start_as_call(&self) -> Option<Self> {
        let Self::StartOnce { number, spec, timeout } = self else { return None };
        let payload = payload(&(spec, timeout));
        Some(Self::Call { number: *number, id: spec.id.clone(), sequence: STARTER, reply: true, payload })
    }

    /// The inverse of [`HubMessage::start_as_call`]. Other messages stay as they are.
    pub(crate) fn restore_start(&mut self) {
        if let Self::Call { number, id, sequence: STARTER, reply: true, payload } = self
            && let Ok((spec, timeout)) = decode_body::<(Arc<ChildSpec>, Duration)>(payload)
            && spec.id == *id
        {
            *self = Self::StartOnce { number: *number, spec, timeout };
        }
    }
}

/// Encodes `value`. The result is empty if the value is too large, which the limits on specs and reasons rule out.
fn payload(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::new();
    encode_body(value, limits::PAYLOAD, &mut bytes).map_or_else(|_| Bytes::new(), |()| bytes.into())
}
