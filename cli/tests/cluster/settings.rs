//! Tests changing settings node by node: no child is lost, and nodes report incompatible settings.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::{add, agreed, cluster, cluster_with, meet, settled, start_counters, with_state};
use crate::support::process::{Node, client, eventually_prints};
use crate::support::{until, when};

/// Limits a node to protocol version 2, in which it cannot adopt other nodes' settings.
const FIXED: [&str; 2] = ["--max-protocol", "2"];

/// Stops `node` gracefully, then restarts it at the same address with `args`, joining `others`.
fn restart(node: Node, others: &[&Node], args: &[&str]) -> Node {
    let name = node.name.clone();
    let listen = node.listen.clone();
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success(), "{log:#?}");

    let joins = others.iter().flat_map(|other| ["--join", other.listen.as_str()]);
    let own: Vec<&str> = ["--listen", &listen].into_iter().chain(joins).collect();
    Node::start(&name, &[&own, args].concat())
}

fn children(node: &Node) -> Value {
    node.get("/v1/hubs").1[0]["children"].clone()
}

/// Waits for an error in a node's log with all of these words.
fn logs_error(node: &Node, words: &[&str]) {
    node.logs(&[&["ERROR"], words].concat());
}

#[test]
fn restart_limit_rollout_keeps_all_children() {
    let [mut n1, mut n2, mut n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 50);
    agreed(&[&n1, &n2, &n3], 50);

    let changed = ["--set", "max_restarts=50"];
    n1 = restart(n1, &[&n2, &n3], &changed);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 50);
    n2 = restart(n2, &[&n1, &n3], &changed);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 50);
    n3 = restart(n3, &[&n1, &n2], &changed);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 50);

    for node in [&n1, &n2, &n3] {
        let errors: Vec<_> = node.log().into_iter().filter(|line| line.contains("ERROR")).collect();
        assert_eq!(errors, Vec::<String>::new(), "{}", node.name);
    }
}

#[test]
fn settings_show_pending_and_apply_everywhere() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 20);
    let n1 = restart(n1, &[&n2, &n3], &["--migration", "hot"]);
    n1.ready();
    let before = settled(&[&n1, &n2, &n3], 20);
    until("n2 knows the wish", || {
        let (_, settings) = n2.get("/v1/hubs/demo/settings");
        when(settings["waiting"] == json!({"n1": {"migration": "hot"}}), settings)
    });
    eventually_prints(&n1, &["settings"], "hot by n1");
    eventually_prints(&n1, &["settings"], "this node's wish waits, because other settings are wished by n2, n3");

    for (change, status, words) in [
        ("partition", 2, "write it as migration=hot:handover"),
        ("max_restarts=5", 1, "restart the nodes with it"),
        ("partition=majority:7", 1, "start more nodes first"),
        ("partition=majority:3", 0, "changed on all nodes"),
    ] {
        let printed = client(&n2, &["settings", "--set", change]);
        assert!(printed.0 == status && printed.1.contains(words), "{printed:?}");
    }
    for node in [&n1, &n2, &n3] {
        let (_, settings) = node.get("/v1/hubs/demo/settings");
        assert_eq!(settings["effective"]["partition"], "majority:initial_cluster_size=3");
    }
    assert_eq!(agreed(&[&n1, &n2, &n3], 20), before);
}

