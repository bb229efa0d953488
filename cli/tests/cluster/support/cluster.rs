//! Helpers that start clusters and query their members and the hub `demo`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::process::Node;
use super::{until, when};

pub(crate) const CHILDREN: &str = "/v1/hubs/demo/children";
/// The timeout of starts and calls that should succeed. The API's defaults are too short for a busy machine.
pub(crate) const TIMEOUT_MS: u64 = 90_000;
/// Flags with which a paused or cut-off peer stays a member for the whole test.
pub(crate) const LONG_SUSPICION: [&str; 2] =
    ["--config", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/long-suspicion.toml")];

/// Maps each child's id to the name of its node and its pid.
pub(crate) type Places = BTreeMap<String, (String, String)>;

/// Starts the named nodes, joins them through the first, and waits until they all see each other.
pub(crate) fn cluster<const N: usize>(names: [&str; N]) -> [Node; N] {
    cluster_with(names, &[])
}

/// Like [`cluster`], but passes `args` to every node.
pub(crate) fn cluster_with<const N: usize>(names: [&str; N], args: &[&str]) -> [Node; N] {
    let mut first: Option<String> = None;
    let nodes = names.map(|name| match &first {
        Some(addr) => Node::start(name, &[args, &["--join", addr]].concat()),
        None => {
            let node = Node::start(name, args);
            first = Some(node.listen.clone());
            node
        }
    });

    let all: Vec<&Node> = nodes.iter().collect();
    meet(&all);
    nodes
}

/// Waits until each of `nodes` sees exactly `nodes` as up and in the hub.
pub(crate) fn meet(nodes: &[&Node]) {
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    for node in nodes {
        sees(node, &names);
    }
}

/// Waits until `node` sees exactly `names` as up and in the hub.
pub(crate) fn sees(node: &Node, names: &[&str]) {
    let mut names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.sort();
    until(&format!("{} sees {names:?}", node.name), || {
        let up = with_state(node, "up");
        let hub = hub_nodes(node);
        when(up == names && hub == names, (up, hub))
    });
}

/// The sorted names of the members that `node` reports in `state`.
pub(crate) fn with_state(node: &Node, state: &str) -> Vec<String> {
    let (_, members) = node.get("/v1/members");
    let rows = members.as_array().cloned().unwrap_or_default();
    let mut names: Vec<String> = rows
        .iter()
        .filter(|row| row["state"] == state)
        .map(|row| row["name"].as_str().unwrap().to_owned())
        .collect();
    names.sort();
    names
}

fn hub_nodes(node: &Node) -> Vec<String> {
    let (_, hubs) = node.get("/v1/hubs");
    let nodes = hubs[0]["nodes"].as_array().cloned().unwrap_or_default();
    nodes.iter().map(|name| name.as_str().unwrap().to_owned()).collect()
}

/// The incarnation (boot number) of `name`, as `node` sees it.
pub(crate) fn boot_of(node: &Node, name: &str) -> u64 {
    let (_, members) = node.get("/v1/members");
    let row = members
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["name"] == name)
        .cloned()
        .unwrap();

    row["boot"].as_str().unwrap().parse().unwrap()
}

/// Starts the counters `PREFIX0` to `PREFIX{count - 1}` through `node`.
pub(crate) fn start_counters(node: &Node, prefix: &str, count: usize) {
    let children: Vec<Value> = (0..count)
        .map(|n| json!({"id": format!("{prefix}{n}"), "kind": "counter"}))
        .collect();
    let (status, result) = node.post(CHILDREN, &json!({ "children": children, "timeout_ms": TIMEOUT_MS }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    assert_eq!(result["started"].as_array().unwrap().len(), count);
}

/// Returns where each child runs, according to `node`'s registry. Fails unless every child runs on exactly one node.
pub(crate) fn places(node: &Node) -> Result<Places, String> {
    let (status, rows) = node.get("/v1/hubs/demo/registry");
    let rows = rows.as_object().ok_or_else(|| format!("{} answers {status}", node.name))?;
    let mut places = Places::new();
    for (id, row) in rows {
        match row["placements"].as_array().map(Vec::as_slice) {
            // A node may learn where a child runs before it receives the child's spec. Calls need both, so treat a
            // missing spec as a failure.
            _ if row["spec"].is_null() => return Err(format!("{} lacks the spec of {id}", node.name)),
            Some([one]) => {
                let text = |key: &str| one[key].as_str().unwrap().to_owned();
                places.insert(id.clone(), (text("node"), text("pid")));
            }
            other => return Err(format!("{} has {id} placed {other:?}", node.name)),
        }
    }

    Ok(places)
}

/// The placements on which all `nodes` agree. Fails if their registries differ.
pub(crate) fn same_places(nodes: &[&Node]) -> Result<Places, String> {
    let first = places(nodes[0])?;
    for node in &nodes[1..] {
        if places(node)? != first {
            return Err(format!("{} and {} differ", nodes[0].name, node.name));
        }
    }

    Ok(first)
}

/// Waits until all `nodes` agree on `count` children, each placed on exactly one of these nodes.
pub(crate) fn agreed(nodes: &[&Node], count: usize) -> Places {
    let look = || {
        let first = same_places(nodes)?;
        if first.len() != count {
            return Err(format!("{} holds {} children", nodes[0].name, first.len()));
        }
        if let Some((at, _)) = first.values().find(|(at, _)| nodes.iter().all(|node| node.name != *at)) {
            return Err(format!("{} has a child on {at}", nodes[0].name));
        }

        Ok(first)
    };

    until(&format!("{} nodes hold the same {count} children", nodes.len()), look)
}

/// Like [`agreed`], but also waits until every child runs on its owner. After a join, registries may agree before or
/// between the moves.
pub(crate) fn settled(nodes: &[&Node], count: usize) -> Places {
    meet(nodes);
    until("every child runs on its owner", || {
        let places = agreed(nodes, count);
        for (id, (at, _)) in &places {
            let (_, why) = nodes[0].get(&format!("{CHILDREN}/{id}/explain"));
            when(why["owners"] == json!([at]) && why["obstacles"] == json!([]), why)?;
        }
        Ok::<_, Value>(places)
    })
}

/// Calls the child `id` through `node`, and returns the HTTP status and body.
pub(crate) fn call(node: &Node, id: &str, message: &Value) -> (u16, Value) {
    node.post(&format!("{CHILDREN}/{id}/call?timeout_ms={TIMEOUT_MS}"), message)
}

/// Adds `n` to a counter through `node` and returns the new value.
pub(crate) fn add(node: &Node, id: &str, n: i64) -> i64 {
    let (status, answer) = call(node, id, &json!({ "add": n }));
    assert_eq!(status, 200, "{answer}");
    answer["value"].as_i64().unwrap()
}
