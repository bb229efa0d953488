//! Turns an error and its causes into text, for every driver.

use alloc::format;
use alloc::string::{String, ToString};
use core::error::Error;
use core::iter::successors;

/// A limit in bytes that suits a log line, or a reason that goes to another node.
pub const MAX_LEN: usize = 1_024;

/// Ends a chain in which an error is its own cause.
const MAX_CAUSES: usize = 32;
const GAP: &str = " [...] ";

/// Implements `Debug` for public errors as their sentence and its causes. A `main` that returns an error prints `Debug`,
/// and so does `unwrap`; a derived one would hide the remedy.
#[doc(hidden)]
#[macro_export]
macro_rules! debug_as_sentence {
    ($($error:ty),+ $(,)?) => {$(
        impl ::core::fmt::Debug for $error {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                f.write_str(&$crate::__private::causes::with_causes(self, usize::MAX))
            }
        }
    )+};
}

/// The error's text and those of its causes, joined by colons, in at most `max_len` bytes. A longer chain loses its
/// middle, because its two ends name the failed act and the root cause.
#[must_use]
pub fn with_causes(error: &(impl Error + ?Sized), max_len: usize) -> String {
    let mut text = error.to_string();
    for cause in successors(error.source(), |&cause| cause.source()).take(MAX_CAUSES) {
        // Many errors print their cause, and return it too.
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }

    if text.len() <= max_len {
        return text;
    }
    if error.source().is_none() || max_len < GAP.len() {
        return text[..text.floor_char_boundary(max_len)].to_string();
    }

    let half = (max_len - GAP.len()) / 2;
    let head = &text[..text.floor_char_boundary(half)];
    let tail = &text[text.ceil_char_boundary(text.len() - half)..];
    format!("{head}{GAP}{tail}")
}
