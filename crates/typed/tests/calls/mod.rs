//! The ways in which a message reaches a child.

mod credit;
mod deadlines;
mod direct;
mod frames;
mod groups;
#[cfg(feature = "json")]
mod json;
mod shortcuts;
