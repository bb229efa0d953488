//! The values that users and drivers share: identifiers, specs, settings, inputs, effects and outcomes.

pub(crate) mod bounded;
pub mod config;
pub mod driver;
pub mod hook;
pub mod host;
pub mod id;
pub mod metadata;
pub mod monitor;
pub mod request;
pub mod saved;
pub mod spec;
pub(crate) mod status;
pub mod steering;
pub mod strategy;
pub(crate) mod time;
mod token;
