//! The tests of the core from outside, as one program: each file by itself would be compiled and linked with all of the core again.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod compat;
mod config_text;
mod handover;
mod hub;
mod messages;
mod peers;
mod placement;
mod quorum;
mod replication;
mod requests;
mod settings;
mod supervision;
mod wire;
mod world;
