//! How the bytes of a link travel and are secured: the implementations of the driver's trait `Transport`.
//!
//! A transport never reads a message, and never judges a peer's health.

pub(crate) mod busy_poll;
pub(crate) mod tcp;
#[cfg(feature = "tls")]
pub(crate) mod tls;
