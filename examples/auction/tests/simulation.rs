//! The auction under faults, on madsim.
#![cfg(madsim)]

mod audit;

use std::sync::Arc;
use std::time::Duration;

use auction::{Agent, AgentCalls, Diary, EXTENSION, Lot};
use process_hub::madsim::{Cluster, Fault, Faults, Reached, Simulation};
use process_hub::{ChildRef, ChildSpec, SpecExt};

const AGENTS: [&str; 2] = ["ann", "bob"];

/// Starts a lot and its agents, which bid faster than the lot works.
async fn begin(cluster: &Cluster) {
    let lot = ChildSpec::of::<Lot>("vase", EXTENSION).unwrap();
    let agents = AGENTS.map(|name| ChildSpec::of::<Agent>(name, ("vase".into(), Duration::from_millis(100))).unwrap());
    cluster.hub(0).start_children([lot].into_iter().chain(agents)).await.unwrap();
}

async fn diary(cluster: &Cluster, agent: &str) -> Diary {
    cluster.ask(agent, async |it: ChildRef<Agent>| it.diary().await).await
}

/// The agents withdraw while the faults go on, so that the deadline moves too.
async fn nothing_is_lost(cluster: Arc<Cluster>) {
    begin(&cluster).await;
    cluster.sleep(Duration::from_secs(6)).await;
    for agent in AGENTS {
        cluster.ask(agent, async |it: ChildRef<Agent>| it.withdraw().await).await;
    }
    cluster.sleep(EXTENSION + Duration::from_secs(3)).await;
    cluster.quiet().await;

    for agent in AGENTS {
        cluster
            .until_async("the agent has seen the end", async || audit::is_complete(&diary(&cluster, agent).await))
            .await;
        let late = audit::check(agent, &diary(&cluster, agent).await);
        assert!(late < Duration::from_millis(250), "the lot has closed {late:?} late");
    }
}

#[test]
fn planned_acts_lose_nothing() {
    let service = Simulation::service(async |node| auction::open(&node).await);
    service
        .faults(Faults::planned())
        .require([Reached::Move, Reached::AbortedMove])
        .run(nothing_is_lost);
}

#[test]
fn a_jumping_clock_closes_no_lot_early() {
    let service = Simulation::service(async |node| auction::open(&node).await);
    service.faults(Faults::planned().with(Fault::Clock)).run(async |cluster| {
        begin(&cluster).await;
        cluster.sleep(2 * EXTENSION).await;
        assert_eq!(diary(&cluster, AGENTS[0]).await.ends, [], "the lot has closed amid bids");
        for agent in AGENTS {
            cluster.ask(agent, async |it: ChildRef<Agent>| it.withdraw().await).await;
        }
    });
}
