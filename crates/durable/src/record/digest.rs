//! A hash of an encoded message, which shows whether a key is reused for another message.
//!
//! Equal messages must have equal digests. A hash map or hash set is encoded in a different order each time, and a set
//! is encoded like a list. So the digest ignores the order within maps and lists. Digests are stored: it must never
//! change.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::fmt;

use process_hub_typed::__private::layer;
use process_hub_typed::core::hashing::stable_hash;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};

/// How a keyed message was made. A release can encode the same call differently, and so change its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The [fingerprint](layer::fingerprint) of the caller's message type.
    pub(crate) form: u64,
    /// The digest of the outside request from which the caller has built the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<u64>,
    /// The hash of the call's principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<u64>,
}

/// The digest and the origin of a keyed message.
pub(crate) type Identity = (u64, Option<Origin>);

/// Whether a call under a used key is another call. Rule 85: messages of different types cannot be compared, and count
/// as the same call.
pub(crate) fn is_another_call((first, first_origin): Identity, (digest, origin): Identity) -> bool {
    first != digest
        && first_origin
            .zip(origin)
            .is_none_or(|(first, origin)| match first.request.zip(origin.request) {
                Some((first, request)) => first != request,
                None => first.form == origin.form,
            })
}

/// The order within a body's lists counts, because equal requests override different messages.
pub(crate) fn request_digest(route: &str, body: &[u8]) -> u64 {
    pair(stable_hash(route.as_bytes()), digest_of::<true>(body))
}

pub(crate) fn digest(message: &[u8]) -> u64 {
    digest_of::<false>(message)
}

fn digest_of<const IN_ORDER: bool>(value: &[u8]) -> u64 {
    layer::decode::<Digest<IN_ORDER>>(value).map_or_else(|_| stable_hash(value), |digest| digest.0)
}

fn pair(first: u64, second: u64) -> u64 {
    stable_hash([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}

/// `IN_ORDER` makes the order within lists count.
struct Digest<const IN_ORDER: bool>(u64);

impl<const IN_ORDER: bool> Digest<IN_ORDER> {
    fn of(class: u8, bytes: &[u8]) -> Self {
        Self(pair(class.into(), stable_hash(bytes)))
    }
}

impl<'de, const IN_ORDER: bool> Deserialize<'de> for Digest<IN_ORDER> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue::<IN_ORDER>)
    }
}

struct AnyValue<const IN_ORDER: bool>;

impl<'de, const IN_ORDER: bool> Visitor<'de> for AnyValue<IN_ORDER> {
    type Value = Digest<IN_ORDER>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Digest::of(b'0', &[]))
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        self.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Self::Value, D::Error> {
        Ok(Digest(pair(b'?'.into(), Digest::<IN_ORDER>::deserialize(inner)?.0)))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Digest::of(b't', &[value.into()]))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.visit_i128(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.visit_u128(value.into())
    }

    fn visit_i128<E: Error>(self, value: i128) -> Result<Self::Value, E> {
        self.visit_u128(value.cast_unsigned())
    }

    fn visit_u128<E: Error>(self, value: u128) -> Result<Self::Value, E> {
        Ok(Digest::of(b'i', &value.to_le_bytes()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Digest::of(b'f', &value.to_le_bytes()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Digest::of(b's', value.as_bytes()))
    }

    fn visit_bytes<E: Error>(self, value: &[u8]) -> Result<Self::Value, E> {
        Ok(Digest::of(b'b', value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut sum = 0_u64;
        while let Some(Digest(element)) = list.next_element::<Self::Value>()? {
            sum = if IN_ORDER { pair(sum, element) } else { sum.wrapping_add(element) };
        }
        Ok(Digest(pair(b'l'.into(), sum)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut sum = 0_u64;
        while let Some((Digest(key), Digest(value))) = map.next_entry::<Self::Value, Self::Value>()? {
            sum = sum.wrapping_add(pair(key, value));
        }
        Ok(Digest(pair(b'm'.into(), sum)))
    }
}
