//! One step of a flight record (a recording of a node's inputs, for replay), using the frozen (deprecated) types.
//! Records store steps in this encoding.

use alloc::vec::Vec;

use super::input::Input;
use crate::driver;
use crate::time::Time;
use crate::wire::record::{self, RecordedStep};
use crate::wire::{DecodeError, EncodeError};

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use `RecordedStep`")]
pub struct Entry {
    pub now: Time,
    pub input: Input,
    pub effects: u64,
}

impl Entry {
    pub fn open(now: Time, input: &Input, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        record::encode(&(now, input), out)
    }

    pub fn close(effects: u64, out: &mut Vec<u8>) {
        RecordedStep::close(effects, out);
    }

    #[must_use]
    pub fn reads_back(opened: &[u8]) -> bool {
        RecordedStep::reads_back(opened)
    }

    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        let ((now, input), used) = record::decode(bytes)?;
        let effects = bytes[used..].first_chunk().ok_or(DecodeError::Truncated)?;
        Ok((Self { now, input, effects: u64::from_le_bytes(*effects) }, used + effects.len()))
    }
}

impl From<RecordedStep> for Entry {
    fn from(step: RecordedStep) -> Self {
        Self { now: step.now, input: Input::carrying(step.input), effects: step.effects }
    }
}

impl From<Entry> for RecordedStep {
    fn from(entry: Entry) -> Self {
        Self { now: entry.now, input: entry.input.into(), effects: entry.effects }
    }
}

/// Appends the time and the input of a step to `out`, encoded as the frozen (deprecated) `Input` type.
pub(crate) fn encode_step(now: Time, input: &driver::Input, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    Entry::open(now, &Input::carrying(input.clone()), out)
}

/// Decodes the time and the input at the start of `bytes`. Also returns their length in bytes.
pub(crate) fn decode_step(bytes: &[u8]) -> Result<(Time, driver::Input, usize), DecodeError> {
    record::decode::<(Time, Input)>(bytes).map(|((now, input), used)| (now, input.into(), used))
}
