//! Where children run, and which copy is active.

mod operators;
mod policies;
mod replicas;
mod starts;
mod steering;
