//! Tests of membership, on single nodes and on a simulated network.

extern crate std;

mod busy;
mod chaos;
mod cluster;
mod hostile;
mod scenarios;
mod steps;
mod verdicts;
