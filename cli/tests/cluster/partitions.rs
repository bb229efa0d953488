//! Tests network partitions between running nodes.

use serde_json::json;

use crate::metrics::Metrics;
use crate::support::cluster::{CHILDREN, TIMEOUT_MS, add, agreed, call, meet, sees, start_counters, with_state};
use crate::support::network::Network;
use crate::support::process::Node;
use crate::support::{until, when};

/// Starts three nodes with the extra arguments `flags`, each behind a proxy that can cut its links.
fn three(network: &Network, flags: &[&str]) -> [Node; 3] {
    let names = ["alpha", "bravo", "cedar"];
    let doors = names.map(|name| network.bind_proxy(name).unwrap());
    let addrs: Vec<String> = doors.iter().map(|door| door.addr.clone()).collect();
    let mut doors = doors.into_iter();
    let nodes = names.map(|name| {
        let door = doors.next().unwrap();
        let mut args = [flags, &["--advertise", &door.addr]].concat();
        for addr in addrs.iter().filter(|addr| **addr != door.addr) {
            args.extend(["--join", addr]);
        }

        let node = Node::start(name, &args);
        let listen = node.listen.clone();
        network.open(door, &listen);
        node
    });

    let all: Vec<&Node> = nodes.iter().collect();
    meet(&all);
    nodes
}

#[test]
#[ignore = "long"]
fn calls_route_around_a_cut_link() {
    let network = Network::default();
    let [alpha, bravo, cedar] = three(&network, &[]);
    start_counters(&cedar, "c", 45);
    let before = agreed(&[&alpha, &bravo, &cedar], 45);
    network.cut(&["alpha"], &["bravo"]);

    // Keep calling for longer than failure detection takes. The duration is counted in calls, not in time.
    for round in 1..=40 {
        for (id, (node, _)) in before.iter().filter(|(_, (node, _))| node != "cedar").take(6) {
            let through = if node == "alpha" { &bravo } else { &alpha };
            let answer = until(&format!("{id} on {node} answers {}", through.name), || {
                let answer = call(through, id, &json!({"get": null}));
                when(answer.0 == 200, answer)
            });
            assert_eq!(answer.1, json!({"value": 0}));
        }

        for node in [&alpha, &bravo, &cedar] {
            assert_eq!(with_state(node, "down"), Vec::<String>::new(), "{} in round {round}", node.name);
        }
    }
    assert_eq!(agreed(&[&alpha, &bravo, &cedar], 45), before, "nothing has moved");

    start_counters(&alpha, "late", 10);
    agreed(&[&alpha, &bravo, &cedar], 55);
    network.heal();
    meet(&[&alpha, &bravo, &cedar]);
    agreed(&[&alpha, &bravo, &cedar], 55);
}

#[test]
fn stops_survive_a_partition_heal() {
    let network = Network::default();
    let [alpha, bravo, cedar] = three(&network, &[]);
    start_counters(&alpha, "c", 30);
    agreed(&[&alpha, &bravo, &cedar], 30);
    network.cut(&["alpha"], &["bravo", "cedar"]);
    sees(&alpha, &["alpha"]);
    sees(&bravo, &["bravo", "cedar"]);
    sees(&cedar, &["bravo", "cedar"]);
    agreed(&[&alpha], 30);
    agreed(&[&bravo, &cedar], 30);

    let some: Vec<String> = (0..10).map(|n| format!("c{n}")).collect();
    let (status, result) = bravo.delete(CHILDREN, &json!({ "ids": some }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    let (status, result) = alpha.delete(CHILDREN, &json!({"ids": ["c10"]}));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");

    start_counters(&cedar, "theirs", 5);
    start_counters(&alpha, "ours", 5);
    agreed(&[&bravo, &cedar], 25);
    agreed(&[&alpha], 34);
    network.heal();
    meet(&[&alpha, &bravo, &cedar]);

    let healed = agreed(&[&alpha, &bravo, &cedar], 29);
    assert!(some.iter().chain(&["c10".to_owned()]).all(|id| !healed.contains_key(id)), "{healed:?}");

    for (id, node) in healed.keys().zip([&alpha, &bravo, &cedar].into_iter().cycle()) {
        add(node, id, 1);
    }
}

/// How many instances have come up on these nodes.
fn starts(nodes: &[&Node]) -> f64 {
    nodes
        .iter()
        .map(|node| Metrics::of(node).get("process_hub_starts_total", &[]))
        .sum()
}

#[test]
fn returning_node_starts_no_stopped_child() {
    const COUNT: usize = 3_000;

    let network = Network::default();
    let quick = ["--partition", "majority:3", "--set", "stop_timeout=500ms", "--set", "pause_bound=500ms"];
    let [alpha, bravo, cedar] = three(&network, &quick);
    let all = [&alpha, &bravo, &cedar];
    for node in all {
        until("the hub serves", || when(node.get("/v1/hubs").1[0].get("locked").is_none(), &node.name));
    }

    start_counters(&bravo, "c", COUNT);
    agreed(&all, COUNT);
    network.cut(&["alpha"], &["bravo", "cedar"]);
    agreed(&[&bravo, &cedar], COUNT);

    let ids: Vec<String> = (0..COUNT).map(|n| format!("c{n}")).collect();
    let (status, result) = bravo.delete(CHILDREN, &json!({ "ids": ids, "timeout_ms": TIMEOUT_MS }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");

    let before = starts(&all);
    network.heal();
    meet(&all);
    agreed(&all, 0);
    assert_eq!((starts(&all) - before).to_string(), "0");
}

/// The periodic comparison of registries delivers the changes that a node missed during a partition. This is scenario
/// I6 in `simtests/CONFORMANCE.md`.
#[test]
#[ignore = "long"]
fn gossip_catches_up_after_a_heal() {
    let network = Network::default();
    let [alpha, bravo, cedar] = three(&network, &["--sync", "gossip:recipients=1:sync_interval=1s"]);
    start_counters(&bravo, "c", 30);
    agreed(&[&alpha, &bravo, &cedar], 30);
    network.cut(&["alpha"], &["bravo", "cedar"]);
    sees(&alpha, &["alpha"]);
    meet(&[&bravo, &cedar]);
    agreed(&[&alpha], 30);
    start_counters(&alpha, "alone", 100);

    let (status, result) = cedar.delete(CHILDREN, &json!({"ids": ["c0", "c1", "c2"]}));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");

    network.heal();
    meet(&[&alpha, &bravo, &cedar]);
    let healed = agreed(&[&alpha, &bravo, &cedar], 127);
    assert!(["c0", "c1", "c2"].iter().all(|id| !healed.contains_key(*id)), "{healed:?}");

    for (id, node) in healed.keys().zip([&alpha, &bravo, &cedar].into_iter().cycle()) {
        add(node, id, 1);
    }
}
