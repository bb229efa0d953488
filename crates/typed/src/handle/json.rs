//! Conversions between JSON and the encoded values of a hub's kinds.

use bytes::Bytes;
use process_hub_core::id::Kind;
use serde_json::Value;

use crate::shared::Hub;
use crate::shared::error::JsonError;

impl Hub {
    /// Converts the arguments, messages and replies of the registered kinds to and from JSON.
    pub fn json(&self) -> JsonCodec<'_> {
        JsonCodec { hub: self }
    }
}

/// Converts between JSON and the encoding of each kind that this node has registered. Returned by [`Hub::json`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct JsonCodec<'a> {
    hub: &'a Hub,
}

impl JsonCodec<'_> {
    /// Encodes a kind's arguments from JSON, for a spec.
    ///
    /// # Errors
    /// When the kind is not registered here, or the JSON does not fit its type.
    pub fn encode_args(self, kind: &Kind, json: &Value) -> Result<Bytes, JsonError> {
        self.hub.0.kinds.json(kind)?.args_from(json)
    }

    /// Decodes a kind's arguments to JSON.
    ///
    /// # Errors
    /// When the kind is not registered here, or cannot decode the bytes.
    pub fn decode_args(self, kind: &Kind, args: &[u8]) -> Result<Value, JsonError> {
        self.hub.0.kinds.json(kind)?.args_to(args)
    }

    /// Encodes a message from JSON, for a [`RawChildRef`](crate::RawChildRef).
    ///
    /// # Errors
    /// When the kind is not registered here, or the JSON does not fit its type.
    pub fn encode_message(self, kind: &Kind, json: &Value) -> Result<Bytes, JsonError> {
        self.hub.0.kinds.json(kind)?.message_from(json)
    }

    /// Decodes a reply to JSON.
    ///
    /// # Errors
    /// When the kind is not registered here, or cannot decode the bytes.
    pub fn decode_reply(self, kind: &Kind, reply: &[u8]) -> Result<Value, JsonError> {
        self.hub.0.kinds.json(kind)?.reply_to(reply)
    }
}
