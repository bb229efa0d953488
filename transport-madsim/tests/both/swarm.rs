//! Under `Faults::any()`, each family gets its turn within the default seeds.

use super::families::{probes, start};
use super::rides::service::Bug;
use super::rides::{each_ride_is_paid_once, rides};
use super::stories::in_another_process;
use crate::sim::{Fault, Faults};

#[test]
fn the_default_seeds_find_a_timer_that_trusts_the_wall_clock_without_a_crash() {
    let simulation = rides(Faults::any()).resources(|hub, _| hub.resource(Bug::TrustsWallClock));
    let failure = simulation.shrink_runs(0).try_run(each_ride_is_paid_once).unwrap_err();

    let has = |words| failure.story.iter().any(|line| line.contains(words));
    assert!(has("jumps back") && !has("crashes"), "{failure}");
}

#[test]
fn the_summary_counts_the_faults_and_names_those_that_never_struck() {
    if std::env::var_os("INNER_TEST").is_some() {
        // The probes call no child, and have neither a store nor a host.
        let faults = Faults::only([Fault::Clock, Fault::FailedCall, Fault::StoreDown, Fault::HostCut]);
        probes(faults.at_most(1)).seeds(1..3).run(async |cluster| start(&cluster).await);
        return;
    }

    let printed = in_another_process();
    assert!(
        printed.contains("have injected 2 Clock\n") && printed.contains("never struck: FailedCall\n"),
        "{printed}"
    );
}
