//! The ways in which a message reaches a child.

mod deadlines;
mod direct;
mod frames;
mod groups;
#[cfg(feature = "json")]
mod json;
mod shortcuts;
