//! A connected majority serves, whichever nodes joined, left or restarted before.

use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::{add, agreed, call, meet, start_counters};
use crate::support::process::{Node, client};
use crate::support::{until, when};

const COUNT: usize = 30;
const FLAGS: [&str; 6] = ["--partition", "majority:3", "--set", "stop_timeout=1s", "--set", "recovery_grace=1s"];

fn start(name: &str, disks: Option<&Path>, more: &[&str]) -> Node {
    let disk = disks.map(|disks| disks.join(name).display().to_string());
    let disk = disk.iter().flat_map(|disk| ["--data-dir", disk]).collect::<Vec<_>>();
    Node::start(name, &[&FLAGS[..], &disk, more].concat())
}

fn join(name: &str, disks: Option<&Path>, seed: &Node) -> Node {
    let node = start(name, disks, &["--join", &seed.listen]);
    node.ready();
    node
}

fn stop(node: Node) {
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success(), "{log:#?}");
}

/// Starts a new cluster of three nodes, with counters that each hold 7.
fn founded(disks: Option<&Path>) -> [Node; 3] {
    let n1 = start("n1", disks, &["--set", "first_start=true"]);
    let [n2, n3] = ["n2", "n3"].map(|name| start(name, disks, &["--set", "first_start=true", "--join", &n1.listen]));
    for node in [&n1, &n2, &n3] {
        node.ready();
    }

    meet(&[&n1, &n2, &n3]);
    start_counters(&n1, "c", COUNT);
    for id in agreed(&[&n1, &n2, &n3], COUNT).keys() {
        add(&n1, id, 7);
    }

    [n1, n2, n3]
}

/// Waits until two nodes are a quorum, and no absent node counts towards its size.
fn has_shrunk(node: &Node) {
    until("two nodes are a quorum", || {
        let quorum = node.get("/v1/hubs").1[0]["quorum"].clone();
        when(quorum["needed"] == 2 && quorum["absent"] == json!([]), quorum)
    });
}

/// How many counters still hold 7, once all answer through `node`.
fn kept(node: &Node) -> usize {
    let holds = |at: &usize| {
        let answer = until(&format!("c{at} answers"), || {
            let answer = call(node, &format!("c{at}"), &json!({"get": null}));
            when(answer.0 == 200, answer)
        });
        answer.1["value"] == 7
    };

    (0..COUNT).filter(holds).count()
}

#[test]
fn fourth_node_that_left_does_not_count() {
    let [n1, n2, n3] = founded(None);
    stop(join("n4", None, &n1));
    has_shrunk(&n1);
    stop(n2);

    let n2 = join("n2", None, &n1);
    meet(&[&n1, &n2, &n3]);
    assert_eq!(kept(&n2), COUNT);
}

#[test]
fn fourth_node_that_died_can_be_forgotten() {
    let [n1, n2, n3] = founded(None);
    join("n4", None, &n1).kill();
    until("n4 is forgotten", || {
        let (status, output) = client(&n3, &["forget", "n4"]);
        when(status == 0, output)
    });
    has_shrunk(&n1);
    n2.kill();

    let n2 = join("n2", None, &n1);
    meet(&[&n1, &n2, &n3]);
    assert!(kept(&n2) > 0);
}

/// Follows the steps of "Rename a node" in `docs/operate/upgrading.md`, then restarts another node to check that the quorum
/// still works.
#[test]
fn renamed_node_leaves_a_working_quorum() {
    let [n1, n2, n3] = founded(None);
    let renamed = join("n3b", None, &n1);
    stop(n3);
    meet(&[&n1, &n2, &renamed]);
    assert_eq!(client(&n1, &["forget", "n3"]).0, 0);

    has_shrunk(&n1);
    stop(n2);
    let n2 = join("n2", None, &n1);
    meet(&[&n1, &n2, &renamed]);
    assert_eq!(kept(&n2), COUNT);
}

#[test]
fn two_of_three_with_disks_serve() {
    let disks = tempfile::tempdir().unwrap();
    let [n1, n2, n3] = founded(Some(disks.path()));
    let on_n1 = agreed(&[&n1, &n2, &n3], COUNT)
        .values()
        .filter(|(node, _)| node == "n1")
        .count();
    n3.kill();
    n2.kill();
    let n2 = join("n2", Some(disks.path()), &n1);
    agreed(&[&n1, &n2], COUNT);
    assert_eq!(kept(&n2), on_n1);

    n1.kill();
    n2.kill();
    let n1 = start("n1", Some(disks.path()), &[]);
    let n2 = join("n2", Some(disks.path()), &n1);
    agreed(&[&n1, &n2], COUNT);
}
