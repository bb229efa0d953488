//! Planned work logs no warning, and a crash logs one. `PLANNED_ROUNDS` sets the number of rounds.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::process::Signal;

use crate::doctor::findings;
use crate::support::cluster::{add, meet, settled, start_counters};
use crate::support::process::Node;
use crate::support::{until, when};

const CHILDREN: usize = 60;

/// Starts a node as the manual does for production, with the default times.
fn start(disks: &Path, name: &str, more: &[&str]) -> Node {
    let data = disks.join(name);
    let flags = ["--partition", "majority:3", "--data-dir", data.to_str().unwrap()];
    let cookie = disks.join("cookie");
    Node::start(name, &[&flags[..], &["--cookie-file", cookie.to_str().unwrap()], more].concat())
}

fn await_readiness(nodes: &[Node]) {
    meet(&Vec::from_iter(nodes));
    for node in nodes {
        until(&format!("{} is ready", node.name), || when(node.get("/v1/ready").0 == 200, node.log()));
    }
}

/// The warnings and errors, except that of a stall, which a busy machine causes.
fn warnings(log: Vec<String>) -> Vec<String> {
    let is_warning = |line: &String| line.contains(" WARN ") || line.contains(" ERROR ");
    let lines = log.into_iter().filter(is_warning);
    lines.filter(|line| !line.contains("this node has stalled")).collect()
}

fn stop_without_warning(node: Node) {
    let name = node.name.clone();
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success(), "{name}: {log:#?}");
    assert_eq!(warnings(log.clone()), [""; 0], "{name}: {log:#?}");
}

fn roll(disks: &Path, nodes: &mut Vec<Node>) {
    for _ in 0..nodes.len() {
        let old = nodes.remove(0);
        let name = old.name.clone();
        let listen = old.listen.clone();
        stop_without_warning(old);

        nodes.push(start(disks, &name, &["--listen", &listen, "--join", &nodes[0].listen]));
        await_readiness(nodes);
    }
}

fn replace_oldest(disks: &Path, nodes: &mut Vec<Node>, new_name: &str) {
    nodes.push(start(disks, new_name, &["--join", &nodes[1].listen]));
    await_readiness(nodes);

    let old = nodes.remove(0);
    let name = format!("node={}", old.name);
    stop_without_warning(old);
    for node in nodes.iter() {
        node.logs(&["INFO", "a node has left the hub", &name, "nodes=3"]);
    }
}

#[test]
fn planned_rounds_log_no_warning_and_a_kill_logs_one() {
    let rounds = std::env::var("PLANNED_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let disks = dir.path();
    let cookie = disks.join("cookie");
    fs::write(&cookie, "9f3c1e7a5b2d48c6a0e1f7b3d5c9a2e4").unwrap();
    fs::set_permissions(cookie, Permissions::from_mode(0o600)).unwrap();

    let mut nodes = vec![start(disks, "n1", &[])];
    for name in ["n2", "n3"] {
        nodes.push(start(disks, name, &["--join", &nodes[0].listen]));
    }
    await_readiness(&nodes);

    start_counters(&nodes[0], "c", CHILDREN);
    let ids = Vec::from_iter(settled(&Vec::from_iter(&nodes), CHILDREN).into_keys());
    for round in 1..=rounds {
        for id in &ids {
            assert_eq!(add(&nodes[0], id, 1), round, "{id}");
        }

        if round % 2 == 1 {
            roll(disks, &mut nodes);
        } else {
            replace_oldest(disks, &mut nodes, &format!("new{round}"));
        }
    }

    // A name that has just left counts until the members have agreed to drop it.
    for node in &nodes {
        until("the quorum can spare a node", || {
            let quorum = node.get("/v1/hubs").1[0]["quorum"].clone();
            when(quorum["margin"] == 1 && quorum["needed"] == 2, quorum)
        });
    }

    let places = settled(&Vec::from_iter(&nodes), CHILDREN);
    let killed = nodes.remove(0);
    let name = killed.name.clone();
    let share = places.values().filter(|(at, _)| *at == name).count();
    assert_eq!(warnings(killed.log()), [""; 0]);
    killed.kill();

    settled(&Vec::from_iter(&nodes), CHILDREN);
    for node in &nodes {
        let fields = format!("node={name} nodes=2 children={share}");
        let loss = node.logs(&["WARN", "the hub has lost a node", "its children restart", &fields]);
        println!("{loss}");
        assert_eq!(warnings(node.log()), [loss]);
    }

    let (_, found) = findings(&["--admin", &nodes[0].admin]);
    assert_eq!(found["node_lost"]["message"], format!("the hub has lost {name}, which ran {share} children"));
}
