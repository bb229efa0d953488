//! Tests rolling restarts without data directories. Each node restarts as soon as the previous one is ready, and no
//! child may be lost.

use rustix::process::Signal;

use crate::support::cluster::{add, agreed, cluster_with, settled, start_counters};
use crate::support::process::Node;
use crate::support::{until, when};

const HOT_SWAP: [&str; 2] = ["--migration", "hot"];

/// The `--join` addresses with which the first node restarts.
#[derive(Clone, Copy, PartialEq)]
enum First {
    /// No addresses: the other nodes reconnect to it.
    Alone,
    /// The addresses of all nodes.
    Joins,
}

/// Restarts all `nodes` in turn.
fn roll<const N: usize>(nodes: [Node; N], first: First, args: &[&str]) -> [Node; N] {
    let addrs = nodes.each_ref().map(|node| node.listen.clone());
    nodes.map(|node| {
        let joins: Vec<&str> = match (node.listen == addrs[0], first) {
            (true, First::Alone) => Vec::new(),
            (true, First::Joins) => addrs.iter().flat_map(|addr| ["--join", addr.as_str()]).collect(),
            (false, _) => vec!["--join", &addrs[0]],
        };
        let node = node.restart(&[args, &joins].concat());
        let ready = node.ready();
        assert!(!ready.contains("locked"), "{ready}");

        node
    })
}

/// Asserts that counters keep their values over two rolling restarts.
fn nothing_is_lost<const N: usize>(names: [&str; N], first: First) {
    let nodes = cluster_with(names, &HOT_SWAP);
    start_counters(&nodes[0], "c", 50);

    let ids = |n: usize| format!("c{n}");
    for n in 0..50 {
        assert_eq!(add(&nodes[0], &ids(n), 5), 5);
    }

    let mut nodes = nodes;
    for round in 1..=2 {
        nodes = roll(nodes, first, &HOT_SWAP);
        agreed(&nodes.each_ref(), 50);
        for n in 0..50 {
            assert_eq!(add(&nodes[n % N], &ids(n), 1), 5 + round, "{}", ids(n));
        }
    }
}

#[test]
#[ignore = "long"]
fn two_nodes_roll_joining_the_first() {
    nothing_is_lost(["n1", "n2"], First::Alone);
}

#[test]
fn two_nodes_roll_joining_each_other() {
    nothing_is_lost(["n1", "n2"], First::Joins);
}

#[test]
#[ignore = "long"]
fn three_nodes_roll_joining_the_first() {
    nothing_is_lost(["n1", "n2", "n3"], First::Alone);
}

#[test]
#[ignore = "long"]
fn three_nodes_roll_with_first_joining_all() {
    nothing_is_lost(["n1", "n2", "n3"], First::Joins);
}

#[test]
#[ignore = "long"]
fn four_nodes_roll_joining_the_first() {
    nothing_is_lost(["n1", "n2", "n3", "n4"], First::Alone);
}

#[test]
#[ignore = "long"]
fn five_nodes_roll_with_first_joining_all() {
    nothing_is_lost(["n1", "n2", "n3", "n4", "n5"], First::Joins);
}

#[test]
fn a_join_and_a_stop_without_any_flag_reset_no_counter() {
    let [n1] = cluster_with(["n1"], &[]);
    start_counters(&n1, "c", 30);
    let all_count_to = |node: &Node, value: i64| {
        for n in 0..30 {
            assert_eq!(add(node, &format!("c{n}"), 1), value, "c{n}");
        }
    };
    all_count_to(&n1, 1);

    let n2 = Node::start("n2", &["--join", &n1.listen]);
    n2.ready();
    let hosts = Vec::from_iter(settled(&[&n1, &n2], 30).into_values().map(|(host, _)| host));
    assert!(["n1", "n2"].iter().all(|name| hosts.iter().any(|host| host == name)), "{hosts:?}");
    all_count_to(&n2, 2);

    n1.signal(Signal::TERM);
    let (status, log) = n1.ended();
    assert!(status.success(), "{log:#?}");
    all_count_to(&n2, 3);
}

/// Without handover, moved children lose their state. Each must still run exactly once.
#[test]
fn children_that_move_without_their_state_all_run() {
    let flags = ["--migration", "cold:handover=false"];
    let nodes = cluster_with(["n1", "n2"], &flags);
    start_counters(&nodes[0], "c", 50);
    let nodes = roll(nodes, First::Alone, &flags);
    agreed(&nodes.each_ref(), 50);
}

/// The first node restarts without `--join`, and with the manifest (the `--children` file) that both nodes use. It must
/// not restart the children that already run on the other node.
#[test]
fn shared_manifest_restarts_no_running_child() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("children.toml");
    std::fs::write(&file, "[[child]]\nid = \"m{n}\"\ncount = 40\nkind = \"counter\"\n").unwrap();

    let flags = [&HOT_SWAP[..], &["--children", file.to_str().unwrap()]].concat();
    let [n1, n2] = cluster_with(["n1", "n2"], &flags);
    agreed(&[&n1, &n2], 40);

    let ids: Vec<String> = (1..=40).map(|n| format!("m{n}")).collect();
    for id in &ids {
        assert_eq!(add(&n1, id, 7), 7);
    }

    let n1 = n1.restart(&flags);
    until("n1 has dealt with its manifest", || {
        let log = n1.log();
        when(log.iter().any(|line| line.contains("manifest's children were started")), log)
    });
    agreed(&[&n1, &n2], 40);

    for id in &ids {
        assert_eq!(add(&n2, id, 1), 8, "{id} was restarted");
    }
}
