//! The scenarios to explore.
//!
//! `counts.txt` records each scenario's number of states, so any change in the core's behaviour shows there. After an
//! intended change, `.ci/run write_state_counts` rewrites the file.
//! Without `SIM_LONG=1`, only the small scenarios are explored completely.
//! `MODEL=large` explores the larger spaces of the nightly run instead.

use process_hub_core::config::{Factor, Migration, Model as Serving, Partition, Redundancy, Signal};
use process_hub_core::internals::{HandoverStep, HubMessage};
use process_hub_core::spec::Role;
use process_hub_core::status::Phase;
use stateright::{Checker, Model};

use crate::cluster::{Ask, Cluster, Scenario, Sometimes, pairs};
use crate::counts::{self, large};
use crate::properties::{all_agree, is_quiet, serving};
use crate::state::{Budget, InstancePhase, PeerStatus, State};

/// The ids of two children. The first belongs to n3 only while n3 is a member.
pub(crate) const CHILD_OF_N3: &str = "d";
const CHILD_OF_N1: &str = "a";

/// Explores a scenario, and compares its number of states with the recorded count.
fn check(name: &str, scenario: Scenario) {
    let limit = counts::limit("hub_interleavings", name);
    // Zero means no limit.
    let checker = Cluster::new(scenario)
        .checker()
        .threads(1)
        .target_state_count(limit.unwrap_or(0))
        .spawn_dfs()
        .join();

    if limit.is_some() {
        return counts::assert_no_counterexample(&checker);
    }

    checker.assert_properties();
    println!("{name}: {} states, {} transitions", checker.unique_state_count(), checker.state_count());

    // With the `sabotage` feature hubs have extra state, so the counts differ.
    if !cfg!(feature = "sabotage") {
        counts::compare("hub_interleavings", name, checker.unique_state_count());
    }
}

/// How often the scheduler may postpone a due action: `small` times, or once more under `MODEL=large`.
fn delays(small: u8) -> Option<u8> {
    Some(small + u8::from(large()))
}

fn starts(child: &'static str) -> Scenario {
    Scenario { before: vec![Ask::Start(0, child)], ..Scenario::new() }
}

/// A child that runs on n3 is stopped through n2, while n3 may be cut off.
pub(crate) fn stopped_across_a_cut() -> Scenario {
    Scenario {
        script: vec![Ask::Stop(1, CHILD_OF_N3)],
        budget: Budget { cuts: 1, ..Budget::default() },
        cuttable: vec![2],
        delays: delays(1),
        sometimes: vec![
            ("stopped on one side, serving on the other", |cluster, state| {
                let learnt = state.alive().any(|(_, side)| !side.removed.is_empty());
                learnt && state.is_parted(0, 2) && cluster.children.iter().any(|child| serving(state, child) == 1)
            }),
            ("both sides serve", |cluster, state| {
                state.is_parted(0, 2) && cluster.children.iter().any(|child| serving(state, child) == 2)
            }),
            ("healed and stopped everywhere", |cluster, state| {
                state.budget.cuts == 0
                    && at_rest(state)
                    && cluster.children.iter().all(|child| serving(state, child) == 0)
            }),
        ],
        ..starts(CHILD_OF_N3)
    }
}

/// A child runs on n3, which crashes and restarts with no state.
pub(crate) fn crash_and_restart() -> Scenario {
    Scenario {
        budget: Budget { crashes: 1, restarts: 1, ..Budget::default() },
        crashable: vec![2],
        delays: delays(1),
        sometimes: vec![
            ("taken over", |cluster, state| {
                state.nodes[2].is_none() && cluster.children.iter().any(|child| serving(state, child) == 1)
            }),
            ("back where it belongs", |_, state| state.boots[2].0 == 2 && at_rest(state) && serves(state, 2)),
        ],
        ..starts(CHILD_OF_N3)
    }
}

/// Whether no node is cut off, all views agree, and nothing is pending.
fn at_rest(state: &State) -> bool {
    all_agree(state) && is_quiet(state) && !state.is_parted(0, 2) && state.alive().count() > 1
}

