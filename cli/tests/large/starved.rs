//! Takeovers on nodes that have only a tenth of a core each.

use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::cluster::{add, start_counters};
use crate::support::http::text;
use crate::support::process::{Node, PROGRAM};
use crate::support::{ports, until, when};

/// The processor time that a node gets in each `PERIOD`. It is also the unit of the times in `/proc`.
const QUOTA: Duration = Duration::from_millis(10);
const PERIOD: Duration = Duration::from_millis(100);

/// Limits a node's processor time as a container's quota would, by stopping its process. Drop it before the node, whose
/// process id may be reused.
struct Throttle(Option<(Sender<()>, JoinHandle<()>)>);

impl Throttle {
    fn new(node: &Node) -> Self {
        let id = node.os_pid();
        let (end, ended) = channel();
        let signal = move |signal| kill_process(Pid::from_raw(id.try_into().unwrap()).unwrap(), signal).unwrap();
        let thread = thread::spawn(move || {
            let mut paid = quotas_used(id);
            let mut owes_until = Instant::now();
            while ended.recv_timeout(QUOTA / 2) == Err(RecvTimeoutError::Timeout) {
                let used = quotas_used(id);
                if used > paid {
                    // Unused time is not saved up beyond one period.
                    owes_until = owes_until.max(Instant::now() - PERIOD) + PERIOD * (used - paid);
                    paid = used;
                    signal(Signal::STOP);
                    thread::sleep(owes_until.saturating_duration_since(Instant::now()));
                    signal(Signal::CONT);
                }
            }
        });

        Self(Some((end, thread)))
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        if let Some((end, thread)) = self.0.take() {
            drop(end);
            let _ = thread.join();
        }
    }
}

/// The user and system time of a process, in units of `QUOTA`.
fn quotas_used(id: u32) -> u32 {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    fields.skip(11).take(2).map(|ticks| ticks.parse::<u32>().unwrap()).sum()
}

fn metric(node: &Node, name: &str) -> u64 {
    let all = text(&format!("{}/metrics", node.admin));
    all.lines()
        .find(|line| line.starts_with(name))
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

/// Waits until all `nodes` serve together, and the numbers of children on the nodes satisfy `is_wanted`. Returns those
/// numbers.
fn running(nodes: &[&Node], is_wanted: impl Fn(&Value) -> bool) -> Value {
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    let is_done = |hub: &Value| hub["locked"] != true && hub["nodes"] == json!(names) && is_wanted(&hub["running"]);
    let mut hubs: Vec<Value> = Vec::new();
    while hubs.is_empty() || !hubs.iter().all(is_done) {
        // Starved nodes may take any time, as long as they make progress.
        hubs = until(&format!("{names:?} make progress"), || {
            // Answers cost the nodes processor time too.
            thread::sleep(5 * PERIOD);
            let now: Vec<Value> = nodes.iter().map(|node| node.get("/v1/hubs").1[0].take()).collect();
            when(now != hubs, now)
        });
    }

    hubs[0]["running"].take()
}

/// `STARVED_PROGRAM` names the program, and `STARVED_CHILDREN` sets the number of children. The defaults suit an
/// unoptimised build; `.ci/run starved` uses a release build and 100,000 children.
#[test]
#[ignore = "long"]
fn starved_survivors_keep_their_states() {
    let program = std::env::var("STARVED_PROGRAM").unwrap_or_else(|_| PROGRAM.to_owned());
    let count: u64 = std::env::var("STARVED_CHILDREN").map_or(1_000, |count| count.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let addrs = [(); 3].map(|()| ports::closed().to_string());
    let start = |at: usize, first_start: bool| {
        let name = format!("n{}", at + 1);
        let mut command = Command::new(&program);
        // Under a quota of less than two cores, tokio starts one worker.
        command.env("TOKIO_WORKER_THREADS", std::env::var("TOKIO_WORKER_THREADS").as_deref().unwrap_or("1"));

        let data = dir.path().join(&name);
        let join = addrs.join(",");
        let first = format!("first_start={first_start}");
        let place = ["--listen", &addrs[at], "--join", &join, "--data-dir", data.to_str().unwrap(), "--set", &first];
        let hub = ["--partition", "majority:3", "--migration", "cold:handover"];
        Node::start_by(command, &name, &[&place[..], &hub].concat())
    };
    let on = |running: &Value, names: &[&str]| names.iter().filter_map(|name| running[name].as_u64()).sum::<u64>();
    let [n1, n2, mut n3] = [0, 1, 2].map(|at| start(at, true));
    running(&[&n1, &n2, &n3], |_| true);
    for from in (0..count).step_by(10_000) {
        start_counters(&n1, &format!("c{from}-"), (count - from).min(10_000).try_into().unwrap());
    }
    let spread = running(&[&n1, &n2, &n3], |running| on(running, &["n1", "n2", "n3"]) == count);
    let survives = |id: &String| n1.get(&format!("/v1/hubs/demo/children/{id}")).1["placements"][0]["node"] != "n3";
    let sample: Vec<String> = (0..count.min(60))
        .map(|number| format!("c0-{number}"))
        .filter(survives)
        .collect();
    for id in sample.iter() {
        assert_eq!(add(&n1, id, 1), 1);
    }
    let losses =
        || [&n1, &n2].map(|it| ["locks", "lost_states"].map(|of| metric(it, &format!("process_hub_{of}_total"))));
    let before = losses();

    let _throttles = [&n1, &n2].map(Throttle::new);
    for kill in 1..=5 {
        let killed = Instant::now();
        n3.kill();
        running(&[&n1, &n2], |running| on(running, &["n1", "n2"]) == count);

        let takeover = killed.elapsed();
        let returned = Instant::now();
        assert_eq!(losses(), before, "locks and lost states of the survivors, after takeover {kill}");

        n3 = start(2, false);
        let _throttle = Throttle::new(&n3);
        running(&[&n1, &n2, &n3], |running| *running == spread);
        println!("kill {kill}: taken over after {takeover:.1?}, moved back after {:.1?}", returned.elapsed());
        assert_eq!(losses(), before, "locks and lost states of the survivors, after return {kill}");

        for id in sample.iter() {
            assert_eq!(add(&n1, id, 1), kill + 1, "{id}");
        }
    }
}
