//! The JSON types and input checks that the server shares with its client, the program `process-hub`.

#![allow(missing_docs, reason = "only the hidden module `__private` exports these items")]

mod address;
pub mod api;
pub mod exact;
pub mod pass;
pub mod size;
pub mod text;

pub use self::address::is_loopback;
