//! Durable children on real nodes and real stores.

#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

mod any_request;
mod bad_days;
mod children;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "s3")]
mod s3;
mod sqlite;
mod support;
mod traces;
