//! Looks into a user's types and encoded values, for the check of a release and for the durable layer.

pub(crate) mod probe;
pub(crate) mod tree;

use bytes::Bytes;
use serde::Serialize;

/// Encodes a value of any size. The result is empty if serde cannot write the value.
pub(crate) fn encode_value(value: &impl Serialize) -> Bytes {
    crate::child::codec::encode_named(value, usize::MAX).unwrap_or_default()
}
