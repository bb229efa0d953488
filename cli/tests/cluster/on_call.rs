//! Tests `process-hub doctor`, and the alert rules and the Grafana dashboard in `deploy/`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::http;
use crate::support::process::{Node, client};
use crate::support::{until, when};

const RULES: &str = include_str!("../../../deploy/prometheus/rules.yml");
const DASHBOARD: &str = include_str!("../../../deploy/grafana/dashboard.json");

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("process_")).collect()
}

#[cfg(target_os = "linux")]
#[test]
fn rules_and_dashboard_name_only_metrics_that_exist() {
    let dir = tempfile::tempdir().unwrap();
    let (data, store) = (dir.path().join("data"), format!("sqlite:{}", dir.path().join("store.db").display()));
    let node =
        Node::start("n1", &["--data-dir", data.to_str().unwrap(), "--store", &store, "--set", "first_start=true"]);
    crate::support::cluster::start_counters(&node, "c", 1);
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
    let said = until("the node is calm", || {
        node.ready();
        let (status, said) = client(&node, &["doctor"]);
        if status != 0 && said.contains("stalls") {
            node = start();
        }
        when(status == 0, said)
    });
    assert!(
        said.contains("note no_data_dir (hub demo; n1): ") && said.contains("\n  remedy: give each node"),
        "{said}"
    );

    assert_eq!(client(&node, &["pause"]).0, 0);
    let (status, said) = client(&node, &["doctor", "--json", &node.admin]);
    let report: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    assert_eq!((status, &report["status"], &report["nodes"]), (1, &json!("error"), &json!(["n1"])));
    let paused = json!({
        "level": "warning", "check": "paused", "hub": "demo", "nodes": ["n1"],
        "message": "rebalancing is paused", "remedy": "process-hub resume",
    });
    assert!(report["findings"].as_array().unwrap().contains(&paused), "{report}");
    let metrics = http::text(&format!("{}/metrics", node.admin));
    assert!(metrics.lines().any(|line| line.starts_with("process_hub_paused{") && line.ends_with(" 1")), "{metrics}");

    // Point `doctor` at the node's port for peers. That port does not serve the admin API, so `doctor` must report that
    // it got no answer.
    let (status, said) = client(&node, &["doctor", &node.listen]);
    assert!(status == 1 && said.starts_with("error no_answer: "), "{said}");
    assert_eq!(crate::support::process::run(&["doctor", "--admin", &node.listen]).status.code(), Some(3));
    assert_eq!(client(&node, &["doctor", "ftp://127.0.0.1"]).0, 2);
}
