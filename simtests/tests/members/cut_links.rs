//! Two nodes that never hear each other, while all others hear both.

use process_hub_simtests::decisions::*;

/// 7 nodes -> start(c11) at n7 -> n3 is switched off -> n3 starts -> n3 is cut from n2 -> n3 is cut from n4 -> n3 is cut from n5 -> n3 is cut from n7 -> n2 is switched off -> n5 is switched off -> n7 crashes -> all faults end, with n2, n3, n4, n5, n7 left -> n3 is cut from n4 -> L4
#[test]
fn two_that_take_each_other_for_dead_hear_of_each_other_from_the_rest() {
    let mut script = Script::new(621928, 7);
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
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[5] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[6] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("redundancy", "replication:3:active-passive:signal=passive");
    script.at(0).boot("n2");
    script.at(0).boot("n7");
    script.at(761).boot("n5");
    script.at(761).boot("n4");
    script.at(1761).boot("n3");
    script.at(416761).act(Act::Start {
        host: 6,
        children: vec![Declared { child: 11, version: 22, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 6581276,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(5823611).switch_off("n3");
    script.at(5823611).boot("n3");
    script.at(13166345).cut("n2", "n3");
    script.at(13166345).cut("n4", "n3");
    script.at(13166345).cut("n5", "n3");
    script.at(13166345).cut("n7", "n3");
    script.at(14623345).switch_off("n2");
    script.at(14623345).switch_off("n5");
    script.at(14623345).crash("n7");
    script.at(16839274).heal_without(&["n2", "n3", "n4", "n5", "n7"], &[], &[]);
    script.at(16839274).cut("n4", "n3");
    script.assert_holds();
}

/// 5 nodes -> start(c11) at n5 -> n2 starts -> n2 is cut from n3 -> n2 is cut from n5 -> n3 crashes -> n4 is switched off -> n3 starts with a lower boot -> n5 crashes -> all faults end, with n2, n3, n4, n5 left -> n2 is cut from n3 -> L4
#[test]
fn so_does_one_that_has_begun_anew_with_an_older_clock() {
    let mut script = Script::new(621928, 5);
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
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("redundancy", "replication:3:active-passive:signal=passive");
    script.at(0).boot("n5");
    script.at(0).boot("n4");
    script.at(0).boot("n3");
    script.at(0).act(Act::Start {
        host: 4,
        children: vec![Declared { child: 11, version: 22, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 6581276,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(2702000).boot("n2");
    script.at(2703000).cut("n3", "n2");
    script.at(2703000).cut("n5", "n2");
    script.at(3431000).crash("n3");
    script.at(3431000).switch_off("n4");
    script.at(3431000).boot_lower("n3");
    script.at(3431000).crash("n5");
    script.at(5645843).heal_without(&["n2", "n3", "n4", "n5"], &[], &[]);
    script.at(5645843).cut("n3", "n2");
    script.assert_holds();
}

/// 5 nodes -> start(c37) at n2 -> n1 stands still for 8496 ms -> n2 leaves -> n5 stands still for 12787 ms -> S13
#[test]
fn a_node_that_leaves_promotes_nothing_that_another_is_about_to_be_given() {
    let mut script = Script::new(5384, 5);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (9422, 441535);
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
    script.set("distribution", "load-balancer:max_history_size=12:weight_decay_permille=62:push_interval=495ms");
    script.set("migration", "hot:state_query_timeout=517ms:child_migration_timeout=493ms:retention=119ms");
    script.set("redundancy", "replication:3:active-passive");
    script.at(10).boot("n1");
    script.at(10).boot("n5");
    script.at(68).boot("n2");
    script.at(1716057).boot("n4");
    script.at(6961039).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 37, version: 18, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 887025,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(9314098).pause("n1", 8496001);
    script.at(9314098).leave("n2", 4515890);
    script.at(9314098).pause("n5", 12787815);
    script.until(12025183);
    script.assert_holds();
}
