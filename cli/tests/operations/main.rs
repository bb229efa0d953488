//! Tests operator actions and faults on clusters of real processes. The tests wait for real timeouts, which takes too
//! long for `cargo test-all`, so `.ci/run operations` runs them.

// The tests control their nodes with signals.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

#[path = "../cluster/support/mod.rs"]
#[expect(dead_code, reason = "only the cluster tests use all of it")]
mod support;

#[cfg(target_os = "linux")]
mod alerts;
mod api_limits;
#[cfg(target_os = "linux")]
mod backlogs;
mod balancers;
mod doctor;
#[cfg(feature = "linearizability-tests")]
mod durable_load;
#[cfg(target_os = "linux")]
mod ends;
mod heals;
mod host;
mod joining;
#[cfg(target_os = "linux")]
mod keepers;
mod lasting;
mod locked_states;
mod log_levels;
mod majorities;
#[cfg(target_os = "linux")]
mod on_call;
#[cfg(target_os = "linux")]
mod programs;
mod requests;
mod shrinking;
mod stand_ins;
