//! Tries the simulation as a user does, on a service whose children call each other. The seeds of this service are the
//! yardstick for the simulation's speed.

pub(crate) mod service;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use process_hub::prelude::*;

use self::service::*;
use super::stories::in_another_process;
use crate::sim::{Cluster, Faults, Reached, Simulation};

const POLL_PERIOD: Duration = Duration::from_millis(100);

pub(crate) fn rides(faults: Faults) -> Simulation {
    Simulation::of(kinds)
        .hub(|config| config.migration = Migration::hot_swap().with_handover())
        .faults(faults)
        .wait_limit(Duration::from_secs(30))
}

/// Clients order rides and poll them. Returns the rides, once each is done.
async fn take_rides(cluster: &Cluster) -> Vec<String> {
    let hub = cluster.hub(0);
    hub.start_children(CABS.map(|cab| ChildSpec::of::<Cab>(cab, ()).unwrap()))
        .await
        .unwrap();
    hub.get_or_start::<Office>(OFFICE, ()).await.unwrap();

    let client = async |number| {
        let ride = format!("ride{number}");
        // A ride that has begun on a node behind a partition is lost with that node's disk.
        let is_done = async || {
            let reply = cluster.call_or_start::<Ride>(&ride, (), RideMessage::Stage).await;
            matches!(reply, RideReply::Stage(Stage::Done))
        };
        for _ in 0..100 {
            if is_done().await {
                break;
            }
            cluster.sleep(POLL_PERIOD).await;
        }

        cluster.until_async(&format!("{ride} is done"), is_done).await;
        ride
    };
    cluster.workload(8, client).await
}

pub(crate) async fn each_ride_is_paid_once(cluster: Arc<Cluster>) {
    let rides = take_rides(&cluster).await;
    cluster.quiet().await;

    let free_cabs = async || cluster.ask(OFFICE, async |it: ChildRef<Office>| it.free_cabs().await).await;
    cluster
        .until_async("the office lists all cabs as free", async || free_cabs().await == CABS)
        .await;

    let fares: Vec<String> = cluster.database().get(FARES).await.unwrap_or_default();
    cluster.assert_applied_once(rides, fares);
}

pub(crate) async fn each_ride_is_one_trip(cluster: Arc<Cluster>) {
    each_ride_is_paid_once(cluster.clone()).await;

    let mut trips = Vec::new();
    for cab in CABS {
        trips.extend(cluster.ask(cab, async |it: ChildRef<Cab>| it.trips().await).await);
    }

    for ride in cluster.database().get::<Vec<String>>(FARES).await.unwrap_or_default() {
        let count = trips.iter().filter(|trip| **trip == ride).count();
        assert!(count == 1, "{ride} is the trip of {count} cabs");
    }
}

#[test]
fn the_service_survives_all_faults() {
    rides(Faults::any())
        .require([Reached::RefusedCall, Reached::UncertainCall])
        .seeds(0..4)
        .run(each_ride_is_paid_once);
}

#[test]
fn planned_acts_cost_the_service_nothing() {
    rides(Faults::planned()).seeds(0..4).run(each_ride_is_one_trip);
}

#[test]
fn a_seed_repeats_in_another_process() {
    let story = || {
        let scenario = async |cluster| {
            each_ride_is_paid_once(cluster).await;
            panic!("the end");
        };
        let failure = rides(Faults::any()).case("2").shrink_runs(0).try_run(scenario).unwrap_err();
        assert!(
            failure.message == "the end" && failure.story.iter().any(|line| line.contains("gets the error")),
            "{failure}"
        );
        failure.story.join("\n")
    };

    if std::env::var_os("INNER_TEST").is_some() {
        return std::io::stderr().write_all(story().as_bytes()).unwrap();
    }
    assert!(in_another_process().ends_with(&story()));
}
