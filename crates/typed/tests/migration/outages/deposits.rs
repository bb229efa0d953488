//! A leave deposits the states that no successor serves with in time. Each node has more children than may move at once.

use process_hub_typed::__private::leaving::leave_without_signals;
use process_hub_typed::LeaveAccount;
use process_hub_typed::core::config::Distribution;
use process_hub_typed::core::id::NodeId;
use tokio::time::Instant;

use super::Callback::{Accept, Begin, Prepare, Start, Stop};
use super::Mishap::{Fails, Hangs, Takes};
use super::*;

const TIMEOUT: Duration = Duration::from_secs(15);

/// The rooms of each node, on average.
const ROOMS: usize = 330;

impl World {
    fn stop_count(&self) -> usize {
        self.diary
            .lock()
            .unwrap()
            .iter()
            .filter(|(callback, ..)| *callback == Stop)
            .count()
    }
}

impl Cluster {
    async fn crowded(swap: &Migration, names: &[&'static str]) -> Self {
        let cluster = Self::new(swap.clone(), names, ROOMS * names.len()).await;
        assert!(names.iter().all(|name| cluster.running_on(name) > 256));
        cluster
    }

    /// Stops a node as a signal does, and checks that it exits with 0. Returns its account, and the time of its leave.
    async fn stop(&mut self, name: &str) -> (LeaveAccount, Duration) {
        let (node, _) = self.nodes.remove(name).unwrap();
        let began = Instant::now();
        let result = leave_without_signals(&node, TIMEOUT).await;

        let account = node.leave_account().unwrap();
        assert_eq!((result, account.states()), (Ok(()), 0), "{account}");
        (account, began.elapsed())
    }

    async fn assert_recovery(&self) {
        self.heal();
        self.assert_no_trace().await;
        assert_eq!(self.lost_rooms().await, 0);
    }

    fn rooms_on(&self, node: &str) -> Vec<String> {
        let is_there = |room: &String| self.room(room).pid().is_some_and(|pid| pid.node.as_str() == node);
        (0..self.rooms).map(|number| format!("room{number}")).filter(is_there).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_costs_a_leave_no_state() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::crowded(&swap, &["n1", "n2"]).await;
        cluster.inject(fault(Begin, Takes(Duration::from_millis(200))));
        cluster.inject(fault(Begin, Fails));
        cluster.heal_after(seconds(1));

        cluster.stop("n2").await;
        cluster.assert_recovery().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_outlasts_a_leave_whose_account_names_the_keeper() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::crowded(&swap, &["n1", "n2"]).await;
        let held = cluster.running_on("n2") as u64;
        cluster.inject(fault(Begin, Fails));

        let (account, time) = cluster.stop("n2").await;
        assert_eq!(account.to_string(), format!("children=0 states=0 casts=0 callbacks=0 tasks=0 keepers=n1:{held}"));
        assert!((seconds(5)..seconds(7)).contains(&time), "{time:?}");

        sleep(seconds(20)).await;
        assert!(cluster.has_finding("n1", "state_waits"));
        cluster.assert_recovery().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_is_over_does_not_block_a_leave() {
    let mut cluster = Cluster::new(cold(), &["n1"], 2 * ROOMS).await;
    cluster.inject(fault(Begin, Fails).on("n2"));
    cluster.join("n2").await;
    sleep(seconds(70)).await;

    cluster.heal();
    cluster.inject(fault(Begin, Takes(seconds(2))));
    let (_, time) = cluster.stop("n1").await;
    assert!(time < seconds(7), "{time:?}");
    cluster.assert_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn slow_callbacks_do_not_limit_the_large_states_of_a_leave() {
    let mut cluster = Cluster::crowded(&cold(), &["n1", "n2"]).await;
    *cluster.world.ballast.lock().unwrap() = 256 << 10;
    cluster.inject(fault(Begin, Takes(seconds(2))));

    let (_, time) = cluster.stop("n2").await;
    assert!(time < seconds(7), "{time:?}");
    cluster.assert_recovery().await;
}

/// A hanging callback holds the room of ordinary transfers, and its standby holds the only node that stays.
#[tokio::test(start_paused = true)]
async fn hanging_successors_do_not_hold_up_deposits() {
    for swap in [hot(), cold()] {
        for callback in [Start, Accept, Begin] {
            let mut cluster = Cluster::crowded(&swap, &["n1", "n2"]).await;
            *cluster.world.ballast.lock().unwrap() = 32 << 10;
            cluster.inject(fault(callback, Hangs).on("n1"));

            let (_, time) = cluster.stop("n2").await;
            assert!(time < seconds(7), "{swap:?} {callback:?} {time:?}");
            cluster.assert_recovery().await;
        }
    }
}

/// The standbys of a join fail, and their `stop` hangs, just before the leave begins.
#[tokio::test(start_paused = true)]
async fn standbys_that_are_slow_to_end_do_not_outlast_a_short_leave() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 2 * ROOMS).await;
        cluster.inject(fault(Accept, Fails).on("n2"));
        cluster.inject(fault(Stop, Hangs).on("n2"));
        cluster.join("n2").await;
        cluster.first(Stop, "n2").await;

        assert_eq!(cluster.leave("n1", seconds(3)).await, 0, "{swap:?}");
        cluster.assert_recovery().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_is_cut_off_fails_no_leave() {
    for timeout in [seconds(2), TIMEOUT] {
        let mut cluster = Cluster::new(cold(), &["n1", "n2"], 0).await;
        cluster.inject(fault(Start, Hangs).on("n2"));

        let hub = cluster.hub("n1").clone();
        let specs = (0..12).map(|number| ChildSpec::of::<Room>(format!("room{number}").as_str(), ()).unwrap());
        tokio::spawn(async move { hub.start_children(specs).await });
        let room = cluster.first(Start, "n2").await;

        let (leaver, _) = cluster.nodes.remove("n2").unwrap();
        assert_eq!(leave_without_signals(&leaver, timeout).await, Ok(()), "{timeout:?}");
        assert_eq!(cluster.room(&room).call(1).await, Ok(1));
    }
}

/// All rooms belong to one node, which has memory for only 17 of their states.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn another_member_takes_the_deposits_for_which_a_keeper_has_no_room() {
    let mut cluster = Cluster::new(cold(), &["n1"], 20).await;
    cluster.hub("n1").operator().pause().await.unwrap();
    cluster.join("n2").await;
    cluster.join("n3").await.operator().cordon().await.unwrap();
    sleep(seconds(5)).await;

    *cluster.world.ballast.lock().unwrap() = 60 << 20;
    cluster.inject(fault(Start, Fails));
    let (account, _) = cluster.stop("n1").await;
    assert_eq!(account.keepers().len(), 2, "{account}");

    *cluster.world.ballast.lock().unwrap() = 0;
    cluster.heal();
    sleep(MINUTE).await;
    assert_eq!(cluster.lost_rooms().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_has_two_thirds_of_the_time() {
    let network = Network::slow(Duration::from_millis(20));
    let config = HubConfig { migration: cold(), ..config() };
    let mut cluster = Cluster { network, config, world: Arc::default(), nodes: BTreeMap::new(), rooms: ROOMS };
    cluster.join("n1").await.ready().await.unwrap();
    cluster.start::<true>(0..ROOMS).await;

    cluster.inject(fault(Start, Fails).on("n2"));
    cluster.join("n2").await;
    sleep(seconds(5)).await;

    *cluster.world.ballast.lock().unwrap() = 256 << 10;
    let (_, time) = cluster.stop("n1").await;
    assert!(time > seconds(6), "{time:?}");
    cluster.assert_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn a_healthy_leave_stops_no_more_children_than_may_move_at_once() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2"], 4 * ROOMS).await;
    cluster.inject(fault(Start, Takes(seconds(1))));

    let world = cluster.world.clone();
    let stopped_at_first = tokio::spawn(async move {
        sleep(Duration::from_millis(900)).await;
        world.stop_count()
    });

    let (account, _) = cluster.stop("n2").await;
    assert_eq!((stopped_at_first.await.unwrap(), account), (256, LeaveAccount::default()));
}

#[tokio::test(start_paused = true)]
async fn a_taker_that_crashes_early_in_a_leave_costs_the_leaver_no_state() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2", "n3"], 3 * ROOMS).await;
    let rooms = cluster.rooms_on("n3");
    cluster.inject(fault(Begin, Hangs).on("n2"));

    let (taker, _) = cluster.nodes.remove("n2").unwrap();
    tokio::spawn(async move {
        sleep(seconds(1)).await;
        taker.shutdown().await;
    });

    cluster.stop("n3").await;
    sleep(seconds(10)).await;
    for room in rooms {
        assert_eq!(cluster.room(&room).call(0).await, Ok(7), "{room}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_keeper_passes_its_states_on() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::crowded(&swap, &["n1", "n2"]).await;
        cluster.inject(fault(Begin, Fails).on("n1").on("n2"));
        cluster.stop("n2").await;

        cluster.join("n3").await;
        sleep(seconds(20)).await;
        assert_eq!(cluster.lost_rooms().await, 0, "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_keepers_pause_ends_when_the_state_moves_on() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2"], 1).await;
    let (owner, keeper) = if cluster.rooms_on("n1").is_empty() {
        ("n2", "n1")
    } else {
        ("n1", "n2")
    };
    cluster.inject(fault(Start, Fails));
    cluster.stop(owner).await;

    // By then the keeper pauses for 8 s after each try.
    sleep(seconds(30)).await;
    cluster.take_diary(Start, keeper);
    cluster.first(Start, keeper).await;
    cluster.heal();
    cluster.join(owner).await;
    until("the room serves", || cluster.rooms_on(owner).len() == 1).await;

    let (_, time) = cluster.stop(owner).await;
    assert!(time < seconds(3), "{time:?}");
    cluster.assert_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn a_cordoned_keeper_runs_no_deposit() {
    let mut cluster = Cluster::crowded(&cold(), &["n1", "n2"]).await;
    cluster.hub("n1").operator().cordon().await.unwrap();
    sleep(seconds(1)).await;

    assert_eq!(cluster.leave("n2", TIMEOUT).await, 0);
    sleep(seconds(20)).await;
    assert_eq!(cluster.take_diary(Start, "n1"), [""; 0]);

    cluster.join("n3").await;
    sleep(seconds(5)).await;
    assert_eq!((cluster.lost_rooms().await, cluster.take_diary(Start, "n1").len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_state_outlasts_the_restart_of_its_mapped_node() {
    let config = HubConfig { migration: cold(), distribution: Distribution::Guided, ..config() };
    let mut cluster = Cluster::with(config, &["n1", "n2"], 0).await;
    let n2 = "n2".parse::<NodeId>().unwrap();
    let start = cluster.any_hub().start_children([ChildSpec::of::<Room>("room0", ()).unwrap()]);
    start.child_mapping([(id("room0"), [n2])]).await.unwrap();
    cluster.room("room0").call(7).await.unwrap();

    let (account, time) = cluster.stop("n2").await;
    assert!(time < seconds(2) && account.keepers().len() == 1, "{time:?} {account}");
    sleep(MINUTE).await;
    assert_eq!(cluster.take_diary(Start, "n1"), [""; 0]);

    cluster.join("n2").await;
    assert_eq!(cluster.room("room0").call(0).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn a_leave_asks_a_suspended_child_for_its_snapshot_every_second() {
    let mut cluster = Cluster::crowded(&cold(), &["n1", "n2"]).await;
    cluster.inject(fault(Prepare, Fails));
    cluster.inject(fault(Begin, Fails));
    cluster.heal_after(Duration::from_millis(8_500));

    let (_, time) = cluster.stop("n2").await;
    assert!(time < seconds(11), "{time:?}");
    cluster.assert_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_hangs_beside_a_start_that_hangs_costs_no_state() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::crowded(&swap, &["n1", "n2"]).await;
        cluster.inject(fault(Start, Hangs));
        cluster.inject(fault(Stop, Hangs));

        let began = Instant::now();
        assert_eq!(cluster.leave("n2", TIMEOUT).await, 0, "{swap:?}");
        assert!(began.elapsed() < seconds(12), "{swap:?} {:?}", began.elapsed());
        cluster.assert_recovery().await;
    }
}

#[tokio::test(start_paused = true)]
async fn callers_learn_why_the_state_of_a_leaver_waits() {
    let mut cluster = Cluster::crowded(&cold(), &["n1", "n2"]).await;
    let room = cluster.rooms_on("n2").remove(0);
    cluster.inject(fault(Begin, Fails));

    let hub = cluster.hub("n1").clone();
    let asking = tokio::spawn(async move {
        sleep(seconds(6)).await;
        hub.get_or_start::<Room>(room.as_str(), ()).await.map(drop)
    });

    cluster.stop("n2").await;
    let error = asking.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("the database is away"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn get_or_start_names_the_refusal_that_holds_a_state_up() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2"], 12).await;
    let room = cluster.rooms_on("n2").remove(0);
    cluster.inject(fault(Begin, Fails));

    let (leaver, _) = cluster.nodes.remove("n2").unwrap();
    tokio::spawn(async move { leaver.leave(2 * MINUTE).await });
    sleep(seconds(1)).await;

    let error = cluster.hub("n1").get_or_start::<Room>(room.as_str(), ()).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("waits on node `n2`: node `n1` does not take the child"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_deferred_move_yields_at_half_the_timeout() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2"], 12).await;
        let room = cluster.rooms_on("n2").remove(0);
        cluster.room(&room).call(LONG_JOB).await.unwrap();

        let (_, time) = cluster.stop("n2").await;
        assert!((TIMEOUT / 2..seconds(9)).contains(&time), "{swap:?} {time:?}");
        assert_eq!(cluster.room(&room).call(0).await, Ok(LONG_JOB + 7));
    }
}

#[tokio::test(start_paused = true)]
async fn states_and_casts_outlast_a_whole_roll_in_a_long_outage() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1", "n2"], 12).await;
        let room = cluster.rooms_on("n1").remove(0);
        cluster.inject(fault(Begin, Fails));

        for (old, new) in [("n1", "n3"), ("n2", "n4"), ("n3", "n5")] {
            cluster.stop(old).await;
            cluster.room(&room).cast(1).await.unwrap();
            cluster.join(new).await;
            sleep(seconds(5)).await;
        }

        sleep(15 * MINUTE).await;
        cluster.assert_recovery().await;
        assert_eq!(cluster.room(&room).call(0).await, Ok(10), "{swap:?}");
    }
}

/// An autoscaler stops two nodes at about the same time, so a keeper leaves while it takes deposits.
#[tokio::test(start_paused = true)]
async fn a_keeper_may_leave_during_the_deposits() {
    for delay in [0, 4_990, 5_020] {
        let mut cluster = Cluster::new(cold(), &["n1", "n2", "n3"], 3 * ROOMS).await;
        cluster.inject(fault(Begin, Fails));

        let (second, _) = cluster.nodes.remove("n2").unwrap();
        let later = tokio::spawn(async move {
            sleep(Duration::from_millis(delay)).await;
            leave_without_signals(&second, TIMEOUT).await
        });

        cluster.stop("n3").await;
        assert_eq!(later.await.unwrap(), Ok(()), "{delay}");
        cluster.assert_recovery().await;
    }
}

/// A child may write in `stop` what its successor reads in `start`.
#[tokio::test(start_paused = true)]
async fn under_cold_swap_a_keeper_starts_no_child_before_its_stop_has_returned() {
    let mut cluster = Cluster::crowded(&cold(), &["n1", "n2"]).await;
    cluster.inject(fault(Stop, Takes(seconds(4))).on("n2"));

    let world = cluster.world.clone();
    let started_early = tokio::spawn(async move {
        // The first 256 rooms stop until second 4, and the others from then on.
        sleep(Duration::from_millis(7_900)).await;
        world
            .diary
            .lock()
            .unwrap()
            .iter()
            .filter(|(callback, ..)| *callback == Start)
            .count()
    });

    let (account, _) = cluster.stop("n2").await;
    assert_eq!(started_early.await.unwrap(), 256);
    assert!(!account.keepers().is_empty(), "{account}");
    cluster.assert_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn a_leaver_that_has_lost_its_members_does_not_count_as_the_last_node() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2"], 12).await;
    cluster.crash("n2").await;
    sleep(seconds(30)).await;

    let (node, _) = cluster.nodes.remove("n1").unwrap();
    assert!(leave_without_signals(&node, TIMEOUT).await.is_err());
    assert_eq!(node.leave_account().unwrap().states(), 12);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_hangs_as_it_resumes_leaves_time_for_its_state() {
    let mut cluster = Cluster::crowded(&hot(), &["n1", "n2"]).await;
    cluster.inject(fault(Begin, Fails).on("n1"));
    cluster.inject(fault(Begin, Hangs).on("n2"));

    assert_eq!(cluster.leave("n2", seconds(6)).await, 0);
    cluster.assert_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn slow_successors_hold_no_room_of_other_large_states() {
    let mut cluster = Cluster::new(cold(), &["n1", "n2", "n3", "n4"], 80).await;
    *cluster.world.ballast.lock().unwrap() = 1 << 20;
    cluster.inject(fault(Accept, Takes(seconds(4))).on("n5"));

    // Each of the four sends at least one state at once.
    cluster.join("n5").await;
    sleep(seconds(3)).await;
    let accepting = cluster.take_diary(Accept, "n5").len();
    assert!(accepting > 4, "{accepting}");
    cluster.assert_recovery().await;
}

/// With all children stopped at once, a large node would spend its whole time on their callbacks.
#[tokio::test(start_paused = true)]
async fn snapshots_do_not_run_far_ahead_of_their_deposits() {
    let network = Network::slow(Duration::from_millis(1));
    let config = HubConfig { migration: cold(), ..config() };
    let mut cluster = Cluster { network, config, world: Arc::default(), nodes: BTreeMap::new(), rooms: 6_000 };
    cluster.join("n1").await.ready().await.unwrap();
    cluster.start::<true>(0..cluster.rooms).await;
    cluster.hub("n1").operator().pause().await.unwrap();
    cluster.join("n2").await.operator().cordon().await.unwrap();
    sleep(seconds(5)).await;

    let (network, world) = (cluster.network.clone(), cluster.world.clone());
    let stopped_early = tokio::spawn(async move {
        while world.stop_count() == 0 {
            sleep(Duration::from_millis(1)).await;
        }

        network.stall(true);
        sleep(seconds(1)).await;
        network.stall(false);
        world.stop_count()
    });

    cluster.stop("n1").await;
    let stopped_early = stopped_early.await.unwrap();
    assert!((4_096..5_000).contains(&stopped_early), "{stopped_early}");
}

#[tokio::test(start_paused = true)]
async fn deposits_that_serve_soon_raise_no_finding() {
    let mut cluster = Cluster::crowded(&cold(), &["n1", "n2"]).await;
    cluster.inject(fault(Prepare, Takes(seconds(3))));
    cluster.inject(fault(Begin, Takes(seconds(1))));

    let (leaver, _) = cluster.nodes.remove("n2").unwrap();
    let watch = async {
        for _ in 0..200 {
            sleep(Duration::from_millis(100)).await;
            assert!(!cluster.has_finding("n1", "state_waits"));
        }
    };
    tokio::join!(leave_without_signals(&leaver, TIMEOUT), watch).0.unwrap();
    assert!(leaver.leave_account().unwrap().to_string().contains("keepers=n1"));
}
