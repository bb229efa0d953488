//! Tests the commands and admin API routes with which an operator controls and explains where children run.

use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, add, agreed, cluster, cluster_with, meet, places, settled, start_counters};
use crate::support::http::refused;
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::{until, when};

const HUB: &str = "/v1/hubs/demo";

/// The number of children on `name`, as `node` sees it. Fails while any child is not placed exactly once.
fn count_on(node: &Node, name: &str) -> Result<usize, String> {
    Ok(places(node)?.values().filter(|(at, _)| at == name).count())
}

fn doctor_prints(node: &Node, words: &str) {
    until(&format!("doctor prints {words:?}"), || {
        let (_, printed) = client(node, &["doctor"]);
        when(printed.contains(words), printed)
    });
}

#[test]
fn migrated_child_stays_on_its_target() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", 10);

    let before = agreed(&[&n1, &n2], 10);
    let (id, _) = before.iter().find(|(_, (at, _))| at == "n1").unwrap();
    let (status, moved) = n1.post(&format!("{CHILDREN}/{id}/migrate"), &json!({"to": "n2"}));
    assert_eq!((status, &moved["status"], &moved["node"]), (200, &json!("ok"), &json!("n2")), "{moved}");

    let after = agreed(&[&n1, &n2], 10);
    assert_eq!((after[id].0.as_str(), json!(after[id].1)), ("n2", moved["pid"].clone()));
    assert!(before.iter().all(|(other, place)| other == id || after[other] == *place), "another one moved");
    assert_eq!(add(&n1, id, 2), 2);

    eventually_prints(&n2, &["explain", id], "it was given to n2 through n1");
    eventually_prints(&n2, &["explain", id], "it is where it belongs");
    assert_prints(&n2, &["migrate", id, "n1"], &format!("{id} runs on n1"));

    agreed(&[&n1, &n2], 10);
    let migrate = |id: &str, to: &str| n1.post(&format!("{CHILDREN}/{id}/migrate"), &json!({ "to": to }));
    refused(&migrate(id, "n1"), 409, "same_node");
    refused(&migrate(id, "n9"), 409, "not_a_member");
    refused(&migrate("nobody", "n2"), 404, "unknown_child");
    refused(&migrate(id, ""), 400, "bad_name");
    refused(&n1.post(&format!("{CHILDREN}/{id}/migrate"), &json!({})), 400, "malformed_request");
    refused(&n1.get(&format!("{CHILDREN}/nobody/explain")), 404, "unknown_child");
    assert_eq!(client(&n1, &["migrate", id, "n9"]).0, 1);
}

#[test]
fn drain_empties_and_undrain_refills() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 60);

    let before = agreed(&[&n1, &n2, &n3], 60);
    let on_n3 = before.values().filter(|(at, _)| at == "n3").count();
    let (_, plan) = client(&n1, &["plan", "leave", "n3", "--json"]);
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["total"], json!(on_n3), "{plan}");
    assert_prints(&n1, &["plan", "leave", "n3"], &format!("if n3 went, {on_n3} children would belong elsewhere"));
    assert_eq!(agreed(&[&n1, &n2, &n3], 60), before, "a plan changes nothing");
    assert_prints(&n3, &["drain"], "none runs there any more");

    let drained = agreed(&[&n1, &n2, &n3], 60);
    assert_eq!(drained.values().filter(|(at, _)| at == "n3").count(), 0);

    for planned in plan["moves"].as_array().unwrap() {
        let id = planned["id"].as_str().unwrap();
        assert_eq!(json!([drained[id].0]), planned["to"], "{id} went elsewhere than planned");
    }

    meet(&[&n1, &n2, &n3]);
    eventually_prints(&n1, &["hubs"], "nothing (draining)");
    refused(&n3.post(&format!("{HUB}/drain"), &json!({})), 409, "draining");
    assert_eq!(add(&n3, "c1", 1), 1, "it still takes requests");
    assert_prints(&n3, &["undrain"], "n3 gets children again");

    until("n3 has its share again", || {
        let own = count_on(&n1, "n3")?;
        when(own == on_n3, own).map_err(|own| format!("{own} of {on_n3}"))
    });
    assert_eq!(agreed(&[&n1, &n2, &n3], 60).keys().count(), 60);
}

