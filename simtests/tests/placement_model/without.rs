//! Shows that each rule is needed: without it, some scenario violates a property.

use std::collections::BTreeSet;

use stateright::{Checker, HasDiscoveries, Model};

use crate::cluster::Budget;
use crate::hub::{Hub, Rule};
use crate::properties::{ALWAYS_THERE, DRAINED, INTACT, LEASED, ONE, REST, STOPPED};
use crate::scenario::{Action, Scenario};
use crate::scenarios::{
    ON_N1, back_and_forth, calm, failing_callbacks, failing_callbacks_and_crash, failing_copy, hot, hot_and_back,
    hot_between_others, move_and_drain, move_to, one_way_cut, start, stop, there_and_back, two_nodes, two_pins,
};
use crate::scripts::Script;
use crate::walks::{callbacks_under_leases, leases, restarts_under_leases, walk};

fn without(rule: Rule, scenario: Scenario) -> Scenario {
    Scenario { hub: Hub { without: Some(rule), ..scenario.hub }, ..scenario }
}

/// The number of steps to a violation that a breadth-first search finds.
fn steps_to(property: &'static str, scenario: Scenario) -> Option<usize> {
    let found = HasDiscoveries::AnyOf(BTreeSet::from([property]));
    let checker = scenario.checker().threads(1).finish_when(found).spawn_bfs().join();
    // Cut the path at its first violation. The checker reports the last violation in a batch of states, and the path to
    // it may lead through an earlier violation.
    let holds = checker.model().property(property).condition;
    let steps = checker.discovery(property)?.into_vec().into_iter();
    let steps = steps.take_while(|(cluster, _)| holds(checker.model(), cluster));
    let actions: Vec<_> = steps.filter_map(|(_, action)| action).collect();
    println!("{property}: violated after {} steps: {actions:?}", actions.len());
    Some(actions.len())
}

/// Asserts for each case that its scenario violates `property` within a few steps when its rule is turned off.
fn assert_needed(property: &'static str, cases: &[(Rule, Scenario)]) {
    let steps = cases
        .iter()
        .map(|(rule, scenario)| (rule, steps_to(property, without(*rule, scenario.clone()))));
    let unneeded: Vec<_> = steps.filter(|(_, steps)| steps.is_none_or(|steps| steps > 21)).collect();
    assert_eq!(unneeded, []);
}

#[test]
fn omitted_safety_rules_allow_two_instances() {
    let cases = [
        (Rule::Epochs, there_and_back()),
        (Rule::Barrier, there_and_back()),
        (Rule::PendingGrants, there_and_back()),
        (Rule::Continuity, there_and_back()),
        (Rule::MergeEndsContinuity, there_and_back()),
        (Rule::GrantViews, there_and_back()),
        (Rule::LastingClaims, there_and_back()),
        (Rule::AwaitWithdrawals, back_and_forth()),
        (Rule::WithdrawalNumbers, back_and_forth()),
        (Rule::LastingCommits, hot_between_others()),
    ];
    assert_needed(ONE, &cases);
}

#[test]
fn stale_grants_allow_two_active_copies() {
    assert_needed(ONE, &[(Rule::NamedClaims, failing_copy()), (Rule::Sequences, failing_copy())]);
}

#[test]
fn grants_surviving_a_drain_refill_the_node() {
    assert_needed(DRAINED, &[(Rule::SteeringInView, move_and_drain())]);
}

#[test]
fn unchecked_grants_revive_stopped_children() {
    let scenario = Scenario { script: vec![start(0, ON_N1), stop(0)], ..calm() };
    assert_needed(STOPPED, &[(Rule::KnownStart, scenario)]);
}

#[test]
fn yielding_successor_ends_both_copies() {
    assert_needed(ALWAYS_THERE, &[(Rule::KeepSuccessor, hot_and_back())]);
}

#[test]
fn omitted_liveness_rules_stall_the_cluster() {
    let cases = [
        (Rule::OnItself, one_way_cut()),
        (Rule::NewStreams, two_nodes()),
        (Rule::HighestPin, two_pins()),
        (Rule::Succession, hot_between_others()),
    ];
    assert_needed(REST, &cases);
}

/// With leases there are too many states for a breadth-first search, but random walks soon find a violation.
#[test]
fn omitted_lease_rules_allow_two_instances() {
    for rule in [Rule::Fence, Rule::Confirmation, Rule::LostClaims] {
        let violated = walk(without(rule, leases()), 2_000_000).map(|(property, _)| property);
        assert_eq!(violated, Some(LEASED), "{rule:?}");
    }
}

/// Two nodes restart, and are then cut off from the node that serves. The steps are scripted, because few random walks
/// get that far.
#[test]
fn unsaved_grants_allow_two_instances() {
    let serving = |scenario: Scenario| {
        let mut cluster = scenario.init_states().remove(0);
        let restarts = [Action::Crash(0), Action::Boot(0), Action::Crash(2), Action::Boot(2)];
        let grants = [Action::AskLease(0), Action::AskLease(2), Action::GrantLease(0, 2), Action::GrantLease(2, 0)];
        for action in restarts.into_iter().chain([Action::Split(1)]).chain(grants) {
            let mut next = vec![action];
            while let Some(&action) = next.first() {
                cluster = scenario.next_state(&cluster, action).unwrap();
                next.clear();
                scenario.progress_actions(&cluster, &mut next);
            }
        }

        cluster.nodes.iter().filter(|node| node.may_serve(0)).count()
    };
    assert_eq!(serving(restarts_under_leases()), 1);
    assert_eq!(serving(without(Rule::SavedGrants, restarts_under_leases())), 2);
}

/// Uses a complete search, because few random walks get as far as the commit of a handover. Without clock ticks the
/// model is small enough for such a search.
#[test]
fn early_resume_allows_two_instances() {
    let hub = Hub { leases: true, ..hot().hub };
    let left = Budget { suspicions: 1, ..Budget::default() };
    let scenario = Scenario { hub, script: vec![move_to(2, 1)], budget: left, ..hot() };
    assert_eq!(steps_to(LEASED, scenario.clone()), None);
    assert_needed(LEASED, &[(Rule::LostHeirs, scenario)]);
}

#[test]
fn omitted_rules_of_a_moves_end_lose_a_state() {
    let cases = [
        (Rule::ServingEndsMove, failing_callbacks(1)),
        (Rule::WaitingStates, failing_callbacks(2)),
        (Rule::Orphans, failing_callbacks_and_crash()),
    ];
    assert_needed(INTACT, &cases);
}

/// A node returns from a lock just as the node that has taken over is cut off.
#[test]
fn an_unproven_state_revives() {
    let revives = |scenario: Scenario| {
        let mut script = Script::new(scenario);
        script.pass(1, true);
        script.apply(Action::Split(0));
        script.pass(6, true);
        script.apply(Action::Heal);
        script.apply(Action::Split(2));
        script.pass(6, true);
        script.cluster.truth.used_stale_state
    };
    assert!(!revives(callbacks_under_leases()));
    assert!(revives(without(Rule::ProvenStates, callbacks_under_leases())));
}
