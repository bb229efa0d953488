//! The library and the simulation of `examples/auction`, as part of the one build of `cargo sim`.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, clippy::expect_used, dead_code, unreachable_pub, reason = "an example and its test")]

extern crate self as auction;

#[path = "../../examples/auction/src/lib.rs"]
mod service;
#[path = "../../examples/auction/tests/simulation.rs"]
mod simulation;

use self::service::*;
