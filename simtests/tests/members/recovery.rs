//! Declared children are restored from disk.

use std::time::Duration;

use process_hub_core::request::Status;
use process_hub_simtests::scenario::Cluster;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn saved() -> Cluster {
    let mut c = Cluster::new(3);
    c.start("n1", &["a", "b", "c", "d", "e", "f"]);
    assert_eq!(c.stop("n2", &["f"]).status, Status::Ok);

    c.settle();
    for node in &NODES {
        c.save(node);
    }

    c
}

fn all_come_back(c: &mut Cluster) {
    for node in &NODES {
        c.crash(node);
    }
    for node in &NODES {
        c.boot(node);
    }
    c.settle();
}

/// After all nodes crash and restart, each declared child runs again, once.
#[test]
fn a_whole_cluster_comes_back_with_its_children() {
    let mut c = saved();
    all_come_back(&mut c);
    for node in NODES {
        assert_eq!(c.declared(node), 5, "{node}");
        assert!(c.lookup(node, "f").is_none());
    }

    c.assert_converged();
    // A restored child can be stopped like any other, and stays stopped.
    assert_eq!(c.stop("n3", &["a"]).status, Status::Ok);

    c.crash("n1");
    c.boot("n1");
    c.settle();
    assert!(c.lookup("n1", "a").is_none());
    c.assert_converged();
}

/// The children are restored even if only one node still has its disk.
#[test]
fn one_disk_brings_all_of_it_back() {
    let mut c = saved();
    c.wipe("n1");
    c.wipe("n3");
    all_come_back(&mut c);
    assert_eq!(c.declared("n1"), 5);
    c.assert_converged();
}

/// An outdated disk does not restore children that were stopped since it was written.
#[test]
fn old_disk_restores_no_stopped_child() {
    let mut c = saved();
    c.crash("n3");
    c.run_for_secs(5);
    assert_eq!(c.stop("n1", &["a", "b"]).status, Status::Ok);

    c.start("n2", &["g"]);
    c.boot("n3");
    c.settle();
    assert_eq!(c.declared("n3"), 4);
    assert!(c.lookup("n3", "a").is_none() && c.lookup("n3", "g").is_some());

    c.assert_converged();
    // A stopped child also stays stopped if all nodes restart and only one disk, n2's, records the stop.
    c.stop("n1", &["c"]);
    c.save("n2");
    all_come_back(&mut c);
    assert!(NODES.iter().all(|node| c.declared(node) == 3 && c.lookup(node, "c").is_none()));
    c.assert_converged();
}

/// An old disk restores no stopped child, even if the registries have compacted the incarnation that wrote it (dropped
/// its details), and the node's clock was set back.
#[test]
fn disk_of_compacted_incarnation_is_harmless() {
    let mut c = Cluster::with(3, |hub| hub.past_lives = 0);
    c.start("n3", &["a", "b"]);
    c.settle();
    c.save("n3");

    for at in 0..4 {
        c.crash("n3");
        c.boot("n3");
        c.run_for_secs(8);
        c.start("n3", &[format!("x{at}")]);
        assert_eq!(c.stop("n1", &[format!("x{at}")]).status, Status::Ok);
    }
    assert_eq!(c.stop("n1", &["a"]).status, Status::Ok);

    c.run_for_secs(16);
    c.crash("n3");
    c.boot_with_older_clock("n3");
    c.settle();
    assert!(NODES.iter().all(|node| c.declared(node) == 1 && c.lookup(node, "a").is_none()));
    c.assert_converged();
}

/// The first node to restart waits `recovery_grace` for the others, and only then starts all children itself.
#[test]
fn a_lone_node_waits_for_the_others() {
    let mut c = saved();
    for node in &NODES {
        c.crash(node);
    }

    c.boot("n1");
    c.run_for_secs(8);
    assert_eq!((c.declared("n1"), c.placed().len()), (5, 0), "it is within the grace");

    c.run_for_secs(3);
    assert_eq!(c.placed().len(), 5, "the grace has expired");

    c.boot("n2");
    c.boot("n3");
    c.settle();
    c.assert_converged();
}

/// A restarted node does not wait out `recovery_grace` if it finds a running member.
#[test]
fn running_member_ends_the_recovery_grace() {
    let mut c = saved();
    c.crash("n3");
    c.run_for_secs(3);
    c.boot("n3");
    assert!(c.settle() < Duration::from_secs(3));
    c.assert_converged();
}
