//! The frozen step of a flight record. Records of version 3 hold its bytes.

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
        let (step, used) = RecordedStep::decode(bytes)?;
        // Try the frozen type first: a conversion through the current type might not return exactly what was written.
        match record::decode(bytes) {
            Ok(((now, input), _)) => Ok((Self { now, input, effects: step.effects }, used)),
            Err(_) => Ok((step.into(), used)),
        }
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

/// Decodes the frozen input at the start of `bytes`, and returns its length.
pub(crate) fn decode_input(bytes: &[u8]) -> Result<(driver::Input, usize), DecodeError> {
    record::decode::<Input>(bytes).map(|(input, used)| (input.into(), used))
}
