//! Stand-ins under a majority quorum. All times are simulated.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use madsim::time::timeout;
use process_hub::{ChildError, Migration, Partition, Update};
use process_hub_durable::ErrorKind;
use process_hub_durable::backup::Maintenance;
use process_hub_durable::prelude::*;
use process_hub_madsim::{Cluster, Faults, Simulation};
use serde::{Deserialize, Serialize};

use crate::both::durable::{Account, Ask, accounts, busy_day};
use crate::both::streams::{self, Room, chatter, rooms};
use crate::rules::assert_passes;

const SECOND: Duration = Duration::from_secs(1);

fn under_quorum(simulation: Simulation) -> Simulation {
    simulation.hub(|config| {
        config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
        config.first_start = true;
        config.migration = Migration::cold_swap().with_handover();
    })
}

/// Lets the shards start, and then cuts nodes off until they have stopped theirs.
async fn lock_out(cluster: &Cluster, nodes: &[usize]) {
    cluster.sleep(5 * SECOND).await;
    for node in nodes.iter() {
        cluster.isolate(&[*node]);
    }

    cluster.sleep(12 * SECOND).await;
    assert!(
        nodes
            .iter()
            .map(|node| cluster.hub(*node))
            .all(|hub| hub.is_locked() && hub.children().local().running().is_empty())
    );
}

async fn ask(cluster: &Cluster, node: usize, name: impl ToString, ask: Ask) -> Result<(Vec<u64>, u64), DurableError> {
    cluster
        .hub(node)
        .durable_ref::<Account<false>>(name.to_string())
        .unwrap()
        .with_timeout(5 * SECOND)
        .call(ask)
        .await
}

/// Calls enough children to meet every shard.
async fn call_all(cluster: &Cluster, node: usize) {
    for name in 0..24 {
        ask(cluster, node, name, Ask::Withdraw).await.unwrap();
    }
    cluster.hub(node).durables().readiness().unwrap();
}

#[test]
fn calls_do_not_wait_for_the_lease_of_a_dead_node() {
    assert_passes(under_quorum(accounts()), |cluster| async move {
        cluster.sleep(5 * SECOND).await;
        cluster.kill(2);
        call_all(&cluster, 0).await;
        cluster.restart(2);
    });
}

#[test]
fn a_locked_hub_serves_calls_messages_and_alarms() {
    assert_passes(under_quorum(accounts()), |cluster| async move {
        // Only a scan finds this alarm.
        cluster
            .call_durable::<Account<true>>("b", Ask::Remind("once".to_owned(), 25_000))
            .await
            .unwrap();
        lock_out(&cluster, &[0, 1, 2]).await;
        cluster.sleep(12 * SECOND).await;

        let sleepy = cluster.hub(0).durable_ref::<Account<true>>("b").unwrap();
        assert_eq!(sleepy.query(()).await.unwrap().1, 1);

        for node in 0..3 {
            call_all(&cluster, node).await;
        }
        ask(&cluster, 1, "a", Ask::Transfer(1, "b".to_owned())).await.unwrap();
        cluster.sleep(SECOND).await;
        assert_eq!(sleepy.query(()).await.unwrap().0, [1_001, 2_001]);

        for node in 0..3 {
            cluster.rejoin(&[node]);
        }
    });
}

#[test]
fn others_serve_for_a_node_without_the_store() {
    assert_passes(accounts(), |cluster| async move {
        cluster.sleep(5 * SECOND).await;
        cluster.cut_store(1);
        for node in 0..3 {
            call_all(&cluster, node).await;
        }
        cluster.heal_store(1);
    });
}

