//! Tests of the harness that `transport-turmoil` runs too. `crate::sim` is the simulator's crate.

#![allow(clippy::unwrap_used, reason = "a test")]

mod direct;
mod families;
pub(crate) mod ledger;
mod promises;
