//! The macros with which ProcessHub's crates test themselves. They are not part of the API, and any release may change
//! them.

/// Whether `invariant!` checks anything. It is a constant so that the core's feature decides for every crate.
pub const CHECKS_INVARIANTS: bool = cfg!(feature = "invariants");

/// Panics if the condition is false, in tests, simulations and fuzz targets. A release evaluates no argument.
///
/// Only a bug in ProcessHub may make the condition false. Bad input from a peer, a file or a caller is an error.
#[doc(hidden)]
#[macro_export]
macro_rules! invariant {
    ($condition:expr, $($message:tt)+) => {
        if $crate::__private::CHECKS_INVARIANTS {
            ::core::assert!($condition, "invariant violated: {}", ::core::format_args!($($message)+));
        }
    };
}

/// Whether a test has switched on this deliberate defect. Always false without the calling crate's feature `sabotage`.
///
/// The defect is a variant of the calling crate's `sabotage::Sabotage`, and `$holder` has a method `is_sabotaged`.
#[doc(hidden)]
#[macro_export]
#[allow(clippy::crate_in_macro_def, reason = "each crate has its own defects")]
macro_rules! sabotaged {
    ($holder:expr, $defect:ident) => {
        ::core::cfg!(feature = "sabotage") && $holder.is_sabotaged(crate::util::sabotage::Sabotage::$defect)
    };
}
