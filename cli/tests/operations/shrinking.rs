//! Tests a shrinking cluster: forgetting nodes, the number of nodes that a quorum can still lose, leaves that would
//! break the quorum, and the reported causes of a locked hub.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::{
    LONG_SUSPICION, add, agreed, call, cluster, cluster_with, meet, start_counters, with_state,
};
use crate::support::http::{self, refused};
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::{until, when};

const MAJORITY: [&str; 10] = [
    "--partition",
    "majority:3",
    "--migration",
    "hot",
    "--leave-delay",
    "0",
    "--set",
    "stop_timeout=1s",
    "--set",
    "pause_bound=500ms",
];
const CHILDREN: usize = 12;

/// Starts three nodes with a majority quorum, and counters that each hold 7.
fn majority(args: &[&str]) -> [Node; 3] {
    let nodes = cluster_with(["n1", "n2", "n3"], &[&MAJORITY[..], &["--set", "first_start=true"], args].concat());
    for node in nodes.iter() {
        drop(until("it is ready", || when(node.get("/v1/ready").0 == 200, hub(node))));
    }

    start_counters(&nodes[2], "c", CHILDREN);
    for id in agreed(&nodes.each_ref(), CHILDREN).keys() {
        add(&nodes[2], id, 7);
    }

    nodes
}

fn assert_states_kept(node: &Node) {
    for at in 0..CHILDREN {
        assert_eq!(add(node, &format!("c{at}"), 0), 7, "c{at}");
    }
}

fn hub(node: &Node) -> Value {
    node.get("/v1/hubs").1[0].clone()
}

fn metrics(node: &Node) -> String {
    http::text(&format!("{}/metrics", node.admin))
}

fn metric(node: &Node, name: &str, label: &str) -> String {
    let text = metrics(node);
    let line = text
        .lines()
        .find(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
    line.and_then(|line| line.rsplit(' ').next()).unwrap_or("none").to_owned()
}

fn has_line(log: &[String], parts: &[&str]) -> bool {
    log.iter().any(|line| parts.iter().all(|part| line.contains(part)))
}

fn waits_to_leave(node: &Node) -> bool {
    node.get("/v1/ready").1["error"]["code"] == "needed_for_quorum"
}

fn leaves(node: Node) {
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success(), "{status}: {log:#?}");
}

#[test]
fn forgotten_node_leaves_members_metrics_and_dialling() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 30);
    agreed(&[&n1, &n2, &n3], 30);
    assert!(metrics(&n1).contains("on=\"n3\"") && metrics(&n2).contains("on=\"n3\""));
    let addr = n3.listen.clone();
    n3.kill();
    meet(&[&n1, &n2]);
    let port = TcpListener::bind(addr).unwrap();
    port.set_nonblocking(true).unwrap();
    until("n3 is dialled", || port.accept());

    assert_prints(&n1, &["forget", "n3"], "n3 is forgotten");
    for node in [&n1, &n2] {
        until("n3 is not listed", || when(with_state(node, "down").is_empty(), node.name.clone()));
        until("n3 has no series", || when(!metrics(node).contains("\"n3\""), metrics(node)));
        assert_eq!(metric(node, "process_hub_members", "state=\"down\""), "0");
    }
    // Nodes redial at least every two seconds, so four seconds without a connection show that they have stopped
    // dialling n3.
    let mut dialled = Instant::now();
    until("n3 is not dialled", || {
        dialled = if port.accept().is_ok() { Instant::now() } else { dialled };
        when(dialled.elapsed() > Duration::from_secs(4), ())
    });

    let n3 = Node::start("n3", &["--join", &n1.listen]);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 30);
}

#[test]
fn margin_is_shown_before_it_is_used_up() {
    let [n1, n2, n3] = majority(&[]);
    eventually_prints(&n1, &["hubs"], "quorum: 2 needed, 3 counting, 1 more may fail");
    assert_prints(&n1, &["plan", "leave", "n2"], "if n2 went, 0 more could fail");
    assert_eq!(metric(&n1, "process_hub_quorum_margin", ""), "1");
    leaves(n3);
    meet(&[&n1, &n2]);
    eventually_prints(&n1, &["hubs"], "quorum: 2 needed, 2 counting, 0 more may fail; absent: n3");
    assert_prints(&n1, &["plan", "leave", "n2"], "if n2 went, the hub would have no quorum");
    assert_eq!(metric(&n1, "process_hub_quorum_margin", ""), "0");
    assert_eq!(metric(&n1, "process_hub_quorum_absent_nodes", ""), "1");

    refused(&n2.post("/v1/hubs/demo/leave?timeout_ms=600", &json!({})), 409, "needed_for_quorum");
    assert_states_kept(&n2);
    assert_prints(&n2, &["leave-hub", "--force"], "n2 has left hub demo");
    n2.logs(&["WARN", "this leave ends a quorum"]);
}

#[test]
fn leaver_stops_counting_once_the_cluster_has_grown() {
    let [n1, n2, n3] = majority(&[]);
    leaves(n3);
    meet(&[&n1, &n2]);
    eventually_prints(&n1, &["hubs"], "absent: n3");

    let n4 = Node::start("n4", &[&MAJORITY[..], &["--join", &n1.listen]].concat());
    for node in [&n1, &n2, &n4] {
        until("three nodes count", || {
            let quorum = hub(node)["quorum"].clone();
            when(quorum["margin"] == 1 && quorum["needed"] == 2 && quorum["absent"] == json!([]), quorum)
        });
    }

    leaves(n1);
    assert_states_kept(&n4);
}

