//! What operators do to nodes.

#![allow(clippy::too_many_lines, reason = "a recorded run is one script")]

use process_hub_simtests::decisions::*;

/// S12: all nodes are drained before a standby serves. It must not stay beside the copy that continues.
#[test]
fn a_copy_that_stands_by_ends_where_all_nodes_are_emptied() {
    let mut script = Script::new(18564, 3);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (119, 214911);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.disks_fail = true;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("distribution", "load-balancer:max_history_size=10:weight_decay_permille=231:push_interval=3048ms");
    script.set("migration", "hot:handover:state_query_timeout=126ms:child_migration_timeout=2264ms:retention=421ms");
    script.set("synchronization", "in-line 2 1736000");
    script.at(0).boot("n3");
    script.at(1000).boot("n2");
    script.at(1000).crash("n3");
    script.at(3382889).boot("n1");
    script.at(3383889).act(Act::Start {
        host: 0,
        children: vec![
            Declared { child: 0, version: 57, restart: Restarts::Transient, tagged: false },
            Declared { child: 1, version: 58, restart: Restarts::Permanent, tagged: false },
        ],
        wait: false,
        timeout: 130553,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(3383889).heal_without(&["n1", "n2", "n3"], &[], &[]);
    script.assert_holds();
}

/// 5 nodes -> n4 weighs 2 -> cordon at n5 -> n4 has 2 labels -> cordon at n2 -> pause at n4 -> cordon at n1 -> start(c5) at n1 -> uncordon at n5 -> n4 is drained -> n5 starts with other settings -> stop(c5) at n1 -> uncordon at n1 -> start(c5) at n1 -> S5
#[test]
fn a_start_that_was_given_away_counts_until_a_lost_node_cannot_run_it() {
    let mut script = Script::new(610456, 5);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (9806, 624425);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("partition", "static:4:startup-confirm");
    script.set("synchronization", "in-line 3 724000");
    script.at(0).boot("n2");
    script.at(0).boot("n5");
    script.at(0).boot("n4");
    script.at(0).boot("n1");
    script.at(0).boot("n3");
    script.at(2257948).act(Act::Weight { host: 3, weight: 2 });
    script.at(3282701).operate("n5", Operation::Cordon);
    script.at(3526037).act(Act::Labels { host: 3, labels: 2 });
    script.at(3526037).operate("n2", Operation::Cordon);
    script.at(3526037).operate("n4", Operation::Pause);
    script.at(3526037).operate("n1", Operation::Cordon);
    script.at(3526037).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 5, version: 170, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 31209778,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(3526037).operate("n5", Operation::Uncordon);
    script.at(4476190).drain("n4", 16412799);
    script.at(4716026).skew("n5");
    script.at(4716026).act(Act::Stop { host: 0, children: vec![5], wait: true, timeout: 123897 });
    script.at(5715026).operate("n1", Operation::Uncordon);
    script.at(5715026).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 5, version: 933, restart: Restarts::Transient, tagged: true }],
        wait: true,
        timeout: 590914,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.until(5715026);
    script.assert_holds();
}

