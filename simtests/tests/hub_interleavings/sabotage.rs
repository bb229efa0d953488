//! The checker must find each of these deliberate defects of the core, within a bounded number of steps.

use process_hub_core::config::Sabotage;
use stateright::{Checker, HasDiscoveries, Model};

use crate::cluster::{Ask, Cluster, Scenario};
use crate::scenarios::{CHILD_OF_N3, crash_and_restart, stopped_across_a_cut};

/// Returns the property that the defect violates, and the length of the shortest counterexample.
fn finds(defect: Sabotage, mut scenario: Scenario) -> (&'static str, usize) {
    scenario.config.sabotage = Some(defect);
    scenario.sometimes.clear();

    let failed = HasDiscoveries::AnyFailures;
    let checker = Cluster::new(scenario)
        .checker()
        .threads(1)
        .finish_when(failed)
        .spawn_bfs()
        .join();

    let mut found: Vec<_> = checker
        .discoveries()
        .into_iter()
        .map(|(name, path)| (name, path.into_actions()))
        .collect();
    found.sort_by_key(|(name, actions)| (actions.len(), *name));

    let (name, actions) = found.into_iter().next().expect("the defect is found");
    println!("{defect:?}: {name}, after {} steps: {actions:?}", actions.len());
    (name, actions.len())
}

#[test]
fn forgotten_removals_bring_a_stopped_child_back() {
    let (property, steps) = finds(Sabotage::ForgetRemoval, stopped_across_a_cut());
    assert!(property.starts_with("UNDONE") && steps <= 55, "{property} {steps}");
}

#[test]
fn checker_finds_ring_in_join_order() {
    // The restart makes the nodes meet in different orders, which exposes the defect: the others meet the restarted
    // node last, while it meets them in the order of their names.
    let scenario = Scenario {
        crashable: vec![0],
        before: vec![Ask::Start(1, CHILD_OF_N3)],
        ..crash_and_restart()
    };
    let (property, steps) = finds(Sabotage::RingInJoinOrder, scenario);
    assert!(property.starts_with("AGREE") && steps <= 120, "{property} {steps}");
}

#[test]
fn checker_finds_retracted_rows() {
    let scenario = Scenario { script: vec![], ..stopped_across_a_cut() };
    let (property, steps) = finds(Sabotage::RetractInsteadOfFilter, scenario);
    assert!(property.starts_with("AGREE") && steps <= 40, "{property} {steps}");
}

#[test]
fn checker_finds_rows_of_old_incarnations() {
    let script = vec![Ask::Start(0, CHILD_OF_N3), Ask::Stop(1, CHILD_OF_N3)];
    let scenario = Scenario { before: vec![], script, delays: Some(0), ..crash_and_restart() };
    let (property, steps) = finds(Sabotage::AcceptOldBoot, scenario);
    assert!(property.starts_with("AGREE") && steps <= 140, "{property} {steps}");
}
