//! Encodes the values of children to the bytes that `process-hub-core` carries, and decodes them: arguments, messages,
//! replies and states. `process-hub` uses these functions, so a node that drives only the core can use them to share
//! children with any other node. Both directions have size limits.
//!
//! ```
//! let state = process_hub_codec::encode_state(&10)?;
//! assert_eq!(state[..], [0xff, 0xc1, 0xfe, 0xff, 0x0a]);
//! assert_eq!(process_hub_codec::decode_state::<i64>(&state)?, 10);
//! # Ok::<(), process_hub_codec::Error>(())
//! ```
//!
//! Decoding accepts all the forms below. Encoding writes the first form that fits the size limit. `docs/internals/values.md`
//! in the project's source specifies their bytes.
//!
//! | form | is read by |
//! |---|---|
//! | a mark and one MessagePack value | any compatible type |
//! | a mark and one dense value, which has each name once | any compatible type |
//! | a mark, a fingerprint of the type, and bincode | the type that wrote it; others get an error |
//! | bincode, from [`encode_bincode`] | the type that wrote it; others may misread it |

#![forbid(unsafe_code)]

#[cfg(test)]
extern crate self as process_hub_codec;

#[doc(hidden)]
pub mod __private;
mod carry;
mod fields;
mod files;
mod guarded;
mod local_time;
mod pack;
mod parameters;
mod redact;
mod stack;
#[cfg(test)]
mod tests;
mod text;
mod user_secrets;

use bytes::Bytes;
use process_hub_core::__private::log;
use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use __private::{IgnoredFields, decode_large_with_ignored};
use guarded::Guard;

/// The prefix of a MessagePack value, chosen so that bincode is unlikely to produce it. In bincode only a leading `u8`,
/// `i8` or float can start with `0xff`; a length, variant, option, bool, char or wider integer cannot. To be misread,
/// such a value would have to begin with all four bytes and continue as well-formed MessagePack to its end.
const PACK_PREFIX: [u8; 4] = [0xff, 0xc1, 0xfe, 0xff];

/// The bytes that follow [`PACK_PREFIX`] in sealed bincode (bincode with a fingerprint of its type). They are the
/// header of an eight-byte MessagePack extension, which holds the fingerprint.
const SEAL_HEADER: [u8; 2] = [0xd7, 0x10];

/// Arguments of up to this many bytes always leave room in a spec for its metadata, id and kind.
const SAFE_ARGS_LEN: usize = limits::SPEC - limits::METADATA - 1_024;

/// The limit that bincode gets for decoding a payload. Bincode counts numbers by their size in memory, which may be
/// eight times their encoded size.
const MAX_PAYLOAD_IN_MEMORY: usize = limits::PAYLOAD * 8;
const MAX_STATE_IN_MEMORY: usize = limits::STATE * 8;

/// A value could not be encoded or decoded.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The value cannot be written in this format.
    #[error("the value cannot be encoded: {0}")]
    Encode(String),
    /// The bytes are not a value of the expected type.
    #[error("the bytes are not such a value: {0}")]
    Decode(String),
    /// The value is too large.
    #[error("the value has {len} bytes encoded, the limit is {limit}: make it smaller")]
    TooLarge {
        /// The value's encoded size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

process_hub_core::debug_as_sentence!(Error);

/// Encodes a message or a reply.
///
/// # Errors
/// When serde cannot write the value, or it takes more than [`limits::PAYLOAD`] bytes.
pub fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, Error> {
    check_size(write(value, limits::PAYLOAD, || sealed(value))?, limits::PAYLOAD)
}

/// Encodes a child's arguments. It turns to the denser forms earlier than [`encode`], so that the spec stays within
/// [`limits::SPEC`] if possible.
///
/// # Errors
/// As [`encode`].
pub fn encode_args<T: Serialize + DeserializeOwned>(args: &T) -> Result<Bytes, Error> {
    check_size(write(args, SAFE_ARGS_LEN, || sealed(args))?, limits::PAYLOAD)
}

/// Encodes a child's state. A state that fits only as bincode is written so, with a warning in the log.
///
/// # Errors
/// When serde cannot write the state, or it takes more than [`limits::STATE`] bytes.
pub fn encode_state<T: Serialize + ?Sized>(state: &T) -> Result<Bytes, Error> {
    // Do not try sealed (fingerprinted) bincode: computing the fingerprint needs a type that can deserialize the value,
    // and `T` can only serialize.
    local_time::warn_if_written(std::any::type_name::<T>(), || encode_named(state, limits::STATE)).or_else(|error| {
        // Fall back to plain bincode, or the child could not move at all.
        let bytes = stack::bincode(state, limits::STATE).map_err(|_| error)?;
        log::warn!(
            state = std::any::type_name::<T>(),
            "a state fits only as bincode, which a changed type may misread: do not change its type in an upgrade"
        );
        Ok(bytes.into())
    })
}

/// Encodes a value in a form that keeps the names of its fields.
///
/// # Errors
/// When serde cannot write the value, or it takes more than `limit` bytes.
pub fn encode_named<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Bytes, Error> {
    check_size(write(value, limit, || None)?, limit)
}

/// Encodes a value as plain bincode.
///
/// # Errors
/// When bincode cannot write the value, or it takes more than `limit` bytes.
pub fn encode_bincode<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Bytes, Error> {
    check_size(stack::bincode(value, usize::MAX).map_err(encode_error)?, limit)
}

/// Whether `bytes` begin with the mark, which all forms but plain bincode have.
#[must_use]
#[inline]
pub fn has_mark(bytes: &[u8]) -> bool {
    bytes.starts_with(&PACK_PREFIX)
}

/// Decodes arguments, a message or a reply, in any form.
///
/// # Errors
/// When `bytes` are not exactly one value of the type `T`, or a message has an argument that its sender requires and
/// `T` would ignore.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    read::<T, MAX_PAYLOAD_IN_MEMORY>(bytes, None)
}

