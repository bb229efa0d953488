//! Flight records: a node's arguments and inputs as bytes, enough to replay it exactly.
//!
//! A node's behaviour depends only on its configuration, its boot, its seed, and each `(now, Input)`. A record of these
//! is not a network message: it replays exactly only in the release that wrote it, on a machine of the same word size,
//! and it is never accepted from another node.

mod format_1_3;
mod format_1_4;

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bincode::config::{self, Config};
use serde::{Deserialize, Serialize};

use super::codec::{DecodeError, EncodeError};
use crate::config::NodeConfig;
use crate::driver::Input;
use crate::id::Boot;
use crate::time::Time;

/// The version in which this build encodes steps: the second number of a record's format, as in 1.5.
pub const VERSION: u16 = 5;

/// The versions that this build reads. A record states its version, and a reader rejects any other.
pub const VERSIONS: RangeInclusive<u16> = 3..=VERSION;

/// The start of a flight record: the arguments of [`crate::Node::new`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beginning {
    /// The node's configuration.
    pub config: NodeConfig,
    /// The node's incarnation number.
    pub boot: Boot,
    /// The seed of the node's random decisions.
    pub seed: u64,
}

/// One step of a node.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RecordedStep {
    /// The time of the step.
    pub now: Time,
    /// The input.
    pub input: Input,
    /// The rolling hash over all effects, those of this step included: see [`Fingerprint`](crate::driver::Fingerprint).
    pub effects: u64,
}

/// The bincode configuration. A length field alone cannot cause an allocation: text and bytes are copied from the
/// input, and lists grow as elements arrive.
const fn bincode_config() -> impl Config {
    config::standard().with_limit::<{ 1 << 30 }>()
}

pub(crate) fn encode(value: &impl Serialize, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    struct VecWriter<'a>(&'a mut Vec<u8>);

    impl bincode::enc::write::Writer for VecWriter<'_> {
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            self.0.extend_from_slice(bytes);
            Ok(())
        }
    }

    let start = out.len();
    bincode::serde::encode_into_writer(value, VecWriter(out), bincode_config())
        .map(|_| ())
        .map_err(|error| {
            out.truncate(start);
            EncodeError::Unsupported(alloc::format!("{error}"))
        })
}

pub(crate) fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, usize), DecodeError> {
    bincode::serde::borrow_decode_from_slice(bytes, bincode_config()).map_err(|error| match error {
        bincode::error::DecodeError::UnexpectedEnd { .. } => DecodeError::Truncated,
        other => DecodeError::Malformed(alloc::format!("{other}")),
    })
}

impl Beginning {
    /// Appends the encoded arguments to `out`.
    ///
    /// # Errors
    /// When a field cannot be encoded. `out` is then unchanged.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode(self, out)
    }

    /// Decodes a `Beginning` from the start of `bytes`. Also returns its length in bytes.
    ///
    /// # Errors
    /// When `bytes` do not start with a valid `Beginning`.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        decode(bytes)
    }
}

impl RecordedStep {
    /// Appends a step whose effects are not known yet to `out`. [`RecordedStep::close`] completes it.
    ///
    /// # Errors
    /// When a field cannot be encoded. `out` is then unchanged.
    pub fn open(now: Time, input: &Input, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode(&(now, input), out)
    }

    /// Completes the step that was opened last.
    pub fn close(effects: u64, out: &mut Vec<u8>) {
        // Written with a fixed size, bypassing the encoder, so that this cannot fail.
        out.extend_from_slice(&effects.to_le_bytes());
    }

    /// Whether the bytes that [`RecordedStep::open`] appended can be decoded. They cannot if a caller's request exceeds
    /// a limit of the decoder.
    #[must_use]
    pub fn reads_back(opened: &[u8]) -> bool {
        decode::<(Time, Input)>(opened).is_ok_and(|(_, used)| used == opened.len())
    }

    /// Decodes a step from the start of `bytes`. Also returns its length in bytes.
    ///
    /// # Errors
    /// When `bytes` do not start with a valid step.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        Self::decode_in(VERSION, bytes)
    }

    /// Like [`RecordedStep::decode`], for a step of a record that states `version`.
    ///
    /// # Errors
    /// When `bytes` do not start with a valid step, or `version` is not among [`VERSIONS`].
    pub fn decode_in(version: u16, bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        let ((now, input), used) = match version {
            3 => format_1_3::decode(bytes)?,
            4 => format_1_4::decode(bytes)?,
            VERSION => decode(bytes)?,
            _ => {
                return Err(DecodeError::Malformed(alloc::format!("this release reads no steps of version {version}")));
            }
        };

        let effects = bytes[used..].first_chunk().ok_or(DecodeError::Truncated)?;
        Ok((Self { now, input, effects: u64::from_le_bytes(*effects) }, used + effects.len()))
    }
}
