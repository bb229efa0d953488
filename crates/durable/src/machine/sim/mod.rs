//! Simulates a long life: real [`Host`](super::Host)s and [`Controller`](super::Controller)s on a virtual clock, with
//! models of everything around them. Limits are tiny, so a few children reach them.
//!
//! | file | job |
//! |---|---|
//! | `story` | draws a seed's limits, workloads and faults |
//! | `hardships` | workloads that replace scheduled work or fill records, and faults that last |
//! | `world` | the clock and the nodes |
//! | `store` | heads and rows, and how requests for them fail |
//! | `callers` | carries the attempts of calls and deliveries |
//! | `callbacks` | the children's code, which checks what it reads |
//! | `activities` | the outside world, on which activities work |
//! | `leaving` | nodes that leave in order, or only seem dead |
//! | `operating` | an operator's acts on activities and alarms, erasures, and the oracle for limits |
//! | `backup` | backups, restores, exports and imports |
//! | `commands` | the node to which the shipped backup and restore send their requests |
//! | `ledger` | the oracles for calls, messages, requests, starvation and growth |
//! | `index` | the releases' indexes, and the oracle for searches |
//! | `queues` | workloads that make queues long, and the oracles for queues in rows |
//! | `strangers` | the oracle for a message beside silent receivers |
//! | `memory` | the oracle for memory |
//! | `lull` | the oracles for punctual work and for leaks, whenever the nodes have nothing to do |
//! | `breaches` | shows each oracle failing |
//! | `limits` | counts the steps that meet each limit |
//!
//! `SIM_SEEDS=A..B` chooses the seeds, and `SIM_TRACE=1` prints every input and effect.

/// Fails the run in the name of an oracle.
macro_rules! check {
    ($oracle:literal, $holds:expr, $($text:tt)+) => {
        assert!($holds, "{}: {}", $oracle, format_args!($($text)+))
    };
}

mod activities;
mod backup;
mod breaches;
mod callbacks;
mod callers;
mod commands;
mod hardships;
mod index;
mod leaving;
mod ledger;
pub(super) mod limits;
mod lull;
mod memory;
mod operating;
mod queues;
mod store;
mod story;
mod strangers;
mod world;

use std::ops::Range;

use self::world::World;
use super::tests::breaches::complaint;

// All times are milliseconds since the start of the run.
const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Runs one seed, and returns the complaint of the first oracle that fails.
fn run(seed: u64, has_requests: bool) -> Result<(), String> {
    let mut world = World::new(seed, has_requests);
    complaint(|| world.live()).map_or(Ok(()), |text| Err(format!("{text} (at {} ms)", world.now)))
}

fn seeds() -> Option<Range<u64>> {
    let text = std::env::var("SIM_SEEDS").ok()?;
    let seeds = text
        .split_once("..")
        .and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    Some(
        seeds
            .filter(|seeds| !seeds.is_empty())
            .expect("SIM_SEEDS must be a range, such as 0..100"),
    )
}

#[test]
fn children_last_through_a_long_life() {
    sweep("life", false);
}

#[test]
fn activities_and_asks_get_one_true_result() {
    sweep("requests", true);
}

fn sweep(layer: &str, has_requests: bool) {
    let failure = |seed| {
        let text = run(seed, has_requests).err()?;
        Some(format!("seed {seed}: {text}\n  to repeat it: .ci/sweep {seed}..{} {layer}", seed + 1))
    };
    let failures: Vec<_> = seeds().unwrap_or(0..4).filter_map(failure).take(40).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    limits::print(has_requests);
}
