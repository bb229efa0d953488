//! Durable children on real nodes and real stores.

#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

mod any_request;
mod backup;
mod bad_days;
mod callers;
mod children;
mod erasing;
mod events;
#[cfg(feature = "json")]
mod inbox;
mod index;
mod messages;
#[cfg(feature = "postgres")]
mod postgres;
mod queues;
#[cfg(feature = "json")]
mod rejections;
mod releases;
mod requests;
mod retries;
mod rows;
#[cfg(feature = "s3")]
mod s3;
mod sqlite;
mod support;
mod traces;
mod turns;
mod without_rows;
