//! Where children run, and which copy is active.

mod operators;
mod policies;
mod replicas;
mod shards;
mod starts;
mod steering;
