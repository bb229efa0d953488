//! Which copy of a child survives when two sides meet. Unless a test says otherwise, the children have no `merge`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::config::Migration;
use process_hub_simtests::scenario::Cluster;

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// The acknowledged changes of each child.
type Changes = BTreeMap<String, Vec<u64>>;

fn children() -> Vec<String> {
    (0..12).map(|at| format!("c{at}")).collect()
}

/// Boots `booted` of `nodes` nodes, and starts the children.
fn cluster_of(booted: usize, nodes: usize, migration: Migration) -> Cluster {
    let mut cluster = Cluster::unbooted(nodes, |hub| hub.migration = migration);
    for node in &NODES[..booted] {
        cluster.boot(node);
    }
    cluster.settle();

    cluster.children_lack_merge(true);
    cluster.start("n1", &children());
    cluster
}

fn cluster(nodes: usize) -> Cluster {
    cluster_of(nodes, nodes, Migration::cold_swap().with_handover())
}

fn change(cluster: &mut Cluster, node: &str, children: &[String]) -> Changes {
    let mut changes = Changes::new();
    for child in children {
        changes.insert(child.clone(), vec![cluster.change(node, child).unwrap()]);
    }
    changes
}

fn children_on(cluster: &Cluster, nodes: &[&str]) -> Vec<String> {
    let mut there = children();
    there.retain(|child| nodes.contains(&cluster.host_of(child).as_str()));
    there
}

/// Returns once each side runs all children.
fn split(cluster: &mut Cluster, sides: &[&[&str]]) {
    cluster.partition(sides);
    cluster.run_for_secs(20);
}

fn heal(cluster: &mut Cluster) {
    cluster.heal();
    cluster.run_for_secs(20);
    cluster.settle();
    cluster.assert_converged();
}

/// Returns once the others have taken the node's children over. The stall goes on for five seconds.
fn stall(cluster: &mut Cluster, node: &str) {
    cluster.pause(node, Duration::from_secs(20));
    cluster.run_for_secs(15);
}

#[track_caller]
fn assert_kept(cluster: &Cluster, changes: &Changes) {
    let is_lost = |(child, changes): &(&String, &Vec<u64>)| {
        let state = cluster.state(child);
        changes.iter().any(|change| !state.contains(change))
    };
    let lost: Vec<&String> = changes.iter().filter(is_lost).map(|(child, _)| child).collect();
    assert!(
        !changes.is_empty() && lost.is_empty(),
        "of {} children, these have lost changes: {lost:?}",
        changes.len()
    );
}

