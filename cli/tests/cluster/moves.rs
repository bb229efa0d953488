//! Moves the durable children while a node that is cut off keeps acknowledging calls. `MOVES` sets how often.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::thread;

use serde_json::json;

use crate::backup::{HUB, url};
use crate::support::cluster::{meet, sees};
use crate::support::links::{Doors, Links};
use crate::support::process::{Node, client};
use crate::support::{until, when};

const CALLERS: usize = 2;

fn move_once(old: &str, new: &str) {
    let mut doors = Doors::new(&["n1", "n2"]);
    let [n1, n2] = [0, 1].map(|at| doors.start(at, &["--store", old]));
    meet(&[&n1, &n2]);
    for node in [&n1, &n2] {
        until("the node serves", || when(node.get("/v1/ready/durable").0 == 200, ()));
    }
    doors.cut(&["n1"], &["n2"], &mut rand::SeedableRng::seed_from_u64(0));
    sees(&n1, &["n1"]);
    sees(&n2, &["n2"]);
    let acknowledged = [const { AtomicI64::new(0) }; CALLERS];
    let has_moved = AtomicBool::new(false);
    let (status, printed) = thread::scope(|scope| {
        for (id, last) in acknowledged.iter().enumerate() {
            let admin = &n2.admin;
            let has_moved = &has_moved;
            scope.spawn(move || {
                let url = format!("{admin}{HUB}/durable/tally/t{id}/call?timeout_ms=1000");
                until("the node refuses calls after the move", || {
                    loop {
                        let (status, reply) = crate::support::http::ask("POST", &url, &json!({"add": 1}));
                        let Some(value) = reply["value"].as_i64() else { return when(has_moved.load(SeqCst), status) };
                        last.store(value, SeqCst);
                    }
                });
            });
        }

        until("calls succeed", || when(acknowledged.iter().all(|last| last.load(SeqCst) > 0), ()));
        let moved = client(&n1, &["durable", "move", "--store", new]);
        has_moved.store(true, SeqCst);
        moved
    });
    assert_eq!(status, 0, "{printed}");
    drop((n1, n2));

    let node = Node::start("n3", &["--store", new, "--set", "first_start=true"]);
    for (id, last) in acknowledged.map(AtomicI64::into_inner).into_iter().enumerate() {
        let (_, stored) = node.get(&format!("{HUB}/durable/tally/t{id}"));
        assert!(
            stored["state"]["value"].as_i64() >= Some(last),
            "call {last} was acknowledged, but t{id} is {stored}"
        );
    }
    assert!(!printed.contains("copied again"), "{printed}");
}

fn move_repeatedly(store: impl Fn(&str) -> Option<String>) {
    for number in 0..std::env::var("MOVES").map_or(1, |count| count.parse().unwrap()) {
        let Some((old, new)) = store(&format!("old_{number}")).zip(store(&format!("new_{number}"))) else { return };
        move_once(&old, &new);
    }
}

#[test]
fn a_move_from_sqlite_loses_no_call_of_a_cut_off_node() {
    let dir = tempfile::tempdir().unwrap();
    move_repeatedly(|name| Some(url(dir.path(), name)));
}

#[cfg(feature = "postgres")]
#[test]
fn a_move_from_postgres_loses_no_call_of_a_cut_off_node() {
    move_repeatedly(crate::support::new_database);
}
