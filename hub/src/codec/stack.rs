//! Keeps a deeply nested value from overflowing its reader's stack, which would abort the process.
//!
//! A level's cost depends on the type and on the build, by a factor of ten or more. A fixed number of levels would
//! either reject values that a release build reads with ease, or not protect a debug build.

use std::hint::black_box;

/// This many levels are read without a look at the stack.
const SHALLOW: usize = 256;
/// The stack that a reader may use: half of that of a thread that Rust or tokio has spawned.
const BYTES: usize = 1 << 20;
/// The limit where addresses do not reflect the stack's depth, as under a sanitizer.
const DEEPEST: usize = 16 << 10;

/// The position of the stack when a reader began.
#[derive(Clone, Copy)]
pub(super) struct Stack(usize);

impl Stack {
    #[inline]
    pub(super) fn here() -> Self {
        let local = 0_u8;
        Self(std::ptr::from_ref(black_box(&local)).addr())
    }

    /// Whether a reader that is `depth` levels deep may enter another.
    #[inline]
    pub(super) fn has_room(self, depth: usize) -> bool {
        depth < SHALLOW || depth < DEEPEST && Self::here().0.abs_diff(self.0) < BYTES
    }
}
