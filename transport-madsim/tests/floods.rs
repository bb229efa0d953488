//! Casts of `cast_or_drop` fill a slow link, so that the members' marks and other updates wait behind the casts.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use futures_util::future::join_all;
use process_hub::prelude::*;
use process_hub::{NodeHandle, OpenHubError};
use process_hub_madsim::{Cluster, Faults, Simulation};
use process_hub_testkit::__private::Throttle;

const HUBS: [&str; 2] = ["flooded", "quiet"];

#[derive(Default)]
struct Sink(usize);

impl Child for Sink {
    const KIND: &'static str = "sink";
    type Args = ();
    type Message = String;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self::default())
    }

    async fn handle(&mut self, _: String, _: &mut Context<Self>) -> usize {
        self.0 += 1;
        self.0
    }
}

async fn open_hubs(node: NodeHandle) -> Result<(), OpenHubError> {
    for name in HUBS {
        node.hub(HubConfig::new(name.parse().unwrap())).child::<Sink>().start().await?;
    }
    Ok(())
}

async fn await_hubs(cluster: &Cluster) {
    let is_whole = |hub: &&Hub| hub.readiness().is_ok() && hub.members().len() == 2;
    let is_ready = |machine| cluster.node(machine).hubs().iter().filter(is_whole).count() == HUBS.len();
    cluster.until("all hubs are whole", || is_ready(0) && is_ready(1)).await;
}

#[test]
fn a_flood_of_casts_makes_no_child_run_twice() {
    for bytes in [2_000, 20_000] {
        let simulation = Simulation::service(open_hubs).nodes(2).faults(Faults::none()).seeds(0..1);
        simulation.run(move |cluster| async move {
            await_hubs(&cluster).await;

            let mut children = Vec::new();
            for hub in cluster.node(0).hubs() {
                for number in 0..8 {
                    let child = hub.get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap();
                    children.push((child.pid().unwrap(), child));
                }
            }

            // The link needs 12 s for these casts, and `barrier_timeout` is 5 s.
            cluster.throttle(250_000);
            let sender = cluster.node(0).member().node.clone();
            let (_, remote) = children[..8].iter().find(|(pid, _)| pid.node != sender).unwrap();
            let count = 3_000_000 / bytes;
            for _ in 0..count {
                remote.cast_or_drop(" ".repeat(bytes)).await.unwrap();
            }

            for hub in cluster.node(1).hubs() {
                hub.operator().cordon().await.unwrap();
            }
            cluster.sleep(Duration::from_secs(30)).await;

            assert_eq!(remote.call(String::new()).await, Ok(count + 1));
            for (pid, child) in &children {
                assert_eq!(child.pid().as_ref(), Some(pid));
            }
            for machine in 0..2 {
                let started = cluster.node(machine).stats().children_started;
                let name = cluster.node(machine).member().node.clone();
                assert_eq!(started as usize, children.iter().filter(|(pid, _)| pid.node == name).count());
            }
        });
    }
}

/// The starter's reply overtakes the casts, but its updates of the registry do not.
#[test]
fn a_started_child_can_be_called_behind_a_flood() {
    let simulation = Simulation::service(open_hubs).nodes(2).faults(Faults::none()).seeds(0..1);
    simulation.run(move |cluster| async move {
        await_hubs(&cluster).await;
        let [near, far] = [0, 1].map(|machine| cluster.node(machine).hubs().remove(0));

        let mut sinks = Vec::new();
        for number in 0..8 {
            sinks.push(far.get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap());
        }
        let sink = sinks
            .iter()
            .find(|sink| sink.pid().unwrap().node == near.member().node)
            .unwrap();

        cluster.throttle(250_000);
        for _ in 0..40 {
            sink.cast_or_drop(" ".repeat(20_000)).await.unwrap();
        }

        let start_and_call = async |number| {
            let child = near.get_or_start::<Sink>(format!("new{number}"), ()).await.unwrap();
            assert_eq!(child.call(String::new()).await, Ok(1));
        };
        join_all((0..8).map(start_and_call)).await;
    });
}
