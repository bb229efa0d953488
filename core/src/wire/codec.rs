//! Encodes messages to bytes and decodes them. Only this module and `tail` know which format is used.

#![cfg_attr(
    not(feature = "internals"),
    allow(unreachable_pub, reason = "the feature `internals` exports the functions")
)]

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bincode::config::{self, Config};
use bincode::enc::write::Writer;

use super::frame::{PREFIX, prefix};
use super::v10;
use super::version::{self, PROTOCOL, VERSIONS};
use crate::config::limits;
use crate::wire::protocol::Message;

/// A message could not be encoded. The buffer is unchanged.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The message would not fit into a frame.
    #[error("the message has more than {limit} bytes, a frame's limit: split it", limit = limits::FRAME)]
    TooLarge,
    /// A field cannot be encoded.
    #[error("the message cannot be encoded: {0}")]
    Unsupported(String),
    /// This build does not support the protocol version.
    #[error("the message cannot be encoded in protocol version {0}")]
    Version(u16),
}

/// The bytes are not a valid message. No state was changed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input is larger than a frame.
    #[error("a message of {0} bytes is over the limit of {limit}", limit = limits::FRAME)]
    TooLarge(usize),
    /// The first byte names a protocol version that this build does not support.
    #[error("the message has encoding {0}, which is not that of protocol {spoken}", spoken = version::describe(&VERSIONS))]
    Version(u8),
    /// The input ends in the middle of the message.
    #[error("the message is cut short")]
    Truncated,
    /// Extra bytes follow the message.
    #[error("{0} bytes follow the message")]
    Trailing(usize),
    /// A tag, text or length is impossible or over its limit.
    #[error("the message is malformed: {0}")]
    Malformed(String),
}

crate::debug_as_sentence!(EncodeError, DecodeError);

/// Appends `message` to `out` in the newest protocol version, at most [`limits::FRAME`] bytes.
///
/// # Errors
/// When the message does not fit into a frame. `out` is then unchanged.
#[cfg(any(test, feature = "internals", feature = "testing"))]
pub fn encode(message: &Message, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    encode_in(PROTOCOL, message, out)
}

/// Appends `message` to `out` in a link's version, [`Peer::version`](super::Peer::version).
///
/// # Errors
/// When the message does not fit into a frame, or this build lacks the version. `out` is then unchanged.
pub fn encode_in(version: u16, message: &Message, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    match version {
        PROTOCOL => encode_versioned(version, message, out),
        v10::VERSION => encode_versioned(version, &v10::Message::from(message.clone()), out),
        _ => Err(EncodeError::Version(version)),
    }
}

/// Appends the byte that identifies `version`, and then `message`. On an error, `out` is unchanged.
pub(crate) fn encode_versioned(
    version: u16,
    message: &impl serde::Serialize,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let start = out.len();
    out.push(version::first_byte(version));

    let result = encode_body(message, limits::FRAME - 1, out);
    if result.is_err() {
        out.truncate(start);
    }

    result
}

/// Like [`encode_in`], but appends a frame: the message with its length in front.
///
/// # Errors
/// As [`encode_in`].
pub fn encode_frame(version: u16, message: &Message, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    framed(out, |out| encode_in(version, message, out))
}

/// Appends the bytes that `encode` appends, with their length in front. On an error, `out` is unchanged.
pub(crate) fn framed(
    out: &mut Vec<u8>,
    encode: impl FnOnce(&mut Vec<u8>) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let start = out.len();
    out.extend_from_slice(&[0; PREFIX]);

    let prefix = encode(out)
        .and_then(|()| prefix(out.len() - start - PREFIX).map_err(|_| EncodeError::TooLarge))
        .inspect_err(|_| out.truncate(start))?;
    out[start..start + PREFIX].copy_from_slice(&prefix);
    Ok(())
}

/// Decodes one message, in any of [`VERSIONS`], which must take up all of `bytes`.
///
/// # Errors
/// When `bytes` are not exactly one valid message. A false length field in `bytes` causes no allocation.
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    if bytes.len() > limits::FRAME {
        return Err(DecodeError::TooLarge(bytes.len()));
    }

    let (&first, body) = bytes.split_first().ok_or(DecodeError::Truncated)?;
    match version::of_first_byte(first) {
        Some(PROTOCOL) => decode_body(body),
        Some(v10::VERSION) => decode_body::<v10::Message>(body).map(Message::from),
        _ => Err(DecodeError::Version(first)),
    }
}

/// The bincode configuration. Bincode counts a number's size in memory against its limit, and eight bytes in memory may
/// be one on the wire. A limit of one frame would therefore reject valid frames full of small numbers. Memory is
/// bounded by the frame size and by [`super::bounded`] instead.
const fn bincode_config() -> impl Config {
    config::standard().with_limit::<{ limits::FRAME * 8 }>()
}

/// Appends `value`, at most `room` bytes. On an error, `out` may hold a part of it.
pub(crate) fn encode_body<T: serde::Serialize>(value: &T, room: usize, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    struct BoundedWriter<'a> {
        room: usize,
        out: &'a mut Vec<u8>,
    }

    impl Writer for BoundedWriter<'_> {
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            self.room = self
                .room
                .checked_sub(bytes.len())
                .ok_or(bincode::error::EncodeError::UnexpectedEnd)?;
            self.out.extend_from_slice(bytes);
            Ok(())
        }
    }

    bincode::serde::encode_into_writer(value, BoundedWriter { room, out }, bincode_config()).map_err(
        |error| match error {
            bincode::error::EncodeError::UnexpectedEnd => EncodeError::TooLarge,
            other => EncodeError::Unsupported(other.to_string()),
        },
    )
}

/// Decodes one value, which must take up all of `bytes`.
pub(crate) fn decode_body<'de, T: serde::Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, DecodeError> {
    // Borrow text and bytes from the input, so that a false length field causes no allocation.
    match bincode::serde::borrow_decode_from_slice(bytes, bincode_config()) {
        Ok((value, consumed)) if consumed == bytes.len() => Ok(value),
        Ok((_, consumed)) => Err(DecodeError::Trailing(bytes.len() - consumed)),
        Err(bincode::error::DecodeError::UnexpectedEnd { .. }) => Err(DecodeError::Truncated),
        Err(other) => Err(DecodeError::Malformed(other.to_string())),
    }
}
