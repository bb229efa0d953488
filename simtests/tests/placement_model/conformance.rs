//! Conformance of the real core: each run of three `Hub`s must match a run of the model.

use std::collections::BTreeMap;

use crate::cluster::Budget;
use crate::counts;
use crate::hub::Hub;
use crate::real::RealCluster;
use crate::scenario::Scenario;
use crate::scenarios::{PLAIN, calm, hot, hot_and_back, move_to, start, steer, stop, two_copies, two_pins};
use crate::trace::Seen::{self, CannotBegin, Ended, Promoted, Serves, Starts, Stops};
use crate::trace::Trace;
use crate::words::Steer;

/// Runs the scenario on real hubs with several seeds. Asserts that the model allows every run, that the runs are not
/// all alike, and that at least one contains the `expected` event.
fn conforms(scenario: &Scenario, expected: (usize, Seen)) {
    let beginning = RealCluster::new(scenario);
    let seeds = 0..counts::size(10, 40, 1000);
    let traces: BTreeMap<Trace, u64> = seeds.map(|seed| (beginning.clone().run(seed), seed)).collect();
    println!("{} different traces", traces.len());

    for (trace, seed) in &traces {
        if let Err(count) = trace.check(scenario) {
            panic!("seed {seed}: the model follows only the first {count} events of {trace:?}");
        }
    }
    assert!(traces.len() > 1 && traces.keys().any(|trace| trace.events.contains(&expected)), "{traces:?}");
}

/// Adds one move to the scenario, during which the move's target or the child's home may crash.
fn move_and_crash(scenario: Scenario) -> Scenario {
    let left = Budget { crashes: 1, ..Budget::default() };
    Scenario {
        runs: Some(PLAIN),
        script: vec![move_to(0, 1)],
        budget: left,
        crashable: vec![1, 2],
        ..scenario
    }
}

#[test]
fn two_copies_start_and_stop() {
    conforms(&Scenario { script: vec![start(1, PLAIN), stop(0)], ..two_copies() }, (2, Promoted));
}

#[test]
fn two_moves_cross() {
    conforms(&two_pins(), (1, Starts));
}

#[test]
fn two_hot_moves_cross() {
    conforms(&Scenario { hub: hot().hub, ..two_pins() }, (1, Serves));
}

#[test]
fn a_hot_move_is_taken_back() {
    conforms(&hot_and_back(), (1, Serves));
}

#[test]
fn a_node_crashes_during_a_move() {
    conforms(&move_and_crash(calm()), (1, Starts));
}

#[test]
fn a_node_crashes_during_a_hot_move() {
    conforms(&move_and_crash(hot()), (1, Serves));
}

/// The second failure may be that of the source, which then keeps the state and starts again.
#[test]
fn callbacks_fail_during_a_hot_move() {
    let left = Budget { callbacks: 2, ..Budget::default() };
    conforms(&Scenario { script: vec![move_to(0, 1)], budget: left, ..hot() }, (2, CannotBegin));
}

#[test]
fn a_callback_fails_and_a_node_crashes() {
    let plain = move_and_crash(hot());
    conforms(&Scenario { budget: Budget { callbacks: 1, ..plain.budget }, ..plain }, (1, Serves));
}

#[test]
fn node_crashes_during_replica_move() {
    conforms(&move_and_crash(Scenario { hub: Hub { copies: 2, ..hot().hub }, ..hot() }), (1, Promoted));
}

/// The first restart has no back-off, so it takes a second failure for the other copy to be promoted.
#[test]
fn one_of_two_copies_fails() {
    let left = Budget { failures: 2, ..Budget::default() };
    conforms(&Scenario { script: vec![start(1, PLAIN)], budget: left, ..two_copies() }, (0, Promoted));
}

#[test]
fn false_suspicion_during_a_move() {
    let left = Budget { suspicions: 1, ..Budget::default() };
    conforms(&Scenario { runs: Some(PLAIN), script: vec![move_to(2, 1)], budget: left, ..calm() }, (1, Starts));
}

#[test]
fn drain_or_cordon_during_a_start() {
    for act in [Steer::Drain(true), Steer::Cordon(true)] {
        conforms(&Scenario { script: vec![start(1, PLAIN), steer(2, act)], ..calm() }, (0, Starts));
    }
}

#[test]
fn a_pause_crosses_a_move() {
    let script = vec![move_to(2, 1), steer(0, Steer::Pause(true))];
    conforms(&Scenario { runs: Some(PLAIN), script, ..calm() }, (1, Starts));
}

#[test]
fn model_rejects_incorrect_moves() {
    let scenario = Scenario { runs: Some(PLAIN), script: vec![move_to(0, 1)], ..calm() };
    let check = |events: &[(usize, Seen)]| Trace { events: events.to_vec(), owners: vec![1] }.check(&scenario);
    assert_eq!(check(&[(2, Stops), (2, Ended), (1, Starts)]), Ok(()));
    assert_eq!(check(&[(2, Stops), (1, Starts), (2, Ended)]), Err(1));
    assert_eq!(check(&[(2, Stops), (2, Ended)]), Err(2));
    assert_eq!(check(&[]), Err(0));
}