/// No shard runs anywhere, so the registry does not show that node 2 serves.
#[test]
fn a_maintenance_waits_for_stand_ins_and_forbids_them() {
    assert_passes(under_quorum(accounts()), |cluster| async move {
        lock_out(&cluster, &[0, 1, 2]).await;
        call_all(&cluster, 2).await;

        let durables = cluster.hub(0).durables();
        let pause = durables.begin_maintenance(Maintenance::Backup).await.unwrap();
        assert_eq!(ask(&cluster, 2, "a", Ask::Withdraw).await.unwrap_err().kind(), ErrorKind::Maintenance);
        assert_eq!(cluster.hub(2).durables().readiness().unwrap_err().kind(), ErrorKind::Maintenance);

        durables.end_maintenance(Some(pause.token)).await.unwrap();
        call_all(&cluster, 2).await;
        for node in 0..3 {
            cluster.rejoin(&[node]);
        }
    });
}

#[test]
fn a_stand_in_that_has_missed_a_maintenance_writes_nothing() {
    assert_passes(under_quorum(accounts()), |cluster| async move {
        lock_out(&cluster, &[2]).await;
        call_all(&cluster, 2).await;
        cluster.cut_store(2);

        let durables = cluster.hub(0).durables();
        let pause = durables.begin_maintenance(Maintenance::Backup).await.unwrap();
        cluster.heal_store(2);
        assert!(!ask(&cluster, 2, "a", Ask::Withdraw).await.unwrap_err().may_have_taken_effect());

        durables.end_maintenance(Some(pause.token)).await.unwrap();
        cluster.rejoin(&[2]);
    });
}

thread_local! {
    /// How often an oven's alarm has begun. Each simulation has a new thread.
    static BAKINGS: Cell<u64> = const { Cell::new(0) };
}

/// A child whose alarm takes longer than the back-off of its retries.
#[derive(Default, Serialize, Deserialize)]
struct Oven;

impl Durable for Oven {
    const KIND: &'static str = "oven";
    type Message = ();
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, (): (), ctx: &mut Turn<Self>) {
        // Late enough for the scans of all nodes.
        ctx.set_alarm("bake", 12 * SECOND);
    }

    fn query(&self, (): ()) {}

    async fn alarm(&mut self, _: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        BAKINGS.set(BAKINGS.get() + 1);
        ctx.sleep(20 * SECOND).await;
        Ok(())
    }
}

#[test]
fn a_stand_in_lets_the_alarm_of_another_node_finish() {
    assert_passes(under_quorum(Simulation::of(|hub| hub.durable::<Oven>())), |cluster| async move {
        // The rival is first a host, and then another stand-in.
        for (locked, bakings) in [(&[2][..], 8), (&[0, 1], 16)] {
            lock_out(&cluster, locked).await;
            for oven in 0..8 {
                cluster
                    .hub(0)
                    .durable_ref::<Oven>(oven.to_string())
                    .unwrap()
                    .call(())
                    .await
                    .unwrap();
            }

            cluster.sleep(40 * SECOND).await;
            assert_eq!(BAKINGS.get(), bakings);
        }

        for node in 0..3 {
            cluster.rejoin(&[node]);
        }
    });
}

#[test]
fn subscriptions_follow_a_stand_in_and_return() {
    assert_passes(under_quorum(rooms()), |cluster| async move {
        let room = cluster.hub(2).durable_ref::<Room>("r").unwrap();
        let mut updates = room.subscribe().await.unwrap();
        let mut post = async |number| {
            room.call(streams::Ask::Post(0, 1)).await.unwrap();
            assert_eq!(
                timeout(SECOND, updates.next()).await.unwrap(),
                Some(Update::Event(number, Arc::new((number, 0))))
            );
        };

        post(1).await;
        lock_out(&cluster, &[2]).await;
        post(2).await;
        cluster.rejoin(&[2]);
        cluster.sleep(20 * SECOND).await;
        post(3).await;
    });
}

#[test]
fn stand_ins_keep_all_promises_under_faults() {
    under_quorum(accounts()).faults(Faults::any()).seeds(0..3).run(busy_day);
    under_quorum(rooms()).faults(Faults::any()).seeds(0..3).run(chatter);
}
