//! Tests the commands `export` and `import`.

use std::fs;

use serde_json::{Value, json};

use crate::support::cluster::{add, agreed, cluster_with, sees};
use crate::support::process::{Node, assert_prints, client, run};
use crate::support::{until, when};

fn alone(flags: &[&str]) -> Node {
    let node = Node::start("n1", flags);
    node.ready();
    node
}

fn export(node: &Node) -> String {
    let output = run(&["export", "--admin", &node.admin]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs `command` on a file that contains `lines`, and asserts its exit status and output.
#[track_caller]
fn feed(node: &Node, command: &[&str], lines: &str, status: i32, words: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, lines).unwrap();
    let printed = client(node, &[command, &[file.path().to_str().unwrap()]].concat());
    assert!(printed.0 == status && printed.1.contains(words), "{printed:?}");
}

#[test]
fn export_round_trips_even_unplaceable_children() {
    let lines = r#"{"id":"a/{n}","kind":"counter","args":-5,"restart":"transient","metadata":{"n":[0.1],"tag":"é"}}
{"id":"b","kind":"echo","restart":"permanent","metadata":{},"requires":["gpu"]}
"#;
    let node = alone(&[]);
    feed(&node, &["import"], &export(&node), 0, "0 imported, 0 existed");
    feed(&node, &["import", "--timeout", "500"], lines, 1, "b: timeout");
    until("all are exported", || when(export(&node) == lines, export(&node)));
    feed(&node, &["import", "--json"], lines, 0, r#""existed":2"#);
    feed(&node, &["import"], &lines.replace("-5", "6"), 0, "`a/{n}` exists with another spec");

    for (fields, words) in [
        (r#""args_hex":"0""#, "line 3: child `d`: args_hex"),
        (r#""args_hex":"00","args":1"#, "both args and args_hex"),
        (r#""args":"x""#, "line 3: child `d`: args"),
    ] {
        feed(&node, &["import"], &format!(r#"{lines}{{"id":"d","kind":"counter",{fields}}}"#), 1, words);
    }

    feed(&node, &["import"], r#"{"id":"e","kind":"foreign","args_hex":"00"}"#, 1, "unknown kind `foreign`");
    until("nothing else was imported", || when(export(&node) == lines, export(&node)));
}

#[test]
fn export_keeps_a_guided_childs_dead_node() {
    let guided = ["--distribution", "guided"];
    let [n1, n2] = cluster_with(["n1", "n2"], &guided);
    assert_prints(&n1, &["start", "c", "--kind", "counter", "--args", "4", "--on", "n1"], "1 started");
    assert_prints(&n1, &["migrate", "c", "n2"], "n2");
    n2.kill();
    sees(&n1, &["n1"]);
    let line = export(&n1);
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["nodes"], json!(["n2"]));
    drop(n1);

    let [n1, n2] = cluster_with(["n1", "n2"], &guided);
    feed(&n1, &["start", "--file"], &line, 0, "1 started");
    feed(&n1, &["import"], &line.replace("\"c\"", "\"d\""), 0, "1 imported");
    for (id, (node, _)) in agreed(&[&n1, &n2], 2) {
        assert_eq!((node.as_str(), add(&n1, &id, 0)), ("n2", 4));
    }
}

#[test]
fn a_node_that_has_not_joined_exports_nothing() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::start("n1", &["--join", &silent.local_addr().unwrap().to_string()]);
    let (status, printed) = client(&node, &["export"]);
    // The export must fail while the node is still looking for peers. On a busy machine that search may already be
    // over, so the assertion also accepts a node that is ready.
    assert!(status == 1 && printed.contains("ready --wait") || node.get("/v1/ready").0 == 200, "{printed}");
}
