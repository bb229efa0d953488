//! The tests of the helpers and of the conformance test.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod bad_release;
mod belongings;
mod burst;
mod conformance;
mod custom;
mod duties;
#[path = "../../../core/examples/embed.rs"]
mod example;
#[path = "../../../fuzz/bodies/embedded.rs"]
mod fuzz;
mod heals;
mod loops;
mod net;
mod node;
mod os;
mod rooms;
mod scenarios;
mod tls;

use rand::{RngExt, SeedableRng};

/// The size of a test: `small` in `cargo test`, and `long` with `SIM_LONG=1`.
fn size<T>(small: T, long: T) -> T {
    if std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") {
        long
    } else {
        small
    }
}

#[test]
fn fuzz_target_passes_on_its_seeds_and_on_random_bytes() {
    for seed in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/seeds/embedded")).unwrap() {
        fuzz::run(&std::fs::read(seed.unwrap().path()).unwrap());
    }

    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    for _ in 0..size(100, 3_000) {
        fuzz::run(&Vec::from_iter((0..rng.random_range(0..80)).map(|_| rng.random())));
    }
}
