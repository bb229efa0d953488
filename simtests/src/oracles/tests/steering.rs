//! Tests of the oracles under operator actions, and for members without a direct link.

use process_hub_core::spec::Labels;
use process_hub_core::steering::NodeSteering;

use super::*;

/// Builds the operators' settings from one keyword per node: "cordoned", "draining" or "weighs nothing".
fn steering_from(nodes: &[&str]) -> Steering {
    let node = |(host, keyword): (HostId, &&str)| {
        let cordoned = *keyword == "cordoned";
        let draining = *keyword == "draining";
        let weight = u32::from(*keyword != "weighs nothing");
        (name(host), NodeSteering { weight, labels: Labels::default(), cordoned, draining })
    };

    Steering { paused: false, nodes: nodes.iter().enumerate().map(node).collect() }
}

/// Whether PLACED accepts a child that runs on `runs` and belongs to `owner`, given the steering keywords in `nodes`.
fn is_accepted(nodes: &[&str], runs: Option<HostId>, owner: HostId) -> bool {
    let mut bench = Bench::settled(nodes.len());
    let host = runs.unwrap_or(0);
    bench.ask_start(0, 1, 10, false);
    bench.run(host, 1, 10);

    let placed = row(10, &[pid(host, 1)]);
    for other in 0..nodes.len() {
        bench.show(other, Some(&placed), owner);
    }
    if runs.is_none() {
        bench.exit(host, 1, ExitReason::Error("lost".into()));
    }

    let census = |at: HostId| {
        let local: &[u64] = if runs == Some(at) { &[1] } else { &[] };
        let mut census = Census { steering: steering_from(nodes), ..census(&[(10, pid(host, 1))], owner, local) };
        if runs.is_none() {
            census.rows = vec![(child(), row(10, &[]), vec![name(owner)])];
        }
        census
    };

    let censuses: Vec<_> = (0..nodes.len()).map(census).collect();
    bench.converged(&censuses);
    !bench.fired().contains(&"PLACED")
}

#[test]
fn placed_child_must_use_eligible_node() {
    // The child runs on its owner, or elsewhere because the owner is cordoned.
    assert!(is_accepted(&["", "", ""], Some(0), 0));
    assert!(is_accepted(&["", "cordoned", ""], Some(0), 1));
    assert!(is_accepted(&["draining", "cordoned", "cordoned"], Some(0), 1), "no other node can take the child");
    assert!(!is_accepted(&["draining", "cordoned", ""], Some(0), 1), "the third could take it");

    // The child runs nowhere, because its owner is cordoned.
    assert!(is_accepted(&["cordoned", "cordoned", "cordoned"], None, 0));
    assert!(is_accepted(&["cordoned", "weighs nothing", "draining"], None, 0));
    assert!(!is_accepted(&["cordoned", "", "cordoned"], None, 0), "the second could take it");
}

#[test]
fn placed_pause_allows_any_node() {
    for (runs, content) in [(Some(1), true), (None, false)] {
        let mut bench = Bench::settled(2);
        bench.ask_start(0, 1, 10, false);
        bench.run(1, 1, 10);
        if runs.is_none() {
            bench.exit(1, 1, ExitReason::Error("lost".into()));
        }

        let placed = row(10, &runs.map(|host| pid(host, 1)).into_iter().collect::<Vec<_>>());
        let census = |at: HostId| {
            let steering = Steering { paused: true, ..steering_from(&["", ""]) };
            let local: &[u64] = if runs == Some(at) { &[1] } else { &[] };
            Census {
                steering,
                rows: vec![(child(), placed.clone(), vec![name(0)])],
                ..census(&[], 0, local)
            }
        };

        bench.converged(&[census(0), census(1)]);
        assert_eq!(!bench.fired().contains(&"PLACED"), content);
    }
}
