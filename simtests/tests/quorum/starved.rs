//! Recovery on hosts with too little processor time, under a majority and with default timeouts.

use std::time::Duration;

use process_hub_core::config::{Migration, Partition};
use process_hub_core::hook::HookKind;
use process_hub_simtests::scenario::Cluster;

const ALL: [&str; 3] = ["n1", "n2", "n3"];

/// Three nodes with `children` counters, which hand their states over.
fn three(children: usize, slice: Option<usize>) -> Cluster {
    let mut c = Cluster::with(3, |hub| {
        hub.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
        hub.migration = Migration::cold_swap().with_handover();
        hub.slice = slice;
    });

    // These starts take no simulated time, and ROBUST limits the steps of one moment.
    for ids in (0..children)
        .map(|number| format!("c{number}"))
        .collect::<Vec<_>>()
        .chunks(10_000)
    {
        c.start("n1", ids);
        c.settle();
    }

    c
}

fn events(c: &Cluster, kind: HookKind) -> usize {
    ALL.iter()
        .flat_map(|node| c.hooks(node))
        .filter(|event| event.kind() == kind)
        .count()
}

/// The takeover keeps each survivor busy for longer than a lease lasts.
fn take_over(mut c: Cluster, service: Duration) {
    let before = c.placed();
    let locks = events(&c, HookKind::QuorumLost);

    for node in &ALL {
        c.slow(node, service);
    }
    c.crash("n3");
    c.run_for_secs(13);

    let unfinished = c.unplaced("n1");
    c.run_for_secs(60);
    assert_eq!(events(&c, HookKind::QuorumLost), locks, "a survivor has locked");
    assert!(unfinished > 0, "the takeover is too easy");
    assert_eq!(c.unplaced("n1"), 0);

    let after = c.placed();
    for (child, pids) in before.iter().filter(|(_, pids)| pids[0].node.as_str() != "n3") {
        assert_eq!(after[child], *pids, "{child}");
    }
    c.assert_converged();
}

#[test]
fn slow_takeover_ends_no_healthy_child() {
    take_over(three(1_200, Some(16)), Duration::from_millis(10));
}

#[test]
#[ignore = "long"]
fn slow_takeover_of_many_children_ends_no_healthy_child() {
    take_over(three(100_000, None), Duration::from_micros(150));
}

/// The children give their snapshots at once, but their node takes longer than the snapshots' deadline to read them.
#[test]
fn lock_keeps_snapshots_that_wait_in_the_backlog() {
    let mut c = three(900, Some(512));
    let children: Vec<String> = c.placed().into_keys().collect();
    for child in &children {
        assert_eq!(c.call("n1", child), Ok(1));
    }

    c.slow("n1", Duration::from_millis(10));
    c.partition(&[&["n1"], &["n2"], &["n3"]]);
    c.run_for_secs(20);
    c.slow("n1", Duration::ZERO);
    c.heal();
    c.settle();
    assert_eq!(events(&c, HookKind::MigrationFailed), 0);

    for child in &children {
        assert_eq!(c.call("n1", child), Ok(2), "{child}");
    }
}
