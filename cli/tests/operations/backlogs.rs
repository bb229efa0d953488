//! Nodes join and leave while callers keep a backlog of 6 MB on one link of 2 Mbit/s. All nodes have the default times.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::{CHILDREN, Places, TIMEOUT_MS, add, agreed, meet, settled, start_counters};
use crate::support::namespaces::Namespaces;
use crate::support::processes::Cluster;
use crate::support::{http, until, when};

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const SENDER: usize = 1;
const RECEIVER: usize = 2;
const JOINER: usize = 4;
const ASIDE: [&str; 2] = ["--label", "aside"];
const COUNTERS: usize = 30;
const TIMED: usize = 4;
/// The admin API admits 32 connections from one address.
const CALLERS: usize = 24;
const CALL_BYTES: usize = 250_000;

/// Callers that each send one large call after the other over the slow link.
#[derive(Default)]
struct Backlog {
    answered: AtomicUsize,
    has_ended: AtomicBool,
}

impl Backlog {
    fn call_until_ended(&self, url: &str) {
        let message = json!("x".repeat(CALL_BYTES));
        while !self.has_ended.load(Ordering::Relaxed) {
            match http::ask("POST", url, &message).0 {
                200 => drop(self.answered.fetch_add(1, Ordering::Relaxed)),
                _ => thread::sleep(Duration::from_secs(1)),
            }
        }
    }
}

/// Ends the callers, also when the test fails.
struct Running<'a> {
    backlog: &'a Backlog,
    cluster: Cluster<Namespaces>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.backlog.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Cluster<Namespaces> {
    /// Starts an echo that is pinned to the receiver, and returns the URL by which the sender calls it.
    fn start_echo(&self) -> String {
        let node = &self.nodes[SENDER];
        let echo = json!({ "children": [{ "id": "echo", "kind": "echo" }], "timeout_ms": TIMEOUT_MS });
        assert_eq!(node.post(CHILDREN, &echo).0, 200);
        let (status, answer) = node.post(&format!("{CHILDREN}/echo/migrate"), &json!({ "to": NAMES[RECEIVER] }));
        assert_eq!(status, 200, "{answer}");
        format!("{}{CHILDREN}/echo/call?timeout_ms={TIMEOUT_MS}", node.admin)
    }

    /// Starts children that belong to neither end of the slow link, and returns how long that takes.
    fn timed_start(&self, prefix: &str) -> Duration {
        let spec = |number| json!({ "id": format!("{prefix}{number}"), "kind": "counter", "requires": ["aside"] });
        let request = json!({ "children": Vec::from_iter((0..TIMED).map(spec)), "timeout_ms": TIMEOUT_MS });

        let began = Instant::now();
        assert_eq!(self.nodes[0].post(CHILDREN, &request).1["status"], "ok");
        began.elapsed()
    }

    /// Asserts that each counter has kept its 1, and that only those of the leavers and the joiner have moved.
    fn assert_kept(&self, before: &Places, leavers: &[usize]) {
        let after = settled(&self.all(), before.len());
        for (id, place) in before.iter().filter(|(id, _)| id.starts_with('c')) {
            let node = self.nodes.iter().find(|node| node.name == after[id].0).unwrap();
            assert_eq!(add(node, id, 0), 1, "{id} of {place:?}");

            let may_move = node.name == NAMES[JOINER] || leavers.iter().any(|at| NAMES[*at] == place.0);
            assert!(may_move || after[id] == *place, "{id} has moved from {place:?} to {:?}", after[id]);
        }
    }
}

/// Lets `leavers` leave together under the backlog. With `joins`, another node joins at the same time.
fn change_members(leavers: &[usize], joins: bool) {
    change_members_behind("128k", 2, leavers, joins);
}

/// The network buffers up to `buffer`, and the members change once `answers` large calls have been answered.
fn change_members_behind(buffer: &str, answers: usize, leavers: &[usize], joins: bool) {
    let Some(network) = Namespaces::or_skipped(&NAMES) else { return };
    network.callers().within(|| {
        let mut cluster = Cluster::new(network, &NAMES, &["--leave-delay", "0"]);
        for at in 0..JOINER {
            let is_end = [SENDER, RECEIVER].contains(&at);
            cluster.start(at, if is_end { &[] } else { &ASIDE });
        }
        meet(&cluster.all());
        start_counters(&cluster.nodes[0], "c", COUNTERS);
        cluster.counts(COUNTERS, 0);
        let url = cluster.start_echo();

        cluster.site.throttle(NAMES[SENDER], NAMES[RECEIVER], "2mbit", buffer);
        let idle_start = cluster.timed_start("idle");

        let backlog = Backlog::default();
        thread::scope(|scope| {
            let cluster = &mut Running { backlog: &backlog, cluster };
            let cluster = &mut cluster.cluster;
            for _ in 0..CALLERS {
                scope.spawn(|| backlog.call_until_ended(&url));
            }
            until("the backlog stands", || when(backlog.answered.load(Ordering::Relaxed) >= answers, ()));

            let busy_start = cluster.timed_start("busy");
            let answered = backlog.answered.load(Ordering::Relaxed);
            println!("a start took {idle_start:?} without the backlog, and {busy_start:?} with it");
            assert!(answered < answers + CALLERS / 2, "the start has waited behind the backlog");

            let before = agreed(&cluster.all(), COUNTERS + 2 * TIMED + 1);
            for at in leavers {
                cluster.signal(*at, Signal::TERM);
            }
            if joins {
                cluster.start(JOINER, &ASIDE);
            }
            for at in leavers {
                let (has_succeeded, log) = cluster.reap(*at);
                assert!(has_succeeded, "{log:#?}");
            }
            cluster.assert_kept(&before, leavers);
        });
    });
}

#[test]
fn a_bystander_leaves() {
    change_members(&[3], false);
}

#[test]
fn two_bystanders_leave_while_a_node_joins() {
    change_members(&[0, 3], true);
}

#[test]
fn a_node_joins() {
    change_members(&[], true);
}

/// No lane overtakes the bytes in that buffer, which delay a mark for longer than `barrier_timeout`.
#[test]
fn a_node_joins_while_the_network_buffers_eight_seconds() {
    change_members_behind("2m", 12, &[], true);
}

#[test]
fn the_sender_leaves() {
    change_members(&[SENDER], false);
}

#[test]
fn the_receiver_leaves() {
    change_members(&[RECEIVER], false);
}

#[test]
fn both_ends_leave_while_a_node_joins() {
    change_members(&[SENDER, RECEIVER], true);
}
