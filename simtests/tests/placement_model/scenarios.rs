//! Scenarios that are explored completely, and how many states they have.
//!
//! Without `SIM_LONG=1`, the search of the larger ones stops early.
//! `MODEL=large` adds a fault or a request to most of them.

use stateright::{Checker, Model};

use crate::cluster::Budget;
use crate::counts::{self, large};
use crate::hub::Hub;
use crate::scenario::{Ask, Scenario};
use crate::words::Steer;

/// Start numbers, named after the node that the start assigns the child to. `PLAIN` assigns no node, so the child runs
/// on n3, the first node on its hash ring.
pub(crate) const ON_N2: u8 = 1;
pub(crate) const ON_N1: u8 = 2;
pub(crate) const PLAIN: u8 = 3;

/// Three nodes that know each other, with no requests and no faults.
pub(crate) fn calm() -> Scenario {
    let hub = Hub {
        children: 1,
        copies: 1,
        hot: false,
        leases: false,
        judges_states: false,
        rings: [[2, 0, 1], [0, 1, 2]],
        mapping: [None, Some(1), Some(0), None],
        without: None,
    };

    Scenario {
        hub,
        up: vec![0, 1, 2],
        runs: None,
        script: vec![],
        budget: Budget::default(),
        crashable: vec![2],
        splittable: vec![2],
        begins_at_commit: false,
    }
}

/// Like `calm`, with hot swap and a running child.
pub(crate) fn hot() -> Scenario {
    let plain = calm();
    Scenario { hub: Hub { hot: true, ..plain.hub }, runs: Some(PLAIN), ..plain }
}

/// Like `calm`, with two copies of each child.
pub(crate) fn two_copies() -> Scenario {
    let plain = calm();
    Scenario { hub: Hub { copies: 2, ..plain.hub }, ..plain }
}

pub(crate) fn start(at: usize, start: u8) -> Ask {
    Ask::Start { at, child: 0, start }
}

pub(crate) fn stop(at: usize) -> Ask {
    Ask::Stop { at, child: 0 }
}

pub(crate) fn move_to(at: usize, to: usize) -> Ask {
    Ask::Move { at, child: 0, to }
}

pub(crate) fn steer(at: usize, steer: Steer) -> Ask {
    Ask::Steer { at, steer }
}

/// The extra budget for a fault: 1 under `MODEL=large`, otherwise 0.
fn more() -> u8 {
    u8::from(large())
}

fn explore(name: &str, scenario: Scenario) {
    let limit = counts::limit("placement_model", name);
    // Zero means no limit.
    let checker = scenario
        .checker()
        .threads(1)
        .target_state_count(limit.unwrap_or(0))
        .spawn_bfs()
        .join();

    if limit.is_some() {
        return counts::assert_no_counterexample(&checker);
    }

    println!("{name}: {} states, at most {} steps", checker.unique_state_count(), checker.max_depth() - 1);
    checker.assert_properties();
    counts::compare("placement_model", name, checker.unique_state_count());
}

#[test]
fn two_starts_and_a_stop_cross() {
    let script = vec![start(0, ON_N2), start(1, ON_N1), stop(1)];
    let left = Budget { losses: more(), ..Budget::default() };
    explore("two starts, a stop", Scenario { script, budget: left, ..calm() });
}

#[test]
fn home_restarts_during_a_start() {
    let left = Budget { crashes: 1, restarts: 1, ..Budget::default() };
    explore("start, crash, restart", Scenario { script: vec![start(0, ON_N2)], budget: left, ..calm() });
}

#[test]
fn each_side_runs_a_copy_until_heal() {
    let script = if large() { vec![stop(0)] } else { vec![] };
    let left = Budget { splits: 1, ..Budget::default() };
    explore("partition", Scenario { runs: Some(ON_N2), script, budget: left, ..calm() });
}

/// A start while one direction of a link may be cut.
pub(crate) fn one_way_cut() -> Scenario {
    let left = Budget { cuts: 1, ..Budget::default() };
    Scenario { script: vec![start(0, ON_N2)], budget: left, ..calm() }
}

#[test]
fn one_way_cut_during_a_start() {
    explore("start, one direction cut", one_way_cut());
}

