//! Overloads that have broken the membership of other systems.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::hook::HookEvent;
use process_hub_simtests::scenario::Cluster;

/// Enough for the nodes to ping.
const NODES: usize = 16;

fn cluster(running: usize) -> Cluster {
    let mut c = Cluster::unbooted(NODES, |hub| {
        let usual = HubConfig::new(hub.id.clone());
        hub.synchronization = usual.synchronization;
        hub.barrier_timeout = usual.barrier_timeout;
        hub.partition = Partition::Divergence;
    });

    c.cost_of(|c| c.boot_in_turn(running));
    c
}

/// Asserts that no healthy node has dropped another.
fn assert_no_drops(c: &Cluster, ill: &[&str]) {
    let is_drop =
        |hook: &&HookEvent| matches!(hook, HookEvent::PreNodeLeave { node } if !ill.contains(&node.node.as_str()));
    for node in c.up().iter().filter(|node| !ill.contains(&node.as_str())) {
        assert_eq!(c.hooks(node).filter(is_drop).count(), 0, "{node}");
    }
}

/// <https://github.com/hashicorp/consul/issues/916>
#[test]
fn overloaded_nodes_get_no_healthy_node_dropped() {
    let mut c = cluster(NODES);
    let ill = ["n2", "n3"];
    for node in &ill {
        c.slow(node, Duration::from_millis(100));
    }
    c.run_for_secs(20);
    assert_no_drops(&c, &ill);
}

/// <https://github.com/hashicorp/consul/issues/5928>
#[test]
fn node_that_receives_nothing_gets_no_healthy_node_dropped() {
    let mut c = cluster(NODES);
    for node in 2..=NODES {
        c.cut_one_way(&format!("n{node}"), "n1");
    }
    c.run_for_secs(15);
    assert_no_drops(&c, &["n1"]);
}

/// <https://github.com/akkadotnet/akka.net/issues/4849>
#[test]
fn sudden_growth_on_slow_hosts_drops_no_node() {
    let mut c = cluster(3);
    for node in 1..=NODES {
        c.slow(&format!("n{node}"), Duration::from_millis(5));
    }
    for node in 4..=NODES {
        c.boot(&format!("n{node}"));
    }

    c.run_for_secs(30);
    assert_no_drops(&c, &[]);
    c.assert_converged();
}

/// <https://github.com/hashicorp/consul/issues/5567>
#[test]
fn storm_ends_with_the_overload() {
    let mut c = cluster(NODES);
    let calm = c.frames_at_rest();

    for node in &c.up() {
        c.slow(node, Duration::from_millis(100));
    }
    c.crash("n2");
    c.run_for_secs(40);

    for node in &c.up() {
        c.slow(node, Duration::ZERO);
    }
    c.settle();

    let after = c.frames_at_rest();
    assert!(after <= 2 * calm, "{calm} frames before, {after} after");
    c.assert_converged();
}