fn serves(state: &State, at: usize) -> bool {
    let side = state.nodes[at].as_ref();
    side.is_some_and(|side| side.instances.values().any(|instance| instance.phase == InstancePhase::Serving))
}

fn is_active(state: &State, at: usize) -> bool {
    let side = state.nodes[at].as_ref();
    side.is_some_and(|side| {
        side.instances
            .values()
            .any(|copy| copy.phase == InstancePhase::Serving && copy.role == Role::Active)
    })
}

const STARTED_AND_STOPPED: [Sometimes; 2] = [
    ("it serves", |cluster, state| cluster.children.iter().any(|child| serving(state, child) == 1)),
    ("it was stopped", |cluster, state| {
        state.asked == cluster.scenario.script.len()
            && at_rest(state)
            && state.alive().all(|(_, side)| !side.removed.is_empty())
    }),
];

#[test]
fn start_and_stop_survive_loss_and_duplication() {
    let name = "start, stop, a loss, a repetition, all orders";
    let left = Budget { losses: 1, repeats: 1, wakes: u8::from(large()), ..Budget::default() };
    let script = vec![Ask::Start(0, CHILD_OF_N3), Ask::Stop(1, CHILD_OF_N3)];
    check(name, Scenario { script, budget: left, sometimes: STARTED_AND_STOPPED.into(), ..Scenario::new() });
}

#[test]
fn start_and_stop_survive_reordering() {
    let name = "start, stop, an overtaking, a timer";
    let left = Budget { overtakes: 1, wakes: 1, ..Budget::default() };
    let script = vec![Ask::Start(0, CHILD_OF_N3), Ask::Stop(1, CHILD_OF_N3)];
    let sometimes = STARTED_AND_STOPPED.into();
    check(name, Scenario { script, budget: left, sometimes, delays: delays(2), ..Scenario::new() });
}

#[test]
fn two_children_of_two_nodes() {
    let script = vec![Ask::Start(0, CHILD_OF_N3), Ask::Start(1, CHILD_OF_N1), Ask::Stop(1, CHILD_OF_N3)];
    let left = Budget { losses: 1, ..Budget::default() };
    let sometimes: [Sometimes; 1] = [("each serves where it belongs", |_, state| serves(state, 0) && serves(state, 2))];
    check(
        "two children, a loss",
        Scenario {
            script,
            budget: left,
            delays: delays(1),
            sometimes: sometimes.into(),
            ..Scenario::new()
        },
    );
}

#[test]
fn a_stop_while_the_owner_crashes() {
    let left = Budget { crashes: 1, losses: 1, wakes: u8::from(large()), ..Budget::default() };
    let sometimes: [Sometimes; 1] = [("stopped without its node", |cluster, state| {
        state.nodes[2].is_none() && at_rest(state) && cluster.children.iter().all(|child| serving(state, child) == 0)
    })];
    let scenario = Scenario {
        script: vec![Ask::Stop(1, CHILD_OF_N3)],
        budget: left,
        crashable: vec![2],
        sometimes: sometimes.into(),
        ..starts(CHILD_OF_N3)
    };

    check("stop, crash of the owner, a loss, all orders", scenario);
}

#[test]
fn a_node_crashes_and_comes_back_with_nothing() {
    check("crash and restart", crash_and_restart());
}

#[test]
fn stop_survives_owner_restart() {
    let sometimes: [Sometimes; 1] = [("back, and it stays stopped", |cluster, state| {
        state.boots[2].0 == 2 && at_rest(state) && cluster.children.iter().all(|child| serving(state, child) == 0)
    })];
    let scenario = Scenario {
        script: vec![Ask::Stop(1, CHILD_OF_N3)],
        sometimes: sometimes.into(),
        ..crash_and_restart()
    };
    check("stop, crash and restart", scenario);
}

#[test]
fn a_child_is_stopped_across_a_cut() {
    check("stop across a cut", stopped_across_a_cut());
}

