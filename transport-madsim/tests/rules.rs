//! Scenarios for the rules of `docs/internals/durable-protocol.md` that drawn faults rarely put to the test.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use process_hub::__private::layer::Layer;
use process_hub::Runtime;
use process_hub_madsim::{Cluster, Faults, Simulation};

use crate::both::durable::{Account, Ask, accounts};
use crate::both::streams::rooms;

/// Runs a scenario that brings its own faults.
pub(crate) fn assert_passes<F: Future<Output = ()> + 'static>(kinds: Simulation, scenario: fn(Arc<Cluster>) -> F) {
    kinds.faults(Faults::none()).seeds(0..3).run(scenario);
}

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("a{number}"))
}

async fn remind<const SLEEPY: bool>(cluster: &Cluster, name: &str, millis: u64) {
    cluster
        .call_durable::<Account<SLEEPY>>(name, Ask::Remind("once".to_owned(), millis))
        .await
        .unwrap();
}

/// One side of a partition sets alarms and crashes. The other side has the same children in memory without those
/// alarms, and already knows of other alarms that are due later.
async fn alarms_from_the_other_side(cluster: Arc<Cluster>) {
    use process_hub_durable::DurableHub;

    for name in names(12) {
        cluster.call_durable::<Account<false>>(&name, Ask::Deposit(1)).await.unwrap();
        remind::<false>(&cluster, &format!("late {name}"), 19_000).await;
    }
    cluster.isolate(&[2]);
    cluster.sleep(Duration::from_secs(11)).await;
    for name in names(12) {
        let account = cluster.hub(2).durable_ref::<Account<false>>(name).unwrap();
        account.call(Ask::Remind("once".to_owned(), 2_000)).await.unwrap();
    }
    cluster.kill(2);
    cluster.rejoin(&[2]);
    cluster.sleep(Duration::from_secs(5)).await;
}

#[test]
fn a_scan_finds_the_alarms_that_another_node_has_set() {
    assert_passes(accounts(), alarms_from_the_other_side);
}

/// An intact record has an alarm that only a scan of the store can find. The scan reads due records in pages, and more
/// than a page of damaged records is due before the intact record.
async fn alarms_behind_damaged_records(cluster: Arc<Cluster>) {
    for name in names(40) {
        remind::<true>(&cluster, &name, 21_000).await;
        cluster.damage_record::<Account<true>>(&name);
    }
    remind::<true>(&cluster, "intact", 23_000).await;
    cluster.sleep(Duration::from_secs(25)).await;
}

#[test]
fn a_scan_goes_past_damaged_records() {
    assert_passes(accounts(), alarms_behind_damaged_records);
}

async fn an_operator_stops_all_shards(cluster: Arc<Cluster>) {
    remind::<true>(&cluster, "a", 0).await;
    cluster.sleep(Duration::from_secs(3)).await;
    cluster
        .hub(0)
        .stop_children(cluster.hub(0).children().lookups().into_keys())
        .await
        .unwrap();
    remind::<true>(&cluster, "a", 0).await;
}

async fn a_node_loses_the_store_for_good(cluster: Arc<Cluster>) {
    cluster.cut_store(1);
    for name in names(20) {
        remind::<true>(&cluster, &name, 0).await;
    }

    let shards = || cluster.hub(1).children().local().count();
    cluster.until("the node has no shards", || shards() == 0).await;
    cluster.heal_store(1);
    cluster.until("the node has shards again", || shards() > 0).await;
}

/// Drawn faults never stop a shard, and end before a node gives up on its store. So sweeps need this test too.
#[test]
fn shards_return_after_a_stop_and_a_long_store_outage() {
    accounts().seeds(1..2).run(|cluster| async move {
        an_operator_stops_all_shards(cluster.clone()).await;
        a_node_loses_the_store_for_good(cluster).await;
    });
}

/// A node that cannot reach the others publishes events, and then crashes.
async fn events_from_the_other_side(cluster: Arc<Cluster>) {
    use process_hub_durable::DurableHub;

    use crate::both::streams::{Ask, Room};

    let room = |node| cluster.hub(node).durable_ref::<Room>("r").unwrap();
    room(0).call(Ask::Post(1, 1)).await.unwrap();
    let mut updates = room(0).subscribe().await.unwrap();
    cluster.isolate(&[2]);
    cluster.sleep(Duration::from_secs(11)).await;
    room(2).call(Ask::Post(2, 1)).await.unwrap();
    cluster.kill(2);
    cluster.rejoin(&[2]);
    Layer::of(&cluster.hub(0)).spawn(async move { while updates.next().await.is_some() {} });
    cluster.sleep(Duration::from_secs(2)).await;
}

#[test]
fn a_subscriber_learns_of_the_events_that_another_node_has_stored() {
    assert_passes(rooms(), events_from_the_other_side);
}
