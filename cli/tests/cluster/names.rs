//! Tests that only one process at a time can use a node name.

use std::io::Write;

use tempfile::NamedTempFile;

use crate::support::cluster::{add, agreed, boot_of, meet, start_counters};
use crate::support::process::{Node, run};

/// The number of link-up and link-down events in `node`'s log.
fn links(node: &Node) -> usize {
    node.log()
        .iter()
        .filter(|line| line.contains("link up") || line.contains("link down"))
        .count()
}

/// Two processes get the same node name if, for example, they run on one machine and both use its host name.
#[test]
#[ignore = "long"]
fn duplicate_node_name_exits_with_error() {
    let n1 = Node::start("n1", &[]);
    let first = Node::start("host", &["--join", &n1.listen]);
    meet(&[&n1, &first]);
    start_counters(&n1, "c", 20);
    let places = agreed(&[&n1, &first], 20);
    for id in places.keys() {
        assert_eq!(add(&n1, id, 1), 1);
    }
    let mut manifest = NamedTempFile::new().unwrap();
    manifest.write_all(b"[[child]]\nid = \"more\"\nkind = \"counter\"\n").unwrap();
    let before = [&n1, &first].map(links);
    let boot = boot_of(&n1, "host");

    for join in [&n1, &first] {
        let own = ["node", "--name", "host", "--listen", "127.0.0.1:0", "--admin", "off", "--join", &join.listen];
        let second = run(&[&own[..], &["--children", manifest.path().to_str().unwrap()]].concat());
        let log = String::from_utf8(second.stderr).unwrap();
        assert_eq!(second.status.code(), Some(1), "{log}");

        let is_logged = |words: &[&str]| log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        assert!(is_logged(&["ERROR", "`host` belongs to another process", &first.listen]), "{log}");
        assert!(is_logged(&["hint", "another name"]), "{log}");
        assert!(
            !is_logged(&["started="]) && second.stdout.is_empty(),
            "it was ready, or has started children: {log}"
        );
    }
    assert_eq!(([&n1, &first].map(links), boot_of(&n1, "host")), (before, boot), "no link was lost");
    assert_eq!(agreed(&[&n1, &first], 20), places);
    for id in places.keys() {
        assert_eq!([add(&first, id, 1), add(&n1, id, 1)], [2, 3], "there is one of each");
    }
    n1.logs(&["WARN", "`host`", &first.listen]);
}

/// Restarts the node as a container runtime or service manager would: same name, at the same or a new address.
#[test]
fn killed_node_can_rejoin_immediately() {
    let n1 = Node::start("n1", &[]);
    let n2 = Node::start("n2", &["--join", &n1.listen]);
    let mut host = Node::start("host", &["--join", &n1.listen]);
    meet(&[&n1, &n2, &host]);
    start_counters(&n1, "c", 20);

    for another in [true, false, true] {
        agreed(&[&n1, &n2, &host], 20);
        let listen = if another { "127.0.0.1:0".into() } else { host.listen.clone() };
        host.kill();
        host = Node::start("host", &["--join", &n1.listen, "--listen", &listen]);
        host.ready();
        meet(&[&n1, &n2, &host]);
    }
    agreed(&[&n1, &n2, &host], 20);
}