#[test]
fn stop_survives_crash_and_partition() {
    let sometimes: [Sometimes; 2] = [
        ("nobody is left with it but who was cut off", |cluster, state| {
            state.nodes[2].is_none()
                && state.is_parted(0, 1)
                && cluster.children.iter().any(|child| serving(state, child) == 2)
        }),
        ("healed, and stopped without its node", |cluster, state| {
            let healed = state.budget.cuts == 0 && !state.is_parted(0, 1);
            let over = state.nodes[2].is_none() && state.asked == cluster.scenario.script.len();
            healed && over && at_rest(state) && cluster.children.iter().all(|child| serving(state, child) == 0)
        }),
    ];

    let left = Budget { crashes: 1, cuts: 1, losses: u8::from(large()), ..Budget::default() };
    let crashable = vec![2];
    let cuttable = vec![0];
    let scenario = Scenario {
        script: vec![Ask::Stop(1, CHILD_OF_N3)],
        budget: left,
        crashable,
        cuttable,
        delays: Some(0),
        sometimes: sometimes.into(),
        ..starts(CHILD_OF_N3)
    };

    check("stop, crash of the owner, another cut off", scenario);
}

#[test]
fn a_child_is_started_behind_a_cut() {
    let sometimes: [Sometimes; 2] = [
        ("it serves behind the cut", |_, state| state.is_parted(0, 2) && serves(state, 2)),
        ("healed, it serves where it belongs", |_, state| {
            state.budget.cuts == 0 && at_rest(state) && serves(state, 0) && !serves(state, 2)
        }),
    ];

    let scenario = Scenario {
        before: vec![],
        script: vec![Ask::Start(2, CHILD_OF_N1)],
        sometimes: sometimes.into(),
        ..stopped_across_a_cut()
    };
    check("start behind a cut", scenario);
}

#[test]
fn join_races_with_a_stop() {
    let sometimes: [Sometimes; 2] = [
        ("it has moved to the joiner", |_, state| at_rest(state) && serves(state, 2)),
        ("the former copy ends while the joiner waits", |_, state| {
            let ends = |at: usize| {
                state.nodes[at].as_ref().is_some_and(|side| {
                    side.instances
                        .values()
                        .any(|copy| matches!(copy.phase, InstancePhase::Ending { .. }))
                })
            };

            state.asked == 1 && (ends(0) || ends(1)) && state.nodes[2].is_some()
        }),
    ];

    let left = Budget { restarts: 1, ..Budget::default() };
    let script = vec![Ask::Stop(1, CHILD_OF_N3)];
    check(
        "join, stop",
        Scenario {
            up: 2,
            script,
            budget: left,
            delays: delays(1),
            sometimes: sometimes.into(),
            ..starts(CHILD_OF_N3)
        },
    );
}

#[test]
fn a_node_leaves() {
    let sometimes: [Sometimes; 1] = [("another serves before it is gone", |_, state| {
        let leaving = state.nodes[2].as_ref().is_some_and(|side| side.hub.phase() == Phase::Leaving);
        leaving && (serves(state, 0) || serves(state, 1))
    })];
    let left = Budget { losses: 1, wakes: 1, ..Budget::default() };
    let script = vec![Ask::Leave(2)];
    check(
        "leave, a loss, a timer",
        Scenario {
            script,
            budget: left,
            delays: delays(1),
            sometimes: sometimes.into(),
            ..starts(CHILD_OF_N3)
        },
    );
}

/// The leaving node may crash after any step of its leave.
#[test]
fn a_node_dies_as_it_leaves() {
    let sometimes: [Sometimes; 1] =
        [("another serves", |_, state| state.nodes[2].is_none() && (serves(state, 0) || serves(state, 1)))];
    let left = Budget { crashes: 1, wakes: 1, ..Budget::default() };
    let script = vec![Ask::Leave(2)];
    check(
        "leave, crash, a timer",
        Scenario {
            script,
            budget: left,
            crashable: vec![2],
            delays: delays(1),
            sometimes: sometimes.into(),
            ..starts(CHILD_OF_N3)
        },
    );
}

