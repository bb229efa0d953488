//! Simulations on any simulator: the newer faults, and the situations that a sweep must reach.

use std::time::{Duration, SystemTime};

use process_hub::Transport;
use process_hub_harness::platform::{Platform, Relay, Simulator, Task, WALL_CLOCK_START};
use process_hub_harness::{Cluster, Fault, Promise, Reached, Simulation};
use promise_4e9edfe::{signatures, variants};

variants! {
    Reached { Takeover, Move, AbortedMove, Lock, Success, Mark(&'static str) }
    Fault { AbortedMove, HostVanish, HostFragments, Join, NodeLoss }
    Promise { Reached }
}

signatures! {
    Cluster::wall_clock(&Cluster) -> SystemTime;
}

const _: Duration = WALL_CLOCK_START;

fn require<S: Simulator>(simulation: Simulation<S>) -> Simulation<S> {
    simulation.require([Reached::Takeover, Reached::Mark("charged")])
}

async fn until(cluster: &Cluster) {
    let mut polls = 0;
    let mut is_done = || {
        polls += 1;
        polls > 1
    };

    let (): () = cluster.until("a condition holds", &mut is_done).await;
    let (): () = cluster.until_async("a condition holds", async || is_done()).await;
}

fn start_relay(platform: &dyn Platform, relay: Relay) -> Task {
    platform.start_relay(relay)
}

fn relay_on(relay: Relay, transport: impl Transport + Copy, has_half_close: bool) -> Task {
    relay.on(transport, has_half_close)
}