#[test]
fn settings_mismatch_is_reported_without_loss() {
    let [mut n1, mut n2, mut n3] = cluster_with(["n1", "n2", "n3"], &["--leave-timeout", "600"]);
    start_counters(&n1, "c", 50);
    agreed(&[&n1, &n2, &n3], 50);
    let changed = [FIXED, ["--migration", "hot"]].concat();
    n1 = restart(n1, &[&n2, &n3], &changed);
    logs_error(&n1, &["migration is hot here and cold there", "n2"]);
    logs_error(&n2, &["migration is cold here and hot there", "n1"]);
    eventually_prints(
        &n1,
        &["members"],
        "n2 does not share hub demo with this node: migration is hot here and cold there",
    );
    eventually_prints(
        &n2,
        &["hubs"],
        "n1 has other settings and does not share it: migration is cold here and hot there",
    );
    eventually_prints(&n3, &["explain", "c7"], "n1 does not share the hub");
    let differs = json!([{"setting": "migration", "here": "cold", "there": "hot"}]);
    let (_, members) = n2.get("/v1/members");
    let row = members
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["name"] == "n1")
        .cloned()
        .unwrap();
    assert_eq!(row["other_settings"], json!({ "demo": differs }));
    assert_eq!(n2.get("/v1/hubs").1[0]["other_settings"], json!({ "n1": differs }));

    n2 = restart(n2, &[&n1, &n3], &changed);
    sees_up(&n3, 3);
    logs_error(&n3, &["do not share this hub", "n2"]);
    // n3 is the last node that has the children, so it refuses to leave.
    n3.signal(Signal::TERM);
    logs_error(&n3, &["not leaving", "50 children of hub `demo` would end", "a second signal"]);
    assert!(n3.runs());
    assert_eq!((children(&n3), add(&n3, "c7", 2)), (json!(50), 2));
    let (status, printed) = client(&n3, &["leave-hub"]);
    assert!(status == 1 && printed.contains("50 children") && printed.contains("--force"), "{printed}");

    // Roll back the change. n3 leaves as soon as a node with matching settings takes over its children.
    n1 = restart(n1, &[&n2, &n3], &[]);
    let (status, log) = n3.ended();
    assert!(status.success(), "{log:#?}");
    until("they are there", || when(children(&n1) == 50, children(&n1)));
    drop(n2);
}

fn sees_up(node: &Node, count: usize) {
    until(&format!("{} sees {count} nodes", node.name), || {
        let up = with_state(node, "up");
        when(up.len() == count, up)
    });
}

#[test]
fn forced_leave_reports_lost_children() {
    let n1 = Node::start("n1", &[]);
    start_counters(&n1, "c", 20);

    let n2 = Node::start("n2", &["--join", &n1.listen, "--weight", "0"]);
    meet(&[&n1, &n2]);
    n1.signal(Signal::TERM);
    logs_error(&n1, &["not leaving", "20 children", "n2 has weight 0"]);
    n1.signal_again();

    let (status, log) = n1.ended();
    assert_eq!(status.code(), Some(1), "{log:#?}");
    assert!(
        log.iter()
            .any(|line| line.contains("children have ended with this node for good")),
        "{log:#?}"
    );

    // n2 is now the last node of the cluster, and the last node never refuses to leave.
    n2.signal(Signal::TERM);
    assert!(n2.ended().0.success());
}

#[test]
fn saved_children_return_with_their_node() {
    let dir = tempfile::tempdir().unwrap();
    let disk = ["--data-dir", dir.path().to_str().unwrap()];
    let n1 = Node::start("n1", &disk);
    start_counters(&n1, "c", 20);

    let n2 = Node::start("n2", &[&FIXED[..], &["--join", &n1.listen, "--redundancy", "replication:2"]].concat());
    sees_up(&n1, 2);
    logs_error(&n1, &["redundancy is singularity here and replication:2 there"]);
    n1.signal(Signal::TERM);
    logs_error(&n1, &["not leaving", "20 children", "n2 has other settings"]);
    n1.signal_again();

    let (status, log) = n1.ended();
    assert!(status.success(), "{log:#?}");
    assert!(
        log.iter()
            .any(|line| line.contains("WARN") && line.contains("they come back with it")),
        "{log:#?}"
    );

    drop(n2);
    let n1 = Node::start("n1", &disk);
    until("they are back", || when(children(&n1) == 20, children(&n1)));
}

/// When a service manager stops all nodes, they must all exit, even a node that at first refused to leave.
#[test]
fn mismatched_nodes_can_all_leave() {
    let n1 = Node::start("n1", &[]);
    start_counters(&n1, "c", 5);

    let n2 = Node::start("n2", &[&FIXED[..], &["--join", &n1.listen, "--migration", "hot"]].concat());
    sees_up(&n1, 2);
    logs_error(&n1, &["do not share this hub"]);
    n1.signal(Signal::TERM);
    logs_error(&n1, &["not leaving"]);
    n2.signal(Signal::TERM);
    assert!(n2.ended().0.success());

    let (status, log) = n1.ended();
    assert!(status.success(), "{log:#?}");
}
