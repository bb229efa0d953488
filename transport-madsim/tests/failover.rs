//! Simulates the production driver through start, kill, failover, restart, cut and heal, and checks that a seed repeats
//! exactly.

#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use madsim::time::{Instant, sleep};
use process_hub::core::id::ChildId;
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, HubEvent, SpecExt};
use process_hub_madsim::{Cluster, cluster, seed, simulate, until};
use serde::{Deserialize, Serialize};

const CHILDREN: usize = 60;

struct Counter(i64);

#[derive(Serialize, Deserialize)]
enum Ask {
    Add(i64),
    Tick,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = i64;
    type Message = Ask;
    type Reply = i64;

    async fn start(args: i64, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        // The context's timers run on simulated time.
        ctx.set_interval("tick", Duration::from_millis(500), Ask::Tick);
        Ok(Counter(args))
    }

    async fn handle(&mut self, message: Ask, _: &mut Context<Self>) -> i64 {
        match message {
            Ask::Add(n) => self.0 += n,
            Ask::Tick => self.0 += 1_000_000,
        }
        self.0
    }
}

fn specs() -> Vec<ChildSpec> {
    (0..CHILDREN)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), n as i64).unwrap())
        .collect()
}

fn running(cluster: &Cluster, machines: &[usize]) -> usize {
    machines
        .iter()
        .map(|index| cluster.hub(*index).children().local().running().len())
        .sum()
}

fn agree(cluster: &Cluster, machines: &[usize]) -> bool {
    let first = cluster.hub(machines[0]).children().lookups();
    machines.iter().all(|index| cluster.hub(*index).children().lookups() == first)
}

/// Records the events of a machine's hub in `trace`, with their times.
fn listen(cluster: &Cluster, index: usize, trace: &Trace) {
    let mut events = cluster.hub(index).events();
    let trace = trace.clone();
    let began = Instant::now();
    madsim::task::spawn(async move {
        while let Some(event) = events.next().await {
            assert!(!matches!(event, HubEvent::Lagged(_)));
            trace
                .lock()
                .unwrap()
                .push(format!("{:?} n{} {event:?}", began.elapsed(), index + 1));
        }
    });
}

type Trace = std::sync::Arc<std::sync::Mutex<Vec<String>>>;

async fn story() -> Vec<String> {
    let trace = Trace::default();
    let cluster = cluster(3, |hub| hub.child::<Counter>()).await;
    for index in 0..3 {
        listen(&cluster, index, &trace);
    }
    let started = cluster.hub(0).start_children(specs()).await.unwrap();
    assert_eq!(started.errors(), []);
    until("all registries agree", || running(&cluster, &[0, 1, 2]) == CHILDREN && agree(&cluster, &[0, 1, 2])).await;
    sleep(Duration::from_secs(1)).await;
    for index in 0..3 {
        for n in 0..CHILDREN {
            let child = ChildId::new(format!("c{n}")).unwrap();
            let value = cluster
                .hub(index)
                .child(&child)
                .typed::<Counter>()
                .call(Ask::Add(1))
                .await
                .unwrap();

            assert_eq!(value % 1_000_000, n as i64 + index as i64 + 1);
            assert!(value >= 1_000_000, "its timer has run");
        }
    }

    cluster.kill(2);
    let killed = Instant::now();
    until("the survivors run all", || running(&cluster, &[0, 1]) == CHILDREN && agree(&cluster, &[0, 1])).await;
    let took = killed.elapsed();
    assert!(took < Duration::from_secs(3), "the failover took {took:?}");
    trace.lock().unwrap().push(format!("failover took {took:?}"));

    let old = cluster.node(2).member().boot;
    cluster.restart(2);
    cluster.complete(3).await;
    until("the restarted node runs children", || running(&cluster, &[2]) > 0 && agree(&cluster, &[0, 1, 2])).await;
    assert!(cluster.node(2).member().boot > old);
    assert_eq!(running(&cluster, &[0, 1, 2]), CHILDREN);

    let dump = cluster.hub(0).children().lookups();
    let mut trace = std::mem::take(&mut *trace.lock().unwrap());
    trace.extend(dump.into_iter().map(|(id, lookup)| format!("{id} {:?}", lookup.placements)));
    trace.extend((0..3).map(|index| format!("{:?}", cluster.node(index).stats())));
    trace
}

#[test]
fn failover_succeeds_and_is_deterministic() {
    let seed = seed();
    let once = simulate(seed, story);
    let again = simulate(seed, story);
    assert!(once.len() > 4 * CHILDREN, "the trace was recorded");

    for (line, (once, again)) in once.iter().zip(&again).enumerate() {
        assert_eq!(once, again, "line {line}; MADSIM_TEST_SEED={seed}");
    }
    assert_eq!(once.len(), again.len());
    let other = simulate(seed + 1, story);
    assert_ne!(once, other, "another seed must give another trace, or the seed is not used");
}

#[test]
fn isolated_node_rejoins_without_stopped_children() {
    simulate(seed(), || async {
        let cluster = cluster(3, |hub| hub.child::<Counter>()).await;
        cluster.hub(0).start_children(specs()).await.unwrap();
        until("all registries agree", || agree(&cluster, &[0, 1, 2])).await;

        let all = [(0, 2), (2, 0), (1, 2), (2, 1)];
        for (from, to) in all {
            cluster.cut(from, to);
        }

        until("each side runs all", || {
            running(&cluster, &[0, 1]) == CHILDREN && running(&cluster, &[2]) == CHILDREN
        })
        .await;

        let stopped = ChildId::new("c7").unwrap();
        cluster.hub(0).stop_child(stopped.clone()).await.unwrap().unwrap();
        for (from, to) in all {
            cluster.heal(from, to);
        }

        cluster.complete(3).await;
        until("one cluster again", || agree(&cluster, &[0, 1, 2]) && running(&cluster, &[0, 1, 2]) == CHILDREN - 1)
            .await;
        assert_eq!(cluster.hub(2).child(&stopped).lookup(), None, "a stopped child stays stopped");
    });
}

/// `complete` must not wait for a machine that was killed.
#[test]
fn complete_ignores_killed_machines() {
    simulate(seed(), || async {
        let cluster = cluster(3, |hub| hub.child::<Counter>()).await;
        cluster.kill(2);
        cluster.complete(2).await;
        assert_eq!([0, 1].map(|index| cluster.hub(index).members().len()), [2, 2]);
    });
}

/// `complete` must wait for the new incarnation, and not count the one that was just killed.
#[test]
fn complete_waits_for_the_new_incarnation() {
    simulate(seed(), || async {
        let cluster = cluster(3, |hub| hub.child::<Counter>()).await;
        cluster.kill(2);
        cluster.restart(2);
        cluster.complete(3).await;
        assert_eq!(cluster.hub(2).start_children(specs()).await.unwrap().errors(), []);
    });
}
