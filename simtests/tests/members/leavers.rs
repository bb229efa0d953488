//! A node that leaves gives up its place in the quorum, and passes the last copy of the registry on.

use std::time::Duration;

use process_hub_simtests::scenario::Cluster;

/// Asserts that the nodes that are up make the whole quorum of three, with one to spare.
fn assert_margin_of_one(c: &mut Cluster) {
    c.run_for_secs(25);
    for node in c.up() {
        let margin = c.hub(&node).unwrap().margin().unwrap();
        assert_eq!((margin.needed, margin.spare(), &margin.absent[..]), (2, 1, &[][..]), "{node}");
    }
    c.assert_converged();
}

/// Five nodes under `majority:3`, of which n3 is down for a restart while n4 and n5 leave for good.
fn scaled_down(disks: bool) -> Cluster {
    let mut c = Cluster::with_disks(5, disks, |hub| hub.set("partition", "majority:3").unwrap());
    c.start("n1", &["a", "b", "c", "d", "e", "f"]);
    for node in ["n3", "n4", "n5"] {
        c.leave(node);
        c.run_for_secs(1);
    }

    c
}

#[test]
fn scaling_down_during_a_roll_leaves_a_margin() {
    for disks in [true, false] {
        let mut c = scaled_down(disks);
        c.boot("n3");
        assert_margin_of_one(&mut c);
    }
}

#[test]
fn disks_remember_a_leaver() {
    let mut c = scaled_down(true);
    for node in ["n1", "n2"] {
        c.crash(node);
    }

    for node in ["n1", "n2", "n3"] {
        c.boot(node);
    }
    assert_margin_of_one(&mut c);
}

/// In a roll that goes on, the nodes that saw n5 leave have restarted before the cluster grows again.
#[test]
fn members_pass_a_leaver_on() {
    let mut c = Cluster::unbooted(6, |hub| hub.set("partition", "majority:5").unwrap());
    for node in ["n1", "n2", "n3", "n4", "n5"] {
        c.boot(node);
    }

    c.settle();
    c.leave("n5");
    c.roll_out(&["n4", "n3", "n2", "n1"], None);
    c.boot("n6");
    c.run_for_secs(25);

    let margin = c.hub("n1").unwrap().margin().unwrap();
    assert_eq!((margin.needed, margin.spare(), margin.absent), (3, 2, vec![]));
}

/// The operator goes on as soon as a process runs. All nodes join n1, which knows no other node after its restart, and
/// is not dialled for a while after its leave.
#[test]
fn hasty_roll_loses_no_child() {
    let children: Vec<String> = (0..50).map(|at| format!("c{at}")).collect();
    for (nodes, partition) in [(2, "divergence"), (3, "divergence"), (3, "majority:3")] {
        for pace in [0, 50] {
            let mut c = Cluster::with(nodes, |hub| hub.set("partition", partition).unwrap());
            c.start("n1", &children);
            for node in c.up() {
                c.joins(&node, &["n1"]);
                c.leave(&node);
                c.run_for(Duration::from_millis(5));
                c.boot(&node);
                c.run_for(Duration::from_millis(pace));
            }

            c.run_for_secs(20);
            assert_eq!(c.declared("n1"), 50, "{nodes} nodes under {partition}, {pace} ms apart");
            c.assert_converged();
        }
    }
}

#[test]
fn last_node_does_not_wait_for_processes_that_have_ended() {
    let mut c = Cluster::new(3);
    c.start("n1", &["a", "b", "c"]);
    c.leave("n1");
    c.crash("n2");
    c.settle();

    let took = c.leave_together(&["n3"], Duration::ZERO);
    assert!(took < Duration::from_millis(100), "{took:?}");
}
