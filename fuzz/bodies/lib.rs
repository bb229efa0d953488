//! The bodies of the fuzz targets. Each takes any bytes, and panics if its property does not hold.
//!
//! The fuzz targets and the core's tests link this library. The tests of other crates include their body as a file
//! instead. Cargo unifies features, so with `full` a change to any crate would rebuild the tests of all the others.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a fuzz target fails by panicking")]
#![allow(missing_docs, missing_debug_implementations, reason = "only tests use this library")]

pub mod config_text;
pub mod core_sequence;
pub mod frame_codec;
pub mod handshake;
pub mod hostile_peer;
pub mod migration_fsm;
pub mod names;
pub mod quorum;
pub mod random_input;
pub mod registry_merge;
pub mod ring;
pub mod wire_decode;

#[cfg(feature = "embed")]
pub mod embedded;

#[cfg(feature = "full")]
pub mod cert_identity;
#[cfg(feature = "full")]
pub mod core_cluster;
#[cfg(feature = "full")]
pub mod cron_text;
#[cfg(feature = "full")]
pub mod decisions_load;
#[cfg(feature = "full")]
pub mod durable_export;
#[cfg(feature = "full")]
pub mod durable_operations;
#[cfg(feature = "full")]
pub mod file_values;
#[cfg(feature = "full")]
pub mod hooks;
#[cfg(feature = "full")]
pub mod id_list;
#[cfg(feature = "full")]
pub mod persist_load;
#[cfg(feature = "full")]
pub mod saved_load;
#[cfg(feature = "full")]
pub mod trace_load;
#[cfg(feature = "full")]
pub mod values;

// These parsers are private to their crates.
#[cfg(feature = "full")]
#[path = "../../crates/durable/src/cron/mod.rs"]
mod cron;
#[cfg(feature = "full")]
#[path = "../../cli/src/client/durable_export/format.rs"]
mod format;
#[cfg(feature = "full")]
#[path = "../../cli/src/client/durable_data/id_list.rs"]
mod id_parser;
#[cfg(feature = "full")]
#[path = "../../cli/src/written/value.rs"]
mod value;

#[cfg(feature = "full")]
use {id_parser::IdList, process_hub_admin::__private::text as input};
