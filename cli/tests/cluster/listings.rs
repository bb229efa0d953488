//! Tests that listings fetch only the children that they show.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Bytes;
use axum::http::{Method, StatusCode, Uri};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::support::cluster::{CHILDREN, agreed, cluster, start_counters};
use crate::support::http::{ask, refused};
use crate::support::process::{Node, assert_prints, run};

/// A tag that a query must escape.
const TAG: &str = "a&b=c d+é%";

/// Passes requests to a node, and counts the rows of the registry that come back.
struct Relay {
    url: String,
    rows: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl Relay {
    fn start(node: &Node) -> Self {
        let admin = node.admin.clone();
        let rows = Arc::new(AtomicUsize::new(0));
        let counted = rows.clone();
        let relay = move |method: Method, uri: Uri, body: Bytes| async move {
            let url = format!("{admin}{uri}");
            let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
            let (status, answer) = ask(method.as_str(), &url, &body);

            if uri.path().ends_with("/registry") {
                counted.fetch_add(answer.as_object().unwrap().len(), Ordering::Relaxed);
            }
            (StatusCode::from_u16(status).unwrap(), Json(answer))
        };

        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(axum::serve(listener, Router::new().fallback(relay)).into_future());
        Self { url, rows, _runtime: runtime }
    }

    /// Runs a command, and returns its output and the number of rows that it has fetched.
    fn run(&self, args: &[&str]) -> (String, usize) {
        let output = run(&[args, &["--admin", &self.url]].concat());
        assert!(output.status.success(), "{output:?}");
        (String::from_utf8(output.stdout).unwrap(), self.rows.swap(0, Ordering::Relaxed))
    }
}

/// Starts ten children with the tag. Their ids come after all others.
fn start_tagged(node: &Node) {
    let child = |n| json!({"id": format!("z{n}"), "kind": "counter", "metadata": {"tag": TAG}});
    assert_eq!(node.post(CHILDREN, &json!({"children": Vec::from_iter((0..10).map(child))})).1["status"], "ok");
}

#[test]
fn commands_fetch_only_the_rows_that_they_need() {
    for others in [100, 1_000] {
        let node = Node::start("n1", &[]);
        let relay = Relay::start(&node);
        start_counters(&node, "c", others);
        start_tagged(&node);

        for (args, shown) in [
            (&["ls", "--limit", "5"][..], 5),
            (&["ls", "--tag", TAG], 10),
            (&["ls", "--tag", TAG, "--limit", "3"], 3),
            (&["ls", "--kind", "echo"], 0),
            (&["ls", "--node", "n2"], 0),
            (&["ls", "--not-running"], 0),
        ] {
            let (printed, fetched) = relay.run(args);
            assert!(printed.contains(&format!("{shown} of {} children", others + 10)), "{args:?}: {printed}");
            assert_eq!(fetched, shown, "{args:?}");
        }

        let (printed, fetched) = relay.run(&["stop", "--tag", TAG]);
        assert_eq!((printed.lines().count(), fetched), (10, 10), "{printed}");
    }
}

#[test]
fn filters_combine() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", 30);
    start_tagged(&n1);
    agreed(&[&n1, &n2], 40);

    let relay = Relay::start(&n1);
    for (filters, shown) in [
        (&["--limit", "0"][..], 0),
        (&["--tag", TAG, "--limit", "33"], 10),
        (&["--node", "n2", "--kind", "counter", "--limit", "4"], 4),
        (&["--shards"], 0),
    ] {
        assert_eq!(relay.run(&[&["ls"], filters].concat()).1, shown, "{filters:?}");
    }
}

#[test]
fn the_api_pages_through_a_tag() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 5);
    for id in ["c1", "c2", "c4"] {
        assert_prints(&node, &["set-metadata", id, "tag=blue"], "tag=blue");
    }

    let (_, page) = node.get(&format!("{CHILDREN}?tag=blue&after=c1&limit=1"));
    assert_eq!((&page["children"][0]["id"], &page["next"]), (&json!("c2"), &json!("c2")));
    assert_eq!((&page["before"], &page["total"]), (&json!(1), &json!(3)));

    let (_, rows) = node.get("/v1/hubs/demo/registry?tag=blue&after=c1");
    assert_eq!(Vec::from_iter(rows.as_object().unwrap().keys()), ["c2", "c4"]);

    refused(&node.get("/v1/hubs/demo/registry?running=maybe"), 400, "malformed_query");
    refused(&node.get(&format!("{CHILDREN}?tag=blue&durable=tally")), 400, "malformed_query");
}
