//! The pauses between the tries of a failing callback grow.

use std::collections::BTreeSet;

use super::Callback::{Begin, Prepare, Start};
use super::Mishap::Fails;
use super::*;

#[tokio::test(start_paused = true)]
async fn a_failing_snapshot_is_repeated_after_growing_pauses() {
    let mut cluster = Cluster::new(cold(), &["n1"], 20).await;
    cluster.inject(fault(Prepare, Fails));
    cluster.join("n2").await;
    sleep(MINUTE).await;

    let tries = cluster.take_diary(Prepare, "n1");
    let of_one_room = tries.iter().filter(|room| **room == tries[0]).count();
    assert!((6..=7).contains(&of_one_room), "{of_one_room}");

    cluster.heal();
    cluster.assert_no_trace().await;
}

#[tokio::test(start_paused = true)]
async fn a_leave_does_not_wait_for_those_pauses() {
    let mut cluster = Cluster::new(cold(), &["n1"], 20).await;
    cluster.inject(fault(Prepare, Fails));
    cluster.join("n2").await;
    sleep(seconds(33)).await;

    cluster.heal_after(Duration::from_millis(8_500));
    assert_eq!(cluster.leave("n1", seconds(15)).await, 0);
    assert_eq!(cluster.lost_rooms().await, 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_success_resets_the_pauses_of_a_failing_start() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2"], 20).await;
    let taken_over = cluster.running_on("n2");
    cluster.inject(fault(Start, Fails));
    cluster.crash("n2").await;
    sleep(seconds(30)).await;

    cluster.take_diary(Start, "n1");
    sleep(MINUTE).await;
    let starts = cluster.take_diary(Start, "n1").len();
    assert!((15 * taken_over..=21 * taken_over).contains(&starts), "{starts} for {taken_over}");
}

#[tokio::test(start_paused = true)]
async fn many_waiting_states_take_turns_until_one_serves() {
    let mut cluster = Cluster::new(cold(), &["n1"], 1_500).await;
    cluster.inject(fault(Begin, Fails));
    cluster.join("n2").await;
    assert_eq!(cluster.leave("n1", seconds(15)).await, 0);
    sleep(seconds(5)).await;
    let first_tries = cluster.take_diary(Begin, "n2").len();
    assert!(first_tries < 1_500, "{first_tries}");

    sleep(seconds(30)).await;
    let tries = cluster.take_diary(Begin, "n2");
    assert!((1_500..=2_000).contains(&tries.len()), "{}", tries.len());
    assert_eq!(BTreeSet::from_iter(tries).len(), 1_500);

    cluster.heal();
    sleep(seconds(9)).await;
    assert_eq!(cluster.running_on("n2"), 1_500);
    assert_eq!(cluster.lost_rooms().await, 0);
}
