//! Encodes typed values to the bytes that the core carries, and decodes them. Both directions have size limits.
//!
//! Decoding accepts all the forms below. [`Encoding::MessagePack`] writes the first form that fits the size limit, out
//! of the three that begin with `MARK`.
//!
//! | form | is read by |
//! |---|---|
//! | [`MARK`] and one MessagePack value | any compatible type |
//! | [`MARK`] and one dense value (see [`pack`]) | any compatible type |
//! | [`MARK`], [`SEAL`], a fingerprint (see [`guarded`]) and bincode | the type that wrote it; others get an error |
//! | bincode | the type that wrote it; others may misread it |

mod guarded;
mod pack;
mod stack;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::child::Child;
use guarded::Guard;

/// The prefix of a MessagePack value, chosen so that bincode is unlikely to produce it. In bincode only a leading `u8`,
/// `i8` or float can start with `0xff`; a length, variant, option, bool, char or wider integer cannot. To be misread,
/// such a value would have to begin with all four bytes and continue as well-formed MessagePack to its end.
const MARK: [u8; 4] = [0xff, 0xc1, 0xfe, 0xff];

/// The bytes that follow [`MARK`] in sealed bincode (bincode with a fingerprint of its type). They are the header of an
/// eight-byte MessagePack extension, which holds the fingerprint.
const SEAL: [u8; 2] = [0xd7, 0x10];

/// Arguments of up to this many bytes always leave room in a spec for its metadata, id and kind.
const ARGS_ROOM: usize = limits::SPEC - limits::METADATA - 1_024;

/// The limit that bincode gets for decoding a payload. Bincode counts numbers by their size in memory, which may be
/// eight times their encoded size.
const PAYLOAD_IN_MEMORY: usize = limits::PAYLOAD * 8;
const STATE_IN_MEMORY: usize = limits::STATE * 8;

/// How a kind of child encodes its values: see [`Child::ENCODING`]. Nodes can decode both encodings, regardless of
/// which one the kind writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// MessagePack with the names of fields and variants. Types can change between releases, and serde's `default`,
    /// `alias`, `tag`, `untagged` and `flatten` work as with JSON. A value that is too large or too deeply nested for
    /// MessagePack is written in a denser form. A changed type either reads that form correctly or gets an error.
    #[default]
    MessagePack,
    /// Bincode 2 in its standard configuration. It is smaller and faster, but only the exact type that wrote a value
    /// can read it, and another type may read a wrong value. Switch back to the default encoding before you change a
    /// type that is written as bincode.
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
    /// When the arguments are not of the type `T`.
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
        /// The value's encoded size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

/// Encodes a child's arguments.
pub(crate) fn encode_args<C: Child>(args: &C::Args) -> Result<Bytes, CodecError> {
    within(write(args, C::ENCODING, ARGS_ROOM, || sealed(args))?, limits::PAYLOAD)
}

/// Decodes a child's arguments, which an earlier release may have written.
pub(crate) fn decode_args<C: Child>(bytes: &[u8]) -> Result<C::Args, CodecError> {
    let migrated = || C::migrate_args(OldArgs(bytes));
    if Encoding::of(bytes) == Encoding::Bincode && C::ENCODING != Encoding::Bincode {
        // An earlier release wrote these bytes as bincode, perhaps from another type. Try the migration first, because
        // the current type might misread them.
        return migrated().map_or_else(|| decode(bytes), Ok);
    }
    // If migration fails too, report the error for the current type: it is the more useful one for an operator.
    decode(bytes).or_else(|error| migrated().ok_or(error))
}

/// Encodes a value of at most [`limits::PAYLOAD`] bytes.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T, encoding: Encoding) -> Result<Bytes, CodecError> {
    within(write(value, encoding, limits::PAYLOAD, || sealed(value))?, limits::PAYLOAD)
}

/// Encodes a reply in the encoding of its message if possible, because a caller that sends raw bytes may know no other.
pub(crate) fn encode_reply<C: Child>(reply: &C::Reply, asked_in: Encoding) -> Result<Bytes, CodecError> {
    match encode(reply, asked_in) {
        encoded if asked_in == C::ENCODING => encoded,
        Ok(bytes) if decode::<C::Reply>(&bytes).is_ok() => Ok(bytes),
        _ => encode(reply, C::ENCODING),
    }
}

/// Decodes one value, which must take up all of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    read::<T, PAYLOAD_IN_MEMORY>(bytes)
}

