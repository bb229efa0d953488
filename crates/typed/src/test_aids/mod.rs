//! Aids for the tests of users: of one child, of a release, and of a runtime with its transport.

#[cfg(feature = "conformance")]
pub mod conformance;
#[cfg(feature = "json")]
pub mod release;
pub mod testing;
