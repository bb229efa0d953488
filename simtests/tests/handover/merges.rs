//! States that wait for each other, and members that meet.

use process_hub_simtests::decisions::*;

/// 5 nodes -> start(c4) at n5 -> n3 stands still for 5308 ms -> n1 is cut from n4 -> n4 is cut from n2 -> n4 is cut from n5 -> n4 hears n2 again -> n4 hears n5 again -> n4 is cut from n5 -> all faults end, with n1, n2, n3, n4, n5 left -> DROP
#[test]
fn a_state_is_not_kept_waiting_by_one_that_was_given_up() {
    let mut script = Script::new(611525, 5);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 687230);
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
    script.set("distribution", "load-balancer:max_history_size=1:weight_decay_permille=672:push_interval=1729ms");
    script.set("migration", "hot:handover:state_query_timeout=60ms:child_migration_timeout=817ms:retention=243ms");
    script.set("synchronization", "in-line 1 2890000");
    script.at(0).boot("n4");
    script.at(0).boot("n5");
    script.at(0).boot("n3");
    script.at(1000).boot("n1");
    script.at(1000).boot("n2");
    script.at(2170223).act(Act::Start {
        host: 4,
        children: vec![Declared { child: 4, version: 10, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 2154113,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(3595581).pause("n3", 5308060);
    script.at(3595581).cut("n4", "n1");
    script.at(3595581).cut("n2", "n4");
    script.at(3595581).cut("n5", "n4");
    script.at(7309441).uncut("n2", "n4");
    script.at(7309441).uncut("n5", "n4");
    script.at(7517695).cut("n5", "n4");
    script.at(8471531).heal_without(&["n1", "n2", "n3", "n4", "n5"], &[], &[]);
    script.assert_holds();
}

/// 5 nodes -> n1 is cut from n5 -> n4 is cut from n1 -> start(c3) at n1 -> start(c3) at n5 -> n4 is cut from n2 -> n5 is cut from n2 -> n1 is cut from n2 -> stop(c3) at n1 -> all faults end, with n1, n2, n4, n5 left -> S14
#[test]
fn a_node_that_was_alone_starts_nothing_beside_existing_copies() {
    let mut script = Script::new(706132, 5);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.clocks_jump = true;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("barrier_timeout", "1744000us");
    script.set("partition", "static:4");
    script.set("synchronization", "in-line 0 505000");
    script.at(0).boot("n1");
    script.at(0).boot("n5");
    script.at(1000).boot("n4");
    script.at(9000).boot("n2");
    script.at(1826665).cut("n5", "n1");
    script.at(1999253).cut("n1", "n4");
    script.at(2256117).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 3, version: 834, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 18241797,
        check_existing: false,
        rollback: true,
        mapped: 0,
    });
    script.at(2256117).act(Act::Start {
        host: 4,
        children: vec![Declared { child: 3, version: 864, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 1833059,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(2553099).cut("n2", "n4");
    script.at(2553099).cut("n2", "n5");
    script.at(2629289).cut("n2", "n1");
    script.at(4517881).act(Act::Stop { host: 0, children: vec![3], wait: true, timeout: 764717 });
    script.at(4874097).heal_without(&["n1", "n2", "n4", "n5"], &[], &[]);
    script.assert_holds();
}

/// 3 nodes -> start(c540, c544, c539, c541) at n3 -> all faults end, with n3 left -> S12
#[test]
fn a_kept_state_does_not_wait_for_moves_that_wait_for_it() {
    let mut script = Script::new(726164, 3);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("barrier_timeout", "573000us");
    script.set("concurrent_moves", "1");
    script.set("migration", "by-parity 13");
    script.set("stop_timeout", "1085000us");
    script.set("synchronization", "pubsub:sync_interval=569ms");
    script.at(0).boot("n3");
    script.at(0).act(Act::Start {
        host: 2,
        children: vec![
            Declared { child: 540, version: 3617, restart: Restarts::Permanent, tagged: false },
            Declared { child: 544, version: 3736, restart: Restarts::Permanent, tagged: false },
            Declared { child: 539, version: 3782, restart: Restarts::Permanent, tagged: true },
            Declared { child: 541, version: 5019, restart: Restarts::Permanent, tagged: false },
        ],
        wait: true,
        timeout: 4113463,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(0).heal_without(&["n3"], &[], &[]);
    script.assert_holds();
}
