//! The stored disks of a quorum whose `clock_drift_ppm` was 200, and whose operator had ordered gossip.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{COUNT, follow};
use crate::support::cluster::{agreed, meet};
use crate::support::process::Node;
use crate::support::{until, when};

const DISKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/quorum-drift-200");

/// Starts a node on a copy of its stored disk.
fn start(dir: &Path, name: &str, join: &[&str]) -> Node {
    let data = dir.join(name);
    fs::create_dir(&data).unwrap();
    for file in fs::read_dir(Path::new(DISKS).join(name)).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), data.join(file.file_name())).unwrap();
    }

    let quorum = ["--partition=majority:3", "--set=stop_timeout=1s", "--set=recovery_grace=1s"];
    Node::start(name, &[&["--data-dir", data.to_str().unwrap()], &quorum[..], join].concat())
}

/// Waits until today's default is effective, all children run, and the only errors and warnings are `expected`.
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
fn a_cold_start_keeps_children_and_ordered_settings() {
    let dir = tempfile::tempdir().unwrap();
    let n1 = start(dir.path(), "n1", &[]);
    let [n2, n3] = ["n2", "n3"].map(|name| start(dir.path(), name, &["--join", &n1.listen]));
    let nodes = [&n1, &n2, &n3];
    for node in nodes {
        node.ready();
    }
    meet(&nodes);

    is_upgraded(&nodes, &["no_join", "settings_overridden"]);
    follow(&nodes, "synchronization", "gossip");
}
