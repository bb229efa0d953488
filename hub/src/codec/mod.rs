//! Encodes typed values to the bytes that the core carries, and decodes them. Both directions have size limits.
//!
//! A value is either [`MARK`] and one MessagePack value, or bincode without a mark. Every reader takes both.

mod pack;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::child::Child;

/// The prefix of a MessagePack value, chosen so that bincode is unlikely to produce it. In bincode only a leading `u8`,
/// `i8` or float can start with `0xff`; a length, variant, option, bool, char or wider integer cannot. To be misread,
/// such a value would have to begin with all four bytes and continue as well-formed MessagePack to its end.
const MARK: [u8; 4] = [0xff, 0xc1, 0xfe, 0xff];

/// The size of arguments that always leaves room in a spec for its metadata, id and kind.
const ARGS_ROOM: usize = limits::SPEC - limits::METADATA - 1_024;

/// How a kind writes its values: see [`Child::ENCODING`]. Nodes read both encodings, whichever the kind writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// MessagePack with the names of fields and variants. Types can change between releases, and serde's `default`,
    /// `alias`, `tag`, `untagged` and `flatten` work as with JSON. A value that is too large or too deeply nested for
    /// it is written as bincode.
    #[default]
    MessagePack,
    /// Bincode 2 in its standard configuration. It is smaller and faster, but only the exact type that wrote a value
    /// can read it.
    Bincode,
}

impl Encoding {
    /// The encoding that the prefix of `bytes` indicates.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        if bytes.starts_with(&MARK) { Self::MessagePack } else { Self::Bincode }
    }
}

/// Stored arguments that a kind's current `Args` cannot read: see [`Child::migrate_args`].
#[derive(Clone, Copy, Debug)]
pub struct OldArgs<'a>(&'a [u8]);

impl OldArgs<'_> {
    /// Reads the arguments as an earlier type.
    ///
    /// # Errors
    /// When they are not of that type.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, CodecError> {
        decode(self.0)
    }
}

/// A value could not be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The value cannot be written in this format.
    #[error("the value cannot be encoded: {0}")]
    Encode(String),
    /// The bytes are not a value of the expected type.
    #[error("the bytes are not such a value: {0}")]
    Decode(String),
    /// The value is too large.
    #[error("the value has {len} bytes encoded, the limit is {limit}: make it smaller")]
    TooLarge {
        /// Its size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

/// Encodes a child's arguments.
pub(crate) fn encode_args<C: Child>(args: &C::Args) -> Result<Bytes, CodecError> {
    within(write(args, C::ENCODING, ARGS_ROOM, is_readable::<C::Args>)?, limits::PAYLOAD)
}

/// Decodes a child's arguments, which an earlier release may have written.
pub(crate) fn decode_args<C: Child>(bytes: &[u8]) -> Result<C::Args, CodecError> {
    // If migration fails too, report the error for the current type: it is the more useful one for an operator.
    decode(bytes).or_else(|error| C::migrate_args(OldArgs(bytes)).ok_or(error))
}

/// Encodes a value of at most [`limits::PAYLOAD`] bytes.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T, encoding: Encoding) -> Result<Bytes, CodecError> {
    within(write(value, encoding, limits::PAYLOAD, is_readable::<T>)?, limits::PAYLOAD)
}

/// Encodes a reply in the encoding of its message if possible, because a caller that sends raw bytes may know no other.
pub(crate) fn encode_reply<C: Child>(reply: &C::Reply, asked_in: Encoding) -> Result<Bytes, CodecError> {
    match encode(reply, asked_in) {
        encoded if asked_in == C::ENCODING => encoded,
        Ok(bytes) if is_readable::<C::Reply>(&bytes) => Ok(bytes),
        _ => encode(reply, C::ENCODING),
    }
}

/// Decodes a value that must be all of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    // Bincode's limit counts numbers by their size in memory, which may be eight times their encoded size.
    read(bytes, bincode::config::standard().with_limit::<{ limits::PAYLOAD * 8 }>())
}

/// Encodes a child's state, of at most [`limits::STATE`] bytes.
pub(crate) fn encode_state<T: Serialize + ?Sized>(value: &T, encoding: Encoding) -> Result<Bytes, CodecError> {
    // The reader's type is not known here, so skip the readability check. A successor that cannot read the state
    // refuses the handover.
    within(write(value, encoding, limits::STATE, |_| true)?, limits::STATE)
}

/// Decodes a child's state.
pub(crate) fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    read(bytes, bincode::config::standard().with_limit::<{ limits::STATE * 8 }>())
}

/// Whether a state of this size can be handed over.
pub(crate) fn check_state(len: usize) -> Result<(), CodecError> {
    check(len, limits::STATE)
}

fn check(len: usize, limit: usize) -> Result<(), CodecError> {
    if len > limit { Err(CodecError::TooLarge { len, limit }) } else { Ok(()) }
}

fn within(bytes: Vec<u8>, limit: usize) -> Result<Bytes, CodecError> {
    check(bytes.len(), limit).map(|()| bytes.into())
}

fn is_readable<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    decode::<T>(bytes).is_ok()
}

/// Encodes a value. Falls back to bincode if MessagePack fails or takes more than `room` bytes, so that the overhead of
/// field names does not lower the size limit for values.
fn write<T: Serialize + ?Sized>(
    value: &T,
    encoding: Encoding,
    room: usize,
    is_readable: fn(&[u8]) -> bool,
) -> Result<Vec<u8>, CodecError> {
    let compact = || bincode::serde::encode_to_vec(value, bincode::config::standard());
    if encoding == Encoding::Bincode {
        return compact().map_err(|error| CodecError::Encode(error.to_string()));
    }
    let mut out = Vec::with_capacity(64);
    out.extend(MARK);
    match pack::write(value, out) {
        Ok(bytes) if bytes.len() <= room => Ok(bytes),
        named => match compact() {
            Ok(bytes) if is_readable(&bytes) => Ok(bytes),
            _ => named.map_err(|error| CodecError::Encode(error.to_string())),
        },
    }
}

fn read<T: DeserializeOwned>(bytes: &[u8], config: impl bincode::config::Config) -> Result<T, CodecError> {
    if let Some(body) = bytes.strip_prefix(&MARK) {
        match pack::read(body) {
            Ok(value) => return Ok(value),
            Err(error) if pack::read::<IgnoredAny>(body).is_ok() => return Err(CodecError::Decode(error.to_string())),
            // Not MessagePack at all: bincode that happens to begin like the mark.
            Err(_) => {}
        }
    }
    let (value, read) = bincode::serde::decode_from_slice(bytes, config).map_err(|error| {
        CodecError::Decode(format!("read as bincode, which needs the very type that wrote it: {error}"))
    })?;
    if read != bytes.len() {
        return Err(CodecError::Decode(format!("{} bytes are left over", bytes.len() - read)));
    }
    Ok(value)
}
