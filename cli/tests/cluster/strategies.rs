//! Tests non-default strategies: gossip, the load balancer with real measurements, and replication.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, add, agreed, cluster_with, meet, start_counters};
use crate::support::process::{Node, assert_prints};
use crate::support::{until, when};

/// The number of running children per node, as `node` sees it.
fn running(node: &Node) -> BTreeMap<String, usize> {
    let (_, hubs) = node.get("/v1/hubs");
    serde_json::from_value(hubs[0]["running"].clone()).unwrap_or_default()
}

/// Changes reach every node by gossip. This is scenario I5 in `simtests/CONFORMANCE.md`.
#[test]
#[ignore = "long"]
fn gossip_reaches_children_from_every_node() {
    let nodes = cluster_with(["n1", "n2", "n3", "n4"], &["--sync", "gossip:recipients=1:sync_interval=1s"]);
    let all = nodes.each_ref();
    let child = |n: usize| json!({"id": format!("c{n}"), "kind": "counter", "metadata": {"tag": "x", "n": n}});
    let (status, result) = nodes[1].post(CHILDREN, &json!({"children": (0..100).map(child).collect::<Vec<_>>()}));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");

    let places = agreed(&all, 100);
    for node in all {
        let share = places.values().filter(|(at, _)| *at == node.name).count();
        assert!(share >= 5, "{} runs {share} of 100", node.name);
    }

    for (turn, id) in places.keys().enumerate() {
        assert_eq!(add(all[turn % 4], id, 3), 3);
        let (status, row) = all[(turn + 1) % 4].get(&format!("{CHILDREN}/{id}"));
        assert_eq!((status, &row["placements"][0]["pid"]), (200, &json!(places[id].1)), "{row}");
        assert_eq!((&row["metadata"]["tag"], format!("c{}", row["metadata"]["n"])), (&json!("x"), id.clone()));
    }

    let ids: Vec<&String> = places.keys().collect();
    let (status, result) = nodes[3].delete(CHILDREN, &json!({ "ids": ids }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    agreed(&all, 0);
}

/// The load balancer spreads children over all nodes (scenario I1 in `simtests/CONFORMANCE.md`). The test then kills
/// the balancer's leader: the oldest node, which assigns children to nodes.
#[test]
fn load_balancer_spreads_and_survives_leader_loss() {
    let flags = ["--distribution", "load-balancer:push_interval=200ms"];
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &flags);
    start_counters(&n2, "c", 90);

    let before = agreed(&[&n1, &n2, &n3], 90);
    for name in ["n1", "n2", "n3"] {
        // Expect at least 4 of the 90, because the balancer gives even the busiest node at least a tenth of an idle
        // node's share.
        let share = before.values().filter(|(at, _)| at == name).count();
        assert!(share >= 4, "{name} was given {share} of 90");
    }

    for (id, node) in before.keys().zip([&n1, &n2, &n3].into_iter().cycle()) {
        assert_eq!(add(node, id, 2), 2);
    }
    assert_prints(&n3, &["explain", "c7"], &format!("the load balancer chose {}", before["c7"].0));

    n1.kill();
    meet(&[&n2, &n3]);

    let after = agreed(&[&n2, &n3], 90);
    for (id, place) in before.iter().filter(|(_, (at, _))| at != "n1") {
        assert_eq!(after[id], *place, "{id} had no reason to move");
    }
    start_counters(&n3, "late", 20);
    agreed(&[&n2, &n3], 110);
}

/// With real load samples, a node that runs many children receives fewer new ones than idle nodes do.
#[test]
#[ignore = "long"]
fn loaded_nodes_receive_fewer_children() {
    const MANY: usize = 8_000;
    const BATCH: usize = 300;

    let flags = ["--distribution", "load-balancer:push_interval=200ms:max_history_size=1"];
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &flags);
    for node in [&n2, &n3] {
        assert_prints(node, &["cordon"], "gets no new children");
    }

    until("n1 has heard of it", || {
        let (_, steering) = n1.get("/v1/hubs/demo/steering");
        when(
            ["n2", "n3"]
                .iter()
                .all(|name| steering["nodes"][name]["cordoned"] == json!(true)),
            steering,
        )
    });
    start_counters(&n1, "many", MANY);
    assert_eq!(running(&n1), BTreeMap::from([("n1".to_owned(), MANY)]));

    for node in [&n2, &n3] {
        assert_prints(node, &["uncordon"], "gets its share again");
    }

    // Retry until load samples have reached the balancer: before that, the nodes' shares differ by at most one child.
    // The number of children makes up a fifth of a node's load score, with the maximum at 10,000, so n1's 8,000 raise
    // its score.
    let mut round = 0;
    until("n1 is given the least", || {
        round += 1;
        let had = running(&n1);
        start_counters(&n1, &format!("r{round}-"), BATCH);

        let has = running(&n1);
        let given = ["n1", "n2", "n3"].map(|name| has.get(name).unwrap_or(&0) - had.get(name).unwrap_or(&0));
        let [first, second, third] = given;
        when(first + 8 <= second && first + 8 <= third && first + second + third == BATCH, given)
    });
}

/// Waits until `nodes` agree on `count` children, each of which runs `copies` times on those nodes. Returns the pids by
/// child id, then by node name.
fn copied(nodes: &[&Node], count: usize, copies: usize) -> BTreeMap<String, BTreeMap<String, String>> {
    let look = |node: &Node| -> BTreeMap<String, BTreeMap<String, String>> {
        let (_, rows) = node.get("/v1/hubs/demo/registry");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let places = |row: &Value| {
            let placements = row["placements"].as_array().cloned().unwrap_or_default();
            placements
                .iter()
                .map(|place| (text(&place["node"]), text(&place["pid"])))
                .collect()
        };

        rows.as_object()
            .into_iter()
            .flatten()
            .map(|(id, row)| (id.clone(), places(row)))
            .collect()
    };

    until(&format!("{count} children run in {copies} copies"), || {
        let first = look(nodes[0]);
        let there = |name: &String| nodes.iter().any(|node| node.name == *name);
        let whole = |places: &BTreeMap<String, String>| places.len() == copies && places.keys().all(there);
        let holds =
            first.len() == count && first.values().all(whole) && nodes[1..].iter().all(|node| look(node) == first);
        when(holds, first)
    })
}

#[test]
fn replicas_are_restored_after_a_kill() {
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &["--redundancy", "replication:2"]);
    start_counters(&n1, "c", 30);
    let before = copied(&[&n1, &n2, &n3], 30, 2);
    let on_n2 = before.values().filter(|places| places.contains_key("n2")).count();
    assert!(on_n2 >= 5, "n2 has {on_n2} of 60 copies");

    n2.kill();
    meet(&[&n1, &n3]);

    let after = copied(&[&n1, &n3], 30, 2);
    for (id, places) in &before {
        for (node, pid) in places.iter().filter(|(node, _)| *node != "n2") {
            assert_eq!(after[id][node], *pid, "the copy of {id} on {node} had no reason to end");
        }
        add(&n3, id, 1);
    }
}
