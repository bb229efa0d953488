//! Runs the shared harness tests on turmoil, and tests the features specific to turmoil.

#![allow(clippy::unwrap_used, reason = "a test")]
#![allow(unexpected_cfgs, reason = "`cargo sim` sets `tokio_unstable`")]

#[path = "../../../transport-madsim/tests/both/mod.rs"]
mod both;
mod conformance;
mod guide;
mod impure;
mod states;
mod tickets;
mod upgrade;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use process_hub::core::id::NodeId;
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, Cookie, NodeOptions, SpecExt};
use process_hub_testkit::turmoil::{self as sim, Simulation, Turmoil, TurmoilTcp};
#[cfg(unix)]
use tokio as real_tokio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use turmoil::net::{TcpListener, TcpStream};

/// Counts seconds in a background task, and replies with a byte that it reads from a server.
struct Fetcher;

impl Child for Fetcher {
    const KIND: &'static str = "fetcher";
    type Args = ();
    type Message = ();
    type Reply = u8;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let seconds = ctx.resource::<Arc<AtomicU64>>()?;
        tokio::spawn(async move {
            loop {
                sleep(Duration::from_secs(1)).await;
                seconds.fetch_add(1, Ordering::Relaxed);
            }
        });

        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> u8 {
        TcpStream::connect("test:80").await.unwrap().read_u8().await.unwrap()
    }
}

#[test]
fn tokio_tasks_end_with_their_machine() {
    let simulation = Simulation::of(|hub| hub.child::<Fetcher>()).nodes(1).seeds(0..1);
    simulation
        .resources(|hub, machine| hub.resource(machine.shared::<AtomicU64>()))
        .run(|cluster| async move {
            let server = TcpListener::bind("0.0.0.0:80").await.unwrap();
            tokio::spawn(async move { server.accept().await.unwrap().0.write_u8(42).await.unwrap() });
            cluster
                .hub(0)
                .start_child(ChildSpec::of::<Fetcher>("f", ()).unwrap())
                .await
                .unwrap()
                .unwrap();
            assert_eq!(cluster.call::<Fetcher>("f", ()).await, 42);

            sleep(Duration::from_millis(3_500)).await;
            cluster.kill(0);
            sleep(Duration::from_secs(3)).await;
            assert_eq!(cluster.shared::<AtomicU64>().load(Ordering::Relaxed), 3);
        });
}

/// Spawns a task that panics.
struct Careless;

impl Child for Careless {
    const KIND: &'static str = "careless";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        tokio::spawn(async { panic!("in the background") });
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

#[test]
fn a_panic_in_a_spawned_task_fails_the_run() {
    let simulation = || Simulation::of(|hub| hub.child::<Careless>()).nodes(1).seeds(0..1);
    let scenario = |cluster: Arc<sim::Cluster>| async move {
        cluster
            .hub(0)
            .start_child(ChildSpec::of::<Careless>("c", ()).unwrap())
            .await
            .unwrap()
            .unwrap();
    };

    let failure = simulation().try_run(scenario).unwrap_err();
    assert_eq!(failure.promise, sim::Promise::NoPanic);
    assert!(failure.to_string().contains("in the background"), "{failure}");

    let tolerated = simulation()
        .may_panic()
        .try_run(scenario)
        .map(drop)
        .map_err(|it| it.message.contains("`ctx.spawn`"));
    assert_eq!(tolerated, if cfg!(tokio_unstable) { Err(true) } else { Ok(()) });
}

#[test]
fn waiters_wake_in_a_fixed_order() {
    Simulation::of(|hub| hub)
        .nodes(1)
        .seeds(0..1)
        .invariants(false)
        .run(|cluster| async move {
            let (woken, mut order) = tokio::sync::mpsc::unbounded_channel();
            for waiter in 0..20 {
                let hub = cluster.hub(0);
                let woken = woken.clone();
                tokio::spawn(async move {
                    let _ = hub.readiness_when(|now| now == Err(process_hub::NotReady::Leaving)).await;
                    woken.send(waiter).unwrap();
                });
            }

            sleep(Duration::from_secs(1)).await;
            let _ = cluster.hub(0).leave(Duration::from_secs(1)).await;
            for waiter in 0..20 {
                assert_eq!(order.recv().await, Some(waiter));
            }
        });
}

#[test]
fn nodes_meet_in_a_plain_turmoil_simulation() {
    let mut sim = turmoil::Builder::new().rng_seed(1).build();
    let runtime = Turmoil::seeded(1);
    for (name, other) in [("a", "b:1"), ("b", "a:1")] {
        let runtime = runtime.clone();
        sim.client(name, async move {
            let mut options = NodeOptions::new(NodeId::new(name)?, format!("{name}:1"));
            options.join = vec![other.into()];
            options.cookies = vec![Cookie::new("only for simulations")?];

            let node = process_hub::start(options, runtime, TurmoilTcp).await?;
            sleep(Duration::from_secs(3)).await;
            assert_eq!(node.members().len(), 2);

            Ok(())
        });
    }
    sim.run().unwrap();
}

#[test]
#[ignore = "long"]
fn a_lasting_blocking_task_fails_the_run() {
    let scenario = async |cluster: Arc<sim::Cluster>| {
        let (_jobs, worker) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || worker.recv());
        cluster.sleep(Duration::from_secs(1)).await;
    };
    let failure = Simulation::of(|hub| hub).nodes(1).try_run(scenario).unwrap_err();
    assert!(
        failure.promise == sim::Promise::ClockRuns && failure.message.contains("spawn_blocking"),
        "{failure}"
    );
}
