//! The library and the simulation of `examples/pollers`, as part of the one build of `cargo sim`.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, dead_code, unreachable_pub, reason = "an example and its test")]

extern crate self as pollers;

#[path = "../../examples/pollers/src/lib.rs"]
mod service;
#[path = "../../examples/pollers/tests/simulation/main.rs"]
mod simulation;

use self::service::*;
