//! The actions of a successor before it serves.

use process_hub_typed::core::spec::Restart;
use tokio::time::{Instant, timeout};

use super::Callback::{Begin, Start};
use super::Mishap::{AwaitsReadiness, CallsLobby, CastsToTwin, FailsAfter, SetsDueTimer, Stops, Takes};
use super::*;

#[tokio::test(start_paused = true)]
async fn rooms_can_call_a_lobby_that_moves_too() {
    for swap in [hot(), cold()] {
        let config = HubConfig { migration: swap.clone(), concurrent_moves: 2, ..config() };
        let mut cluster = Cluster::with(config, &["n1", "n2", "n3"], 30).await;
        cluster.start::<false>(0..1).await;
        let moving = cluster.running_on("n2") + cluster.running_on("n3");

        cluster.inject(fault(Begin, CallsLobby));
        let lobby = cluster.any_hub().child_ref::<Lobby>("lobby0").unwrap();
        let began_at = Instant::now();
        let leave = |name| cluster.nodes[name].0.leave(seconds(15));
        assert_eq!(tokio::join!(leave("n2"), leave("n3")), (Ok(0), Ok(0)));

        assert!(began_at.elapsed() < seconds(4), "no call has timed out: {swap:?}");
        assert!(lobby.call(0).await.unwrap() as usize >= 7 + moving - 1);
        cluster.nodes.retain(|name, _| *name == "n1");
        assert_eq!(cluster.lost_rooms().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn two_successors_can_cast_to_each_other() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 0).await;
        cluster.join("n2").await.operator().cordon().await.unwrap();
        sleep(seconds(5)).await;
        cluster.start::<true>(0..2).await;
        cluster.hub("n2").operator().uncordon().await.unwrap();

        cluster.inject(fault(Begin, Takes(Duration::from_millis(50))));
        cluster.inject(fault(Begin, CastsToTwin));
        assert_eq!(cluster.leave("n1", seconds(3)).await, 0, "{swap:?}");
        for room in ["room0", "room1"] {
            assert_eq!(cluster.room(room).call(0).await, Ok(107), "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_stops_itself_completes_the_move() {
    for swap in [hot(), cold()] {
        for callback in [Start, Begin] {
            let mut cluster = Cluster::new(swap.clone(), &["n1"], 0).await;
            let mut spec = ChildSpec::of::<Room>("room0", ()).unwrap();
            spec.restart = Restart::Transient;
            cluster.any_hub().start_child(spec).await.unwrap().unwrap();

            cluster.inject(fault(callback, Stops));
            let new = cluster.join("n2").await;
            new.ready().await.unwrap();
            assert_eq!(cluster.leave("n1", seconds(5)).await, 0);

            until("the restart rule ends the child", || new.children().count() == 0).await;
            assert_eq!(cluster.take_diary(Start, "n2").len(), 1, "{swap:?} {callback:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_timer_of_an_aborted_successor_never_fires() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
        cluster.inject(fault(Begin, SetsDueTimer).on("n2"));
        cluster.inject(fault(Begin, FailsAfter(seconds(1))).on("n2"));
        cluster.join("n2").await;

        let room = cluster.first(Begin, "n2").await;
        assert_eq!(cluster.room(&room).call(0).await, Ok(7), "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_can_await_the_readiness_of_its_own_node() {
    for swap in [hot(), cold()] {
        let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
        cluster.inject(fault(Start, AwaitsReadiness));
        cluster.inject(fault(Begin, Mishap::Fails).on("n2"));
        let new = cluster.join("n2").await;
        until("the verdict", || new.readiness() == Err(process_hub_typed::NotReady::CannotServe)).await;

        // The next try must not wait for the end of the verdict, which only that try can bring.
        cluster.world.faults.lock().unwrap().pop();
        timeout(seconds(2), new.readiness_when(|now| now.is_ok()))
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_rollback_of_a_release_that_hangs_is_a_clean_leave() {
    for swap in [hot(), cold()] {
        for callback in [Start, Begin] {
            let mut cluster = Cluster::new(swap.clone(), &["n1"], 12).await;
            cluster.inject(fault(callback, Mishap::Hangs).on("n2"));
            cluster.join("n2").await;
            sleep(seconds(10)).await;

            let (bad, _) = cluster.nodes.remove("n2").unwrap();
            bad.leave(seconds(15)).await.unwrap();
            let account = bad.leave_account().unwrap();
            assert!(account.is_empty(), "{swap:?} {callback:?}: {account}");
            assert_eq!(cluster.lost_rooms().await, 0);
        }
    }
}
