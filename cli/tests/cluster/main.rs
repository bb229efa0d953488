//! End-to-end tests that run several `process-hub` processes over loopback.
//!
//! Tests wait for conditions with a deadline. Every process ends with the test that started it.

// The tests control their nodes with signals.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a test ends where what it needs is not there")]

mod subscribing;
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "some tests run only on Linux"))]
mod support;

mod admin;
mod backup;
mod bad_input;
mod bad_releases;
mod behind_a_proxy;
mod blackbox;
mod busy_rolls;
mod careless_releases;
mod changing;
mod children;
mod cli;
mod data;
mod demo;
mod durable;
mod embedded;
mod events;
mod export;
mod failures;
mod files;
#[cfg(target_os = "linux")]
mod finding;
mod gateway;
mod generated;
mod health;
mod inbox;
mod keys;
mod listings;
mod manual;
mod metrics;
mod mixed;
mod moves;
mod names;
mod numbers;
mod old_files;
mod on_call;
mod partitions;
mod probes;
#[cfg(target_os = "linux")]
mod programs;
mod quorums;
mod rates;
mod record;
mod recovery;
mod releases;
mod rolling;
mod rolling_load;
mod searching;
mod selectors;
mod settings;
mod slips;
mod snapshots;
mod steering;
mod store_slips;
mod strategies;
mod target_node;
mod tls;
mod traces;
mod upgrades;
mod users;
mod written;
