//! The byte encoding of the messages, replies and states of simulated children.

use bytes::Bytes;

use super::truth::Key;

/// The head of the state that a simulated child hands over: its counter, and the instance that the state comes from.
/// The list of its operations follows, and then padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SimState {
    pub(crate) value: u64,
    pub(crate) source: Key,
}

impl SimState {
    const LEN: usize = 28;

    /// Encodes the state in at least `len` bytes.
    pub(crate) fn encode(self, operations: &[u64], len: usize) -> Bytes {
        let mut bytes = self.value.to_le_bytes().to_vec();
        bytes.extend((self.source.0 as u64).to_le_bytes());
        bytes.extend(self.source.1.to_le_bytes());
        bytes.extend(self.source.2.to_le_bytes());

        bytes.extend(
            [operations.len() as u64]
                .iter()
                .chain(operations)
                .flat_map(|word| word.to_le_bytes()),
        );
        bytes.resize(len.max(bytes.len()), 0x5a);
        bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, Vec<u64>)> {
        let word = |at: usize| bytes.get(at..at + 8)?.first_chunk().map(|word| u64::from_le_bytes(*word));
        let incarnation = bytes.get(16..20)?.first_chunk().map(|word| u32::from_le_bytes(*word))?;
        let state = Self {
            value: word(0)?,
            source: (usize::try_from(word(8)?).ok()?, incarnation, word(20)?),
        };
        let count = usize::try_from(word(Self::LEN)?).ok()?;
        Some((state, (1..=count).map(|nth| word(Self::LEN + 8 * nth)).collect::<Option<_>>()?))
    }
}

/// Reads the number of the requested operation from a message to a child.
pub(crate) fn operation_of(payload: &[u8]) -> u64 {
    payload.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Encodes a child's reply: its count of operations, and the operation that it answers.
pub(crate) fn reply_to(operation: u64, value: u64) -> Bytes {
    [value.to_le_bytes(), operation.to_le_bytes()].concat().into()
}

/// Reads from a child's reply the number of the operation that it answers.
pub(crate) fn replied_operation(reply: &[u8]) -> u64 {
    operation_of(reply.get(8..).unwrap_or_default())
}
