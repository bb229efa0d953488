//! The automatic reindex in a partition whose sides have different releases. All times are simulated.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::{Index, Search};
use process_hub_madsim::{Cluster, Simulation};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Card<const RELEASE: u32>;

impl<const RELEASE: u32> Durable for Card<RELEASE> {
    const KIND: &'static str = "card";
    const INDEX_VERSION: u32 = RELEASE;
    type Message = ();
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, (): (), _: &mut Turn<Self>) {}

    fn query(&self, (): ()) {}

    fn index(&self, index: &mut Index) {
        index.integer("release", i64::from(RELEASE));
    }
}

/// How many children the first release has indexed last.
async fn indexed_by_first(cluster: &Cluster) -> usize {
    cluster
        .hub(0)
        .durables()
        .search("card", &Search::equal("release", 1).partial())
        .await
        .unwrap()
        .hits
        .len()
}

#[test]
fn no_side_reindexes_while_the_other_has_another_release() {
    let simulation = Simulation::of(|hub| hub)
        .nodes(2)
        .seeds(1..3)
        .resources(|hub, machine| match machine.index() {
            0 => hub.durable::<Card<1>>(),
            _ => hub.durable::<Card<2>>(),
        });

    simulation.run(|cluster| async move {
        cluster.sleep(5 * SECOND).await;
        cluster.isolate(&[1]);
        cluster.sleep(20 * SECOND).await;

        for (node, id) in [(0, "a"), (1, "b")] {
            cluster.hub(node).durable_ref::<Card<1>>(id).unwrap().call(()).await.unwrap();
        }
        for _ in 0..60 {
            cluster.sleep(SECOND).await;
            assert_eq!(indexed_by_first(&cluster).await, 1);
        }

        cluster.kill(1);
        cluster.sleep(30 * SECOND).await;
        assert_eq!(indexed_by_first(&cluster).await, 2);
    });
}
