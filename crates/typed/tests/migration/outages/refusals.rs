//! After a failure, one child at a time tries the node again.

use std::collections::BTreeSet;

use super::Callback::{Accept, Begin, Start};
use super::Mishap::{Fails, Hangs};
use super::*;

fn all_swaps() -> [Migration; 4] {
    [hot(), cold(), Migration::hot_swap().without_handover(), Migration::cold_swap().without_handover()]
}

#[tokio::test(start_paused = true)]
async fn a_release_that_stays_bad_disturbs_few_children() {
    for swap in all_swaps() {
        let config = HubConfig { migration: swap.clone(), concurrent_moves: 2, ..config() };
        let mut cluster = Cluster::with(config, &["n1"], 40).await;
        cluster.inject(fault(Begin, Fails).on("n2"));
        cluster.join("n2").await;

        sleep(MINUTE).await;
        let first_minute = cluster.take_diary(Start, "n2");
        sleep(seconds(90)).await;
        let later = cluster.take_diary(Start, "n2");

        let disturbed: BTreeSet<_> = first_minute.iter().chain(&later).collect();
        assert!(disturbed.len() <= 5 && first_minute.len() <= 12, "{swap:?}: {first_minute:?}");
        assert!((2..=4).contains(&later.len()), "{swap:?}: {later:?}");
        until("all rooms serve", || cluster.running_on("n1") == 40).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_returns_at_once_is_not_reported_as_waiting() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 20).await;
        cluster.inject(fault(Accept, Fails).on("n2"));
        cluster.join("n2").await;

        for _ in 0..30 {
            sleep(seconds(1)).await;
            assert!(!cluster.has_finding("n1", "state_waits"), "{swap:?}");
        }
        assert!(cluster.has_finding("n2", "undecodable_states"), "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn children_without_handover_start_again_where_they_were() {
    for swap in
        [Migration::hot_swap().without_handover(), Migration::cold_swap().without_handover(), Migration::Autonomous]
    {
        for callback in [Start, Begin] {
            let mut cluster = Cluster::new(swap.clone(), &["n1", "n2"], 20).await;
            let before = [cluster.running_on("n1"), cluster.running_on("n2")];
            cluster.inject(fault(callback, Fails).on("n3"));
            let bad = cluster.join("n3").await;

            sleep(seconds(10)).await;
            assert_eq!([cluster.running_on("n1"), cluster.running_on("n2")], before, "{swap:?} {callback:?}");
            assert_eq!(bad.readiness(), Err(process_hub_typed::NotReady::CannotStart));

            cluster.heal();
            cluster.assert_no_trace().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_after_a_finished_move_is_no_trial() {
    for swap in [Migration::hot_swap().without_handover(), Migration::cold_swap().without_handover()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
        cluster.join("n2").await;
        let room = cluster.first(Start, "n2").await;
        sleep(seconds(2)).await;

        cluster.inject(fault(Start, Fails));
        cluster.room(&room).call(1).await.unwrap();
        cluster.room(&room).call(u32::MAX).await.unwrap_err();
        sleep(seconds(2)).await;
        assert!(!cluster.has_finding("n2", "cannot_start"), "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_children_start_elsewhere_and_follow_later() {
    for swap in all_swaps() {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 10).await;
        cluster.inject(fault(Start, Fails).on("n2"));
        cluster.join("n2").await;
        sleep(seconds(20)).await;

        cluster.start::<true>(10..30).await;
        cluster.rooms = 30;
        assert_eq!(cluster.running_on("n1"), 30, "{swap:?}");
        cluster.heal();
        cluster.assert_no_trace().await;
    }
}

#[tokio::test(start_paused = true)]
async fn bad_states_hold_up_no_other_child() {
    for swap in [hot(), cold()] {
        let config = HubConfig { migration: swap.clone(), concurrent_moves: 1, ..config() };
        let mut cluster = Cluster::with(config, &["n1"], 30).await;
        let bad_rooms = (0..10).map(|number| format!("room{number}"));
        cluster.inject(bad_rooms.fold(fault(Accept, Fails).on("n2"), Fault::of));

        cluster.join("n2").await;
        sleep(seconds(5)).await;
        assert_eq!(cluster.leave("n1", seconds(30)).await, 0, "{swap:?}");
        sleep(seconds(5)).await;
        assert_eq!(cluster.running_on("n2"), 20, "{swap:?}");

        cluster.heal();
        cluster.assert_no_trace().await;
        assert_eq!(cluster.lost_rooms().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn one_bad_state_keeps_the_kind_open() {
    let config = HubConfig { migration: hot(), concurrent_moves: 1, ..config() };
    let mut cluster = Cluster::with(config, &["n1"], 20).await;
    cluster.inject(fault(Start, Mishap::Takes(Duration::from_millis(100))));
    cluster.join("n2").await;
    let room = cluster.first(Start, "n2").await;
    cluster.inject(fault(Accept, Fails).of(&room));

    sleep(MINUTE).await;
    let moved = cluster.running_on("n2");
    cluster.start::<true>(20..40).await;
    assert!(moved > 3 && cluster.running_on("n2") > moved);
    assert_eq!(cluster.hub("n2").readiness(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_callback_that_hangs_stops_further_moves_and_raises_a_finding() {
    for swap in [hot(), cold()] {
        let config = HubConfig { migration: swap.clone(), concurrent_moves: 2, ..config() };
        let mut cluster = Cluster::with(config, &["n1"], 40).await;
        cluster.inject(fault(Begin, Hangs).on("n2"));
        let new = cluster.join("n2").await;

        sleep(MINUTE).await;
        assert!(cluster.take_diary(Begin, "n2").len() <= 5, "{swap:?}");
        assert!(cluster.has_finding("n2", "slow_successor") && cluster.has_finding("n1", "state_waits"));
        assert_eq!(new.readiness(), Err(process_hub_typed::NotReady::TryingStates));

        cluster.heal();
        cluster.assert_no_trace().await;
        assert_eq!(cluster.lost_rooms().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_gives_no_state_does_not_hold_the_only_try() {
    let config = HubConfig { migration: hot(), concurrent_moves: 1, ..config() };
    let mut cluster = Cluster::with(config, &["n1"], 20).await;
    cluster.inject(fault(Start, Fails).on("n2"));
    let new = cluster.join("n2").await;
    cluster.first(Start, "n2").await;

    cluster.heal();
    cluster.inject(fault(Start, Mishap::Takes(Duration::from_millis(100))));
    let stubborn = cluster.first(Start, "n2").await;
    cluster.inject(fault(Callback::Prepare, Fails).of(stubborn));
    until("another child proves the node", || new.readiness().is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_try_that_hangs_does_not_hold_up_a_leave() {
    let config = HubConfig { migration: cold(), concurrent_moves: 1, ..config() };
    let mut cluster = Cluster::with(config, &["n1"], 20).await;
    cluster.inject(fault(Begin, Hangs).on("n2"));
    cluster.join("n2").await;
    sleep(seconds(20)).await;

    let hanging = cluster.take_diary(Begin, "n2");
    cluster.heal();
    cluster.inject(hanging.iter().fold(fault(Begin, Hangs), Fault::of));
    assert_eq!(cluster.leave("n1", seconds(15)).await, 0);

    sleep(seconds(2)).await;
    assert_eq!(cluster.running_on("n2"), 20 - hanging.len());
}

#[tokio::test(start_paused = true)]
async fn more_failures_than_a_refusal_can_name_end_with_the_outage() {
    let config = HubConfig { migration: cold(), concurrent_moves: 400, ..config() };
    let mut cluster = Cluster::with(config, &["n1"], 700).await;
    cluster.inject(fault(Begin, Mishap::FailsAfter(seconds(2))).on("n2"));
    cluster.join("n2").await;

    sleep(seconds(10)).await;
    assert!(cluster.take_diary(Begin, "n2").len() > 256);
    cluster.heal();
    cluster.assert_no_trace().await;
    assert_eq!(cluster.lost_rooms().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_leave_loses_only_the_state_of_a_child_that_is_busy() {
    for busy in 1..4 {
        let mut cluster = Cluster::new(cold(), &["n1"], 4).await;
        cluster.hub("n1").operator().pause().await.unwrap();
        cluster.join("n2").await.ready().await.unwrap();

        // The first room closes n2 to the kind while the others stop, but for the busy one.
        cluster.inject(fault(Start, Fails).of("room0"));
        cluster.inject(fault(Callback::Prepare, Mishap::Takes(seconds(60))).of(format!("room{busy}")));
        for number in 1..4 {
            cluster
                .inject(fault(Callback::Stop, Mishap::Takes(Duration::from_millis(100))).of(format!("room{number}")));
        }

        assert_eq!(cluster.leave("n1", seconds(4)).await, 1, "room{busy}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_ends_when_its_child_serves_without_a_move() {
    let mut cluster = Cluster::new(cold(), &["n1"], 2).await;
    cluster.hub("n1").operator().pause().await.unwrap();

    // These rooms are still starting when n1 leaves, so their starts on n2 prove nothing.
    cluster.inject(fault(Start, Mishap::Takes(seconds(2))).on("n1"));
    let specs = (2..8).map(|number| ChildSpec::of::<Room>(format!("room{number}"), ()).unwrap());
    let _starts = cluster.hub("n1").start_children(specs).submit().await.unwrap();
    cluster.join("n2").await;
    sleep(seconds(1)).await;

    cluster.inject(fault(Start, Fails).of("room0"));
    cluster.inject(fault(Callback::Prepare, Mishap::Takes(Duration::from_millis(100))).of("room1"));
    cluster.leave("n1", seconds(4)).await;
    assert_eq!(cluster.room("room1").call(0).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn a_try_keeps_its_turn_while_it_accepts_its_state() {
    let mut cluster = Cluster::new(hot(), &["n1"], 12).await;
    cluster.inject(fault(Start, Fails).on("n2"));
    cluster.join("n2").await;
    sleep(Duration::from_millis(100)).await;

    cluster.heal();
    cluster.take_diary(Start, "n2");
    cluster.inject(fault(Start, Mishap::Takes(seconds(3))).on("n2"));
    cluster.inject(fault(Accept, Mishap::Takes(seconds(4))).on("n2"));
    sleep(seconds(7)).await;
    assert_eq!(cluster.take_diary(Start, "n2").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn joins_in_an_outage_leave_each_child_a_replica() {
    let mut config = HubConfig { migration: Migration::cold_swap().without_handover(), ..config() };
    config.set("redundancy", "replication:2:active-passive").unwrap();
    let mut cluster = Cluster::with(config, &["n1", "n2"], 60).await;

    cluster.inject(fault(Start, Fails));
    for name in ["n3", "n4"] {
        cluster.join(name).await;
        sleep(seconds(10)).await;
    }
    for number in 0..60 {
        cluster.room(&format!("room{number}")).call(0).await.unwrap();
    }

    cluster.heal();
    sleep(seconds(20)).await;
    let copies: usize = cluster.nodes.keys().map(|name| cluster.running_on(name)).sum();
    assert_eq!(copies, 120);
}

#[tokio::test(start_paused = true)]
async fn a_hang_stops_only_the_moves_that_have_begun_and_one_try() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 1_200).await;
        cluster.inject(fault(Begin, Hangs).on("n2"));
        cluster.join("n2").await;

        sleep(seconds(20)).await;
        let frozen = cluster.take_diary(Callback::Prepare, "n1").len();
        assert!((256..=257).contains(&frozen), "{swap:?}: {frozen}");

        cluster.heal();
        sleep(seconds(10)).await;
        assert!(cluster.running_on("n2") > 513);
        assert_eq!(cluster.trace().await, None);
    }
}
