//! A node that wakes from a stall, during which members have gone.

use std::time::Duration;

use process_hub_core::hook::HookEvent;
use process_hub_simtests::scenario::Cluster;

/// How often a node has dropped n3 from its view.
fn drops_of_n3(cluster: &Cluster, node: &str) -> usize {
    let is_drop = |hook: &&HookEvent| matches!(hook, HookEvent::PreNodeLeave { node } if node.node.as_str() == "n3");
    cluster.hooks(node).filter(is_drop).count()
}

/// The others would drop the woken node at their `barrier_timeout`, and start blank copies of its children.
#[test]
fn a_woken_node_learns_in_time_which_members_have_gone() {
    let ends: [fn(&mut Cluster, &str); 3] = [Cluster::leave, Cluster::crash, Cluster::switch_off];
    for (way, end) in ends.into_iter().enumerate() {
        for stall in 19..22 {
            let mut cluster = Cluster::unbooted(5, |_| {});
            for node in ["n1", "n2", "n3"] {
                cluster.boot(node);
            }
            cluster.settle();

            let wakes_at = cluster.now() + Duration::from_secs(stall);
            cluster.pause("n3", Duration::from_secs(stall));
            for (new, old) in [("n4", "n1"), ("n5", "n2")] {
                cluster.joins(new, &["n1", "n2", "n3", "n4"]);
                cluster.boot(new);
                cluster.run_for_secs(6);
                end(&mut cluster, old);
            }
            cluster.run_for(wakes_at - cluster.now());

            let drops = |cluster: &Cluster| ["n4", "n5"].map(|node| drops_of_n3(cluster, node));
            let before = drops(&cluster);
            cluster.run_for_secs(20);
            assert_eq!(drops(&cluster), before, "end {way}, after {stall} s");
            assert_eq!(cluster.view("n3"), ["n3", "n4", "n5"]);
        }
    }
}
