//! The files that a node writes: its data directory, and its flight record.
//!
//! Each has writer threads of its own, so that a slow disk never blocks the node. The driver decides their content.

pub(crate) mod data;
mod private;
pub(crate) mod record;