#[test]
fn false_suspicion_during_a_start() {
    let left = Budget { suspicions: 1 + more(), ..Budget::default() };
    explore("start, suspicion", Scenario { script: vec![start(0, ON_N2)], budget: left, ..calm() });
}

#[test]
fn move_races_with_exit_and_suspicion() {
    let left = Budget { suspicions: 1, ends: 1, losses: more(), ..Budget::default() };
    explore(
        "move, suspicion, end",
        Scenario { runs: Some(PLAIN), script: vec![move_to(2, 1)], budget: left, ..calm() },
    );
}

#[test]
fn the_home_crashes_during_a_move() {
    let left = Budget { crashes: 1, restarts: more(), ..Budget::default() };
    explore("move, crash", Scenario { runs: Some(PLAIN), script: vec![move_to(2, 1)], budget: left, ..calm() });
}

#[test]
fn a_child_that_moves_hot_is_always_there() {
    explore("two hot moves", Scenario { script: vec![move_to(0, 1), move_to(1, 0)], ..hot() });
}

#[test]
fn false_suspicion_during_a_hot_move() {
    let left = Budget { suspicions: 1, ends: more(), ..Budget::default() };
    explore("hot move, suspicion", Scenario { script: vec![move_to(2, 1)], budget: left, ..hot() });
}

#[test]
fn a_node_is_lost_during_a_hot_move() {
    let left = Budget { crashes: 1 - more(), splits: more(), ..Budget::default() };
    let either = vec![1, 2];
    let scenario = Scenario {
        script: vec![move_to(2, 1)],
        budget: left,
        crashable: either.clone(),
        splittable: either,
        ..hot()
    };

    explore("hot move, crash", scenario);
}

/// Only two nodes run, one of them the child's home. That keeps the model small enough for many faults at once.
pub(crate) fn two_nodes() -> Scenario {
    let left = Budget { cuts: 1, losses: 1, failures: 1, ends: 1, ..Budget::default() };
    Scenario {
        up: vec![0, 2],
        runs: Some(PLAIN),
        script: vec![move_to(2, 0)],
        budget: left,
        ..calm()
    }
}

#[test]
fn two_node_move_survives_combined_faults() {
    explore("two nodes: move, one direction cut, loss, failure, end", two_nodes());
}

#[test]
fn racing_starts_and_stop_survive_losses() {
    let script = vec![start(0, PLAIN), start(2, ON_N1), stop(2)];
    let left = Budget { suspicions: 1, losses: 1, ends: more(), cuts: more(), ..Budget::default() };
    let scenario = Scenario { runs: None, script, budget: left, ..two_nodes() };
    explore("two nodes: two starts, a stop, suspicion, loss", scenario);
}

#[test]
fn a_node_joins_and_is_given_a_child() {
    let left = Budget { restarts: 1, losses: 1, suspicions: more(), ..Budget::default() };
    explore(
        "join, move to the joiner, loss",
        Scenario { script: vec![move_to(2, 1)], budget: left, ..two_nodes() },
    );
}

#[test]
fn one_copy_is_active_despite_crash() {
    let left = Budget { crashes: 1, restarts: 1, ..Budget::default() };
    explore("two copies, crash, restart", Scenario { runs: Some(PLAIN), budget: left, ..two_copies() });
}

#[test]
fn each_side_has_one_active_copy() {
    let left = Budget { splits: 1, ..Budget::default() };
    explore("two copies, partition", Scenario { runs: Some(PLAIN), budget: left, ..two_copies() });
}

#[test]
fn false_suspicion_during_replicated_start() {
    let left = Budget { suspicions: 1, ..Budget::default() };
    explore(
        "two copies, start, suspicion",
        Scenario { script: vec![start(0, PLAIN)], budget: left, ..two_copies() },
    );
}

#[test]
fn false_suspicion_during_replica_move() {
    let left = Budget { suspicions: 1, ..Budget::default() };
    for (name, hot) in [("two copies, move, suspicion", false), ("two copies, hot move, suspicion", true)] {
        let plain = two_copies();
        let hub = Hub { hot, ..plain.hub };
        let script = vec![move_to(2, 1)];
        explore(name, Scenario { hub, runs: Some(PLAIN), script, budget: left, ..plain });
    }
}