#[test]
fn leaving_one_hub_keeps_the_other() {
    let both = ["--hub", "demo", "--hub", "other"];
    let n1 = Node::start("n1", &both);
    let n2 = Node::start("n2", &[&both[..], &["--join", &n1.listen]].concat());
    meet(&[&n1, &n2]);
    start_counters(&n1, "c", 30);
    agreed(&[&n1, &n2], 30);
    assert_prints(&n2, &["leave-hub", "--hub", "demo"], "n2 has left hub demo");

    let after = agreed(&[&n1], 30);
    assert!(after.values().all(|(at, _)| at == "n1"), "{after:?}");

    refused(&n2.get(&format!("{HUB}/registry")), 404, "unknown_hub");
    assert_eq!(n2.get("/v1/hubs/other/registry"), (200, json!({})));
    assert_eq!(client(&n2, &["leave-hub", "--hub", "demo"]).0, 1);
}

#[test]
fn a_node_is_drained_only_when_all_its_hubs_are_empty() {
    let [n1, n2] = cluster_with(["n1", "n2"], &["--hub", "demo", "--hub", "other"]);
    let children = Vec::from_iter((0..20).map(|n| json!({"id": format!("c{n}"), "kind": "counter"})));
    assert_eq!(n1.post("/v1/hubs/other/children", &json!({ "children": children })).0, 200);
    until("n1 runs children of the other hub", || {
        let (_, hubs) = n1.get("/v1/hubs");
        when(hubs[1]["running"]["n1"].is_u64() && hubs[1]["running"]["n2"].is_u64(), hubs)
    });

    let (status, printed) = client(&n1, &["drain", "n1"]);
    assert!(status == 1 && printed.contains("n1 is not drained: hub other still has"), "{printed}");
    assert!(!printed.contains("none runs there"), "{printed}");
    doctor_prints(&n2, "warning draining (hub demo; n1; reported by n1, n2): n1 is not drained yet: hub other");

    assert_prints(&n1, &["undrain", "n1"], "n1 gets children again");
    assert_prints(&n1, &["drain", "n1", "--hub", "demo"], "warning: n1 is not drained: hub other still has");
    assert_prints(&n1, &["drain", "n1", "--hub", "other"], "none runs there any more");
    doctor_prints(&n2, "n1 is drained");
}

#[test]
fn a_drain_names_the_child_that_stays() {
    let [n1, n2] = cluster(["n1", "n2"]);
    assert_prints(&n1, &["set-labels", "gpu"], "n1 has gpu");
    assert_prints(&n1, &["start", "picky", "--kind", "counter", "--requires", "gpu"], "n1");

    let reason = "picky stays, because no other node that takes children has its required labels (gpu)";
    let (status, printed) = client(&n1, &["drain", "n1", "--timeout", "200"]);
    assert!(status == 1 && printed.contains(reason), "{printed}");
    doctor_prints(&n2, reason);

    assert_prints(&n1, &["stop", "picky"], "picky stopped");
    let (status, printed) = client(&n1, &["stop", "picky"]);
    assert!(status == 1 && printed.contains("it was stopped already"), "{printed}");
    doctor_prints(&n2, "n1 is drained");
}

#[test]
fn doctor_names_a_node_that_is_down_before_its_reporters() {
    let [n1, _n2, n3] = cluster(["n1", "n2", "n3"]);
    n3.kill();
    doctor_prints(&n1, "error node_down (n3; reported by n1, n2): ");
}

#[test]
fn the_last_node_cannot_be_drained() {
    let n1 = Node::start("n1", &[]);
    start_counters(&n1, "c", 3);
    refused(&n1.post(&format!("{HUB}/drain"), &json!({})), 409, "no_target_nodes");
    let (status, printed) = client(&n1, &["drain"]);
    assert!(status == 1 && printed.contains("start or undrain one first"), "{printed}");
    agreed(&[&n1], 3);
}

#[test]
fn cordoned_node_gets_no_new_children() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "old", 20);
    let before = agreed(&[&n1, &n2], 20);
    assert_prints(&n2, &["cordon"], "n2 gets no new children");

    until("n1 has heard of it", || {
        let (_, steering) = n1.get(&format!("{HUB}/steering"));
        when(steering["nodes"]["n2"]["cordoned"] == json!(true), steering)
    });
    assert_prints(&n1, &["hubs"], "nothing new (cordoned)");

    start_counters(&n1, "new", 20);
    let after = agreed(&[&n1, &n2], 40);
    assert!(after.iter().all(|(id, (at, _))| id.starts_with("old") || at == "n1"), "{after:?}");
    assert!(before.iter().all(|(id, place)| after[id] == *place), "existing children stay");
    assert_prints(&n2, &["uncordon"], "n2 gets its share again");
}

