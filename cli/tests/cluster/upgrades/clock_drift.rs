//! Upgrades under a quorum from protocol 6, whose default `clock_drift_ppm` is 200. The nodes keep their disks.

use std::collections::BTreeSet;
use std::path::Path;

use super::{COUNT, Release, USUAL, follow};
use crate::support::cluster::{agreed, meet, start_counters};
use crate::support::load::Load;
use crate::support::process::{Node, assert_prints};
use crate::support::{until, when};

const OLD: Release = Release::Protocol(6);

fn flags(dir: &Path, name: &str, join: &str) -> Vec<String> {
    let quorum = ["--partition=majority:3", "--set=stop_timeout=1s", "--set=recovery_grace=1s"];
    let mut flags = super::flags(dir, name, join);
    flags.retain(|flag| !join.is_empty() || !["--join", ""].contains(&flag.as_str()));
    flags.extend(quorum.map(str::to_owned));
    flags
}

fn start(release: Release, dir: &Path, name: &str, join: &str) -> Node {
    let flags = flags(dir, name, join);
    // Today's program may play the old one.
    let drift = matches!(release, Release::Protocol(_)).then_some("--set=clock_drift_ppm=200");
    release.start(name, &Vec::from_iter(flags.iter().map(String::as_str).chain(drift)))
}

fn start_all(release: Release, dir: &Path) -> [Node; 3] {
    let n1 = start(release, dir, "n1", "");
    let [n2, n3] = ["n2", "n3"].map(|name| start(release, dir, name, &n1.listen));
    let nodes = [n1, n2, n3];
    for node in &nodes {
        drop(node.ready());
    }
    meet(&nodes.each_ref());
    nodes
}

/// Waits until the new default is effective, all children run, and the only errors and warnings are `expected`.
fn is_upgraded(nodes: &[&Node], expected: &[&str]) {
    follow(nodes, "clock_drift_ppm", "1000");
    agreed(nodes, COUNT);
    until("the cluster is healthy", || {
        let (_, report) = nodes[0].get("/v1/findings");
        let grave = report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|finding| finding["level"] != "note");

        // Other tests may keep the machine busy.
        let checks = grave.map(|it| it["check"].as_str().unwrap()).filter(|it| *it != "overloaded");
        when(BTreeSet::from_iter(checks).iter().eq(expected), report.clone())
    });
}

#[test]
fn a_roll_under_load_ends_with_the_new_default() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_all(OLD, dir.path());
    let join = nodes.each_ref().map(|node| node.listen.as_str()).join(",");
    start_counters(&nodes[0], "c", COUNT);

    let load = Load::begin(&nodes.each_ref(), COUNT, Some(50));
    let nodes = nodes.map(|node| {
        let flags = flags(dir.path(), &node.name, &join);
        let node = node.restart(&Vec::from_iter(flags.iter().map(String::as_str)));
        node.ready();
        node
    });
    is_upgraded(&nodes.each_ref(), &[]);
    eprintln!("{}", load.check(&nodes.each_ref(), "the roll"));
}

#[test]
fn a_cold_start_keeps_children_and_ordered_settings() {
    let dir = tempfile::tempdir().unwrap();
    let old = start_all(OLD, dir.path());
    start_counters(&old[0], "c", COUNT);
    assert_prints(&old[0], &["settings", "--set", "synchronization=gossip", "--timeout", "60s"], "gossip");

    for node in &old {
        node.signal(rustix::process::Signal::TERM);
    }
    drop(old.map(Node::ended));

    let nodes = start_all(USUAL, dir.path());
    is_upgraded(&nodes.each_ref(), &["no_join", "settings_overridden"]);
    follow(&nodes.each_ref(), "synchronization", "gossip");
}

#[test]
fn an_upgraded_node_and_an_old_one_form_a_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let [n1, n2, n3] = start_all(OLD, dir.path());
    start_counters(&n1, "c", COUNT);
    drop((n2, n3));

    let n2 = start(USUAL, dir.path(), "n2", &n1.listen);
    n2.ready();
    agreed(&[&n1, &n2], COUNT);
}
