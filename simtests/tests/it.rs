//! The tests of simulated clusters, as one program: each file by itself would be compiled and linked with all of the simulator
//! again.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod handover;
mod hub;
mod members;
mod placement;
mod quorum;
mod replication;
mod settings;
mod simulator;
