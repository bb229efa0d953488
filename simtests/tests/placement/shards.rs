//! The shards of a durable kind stay evenly spread, which the oracle OWNERS checks whenever the cluster has converged.

use std::time::Duration;

use process_hub_core::request::StartOptions;
use process_hub_core::steering::Steer;
use process_hub_simtests::scenario::Cluster;

const LABEL: &str = "store:00000000000000a7:cart";

fn host_shards(c: &mut Cluster, node: &str) {
    c.steer(node, Steer::Labels([LABEL].into_iter().collect()))
        .expect("it may have labels");
}

/// Lets the cluster converge, checks that nothing moves afterwards, and returns the number of shards on `node`.
fn rest(c: &mut Cluster, node: &str) -> usize {
    c.run_for_secs(10);
    c.settle();
    c.assert_converged();

    let placed = c.placed();
    c.run_for_secs(5);
    assert_eq!(c.placed(), placed);

    placed.values().flatten().filter(|pid| pid.node.as_str() == node).count()
}

/// The ring alone would give n7 44 shards among eight nodes, and 50 among the first seven.
#[test]
fn shards_stay_even_as_nodes_come_and_go() {
    let mut c = Cluster::new(8);
    for node in &c.up() {
        host_shards(&mut c, node);
    }
    c.settle();
    let shards = (0..256)
        .map(|number| c.spec(&format!("cart.shard.{number}")).requires([LABEL]))
        .collect();
    c.start_specs("n1", shards, StartOptions::default()).expect("they are started");
    assert_eq!(rest(&mut c, "n7"), 40);

    c.crash("n8");
    assert_eq!(rest(&mut c, "n7"), 45);
    c.boot("n8");
    c.settle();
    host_shards(&mut c, "n8");
    assert_eq!(rest(&mut c, "n7"), 40);

    c.steer("n1", Steer::Weight(20)).expect("it may have that weight");
    assert!(rest(&mut c, "n1") >= 256 - 7 * 11);
    c.steer("n1", Steer::Drain { deadline: Duration::from_secs(20) })
        .expect("other nodes take its shards");
    assert_eq!(rest(&mut c, "n1"), 0);
}
