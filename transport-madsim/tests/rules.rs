//! Breaks each rule of `docs/internals/durable-protocol.md` on purpose. Some seed must fail, and that seed must pass with the
//! rule intact.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use process_hub::Runtime;
use process_hub::layer::Layer;
use process_hub_durable::simulation::break_rule;
use process_hub_madsim::{Cluster, Faults, Promise, Simulation};

use crate::both::durable::{Account, Ask, accounts, busy_day};
use crate::both::streams::{chatter, rooms};

fn assert_caught<F: Future<Output = ()> + 'static>(
    rule: u8,
    faults: &Faults,
    scenario: fn(Arc<Cluster>) -> F,
    by: &[Promise],
) {
    assert_caught_in(accounts, rule, faults, scenario, by);
}

pub(crate) fn assert_caught_in<F: Future<Output = ()> + 'static>(
    kinds: fn() -> Simulation,
    rule: u8,
    faults: &Faults,
    scenario: fn(Arc<Cluster>) -> F,
    by: &[Promise],
) {
    let simulation = || kinds().faults(faults.clone()).shrink_runs(0);
    let broken = simulation().resources(move |hub, _| break_rule(hub, rule)).seeds(0..100).try_run(scenario);
    let failure = broken.expect_err(&format!("no seed catches a breach of rule {rule}"));
    println!("rule {rule}, seed {}: {}", failure.seed, failure.message);
    assert!(by.contains(&failure.promise), "rule {rule}: {failure}");
    simulation().case(&failure.case).run(scenario);
}

#[test]
fn breaches_of_the_rules_for_calls_are_caught() {
    for rule in [1, 2, 3, 4, 5, 6, 7, 9, 11] {
        assert_caught(rule, &Faults::any(), busy_day, &[Promise::NoCallLost, Promise::AppliedOnce]);
    }
}

#[test]
fn stale_queries_are_caught() {
    for rule in [8, 10] {
        assert_caught(rule, &Faults::any(), busy_day, &[Promise::NoStaleQuery]);
    }
}

#[test]
fn the_eviction_of_a_busy_child_is_caught() {
    assert_caught(12, &Faults::any(), busy_day, &[Promise::Progress]);
}

#[test]
fn lost_alarms_are_caught() {
    for rule in [13, 16, 17] {
        assert_caught(rule, &Faults::any(), busy_day, &[Promise::AlarmsFire]);
    }
}

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("a{number}"))
}

async fn remind<const SLEEPY: bool>(cluster: &Cluster, name: &str, millis: u64) {
    cluster.call_durable::<Account<SLEEPY>>(name, Ask::Remind("once".to_owned(), millis)).await.unwrap();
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
fn alarms_that_a_scan_misses_are_caught() {
    for rule in [14, 15] {
        assert_caught(rule, &Faults::none(), alarms_from_the_other_side, &[Promise::AlarmsFire]);
    }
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
fn a_scan_of_one_page_is_caught() {
    assert_caught(18, &Faults::none(), alarms_behind_damaged_records, &[Promise::AlarmsFire]);
}

async fn an_operator_stops_all_shards(cluster: Arc<Cluster>) {
    remind::<true>(&cluster, "a", 0).await;
    cluster.sleep(Duration::from_secs(3)).await;
    cluster.hub(0).stop_children(cluster.hub(0).children().lookups().into_keys()).await.unwrap();
    remind::<true>(&cluster, "a", 0).await;
}

#[test]
fn shards_that_stay_undeclared_are_caught() {
    assert_caught(19, &Faults::none(), an_operator_stops_all_shards, &[Promise::Progress]);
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

#[test]
fn shards_that_stay_on_a_node_without_the_store_are_caught() {
    assert_caught(20, &Faults::none(), a_node_loses_the_store_for_good, &[Promise::Progress]);
}

#[test]
fn events_before_their_write_are_caught() {
    assert_caught_in(rooms, 21, &Faults::any(), chatter, &[Promise::EventsOrGap]);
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
fn silence_about_stored_events_is_caught() {
    assert_caught_in(rooms, 22, &Faults::none(), events_from_the_other_side, &[Promise::EventsOrGap]);
}
