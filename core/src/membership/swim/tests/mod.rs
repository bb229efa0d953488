//! Tests of membership, on single nodes and on a simulated network.

extern crate std;

mod busy;
mod chaos;
mod cluster;
mod hostile;
mod large;
mod pings;
mod scenarios;
mod steps;
mod verdicts;

/// The size of a test: `small` in `cargo test`, and `long` with `SIM_LONG=1`.
fn size<T>(small: T, long: T) -> T {
    if std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") {
        long
    } else {
        small
    }
}

/// How many seeds a scenario runs.
fn seeds() -> u64 {
    size(1, 20)
}
