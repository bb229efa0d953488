//! Tests `process-hub doctor` and `top`, and the alert rules and the Grafana dashboard in `deploy/`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::cluster::{cluster_with, start_counters};
use crate::support::http;
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::{until, when};

const RULES: &str = include_str!("../../../deploy/prometheus/rules.yml");
const DASHBOARD: &str = include_str!("../../../deploy/grafana/dashboard.json");

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("process_")).collect()
}

#[test]
fn rules_and_dashboard_name_only_metrics_that_exist() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let store = format!("sqlite:{}", dir.path().join("store.db").display());
    let node =
        Node::start("n1", &["--data-dir", data.to_str().unwrap(), "--store", &store, "--set", "first_start=true"]);
    start_counters(&node, "c", 1);

    let used = &metric_names(RULES) | &metric_names(DASHBOARD);
    assert!(used.len() > 30 && serde_json::from_str::<Value>(DASHBOARD).is_ok(), "{used:?}");

    until("the node exports them all", || {
        let exported = http::text(&format!("{}/metrics", node.admin));
        let missing = Vec::from_iter(used.difference(&metric_names(&exported)).map(ToString::to_string));
        when(missing.is_empty(), missing)
    });
}

#[test]
fn doctor_fails_on_warnings_but_not_on_notes() {
    // The warning about a stall lasts, so a node that has stalled is replaced.
    let start = || Node::start("n1", &["--set", "first_start=true"]);
    let mut node = start();
    let printed = until("the node is calm", || {
        node.ready();
        let (status, printed) = client(&node, &["doctor"]);
        if status != 0 && printed.contains("stalls") {
            node = start();
        }
        when(status == 0, printed)
    });
    assert!(
        printed.contains("note no_data_dir (hub demo; n1): ") && printed.contains("\n  remedy: give each node"),
        "{printed}"
    );

    assert_eq!(client(&node, &["pause"]).0, 0);
    let (status, printed) = client(&node, &["doctor", "--json", &node.admin]);
    let report: Value = serde_json::from_str(printed.lines().next().unwrap()).unwrap();
    assert_eq!((status, &report["status"], &report["nodes"]), (1, &json!("error"), &json!(["n1"])));
    let paused = json!({
        "level": "warning", "check": "paused", "hub": "demo", "nodes": ["n1"],
        "message": "rebalancing is paused", "remedy": "process-hub resume",
    });
    assert!(report["findings"].as_array().unwrap().contains(&paused), "{report}");
    let metrics = http::text(&format!("{}/metrics", node.admin));
    assert!(
        metrics
            .lines()
            .any(|line| line.starts_with("process_hub_paused{") && line.ends_with(" 1")),
        "{metrics}"
    );

    // Point `doctor` at the node's port for peers. That port does not serve the admin API, so `doctor` must report that
    // it got no answer.
    let (status, printed) = client(&node, &["doctor", &node.listen]);
    assert!(status == 1 && printed.starts_with("error no_answer: "), "{printed}");
    assert_eq!(crate::support::process::run(&["doctor", "--admin", &node.listen]).status.code(), Some(3));
    assert_eq!(client(&node, &["doctor", "ftp://127.0.0.1"]).0, 2);
}

#[test]
fn one_node_reports_the_store_of_another_while_the_hub_is_locked() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("store.db");
    let n1 = Node::start("n1", &["--partition", "majority:5"]);
    let n2 = Node::start(
        "n2",
        &["--partition", "majority:5", "--join", &n1.listen, "--store", &format!("sqlite:{}", file.display())],
    );

    std::fs::remove_file(file).unwrap();
    until("doctor names both", || {
        let (_, printed) = client(&n1, &["doctor"]);
        let parts = ["error locked", "error store_down (hub demo; n2)", "moved or deleted", "checked n1, n2;"];
        when(parts.iter().all(|part| printed.contains(part)), printed)
    });

    until("the metric agrees", || {
        let metrics = http::text(&format!("{}/metrics", n2.admin));
        when(
            metrics.contains(r#"{node="n2",hub="demo",level="error",check="store_down",cause="the store "#),
            metrics,
        )
    });
}

#[test]
fn doctor_warns_of_a_bloated_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("sqlite:{}", dir.path().join("db").display());
    let node = Node::start("n1", &["--store", &store, "--set", "first_start=true"]);
    until("doctor names the log", || {
        // SQLite ignores the zeros behind the log's last page, and they take no room on the disk.
        std::fs::File::options()
            .write(true)
            .open(dir.path().join("db-wal"))
            .unwrap()
            .set_len(300_000_000)
            .unwrap();

        let (_, printed) = client(&node, &["doctor"]);
        when(printed.contains("warning store_bloated") && printed.contains("its -wal file has 300 MB"), printed)
    });
}

#[test]
fn commands_show_durable_children_apart_from_their_shards() {
    let dir = tempfile::tempdir().unwrap();
    let [n1, n2] = &cluster_with(["n1", "n2"], &["--store", &format!("sqlite:{}", dir.path().join("db").display())]);
    start_counters(n1, "c", 1);
    until("n1 shows the calls through n2", || {
        assert_prints(n2, &["durable", "call", "tally", "hot", r#"{"add":1}"#], "value");
        let (_, printed) = client(n1, &["top", "tally"]);
        when(printed.contains("\nhot ") && printed.contains('█') && !printed.contains("shard"), printed)
    });

    assert_prints(n1, &["explain", "hot"], "hot is a durable tally, hosted by the shard tally.shard.");
    assert_prints(n1, &["explain", "unused", "--kind", "tally"], "unused is a durable tally");
    assert_eq!(client(n1, &["explain", "unused"]).0, 1);

    eventually_prints(n1, &["hubs"], "1 ordinary children, 256 shards");
    assert_prints(n1, &["ls"], "1 of 1 ordinary children");
    assert_prints(n1, &["ls", "--shards"], "256 of 256 shards");
    assert_prints(n1, &["ls", "--json"], "tally.shard.255");
}