/// The leaving node may begin its deposits at any step of an ordinary move.
fn deposits(budget: Budget) -> Scenario {
    let sometimes: [Sometimes; 2] = [
        ("a keeper confirms the state", |_, state| {
            let mut letters = state.wires.values().flatten();
            letters.any(|letter| matches!(letter.body, HubMessage::Handover { step: HandoverStep::Keeps, .. }))
        }),
        ("another serves, and all is at rest", |_, state| {
            is_quiet(state) && (serves(state, 0) || serves(state, 1))
        }),
    ];

    let mut scenario = Scenario {
        script: vec![Ask::LeaveSoon(2)],
        budget,
        delays: delays(0),
        sometimes: sometimes.into(),
        ..starts(CHILD_OF_N3)
    };
    scenario.config.migration = Migration::cold_swap().with_handover();
    scenario
}

#[test]
fn a_node_deposits_a_state() {
    check("deposit, a loss, a timer", deposits(Budget { losses: 1, wakes: 1, ..Budget::default() }));
}

#[test]
fn a_node_dies_as_it_deposits_a_state() {
    let budget = Budget { crashes: 1, wakes: 1, ..Budget::default() };
    check("deposit, crash, a timer", Scenario { crashable: vec![2], ..deposits(budget) });
}

fn pair(mut scenario: Scenario) -> Scenario {
    scenario.config.redundancy =
        Redundancy::Replication { factor: Factor::Copies(2), model: Serving::ActivePassive, signal: Signal::All };
    scenario
}

#[test]
fn replica_is_promoted_after_a_crash() {
    let sometimes: [Sometimes; 1] = [("promoted", |_, state| {
        state.nodes[2].is_none() && at_rest(state) && (is_active(state, 0) || is_active(state, 1))
    })];
    let left = Budget { crashes: 1, losses: 1, wakes: 1, ..Budget::default() };
    let scenario = Scenario {
        budget: left,
        crashable: vec![2],
        delays: delays(2),
        sometimes: sometimes.into(),
        ..starts(CHILD_OF_N3)
    };

    check("active and passive, crash, a loss, a timer", pair(scenario));
}

#[test]
fn one_copy_stays_active_after_heal() {
    let sometimes: [Sometimes; 2] = [
        ("one active a side", |_, state| {
            state.is_parted(0, 2) && is_active(state, 2) && (is_active(state, 0) || is_active(state, 1))
        }),
        ("one stepped back", |_, state| {
            let met = pairs().all(|(a, b)| state.peer_status[a][b] == PeerStatus::Up);
            state.budget.cuts == 0 && met && at_rest(state)
        }),
    ];

    let left = Budget { cuts: 1, ..Budget::default() };
    let scenario = Scenario {
        budget: left,
        cuttable: vec![2],
        delays: delays(2),
        sometimes: sometimes.into(),
        ..starts(CHILD_OF_N3)
    };
    check("active and passive, cut", pair(scenario));
}

#[test]
fn nothing_starts_without_a_quorum() {
    let sometimes: [Sometimes; 2] = [
        ("locked", |_, state| state.nodes[2].as_ref().is_some_and(|side| side.hub.is_locked())),
        ("the others hold", |_, state| {
            let holds = |at: usize| state.nodes[at].as_ref().is_some_and(|side| !side.hub.is_locked());
            state.nodes[2].as_ref().is_some_and(|side| side.hub.is_locked()) && holds(0) && holds(1)
        }),
    ];

    let left = Budget { cuts: 1, wakes: 1, ..Budget::default() };
    let mut scenario = Scenario {
        budget: left,
        cuttable: vec![2],
        delays: delays(0),
        sometimes: sometimes.into(),
        script: vec![Ask::Start(2, CHILD_OF_N1)],
        ..starts(CHILD_OF_N3)
    };

    scenario.config.partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: true };
    check("static quorum, cut, start, a timer", scenario);
}
