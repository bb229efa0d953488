//! Runs the simulation of a service with one bug, seed after seed, for a processor time. `hub/benches/bugs/run` builds
//! this program beside copies of the services, into which `bugs.patch` has put the bugs.

#![allow(private_interfaces, dead_code, unused_imports, reason = "the copies' own tests are not built")]

mod calls;
mod catch_up;
mod rides;
mod seats;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cpu_time::ProcessTime;
use process_hub::madsim::{self as sim, Cluster, Faults, Simulation};
use process_hub::prelude::*;

use crate::rides::service::Bug as RideBug;

/// Far from the seeds of the tests. `FIRST_SEED` replaces it.
const FIRST_SEED: u64 = 1_000_000;

#[derive(Clone, Copy)]
enum Service {
    Calls,
    CatchUp,
    Seats,
    Rides(Option<RideBug>),
    PlannedRides(Option<RideBug>),
}

/// The bugs on which the simulation was tuned.
const TUNED: &[(&str, Service)] = &[
    ("replies before it saves", Service::Calls),
    ("saves in two steps", Service::Calls),
    ("writes without a condition", Service::Calls),
    ("remembers orders only in memory", Service::Calls),
    ("gives up after three attempts", Service::Calls),
    ("applies an event twice", Service::CatchUp),
    ("keeps the longer history", Service::CatchUp),
    ("catches up only once", Service::CatchUp),
    ("gives its state away", Service::Seats),
    ("books a repeat again", Service::Seats),
    ("ignores an error", Service::Rides(Some(RideBug::IgnoresError))),
    ("trusts the wall clock", Service::Rides(Some(RideBug::TrustsWallClock))),
    ("ignores a gap", Service::Rides(Some(RideBug::IgnoresGap))),
    ("stays without a cab", Service::Rides(Some(RideBug::StaysWithoutCab))),
    ("has a timer without a name", Service::PlannedRides(Some(RideBug::UnnamedTimer))),
];

/// The bugs that were written later, without knowledge of the tuning.
const FURTHER: &[(&str, Service)] = &[
    ("counts an offered cab as taken", Service::Rides(None)),
    ("ends the hold at any payment", Service::Rides(None)),
    ("announces a free cab only after the booking", Service::Rides(None)),
    ("looks for a repeat only once", Service::Calls),
    ("reuses an old snapshot", Service::Seats),
];

/// The services without a bug, which must never fail.
const CORRECT: &[(&str, Service)] = &[
    ("correct calls", Service::Calls),
    ("correct catch-up", Service::CatchUp),
    ("correct seats", Service::Seats),
    ("correct rides", Service::Rides(None)),
    ("correct planned rides", Service::PlannedRides(None)),
];

static BUG: LazyLock<String> = LazyLock::new(|| std::env::args().nth(1).unwrap_or_default());

fn has(bug: &str) -> bool {
    *BUG == bug
}

impl Service {
    /// The manual's tests, without their demands on what the seeds reach.
    fn fails(self, seed: u64) -> bool {
        let of = |kinds, faults| {
            Simulation::of(kinds)
                .hub(|config| config.migration = Migration::hot_swap().with_handover())
                .faults(faults)
                .wait_limit(Duration::from_secs(30))
        };
        let rides = |bug: Option<RideBug>, faults| {
            rides::rides(faults).resources(move |hub, _| bug.into_iter().fold(hub, |hub, bug| hub.resource(bug)))
        };

        match self {
            Self::Calls => {
                let simulation = of(|hub| hub.child::<calls::Account>().child::<calls::Order>(), Faults::any());
                fails(simulation, seed, calls::shop)
            }
            Self::CatchUp => {
                let simulation = of(|hub| hub.child::<catch_up::Room>().child::<catch_up::Mirror>(), Faults::any());
                fails(simulation, seed, catch_up::chat)
            }
            Self::Seats => fails(of(|hub| hub.child::<seats::Show>(), Faults::planned()), seed, seats::sell),
            Self::Rides(bug) => fails(rides(bug, Faults::any()), seed, rides::each_ride_is_paid_once),
            Self::PlannedRides(bug) => fails(rides(bug, Faults::planned()), seed, rides::each_ride_is_one_trip),
        }
    }
}

fn fails<F: Future<Output = ()> + 'static>(simulation: Simulation, seed: u64, scenario: fn(Arc<Cluster>) -> F) -> bool {
    simulation.seeds(seed..seed + 1).shrink_runs(0).try_run(scenario).is_err()
}

/// Prints the seeds that have run, the failures for a minute, and the median seconds from one failure to the next.
fn measure(service: Service, time: Duration) {
    let first = std::env::var("FIRST_SEED").map_or(FIRST_SEED, |seed| seed.parse().expect("a seed is a number"));
    let began = ProcessTime::now();
    let mut seeds = 0;
    let mut failed_at = vec![Duration::ZERO];
    while began.elapsed() < time {
        if service.fails(first + seeds) {
            failed_at.push(began.elapsed());
        }
        seeds += 1;
    }

    let mut waits = Vec::from_iter(failed_at.array_windows().map(|[last, next]| *next - *last));
    waits.sort();
    let rate = 60.0 * waits.len() as f64 / began.elapsed().as_secs_f64();
    let median = waits
        .get(waits.len() / 2)
        .map_or("never".to_owned(), |wait| format!("{wait:.1?}"));
    println!("{seeds} | {rate:.1} | {median}");
}

fn main() {
    let lists = [("tuned", TUNED), ("further", FURTHER), ("correct", CORRECT)];
    if let Some((_, list)) = lists.iter().find(|(name, _)| has(name)) {
        return list.iter().for_each(|(bug, _)| println!("{bug}"));
    }

    let mut bugs = lists.iter().flat_map(|(_, list)| *list);
    let (_, service) = bugs
        .find(|(bug, _)| has(bug))
        .expect("the first argument names a list or a bug");
    let seconds = std::env::args().nth(2).and_then(|seconds| seconds.parse().ok());
    measure(*service, Duration::from_secs(seconds.expect("the second argument is a number of seconds")));
}
