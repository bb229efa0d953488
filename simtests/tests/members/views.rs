//! Views: how members learn about each other.

use process_hub_simtests::decisions::*;

/// The quorum rule allows five nodes, and four run. Two restart, and so forget the leases that they granted. An
/// operator then resets the cluster size, which begins a new epoch. The two restarted nodes learn the new epoch from
/// the answers to their lease requests, before the reset itself arrives. They must still apply the reset (REST in
/// `simtests/README.md`).
#[test]
#[ignore = "long"]
fn reset_applies_after_its_epoch_arrived() {
    let mut script = Script::new(42000, 4);
    script.set("partition", "static:3:startup-confirm");

    let nodes = ["n1", "n2", "n3", "n4"];
    for node in nodes {
        script.at(0).boot(node);
    }

    for node in ["n3", "n4"] {
        script.at(10_000_000).crash(node);
        script.at(10_000_000).boot(node);
    }
    for node in ["n3", "n4"] {
        script.at(20_000_000).slow_link("n1", node, 500);
    }

    script.at(21_000_000).act(Act::ResetSize { host: 0, size: 4 });
    for node in ["n3", "n4"] {
        script.at(25_000_000).slow_link("n1", node, 1);
    }
    script.at(26_000_000).heal_without(&nodes, &[], &[]);
    script.assert_holds();
}

/// The last survivor may start children alone once an operator has reset the size to one (LOCKED in
/// `simtests/README.md`).
#[test]
fn survivor_serves_after_a_reset_to_one() {
    let mut script = Script::new(1, 3);
    script.set("partition", "majority:3");
    script.at(0).boot("n1").boot("n2").boot("n3");
    script.at(40_000_000).crash("n2").crash("n3");
    script.at(70_000_000).act(Act::ResetSize { host: 0, size: 1 });
    script.at(100_000_000).start("n1", &["c0"]).until(110_000_000);

    let report = process_hub_simtests::replay(script.decisions(), false).unwrap();
    assert_eq!(report.violations, []);
    assert!(report.checked["LOCKED"] > 0, "the child has not started");
}

/// Invariant REST in `simtests/README.md`: two nodes that each ran the child meet again. A third node that does not
/// answer must not keep them from comparing their pins.
#[test]
fn silent_member_does_not_block_comparisons() {
    let mut script = Script::new(2105, 4);
    script.set("barrier_timeout", "504000us");
    script.set("distribution", "load-balancer:max_history_size=29:weight_decay_permille=779:push_interval=2083ms");
    script.set("stop_timeout", "313000us");
    script.set("synchronization", "pubsub:sync_interval=403ms");
    script.at(0).boot("n1");
    script.at(0).boot("n2");
    script.at(2944000).cut("n1", "n4");

    script.at(2944000).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 0, version: 26, restart: Restarts::Temporary, tagged: true }],
        wait: true,
        timeout: 67126,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });

    script.at(2944000).cut("n2", "n1");
    script.at(2944000).boot("n4");
    script.at(3055000).heal_without(&["n1", "n2"], &[], &[]);
    script.assert_holds();
}