/// Checks the promise for one outage, which the seed chooses:
///
/// - A copy that no caller has changed never replaces one that a caller has, on an equal or larger side.
/// - An outage during which nobody calls a child costs it no state.
/// - Every other dropped state is reported.
fn check_outage(seed: u64) {
    let mut bits = (seed + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mut below = |end: usize| {
        bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (bits >> 33) as usize % end
    };
    let nodes = 2 + below(4);
    let swap = if below(2) == 0 {
        Migration::cold_swap()
    } else {
        Migration::hot_swap()
    };
    let mut cluster = cluster_of(nodes, nodes, swap.with_handover());
    let history = change(&mut cluster, "n1", &children());

    let mut order = NODES[..nodes].to_vec();
    order.rotate_left(below(nodes));
    let is_stall = below(3) == 0;
    let (one, other) = order.split_at(if is_stall { 1 } else { 1 + below(nodes - 1) });
    let originals = children_on(&cluster, one);
    if is_stall {
        stall(&mut cluster, one[0]);
    } else {
        split(&mut cluster, &[one, other]);
    }

    let mut called = children();
    called.retain(|_| !is_stall && below(2) == 0);
    let on_one = change(&mut cluster, one[0], &called);
    let mut called = children();
    called.retain(|_| below(2) == 0);
    let on_other = change(&mut cluster, other[0], &called);

    // A leave moves the copies of its side.
    if other.len() > one.len() && below(2) == 0 {
        cluster.leave(other[1]);
    }
    let other_size = other.iter().filter(|node| cluster.up().iter().any(|up| up == *node)).count();
    let one_size = if is_stall { 0 } else { one.len() };
    heal(&mut cluster);

    for child in children() {
        let state = cluster.state(&child);
        let has = |changes: &Changes| changes.get(&child).map(|changes| state.contains(&changes[0]));
        let is_kept = match (has(&on_one), has(&on_other)) {
            (None, None) => has(&history) == Some(true),
            // The other copy is blank if this one is the original.
            (Some(is_kept), None) => is_kept || one_size < other_size && !originals.contains(&child),
            (None, Some(is_kept)) => is_kept || other_size < one_size && originals.contains(&child),
            (Some(one), Some(other)) => one && one_size >= other_size || other && other_size >= one_size,
        };
        assert!(is_kept, "seed {seed}: the wrong copy of {child} has survived, with {state:?}");

        let has_loss = [&history, &on_one, &on_other]
            .into_iter()
            .any(|changes| has(changes) == Some(false));
        assert_eq!(cluster.has_reported_loss(&child), has_loss, "seed {seed}: the report of a loss of {child}");
    }
}

#[test]
fn the_right_copy_survives_any_single_outage() {
    let seeds = if crate::long() { 1_000 } else { 20 };
    (0..seeds).for_each(check_outage);
}

#[test]
fn calls_during_a_stall_survive() {
    let mut cluster = cluster(3);
    change(&mut cluster, "n1", &children());
    stall(&mut cluster, "n3");
    let changes = change(&mut cluster, "n1", &children());
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn a_stall_without_calls_costs_no_state() {
    let mut cluster = cluster(3);
    let changes = change(&mut cluster, "n1", &children());
    stall(&mut cluster, "n3");
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn callers_on_a_waking_node_reach_the_survivor() {
    let mut cluster = cluster(3);
    let stalled = children_on(&cluster, &["n3"]);
    stall(&mut cluster, "n3");
    let during = change(&mut cluster, "n1", &stalled);

    // The first call is the node's first input.
    cluster.run_for(Duration::from_millis(4_900));
    let after = change(&mut cluster, "n3", &stalled);
    heal(&mut cluster);
    assert_kept(&cluster, &during);
    assert_kept(&cluster, &after);
}

#[test]
fn a_short_stall_fails_no_call() {
    let mut cluster = cluster(3);
    let before = change(&mut cluster, "n1", &children());
    cluster.pause("n3", Duration::from_millis(1_500));
    let changes = change(&mut cluster, "n1", &children());
    heal(&mut cluster);
    assert_kept(&cluster, &before);
    assert_kept(&cluster, &changes);
}

#[test]
fn a_leave_during_a_cut_costs_no_state() {
    let mut cluster = cluster(3);
    let changes = change(&mut cluster, "n1", &children());
    split(&mut cluster, &[&["n1", "n2"], &["n3"]]);
    cluster.leave("n2");
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn calls_on_the_smaller_side_erase_no_history() {
    let mut cluster = cluster(3);
    let mut history = change(&mut cluster, "n1", &children());
    let cut_off = children_on(&cluster, &["n3"]);
    split(&mut cluster, &[&["n1", "n2"], &["n3"]]);
    let mut changes = change(&mut cluster, "n3", &children());
    heal(&mut cluster);

    history.retain(|child, _| !cut_off.contains(child));
    changes.retain(|child, _| cut_off.contains(child));
    assert_kept(&cluster, &history);
    assert_kept(&cluster, &changes);
}

#[test]
fn merge_gets_the_state_of_every_loser() {
    let mut cluster = cluster(3);
    cluster.children_lack_merge(false);
    let history = change(&mut cluster, "n1", &children());
    split(&mut cluster, &[&["n1", "n2"], &["n3"]]);
    let larger = change(&mut cluster, "n1", &children());
    let smaller = change(&mut cluster, "n3", &children());
    heal(&mut cluster);

    for changes in [history, larger, smaller] {
        assert_kept(&cluster, &changes);
    }
}

#[test]
fn of_three_copies_the_changed_one_survives() {
    let mut cluster = cluster(3);
    change(&mut cluster, "n1", &children());
    split(&mut cluster, &[&["n1"], &["n2"], &["n3"]]);
    let changes = change(&mut cluster, "n2", &children());
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

/// Neither of the nodes that meet has ever lost the other.
#[test]
fn a_roll_of_both_sides_costs_no_state() {
    let mut cluster = cluster_of(2, 4, Migration::cold_swap().with_handover());
    let changes = change(&mut cluster, "n1", &children());
    split(&mut cluster, &[&["n1", "n3"], &["n2", "n4"]]);
    for (old, new) in [("n1", "n3"), ("n2", "n4")] {
        cluster.boot(new);
        cluster.run_for_secs(20);
        cluster.leave(old);
    }

    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn an_earlier_split_does_not_count() {
    let mut cluster = cluster(3);
    split(&mut cluster, &[&["n1", "n3"], &["n2"]]);
    change(&mut cluster, "n3", &children());
    heal(&mut cluster);

    stall(&mut cluster, "n3");
    let changes = change(&mut cluster, "n2", &children());
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn a_copy_that_restarts_during_the_split_is_blank_again() {
    let mut cluster = cluster(3);
    let cut_off = children_on(&cluster, &["n3"]);
    let history = change(&mut cluster, "n1", &cut_off);
    split(&mut cluster, &[&["n1", "n2"], &["n3"]]);
    change(&mut cluster, "n1", &cut_off);
    for child in &cut_off {
        cluster.fail_child_on("n1", child);
        cluster.fail_child_on("n2", child);
    }

    cluster.run_for_secs(10);
    heal(&mut cluster);
    assert_kept(&cluster, &history);
}

#[test]
fn a_state_that_is_kept_for_a_move_beats_a_blank_copy() {
    let mut cluster = cluster_of(2, 3, Migration::cold_swap().with_handover());
    let changes = change(&mut cluster, "n1", &children());
    split(&mut cluster, &[&["n1", "n3"], &["n2"]]);

    // The states that move to n3 find no instance there, and the heal comes first.
    cluster.children_start_slowly(true);
    cluster.boot("n3");
    cluster.run_until_counted("state_taken", Duration::from_secs(20));
    cluster.pause("n3", Duration::from_secs(3));
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn a_name_that_both_sides_start_has_its_loss_reported() {
    let mut cluster = cluster(3);
    split(&mut cluster, &[&["n1", "n2"], &["n3"]]);
    for node in ["n1", "n3"] {
        cluster.start(node, &["new"]);
        cluster.change(node, "new").unwrap();
    }

    heal(&mut cluster);
    assert_eq!(cluster.state("new").len(), 1);
    assert!(cluster.has_reported_loss("new"));
}

#[test]
fn a_loser_without_a_snapshot_has_its_loss_reported() {
    let mut cluster = cluster(3);
    let child = children_on(&cluster, &["n1"]).remove(0);
    split(&mut cluster, &[&["n1", "n2"], &["n3"]]);
    cluster.change("n3", &child).unwrap();
    cluster.states_are_refused(true);
    cluster.heal();
    cluster.run_for_secs(20);
    assert_eq!(cluster.hub("n3").unwrap().lost_states(), 1);
}

/// The next instance loads the child's data again.
#[test]
fn without_handover_a_stale_copy_ends() {
    let mut cluster = cluster_of(3, 3, Migration::cold_swap().without_handover());
    let stalled = children_on(&cluster, &["n3"]);
    change(&mut cluster, "n1", &stalled);
    stall(&mut cluster, "n3");
    change(&mut cluster, "n1", &stalled);
    heal(&mut cluster);
    assert!(!stalled.is_empty() && stalled.iter().all(|child| cluster.state(child).is_empty()));
}

fn report_all_idle(cluster: &mut Cluster, node: &str) {
    for child in children() {
        cluster.report_idle(node, &child);
    }
}

#[test]
fn a_cut_off_node_removes_no_idle_child() {
    let mut cluster = cluster(3);
    change(&mut cluster, "n1", &children());

    // Before and after the node has noticed the cut.
    cluster.partition(&[&["n1", "n2"], &["n3"]]);
    report_all_idle(&mut cluster, "n3");
    cluster.run_for_secs(20);
    report_all_idle(&mut cluster, "n3");

    let changes = change(&mut cluster, "n1", &children());
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn a_waking_node_removes_no_idle_child() {
    let mut cluster = cluster(3);
    stall(&mut cluster, "n3");
    let changes = change(&mut cluster, "n1", &children());
    report_all_idle(&mut cluster, "n3");
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}

#[test]
fn the_larger_side_spares_blank_copies_for_an_hour() {
    let mut cluster = cluster(3);
    let taken_over = children_on(&cluster, &["n3"]).len();
    cluster.crash("n3");
    for (seconds, left) in [(20, taken_over), (3_600, 0)] {
        cluster.run_for_secs(seconds);
        report_all_idle(&mut cluster, "n1");
        report_all_idle(&mut cluster, "n2");
        cluster.run_for_secs(1);
        assert_eq!(cluster.declared("n1"), left);
    }
}

#[test]
fn a_message_during_the_round_trip_cancels_an_idle_removal() {
    let mut cluster = cluster(3);
    let child = children_on(&cluster, &["n1"]).remove(0);
    cluster.pause("n2", Duration::from_millis(300));
    cluster.report_idle("n1", &child);
    let changes = change(&mut cluster, "n1", &[child]);
    heal(&mut cluster);
    assert_kept(&cluster, &changes);
}
