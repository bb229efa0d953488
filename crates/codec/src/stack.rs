//! Keeps a deeply nested value from overflowing the stack, which would abort the process.
//!
//! The stack space that one level of nesting needs varies with the type and the build, by a factor of ten or more. So a
//! fixed limit on levels would either reject values that a release build reads easily, or fail to protect a debug
//! build.

use std::hint::black_box;

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;

/// This many levels of nesting are read or written without checking the stack.
const UNCHECKED_DEPTH: usize = 256;
/// How many bytes of stack a reader or a writer may use: half the stack of a thread that Rust or tokio has spawned.
const MAX_STACK_BYTES: usize = 1 << 20;
/// The most levels of nesting, for builds in which addresses do not reflect the stack's depth, as under a sanitizer.
const MAX_LEVELS: usize = 16 << 10;

/// The position of the stack when a reader or a writer began.
#[derive(Clone, Copy)]
pub(super) struct Stack(usize);

impl Stack {
    #[inline]
    pub(super) fn here() -> Self {
        let local = 0_u8;
        Self(std::ptr::from_ref(black_box(&local)).addr())
    }

    /// Whether a reader or a writer that is `depth` levels deep may go one level deeper.
    #[inline]
    pub(super) fn has_room(self, depth: usize) -> bool {
        depth < UNCHECKED_DEPTH || depth < MAX_LEVELS && Self::here().0.abs_diff(self.0) < MAX_STACK_BYTES
    }
}

/// Writes a value as plain bincode. Fails if it is nested too deeply, or takes more than `limit` bytes.
pub(super) fn bincode<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Vec<u8>, EncodeError> {
    let mut out = BoundedWriter { bytes: Vec::new(), limit, stack: Stack::here() };
    bincode::serde::encode_into_writer(value, &mut out, bincode::config::standard())?;
    Ok(out.bytes)
}

/// A bincode writer that checks the stack at each write. That is often enough, because each level of a recursive type
/// writes at least a tag or a length.
struct BoundedWriter {
    bytes: Vec<u8>,
    limit: usize,
    stack: Stack,
}

impl Writer for BoundedWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        if !self.stack.has_room(UNCHECKED_DEPTH) {
            return Err(EncodeError::Other("it is nested too deeply"));
        }
        if self.bytes.len() + bytes.len() > self.limit {
            return Err(EncodeError::UnexpectedEnd);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}
