//! Tests that a hub locks (stops serving) when it loses its quorum, and serves again when enough nodes return.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, add, agreed, call, cluster_with, meet, sees, settled, start_counters};
use crate::support::http::refused;
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::{until, when};

/// Short quorum timeouts that keep the tests fast. The lease has its default, so that a busy node renews it in time.
const QUICK: [&str; 4] = ["--set", "stop_timeout=500ms", "--set", "pause_bound=500ms"];
const STALE: &str = "stale: hub demo is locked on this node, and what it knows may be out of date";

fn quorum_flags(partition: &str) -> Vec<&str> {
    [&["--partition", partition], &QUICK[..]].concat()
}

fn hub(node: &Node) -> Value {
    node.get("/v1/hubs").1[0].clone()
}

fn is_locked(node: &Node) {
    until(&format!("{} is locked", node.name), || {
        let hub = hub(node);
        when(hub["locked"] == json!(true), hub)
    });
}

fn serves(node: &Node) {
    until(&format!("{} serves", node.name), || {
        let hub = hub(node);
        when(hub.get("locked").is_none(), hub)
    });
}

/// Asserts that `node` is locked for lack of a quorum: it runs no children, rejects changes and calls with a hint, and
/// reports the `count` children in its registry as stale.
fn assert_locked(node: &Node, count: usize) {
    is_locked(node);
    until("it runs nothing", || {
        let hub = hub(node);
        when(hub["running"] == json!({}), hub)
    });
    let child = format!("{CHILDREN}/c1");
    refused(&node.post(CHILDREN, &json!({"children": [{"id": "new", "kind": "counter"}]})), 503, "locked");
    refused(&node.delete(CHILDREN, &json!({"ids": ["c1"]})), 503, "locked");
    refused(&node.delete(&child, &Value::Null), 503, "locked");
    refused(&call(node, "c1", &json!({"get": null})), 503, "locked");
    refused(&node.post(&format!("{child}/migrate"), &json!({ "to": node.name })), 503, "locked");
    refused(&node.post("/v1/hubs/demo/drain", &json!({})), 503, "locked");
    let (status, printed) = client(node, &["start", "new", "--kind", "counter"]);
    assert!(status == 1 && printed.contains("is locked: it needs 2 nodes for its quorum"), "{printed}");

    let (status, row) = node.get(&child);
    assert_eq!((status, &row["stale"], &row["placements"]), (200, &json!(true), &json!([])), "{row}");
    let (_, rows) = node.get("/v1/hubs/demo/registry");
    let rows = rows.as_object().unwrap();
    assert!(rows.len() == count && rows.values().all(|row| row["stale"] == json!(true)), "{rows:?}");
    for command in [&["get", "c1"][..], &["ls"], &["ls", "--tag", "none"]] {
        assert_prints(node, command, STALE);
    }
}

/// Asserts that `nodes` serve all `count` children and mark no response as stale.
fn serves_all(nodes: &[&Node], count: usize) {
    for node in nodes {
        serves(node);
    }

    let places = agreed(nodes, count);
    for (id, node) in places.keys().zip(nodes.iter().cycle()) {
        let answer = until(&format!("{id} answers {}", node.name), || {
            let answer = call(node, id, &json!({"get": null}));
            when(answer.0 == 200, answer)
        });
        assert_eq!(answer.1, json!({"value": 0}), "{id} restarted");
    }

    for node in nodes {
        let (_, row) = node.get(&format!("{CHILDREN}/c1"));
        assert!(row.get("stale").is_none(), "{row}");
        let (_, printed) = client(node, &["ls"]);
        assert!(!printed.contains("stale"), "{printed}");
    }
}

/// Waits until `node` has had a quorum. Before its first quorum, a node without `startup-confirm` keeps serving when it
/// loses its peers. To detect the quorum, this starts children until one runs on `node` with a fencing token issued
/// under a quorum. Returns the number of children started.
fn wait_for_first_quorum(node: &Node) -> usize {
    let mut started = 0;
    until(&format!("{} has had its quorum", node.name), || {
        let round: Vec<String> = (started..started + 6).map(|n| format!("p{n}")).collect();
        let children: Vec<Value> = round.iter().map(|id| json!({"id": id, "kind": "counter"})).collect();
        let (status, result) = node.post(CHILDREN, &json!({ "children": children }));
        if status != 200 {
            return Err(result);
        }

        started += round.len();
        let (_, rows) = node.get("/v1/hubs/demo/registry");
        let tokens = round
            .iter()
            .map(|id| &rows[id]["placements"][0])
            .filter(|place| place["node"] == node.name);

        // A fencing token is printed as LINEAGE.COUNTER.NODE.BOOT. The upper 32 bits of COUNTER hold a number that the
        // quorum agrees on (its ballot), which is zero before the first quorum.
        let counter = |place: &Value| place["token"].as_str()?.split('.').nth(1)?.parse::<u64>().ok();
        let counters: Vec<u64> = tokens.filter_map(counter).collect();
        when(counters.iter().any(|counter| counter >> 32 > 0), json!(counters))
    });

    started
}

