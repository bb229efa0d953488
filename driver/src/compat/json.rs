//! Methods that moved to [`JsonCodec`](crate::JsonCodec).

use bytes::Bytes;
use process_hub_core::id::Kind;
use serde_json::Value;

use crate::error::JsonError;
use crate::shared::Hub;

impl Hub {
    #[doc(hidden)]
    #[deprecated(note = "use `hub.json().encode_args(kind, json)`")]
    pub fn json_args(&self, kind: &Kind, json: &Value) -> Result<Bytes, JsonError> {
        self.json().encode_args(kind, json)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.json().decode_args(kind, args)`")]
    pub fn args_json(&self, kind: &Kind, args: &[u8]) -> Result<Value, JsonError> {
        self.json().decode_args(kind, args)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.json().encode_message(kind, json)`")]
    pub fn message_from_json(&self, kind: &Kind, json: &Value) -> Result<Bytes, JsonError> {
        self.json().encode_message(kind, json)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.json().decode_reply(kind, reply)`")]
    pub fn reply_to_json(&self, kind: &Kind, reply: &[u8]) -> Result<Value, JsonError> {
        self.json().decode_reply(kind, reply)
    }
}
