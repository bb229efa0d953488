//! An instance learns why it starts.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_typed::prelude::*;
use tokio::time::sleep;

use crate::support::{Network, cluster_of, config, id, node};

pub(crate) struct Why;

impl Child for Why {
    const KIND: &'static str = "why";
    type Args = ();
    /// Whether the child fails after its reply.
    type Message = bool;
    type Reply = String;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Why)
    }

    async fn handle(&mut self, fail: bool, ctx: &mut Context<Self>) -> String {
        if fail {
            ctx.fail(ChildError::new("asked to"));
        }
        format!("{:?}", ctx.start_cause())
    }
}

fn local(hub: &Hub) -> Vec<ChildId> {
    hub.children().local().running().into_iter().map(|(id, _)| id).collect()
}

async fn causes(hub: &Hub, ids: &[ChildId]) -> Vec<String> {
    sleep(Duration::from_secs(10)).await;
    let mut causes = BTreeSet::new();
    for id in ids {
        causes.insert(hub.child(id).typed::<Why>().call(false).await.unwrap());
    }
    causes.into_iter().collect()
}

async fn check_start_causes(migration: Migration) {
    let network = Network::slow(Duration::from_millis(2));
    let config = HubConfig { migration, ..config() };
    let nodes = cluster_of::<Why>(&network, 3, config.clone()).await;
    let hub = &nodes[0].1;
    let all: Vec<_> = (0..40).map(|n| id(&format!("c{n}"))).collect();
    let specs = || all.iter().map(|id| ChildSpec::of::<Why>(id, ()).unwrap());
    hub.start_children(specs()).await.unwrap();
    assert_eq!(causes(hub, &all).await, ["New"]);

    hub.child(&all[0]).typed::<Why>().call(true).await.unwrap();
    assert_eq!(causes(hub, &all[..1]).await, ["Restarted"]);

    hub.stop_children(all.clone()).initiate().await.unwrap();
    hub.start_children(specs()).await.unwrap();
    assert_eq!(causes(hub, &all).await, ["New"]);

    let joined = node(&network, "n4", &["n1"])
        .await
        .hub(config)
        .child::<Why>()
        .start()
        .await
        .unwrap();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(causes(hub, &local(&joined)).await, ["Moved"]);

    let left = local(&nodes[1].1);
    nodes[1].0.leave(Duration::from_secs(20)).await.unwrap();
    assert_eq!(causes(hub, &left).await, ["Moved"]);

    let lost = local(&nodes[2].1);
    nodes[2].0.shutdown().await;
    assert_eq!(causes(hub, &lost).await, ["TakenOver"]);
}

#[tokio::test(start_paused = true)]
async fn under_cold_swap() {
    check_start_causes(Migration::cold_swap().without_handover()).await;
}

#[tokio::test(start_paused = true)]
async fn under_hot_swap() {
    check_start_causes(Migration::hot_swap().without_handover()).await;
}

#[tokio::test(start_paused = true)]
async fn with_handover() {
    check_start_causes(Migration::cold_swap().with_handover()).await;
}
