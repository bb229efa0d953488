//! Steps shared by all scenarios: starting nodes, starting and calling children, and shutting down.

use std::time::Instant;

use process_hub_core::request::Status;
use serde_json::{Map, Value, json};

use super::crew::{Node, NodeProcesses};
use super::network::Network;
use super::sight::all_see_each_other;
use super::story::{Story, format_duration, until};
use super::{WAIT_LIMIT, WAIT_MS};
use crate::api::{NewChild, StartBody, StartResultRow};
use crate::client::http::encode_segment;
use crate::client::table;
use crate::failure::{Failure, Outcome};

/// The admin API path of the demo hub's children.
pub(super) const CHILDREN_PATH: &str = "/v1/hubs/demo/children";

/// Starts the named nodes, behind the proxies of `network` if given, and prints them once they all see each other.
pub(super) fn start_cluster(
    story: &mut Story,
    crew: &mut NodeProcesses,
    names: &[&str],
    network: Option<&Network>,
) -> Outcome<Vec<Node>> {
    let began = Instant::now();
    let mut nodes: Vec<Node> = Vec::new();
    for name in names {
        let join: Vec<String> = nodes.iter().take(1).map(|node| node.advertised_addr.clone()).collect();
        nodes.push(match network {
            None => crew.start(name, &join)?,
            Some(network) => crew.start_behind_proxy(network, name, &join)?,
        });
    }

    until("the nodes find each other", WAIT_LIMIT, || all_see_each_other(&nodes))?;
    let mut rows = table::borderless(["NODE", "PROCESS", "LISTENS AT", "ADMIN API"]);
    for node in &nodes {
        rows.add_row([&node.name, &node.os_pid.to_string(), &node.listen, &node.admin]);
    }
    story.table(&rows);

    let count = number_in_words(nodes.len());
    story.check(
        true,
        &format!("each sees all {count} up, {} after the first was started", format_duration(began.elapsed())),
    )?;
    Ok(nodes)
}

/// Starts the counters `PREFIX-1` to `PREFIX-count` by a request to `node`, and waits until they run.
pub(super) fn start_counters(node: &Node, prefix: &str, count: usize) -> Outcome<StartResultRow> {
    let child = |n: usize| NewChild {
        id: format!("{prefix}-{n}"),
        kind: "counter".to_owned(),
        args: Value::Null,
        args_hex: None,
        restart: Default::default(),
        metadata: Map::new(),
        requires: Vec::new(),
    };

    start(node, (1..=count).map(child).collect())
}

/// Starts children by a request to `node`, and waits until they run.
pub(super) fn start(node: &Node, children: Vec<NewChild>) -> Outcome<StartResultRow> {
    start_with(node, &StartBody { timeout_ms: Some(WAIT_MS), ..StartBody::of(children) })
}

/// Sends a start request with the given body to `node`.
pub(super) fn start_with(node: &Node, body: &StartBody) -> Outcome<StartResultRow> {
    let body = serde_json::to_value(body).map_err(Failure::failed)?;
    node.client.post(CHILDREN_PATH, &body, WAIT_LIMIT)
}

/// Whether the request succeeded and started all `count` children.
pub(super) fn all_run(result: &StartResultRow, count: usize) -> bool {
    result.status == Status::Ok && result.started.len() == count
}

/// Calls a child through `node` and returns its reply.
pub(super) fn call(node: &Node, id: &str, message: &Value) -> Outcome<Value> {
    let path = format!("{CHILDREN_PATH}/{}/call?timeout_ms={WAIT_MS}", encode_segment(id));
    node.client.post(&path, message, WAIT_LIMIT)
}

/// Adds to a counter through `node`.
pub(super) fn add_to_counter(node: &Node, id: &str, n: usize) -> Outcome<i64> {
    number(id, &call(node, id, &json!({ "add": n }))?)
}

/// Reads a counter's value through `node`.
pub(super) fn read_counter(node: &Node, id: &str) -> Outcome<i64> {
    number(id, &call(node, id, &json!({"get": null}))?)
}

fn number(id: &str, answer: &Value) -> Outcome<i64> {
    answer["value"]
        .as_i64()
        .ok_or_else(|| Failure::failed(format!("{id} answers {answer}")))
}

/// Makes all nodes leave, and checks that every process exits with status 0.
pub(super) fn all_nodes_leave(story: &mut Story, crew: &mut NodeProcesses, nodes: &[Node]) -> Outcome {
    let ended = crew.leave_all()?;
    let clean = ended.len() == nodes.len() && ended.iter().all(|(_, status)| status.success());
    story.check(
        clean,
        &format!("the {} processes left the cluster and ended with status 0", number_in_words(nodes.len())),
    )
}

/// Spells out numbers up to five.
pub(super) fn number_in_words(count: usize) -> String {
    let words = ["no", "one", "two", "three", "four", "five"];
    words.get(count).map_or_else(|| count.to_string(), |word| (*word).to_owned())
}
