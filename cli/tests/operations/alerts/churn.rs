//! Ten minutes of ordinary operation, in which no alert may fire.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use super::Job;
use crate::support::certificates::Certificates;
use crate::support::cluster::{CHILDREN, add, meet, start_counters};
use crate::support::process::{Node, assert_prints};

const LENGTH: Duration = Duration::from_secs(600);

pub(super) fn under_a_quorum(job: &Job<'_>) {
    let certificates = Certificates::new();
    let store = format!("sqlite:{}", job.path("store.db"));
    let start = |number: usize| {
        let name = format!("n{number}");
        let own = ["--tls", &certificates.make(&name), "--data-dir", &job.path(&name), "--store", &store];
        job.node(number, 3, &[&own[..], &["--partition", "majority:3", "--migration", "hot"]].concat())
    };

    churn(job, start, |node, id| {
        let later = json!({"later": {"add": 1, "after_ms": 8_000}});
        let answer = node.post(&format!("/v1/hubs/demo/durable/tally/{id}/call"), &later);
        assert_eq!(answer.0, 200, "{answer:?}");
    });
}

pub(super) fn with_defaults(job: &Job<'_>) {
    churn(job, |number| job.node(number, 3, &[]), |_, _| {});
}

fn stop(node: Node) {
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success(), "{log:#?}");
}

/// Runs rounds of ordinary operation and asserts that no alert fires. In each round, children are added, one node is
/// drained, every node restarts, and a fourth node joins and leaves.
fn churn(job: &Job<'_>, start: impl Fn(usize) -> Node, also: impl Fn(&Node, &str)) {
    job.discover(3);
    let mut nodes = Vec::from_iter((1..=3).map(&start));
    let began = Instant::now();

    let mut steps = 0;
    let mut rounds = 0;
    let mut work = |nodes: &[Node]| {
        meet(&Vec::from_iter(nodes));
        for node in nodes.iter() {
            assert_prints(node, &["ready", "--wait"], "");
        }

        let node = &nodes[steps % nodes.len()];
        let prefix = format!("s{steps}-");
        start_counters(node, &prefix, 6);

        for id in (0..6).map(|n| format!("{prefix}{n}")) {
            add(node, &id, 1);
            also(node, &id);
        }

        let ids = [0, 1, 2].map(|n| format!("{prefix}{n}"));
        assert_eq!(node.delete(CHILDREN, &json!({ "ids": ids })).1["status"], "ok");

        steps += 1;
        // Pause for one scrape interval, so that Prometheus samples the cluster after each step.
        sleep(Duration::from_secs(10));
    };

    while began.elapsed() < LENGTH {
        work(&nodes);
        let drained = &nodes[rounds % 3];
        assert_prints(drained, &["drain", &drained.name], "");

        work(&nodes);
        assert_prints(drained, &["undrain", &drained.name], "");

        for at in 0..3 {
            stop(nodes.remove(at));
            sleep(Duration::from_secs(5));
            nodes.insert(at, start(at + 1));
            work(&nodes);
        }

        job.discover(4);
        nodes.push(start(4));
        work(&nodes);
        stop(nodes.remove(3));
        job.discover(3);
        rounds += 1;
    }

    work(&nodes);
    let mut log = nodes.iter().flat_map(Node::log);
    assert_eq!(log.find(|line| line.contains("an operator's") || line.contains("run twice")), None);

    eprintln!("{rounds} rounds of churn in {:?}; these fired: {:?}", began.elapsed(), job.fired());
    assert_eq!(job.fired(), BTreeSet::new());
}
