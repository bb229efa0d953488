//! Model checking: every order of events in small clusters of real hubs, with a bounded number of faults.
//!
//! The simulator samples long runs of whole nodes. These tests enumerate *all* short runs of the hub alone. A scenario
//! has three hubs, a few requests and a few faults, and the checker tries every order of messages, timers, child events
//! and faults. `docs/internals/testing.md` describes the limits.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod act;
mod cluster;
mod counts;
mod print;
mod properties;
mod quorum;
#[cfg(feature = "sabotage")]
mod sabotage;
mod scenarios;
mod state;
