//! Benchmarks state handover over real TCP on loopback. Each benchmark is a single run whose results are checked.
//!
//! `cargo bench -p process-hub-tcp --bench handover -- calls --children 1000`: counters under steady calls while nodes
//! join, drain and leave one after another. Every increment has a unique number, to check that no acknowledged
//! increment is lost or applied twice.
//!
//! `cargo bench -p process-hub-tcp --bench handover -- states --count 200 --mib 1`: states of that size move from one
//! process to another. The peak memory of each process is checked against a bound.

#![expect(clippy::unwrap_used, reason = "a bench ends where what it needs is not there")]

mod calls;
mod states;

use std::time::{Duration, Instant};

use process_hub_typed::core::config::{HubConfig, Migration};
use process_hub_typed::core::id::{ChildId, HubId};

/// The timeout for every wait in these benchmarks.
const TIMEOUT: Duration = Duration::from_secs(120);

fn main() {
    let mode = std::env::args().nth(1).unwrap_or_default();
    match mode.as_str() {
        "states" => states::run(argument("--count", 200), argument("--mib", 1)),
        "source" => states::source(argument("--count", 1), argument("--mib", 1)),
        "destination" => states::destination(argument("--count", 1), argument("--mib", 1)),
        // Any other argument selects the `calls` benchmark, because `cargo bench` itself passes `--bench`.
        _ => calls::run(argument("--children", 1_000), argument("--rounds", 10)),
    }
}

fn config() -> HubConfig {
    let migration = Migration::hot_swap();
    HubConfig { migration, ..HubConfig::new(HubId::new("bench").unwrap()) }
}

fn id(n: usize) -> ChildId {
    ChildId::new(format!("child-{n}")).unwrap()
}

async fn until(label: &str, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < end, "it takes longer than {TIMEOUT:?} until {label}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

fn row(label: &str, figure: impl std::fmt::Display) {
    println!("| {label} | {figure} |");
}

fn argument(name: &str, usual: usize) -> usize {
    let mut arguments = std::env::args().skip_while(|argument| argument != name).skip(1);
    arguments.next().map_or(usual, |value| value.parse().unwrap())
}
