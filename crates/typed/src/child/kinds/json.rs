//! Converts the arguments, messages and replies of a kind of child to and from JSON, for interfaces that people and
//! scripts use.

use bytes::Bytes;
use process_hub_codec::__private::without_value;
use process_hub_core::id::Kind;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::child::Child;
use crate::child::codec;
use crate::child::kinds::{AnyKind, Kinds, Typed};
use crate::shared::error::JsonError;

/// The JSON conversions for one kind of child.
pub(crate) trait AnyJson: Send + Sync {
    fn args_from(&self, json: &Value) -> Result<Bytes, ConversionError>;
    fn args_to(&self, args: &[u8]) -> Result<Value, ConversionError>;
    fn message_from(&self, json: &Value) -> Result<Bytes, ConversionError>;
    fn reply_to(&self, reply: &[u8]) -> Result<Value, ConversionError>;
}

/// A conversion error, to which the caller adds the kind's name.
pub(crate) enum ConversionError {
    Json(serde_json::Error),
    Codec(codec::CodecError),
}

impl<C: Child> AnyJson for Typed<C> {
    fn args_from(&self, json: &Value) -> Result<Bytes, ConversionError> {
        codec::encode_args::<C>(&from_json(json)?).map_err(ConversionError::Codec)
    }
    fn args_to(&self, args: &[u8]) -> Result<Value, ConversionError> {
        to_json(codec::decode_args::<C>(args))
    }
    fn message_from(&self, json: &Value) -> Result<Bytes, ConversionError> {
        codec::encode_message::<C>(&from_json(json)?).map_err(ConversionError::Codec)
    }
    fn reply_to(&self, reply: &[u8]) -> Result<Value, ConversionError> {
        to_json(codec::decode::<C::Reply>(reply))
    }
}

fn from_json<T: DeserializeOwned>(json: &Value) -> Result<T, ConversionError> {
    T::deserialize(json).map_err(ConversionError::Json)
}

fn to_json(decoded: Result<impl Serialize, codec::CodecError>) -> Result<Value, ConversionError> {
    serde_json::to_value(decoded.map_err(ConversionError::Codec)?).map_err(ConversionError::Json)
}

/// The JSON conversions for one kind of child, together with the kind's name for error messages.
pub(crate) struct KindJson<'a> {
    kind: &'a Kind,
    typed: &'a dyn AnyKind,
}

impl Kinds {
    pub(crate) fn json<'a>(&'a self, kind: &'a Kind) -> Result<KindJson<'a>, JsonError> {
        let unknown = || JsonError::UnknownKind { kind: kind.clone(), known: self.format_known() };
        Ok(KindJson { kind, typed: self.get(kind).ok_or_else(unknown)? })
    }
}

impl KindJson<'_> {
    pub(crate) fn args_from(&self, json: &Value) -> Result<Bytes, JsonError> {
        self.typed
            .json()
            .args_from(json)
            .map_err(|problem| self.error("arguments", problem))
    }
    pub(crate) fn args_to(&self, args: &[u8]) -> Result<Value, JsonError> {
        self.typed
            .json()
            .args_to(args)
            .map_err(|problem| self.error("arguments", problem))
    }
    pub(crate) fn message_from(&self, json: &Value) -> Result<Bytes, JsonError> {
        self.typed
            .json()
            .message_from(json)
            .map_err(|problem| self.error("message", problem))
    }
    pub(crate) fn reply_to(&self, reply: &[u8]) -> Result<Value, JsonError> {
        self.typed
            .json()
            .reply_to(reply)
            .map_err(|problem| self.error("reply", problem))
    }

    fn error(&self, subject: &'static str, problem: ConversionError) -> JsonError {
        let kind = self.kind.clone();
        match problem {
            ConversionError::Json(error) => {
                JsonError::Mismatch { kind, what: subject, problem: without_value(&error.to_string()) }
            }
            ConversionError::Codec(source) => JsonError::Codec { kind, source },
        }
    }
}
