//! A callback that fails in a move costs no state.

use process_hub_typed::__private::leaving::leave_without_signals;
use process_hub_typed::core::config::{Distribution, Partition};
use process_hub_typed::core::id::NodeId;
use process_hub_typed::core::spec::Restart;

use super::Callback::{Accept, Begin, Prepare, Start};
use super::Mishap::{Blocks, Fails, FailsAfter, Hangs, Panics, Takes};
use super::*;

#[tokio::test(start_paused = true)]
async fn an_outage_during_a_join_costs_no_state_and_leaves_no_trace() {
    for swap in [hot(), cold()] {
        for callback in [Start, Accept, Begin] {
            for mishap in [Fails, Panics, Hangs] {
                let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
                cluster.inject(fault(callback, mishap));
                cluster.join("n2").await;
                sleep(seconds(35)).await;
                assert_eq!(cluster.running_on("n2"), 0);

                cluster.heal();
                cluster.assert_no_trace().await;
                assert_eq!(cluster.lost_rooms().await, 0, "{swap:?} {callback:?} {mishap:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_outlasts_an_outage_and_the_other_nodes_stay_ready() {
    for swap in [hot(), cold()] {
        for is_forced in [true, false] {
            let mut cluster = Cluster::new(swap.clone(), &["n1", "n2", "n3", "n4"], 30).await;
            sleep(MINUTE + seconds(1)).await;
            cluster.inject(fault(Begin, Fails));
            cluster.heal_after(seconds(10));

            let (leaver, _) = cluster.nodes.remove("n4").unwrap();
            let leave = async {
                if is_forced {
                    assert_eq!(leaver.leave(seconds(15)).await, Ok(0));
                } else {
                    assert_eq!(leave_without_signals(&leaver, seconds(15)).await, Ok(()));
                }
            };
            let unready = cluster
                .nodes
                .values()
                .map(|(_, hub)| Box::pin(hub.readiness_when(|now| now.is_err())));
            tokio::select! {
                () = leave => {}
                (why, ..) = futures_util::future::select_all(unready) => panic!("{why:?}"),
            }

            cluster.assert_no_trace().await;
            assert_eq!(cluster.lost_rooms().await, 0, "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_tries_other_takers() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2", "n3"], 20).await;
        cluster.inject(fault(Start, Fails).on("n1"));
        assert_eq!(cluster.leave("n3", seconds(5)).await, 0);
        assert_eq!(cluster.lost_rooms().await, 0, "{swap:?}");

        cluster.heal();
        cluster.assert_no_trace().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_not_take_a_child_from_a_slow_stand_in() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2", "n3"], 12).await;
        cluster.inject(fault(Start, Takes(seconds(3))));
        cluster.inject(fault(Accept, Fails).on("n1"));
        assert_eq!(cluster.leave("n3", seconds(10)).await, 0, "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_begin_serving_gets_no_timeout() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2"], 12).await;
        cluster.inject(fault(Begin, Takes(seconds(8))));
        assert_eq!(cluster.leave("n2", seconds(15)).await, 0);
        assert_eq!(cluster.lost_rooms().await, 0, "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_states_leave_their_places_to_another_kind() {
    for swap in [hot(), cold()] {
        for mishap in [Fails, Hangs] {
            let config = HubConfig { migration: swap.clone(), concurrent_moves: 2, ..config() };
            let mut cluster = Cluster::with(config, &["n1", "n2"], 20).await;
            cluster.start::<false>(0..20).await;

            cluster.inject(fault(Begin, mishap));
            cluster.leave("n2", seconds(30)).await;
            assert_eq!(cluster.lost::<false>(20).await, 0, "{swap:?} {mishap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_whose_mapped_node_is_gone_leaves_its_place_to_another_child() {
    let distribution = Distribution::Guided;
    let config = HubConfig { migration: cold(), distribution, concurrent_moves: 1, ..config() };
    let mut cluster = Cluster::with(config, &["n1", "n2", "n3"], 0).await;
    let [n1, n2, n3] = ["n1", "n2", "n3"].map(|name| name.parse::<NodeId>().unwrap());
    for room in ["room0", "room1"] {
        let start = cluster.any_hub().start_children([ChildSpec::of::<Room>(room, ()).unwrap()]);
        start.child_mapping([(id(room), [n1.clone()])]).await.unwrap();
        cluster.room(room).call(7).await.unwrap();
    }

    let hub = cluster.hub("n1").clone();
    let operator = hub.operator();
    cluster.inject(fault(Start, Hangs).on("n2"));
    operator.migrate(&id("room0"), &n2, seconds(1)).await.unwrap_err();
    cluster.crash("n2").await;
    sleep(seconds(10)).await;

    operator.migrate(&id("room1"), &n3, seconds(5)).await.unwrap();
    assert!(cluster.has_finding("n1", "state_waits"));

    let from_afar = cluster.hub("n3").child_ref::<Room>("room0").unwrap();
    assert!(from_afar.call(0).await.unwrap_err().is_not_serving());

    cluster.heal();
    cluster.join("n2").await;
    sleep(seconds(5)).await;
    assert_eq!(cluster.lost::<true>(2).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_successor_keeps_its_snapshot_if_the_sender_is_gone() {
    for swap in [hot(), cold()] {
        for crashes in [true, false] {
            let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
            cluster.inject(fault(Begin, FailsAfter(seconds(4))).on("n2"));
            cluster.join("n2").await;
            let room = cluster.first(Begin, "n2").await;

            if crashes {
                cluster.crash("n1").await;
            } else {
                cluster.leave("n1", seconds(1)).await;
            }
            cluster.heal();

            sleep(seconds(10)).await;
            assert_eq!(cluster.room(&room).call(0).await, Ok(7), "{swap:?} {crashes}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_successor_drops_its_snapshot_once_the_sender_may_have_resumed() {
    let mut cluster = Cluster::new(hot(), &["n1"], 12).await;
    cluster.inject(fault(Begin, Fails).on("n2"));
    cluster.join("n2").await;
    let room = cluster.first(Begin, "n2").await;
    assert_eq!(cluster.room(&room).call(1).await, Ok(8));

    cluster.crash("n1").await;
    cluster.heal();
    sleep(seconds(10)).await;
    assert_eq!(cluster.room(&room).call(0).await, Ok(0), "an older state has revived");
}

/// A cluster in which a room's state makes `begin_serving` panic on every node, and that room.
async fn poisoned(swap: Migration) -> (Cluster, String) {
    let mut cluster = Cluster::new(swap, &["n1"], 12).await;
    cluster.inject(fault(Start, Takes(seconds(1))));
    cluster.join("n2").await;

    let room = cluster.first(Start, "n2").await;
    cluster.heal();
    cluster.inject(fault(Begin, Panics).of(&room));
    sleep(seconds(20)).await;
    (cluster, room)
}

#[tokio::test(start_paused = true)]
async fn callers_learn_why_a_state_waits_and_an_operator_can_drop_it() {
    for swap in [hot(), cold()] {
        let (cluster, room) = poisoned(swap).await;
        assert!(cluster.has_finding("n1", "state_waits"));

        for node in ["n1", "n2"] {
            let error = cluster
                .hub(node)
                .child_ref::<Room>(room.as_str())
                .unwrap()
                .call(0)
                .await
                .unwrap_err();
            assert!(error.is_not_serving(), "{error}");
            assert!(error.to_string().contains("waits on node `n1`: panicked: the database is away"), "{error}");
            assert!(!error.may_have_been_handled());

            let error = cluster.hub(node).get_or_start::<Room>(room.as_str(), ()).await.unwrap_err();
            assert!(error.to_string().contains("waits on node `n1`: panicked: the database is away"), "{error}");
        }

        let elsewhere = cluster.hub("n2").operator().drop_state(&id(&room)).await;
        assert!(elsewhere.unwrap_err().to_string().contains("no state of child"));
        cluster.hub("n1").operator().drop_state(&id(&room)).await.unwrap();
        cluster.heal();

        cluster.assert_no_trace().await;
        assert_eq!((cluster.lost_rooms().await, cluster.room(&room).call(0).await), (1, Ok(0)));
        assert_eq!(cluster.nodes["n1"].0.checkup().await.unwrap().hubs[0].lost_states, 1);
        assert!(cluster.hub("n1").operator().drop_state(&id("room0")).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_drops_the_waiting_states_of_one_kind() {
    for swap in [hot(), cold()] {
        let (cluster, room) = poisoned(swap).await;
        let kind = <Room as process_hub_typed::Child>::KIND.parse().unwrap();
        assert_eq!(cluster.hub("n2").operator().drop_states(&kind).await, Ok(0));
        assert_eq!(cluster.hub("n1").operator().drop_states(&"other".parse().unwrap()).await, Ok(0));

        assert_eq!(cluster.hub("n1").operator().drop_states(&kind).await, Ok(1));
        cluster.heal();
        cluster.assert_no_trace().await;
        assert_eq!((cluster.lost_rooms().await, cluster.room(&room).call(0).await), (1, Ok(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_state_ends_the_successor_that_hangs_with_it() {
    let mut cluster = Cluster::new(hot(), &["n1"], 12).await;
    cluster.inject(fault(Begin, Takes(60 * MINUTE)).on("n2"));
    cluster.join("n2").await;
    let room = cluster.first(Begin, "n2").await;
    sleep(seconds(10)).await;

    cluster.heal();
    cluster.hub("n1").operator().drop_state(&id(&room)).await.unwrap();
    sleep(seconds(10)).await;
    assert_eq!(cluster.room(&room).call(0).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_state_waits_without_a_time_limit() {
    let (cluster, room) = poisoned(cold()).await;
    sleep(30 * MINUTE).await;
    assert!(cluster.take_diary(Begin, "n1").len() < 1_000, "the tries back off");

    cluster.heal();
    sleep(seconds(10)).await;
    assert_eq!(cluster.room(&room).call(0).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_the_wait_of_a_state() {
    let (cluster, room) = poisoned(hot()).await;
    cluster.any_hub().stop_children([id(&room)]).await.unwrap();
    until("the findings clear", || !cluster.has_finding("n1", "state_waits")).await;
    assert!(!cluster.has_finding("n2", "cannot_serve"));
}

#[tokio::test(start_paused = true)]
async fn a_child_that_can_neither_give_its_state_nor_resume_keeps_it() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
        cluster.inject(fault(Prepare, Fails));
        cluster.inject(fault(Begin, Fails));
        cluster.join("n2").await;
        sleep(seconds(40)).await;
        assert!(cluster.has_finding("n1", "state_waits"));

        cluster.heal();
        cluster.assert_no_trace().await;
        assert_eq!(cluster.lost_rooms().await, 0, "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_comes_after_its_timeout_outlives_a_panic() {
    let mut config = config();
    config.set("migration", "hot:handover:state_query_timeout=1s").unwrap();
    let mut cluster = Cluster::with(config, &["n1"], 1).await;
    cluster.inject(fault(Prepare, Blocks(Duration::from_millis(1_500))));
    cluster.inject(fault(Begin, Panics).on("n1"));

    cluster.join("n2").await;
    until("the room moves to its owner", || cluster.running_on("n2") == 1).await;
    assert_eq!(cluster.lost_rooms().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_temporary_child_and_its_watcher_see_no_failure_in_an_aborted_move() {
    for mishap in [Fails, Panics] {
        let mut cluster = Cluster::new(hot(), &["n1"], 0).await;
        let mut spec = ChildSpec::of::<Room>("room0", ()).unwrap();
        spec.restart = Restart::Temporary;
        cluster.any_hub().start_child(spec).await.unwrap().unwrap();
        cluster.room("room0").call(7).await.unwrap();
        let watch = cluster.any_hub().watch(&id("room0")).await.unwrap();

        cluster.inject(fault(Begin, mishap));
        cluster.heal_after(seconds(10));
        cluster.join("n2").await.ready().await.unwrap();
        assert_eq!(cluster.any_hub().operator().drain(MINUTE).await, Ok(0));

        assert_eq!(cluster.room("room0").call(0).await, Ok(7));
        assert!(tokio::time::timeout(seconds(5), watch.into_future()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn states_that_were_kept_through_a_lock_outlast_an_outage() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: false };
    let config = HubConfig { migration: cold(), partition, ..config() };
    let cluster = Cluster::with(config, &["n1", "n2", "n3"], 12).await;

    cluster.inject(fault(Begin, Fails));
    cluster.network.stall(true);
    until("all nodes lock", || cluster.nodes.values().all(|(_, hub)| hub.readiness().is_err())).await;
    sleep(seconds(10)).await;
    cluster.network.stall(false);

    sleep(MINUTE).await;
    assert!(cluster.has_finding("n1", "state_waits"));
    cluster.heal();
    cluster.assert_no_trace().await;
    assert_eq!(cluster.lost_rooms().await, 0);
}

/// Three nodes, of which n1 has left while the successor of one of its rooms hangs on n2. Returns that room.
async fn orphan_hangs(swap: Migration) -> (Cluster, String) {
    let mut cluster = Cluster::new(swap, &["n1"], 12).await;
    cluster.inject(fault(Begin, Hangs).on("n2"));
    cluster.join("n2").await;
    let room = cluster.first(Begin, "n2").await;

    cluster.join("n3").await;
    sleep(seconds(20)).await;
    cluster.leave("n1", seconds(15)).await;
    (cluster, room)
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_hands_on_the_state_of_a_successor_that_hangs() {
    for swap in [hot(), cold()] {
        let (mut cluster, room) = orphan_hangs(swap.clone()).await;
        assert_eq!(cluster.leave("n2", seconds(15)).await, 0, "{swap:?}");
        assert_eq!(cluster.room(&room).call(0).await, Ok(7), "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_without_a_taker_deposits_the_state_of_a_successor_that_hangs() {
    let (mut cluster, _) = orphan_hangs(cold()).await;
    cluster.hub("n3").operator().cordon().await.unwrap();
    sleep(seconds(1)).await;
    assert_eq!(cluster.leave("n2", seconds(15)).await, 0);

    cluster.hub("n3").operator().uncordon().await.unwrap();
    assert_eq!(cluster.lost_rooms().await, 0);
}
