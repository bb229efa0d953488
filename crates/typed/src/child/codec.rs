//! Encodes the values of each kind of child as that kind asks, with `process-hub-codec`.

use bytes::Bytes;
use process_hub_codec as codec;
use process_hub_codec::__private::parameters::{self, Decoded, Signature};
use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::child::Child;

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
        if codec::has_mark(bytes) { Self::MessagePack } else { Self::Bincode }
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
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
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

process_hub_core::debug_as_sentence!(CodecError);

/// `CodecError` is no re-export of the codec's error, because the semver checks would report that as its removal.
fn from_codec(error: codec::Error) -> CodecError {
    match error {
        codec::Error::Decode(why) => CodecError::Decode(why),
        codec::Error::Encode(why) => CodecError::Encode(why),
        codec::Error::TooLarge { len, limit } => CodecError::TooLarge { len, limit },
        other => CodecError::Encode(other.to_string()),
    }
}

/// Encodes a child's arguments.
pub(crate) fn encode_args<C: Child>(args: &C::Args) -> Result<Bytes, CodecError> {
    match C::ENCODING {
        Encoding::MessagePack => codec::encode_args(args).map_err(from_codec),
        Encoding::Bincode => codec::encode_bincode(args, limits::PAYLOAD).map_err(from_codec),
    }
}

/// Decodes a child's arguments, which an earlier release may have written.
pub(crate) fn decode_args<C: Child>(bytes: &[u8]) -> Result<C::Args, CodecError> {
    decode_args_with_ignored::<C>(bytes).map(|decoded| decoded.value)
}

/// Like [`decode_args`], and names an argument that `start` does not take.
pub(crate) fn decode_args_with_ignored<C: Child>(bytes: &[u8]) -> Result<Decoded<C::Args>, CodecError> {
    let whole = |value| Decoded { value, ignored: None };
    let migrated = || C::migrate_args(OldArgs(bytes));
    if is_former_bincode::<C>(bytes) {
        // An earlier release wrote these bytes as bincode, perhaps from another type. Try the migration first, because
        // the current type might misread them.
        return migrated().map_or_else(|| decode(bytes), Ok).map(whole);
    }

    // If migration fails too, report the error for the current type: it is the more useful one for an operator.
    // The kind's own conversion comes before the rule for parameters, because it may give a new parameter a value.
    match codec::decode(bytes).or_else(|error| migrated().ok_or(error)) {
        Ok(args) => Ok(whole(args)),
        Err(error) => parameters::convert(bytes, C::__START, error).map_err(from_codec),
    }
}

/// Whether [`decode_args`] gets these arguments from [`Child::migrate_args`].
#[cfg(feature = "json")]
pub(crate) fn are_args_migrated<C: Child>(bytes: &[u8]) -> bool {
    let is_asked = is_former_bincode::<C>(bytes) || decode::<C::Args>(bytes).is_err();
    is_asked && C::migrate_args(OldArgs(bytes)).is_some()
}

fn is_former_bincode<C: Child>(bytes: &[u8]) -> bool {
    Encoding::of(bytes) == Encoding::Bincode && C::ENCODING != Encoding::Bincode
}

/// Encodes a call or a cast, so that a release without one of its required parameters refuses it.
pub(crate) fn encode_message<C: Child>(message: &C::Message) -> Result<Bytes, CodecError> {
    match C::ENCODING {
        Encoding::MessagePack => parameters::encode_message(message, C::__MESSAGES).map_err(from_codec),
        Encoding::Bincode => encode(message, Encoding::Bincode),
    }
}

/// Like [`encode_message`], in a form that keeps the names. `signatures` describe `T`.
pub(crate) fn encode_request<T: Serialize>(
    request: &T,
    signatures: &[Signature],
    limit: usize,
) -> Result<Bytes, CodecError> {
    parameters::encode_named(request, signatures, limit).map_err(from_codec)
}

