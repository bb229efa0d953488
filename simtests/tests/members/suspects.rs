//! A child whose start kills its node.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::__private::HubExt;
use process_hub_simtests::scenario::Cluster;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn with_children() -> Cluster {
    let mut cluster = Cluster::with_disks(3, true, |_| {});
    cluster.start("n1", &Vec::from_iter((0..12).map(|at| format!("c{at}"))));
    cluster.settle();
    cluster
}

/// Lets time pass, and crashes each node that begins to start `child`, up to `most` times. Returns the number of crashes.
fn crash_on_start(cluster: &mut Cluster, child: &str, span: Duration, most: usize, restarts: bool) -> usize {
    let end = cluster.now() + span;
    let mut crashes = 0;
    let mut down = BTreeSet::new();
    while cluster.now() < end && crashes < most {
        cluster.run_for(Duration::from_millis(1));
        for node in NODES {
            let id = child.parse().unwrap();
            if cluster.hub(node).is_some_and(|hub| hub.local_instance(&id).is_some()) {
                cluster.crash(node);
                crashes += 1;
                down.insert((cluster.now() + Duration::from_secs(1), node));
            }
        }

        if restarts && down.first().is_some_and(|(until, _)| *until <= cluster.now()) {
            cluster.boot(down.pop_first().unwrap().1);
        }
    }
    crashes
}

/// Declares a child whose starts take long, through a node that does not own it.
fn declare(cluster: &mut Cluster, child: &str) {
    cluster.children_start_slowly(true);
    let owner = cluster.hub("n1").unwrap().owner(&child.parse().unwrap()).unwrap().clone();
    cluster.declare(NODES.into_iter().find(|node| *node != owner.as_str()).unwrap(), &[child]);
}

#[test]
fn the_last_node_does_not_start_a_child_that_has_killed_two() {
    let mut cluster = with_children();
    declare(&mut cluster, "poison");
    assert_eq!(crash_on_start(&mut cluster, "poison", Duration::from_secs(30), 3, false), 2);

    let last = cluster.up().remove(0);
    let (suspect, losses) = cluster.hub(&last).unwrap().worst_suspect().unwrap();
    assert_eq!((suspect.as_str(), losses), ("poison", 2));
    assert_eq!(cluster.placed().len(), 12);
}

#[test]
fn nodes_that_restart_learn_of_the_suspect() {
    let mut cluster = with_children();
    declare(&mut cluster, "poison");
    let crashes = crash_on_start(&mut cluster, "poison", Duration::from_secs(60), usize::MAX, true);
    assert!((3..=5).contains(&crashes), "{crashes}");
}

#[test]
fn an_innocent_suspect_of_two_crashes_serves_within_seconds() {
    let mut cluster = with_children();
    declare(&mut cluster, "innocent");
    assert_eq!(crash_on_start(&mut cluster, "innocent", Duration::from_secs(30), 2, true), 2);
    for node in NODES {
        if cluster.hub(node).is_none() {
            cluster.boot(node);
        }
    }

    cluster.run_for_secs(6);
    cluster.assert_converged();
    assert_eq!(cluster.placed().len(), 13);
    assert!(NODES.iter().all(|node| cluster.hub(node).unwrap().worst_suspect().is_none()));
}

#[test]
fn a_node_that_is_cut_off_suspects_no_child() {
    for partition in ["divergence", "majority:3"] {
        let mut cluster = Cluster::with(3, |hub| hub.set("partition", partition).unwrap());
        cluster.start("n1", &Vec::from_iter((0..30).map(|at| format!("c{at}"))));
        cluster.settle();

        cluster.partition(&[&["n1", "n2"], &["n3"]]);
        for _ in 0..1_000 {
            cluster.run_for(Duration::from_millis(10));
            assert_eq!(cluster.hub("n3").unwrap().worst_suspect(), None, "{partition}");
        }
    }
}

#[test]
fn a_start_on_the_other_side_of_a_cut_makes_no_suspect() {
    let mut cluster = with_children();
    declare(&mut cluster, "innocent");
    let id = "innocent".parse().unwrap();
    let owner = cluster.hub("n1").unwrap().owner(&id).unwrap().clone();
    let others = Vec::from_iter(NODES.into_iter().filter(|node| *node != owner.as_str()));

    cluster.partition(&[&others, &[owner.as_str()]]);
    for _ in 0..1_000 {
        cluster.run_for(Duration::from_millis(10));
        assert_eq!(cluster.hub(others[0]).unwrap().worst_suspect(), None);
    }
}

#[test]
fn a_crash_during_a_lock_makes_no_suspect() {
    let mut cluster = Cluster::with(5, |hub| hub.set("partition", "majority:5").unwrap());
    cluster.start("n1", &Vec::from_iter((0..30).map(|at| format!("c{at}"))));
    cluster.settle();
    cluster.partition(&[&["n1", "n2"], &["n3", "n4", "n5"]]);
    cluster.run_for_secs(20);
    assert!(cluster.is_locked("n1"));

    cluster.crash("n2");
    cluster.run_for_secs(5);
    assert_eq!(cluster.hub("n1").unwrap().worst_suspect(), None);
}
