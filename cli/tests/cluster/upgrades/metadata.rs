//! Changes of metadata before and after an upgrade.

use rustix::process::Signal;
use serde_json::json;

use super::{Release, USUAL};
use crate::support::cluster::{CHILDREN, agreed, meet, start_counters};
use crate::support::process::{Node, eventually_prints, run};

/// Changes a new child through the command line and the API, checks every node, and stops the child.
pub(super) fn changes(nodes: &[&Node]) {
    let child = json!({"id": "tagged", "kind": "counter", "args": 0, "metadata": {"tag": "red", "trial": "yes"}});
    assert_eq!(nodes[0].post(CHILDREN, &json!({"children": [child]})).1["status"], "ok");
    let output = run(&["set-metadata", "tagged", "tag=blue", "--remove", "trial", "--admin", &nodes[0].admin]);
    assert!(output.status.success(), "{output:?}");

    let change = |body| nodes[1].post(&format!("{CHILDREN}/tagged/metadata"), &body);
    assert_eq!(change(json!({"set": {"sizes": [1, 2]}})).0, 200);
    assert_eq!(change(json!({"set": {"tag": "x"}, "remove": ["tag"]})).0, 400);
    assert_eq!(change(json!({"set": {"tag": "x".repeat(20_000)}})).1["error"]["code"], "too_large");

    for node in nodes {
        assert_eq!(node.get(&format!("{CHILDREN}/tagged")).1["metadata"], json!({"tag": "blue", "sizes": [1, 2]}));
    }
    assert!(run(&["stop", "--tag", "blue", "--admin", &nodes[0].admin]).status.success());
    assert_eq!(change(json!({"remove": ["tag"]})).0, 404);
}

#[test]
fn a_change_beside_the_previous_release_is_saved_and_exported() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--data-dir", dir.path().to_str().unwrap(), "--set", "recovery_grace=0s"];
    let n1 = USUAL.start("n1", &flags);
    let n2 = Release::Previous.start("n2", &["--join", &n1.listen]);
    meet(&[&n1, &n2]);
    start_counters(&n1, "c", 2);
    agreed(&[&n1, &n2], 2);
    assert_eq!(n1.post(&format!("{CHILDREN}/c1/metadata"), &json!({"set": {"tag": "green"}})).0, 200);
    eventually_prints(&n2, &["ls", "--tag", "green", "--limit", "1"], "1 of 2 children");
    changes(&[&n1, &n2]);
    for node in [n2, n1] {
        node.signal(Signal::TERM);
        node.ended();
    }
    let n1 = USUAL.start("n1", &flags);
    agreed(&[&n1], 2);
    let export = String::from_utf8(run(&["export", "--admin", &n1.admin]).stdout).unwrap();
    assert!(export.contains(r#""metadata":{"tag":"green"}"#), "{export}");
}
