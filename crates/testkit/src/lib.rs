//! Simulation tests for your own children: random faults, invariants, shrinking and failure reports.
//!
//! Use this crate through `process_hub::madsim` or `process_hub::turmoil`, which supply the simulator and re-export the
//! items that a test needs. A test builds a [`Simulation`], and gives it a scenario that uses the [`Cluster`]:
//!
//! ```ignore
//! use process_hub::turmoil::{Faults, Simulation};
//!
//! Simulation::of(|hub| hub).faults(Faults::any()).seeds(0..2).run(|cluster| async move {
//!     cluster.quiet().await;
//!     assert_eq!(cluster.hub(0).members().len(), 3);
//! });
//! ```
//!
//! The guide is `docs/core/simulate-your-cluster.md`, in the project's source. To add another simulator, implement the
//! traits in [`platform`].
//!
//! The default feature `durable` adds a simulated store for durable children, and calls to them.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(feature = "durable"), allow(dead_code, reason = "only durable children use some of the shared parts"))]

mod aims;
mod child_calls;
mod client;
mod cluster;
mod coverage;
mod database;
mod delays;
mod disk;
#[cfg(feature = "durable")]
mod durable;
mod failure;
mod faults;
mod gate;
mod history;
mod hosts;
mod inject;
mod interrupt;
mod invariants;
mod log;
mod machine;
mod marks;
mod network;
mod notes;
mod panics;
mod paths;
pub mod platform;
mod process;
mod progress;
mod proxies;
mod relay;
mod run;
mod seeds;
mod shrink;
mod simulation;
mod store_faults;
mod story;
mod strategies;
mod subscriptions;
mod swarm;
mod sweep;
mod transcript;
#[cfg(feature = "turmoil")]
pub mod turmoil;
mod watchdog;
mod witness;
mod world;

pub use cluster::Cluster;
pub use coverage::Reached;
pub use database::Database;
pub use failure::{Failure, Promise};
pub use faults::{Fault, Faults};
pub use hosts::Host;
pub use machine::Machine;
pub use notes::note;
pub use seeds::{seed, seeds};
// Users see `Simulation` only as an alias, so a link to it from another item would be dead in their reference.
pub use simulation::{Ran, Simulation};

/// What the other crates of ProcessHub need of this one. It may change in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::cluster::Throttle;
}