/// Decodes a message, which a release with other parameters may have written.
#[inline]
pub(crate) fn decode_message<C: Child>(bytes: &Bytes) -> Result<Decoded<C::Message>, CodecError> {
    parameters::decode_message(bytes, C::__MESSAGES).map_err(from_codec)
}

/// Like [`decode_message`], for a message that may be as large as a state. `signatures` describe `T`.
pub(crate) fn decode_request<T: DeserializeOwned>(
    bytes: &[u8],
    signatures: &[Signature],
) -> Result<Decoded<T>, CodecError> {
    parameters::decode(bytes, signatures).map_err(from_codec)
}

/// Encodes a value of at most [`limits::PAYLOAD`] bytes.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T, encoding: Encoding) -> Result<Bytes, CodecError> {
    match encoding {
        Encoding::MessagePack => codec::encode(value).map_err(from_codec),
        Encoding::Bincode => codec::encode_bincode(value, limits::PAYLOAD).map_err(from_codec),
    }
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
    codec::decode(bytes).map_err(from_codec)
}

/// Like [`decode`], but a value that is a large [`Bytes`] shares the memory of `bytes`.
pub(crate) fn decode_shared<T: DeserializeOwned + 'static>(bytes: &Bytes) -> Result<T, CodecError> {
    codec::__private::decode_shared(bytes).map_err(from_codec)
}

/// Encodes a child's state, of at most [`limits::STATE`] bytes.
pub(crate) fn encode_state<T: Serialize + ?Sized>(value: &T, encoding: Encoding) -> Result<Bytes, CodecError> {
    match encoding {
        Encoding::MessagePack => codec::encode_state(value).map_err(from_codec),
        Encoding::Bincode => codec::encode_bincode(value, limits::STATE).map_err(from_codec),
    }
}

/// Encodes a value of at most `limit` bytes in a form that keeps the names of its fields.
pub(crate) fn encode_named<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Bytes, CodecError> {
    codec::encode_named(value, limit).map_err(from_codec)
}

/// Decodes a value that may be as large as a state.
pub(crate) fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::__private::decode_large(bytes).map_err(from_codec)
}

/// Decodes a child's state, and names the fields that `T` has ignored.
pub(crate) fn decode_state_with_ignored<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, codec::__private::IgnoredFields), CodecError> {
    codec::__private::decode_large_with_ignored(bytes).map_err(from_codec)
}

/// Fails if a state of `len` bytes is too large to be handed over.
pub(crate) fn check_state(len: usize) -> Result<(), CodecError> {
    if len > limits::STATE {
        Err(CodecError::TooLarge { len, limit: limits::STATE })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migration_is_asked_first_about_old_bincode() {
        struct Widened<const IS_BINCODE: bool>;

        impl<const IS_BINCODE: bool> Child for Widened<IS_BINCODE> {
            const KIND: &'static str = "widened";
            const ENCODING: Encoding = if IS_BINCODE { Encoding::Bincode } else { Encoding::MessagePack };
            type Args = i64;
            type Message = ();
            type Reply = ();

            fn migrate_args(old: OldArgs<'_>) -> Option<i64> {
                old.read::<u32>().ok().map(i64::from)
            }
            async fn start(_: i64, _: &mut crate::Context<Self>) -> Result<Self, crate::ChildError> {
                Ok(Self)
            }
            async fn handle(&mut self, (): (), _: &mut crate::Context<Self>) {}
        }

        let stored = |bytes: Result<Bytes, _>| decode_args::<Widened<false>>(&bytes.unwrap());
        assert_eq!(stored(encode(&60_u32, Encoding::Bincode)), Ok(60));
        assert_eq!(stored(encode(&i64::MIN, Encoding::Bincode)), Ok(i64::MIN));
        assert_eq!(decode_args::<Widened<true>>(&encode_args::<Widened<true>>(&60).unwrap()), Ok(60));
    }
}
