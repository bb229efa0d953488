//! A node's interface: identifiers, inputs, effects and requests.

pub mod effect;
pub mod hook;
pub mod id;
pub(crate) mod input;
pub mod request;
pub mod saved;
pub mod spec;
pub mod steering;
pub mod strategy;
pub(crate) mod time;
