//! The limit on concurrent moves.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::id::Pid;
use process_hub_simtests::scenario::Cluster;

const CHILDREN: usize = 60;

/// Lets a third node join two. Returns the peak number of children without a serving copy, and the peak number of
/// surplus copies.
fn growth(migration: &Migration, concurrent_moves: u32) -> (usize, usize) {
    let mut c = Cluster::unbooted(3, |hub: &mut HubConfig| {
        hub.migration = migration.clone();
        hub.concurrent_moves = concurrent_moves;
    });
    c.boot("n1");
    c.boot("n2");
    c.settle();
    c.start("n1", &(0..CHILDREN).map(|child| format!("c{child}")).collect::<Vec<_>>());
    c.children_start_slowly(true);
    c.boot("n3");

    let mut missing = 0;
    let mut spare = 0;
    for _ in 0..20_000 {
        c.run_for(Duration::from_millis(1));
        let copies: Vec<usize> = c.placed().values().map(Vec::len).collect();
        missing = missing.max(CHILDREN - copies.iter().filter(|copies| **copies > 0).count());
        spare = spare.max(copies.iter().map(|copies| copies.saturating_sub(1)).sum());
    }

    let is_there = |copies: &&Vec<Pid>| copies.first().is_some_and(|pid| pid.node.as_str() == "n3");
    let moved = c.placed().values().filter(is_there).count();
    assert!(moved > 10, "n3 has its share: {moved}");

    c.children_start_slowly(false);
    c.settle();
    c.assert_converged();
    (missing, spare)
}

/// With `concurrent_moves` at 2, a node stops a further child only once a child that it stopped earlier serves
/// elsewhere. So the two old nodes have at most four children in transit.
#[test]
#[ignore = "long"]
fn cold_swap_limits_concurrent_moves() {
    let (missing, _) = growth(&Migration::cold_swap().without_handover(), 2);
    assert!((1..=4).contains(&missing), "{missing} children did not serve at one time");
    let (all, _) = growth(&Migration::cold_swap().without_handover(), 256);
    assert!(all > 10, "with a large budget all move at once: {all}");
}

/// The target node limits how many replacements it starts while the old copies still run.
#[test]
#[ignore = "long"]
fn hot_swap_limits_concurrent_moves() {
    let hot = Migration::hot_swap().without_handover();
    let (missing, spare) = growth(&hot, 2);
    assert_eq!(missing, 0);
    assert!((1..=8).contains(&spare), "{spare} children were there twice at one time");
    let (_, all) = growth(&hot, 256);
    assert!(all > spare, "a large budget allows more surplus copies: {all}");
}

/// A child that cannot start on its new node delays other moves only for a while.
#[test]
fn failing_moves_do_not_block_others() {
    let mut c = Cluster::unbooted(4, |hub: &mut HubConfig| {
        hub.concurrent_moves = 1;
        hub.stop_timeout = Duration::from_millis(500);
    });
    c.boot("n1");
    c.boot("n2");
    c.settle();

    c.start("n1", &(0..CHILDREN).map(|child| format!("c{child}")).collect::<Vec<_>>());
    c.starts_fail_on("n3", true);
    c.boot("n3");
    c.boot("n4");
    c.run_for_secs(20);

    let moved = c.placed().values().flatten().filter(|pid| pid.node.as_str() == "n4").count();
    assert!(moved > 10, "n4 has its share, although no child came up on n3: {moved}");

    // n3 pauses for up to 30 s between two tries.
    c.starts_fail_on("n3", false);
    c.run_for_secs(40);
    c.settle();
    c.assert_converged();
}
