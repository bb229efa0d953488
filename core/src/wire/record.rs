//! Flight records: a node's arguments and inputs as bytes, enough to replay it exactly.
//!
//! A node is a function of its configuration, its boot, its seed, and each `(now, Input)`. A record of these is not a
//! message: it is read by the version that wrote it, on a machine of the same word size, and it is never taken from
//! another node.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bincode::config::{self, Config};
use serde::{Deserialize, Serialize};

use super::codec::{DecodeError, EncodeError};
use crate::config::NodeConfig;
use crate::driver::Input;
use crate::id::Boot;
use crate::time::Time;

#[doc(hidden)]
#[allow(deprecated, reason = "their old path")]
pub use crate::compat::{Entry, Fingerprint};

/// The version of the encodings that this release writes. A record names it.
pub const VERSION: u16 = 4;

/// The versions that [`RecordedStep::decode`] reads.
pub const READABLE: RangeInclusive<u16> = 3..=VERSION;

/// The byte before an [`Input`]. Version 3 has the frozen input there, whose first byte is lower.
const INPUT: u8 = 8;

/// The beginning of a node: what [`crate::Node::new`] was given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beginning {
    /// Its configuration.
    pub config: NodeConfig,
    /// The incarnation.
    pub boot: Boot,
    /// The seed of its random decisions.
    pub seed: u64,
}

/// One step of a node.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RecordedStep {
    /// When.
    pub now: Time,
    /// The input.
    pub input: Input,
    /// The rolling hash over all effects, those of this step included: see [`Fingerprint`](crate::driver::Fingerprint).
    pub effects: u64,
}

/// A claimed length allocates nothing: text and bytes are copied from the input, and lists grow as elements arrive.
const fn format() -> impl Config {
    config::standard().with_limit::<{ 1 << 30 }>()
}

pub(crate) fn encode(value: &impl Serialize, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    struct Into<'a>(&'a mut Vec<u8>);

    impl bincode::enc::write::Writer for Into<'_> {
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            self.0.extend_from_slice(bytes);
            Ok(())
        }
    }

    let start = out.len();
    bincode::serde::encode_into_writer(value, Into(out), format()).map(|_| ()).map_err(|error| {
        out.truncate(start);
        EncodeError::Unsupported(alloc::format!("{error}"))
    })
}

pub(crate) fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, usize), DecodeError> {
    bincode::serde::borrow_decode_from_slice(bytes, format()).map_err(|error| match error {
        bincode::error::DecodeError::UnexpectedEnd { .. } => DecodeError::Truncated,
        other => DecodeError::Malformed(alloc::format!("{other}")),
    })
}

impl Beginning {
    /// Appends it to `out`.
    ///
    /// # Errors
    /// When a field cannot be expressed; `out` is then as it was.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode(self, out)
    }

    /// The beginning that `bytes` begin with, and its length in bytes.
    ///
    /// # Errors
    /// When they are anything else.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        decode(bytes)
    }
}

impl RecordedStep {
    /// Appends a step whose effects are not known yet to `out`. [`RecordedStep::close`] completes it.
    ///
    /// # Errors
    /// When a field cannot be expressed; `out` is then as it was.
    pub fn open(now: Time, input: &Input, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode(&(now, INPUT, input), out)
    }

    /// Completes the step that was opened last.
    pub fn close(effects: u64, out: &mut Vec<u8>) {
        // The fixed size keeps it out of the way of what may fail.
        out.extend_from_slice(&effects.to_le_bytes());
    }

    /// Whether the bytes that [`RecordedStep::open`] appended can be decoded. They cannot if a caller's request exceeds a
    /// limit of the decoder.
    #[must_use]
    pub fn reads_back(opened: &[u8]) -> bool {
        decode_opened(opened).is_ok_and(|(_, _, used)| used == opened.len())
    }

    /// The step that `bytes` begin with, and its length in bytes.
    ///
    /// # Errors
    /// When they are anything else.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        let (now, input, used) = decode_opened(bytes)?;
        let effects = bytes[used..].first_chunk().ok_or(DecodeError::Truncated)?;
        Ok((Self { now, input, effects: u64::from_le_bytes(*effects) }, used + effects.len()))
    }
}

/// The time and the input that `bytes` begin with, and their length in bytes.
fn decode_opened(bytes: &[u8]) -> Result<(Time, Input, usize), DecodeError> {
    let (now, at) = decode(bytes)?;
    let (input, used) = match &bytes[at..] {
        [INPUT, rest @ ..] => decode(rest).map(|(input, used)| (input, used + 1))?,
        frozen => crate::compat::decode_input(frozen)?,
    };
    Ok((now, input, at + used))
}
