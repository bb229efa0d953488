//! An operator's slips with commands and flags that can end ordinary children.

use serde_json::json;

use crate::support::cluster::{add, cluster_with, meet, settled, start_counters};
use crate::support::process::{Node, assert_prints, client};

const COUNT: usize = 100;

fn fails(node: &Node, args: &[&str], words: &str) {
    let (status, printed) = client(node, args);
    assert!(
        status == 1 && printed.contains(words),
        "{args:?} ended with {status} and said {printed:?}, not {words:?}"
    );
}

fn all_count_to(node: &Node, value: i64) {
    for at in 0..COUNT {
        assert_eq!(add(node, &format!("c{at}"), 1), value, "c{at}");
    }
}

#[test]
fn leave_hub_stays_at_its_deadline_and_leaves_no_drain_behind() {
    for migration in ["--migration=hot", "--migration=cold"] {
        let dir = tempfile::tempdir().unwrap();
        let usual = [migration, "--set=concurrent_moves=1"];
        let n1 = Node::start("n1", &usual);
        let flags = [&usual[..], &["--join", &n1.listen, "--data-dir", dir.path().to_str().unwrap()]].concat();
        let n2 = Node::start("n2", &flags);
        meet(&[&n1, &n2]);
        start_counters(&n1, "c", COUNT);
        all_count_to(&n1, 1);
        let has_its_share = |n2: &Node| {
            assert!(settled(&[&n1, n2], COUNT).values().any(|(node, _)| node == "n2"));
            assert_eq!(n2.get("/v1/hubs/demo/steering").1["nodes"]["n2"]["draining"], json!(false));
        };

        fails(&n2, &["leave-hub", "n2", "--timeout", "3"], "remain after 3ms");
        has_its_share(&n2);
        all_count_to(&n1, 2);
        assert_prints(&n2, &["leave-hub", "n2"], "n2 has left");
        all_count_to(&n1, 3);
        fails(&n2, &["doctor", "--json"], "no_hub");
        has_its_share(&n2.restart(&flags));
    }
}

#[test]
fn only_force_ends_a_child_that_cannot_move() {
    let [n1, n2] = cluster_with(["n1", "n2"], &["--distribution", "guided"]);
    assert_prints(&n2, &["start", "tied", "--kind", "counter", "--on", "n2", "--timeout", "60s"], "tied");

    add(&n2, "tied", 7);
    fails(&n2, &["leave-hub", "n2", "--timeout", "200"], "n2 stays");
    fails(&n2, &["drain", "n2", "--timeout", "200"], "still run");
    fails(&n2, &["leave-hub", "n2", "--timeout", "200"], "n2 stays");
    assert_eq!(n2.get("/v1/hubs/demo/steering").1["nodes"]["n2"]["draining"], json!(true));
    assert_eq!(add(&n2, "tied", 0), 7);
    assert!(
        client(&n2, &["leave-hub", "n2", "--timeout", "200", "--force"])
            .1
            .contains("n2 has left")
    );

    drop(n2);
    meet(&[&n1]);
    assert_prints(&n1, &["leave-hub", "n1"], "a leave ends its 1 children");
}

#[test]
fn a_reset_does_not_lock_a_serving_hub() {
    let node = Node::start("n1", &["--partition", "majority:1", "--set", "first_start=true"]);
    node.ready();
    fails(&node, &["reset-cluster-size", "11"], "would lock hub `demo`");
    start_counters(&node, "c", 1);
    assert_prints(&node, &["reset-cluster-size", "11", "--force"], "is now 11");

    node.logs(&["the hub is locked"]);
    assert_prints(&node, &["reset-cluster-size", "1"], "a reset runs every child twice");
}

#[test]
#[cfg(target_os = "linux")]
fn a_terminal_must_confirm_an_act_that_loses_states() {
    let node = Node::start("n1", &["--label", "ssd"]);
    node.ready();
    assert_prints(&node, &["start", "tied", "--kind", "counter", "--requires", "ssd", "--timeout", "60s"], "tied");

    add(&node, "tied", 7);
    for (line, words) in [
        ("set-labels --node n1 gpu", "such as tied"),
        ("settings --set migration=hot:handover=false", "turns `handover` off"),
        ("leave-hub n1", "no other node"),
    ] {
        let (status, printed) = crate::target_node::at_a_terminal(&node, line, "");
        assert!(status == 2 && printed.contains(words), "{line}: {printed}");
        assert_eq!(add(&node, "tied", 0), 7);
    }
    assert_eq!(crate::target_node::at_a_terminal(&node, "set-labels --node n1 ssd gpu", "").0, 0);
    assert_eq!(crate::target_node::at_a_terminal(&node, "leave-hub n1", "yes").0, 0);
}

#[test]
fn quorums_that_protect_nothing_warn_at_the_start() {
    for (flags, words) in [
        (&["--partition=majority:1"][..], "majority:N"),
        (&["--partition=static:2:startup_confirm=false"], "startup-confirm"),
        (&["--partition=majority:3", "--set=first_start=true"], "remove `first_start`"),
    ] {
        Node::start("n1", flags).logs(&["WARN", words]);
    }
}