#[test]
fn pause_defers_moves_until_resume() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", 60);
    let before = agreed(&[&n1, &n2], 60);
    assert_prints(&n1, &["pause"], "nothing is moved");

    until("n2 has heard of it", || {
        let (_, steering) = n2.get(&format!("{HUB}/steering"));
        when(steering["paused"] == json!(true), steering)
    });

    let n3 = Node::start("n3", &["--join", &n1.listen]);
    meet(&[&n1, &n2, &n3]);
    assert_eq!(agreed(&[&n1, &n2, &n3], 60), before);

    let waits = until("a child waits for the pause to end", || {
        let stuck = before.keys().find(|id| {
            let (_, why) = n1.get(&format!("{CHILDREN}/{id}/explain"));
            why["owners"] == json!(["n3"]) && why["obstacles"].to_string().contains("paused")
        });
        stuck.ok_or("nobody belongs to n3")
    });

    eventually_prints(&n1, &["explain", waits], "rebalancing is paused");
    assert_prints(&n1, &["hubs"], "paused: nothing is moved");
    assert_prints(&n2, &["resume"], "rebalancing resumes");

    until("n3 has its share", || {
        let own = count_on(&n1, "n3")?;
        when(own >= 8, own).map_err(|own| format!("{own} of 8"))
    });
    agreed(&[&n1, &n2, &n3], 60);
}

#[test]
fn move_budget_is_reported() {
    let node = Node::start("n1", &["--set", "concurrent_moves=7"]);
    let (status, steering) = node.get(&format!("{HUB}/steering"));
    assert_eq!((status, &steering["concurrent_moves"]), (200, &json!(7)), "{steering}");
    assert_prints(&node, &["hubs"], "at most 7 at a time move away from a node");
}

#[test]
fn dead_node_can_be_forgotten() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 30);
    agreed(&[&n1, &n2, &n3], 30);

    let forget = |name: &str| n1.post(&format!("{HUB}/forget"), &json!({ "node": name }));
    refused(&forget("n2"), 409, "still_here");
    refused(&forget("n1"), 409, "still_here");
    refused(&forget("n9"), 404, "unknown_name");
    refused(&forget(""), 400, "bad_name");
    refused(&n1.post(&format!("{HUB}/forget"), &json!({})), 400, "malformed_request");

    let (status, printed) = client(&n1, &["forget", "n2"]);
    assert!(status == 1 && printed.contains("stop it, and forget it when it is down"), "{printed}");

    n3.kill();
    meet(&[&n1, &n2]);
    assert_prints(&n1, &["forget", "n3"], "n3 is forgotten");

    refused(&forget("n3"), 404, "unknown_name");
    agreed(&[&n1, &n2], 30);

    // After a restart, the forgotten node joins like any other.
    let n3 = Node::start("n3", &["--join", &n1.listen]);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 30);
    refused(&forget("n3"), 409, "still_here");
}

#[test]
fn weights_and_labels_change_at_runtime() {
    let n1 = Node::start("n1", &["--label", "disk", "--weight", "2"]);
    let n2 = Node::start("n2", &["--join", &n1.listen]);
    meet(&[&n1, &n2]);
    let ssd = json!({"children": [{"id": "s", "kind": "counter", "requires": ["ssd"]}], "await": false});
    assert_eq!(n1.post(CHILDREN, &ssd).0, 200);

    eventually_prints(&n2, &["explain", "s"], "belongs to no node");
    eventually_prints(&n2, &["explain", "s"], "no eligible node is up and has its required labels");
    eventually_prints(&n2, &["explain", "s"], "it requires a node with these labels: ssd");
    assert_prints(&n2, &["set-labels", "ssd", "gpu"], "n2 has ssd gpu");

    until("s runs on n2", || {
        let (_, row) = n1.get(&format!("{CHILDREN}/s"));
        when(row["placements"][0]["node"] == json!("n2"), row)
    });
    assert_prints(&n1, &["get", "s"], "requires  ssd");
    assert_prints(&n1, &["start", "d", "--kind", "counter", "--requires", "disk"], "n1");

    let (_, steering) = n2.get(&format!("{HUB}/steering"));
    assert_eq!(
        steering["nodes"]["n1"],
        json!({"weight": 2, "labels": ["disk"], "cordoned": false, "draining": false})
    );
    assert_prints(&n1, &["plan", "weight", "n1", "0"], "if n1 had weight 0");
    assert_prints(&n1, &["set-weight", "0"], "n1 has weight 0");

    refused(&n1.post(&format!("{HUB}/weight"), &json!({"weight": 1_000})), 400, "bad_weight");
    refused(&n1.post(&format!("{HUB}/labels"), &json!({"labels": ["x".repeat(10_000)]})), 400, "bad_labels");
}

