//! States that were given up. All were hidden until S16 asked whether each state arrives.

use process_hub_simtests::decisions::*;

/// 2 nodes -> start(c2) at n1 -> migrate(c2 to n2) at n1 -> n2 is drained -> all faults end, with n1, n2 left -> S16
#[test]
fn a_state_that_nobody_is_left_to_take_is_given_up_aloud() {
    let mut script = Script::new(1647, 2);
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
    });
    script.set("distribution", "guided");
    script.set("migration", "cold:handover:state_ttl=500ms:state_query_timeout=582ms");
    script.at(0).boot("n2");
    script.at(0).boot("n1");
    script.at(3000000).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 2, version: 26, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 118065,
        check_existing: true,
        rollback: true,
        mapped: 1,
    });
    script.at(3001000).migrate("n1", "c2", "n2", 899287);
    script.at(3002000).drain("n2", 411235);
    script.at(3864533).heal_without(&["n1", "n2"], &[], &[]);
    script.assert_holds();
}

/// 6 nodes -> frame 43 from n2 comes to n6 with bits flipped -> frame 57 from n2 comes to n5 with bits flipped -> start(c3, c0) at n2 -> stop(c3) at n1 -> n5 starts -> start(c0, c4, c2, c1) at n4 -> cordon at n4 -> start(c2, c3) at n3 -> n1 to n4 takes 38 x -> uncordon at n4 -> migrate(c2 to n5) at n2 -> migrate(c2 to n2) at n3 -> migrate(c2 to n5) at n4 -> S16
#[test]
fn a_state_is_kept_for_an_owner_that_gives_way_to_it() {
    let mut script = Script::new(598, 6);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (2587, 435080);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = false;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[5] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "cold:handover:state_ttl=3104ms:state_query_timeout=113ms");
    script.set("partition", "dynamic:35:threshold_time=935ms");
    script.set("synchronization", "gossip:sync_interval=30s:recipients=1");
    script.quirk("corrupted", "n6", "n2", 42);
    script.quirk("corrupted", "n5", "n2", 56);
    script.at(0).boot("n6");
    script.at(0).boot("n2");
    script.at(964).boot("n3");
    script.at(45327).boot("n4");
    script.at(129935).boot("n1");
    script.at(196055).act(Act::Start {
        host: 1,
        children: vec![
            Declared { child: 3, version: 6, restart: Restarts::Temporary, tagged: false },
            Declared { child: 0, version: 7, restart: Restarts::Permanent, tagged: true },
        ],
        wait: true,
        timeout: 57297657,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(239982).act(Act::Stop { host: 0, children: vec![3], wait: false, timeout: 3409664 });
    script.at(432978).boot("n5");
    script.at(1079104).act(Act::Start {
        host: 3,
        children: vec![
            Declared { child: 0, version: 20, restart: Restarts::Permanent, tagged: false },
            Declared { child: 4, version: 21, restart: Restarts::Temporary, tagged: true },
            Declared { child: 2, version: 22, restart: Restarts::Permanent, tagged: false },
            Declared { child: 1, version: 56, restart: Restarts::Transient, tagged: false },
        ],
        wait: false,
        timeout: 4916363,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(1210574).operate("n4", Operation::Cordon);
    script.at(2352657).act(Act::Start {
        host: 2,
        children: vec![
            Declared { child: 2, version: 45, restart: Restarts::Permanent, tagged: false },
            Declared { child: 3, version: 48, restart: Restarts::Permanent, tagged: false },
        ],
        wait: false,
        timeout: 3437764,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(2576723).slow_link("n1", "n4", 38);
    script.at(2939652).operate("n4", Operation::Uncordon);
    script.at(3175745).migrate("n2", "c2", "n5", 178179);
    script.at(3274969).migrate("n3", "c2", "n2", 410383);
    script.at(3641747).migrate("n4", "c2", "n5", 101978011);
    script.until(3736342);
    script.assert_holds();
}

/// 3 nodes -> start(c8) at n1 -> start(c8) at n2 -> stop(c8) at n1 -> all faults end, with n1, n2, n3 left -> S16
#[test]
fn a_copy_does_not_lose_to_a_start_that_comes_with_its_stop() {
    let mut script = Script::new(17913, 3);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = false;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "cold:handover:state_ttl=17202ms:state_query_timeout=155ms");
    script.set("synchronization", "gossip:sync_interval=432ms:recipients=1");
    script.at(0).boot("n3");
    script.at(0).boot("n2");
    script.at(2000).boot("n1");
    script.at(2000).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 8, version: 51, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 7693966,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(2000).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 8, version: 82, restart: Restarts::Transient, tagged: false }],
        wait: true,
        timeout: 8551460,
        check_existing: false,
        rollback: true,
        mapped: 0,
    });
    script.at(2000).act(Act::Stop { host: 0, children: vec![8], wait: false, timeout: 11283771 });
    script.at(2000).heal_without(&["n1", "n2", "n3"], &[], &[]);
    script.assert_holds();
}

/// 4 nodes -> n4 stands still for 1245 ms -> start(c0) at n2 -> n2 stands still for 4032 ms -> all faults end, with n1, n2, n3, n4 left -> S16
#[test]
fn a_state_that_loses_to_another_one_is_given_up_aloud() {
    let mut script = Script::new(701136, 4);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = false;
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "cold:handover:state_ttl=510ms:state_query_timeout=99ms");
    script.set("partition", "static:4");
    script.at(0).boot("n4");
    script.at(0).boot("n2");
    script.at(204145).boot("n3");
    script.at(1434281).boot("n1");
    script.at(2469369).pause("n4", 1245203);
    script.at(2645897).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 0, version: 18, restart: Restarts::Permanent, tagged: false }],
        wait: false,
        timeout: 19112679,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(3001724).pause("n2", 4032623);
    script.at(3020724).heal_without(&["n1", "n2", "n3", "n4"], &[], &[]);
    script.assert_holds();
}
