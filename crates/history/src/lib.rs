//! The history of a run of ProcessHub nodes: [`checks`] judges it, and [`viewer`] shows it.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod __private;
pub mod checks;
pub mod viewer;
