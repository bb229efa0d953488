//! Leaves, joins and starts while mail fills the link between `n2` and `n3` for much longer than a leave may take.

use std::time::Duration;

use process_hub_core::config::Migration;
use process_hub_core::hook::HookEvent;
use process_hub_simtests::scenario::Cluster;

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const BACKLOG: Duration = Duration::from_secs(40);

fn names(prefix: &str) -> Vec<String> {
    (0..40).map(|number| format!("{prefix}{number}")).collect()
}

/// Four nodes with counters that each hold 1, and the backlog in both directions.
fn cluster_with_backlog(migration: Migration) -> Cluster {
    let mut c = Cluster::unbooted(NODES.len(), |hub| hub.migration = migration.with_handover());
    c.boot_in_turn(4);
    c.settle();
    c.start("n1", &names("c"));
    for child in names("c") {
        assert_eq!(c.call("n1", &child), Ok(1));
    }

    c.congest("n2", "n3", BACKLOG);
    c.congest("n3", "n2", BACKLOG);
    c.run_for_secs(1);
    c
}

#[test]
fn any_nodes_leave_or_join_without_a_loss() {
    let cases: [&[&str]; 7] = [&[], &["n4"], &["n2"], &["n3"], &["n1", "n4"], &["n2", "n3"], &["n2", "n4"]];
    for migration in [Migration::cold_swap(), Migration::hot_swap()] {
        for (leavers, joins) in cases.into_iter().flat_map(|leavers| [(leavers, false), (leavers, true)]) {
            let mut c = cluster_with_backlog(migration.clone());
            if joins {
                c.boot("n5");
            }
            c.leave_together(leavers, Duration::ZERO);
            c.run_for(BACKLOG);
            c.settle();

            let stayers = c.up();
            for child in names("c") {
                assert_eq!(c.call(&stayers[0], &child), Ok(2), "{child}, when {leavers:?} leave; a join: {joins}");
            }
            for event in stayers.iter().flat_map(|node| c.hooks(node)) {
                if let HookEvent::PostNodeLeave { node, .. } = event {
                    assert!(leavers.contains(&node.node.as_str()), "{node} was dropped when {leavers:?} left");
                }
            }
        }
    }
}

#[test]
fn a_start_does_not_wait_for_the_backlog() {
    let mut c = cluster_with_backlog(Migration::cold_swap());
    for node in &NODES[..4] {
        let began = c.now();
        assert_eq!(c.start(node, &names(node)).started.len(), 40);
        assert!(c.now() < began + BACKLOG / 10, "the start through {node} took from {began:?} to {:?}", c.now());
    }
}
