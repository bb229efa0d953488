//! A new node is ready by proof.

use process_hub_typed::core::hook::HookKind;
use process_hub_typed::{HookHandler, NotReady};
use tokio::time::{Instant, timeout};

use super::Callback::{Accept, Begin, Prepare, Start};
use super::Mishap::{Fails, FailsAfter, Hangs, Panics, Takes};
use super::*;

async fn is_never_ready(hub: &Hub, span: Duration) -> bool {
    timeout(span, hub.readiness_when(|now| now.is_ok())).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn a_bad_release_is_never_ready_and_costs_no_state() {
    let verdicts = [
        (Start, Fails, NotReady::CannotStart),
        (Start, Hangs, NotReady::TryingStates),
        (Accept, Fails, NotReady::UndecodableStates),
        (Accept, Panics, NotReady::UndecodableStates),
        (Begin, Fails, NotReady::CannotServe),
        (Begin, Panics, NotReady::CannotServe),
    ];
    for swap in [hot(), cold()] {
        for (callback, mishap, verdict) in verdicts {
            let mut cluster = Cluster::new(swap.clone(), &["n1", "n2"], 15).await;
            cluster.inject(fault(callback, mishap).on("n3"));
            let bad = cluster.join("n3").await;

            assert!(is_never_ready(&bad, seconds(20)).await, "{swap:?} {callback:?} {mishap:?}");
            assert_eq!(bad.readiness(), Err(verdict));
            assert_eq!(cluster.leave("n3", seconds(15)).await, 0);
            assert_eq!(cluster.lost_rooms().await, 0, "{swap:?} {callback:?} {mishap:?}");
        }
    }
}

/// A release whose rooms take other arguments.
struct OtherRoom;

impl Child for OtherRoom {
    const KIND: &'static str = "room";
    type Args = String;
    type Message = u32;
    type Reply = u32;

    async fn start(_: String, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, _: u32, _: &mut Context<Self>) -> u32 {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_cannot_read_the_arguments_is_never_ready_and_stops_no_child() {
    for swap in [hot(), cold(), Migration::cold_swap().without_handover()] {
        let cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
        let n2 = node(&cluster.network, "n2", &["n1"]).await;
        let kinds = n2.hub(cluster.config.clone()).child::<OtherRoom>().child::<Lobby>();
        let bad = kinds.start().await.unwrap();

        assert!(is_never_ready(&bad, seconds(70)).await, "{swap:?}");
        assert_eq!(bad.readiness(), Err(NotReady::CannotStart));
        assert!(checks(&bad).contains(&"cannot_start".to_owned()));
        assert_eq!(cluster.take_diary(Start, "n1"), [""; 0]);

        // The label makes the node ready, but no more able to read the arguments.
        bad.operator()
            .set_labels(["accept-loss:room"].into_iter().collect())
            .await
            .unwrap();
        sleep(seconds(1)).await;
        assert_eq!((bad.readiness(), cluster.running_on("n1")), (Ok(()), 12));
        bad.operator().set_labels(Default::default()).await.unwrap();
        until("the demand returns", || bad.readiness().is_err()).await;

        let rooms = (0..12).map(|number| id(&format!("room{number}")));
        cluster.any_hub().stop_children(rooms).await.unwrap();
        until("no room is due", || bad.readiness().is_ok()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_kind_is_no_evidence() {
    let cluster = Cluster::new(cold(), &["n1"], 12).await;
    let n2 = node(&cluster.network, "n2", &["n1"]).await;
    let new = n2.hub(cluster.config.clone()).child::<Lobby>().start().await.unwrap();
    assert!(!is_never_ready(&new, seconds(1)).await);
}

#[tokio::test(start_paused = true)]
async fn a_first_boot_is_no_evidence() {
    let mut cluster = Cluster::new(cold(), &["n1"], 0).await;
    let new = cluster.join("n2").await;
    new.ready().await.unwrap();

    cluster.inject(fault(Start, Fails));
    let specs = (0..12).map(|number| ChildSpec::of::<Room>(format!("room{number}"), ()).unwrap());
    new.start_children(specs).await.unwrap();
    assert!(timeout(seconds(10), new.readiness_when(|now| now.is_err())).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_probes_wait_for_each_kind_but_ready_does_not() {
    for swap in [hot(), cold(), Migration::cold_swap().without_handover()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
        cluster.start::<false>(0..12).await;
        cluster.inject(fault(Start, Takes(seconds(20))));

        let joined_at = Instant::now();
        let new = cluster.join("n2").await;
        cluster.nodes["n2"].0.ready().await.unwrap();
        assert!((seconds(3)..seconds(4)).contains(&joined_at.elapsed()), "in virtual time");

        new.readiness_when(|now| now.is_ok()).await.unwrap();
        assert!((seconds(20)..seconds(21)).contains(&joined_at.elapsed()), "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_whose_children_need_it_to_go_on_gets_past_ready() {
    let mut cluster = Cluster::new(cold(), &["n1"], 12).await;
    cluster.inject(fault(Start, Fails).on("n2"));
    timeout(seconds(4), cluster.join("n2").await.ready()).await.unwrap().unwrap();

    cluster.heal();
    cluster.assert_no_trace().await;
}

#[tokio::test(start_paused = true)]
async fn two_failed_children_keep_a_node_unready_although_others_serve() {
    for (bad_states, is_ready) in [(1, true), (2, false)] {
        let mut cluster = Cluster::new(hot(), &["n1"], 20).await;
        cluster.inject(fault(Start, Takes(seconds(1))));
        let new = cluster.join("n2").await;
        until("the starts begin", || cluster.world.diary.lock().unwrap().len() > 3).await;

        let rooms = cluster.take_diary(Start, "n2");
        cluster.inject(rooms.iter().take(bad_states).fold(fault(Accept, Fails), Fault::of));
        sleep(seconds(70)).await;
        assert!(cluster.running_on("n2") > 0);
        assert_eq!(new.readiness().is_ok(), is_ready);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_child_that_starts_without_its_state_proves_nothing() {
    let mut cluster = Cluster::new(hot(), &["n1", "n3"], 30).await;
    cluster.inject(fault(Accept, Fails).on("n2"));
    let bad = cluster.join("n2").await;
    assert!(is_never_ready(&bad, seconds(20)).await);

    // The rooms of n3 start from their arguments on n2. Those of n1 would need a while to fail again.
    cluster.inject(fault(Prepare, Takes(seconds(2))));
    cluster.hub("n1").operator().cordon().await.unwrap();
    cluster.crash("n3").await;
    assert!(is_never_ready(&bad, seconds(20)).await);
    assert!(cluster.running_on("n2") > 0);
}

/// A new node to which rooms move, of which the first few have this mishap in `begin_serving`.
async fn join_with(mishaps: &[Mishap]) -> (Cluster, Hub) {
    let mut cluster = Cluster::new(hot(), &["n1"], 20).await;
    cluster.inject(fault(Start, Takes(seconds(1))));
    let new = cluster.join("n2").await;
    until("the starts begin", || cluster.world.diary.lock().unwrap().len() > mishaps.len()).await;

    for (room, mishap) in cluster.take_diary(Start, "n2").into_iter().zip(mishaps) {
        cluster.inject(fault(Begin, *mishap).on("n2").of(room));
    }
    (cluster, new)
}

#[tokio::test(start_paused = true)]
async fn a_child_that_hangs_counts_like_one_that_has_failed() {
    for (mishaps, is_ready) in [(&[Hangs][..], true), (&[Hangs, Hangs], false), (&[Hangs, Fails], false)] {
        let (cluster, new) = join_with(mishaps).await;
        sleep(seconds(70)).await;
        assert!(cluster.running_on("n2") > 0);
        assert_eq!(new.readiness().is_ok(), is_ready, "{mishaps:?}");

        cluster.heal();
        cluster.assert_no_trace().await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_children_count_only_until_a_slow_callback_succeeds() {
    let (_cluster, new) = join_with(&[Takes(seconds(10)), Takes(seconds(30)), Takes(seconds(30))]).await;
    sleep(seconds(8)).await;
    assert_eq!(new.readiness(), Err(NotReady::TryingStates));

    sleep(seconds(7)).await;
    assert_eq!(new.readiness(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn failures_count_only_in_the_first_minute_of_readiness() {
    for (age, stays_ready) in [(50, false), (70, true)] {
        let mut cluster = Cluster::new(cold(), &["n1"], 12).await;
        let new = cluster.join("n2").await;
        sleep(seconds(age)).await;

        cluster.inject(fault(Start, Fails).on("n2"));
        cluster.any_hub().operator().drain(seconds(2)).await.unwrap();
        sleep(seconds(15)).await;
        assert_eq!(new.readiness().is_ok(), stays_ready);
    }
}

#[tokio::test(start_paused = true)]
async fn the_oldest_of_the_failing_nodes_is_ready_when_no_other_is() {
    let mut cluster = Cluster::new(cold(), &["n1"], 30).await;
    cluster.inject(fault(Start, Fails));
    for name in ["n2", "n3"] {
        cluster.join(name).await;
        sleep(seconds(5)).await;
    }

    let (old, _) = cluster.nodes.remove("n1").unwrap();
    tokio::spawn(async move { old.leave(MINUTE).await });
    sleep(seconds(10)).await;
    assert_eq!([cluster.hub("n2").readiness(), cluster.hub("n3").readiness()], [Ok(()), Err(NotReady::CannotStart)]);
}

#[tokio::test(start_paused = true)]
async fn the_demand_lapses_when_no_child_is_due() {
    let mut cluster = Cluster::new(hot(), &["n1"], 12).await;
    cluster.inject(fault(Start, Fails).on("n2"));
    let bad = cluster.join("n2").await;
    assert!(is_never_ready(&bad, seconds(10)).await);

    bad.operator().set_weight(0).await.unwrap();
    assert!(!is_never_ready(&bad, seconds(1)).await);
}

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_lets_a_cold_state_expire_after_its_ttl() {
    let mut cluster = Cluster::new(cold(), &["n1"], 12).await;
    cluster.inject(fault(Accept, Fails).on("n2"));
    let new = cluster.join("n2").await;
    assert!(is_never_ready(&new, seconds(5)).await);

    new.operator()
        .set_labels(["accept-loss:room"].into_iter().collect())
        .await
        .unwrap();
    cluster.assert_no_trace().await;
    assert_eq!(cluster.lost_rooms().await, cluster.running_on("n2"));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_awaits_its_proof_beside_nodes_that_all_have_refusals() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2"], 30).await;

    // Each old node fails on a room that the other one sends.
    for (from, to) in [("n1", "n2"), ("n2", "n1")] {
        let running = cluster.hub(from).children().local().running();
        let (room, _) = &running[0];
        cluster.inject(fault(Accept, Fails).on(to).of(room.as_str()));
        let operator = cluster.hub(from).operator();
        operator.migrate(room, &to.parse().unwrap(), seconds(2)).await.unwrap_err();
    }

    cluster.inject(fault(Start, Takes(seconds(2))).on("n3"));
    let new = cluster.join("n3").await;
    assert!(is_never_ready(&new, Duration::from_millis(1_500)).await);
    assert_eq!(cluster.hub("n1").readiness(), Ok(()), "the oldest node counts on the new one");
    assert!(!is_never_ready(&new, seconds(5)).await);
}

#[tokio::test(start_paused = true)]
async fn unreadable_arguments_leave_no_pin() {
    // A node with an alter handler does not announce its kinds.
    for alters in [false, true] {
        let mut cluster = Cluster::new(cold(), &["n1", "n3"], 30).await;
        let n2 = node(&cluster.network, "n2", &["n1"]).await;
        let kinds = n2.hub(cluster.config.clone()).child::<OtherRoom>().child::<Lobby>();
        let bad = kinds.start().await.unwrap();
        if alters {
            let handler = HookHandler::alter("keeps", |_, spec| async { spec });
            bad.hooks().register(HookKind::ChildDataAlter, [handler]).await.unwrap();
        }
        sleep(seconds(5)).await;

        // Some rooms of n3 belong to n2 from now on, and go to n1 instead.
        assert_eq!(cluster.leave("n3", seconds(15)).await, 0);
        n2.leave(seconds(5)).await.unwrap();

        cluster.join("n2").await;
        cluster.assert_no_trace().await;
        assert_eq!(cluster.lost_rooms().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_failed_children_proves_nothing() {
    let config = HubConfig { migration: hot(), concurrent_moves: 2, ..config() };
    let mut cluster = Cluster::with(config, &["n1"], 60).await;
    cluster.inject(fault(Begin, FailsAfter(seconds(3))).on("n2"));
    let bad = cluster.join("n2").await;

    for _ in 0..3 {
        assert!(is_never_ready(&bad, seconds(20)).await);
        let failed: std::collections::BTreeSet<String> = cluster.take_diary(Begin, "n2").into_iter().collect();
        let stop = cluster.any_hub().stop_children(failed.iter().map(|room| id(room)));
        let (stopped, stays_unready) = tokio::join!(stop, is_never_ready(&bad, seconds(5)));
        assert!(stopped.is_ok() && stays_unready);
    }

    cluster.heal();
    assert!(!is_never_ready(&bad, MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_serve_a_kind_stay_ready_in_an_outage_that_they_share() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2", "n3", "n4", "n5"], 60).await;
        cluster.inject(fault(Begin, Fails));
        cluster.heal_after(seconds(4));

        let watches = ["n1", "n2", "n3", "n4"].map(|name| {
            let hub = cluster.hub(name).clone();
            tokio::spawn(async move { timeout(seconds(40), hub.readiness_when(|now| now.is_err())).await.is_err() })
        });
        cluster.leave("n5", seconds(15)).await;
        for watch in watches {
            assert!(watch.await.unwrap(), "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_children_that_fail_to_serve_excuse_no_node() {
    let mut cluster = Cluster::new(hot(), &["n1", "n2"], 60).await;
    cluster.inject(fault(Begin, Fails).on("n3").on("n4"));
    cluster.any_hub().operator().pause().await.unwrap();

    cluster.join("n3").await;
    let new = cluster.join("n4").await;
    sleep(seconds(4)).await;
    let specs = (0..20).map(|number| ChildSpec::of::<Room>(format!("new{number}"), ()).unwrap());
    new.start_children(specs).await.unwrap();
    sleep(seconds(1)).await;
    assert_eq!(new.readiness(), Ok(()));

    cluster.any_hub().operator().resume().await.unwrap();
    sleep(seconds(3)).await;
    assert!(is_never_ready(&new, seconds(20)).await);
}

#[tokio::test(start_paused = true)]
async fn children_that_fail_on_every_node_keep_no_node_unready() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2"], 40).await;
        let rooms = cluster.hub("n2").children().local().running();
        cluster.leave("n2", seconds(15)).await;

        cluster.inject(fault(Begin, Fails).of(rooms[0].0.as_str()).of(rooms[1].0.as_str()));
        let restarted = cluster.join("n2").await;
        sleep(seconds(10)).await;
        assert!(cluster.has_finding("n2", "cannot_serve") && !cluster.has_finding("n2", "undecodable_states"));
        assert_eq!(restarted.readiness(), Ok(()), "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_nodes_of_a_bad_release_do_not_excuse_each_other() {
    let mut cluster = Cluster::new(cold(), &["n1"], 30).await;
    cluster.inject(fault(Accept, Fails).on("n2").on("n3"));
    let bad = [cluster.join("n2").await, cluster.join("n3").await];

    sleep(seconds(20)).await;
    assert_eq!(bad.map(|hub| hub.readiness()), [Err(NotReady::UndecodableStates); 2]);
}
