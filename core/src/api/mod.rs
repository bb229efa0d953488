//! The values that users and drivers share: identifiers, specs, outcomes of requests, hook events.

pub mod hook;
pub mod id;
pub mod metadata;
pub mod monitor;
pub mod request;
pub mod saved;
pub mod spec;
pub mod steering;
pub mod strategy;
pub(crate) mod time;
mod token;
