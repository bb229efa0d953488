//! The tests of simulated clusters, as one program: each file by itself would be compiled and linked with all of the simulator
//! again.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod at_rest;
mod beside;
mod budget;
mod conformance;
mod decisions;
mod defects;
mod found;
mod history;
mod large;
mod leases;
mod lives;
mod migration;
mod own_strategies;
mod policies;
mod quorum;
mod recovery;
mod replication;
mod rolling;
mod scenarios;
mod steering;
mod stream;
mod sweep;
mod synchronization;
