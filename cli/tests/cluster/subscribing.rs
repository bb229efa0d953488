//! Tests subscribing to a child's events, over HTTP and with the `subscribe` command.

use crate::events::Follower;
use crate::support::cluster::cluster_with;
use crate::support::http::refused;
use crate::support::process::{Node, assert_prints};

#[test]
fn the_events_of_a_durable_child_reach_every_node() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("sqlite:{}", dir.path().join("store.db").display());
    let [n1, n2] = cluster_with(["n1", "n2"], &["--store", &store]);
    let mut plain = Follower::start(&n1, &["durable", "subscribe", "tally", "a/b", "--limit", "2"]);
    let json = Follower::start(&n2, &["durable", "subscribe", "tally", "a/b", "--json"]);

    plain.prints("gap");
    json.prints(r#"{"gap":true}"#);
    assert_prints(&n1, &["durable", "call", "tally", "a/b", r#"{"add":3}"#], r#"{"value":3}"#);
    assert_prints(&n2, &["durable", "call", "tally", "a/b", r#"{"later":{"add":4,"after_ms":1}}"#], r#"{"value":3}"#);
    assert_eq!(plain.prints("2 "), ["gap", r#"1 {"value":3}"#, r#"2 {"value":7}"#]);
    assert_eq!(plain.status(), Some(0));
    json.prints(r#"{"event":{"value":7},"number":2}"#);

    // A tally stores no events, so a subscriber that is behind gets a gap.
    let behind = Follower::start(&n2, &["durable", "subscribe", "tally", "a/b", "--after", "1"]);
    behind.prints("gap");
    assert_prints(&n1, &["durable", "call", "tally", "a/b", r#"{"add":1}"#], r#"{"value":8}"#);
    assert_eq!(behind.prints("3 "), ["gap", r#"3 {"value":8}"#]);

    refused(&n1.get("/v1/hubs/demo/durable/tally/a/events?after=last"), 400, "bad_event_id");
    refused(&n1.get("/v1/hubs/demo/durable/cart/a/events"), 404, "unknown_kind");
}

#[test]
fn a_subscriber_learns_that_its_child_has_stopped() {
    let node = Node::start("n1", &[]);
    refused(&node.get("/v1/hubs/demo/children/c/events"), 404, "unknown_child");
    assert_prints(&node, &["start", "c", "--kind", "counter"], "1 started");

    let follower = Follower::start(&node, &["subscribe", "c"]);
    assert_eq!(follower.prints("gap"), ["gap"]);
    assert_prints(&node, &["stop", "c"], "stopped");
    follower.prints_lines(2);
}
