//! Tests nodes on an overloaded machine. This is a separate test binary, because the load would make other tests time
//! out.

// The tests control their nodes with signals.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a test ends where what it needs is not there")]

#[path = "cluster/support/mod.rs"]
#[expect(dead_code, reason = "the tests of clusters use all of it")]
mod support;

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use support::cluster::{CHILDREN, Places, agreed, cluster, with_state};
use support::process::Node;

/// Shell processes that spin to load the CPU. Dropping this value kills them.
struct Busy(Vec<Child>);

impl Busy {
    fn new(count: usize) -> Self {
        let count = (0..count).map(|_| {
            let mut shell = Command::new("sh");
            shell.args(["-c", "while :; do :; done"]).stdin(Stdio::null()).spawn().unwrap()
        });
        Self(count.collect())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// `BUSY_RUNS`, `BUSY_CHILDREN` and `BUSY_SHELLS` set the number of runs, children and spinning shells. The defaults
/// are small; `.ci/run overload` uses 3,000 children and 40 shells.
#[test]
fn overload_causes_no_false_deaths_or_restarts() {
    let number = |name, usual| std::env::var(name).map_or(usual, |value| value.parse().unwrap());
    for _ in 0..number("BUSY_RUNS", 1) {
        start_under_load(number("BUSY_CHILDREN", 300), number("BUSY_SHELLS", 8));
    }
}

fn start_under_load(count: usize, shells: usize) {
    let nodes = cluster(["n1", "n2", "n3"]);
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let watchers: Vec<_> = nodes.iter().map(|node| scope.spawn(|| ever_down(node, &over))).collect();
        let busy = Busy::new(shells);
        let children: Vec<Value> = (0..count).map(|n| json!({"id": format!("c{n}"), "kind": "counter"})).collect();
        let (status, result) = nodes[0].post(CHILDREN, &json!({ "children": children, "timeout_ms": 100_000 }));
        drop(busy);
        over.store(true, Ordering::Relaxed);

        let down: Vec<_> = watchers.into_iter().flat_map(|watcher| watcher.join().unwrap()).collect();
        assert!(down.is_empty(), "{down:?}");
        assert_eq!((status, &result["status"]), (200, &json!("ok")));
    });

    let places = agreed(&nodes.each_ref(), count);
    assert_eq!(started(&places), count as u64, "none was started twice");
}

/// Polls `node` until `over` is set, and collects the members that it reports as down.
fn ever_down(node: &Node, over: &AtomicBool) -> Vec<(String, Vec<String>)> {
    let mut found = Vec::new();
    while !over.load(Ordering::Relaxed) {
        let down = with_state(node, "down");
        if !down.is_empty() {
            found.push((node.name.clone(), down));
        }
        thread::sleep(Duration::from_millis(100));
    }

    found
}

/// The total number of instances started: the sum of each node's highest pid sequence number.
fn started(places: &Places) -> u64 {
    let mut last = BTreeMap::new();
    for (node, pid) in places.values() {
        let sequence: u64 = pid.rsplit('/').next().unwrap().parse().unwrap();
        let last = last.entry(node).or_insert(0);
        *last = sequence.max(*last);
    }

    last.values().sum()
}
