//! Simulates the production driver under pauses, partial connectivity and flapping links. After each fault the nodes
//! must form one cluster again, and each child must run once.

#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use madsim::time::sleep;
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, SpecExt};
use process_hub_madsim::{Cluster, cluster, seed, simulate, until};

const CHILDREN: usize = 40;
const MACHINES: usize = 5;

struct Idle;

impl Child for Idle {
    const KIND: &'static str = "idle";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Idle)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

/// Starts children on five machines, injects `fault`, and waits until the cluster has recovered.
fn survives(fault: impl AsyncFn(&Cluster) + Copy + Send + 'static) {
    simulate(seed(), move || async move {
        let cluster = cluster(MACHINES, |hub| hub.child::<Idle>()).await;
        let specs: Vec<ChildSpec> = (0..CHILDREN)
            .map(|n| ChildSpec::of::<Idle>(format!("c{n}"), ()).unwrap())
            .collect();
        assert_eq!(cluster.hub(0).start_children(specs).await.unwrap().errors(), []);

        fault(&cluster).await;
        cluster.complete(MACHINES).await;

        let local = |index| cluster.hub(index).children().local().running().len();
        let dump = |index| cluster.hub(index).children().lookups();
        until("each child runs once, and all know where", || {
            (0..MACHINES).map(local).sum::<usize>() == CHILDREN && (1..MACHINES).all(|index| dump(index) == dump(0))
        })
        .await;
    });
}

#[test]
fn cluster_recovers_from_a_long_pause() {
    survives(async |cluster| {
        cluster.pause(2);
        sleep(Duration::from_secs(10)).await;
        cluster.resume(2);
    });
}

#[test]
fn cluster_recovers_from_a_slow_machine() {
    survives(async |cluster| {
        for _ in 0..100 {
            cluster.pause(2);
            sleep(Duration::from_millis(90)).await;
            cluster.resume(2);
            sleep(Duration::from_millis(10)).await;
        }
    });
}

#[test]
fn cluster_recovers_from_one_way_cut() {
    survives(async |cluster| {
        cluster.cut(2, 0);
        sleep(Duration::from_secs(10)).await;
        cluster.heal(2, 0);
    });
}

/// Two sides that are connected only through one machine remain one cluster throughout.
#[test]
fn bridged_sides_stay_one_cluster() {
    survives(async |cluster| {
        let pairs = [(0, 3), (0, 4), (1, 3), (1, 4)];
        let both = |act: fn(&Cluster, usize, usize)| {
            for (one, other) in pairs {
                act(cluster, one, other);
                act(cluster, other, one);
            }
        };

        both(Cluster::cut);
        for _ in 0..20 {
            sleep(Duration::from_secs(1)).await;
            assert!((0..MACHINES).all(|index| cluster.hub(index).members().len() == MACHINES));
        }
        both(Cluster::heal);
    });
}

#[test]
fn cluster_recovers_from_repeated_isolation() {
    survives(async |cluster| {
        for _ in 0..10 {
            cluster.isolate(&[2]);
            sleep(Duration::from_secs(2)).await;
            cluster.rejoin(&[2]);
            sleep(Duration::from_secs(2)).await;
        }
    });
}
