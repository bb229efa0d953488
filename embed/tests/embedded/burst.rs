//! A burst of requests only takes longer.

use std::time::Duration;

use process_hub_core::config::limits;
use process_hub_core::driver::Reply;
use process_hub_core::request::CallError;
use process_hub_core::spec::ChildSpec;

use crate::net::{Cluster, NODES};
use crate::size;

const TIMEOUT: Duration = Duration::from_secs(60);

fn spec(name: String) -> ChildSpec {
    ChildSpec::new(name.parse().unwrap(), "counter".parse().unwrap(), [])
}

fn call_each(cluster: &mut Cluster, prefix: &str, children: usize) -> Vec<Reply> {
    for number in 0..children {
        cluster.nodes[0].call_or_start(spec(format!("{prefix}{number}")), "x", TIMEOUT);
    }
    while cluster.replies.len() < children {
        cluster.run(Duration::from_millis(1));
        assert!(cluster.is_formed(), "a node has lost its lease or a peer");
    }
    std::mem::take(&mut cluster.replies)
}

/// A pump takes few inputs here, so that the backlog lasts far longer than a lease.
#[test]
fn burst_costs_neither_a_lease_nor_a_state() {
    let inputs_per_pump = size(32, 256);
    let mut cluster = Cluster::new(&NODES, |setup| setup.inputs_per_pump = inputs_per_pump);
    cluster.run(Duration::from_secs(12));
    call_each(&mut cluster, "old", 90);

    for (prefix, children, count) in [("new", size(6_000, 60_000), 1), ("old", 90, 2)] {
        let replies = call_each(&mut cluster, prefix, children);
        assert_eq!(replies.iter().find(|reply| **reply != Reply::Call(Ok(vec![count].into()))), None);
    }
    assert!(cluster.most_replies <= inputs_per_pump);
}

/// The second node needs far longer than a lease for its backlog, and the links that carry its votes break meanwhile.
#[test]
fn new_links_overtake_a_backlog() {
    let mut cluster = Cluster::new(&NODES, |setup| {
        if setup.node.name.as_str() == "n2" {
            setup.inputs_per_pump = 4;
        }
    });
    cluster.run(Duration::from_secs(12));
    call_each(&mut cluster, "old", 30);

    let children = Vec::from_iter(cluster.nodes[1].serving().map(|(instance, _)| instance.spec.id.clone()));
    for child in children.iter().cycle().take(3_000) {
        cluster.nodes[0].call(child.clone(), "x", TIMEOUT);
    }
    cluster.run(Duration::from_millis(200));
    cluster.net.break_links(1);

    for _ in 0..60 {
        cluster.run(Duration::from_millis(100));
        assert_eq!(cluster.nodes[1].serving().count(), children.len());
    }
    assert!(!children.is_empty() && cluster.is_formed());
}

#[test]
fn requests_beyond_the_limit_are_refused_by_the_next_pump() {
    let mut cluster = Cluster::new(&NODES, |_| {});
    let child = spec("c".into());
    for _ in 0..limits::OPEN_REQUESTS {
        cluster.nodes[0].call_or_start(child.clone(), "x", TIMEOUT);
    }
    cluster.nodes[0].call(child.id.clone(), "x", TIMEOUT);
    cluster.nodes[0].call_or_start(child.clone(), "x", TIMEOUT);
    cluster.run(Duration::from_millis(1));

    let refusal = Reply::Call(Err(CallError::Overloaded(child.id)));
    assert_eq!(cluster.replies[..2], [refusal.clone(), refusal]);
    assert!(cluster.most_replies <= 2 + 1_024);
}
