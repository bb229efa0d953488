//! States in memory survive planned acts, and a story names each state that is dropped.

// The guide's first test.
include!("first.rs");

#[path = "clients.rs"]
mod clients;

use std::time::Duration;

use process_hub::{LeaveError, NotReady, Partition};

const LEAVE: Duration = Duration::from_secs(15);

fn shows() -> Simulation {
    let simulation = Simulation::of(|hub| hub.child::<Show>()).disks(true).seeds(1..2).shrink_runs(0);
    simulation.hub(|config| config.migration = Migration::hot_swap().with_handover())
}

/// Starts a show and sells a seat. Returns the machine of the show, and then the other two.
async fn open(cluster: &Cluster) -> [usize; 3] {
    cluster.call_or_start::<Show>("carmen", (), ShowMessage::Book(1)).await;
    cluster.quiet().await;
    let host = (0..3)
        .find(|index| cluster.hub(*index).children().local().running().len() == 1)
        .unwrap();
    [host, (host + 1) % 3, (host + 2) % 3]
}

async fn assert_state_is_kept(cluster: &Cluster) {
    assert_eq!(cluster.call::<Show>("carmen", ShowMessage::Book(2)).await, 1);
}

/// Lets the show's node begin to leave, and cordons both others before the show has moved. Returns how long the leave
/// takes if `meanwhile` runs a second later.
async fn leave_without_taker(cluster: &Cluster, meanwhile: impl AsyncFn([usize; 2])) -> Duration {
    let [host, one, other] = open(cluster).await;
    let node = cluster.node(host);
    let began = tokio::time::Instant::now();
    let leave = async { node.try_leave(LEAVE).await.map(|_| began.elapsed()).unwrap() };
    let cordon = async {
        let _ = cluster.hub(host).readiness_when(|now| now == Err(NotReady::Leaving)).await;
        let cordon = async |index| cluster.hub(index).operator().cordon().await;
        let (first, second) = tokio::join!(cordon(one), cordon(other));
        first.and(second).unwrap();
        cluster.sleep(Duration::from_secs(1)).await;
        meanwhile([one, other]).await;
    };
    tokio::join!(leave, cordon).0
}

#[test]
fn planned_acts_keep_states_under_cold_swap_and_under_a_quorum() {
    let planned = || shows().faults(Faults::planned()).seeds(1..4);
    planned()
        .hub(|config| config.migration = Migration::cold_swap().with_handover())
        .run(sell);

    let majority = |config: &mut HubConfig| {
        config.migration = Migration::hot_swap().with_handover();
        config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
    };
    planned().hub(majority).run(sell);
}

#[test]
fn a_node_with_a_disk_does_not_leave_without_a_taker() {
    shows().run(|cluster| async move {
        let [host, one, other] = open(&cluster).await;
        cluster.hub(one).operator().cordon().await.unwrap();
        cluster.hub(other).operator().cordon().await.unwrap();
        cluster.quiet().await;
        assert_eq!(cluster.node(host).last_copies().await.unwrap().len(), 1);
        assert!(matches!(cluster.node(host).try_leave(LEAVE).await, Err(LeaveError::LastCopies(_))));
        assert!(cluster.hub(host).try_leave(LEAVE).await.is_err());
        assert_state_is_kept(&cluster).await;
    });
}

#[test]
fn a_leave_that_has_begun_waits_for_a_taker() {
    shows().run(|cluster| async move {
        let uncordon = async |[one, _]: [usize; 2]| cluster.hub(one).operator().uncordon().await.unwrap();
        assert_eq!(leave_without_taker(&cluster, uncordon).await.as_secs(), 1);
        assert_state_is_kept(&cluster).await;
    });
}

#[test]
fn the_wait_for_a_taker_ends_when_all_nodes_leave() {
    shows().run(|cluster| async move {
        let leave = async |others: [usize; 2]| {
            let [one, other] = others.map(|index| cluster.node(index));
            let (first, second) = tokio::join!(one.try_leave(LEAVE), other.try_leave(LEAVE));
            first.and(second).unwrap();
        };
        assert_eq!(leave_without_taker(&cluster, leave).await.as_secs(), 1);
    });
}

#[test]
fn the_story_names_no_state_that_a_cordoned_node_keeps() {
    let scenario = |cluster: Arc<Cluster>| async move {
        panic!("the leave takes {} s", leave_without_taker(&cluster, async |_| {}).await.as_secs());
    };
    let failure = shows().try_run(scenario).unwrap_err();
    assert_eq!(failure.message, "the leave takes 5 s");
    assert!(!failure.to_string().contains("is dropped"), "{failure}");
}

#[test]
fn the_story_names_a_state_that_no_node_takes() {
    let scenario = |cluster: Arc<Cluster>| async move {
        let [host, one, other] = open(&cluster).await;
        for index in [one, other, host] {
            cluster.node(index).leave(LEAVE).await.unwrap();
        }
        panic!("all have left");
    };

    let report = shows().try_run(scenario).unwrap_err().to_string();
    assert_eq!(report.matches("is dropped: no other node can take the child").count(), 1, "{report}");
}

#[test]
fn the_story_names_a_state_that_a_crash_drops_but_none_that_moves() {
    let scenario = |cluster: Arc<Cluster>| async move {
        let [host, one, other] = open(&cluster).await;
        cluster.hub(other).operator().cordon().await.unwrap();
        cluster.node(host).try_leave(LEAVE).await.unwrap();
        cluster.restart(host);
        cluster.kill(one);
        assert_state_is_kept(&cluster).await;
    };

    let report = shows().try_run(scenario).unwrap_err().to_string();
    assert_eq!(report.matches("is dropped").count(), 1, "{report}");
    assert!(report.contains("is dropped: its node's process ends."), "{report}");
}

#[test]
fn two_nodes_that_leave_together_keep_their_states() {
    shows().seeds(1..4).run(|cluster| async move {
        let [host, one, _] = open(&cluster).await.map(|index| cluster.node(index));
        assert_eq!(tokio::join!(host.try_leave(LEAVE), one.try_leave(LEAVE)), (Ok(0), Ok(0)));
        assert_state_is_kept(&cluster).await;
    });
}

/// The node that is to take the show is drained at each step of the move, also just before `Commit` arrives.
#[test]
fn a_move_that_loses_its_target_goes_on_at_once() {
    for millis in [10, 20, 30, 40] {
        shows()
            .latency(Duration::from_millis(10)..Duration::from_millis(10))
            .invariants(false)
            .run(move |cluster| async move {
                let [host, one, other] = open(&cluster).await;
                let node = cluster.node(host);
                let began = tokio::time::Instant::now();
                let leave = async { node.try_leave(LEAVE).await.map(|_| began.elapsed()).unwrap() };
                let id = "carmen".parse().unwrap();
                let drain = async {
                    cluster.sleep(Duration::from_millis(millis)).await;
                    let owners = cluster.hub(one).operator().explain(&id).await.unwrap().owners;
                    let target = if owners.contains(&cluster.node(one).member().node) {
                        one
                    } else {
                        other
                    };
                    cluster.hub(target).operator().drain(LEAVE).await.unwrap();
                };

                let (took, ()) = tokio::join!(leave, drain);
                assert!(took < Duration::from_millis(500), "a drain after {millis} ms makes the leave take {took:?}");
                assert_state_is_kept(&cluster).await;
            });
    }
}