/// 7 nodes -> n6 is cut from n4 -> n6 weighs 0 -> cordon at n4 -> start(c7, c10) at n1 -> stop(c7) at n1 -> start(c7, c0) at n1 -> stop(c7) at n1 -> start(c7) at n1 -> stop(c7, c10) at n1 -> n2 is drained -> start(c10) at n5 -> start(c7) at n1 -> n7 starts -> cordon at n5 -> n3 is cut from n5 -> stop(c0, c7) at n1 -> n5 is cut from n2 -> stop(c10) at n1 -> start(c0, c10) at n1 -> n3 hears n5 again -> stop(c10) at n1 -> start(c0) at n1 -> start(c7) at n5 -> undrain at n2 -> cordon at n3 -> n5 hears n2 again -> S13
#[test]
fn a_cordon_does_not_undo_a_pin() {
    let mut script = Script::new(18096, 7);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (684, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = true;
        setup.prompt = false;
        setup.apart = 575;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[5] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[6] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("barrier_timeout", "2122000us");
    script.set("partition", "majority:initial_cluster_size=7");
    script.set("redundancy", "replication:4:active-passive:signal=all");
    script.set("stop_timeout", "232000us");
    script.set("synchronization", "pubsub:sync_interval=604ms");
    script.at(0).boot("n4");
    script.at(1000).boot("n2");
    script.at(450954).boot("n3");
    script.at(450954).boot("n5");
    script.at(678053).boot("n1");
    script.at(1869295).boot("n6");
    script.at(1869295).cut("n4", "n6");
    script.at(2519009).act(Act::Weight { host: 5, weight: 0 });
    script.at(2785466).operate("n4", Operation::Cordon);
    script.at(3013313).act(Act::Start {
        host: 0,
        children: vec![
            Declared { child: 7, version: 147, restart: Restarts::Permanent, tagged: false },
            Declared { child: 10, version: 188, restart: Restarts::Permanent, tagged: false },
        ],
        wait: true,
        timeout: 920282,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(3684039).act(Act::Stop { host: 0, children: vec![7], wait: true, timeout: 3939973 });
    script.at(3709652).act(Act::Start {
        host: 0,
        children: vec![
            Declared { child: 7, version: 189, restart: Restarts::Permanent, tagged: true },
            Declared { child: 0, version: 192, restart: Restarts::Permanent, tagged: true },
        ],
        wait: false,
        timeout: 25697520,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(3864181).act(Act::Stop { host: 0, children: vec![7], wait: true, timeout: 943635 });
    script.at(3910552).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 7, version: 195, restart: Restarts::Transient, tagged: false }],
        wait: false,
        timeout: 166078,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(3962781).act(Act::Stop { host: 0, children: vec![7, 10], wait: true, timeout: 896918 });
    script.at(4174832).drain("n2", 1475706);
    script.at(4428828).act(Act::Start {
        host: 4,
        children: vec![Declared { child: 10, version: 222, restart: Restarts::Transient, tagged: false }],
        wait: true,
        timeout: 4653129,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(4727983).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 7, version: 233, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 1028330,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(5294555).boot("n7");
    script.at(5554512).operate("n5", Operation::Cordon);
    script.at(5554512).cut("n5", "n3");
    script.at(5941383).act(Act::Stop { host: 0, children: vec![0, 7], wait: true, timeout: 3201273 });
    script.at(5960383).cut("n2", "n5");
    script.at(6188144).act(Act::Stop { host: 0, children: vec![10], wait: true, timeout: 85821 });
    script.at(6189144).act(Act::Start {
        host: 0,
        children: vec![
            Declared { child: 0, version: 320, restart: Restarts::Permanent, tagged: true },
            Declared { child: 10, version: 321, restart: Restarts::Permanent, tagged: false },
        ],
        wait: true,
        timeout: 1737401,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(6442233).uncut("n5", "n3");
    script.at(6527777).act(Act::Stop { host: 0, children: vec![10], wait: true, timeout: 14621908 });
    script.at(6536777).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 0, version: 336, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 371105,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(6549619).act(Act::Start {
        host: 4,
        children: vec![Declared { child: 7, version: 337, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 4688879,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(6553431).operate("n2", Operation::Undrain);
    script.at(6616578).operate("n3", Operation::Cordon);
    script.at(6634538).uncut("n2", "n5");
    script.until(6637740);
    script.assert_holds();
}

/// 4 nodes -> n1 is cut from n2 -> n3 is cut from n2 -> start(c2) at n4 -> n4 crashes -> n3 starts -> n1 is drained -> S13
#[test]
fn a_copy_on_a_draining_node_leaves_the_active_role_to_the_next_owner() {
    let mut script = Script::new(697429, 4);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.clocks_jump = true;
        setup.apart = 138;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("distribution", "load-balancer:max_history_size=12:weight_decay_permille=476:push_interval=1167ms");
    script.set("migration", "hot:state_query_timeout=99ms:child_migration_timeout=482ms:retention=379ms");
    script.set("redundancy", "replication:2:active-passive:signal=passive");
    script.at(0).boot("n1");
    script.at(0).boot("n2");
    script.at(0).boot("n4");
    script.at(2183133).cut("n2", "n1");
    script.at(2183133).cut("n2", "n3");
    script.at(2183133).act(Act::Start {
        host: 3,
        children: vec![Declared { child: 2, version: 23, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 1699761,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(3544903).crash("n4");
    script.at(3951903).boot("n3");
    script.at(3951903).drain("n1", 2879300);
    script.until(4546420);
    script.assert_holds();
}

/// L9: the only node that is left of a guided hub was drained or given weight 0. It still comes to take a mapped child.
#[test]
fn an_emptied_node_that_is_left_alone_takes_mapped_children_again() {
    for empty in [Act::Drain { host: 0, deadline: 500_000 }, Act::Weight { host: 0, weight: 0 }] {
        let mut script = Script::new(169, 2);
        script.setup(|setup| (setup.steered, setup.brief) = (true, true));
        script.set("distribution", "guided");
        script.at(0).boot("n1");
        script.at(1000).boot("n2");
        script.at(1_000_000).act(empty);
        // Those that are mapped to n1 may wait until then, too.
        let children = (0..4).map(|child| Declared { child, version: 1, restart: Restarts::Permanent, tagged: false });
        script.at(1_600_000).act(Act::Start {
            host: 0,
            children: children.collect(),
            wait: false,
            timeout: 100_000,
            check_existing: false,
            rollback: false,
            mapped: 1,
        });
        script.at(2_000_000).heal_without(&["n1"], &[], &["n2"]);
        script.assert_holds();
    }
}
