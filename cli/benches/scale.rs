//! Benchmark with many children on a few processes. It times a start, a join and a kill, each until all nodes agree,
//! and measures an idle period.
//!
//! Run it with `cargo bench -p process-hub-cli --bench scale -- --children 100000 --idle 120`. It does a single run,
//! verifies the result in full and prints a table. With a million children the verification takes minutes; `--check 0`
//! compares only the number of children on each node.

#![expect(clippy::unwrap_used, reason = "a bench ends where what it needs is not there")]

#[path = "../tests/cluster/support/mod.rs"]
#[expect(dead_code, reason = "the tests use all of it")]
mod support;

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::cluster::{CHILDREN, Places, agreed, cluster, places};
use support::process::Node;

const LIMIT: Duration = Duration::from_secs(120);

fn main() {
    let count = argument("--children", 10_000);
    let idle = Duration::from_secs(argument("--idle", 5));
    let children = usize::try_from(count).unwrap();
    println!("| {children} counters | |\n|---|---|");
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    let empty = [&n1, &n2, &n3].map(memory);
    start(&[&n1, &n2, &n3], children);
    let checks = argument("--check", 1) != 0;
    let before = if checks { agreed(&[&n1, &n2, &n3], children) } else { Places::new() };
    let check = |nodes: &[&Node], count| if checks { check(nodes, count) } else { stays(nodes) };
    let full = [&n1, &n2, &n3].map(memory);
    let each = full.iter().zip(&empty).map(|(full, empty)| (full - empty) / count);
    row("memory a child known to a node (a third of them run on it), bytes", &each.max().unwrap().to_string());
    rest(&[&n1, &n2, &n3], idle);

    let began = Instant::now();
    let n4 = Node::start("n4", &["--join", &n1.listen]);
    let ready = began.elapsed();
    settled(&[&n1, &n2, &n3, &n4], children);
    row(
        "a fourth node: until all four agree and all is placed",
        &format!("{:?}, {ready:?} of it to start", began.elapsed()),
    );
    let after = check(&[&n1, &n2, &n3, &n4], children);
    let moved = before.iter().filter(|(id, place)| after[*id] != **place);
    let moved: Vec<&String> = moved.map(|(id, _)| id).collect();
    assert!(moved.iter().all(|id| after[*id].0 == "n4"), "children move only to the new node");
    row("of these moved, all to the fourth", &running(&n4)["n4"].to_string());
    let lost = [&n1, &n2, &n3, &n4].map(|node| node.log().iter().filter(|line| line.contains("link down")).count());
    row("links lost until then, by node", &format!("{lost:?}"));
    if lost != [0; 4] {
        [&n1, &n2, &n3, &n4].iter().for_each(|node| eprintln!("{}", node.log().join("\n")));
    }

    let began = Instant::now();
    n2.kill();
    settled(&[&n1, &n3, &n4], children);
    row("kill -9 of one: until the others agree and all is placed", &format!("{:?}", began.elapsed()));
    let last = check(&[&n1, &n3, &n4], children);
    assert!(after.iter().all(|(id, place)| place.0 == "n2" || last[id] == *place), "only the children of n2 move");
}

fn start(nodes: &[&Node; 3], count: usize) {
    let children: Vec<Value> = (0..count).map(|n| json!({"id": format!("c{n}"), "kind": "counter"})).collect();
    let body = json!({ "children": children, "timeout_ms": 100_000 });
    let began = Instant::now();
    let (status, result) = nodes[0].post(CHILDREN, &body);
    let answered = began.elapsed();
    assert_eq!((status, &result["status"]), (200, &json!("ok")));
    settled(nodes, count);
    row("one awaited start of all, through HTTP: answered", &format!("{answered:?}"));
    row("... seen by all three nodes", &format!("{:?}", began.elapsed()));
}

/// Measures the largest memory growth and processor use of any node while the cluster is idle.
fn rest(nodes: &[&Node], idle: Duration) {
    let then: Vec<(u64, f64)> = nodes.iter().map(|node| (memory(node), processor_time(node))).collect();
    thread::sleep(idle);
    let mut worst = (0_i64, 0.0_f64);
    for (node, (bytes, seconds)) in nodes.iter().zip(then) {
        let grown = i64::try_from(memory(node)).unwrap() - i64::try_from(bytes).unwrap();
        let used = 100.0 * (processor_time(node) - seconds) / idle.as_secs_f64();
        worst = (worst.0.max(grown), worst.1.max(used));
    }
    row(&format!("{idle:?} at rest: growth of a node, KiB"), &(worst.0 / 1_024).to_string());
    row("... processor time of a node, % of one core", &format!("{:.1}", worst.1));
}

/// Waits until all nodes report the same child counts, adding up to `count`. Polling only counts keeps their load low.
fn settled(nodes: &[&Node], count: usize) {
    let end = Instant::now() + LIMIT;
    loop {
        let views: Vec<BTreeMap<String, u64>> = nodes.iter().map(|node| running(node)).collect();
        let all = views.iter().all(|view| *view == views[0]);
        let complete = views[0].len() == nodes.len() && views[0].values().sum::<u64>() == count as u64;
        if all && complete {
            return;
        }
        assert!(Instant::now() < end, "not within {LIMIT:?}: {views:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn running(node: &Node) -> BTreeMap<String, u64> {
    let (_, hubs) = node.get("/v1/hubs");
    serde_json::from_value(hubs[0]["running"].clone()).unwrap_or_default()
}

/// Verifies, child by child, that all nodes agree on the placement and that it is stable.
fn check(nodes: &[&Node], count: usize) -> Places {
    let all = agreed(nodes, count);
    assert!(nodes.iter().all(|node| places(node).as_ref() == Ok(&all)), "the placement must stay stable");
    all
}

/// Verifies that no child moves for a second, so the measurement did not end in a pause between two waves of moves.
fn stays(nodes: &[&Node]) -> Places {
    let counts = running(nodes[0]);
    thread::sleep(Duration::from_secs(1));
    assert!(nodes.iter().all(|node| running(node) == counts), "children still move");
    Places::new()
}

/// The resident memory of the node's process, in bytes.
fn memory(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.os_pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1_024
}

/// Seconds of processor time so far.
fn processor_time(node: &Node) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.os_pid())).unwrap();
    // The process name in parentheses may contain spaces or parentheses, so split only the text after it.
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    let ticks: f64 = [11, 12].iter().map(|n: &usize| fields[*n].parse::<f64>().unwrap()).sum();
    ticks / 100.0
}

fn row(what: &str, figure: &str) {
    println!("| {what} | {figure} |");
}

fn argument(name: &str, usual: u64) -> u64 {
    let mut arguments = std::env::args().skip_while(|argument| argument != name).skip(1);
    arguments.next().map_or(usual, |value| value.parse().unwrap())
}
