//! Random walks through the model, for scenarios that have far too many orders of events to try them all.

use stateright::{Checker, Expectation, HasDiscoveries, Model, UniformChooser};

use crate::cluster::Budget;
use crate::counts;
use crate::hub::Hub;
use crate::scenario::{Action, Scenario};
use crate::scenarios::{ON_N1, ON_N2, PLAIN, calm, failing_callbacks, hot, move_to, start, steer, stop};
use crate::words::Steer;

/// The violated property, and the actions that lead to the violation.
type Violation = (&'static str, Vec<Action>);

/// The shortest counterexample that the checker has found.
fn violation(checker: &impl Checker<Scenario>) -> Option<Violation> {
    let properties = checker.model().properties();
    let is_always = |name: &str| {
        properties
            .iter()
            .any(|one| one.name == name && one.expectation == Expectation::Always)
    };
    let found = checker.discoveries().into_iter().filter(|(name, _)| is_always(name));
    found
        .map(|(name, path)| (name, path.into_actions()))
        .min_by_key(|(name, actions)| (actions.len(), *name))
}

/// Walks randomly until a property is violated, for at most `steps` steps. Equal seeds give equal walks.
pub(crate) fn walk(scenario: Scenario, steps: usize) -> Option<Violation> {
    let seed = std::env::var("MODEL_SEED").map_or(1, |seed| seed.parse().expect("MODEL_SEED is a number"));
    let checker = scenario
        .checker()
        .threads(1)
        .target_state_count(steps)
        .finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_simulation(seed, UniformChooser).join();
    println!("{} steps, up to {} in a walk", checker.state_count(), checker.max_depth());
    violation(&checker)
}

fn holds(scenario: Scenario) {
    assert_eq!(walk(scenario, counts::size(5_000, 60_000, 20_000_000)), None);
}

/// Extends a scenario so that any fault and any request may occur, at any node.
pub(crate) fn everything(scenario: Scenario) -> Scenario {
    let steers = [steer(0, Steer::Cordon(true)), steer(1, Steer::Drain(true)), steer(2, Steer::Pause(true))];
    let requests = [start(0, ON_N2), start(1, ON_N1), stop(1), move_to(2, 0), start(2, PLAIN)];
    let script = requests.into_iter().chain(steers).collect();
    let left = Budget {
        crashes: 1,
        restarts: 1,
        cuts: 1,
        splits: 1,
        suspicions: 2,
        losses: 1,
        failures: 1,
        ends: 1,
        callbacks: 2,
        ..Budget::default()
    };

    Scenario {
        runs: None,
        script,
        budget: left,
        crashable: vec![0, 1, 2],
        splittable: vec![0, 1, 2],
        ..scenario
    }
}

/// A scenario in which a child is moved twice while nodes lose contact with each other and lose their leases.
pub(crate) fn leases() -> Scenario {
    let plain = calm();
    let hub = Hub { leases: true, ..plain.hub };
    let left = Budget { splits: 2, suspicions: 2, cuts: 1, ticks: 12, ..Budget::default() };
    Scenario {
        hub,
        runs: Some(ON_N2),
        script: vec![move_to(2, 0), move_to(0, 2)],
        budget: left,
        splittable: vec![0, 1, 2],
        ..plain
    }
}

#[test]
pub(crate) fn single_copy_survives_all_faults() {
    holds(everything(calm()));
}

#[test]
pub(crate) fn hot_swap_survives_all_faults() {
    holds(everything(hot()));
}

#[test]
pub(crate) fn two_copies_survive_all_faults() {
    let plain = calm();
    holds(everything(Scenario { hub: Hub { copies: 2, ..plain.hub }, ..plain }));
}

#[test]
fn leases_allow_one_serving_instance() {
    holds(leases());
}

/// Like `leases`, and any node may restart with its disk.
pub(crate) fn restarts_under_leases() -> Scenario {
    let plain = leases();
    Scenario {
        budget: Budget { crashes: 2, restarts: 2, ..plain.budget },
        crashable: vec![0, 1, 2],
        ..plain
    }
}

#[test]
fn restarts_with_disks_allow_one_serving_instance() {
    holds(restarts_under_leases());
}

/// Like `leases`, with hot swap and one failing instance.
fn hot_leases() -> Scenario {
    let cold = leases();
    Scenario {
        hub: Hub { hot: true, ..cold.hub },
        budget: Budget { failures: 1, ..cold.budget },
        ..cold
    }
}

#[test]
fn with_leases_one_instance_serves_during_hot_moves() {
    holds(hot_leases());
}

/// Nodes are cut off and lose their leases while a standby begins to serve, and callbacks fail.
pub(crate) fn callbacks_under_leases() -> Scenario {
    let plain = failing_callbacks(3);
    Scenario {
        hub: Hub { leases: true, ..plain.hub },
        budget: Budget { splits: 2, ticks: 8, ..plain.budget },
        splittable: vec![0, 1, 2],
        ..plain
    }
}

#[test]
fn a_lock_during_a_callback_loses_no_state_and_revives_none() {
    holds(callbacks_under_leases());
}
