//! Rolling restarts: each node restarts as soon as the previous one reports that it is ready.

use process_hub_simtests::scenario::Cluster;

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const CHILDREN: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Calls `arrange`, then restarts all nodes in turn, in several orders. Asserts that no child is lost.
fn survives(nodes: usize, arrange: impl Fn(&mut Cluster), setting: Option<u8>) {
    let mut c = Cluster::new(nodes);
    c.start("n1", &CHILDREN);
    c.settle();
    arrange(&mut c);

    for turn in 0..nodes {
        let mut order = NODES[..nodes].to_vec();
        order.rotate_left(turn);
        c.roll_out(&order, setting);
        c.settle();

        for node in &order {
            assert_eq!(c.declared(node), CHILDREN.len(), "{node} of {nodes}, in the order {order:?}");
        }
        c.assert_converged();
    }
}

#[test]
fn rolling_restart_loses_no_child() {
    for nodes in 2..=5 {
        survives(nodes, |_| {}, None);
    }
}

/// The usual setup: the first node has no address to join, and the others join the first. The `process-hub` program
/// gives such a node its own address as a join address, so that it waits for the others to find it.
#[test]
#[ignore = "long"]
fn restart_of_seedless_node_loses_nothing() {
    let first_only = |c: &mut Cluster| {
        let up = c.up();
        c.joins("n1", &["n1"]);
        for node in up.iter().skip(1) {
            c.joins(node, &["n1"]);
        }
    };

    for nodes in 2..=5 {
        survives(nodes, first_only, None);
    }
}

/// The rolling restart changes a setting, so for a while some nodes have the old value and some the new one.
#[test]
fn local_settings_roll_out_without_loss() {
    for setting in 0..5 {
        survives(3, |_| {}, Some(setting));
    }
}