#[test]
fn two_children_have_two_homes() {
    let plain = calm();
    let hub = Hub { children: 2, ..plain.hub };
    let script = vec![start(0, ON_N2), Ask::Start { at: 1, child: 1, start: PLAIN }];
    let left = Budget { ends: 1, suspicions: more(), ..Budget::default() };
    explore("two children, end", Scenario { hub, script, budget: left, ..plain });
}

#[test]
fn a_child_starts_while_its_node_is_cordoned() {
    let script = vec![start(0, PLAIN), steer(2, Steer::Cordon(true)), steer(2, Steer::Cordon(false))];
    let left = Budget { ends: 1, suspicions: more(), ..Budget::default() };
    explore("cordon, uncordon, start, end", Scenario { script, budget: left, ..calm() });
}

/// One operator moves a child to a node while another operator drains that node.
pub(crate) fn move_and_drain() -> Scenario {
    let script = vec![steer(1, Steer::Drain(true)), move_to(2, 1)];
    let left = Budget { suspicions: more(), ..Budget::default() };
    Scenario { runs: Some(PLAIN), script, budget: left, ..calm() }
}

#[test]
fn drained_node_gets_no_child() {
    explore("drain, move there", move_and_drain());
}

#[test]
fn child_stays_without_an_eligible_target() {
    let steers = [steer(2, Steer::Drain(true)), steer(0, Steer::Drain(true)), steer(0, Steer::Cordon(true))];
    let script = steers.into_iter().chain([move_to(2, 0)]).collect();
    let left = Budget { failures: 1, losses: 1, ..Budget::default() };
    let hub = Hub { hot: large(), ..calm().hub };
    explore(
        "two nodes: both drain, cordon, move, failure, loss",
        Scenario { hub, script, budget: left, ..two_nodes() },
    );
}

#[test]
fn join_moves_nothing_while_paused() {
    let mut script = vec![steer(0, Steer::Pause(true))];
    script.extend(large().then_some(steer(1, Steer::Pause(false))));
    let left = Budget { restarts: 1, ..Budget::default() };
    explore("pause, join", Scenario { up: vec![0, 1], runs: Some(PLAIN), script, budget: left, ..calm() });
}

#[test]
fn replicas_follow_drain_cordon_and_pause() {
    let drain = steer(2, Steer::Drain(true));
    let cordon = steer(1, Steer::Cordon(true));
    let pause = steer(0, Steer::Pause(true));
    let left = Budget { ends: more(), ..Budget::default() };
    let with = |script| Scenario { runs: Some(PLAIN), script, budget: left, ..two_copies() };
    explore("two copies: drain, cordon", with(vec![drain, cordon]));
    explore("two copies: drain, pause, resume", with(vec![drain, pause, steer(0, Steer::Pause(false))]));

    if large() {
        explore("two copies: drain, cordon, pause", with(vec![drain, cordon, pause]));
    }
}

/// Repeated moves make the deciding node change its decision while its earlier orders (grants) are still in flight.
pub(crate) fn back_and_forth() -> Scenario {
    let script = vec![move_to(2, 0), move_to(2, 2), move_to(2, 0), move_to(2, 2)];
    Scenario {
        script,
        budget: Budget { ends: 1, losses: more(), ..Budget::default() },
        ..two_nodes()
    }
}

#[test]
fn reversed_moves_withdraw_grants() {
    explore("two nodes: four moves, end", back_and_forth());
}

/// The child moves away from its home and back, so the home has a reason to start the child on itself.
pub(crate) fn there_and_back() -> Scenario {
    let left = Budget { cuts: 1, failures: 1, ..Budget::default() };
    Scenario { script: vec![move_to(2, 0), move_to(2, 2)], budget: left, ..two_nodes() }
}

#[test]
fn reversed_move_survives_a_failing_link() {
    explore("two nodes: two moves, one direction cut, failure", there_and_back());
}

/// Two nodes concurrently move the child to different nodes, so their pins conflict.
pub(crate) fn two_pins() -> Scenario {
    Scenario { runs: Some(PLAIN), script: vec![move_to(0, 1), move_to(1, 0)], ..calm() }
}

