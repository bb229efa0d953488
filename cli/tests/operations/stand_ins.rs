//! Durable children on a node without a quorum.

use serde_json::json;

use crate::support::links::{Doors, Links};
use crate::support::{until, when};

#[test]
fn a_locked_node_serves_durable_children_and_loses_no_state() {
    let dir = tempfile::tempdir().unwrap();
    let mut doors = Doors::new(&["n1", "n2", "n3"]);
    let store = format!("--store=sqlite:{}", dir.path().join("store.db").display());
    let mut start = |at| doors.start(at, &[&store, "--partition=majority:3", "--set=migration=cold:handover"]);
    let first = start(0);
    crate::support::http::refused(&first.get("/v1/ready/durable"), 503, "unserved");
    let nodes = [first, start(1), start(2)];
    let shows = |at: usize, path, status| until(path, || when(nodes[at].get(path).0 == status, nodes[at].get(path)));
    let mut sum = 0;
    let mut add_through = |at: usize| {
        shows(at, "/v1/ready/durable", 200);
        sum += 1;
        for id in 0..10 {
            let path = format!("/v1/hubs/demo/durable/tally/t{id}/call?timeout_ms=60000");
            assert_eq!(nodes[at].post(&path, &json!({"add": 1})), (200, json!({"value": sum})));
        }
    };
    for at in 0..3 {
        drop(shows(at, "/v1/ready", 200));
    }
    (0..3).for_each(&mut add_through);

    doors.cut(&["n1", "n2"], &["n3"], &mut rand::SeedableRng::seed_from_u64(0));
    shows(2, "/v1/ready", 503);
    [2, 1, 0, 2].into_iter().for_each(&mut add_through);

    doors.heal();
    shows(2, "/v1/ready", 200);
    until("the stand-ins end", || {
        let last = nodes[2].log().into_iter().rfind(|line| line.contains("stands in")).unwrap();
        when(last.contains("no longer"), last)
    });
    (0..3).for_each(add_through);
    assert_eq!(nodes[2].log().into_iter().find(|line| line.contains("lost their states")), None);
}