#[test]
fn second_eviction_waits_for_the_first_node() {
    let [n1, n2, n3] = majority(&["--leave-timeout", "600"]);
    leaves(n1);
    n2.signal(Signal::TERM);
    n2.logs(&["WARN", "waits to leave", "needs 2 nodes", "absent: n1"]);
    refused(&n2.get("/v1/ready"), 503, "needed_for_quorum");
    assert_states_kept(&n2);

    let n1 = Node::start("n1", &[&MAJORITY[..], &["--join", &n3.listen]].concat());
    let (status, log) = n2.ended();
    assert!(status.success(), "{status}: {log:#?}");
    agreed(&[&n1, &n3], CHILDREN);
    assert_states_kept(&n3);
}

#[test]
fn one_of_two_simultaneous_evictions_waits_until_forced() {
    let [mut n1, mut n2, n3] = majority(&["--leave-timeout", "600"]);
    n1.signal(Signal::TERM);
    n2.signal(Signal::TERM);
    until("one has left", || when(!n1.runs() || !n2.runs(), ()));
    let (gone, waiting) = if n1.runs() { (n2, n1) } else { (n1, n2) };
    assert!(gone.ended().0.success());
    until("the other waits", || when(waits_to_leave(&waiting), ()));
    agreed(&[&waiting, &n3], CHILDREN);
    assert_states_kept(&n3);

    waiting.signal_again();
    let (status, log) = waiting.ended();
    assert_eq!(status.code(), Some(1), "{log:#?}");
    assert!(has_line(&log, &["ERROR", "ended a quorum", "children=0"]), "{log:#?}");
}

#[test]
fn deadline_forces_a_leave_that_ends_the_quorum() {
    let [n1, n2, n3] = majority(&["--leave-timeout", "18"]);
    leaves(n1);
    n2.signal(Signal::TERM);
    let (status, log) = n2.ended();
    assert_eq!(status.code(), Some(1), "{log:#?}");
    assert!(has_line(&log, &["WARN", "the leave is forced", "--leave-timeout"]), "{log:#?}");
    assert!(has_line(&log, &["ERROR", "ended a quorum", "children=0"]), "{log:#?}");

    n3.logs(&["the hub is locked", "reaches 1 (absent: n1, n2)", "`forget`"]);
    assert_prints(&n3, &["hubs"], "remedy: start or reconnect n1, n2");
    for answer in [n3.get("/v1/ready"), call(&n3, "c1", &json!({"get": null}))] {
        refused(&answer, 503, "locked");
        assert!(answer.1["error"]["hint"].as_str().unwrap().contains("reconnect n1, n2"), "{}", answer.1);
    }
    // The quorum is already lost, so n3 has no reason to delay its leave.
    leaves(n3);
}

/// Nodes that are stopped together must not delay their leaves for each other. If they did, they would take 400 s, far
/// beyond the timeout of `Node::ended`.
#[test]
fn all_nodes_stop_together() {
    let nodes = majority(&["--leave-timeout", "600"]);
    for node in nodes.iter() {
        node.signal(Signal::TERM);
    }

    for node in nodes {
        let (status, log) = node.ended();
        assert!(status.success(), "{status}: {log:#?}");
    }
}

#[test]
fn deadline_stops_children_that_no_node_takes() {
    let [n1, n2] = cluster_with(["n1", "n2"], &["--leave-timeout", "12", "--migration", "cold:handover=false"]);
    start_counters(&n1, "c", CHILDREN);
    assert_prints(&n2, &["drain"], "none runs there any more");

    agreed(&[&n1], CHILDREN);
    n1.signal(Signal::TERM);

    let (status, log) = n1.ended();
    assert_eq!(status.code(), Some(1), "{log:#?}");
    assert!(has_line(&log, &["not leaving", "n2 drains"]), "{log:#?}");
    // This log line counts only children that the node asked to stop, so the full count shows that it asked all of
    // them.
    assert!(has_line(&log, &["ended with this node for good", &format!("children={CHILDREN}")]), "{log:#?}");
}

#[test]
fn expired_lease_is_not_called_a_lack_of_nodes() {
    let [n1, n2, n3] = majority(&LONG_SUSPICION);
    n2.signal(Signal::STOP);
    n3.signal(Signal::STOP);
    n1.logs(&["the hub is locked", "it has 3 nodes and needs 2, but this node has no lease"]);
    assert_eq!(hub(&n1)["lock"]["cause"], "no_lease");
    let (status, printed) = client(&n1, &["start", "new", "--kind", "counter"]);
    assert!(status == 1 && printed.contains("stalls and network cuts"), "{printed}");
}

#[test]
fn lock_names_the_nodes_that_wait_after_a_restart() {
    let [n1, n2, n3] = majority(&[]);
    n2.kill();
    n3.kill();
    let _n2 = Node::start("n2", &[&MAJORITY[..], &["--join", &n1.listen]].concat());
    until("n2 waits", || when(hub(&n1)["lock"]["cause"] == "restarting", hub(&n1)));
    n1.logs(&["still locked", "do not count yet: n2 (absent: n3)", "start n3", "reset-cluster-size"]);
}
