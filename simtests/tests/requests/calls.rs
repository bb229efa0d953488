//! What becomes of requests, and of messages to children.

use process_hub_simtests::decisions::*;

/// 5 nodes -> start(c3, c2) at n4 -> n5 is drained -> call(c3) at n5 -> cast(c2) at n5 -> n4 is cut from n5 -> migrate(c3 to n4) at n4 -> n4 hears n5 again -> HEARD
#[test]
fn a_call_that_has_waited_is_not_taken_for_a_repetition() {
    let mut script = Script::new(4593, 5);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.brief = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("distribution", "guided");
    script.at(0).boot("n4");
    script.at(0).boot("n5");
    script.at(0).act(Act::Start {
        host: 3,
        children: vec![
            Declared { child: 3, version: 68, restart: Restarts::Permanent, tagged: false },
            Declared { child: 2, version: 70, restart: Restarts::Permanent, tagged: false },
        ],
        wait: true,
        timeout: 134311,
        check_existing: false,
        rollback: false,
        mapped: 1,
    });
    script.at(16000).drain("n5", 152490);
    script.at(17000).act(Act::Call { host: 4, child: 3, operation: 160, timeout: 26339127 });
    script.at(17000).act(Act::Cast { host: 4, child: 2, operation: 163 });
    script.at(18000).cut("n5", "n4");
    script.at(503000).migrate("n4", "c3", "n4", 8497462);
    script.at(2914895).uncut("n5", "n4");
    script.until(2964817);
    script.assert_holds();
}

/// 2 nodes -> n2 is switched off -> n1 weighs 2 -> n1 stands still for 6000 ms -> stop(c2, c3) at n1 -> start(c1) at n1
/// -> S21
#[test]
fn an_initiated_start_waits_where_the_hub_is_locked_before_it_is_declared() {
    let mut script = Script::new(83, 2);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.slice = Some(1);
        setup.brief = true;
        setup.long_quiet = false;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("partition", "dynamic:60:threshold_time=2s");
    script.at(0).boot("n1");
    script.at(0).boot("n2");
    script.at(3420000).switch_off("n2");
    script.at(3420000).act(Act::Weight { host: 0, weight: 2 });
    script.at(3420000).pause("n1", 6000000);
    script.at(5590000).act(Act::Stop { host: 0, children: vec![2, 3], wait: false, timeout: 50000 });
    script.at(5590000).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 1, version: 9, restart: Restarts::Permanent, tagged: false }],
        wait: false,
        timeout: 2000000,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.until(10500000);
    script.assert_holds();
}
