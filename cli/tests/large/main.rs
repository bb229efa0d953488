//! Process tests with large inputs, which take too long for `cargo test-all`. `.ci/run large` runs them.

// The tests control their nodes with signals.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

#[path = "../cluster/support/mod.rs"]
#[expect(dead_code, reason = "only the cluster tests use all of it")]
mod support;

#[cfg(target_os = "linux")]
mod starved;

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use support::cluster::{add, agreed, cluster, settled, start_counters};
use support::process::{Node, run};

/// After a SIGKILL, both survivors agree on all 2,000 counters: with `TIME_LIMITS=1`, within ten seconds. Each counter
/// then answers through either node. When a fourth node joins, it takes its share and no other child moves.
#[test]
fn large_hub_recovers_from_a_kill() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n2, "c", 2_000);
    agreed(&[&n1, &n2, &n3], 2_000);
    let killed = Instant::now();
    n3.kill();

    let after = agreed(&[&n1, &n2], 2_000);
    let took = killed.elapsed();
    assert!(!support::has_time_limits() || took < Duration::from_secs(10), "{took:?}");

    for (id, (node, _)) in &after {
        let (own, other) = if node == "n1" { (&n1, &n2) } else { (&n2, &n1) };
        assert_eq!((add(own, id, 1), add(other, id, 1)), (1, 2), "{id} on {node}");
    }

    let n4 = Node::start("n4", &["--join", &n1.listen]);
    let joined = settled(&[&n1, &n2, &n4], 2_000);
    let moved: Vec<_> = joined.iter().filter(|(id, place)| after[*id] != **place).collect();
    assert!(moved.iter().all(|(_, (node, _))| node == "n4"), "something moved elsewhere than to n4");
    assert!((500..=850).contains(&moved.len()), "n4 has {} of 2,000", moved.len());
}

/// A request is limited to 64 MiB. The client splits a larger manifest into several requests. A single child over the
/// limit is rejected with the reason.
#[test]
fn a_manifest_may_be_larger_than_a_request() {
    let node = Node::start("n1", &[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let start = |more: &[&str]| {
        let path = file.path().to_str().unwrap();
        let args = ["start", "--file", path, "--json", "--timeout", "200000", "--admin", &node.admin];
        run(&[&args, more].concat())
    };

    let note = "x".repeat(16_000);
    let text =
        format!("[[child]]\nid = \"c{{n}}\"\ncount = 4300\nkind = \"echo\"\nmetadata = {{ note = \"{note}\" }}\n");
    std::fs::write(file.path(), text).unwrap();

    let printed = String::from_utf8(start(&["--rollback"]).stderr).unwrap();
    assert!(printed.contains("--rollback holds for one"), "{printed}");

    let output = start(&[]);
    let result = json_of(&String::from_utf8(output.stdout).unwrap());
    assert_eq!((&result["status"], result["started"].as_array().unwrap().len()), (&json!("ok"), 4_300));

    std::fs::write(file.path(), format!("[{{\"id\":\"x\",\"kind\":\"echo\",\"args\":\"{}\"}}]", "x".repeat(65 << 20)))
        .unwrap();

    let output = start(&[]);
    let error = json_of(&String::from_utf8(output.stderr).unwrap());
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(
        error["error"]["message"]
            .as_str()
            .unwrap()
            .contains("at most 67108864 are read"),
        "{error}"
    );
}

fn json_of(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}
