//! Aids for fuzzers, simulators and model checkers. Each needs its feature.

#[cfg(feature = "testing")]
pub mod fuzzing;
#[cfg(feature = "internals")]
pub mod internals;
