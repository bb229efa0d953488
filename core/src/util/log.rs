//! The log macros of all ProcessHub crates. They take the arguments of `tracing`'s macros.
//!
//! A subscriber can panic. `tracing-subscriber` does so by default when it reports a failed write to a standard error
//! that is closed or full. The panic would end the node in the middle of a step, so these macros contain it. That
//! subscriber keeps the unwritten lines in its buffer until the log works again, which only its own option
//! `log_internal_errors(false)` prevents.

#[cfg(feature = "std")]
extern crate std;

pub use crate::{__log_debug as debug, __log_error as error, __log_info as info, __log_warn as warn};

/// Writes one line, and survives a panic of the subscriber.
#[cfg(feature = "std")]
#[inline]
pub fn contained(write: impl FnOnce()) {
    // A line only reads the node's state, so the panic leaves nothing half changed.
    let _ = std::panic::catch_unwind(core::panic::AssertUnwindSafe(write));
}

/// Writes one line. Without `std`, no panic can be caught.
#[cfg(not(feature = "std"))]
#[inline]
pub fn contained(write: impl FnOnce()) {
    write();
}

#[doc(hidden)]
#[macro_export]
macro_rules! __log_error {
    ($($line:tt)*) => { $crate::__private::log::contained(|| ::tracing::error!($($line)*)) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __log_warn {
    ($($line:tt)*) => { $crate::__private::log::contained(|| ::tracing::warn!($($line)*)) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __log_info {
    ($($line:tt)*) => { $crate::__private::log::contained(|| ::tracing::info!($($line)*)) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __log_debug {
    ($($line:tt)*) => { $crate::__private::log::contained(|| ::tracing::debug!($($line)*)) };
}