#[test]
fn static_quorum_locks_the_last_node() {
    let flags = quorum_flags("static:2:startup_confirm=false");
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &flags);
    start_counters(&n1, "c", 30);

    let count = 30 + wait_for_first_quorum(&n1);
    for id in agreed(&[&n1, &n2, &n3], count).keys() {
        add(&n1, id, 7);
    }

    n2.kill();
    n3.kill();
    assert_locked(&n1, count);

    let n2 = Node::start("n2", &[&flags[..], &["--join", &n1.listen]].concat());
    meet(&[&n1, &n2]);
    serves_all(&[&n1, &n2], count);
}

/// A node that has seen enough members for a quorum and then loses them must lock (stop serving), even if they had not
/// yet granted it a lease. This is scenario I11 in `simtests/CONFORMANCE.md`.
#[test]
fn quorum_lost_before_first_lease_locks() {
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &quorum_flags("static:2:startup_confirm=false"));
    n2.kill();
    n3.kill();
    is_locked(&n1);
}

#[test]
fn startup_nodes_lock_a_new_hub() {
    let n1 = Node::start("n1", &["--startup-nodes", "2"]);
    eventually_prints(&n1, &["hubs"], "locked because it needs 2 nodes to begin (`startup_nodes`) and reaches 1");
    let findings = client(&n1, &["doctor"]).1;
    assert!(findings.contains("error locked") && findings.contains("a lower `startup_nodes`"), "{findings}");

    let n2 = Node::start("n2", &["--startup-nodes", "2", "--join", &n1.listen]);
    meet(&[&n1, &n2]);
    [&n1, &n2].into_iter().for_each(serves);
    n2.kill();
    sees(&n1, &["n1"]);
    start_counters(&n1, "c", 10);
}

#[test]
fn startup_confirm_locks_until_first_quorum() {
    let flags = [&quorum_flags("static:2:startup-confirm")[..], &["--set", "first_start=true"]].concat();
    let n1 = Node::start("n1", &flags);
    is_locked(&n1);
    refused(&n1.post(CHILDREN, &json!({"children": [{"id": "c0", "kind": "counter"}]})), 503, "locked");
    assert_prints(&n1, &["ls"], "no children in hub demo");
    assert_prints(&n1, &["ls"], STALE);

    let unknown = n1.get(&format!("{CHILDREN}/c0"));
    refused(&unknown, 404, "unknown_child");
    assert!(unknown.1["error"]["hint"].as_str().unwrap().contains("locked"), "{}", unknown.1);

    let n2 = Node::start("n2", &[&flags[..], &["--join", &n1.listen]].concat());
    meet(&[&n1, &n2]);
    [&n1, &n2].into_iter().for_each(serves);
    start_counters(&n1, "c", 10);
    agreed(&[&n1, &n2], 10);
    assert_prints(&n2, &["leave-hub", "--force"], "n2 has left hub demo");

    n2.signal(Signal::TERM);
    let (status, log) = n2.ended();
    assert!(status.success(), "{status}: {log:#?}");

    sees(&n1, &["n1"]);
    assert_locked(&n1, 10);
}

/// With a dynamic quorum of 60 %, two of three nodes serve and a single one locks. This is scenario I12 in
/// `simtests/CONFORMANCE.md`.
#[test]
fn dynamic_quorum_needs_two_of_three() {
    let flags = quorum_flags("dynamic:60:threshold_time=5m");
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &flags);
    start_counters(&n2, "c", 30);
    agreed(&[&n1, &n2, &n3], 30);
    n3.kill();
    meet(&[&n1, &n2]);
    serves_all(&[&n1, &n2], 30);
    n2.kill();
    assert_locked(&n1, 30);

    let n2 = Node::start("n2", &[&flags[..], &["--join", &n1.listen]].concat());
    meet(&[&n1, &n2]);
    serves_all(&[&n1, &n2], 30);
}

#[test]
fn explain_names_the_lease_of_a_lost_node() {
    // The takeover outlasts the test.
    let flags = ["--partition", "majority:3", "--set", "first_start=true", "--set", "stop_timeout=10m"];
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &flags);
    [&n1, &n2, &n3].into_iter().for_each(serves);
    start_counters(&n1, "c", 30);

    let (id, _) = settled(&[&n1, &n2, &n3], 30)
        .into_iter()
        .find(|(_, place)| place.0 == "n3")
        .unwrap();
    n3.kill();
    eventually_prints(&n1, &["explain", &id], "after the loss of a node that takes 604 s, until its lease");
}
