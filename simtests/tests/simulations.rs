//! The tests of simulated clusters. They form one binary, so that the simulator is linked only once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod cli;
mod handover;
mod hub;
mod members;
mod placement;
mod quorum;
mod replication;
mod settings;
mod simulator;

/// Whether `SIM_LONG=1` asks for the long form of the tests that have one.
fn long() -> bool {
    std::env::var_os("SIM_LONG").is_some_and(|long| long == "1")
}
