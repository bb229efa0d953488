//! A second fault strikes while the cluster recovers from the first.

use std::time::Duration;

use process_hub_simtests::scenario::Cluster;

const CHILDREN: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// Runs `faults` on five nodes, with several pauses between the two faults. Each child must answer afterwards.
fn assert_recovers(faults: impl Fn(&mut Cluster, Duration)) {
    for partition in ["divergence", "majority:5"] {
        for micros in [200, 1_000, 5_000] {
            let mut c = Cluster::with(5, |hub| hub.set("partition", partition).unwrap());
            c.start("n1", &CHILDREN);
            faults(&mut c, Duration::from_micros(micros));
            c.settle();
            assert!(CHILDREN.iter().all(|child| c.call("n5", child).is_ok()), "{partition}, {micros} us apart");
            c.assert_converged();
        }
    }
}

#[test]
fn oldest_node_returns_during_its_takeover() {
    assert_recovers(|c, pause| {
        c.crash("n1");
        c.run_for(pause);
        c.boot("n1");
    });
}

#[test]
fn next_oldest_node_crashes_during_the_takeover() {
    assert_recovers(|c, pause| {
        c.crash("n1");
        c.run_for(pause);
        c.crash("n2");
    });
}
