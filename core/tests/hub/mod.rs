//! Tests of whole hubs and nodes.

mod any_input;
mod cluster;
mod deep_buffers;
mod fuzzing;
mod hostile;
mod invariants;
mod links;
mod overdue;
mod walks;
