//! Starts, first calls, watches and ends on one node. The size is the number of children.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::time::Duration;

use kameo::actor::{ActorId, ActorRef, Spawn, WeakActorRef};
use kameo::error::ActorStopReason;
use process_hub::prelude::*;

use super::cluster::{Cluster, Outcome};
use super::run::Run;
use super::table::Beside::Figure;
use super::table::Unit::{Bytes, Time};
use super::{Group, tally};
use crate::Result;
use crate::echo::{Address, Echo};
use crate::process::memory;

pub const GROUP: Group = Group {
    size: 5_000,
    odd_size: 3_000,
    ours: &["lifecycle", "watches", "idle-ends"],
    peers: &["kameo-lifecycle", "kameo-links"],
    rows: &[
        ("bulk start, one node", "start", Time, Figure("kameo-start", "kameo")),
        ("bulk stop", "stop", Time, Figure("kameo-stop", "kameo")),
        ("a child's first call", "first-call", Time, Figure("kameo-first-call", "kameo")),
        ("memory, once called", "memory", Bytes, Figure("kameo-memory", "kameo")),
        ("watch", "watch", Time, Figure("kameo-link", "kameo")),
        ("idle end", "idle-end", Time, Figure("stop", "a bulk stop")),
    ],
};

/// Ends when idle, and counts its end.
struct Sleeper;

impl Child for Sleeper {
    const KIND: &'static str = "sleeper";
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_millis(600));
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Outcome<Self> {
        Ok(Sleeper)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}

    async fn stop(&mut self, _: StopCause, _: &mut Context<Self>) {
        tally::add_one();
    }
}

/// Counts the ends of the actors that it is linked to.
struct Watcher;

impl kameo::Actor for Watcher {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(watcher: Self, _: ActorRef<Self>) -> std::result::Result<Self, Infallible> {
        Ok(watcher)
    }

    async fn on_link_died(
        &mut self,
        _: WeakActorRef<Self>,
        _: ActorId,
        _: ActorStopReason,
    ) -> std::result::Result<ControlFlow<ActorStopReason>, Infallible> {
        tally::add_one();
        Ok(ControlFlow::Continue(()))
    }
}

pub async fn ours(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Echo>(1).await?;
    let ids = run.ids()?;
    let children = Vec::from_iter(ids.iter().map(|id| cluster.hub().child(id).typed::<Echo>()));

    let empty = memory()?;
    run.time("start", run.size, cluster.start(run.specs::<Echo>()?)).await?;
    run.time("first-call", run.size, call_each(run, &children)).await?;
    run.report("memory", (memory()? - empty) / run.size as f64);

    run.time("stop", run.size, cluster.stop(&ids)).await
}

pub async fn kameo(run: Run) -> Result<()> {
    let empty = memory()?;
    let actors = run.time("kameo-start", run.size, spawn_actors(run)).await?;
    run.time("kameo-first-call", run.size, call_each(run, &actors)).await?;
    run.report("kameo-memory", (memory()? - empty) / run.size as f64);

    run.time("kameo-stop", run.size, stop_actors(&actors)).await
}

pub async fn watches(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Echo>(1).await?;
    let ids = run.ids()?;
    cluster.start(run.specs::<Echo>()?).await?;

    let watch_each = async {
        let mut watches = Vec::new();
        for id in &ids {
            watches.push(cluster.hub().watch(id).await?);
        }
        Ok(watches)
    };
    let watches = run.time("watch", run.size, watch_each).await?;

    // Each watch must notice the end of its child.
    cluster.stop(&ids).await?;
    for watch in watches {
        watch.await;
    }
    Ok(())
}

pub async fn kameo_links(run: Run) -> Result<()> {
    let watcher = Watcher::spawn(Watcher);
    let actors = spawn_actors(run).await?;

    let link_each = async {
        for actor in &actors {
            watcher.link(actor).await;
        }
        Ok(())
    };
    run.time("kameo-link", run.size, link_each).await?;

    stop_actors(&actors).await?;
    tally::reaches(run.size).await;
    Ok(())
}

pub async fn idle_ends(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Sleeper>(1).await?;
    cluster.request_starts(run.specs::<Sleeper>()?).await?;

    // On a slow machine, the first children have ended already. Only the others count.
    let remaining = run.size - tally::total();
    let end_all = async {
        tally::reaches(run.size).await;
        cluster.sees(0).await;
        Ok(())
    };
    run.time("idle-end", remaining, end_all).await?;

    assert_eq!(tally::total(), run.size);
    Ok(())
}

async fn call_each(run: Run, actors: &[impl Address]) -> Result<()> {
    let payload = run.payload();
    for actor in actors {
        assert_eq!(actor.echo(payload.clone()).await, payload);
    }
    Ok(())
}

/// Returns once all actors have started.
pub async fn spawn_actors(run: Run) -> Result<Vec<ActorRef<Echo>>> {
    let actors = Vec::from_iter((0..run.size).map(|_| <Echo as Spawn>::spawn(Echo)));
    for actor in &actors {
        actor.wait_for_startup().await;
        assert!(actor.is_alive());
    }
    Ok(actors)
}

async fn stop_actors(actors: &[ActorRef<Echo>]) -> Result<()> {
    for actor in actors {
        actor.stop_gracefully().await?;
    }

    for actor in actors {
        actor.wait_for_shutdown().await;
        assert!(!actor.is_alive());
    }
    Ok(())
}
