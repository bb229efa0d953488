//! Starts and changes in a cluster, beside a plain bulk start. The size is the number of children.

use process_hub::core::hook::HookKind;
use process_hub::prelude::*;
use process_hub::{HookHandler, HubBuilder, MetadataChange, Redundancy, Synchronization};
use tokio::task::JoinSet;

use super::cluster::{BATCH, Cluster, Outcome, config, node};
use super::run::Run;
use super::table::Beside::{self, Figure};
use super::table::Unit::Time;
use super::{Group, LIMIT, tally};
use crate::Result;
use crate::echo::Echo;

pub const BULK_START: Beside = Figure("start-3", "a bulk start");

pub const GROUP: Group = Group {
    size: 1_000,
    odd_size: 1_300,
    ours: &["changes", "get-or-start", "hook", "replicas", "gossip"],
    peers: &["pubsub"],
    rows: &[
        ("bulk start, 3 nodes", "start-3", Time, Beside::Smaller),
        ("`get_or_start`, new, all at once", "get-new", Time, BULK_START),
        ("the same, all for one id", "get-one", Time, BULK_START),
        ("change metadata", "metadata", Time, BULK_START),
        ("restart storm", "restart", Time, BULK_START),
        ("start with a hook handler", "start-hook", Time, Figure("start-3", "without")),
        ("start, two replicas", "start-replicas", Time, Figure("start-3", "one copy")),
        ("start, gossip, 5 nodes", "start-gossip", Time, Figure("start-pubsub", "pubsub")),
    ],
};

/// Counts its starts, and fails at a message that is true.
struct Fragile;

impl Child for Fragile {
    const KIND: &'static str = "fragile";
    type Args = ();
    type Message = bool;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Outcome<Self> {
        tally::add_one();
        Ok(Fragile)
    }

    async fn handle(&mut self, fails: bool, ctx: &mut Context<Self>) {
        if fails {
            ctx.fail(ChildError::new("the benchmark has asked for a failure"));
        }
    }
}

/// Starts the children, changes the metadata of each, and lets all fail at once.
pub async fn changes(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Fragile>(3).await?;
    let ids = run.ids()?;
    run.time("start-3", run.size, cluster.start(run.specs::<Fragile>()?)).await?;

    run.time("metadata", run.size, change_metadata(cluster.hub(), &ids)).await?;
    for hub in &cluster.hubs {
        assert_eq!(hub.children().with_metadata("phase", "changed").running().len(), run.size);
    }

    let all = cluster.hub().children().group::<Fragile>().with_timeout(LIMIT);
    let restart_all = async {
        // A child may end before its node has confirmed the cast.
        let sent = all.cast(true).await;
        assert!(sent.errors().all(|(_, error)| error.may_have_been_handled()));

        tally::reaches(2 * run.size).await;
        cluster.sees(run.size).await;
        Ok(())
    };
    run.time("restart", run.size, restart_all).await?;

    assert_eq!(all.call(false).await.replies().count(), run.size);
    assert_eq!(tally::total(), 2 * run.size);
    Ok(())
}

async fn change_metadata(hub: &Hub, ids: &[ChildId]) -> Result<()> {
    for batch in ids.chunks(BATCH) {
        let mut tasks = JoinSet::new();
        for id in batch {
            let hub = hub.clone();
            let id = id.clone();
            let change = MetadataChange::new().set("phase", "changed");
            tasks.spawn(async move { hub.child(&id).change_metadata(change).await });
        }

        for result in tasks.join_all().await {
            result?;
        }
    }
    Ok(())
}

pub async fn get_or_start(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Fragile>(3).await?;
    let distinct = run.specs::<Fragile>()?;
    run.time("get-new", run.size, get_all(&cluster, distinct, run.size)).await?;

    let equal = vec![run.spec::<Fragile>(run.size)?; run.size];
    run.time("get-one", run.size, get_all(&cluster, equal, run.size + 1)).await
}

/// Asks for all `specs` at once, after which the hub must have started `total` children.
async fn get_all(cluster: &Cluster, specs: Vec<ChildSpec>, total: usize) -> Result<()> {
    let mut tasks = JoinSet::new();
    for spec in specs {
        let hub = cluster.hub().clone();
        tasks.spawn(async move { hub.get_or_start_spec::<Fragile>(spec, LIMIT).await });
    }

    for result in tasks.join_all().await {
        result?;
    }

    cluster.sees(total).await;
    assert_eq!(tally::total(), total);
    Ok(())
}

/// Each node has a handler for each registered child.
pub async fn hook(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Echo>(3).await?;
    for hub in &cluster.hubs {
        let handler = HookHandler::new("count", |_, _| async { tally::add_one() });
        hub.hooks().register(HookKind::ChildRegistered, [handler]).await?;
    }

    let specs = run.specs::<Echo>()?;
    let start_all = async {
        cluster.start(specs).await?;
        tally::reaches(cluster.hubs.len() * run.size).await;
        Ok(())
    };
    run.time("start-hook", run.size, start_all).await
}

pub async fn replicas(run: Run) -> Result<()> {
    let mut config = config()?;
    config.redundancy = Redundancy::replication(2);
    let cluster = Cluster::new((1..=3).map(node), config, HubBuilder::child::<Echo>).await?;

    let specs = run.specs::<Echo>()?;
    let start_all = async {
        cluster.request_starts(specs).await?;
        cluster.sees(2 * run.size).await;
        Ok(())
    };
    run.time("start-replicas", run.size, start_all).await
}

pub async fn gossip(run: Run) -> Result<()> {
    let mut config = config()?;
    config.synchronization = Synchronization::gossip();
    let cluster = Cluster::new((1..=5).map(node), config, HubBuilder::child::<Echo>).await?;
    run.time("start-gossip", run.size, cluster.start(run.specs::<Echo>()?)).await
}

pub async fn pubsub(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Echo>(5).await?;
    run.time("start-pubsub", run.size, cluster.start(run.specs::<Echo>()?)).await
}