#[test]
fn of_two_concurrent_pins_one_wins() {
    explore("two moves", two_pins());
}

/// The copy that should become active may fail, and does not run on the child's home.
pub(crate) fn failing_copy() -> Scenario {
    let left = Budget { failures: 1, losses: 1, ..Budget::default() };
    Scenario { up: vec![0, 2], script: vec![start(2, ON_N1)], budget: left, ..two_copies() }
}

#[test]
fn copy_fails_during_its_promotion() {
    explore("two nodes: two copies, start, failure, loss", failing_copy());
}

/// A hot move between two nodes, neither of which is the child's home.
pub(crate) fn hot_between_others() -> Scenario {
    let left = Budget { losses: 1, failures: 1, ..Budget::default() };
    Scenario { runs: Some(ON_N2), script: vec![move_to(2, 0)], budget: left, ..hot() }
}

#[test]
fn source_and_standby_commit_without_their_home() {
    let with = |left| Scenario { budget: left, ..hot_between_others() };
    explore("hot move between others, loss", with(Budget { losses: 1, failures: more(), ..Budget::default() }));
    explore("hot move between others, failure", with(Budget { failures: 1, ends: more(), ..Budget::default() }));
}

/// A hot move away from the child's home, and a move back that may be requested at any point.
pub(crate) fn hot_and_back() -> Scenario {
    Scenario { script: vec![move_to(2, 1), move_to(2, 2)], ..hot() }
}

#[test]
fn reversed_hot_move_stays_available() {
    explore("hot move and back", hot_and_back());
    for (name, to) in [("hot move to the home and back", 2), ("hot move between others and back", 0)] {
        explore(name, Scenario { runs: Some(ON_N2), script: vec![move_to(2, to), move_to(2, 1)], ..hot() });
    }
}

#[test]
fn reversed_hot_move_survives_stream_restart() {
    let script = vec![move_to(2, 0), move_to(2, 1)];
    let left = Budget { losses: 1, ..Budget::default() };
    explore(
        "hot move between others and back, loss",
        Scenario { runs: Some(ON_N2), script, budget: left, ..hot() },
    );
}

/// A standby may outlive the instance whose state it has taken, and then be offered the state of a later instance.
fn second_source() -> Scenario {
    let left = Budget { suspicions: 1, ends: 1, ..Budget::default() };
    Scenario { hub: hot().hub, budget: left, ..two_nodes() }
}

#[test]
fn used_standby_is_replaced_for_next_source() {
    explore("two nodes: hot move, suspicion, end", second_source());
}

/// A hot move in which so many callbacks may fail.
pub(crate) fn failing_callbacks(callbacks: u8) -> Scenario {
    let plain = hot_between_others();
    let hub = Hub { judges_states: true, ..plain.hub };
    Scenario {
        hub,
        budget: Budget { callbacks, ..Budget::default() },
        begins_at_commit: true,
        ..plain
    }
}

/// Like `failing_callbacks`, and any node may crash.
pub(crate) fn failing_callbacks_and_crash() -> Scenario {
    let plain = failing_callbacks(1 + more());
    Scenario { budget: Budget { crashes: 1, ..plain.budget }, crashable: vec![0, 1, 2], ..plain }
}

#[test]
fn failing_callbacks_lose_no_state() {
    explore("hot move, callback fails", failing_callbacks(1));
    let pair = Scenario { up: vec![0, 2], runs: Some(PLAIN), ..failing_callbacks(3) };
    explore("two nodes: hot move, three callbacks fail", pair);
    explore("hot move, callback fails, crash", failing_callbacks_and_crash());
}

#[test]
fn failing_callback_meets_a_reversed_move() {
    let plain = failing_callbacks(1);
    explore(
        "hot move and back, callback fails",
        Scenario { script: vec![move_to(2, 0), move_to(2, 1)], ..plain },
    );
}

#[test]
fn partition_during_a_callback_leaves_one_copy() {
    let left = Budget { callbacks: 1, suspicions: 1, ..Budget::default() };
    let scenario = Scenario { hub: hot().hub, budget: left, begins_at_commit: true, ..two_nodes() };
    explore("two nodes: hot move, suspicion, callback fails", scenario);
}