/// Decodes a child's state, in any form. A state may be larger than the values that [`decode`] accepts.
///
/// # Errors
/// As [`decode`]. It also refuses a state that seems to have a renamed field: one that has a value in a field that `T`
/// does not know, and lacks a field that `T` writes.
pub fn decode_state<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    decode_state_without(bytes, &[])
}

/// Like [`decode_state`], and drops the fields with these names if `T` does not know them.
///
/// # Errors
/// As [`decode_state`].
pub fn decode_state_without<T: Serialize + DeserializeOwned>(bytes: &[u8], retired: &[&str]) -> Result<T, Error> {
    let (value, skipped) = decode_large_with_ignored(bytes)?;
    let difference = fields::Difference::of_state(bytes, &value, &skipped);
    let renamed = difference.renamed(|name| retired.contains(&name));
    if renamed.is_empty() {
        return Ok(value);
    }

    let problem = fields::renamed_problem(&renamed);
    Err(Error::Decode(format!("{problem}; to drop the value, pass the name to `decode_state_without`")))
}

fn check_size(bytes: Vec<u8>, limit: usize) -> Result<Bytes, Error> {
    if bytes.len() > limit {
        Err(Error::TooLarge { len: bytes.len(), limit })
    } else {
        Ok(bytes.into())
    }
}

/// Encodes a value. If MessagePack takes more than `room` bytes, tries denser forms, so that the names of fields do not
/// lower the size limit for values. If no form fits, returns the shortest.
fn write<T: Serialize + ?Sized>(
    value: &T,
    room: usize,
    sealed: impl FnOnce() -> Option<Vec<u8>>,
) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(64);
    out.extend(PACK_PREFIX);

    let fits = |form: &Result<Vec<u8>, _>| form.as_ref().is_ok_and(|bytes| bytes.len() <= room);
    let mut best = pack::write(value, out);
    if !fits(&best) {
        best = shorter(best.ok(), pack::write_dense(value, PACK_PREFIX.to_vec()));
    }

    if !fits(&best) {
        best = shorter(sealed(), best);
    }

    best.map_err(encode_error)
}

fn shorter<E>(one: Option<Vec<u8>>, other: Result<Vec<u8>, E>) -> Result<Vec<u8>, E> {
    match (one, other) {
        (Some(one), Ok(other)) if other.len() < one.len() => Ok(other),
        (one, other) => one.map_or(other, Ok),
    }
}

fn encode_error(error: impl ToString) -> Error {
    Error::Encode(error.to_string())
}

/// Encodes the value as sealed bincode: bincode with a fingerprint of its type. `None` if `T` cannot read those bytes
/// back.
fn sealed<T: Serialize + DeserializeOwned>(value: &T) -> Option<Vec<u8>> {
    let config = bincode::config::standard().with_limit::<MAX_PAYLOAD_IN_MEMORY>();
    let body = stack::bincode(value, usize::MAX).ok()?;
    let (_, fingerprint) = Guard::new(MAX_PAYLOAD_IN_MEMORY)
        .with_fingerprint()
        .read::<T>(&body, config)
        .ok()?;
    Some([&PACK_PREFIX[..], &SEAL_HEADER, &fingerprint.to_be_bytes(), &body].concat())
}

fn read<T: DeserializeOwned, const LIMIT: usize>(
    bytes: &[u8],
    ignored: Option<&mut IgnoredFields>,
) -> Result<T, Error> {
    let config = bincode::config::standard().with_limit::<LIMIT>();
    let failed = |why: &str| Error::Decode(format!("read as bincode, which needs the very type that wrote it: {why}"));
    if let Some(body) = bytes.strip_prefix(&PACK_PREFIX) {
        if let Some((written, body)) = body.strip_prefix(&SEAL_HEADER).and_then(<[u8]>::split_first_chunk) {
            let (value, read) = Guard::new(LIMIT)
                .with_fingerprint()
                .read(body, config)
                .map_err(|why| failed(&why))?;
            return if read == u64::from_be_bytes(*written) {
                Ok(value)
            } else {
                Err(failed("this is another type"))
            };
        }

        match pack::read(body, ignored) {
            Ok(value) => return Ok(value),
            Err(error) if pack::read::<IgnoredAny>(body, None).is_ok() => return Err(Error::Decode(error.to_string())),
            // The bytes are not MessagePack at all, so treat them as bincode that happens to begin with `PACK_PREFIX`.
            Err(_) => {}
        }
    }

    Guard::new(LIMIT)
        .read(bytes, config)
        .map(|(value, _)| value)
        .map_err(|why| failed(&why))
}
