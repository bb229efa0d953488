//! The links between nodes.

mod joining;
mod links;
mod names;
