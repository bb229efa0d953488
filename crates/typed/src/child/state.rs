//! The state that a child hands over to its successor.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use process_hub_codec::__private::fields::Difference;
use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::child::ChildError;
use crate::child::codec::{self, Encoding};
use crate::child::moment;

/// The state that a child hands to its successor: any serde value, or raw bytes. At most [`State::MAX_LEN`] bytes
/// encoded.
///
/// A successor may run a newer program. Fields are matched by name, so its state type may add fields with defaults.
/// After a larger change, the successor can try [`State::read`] with each version of the type, the newest first.
#[cfg_attr(not(doctest), doc = include_str!("../examples/state.md"))]
#[derive(Clone)]
pub struct State {
    bytes: Bytes,
    /// Whether the value has a [`Moment`](crate::Moment), so that the successor needs the offset of its clock.
    pub(crate) has_moments: bool,
    /// How many microseconds this node's clock is ahead of the writer's.
    clock_offset: i64,
    /// Only a received state has this.
    decoding: Option<Arc<Mutex<Decoding>>>,
}

/// The outcome of a state in a callback. The callback's result does not show it, since an error is any text.
#[derive(Default)]
struct Decoding {
    /// The bytes that the fullest read has skipped. A callback may look at a part of the state first.
    skipped: Option<usize>,
    /// How the state differs from the type of that read.
    difference: Difference,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for State {}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("State").field(&self.bytes).finish()
    }
}

impl State {
    /// The largest state that can be handed over, in bytes.
    pub const MAX_LEN: usize = limits::STATE;

    /// Encodes a value as a state.
    ///
    /// # Errors
    /// When serde cannot write the value, or it has more than [`State::MAX_LEN`] bytes encoded.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<State, ChildError> {
        Self::encoded(value, Encoding::default())
    }

    /// Like [`State::of`], but in the given encoding. [`State::read`] reads either encoding.
    ///
    /// # Errors
    /// As [`State::of`].
    pub fn encoded<T: Serialize + ?Sized>(value: &T, encoding: Encoding) -> Result<State, ChildError> {
        let (bytes, has_moments) = moment::detect(|| codec::encode_state(value, encoding));
        Ok(State { bytes: bytes?, has_moments, clock_offset: 0, decoding: None })
    }

    /// Uses these bytes as a state, without copying them. No move converts a [`Moment`](crate::Moment) in them.
    ///
    /// # Errors
    /// When `bytes` is longer than [`State::MAX_LEN`].
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<State, ChildError> {
        let bytes = bytes.into();
        codec::check_state(bytes.len())?;
        Ok(State { bytes, has_moments: false, clock_offset: 0, decoding: None })
    }

    /// Decodes the state, and converts each [`Moment`](crate::Moment) in it to this node's clock.
    ///
    /// If the state has a value in a field that `T` does not know, and also lacks a field that `T` writes, the move fails
    /// after [`accept_handover`](crate::Child::accept_handover): see [`RETIRED_FIELDS`](crate::Child::RETIRED_FIELDS).
    /// Of several reads, the one that skips least counts.
    ///
    /// # Errors
    /// When the state is not exactly one value of that type.
    pub fn read<T: Serialize + DeserializeOwned>(&self) -> Result<T, ChildError> {
        let (value, ignored) = moment::shift(self.clock_offset, || codec::decode_state_with_ignored(&self.bytes))?;
        if let Some(mut decoding) = self.decoding()
            && decoding.skipped.is_none_or(|before| ignored.bytes < before)
        {
            decoding.skipped = Some(ignored.bytes);
            decoding.difference = Difference::of_state(&self.bytes, &value, &ignored);
        }

        Ok(value)
    }

    /// The encoded state.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the encoded state.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Wraps a state received from another copy. Its size has already been checked.
    pub(crate) fn received(bytes: Bytes) -> State {
        State { bytes, has_moments: false, clock_offset: 0, decoding: Some(Arc::default()) }
    }

    pub(crate) fn with_clock_offset(self, clock_offset: i64) -> State {
        State { clock_offset, ..self }
    }

    pub(crate) fn difference(&self) -> Difference {
        self.decoding().map(|decoding| decoding.difference.clone()).unwrap_or_default()
    }

    fn decoding(&self) -> Option<MutexGuard<'_, Decoding>> {
        Some(self.decoding.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_decode_only_as_their_type() {
        let state = State::of(&("total", 7_i64)).unwrap();
        assert_eq!(state.read::<(String, i64)>().unwrap(), ("total".to_owned(), 7));
        assert!(state.read::<(String, i64, bool)>().is_err());
        assert!(state.read::<String>().is_err(), "nothing may be left over");
        assert_eq!(State::received(state.bytes().clone()), state);
    }

    #[test]
    fn oversized_states_are_refused() {
        let bytes = vec![0; State::MAX_LEN + 1];
        let refused = State::from_bytes(bytes).unwrap_err();
        assert_eq!(refused.as_str(), "the value has 67108865 bytes encoded, the limit is 67108864: make it smaller");
    }
}
