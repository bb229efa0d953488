//! Tests of the harness that run on both madsim and turmoil: `crates/testkit/tests` includes this module too.
//! `crate::sim` names the crate of the simulator in use.

#![allow(clippy::unwrap_used, reason = "a test")]

mod aims;
mod child_calls;
mod coverage;
mod delays;
mod direct;
pub(crate) mod durable;
mod families;
mod hosts;
pub(crate) mod ledger;
mod presence;
mod promises;
#[cfg(tokio_unstable)]
mod repeats;
pub(crate) mod rides;
pub(crate) mod rows;
mod services;
mod stories;
pub(crate) mod streams;
mod swarm;
