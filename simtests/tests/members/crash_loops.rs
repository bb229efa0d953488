//! A node that crashes and returns, once or again and again, under a majority. The oracles check that no child runs
//! twice.

use std::time::Duration;

use process_hub_simtests::scenario::Cluster;

const CHILDREN: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// The time for disk writes and round trips, and for the children to move back to the node.
const SLACK: Duration = Duration::from_millis(50);

fn majority(disks: bool) -> Cluster {
    let mut c = Cluster::with_disks(3, disks, |hub| hub.set("partition", "majority:3").unwrap());
    c.start("n1", &CHILDREN);
    c.run_for_secs(1);
    c
}

fn is_ready(c: &Cluster, node: &str) -> bool {
    c.hub(node).is_some_and(|hub| hub.readiness().is_ok())
}

/// Kills n3 `times` times, each time restarts it after `down` seconds, and lets it run for `up` seconds.
fn crash_loop(c: &mut Cluster, times: usize, down: u64, up: u64) {
    for _ in 0..times {
        c.crash("n3");
        c.run_for_secs(down);
        c.boot("n3");
        c.run_for_secs(up);
    }
}

/// How long the children of a node that stays dead are down.
fn after_one_kill(disks: bool) -> Duration {
    let mut c = majority(disks);
    c.crash("n3");
    c.run_for_secs(20);
    assert!((8..10).contains(&c.downtime().as_secs()), "{:?}", c.downtime());
    c.downtime()
}

#[test]
fn crash_loop_costs_one_takeover() {
    for disks in [true, false] {
        let mut c = majority(disks);
        crash_loop(&mut c, 20, 1, 5);

        let down = c.downtime();
        let once = after_one_kill(disks);
        println!("disks: {disks}; down for {down:?}, and after one kill for {once:?}");
        assert!(down <= once + SLACK);

        c.settle();
        c.assert_converged();
    }
}

#[test]
fn one_restart_prolongs_no_takeover() {
    for after in [1, 7] {
        let mut c = majority(true);
        crash_loop(&mut c, 1, after, 10 - after);
        assert!(is_ready(&c, "n3"), "restarted after {after} s");

        c.run_for_secs(10);
        let down = c.downtime();
        let once = after_one_kill(true);
        println!("restarted after {after} s; down for {down:?}, and without a restart for {once:?}");
        assert!(down <= once + SLACK);
    }
}

/// The node lives long enough to count again even without a disk, and would take its children down each time.
#[test]
fn slow_crash_loop_costs_two_takeovers() {
    for disks in [true, false] {
        let mut c = majority(disks);
        crash_loop(&mut c, 8, 1, 14);
        let down = c.downtime();
        let once = after_one_kill(disks);
        assert!(down <= 2 * (once + 8 * SLACK), "{down:?}, disks: {disks}");
    }
}

#[test]
fn back_off_is_bounded_and_forgotten() {
    let mut c = majority(true);
    crash_loop(&mut c, 6, 1, 5);
    c.run_for_secs(30);
    assert_eq!(c.hub("n3").unwrap().readiness().map_err(|why| why.code()), Err("backing_off"));

    c.run_for_secs(2);
    assert!(is_ready(&c, "n3"));

    c.run_for_secs(40);
    crash_loop(&mut c, 1, 10, 1);
    assert!(is_ready(&c, "n3"));
}

#[test]
fn back_off_ends_when_the_quorum_needs_the_node() {
    let mut c = majority(true);
    crash_loop(&mut c, 3, 1, 5);
    c.crash("n2");
    c.run_for_secs(10);
    assert!(is_ready(&c, "n1") && is_ready(&c, "n3"));
}

#[test]
fn back_off_keeps_no_member_from_leaving() {
    let mut c = majority(true);
    crash_loop(&mut c, 3, 1, 5);
    c.ask(
        "n2",
        process_hub_core::driver::Request::TryLeave {
            hub: None,
            deadline: Duration::from_secs(30),
            guards_last_copies: true,
        },
    );

    c.run_for_secs(6);
    assert_eq!(c.up(), ["n1", "n3"]);
    assert!(is_ready(&c, "n1") && is_ready(&c, "n3"));
}

/// The restarted node has no lease yet, but its vote keeps n1 serving.
#[test]
fn restarted_node_votes_at_once() {
    let mut c = majority(true);
    crash_loop(&mut c, 1, 1, 1);
    c.switch_off("n2");

    for _ in 0..150 {
        c.run_for(Duration::from_millis(100));
        assert!(!c.is_locked("n1"));
    }
    assert!(is_ready(&c, "n3"));
}