/// Encodes a child's state, of at most [`limits::STATE`] bytes.
pub(crate) fn encode_state<T: Serialize + ?Sized>(value: &T, encoding: Encoding) -> Result<Bytes, CodecError> {
    // Do not try sealed (fingerprinted) bincode: computing the fingerprint needs a type that can deserialize the value,
    // and `T` can only serialize.
    let written = write(value, encoding, limits::STATE, || None).and_then(|bytes| within(bytes, limits::STATE));
    written.or_else(|error| {
        // Fall back to plain bincode, or the child could not move at all.
        let bytes = stack::bincode(value, limits::STATE).ok_or(error)?;
        tracing::warn!(
            state = std::any::type_name::<T>(),
            "a state fits only as bincode, which a changed type may misread: do not change its type in an upgrade"
        );
        Ok(bytes.into())
    })
}

/// Encodes a value of at most `limit` bytes in a form that keeps the names of its fields.
pub(crate) fn encode_named<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Bytes, CodecError> {
    within(write(value, Encoding::MessagePack, limit, || None)?, limit)
}

/// Decodes a child's state.
pub(crate) fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    read::<T, STATE_IN_MEMORY>(bytes)
}

/// Fails if a state of `len` bytes is too large to be handed over.
pub(crate) fn check_state(len: usize) -> Result<(), CodecError> {
    check(len, limits::STATE)
}

fn check(len: usize, limit: usize) -> Result<(), CodecError> {
    if len > limit { Err(CodecError::TooLarge { len, limit }) } else { Ok(()) }
}

fn within(bytes: Vec<u8>, limit: usize) -> Result<Bytes, CodecError> {
    check(bytes.len(), limit).map(|()| bytes.into())
}

/// Encodes a value. If MessagePack takes more than `room` bytes, tries denser forms, so that the names of fields do not
/// lower the size limit for values. If no form fits, returns the shortest.
fn write<T: Serialize + ?Sized>(
    value: &T,
    encoding: Encoding,
    room: usize,
    sealed: impl FnOnce() -> Option<Vec<u8>>,
) -> Result<Vec<u8>, CodecError> {
    if encoding == Encoding::Bincode {
        return bincode::serde::encode_to_vec(value, bincode::config::standard()).map_err(unwritable);
    }
    let mut out = Vec::with_capacity(64);
    out.extend(MARK);
    let fits = |form: &Result<Vec<u8>, _>| form.as_ref().is_ok_and(|bytes| bytes.len() <= room);
    let mut best = pack::write(value, out);
    if !fits(&best) {
        best = shorter(best.ok(), pack::write_dense(value, MARK.to_vec()));
    }
    if !fits(&best) {
        best = shorter(sealed(), best);
    }
    best.map_err(unwritable)
}

fn shorter<E>(one: Option<Vec<u8>>, other: Result<Vec<u8>, E>) -> Result<Vec<u8>, E> {
    match (one, other) {
        (Some(one), Ok(other)) if other.len() < one.len() => Ok(other),
        (one, other) => one.map_or(other, Ok),
    }
}

fn unwritable(error: impl ToString) -> CodecError {
    CodecError::Encode(error.to_string())
}

/// Encodes the value as sealed bincode: bincode with a fingerprint of its type. `None` if `T` cannot read those bytes
/// back.
fn sealed<T: Serialize + DeserializeOwned>(value: &T) -> Option<Vec<u8>> {
    let config = bincode::config::standard().with_limit::<PAYLOAD_IN_MEMORY>();
    let body = bincode::serde::encode_to_vec(value, config).ok()?;
    let (_, fingerprint) = Guard::new(PAYLOAD_IN_MEMORY).with_fingerprint().read::<T>(&body, config).ok()?;
    Some([&MARK[..], &SEAL, &fingerprint.to_be_bytes(), &body].concat())
}

fn read<T: DeserializeOwned, const LIMIT: usize>(bytes: &[u8]) -> Result<T, CodecError> {
    let config = bincode::config::standard().with_limit::<LIMIT>();
    let failed =
        |why: &str| CodecError::Decode(format!("read as bincode, which needs the very type that wrote it: {why}"));
    if let Some(body) = bytes.strip_prefix(&MARK) {
        if let Some((written, body)) = body.strip_prefix(&SEAL).and_then(<[u8]>::split_first_chunk) {
            let (value, read) = Guard::new(LIMIT).with_fingerprint().read(body, config).map_err(|why| failed(&why))?;
            return if read == u64::from_be_bytes(*written) { Ok(value) } else { Err(failed("this is another type")) };
        }
        match pack::read(body) {
            Ok(value) => return Ok(value),
            Err(error) if pack::read::<IgnoredAny>(body).is_ok() => return Err(CodecError::Decode(error.to_string())),
            // The bytes are not MessagePack at all, so treat them as bincode that happens to begin with `MARK`.
            Err(_) => {}
        }
    }
    Guard::new(LIMIT).read(bytes, config).map(|(value, _)| value).map_err(|why| failed(&why))
}
