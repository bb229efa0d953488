//! Tests of membership, on single nodes and on a simulated network.

extern crate std;

mod busy;
mod chaos;
mod cluster;
mod hostile;
mod large;
mod scenarios;
mod steps;
mod verdicts;

/// How many seeds a scenario runs: 2, or 20 with `SIM_LONG=1`.
fn seeds() -> u64 {
    if std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") { 20 } else { 2 }
}