#[test]
fn guided_mappings_are_validated_and_followed() {
    let n1 = Node::start("n1", &["--distribution", "guided"]);
    let n2 = Node::start("n2", &["--distribution", "guided", "--join", &n1.listen]);
    meet(&[&n1, &n2]);

    let child = |id: &str| json!({"id": id, "kind": "counter"});
    let start = |body: Value| n1.post(CHILDREN, &body);
    let two = json!([child("a"), child("b")]);
    refused(&start(json!({ "children": two })), 400, "missing_child_mapping");
    refused(&start(json!({"children": two, "child_mapping": {"a": ["n1"]}})), 400, "child_mapping_mismatch");

    let both = json!({"a": ["n1", "n2"], "b": ["n2"]});
    refused(&start(json!({"children": two, "child_mapping": both})), 400, "child_replication_mismatch");
    refused(&start(json!({"children": two, "child_mapping": {"a": [""], "b": ["n2"]}})), 400, "bad_name");
    refused(&start(json!({"children": two, "child_mapping": ["n1"]})), 400, "malformed_request");
    agreed(&[&n1, &n2], 0);

    let (status, result) = start(json!({"children": two, "child_mapping": {"a": ["n2"], "b": ["n1"]}}));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    assert_prints(&n1, &["start", "c", "--kind", "echo", "--on", "n2"], "n2");
    let places = agreed(&[&n1, &n2], 3);
    assert_eq!(["a", "b", "c"].map(|id| places[id].0.as_str()), ["n2", "n1", "n2"]);

    eventually_prints(&n2, &["explain", "a"], "its start named n2");
    let other = Node::start("n9", &[]);
    let body = json!({"children": two, "child_mapping": {"a": ["n9"], "b": ["n9"]}});
    refused(&other.post(CHILDREN, &body), 400, "invalid_child_mapping");
}

#[test]
fn manifest_places_guided_children() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("children.toml");
    let text = "[[child]]\nid = \"w-{n}\"\ncount = 5\nkind = \"counter\"\nnodes = [\"n2\"]\n\
                [[child]]\nid = \"x\"\nkind = \"echo\"\nnodes = [\"n1\"]\n";
    std::fs::write(&path, text).unwrap();

    let path = path.to_str().unwrap();
    let n1 = Node::start("n1", &["--distribution", "guided"]);
    let n2 = Node::start("n2", &["--distribution", "guided", "--join", &n1.listen, "--children", path]);
    meet(&[&n1, &n2]);

    let places = agreed(&[&n1, &n2], 6);
    assert_eq!(places.values().filter(|(at, _)| at == "n2").count(), 5);
    assert_eq!(places["x"].0, "n1");
}

#[test]
fn cluster_size_reset_requires_quorum_strategy() {
    let n1 = Node::start("n1", &[]);
    refused(&n1.post(&format!("{HUB}/cluster-size"), &json!({"size": 3})), 409, "no_quorum");

    let alone = Node::start("alone", &["--partition", "majority:3", "--set", "stop_timeout=500ms"]);
    refused(&alone.post(&format!("{HUB}/cluster-size"), &json!({"size": 0})), 400, "bad_size");
    until("it is locked", || {
        let (_, hubs) = alone.get("/v1/hubs");
        when(hubs[0]["locked"] == json!(true), hubs)
    });
    assert_prints(&alone, &["hubs"], "locked because it needs 2 nodes for its quorum and reaches 1");
    assert_prints(&alone, &["reset-cluster-size", "1"], "the cluster's size is now 1");

    until("it serves", || {
        let (_, hubs) = alone.get("/v1/hubs");
        when(hubs[0].get("locked").is_none(), hubs)
    });
    start_counters(&alone, "c", 2);
}

#[test]
fn unpin_returns_a_migrated_child_to_its_owner() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", 1);
    let owner = settled(&[&n1, &n2], 1)["c0"].0.clone();
    let other = if owner == "n1" { "n2" } else { "n1" };
    assert_prints(&n1, &["migrate", "c0", other], "c0 runs on");

    assert_prints(&n2, &["unpin", "c0"], "c0 has no pin");
    until("the child is back", || count_on(&n1, &owner).and_then(|count| when(count == 1, count.to_string())));
    refused(&n1.post(&format!("{CHILDREN}/nobody/unpin"), &json!({})), 404, "unknown_child");

    assert_prints(&n1, &["settings", "--set", "distribution=guided"], "");
    refused(&n1.post(&format!("{CHILDREN}/c0/unpin"), &json!({})), 409, "pin_needed");
}
