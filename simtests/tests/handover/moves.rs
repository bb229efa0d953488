//! How children move.

use process_hub_simtests::decisions::*;

/// 7 nodes -> relayed frame 1 by n7 comes twice at n2 -> relayed frame 2 by n1 comes twice at n3 -> relayed frame 10 by n1 comes twice at n3 -> relayed frame 22 by n1 comes twice at n3 -> n5 is cut from n3 -> start(c23, c17, c19, c10, c22, c2, c3) at n4 -> n4 crashes -> n2 is cut from n1 -> n3 is cut from n4 -> n4 starts -> S15
#[test]
fn a_copy_that_stands_by_does_not_serve_beside_a_third_one() {
    let mut script = Script::new(100903, 7);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (474, 454761);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = true;
        setup.prompt = false;
        setup.clocks[0] = ClockSetup { offset: 140, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 136062363, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 211931, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 12571520, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1011302, ppm: 0 };
        setup.clocks[5] = ClockSetup { offset: 32212030, ppm: 0 };
        setup.clocks[6] = ClockSetup { offset: 33407817, ppm: 0 };
    });
    script.set("barrier_timeout", "504000us");
    script.set("migration", "hot:handover:state_query_timeout=161ms:child_migration_timeout=2338ms:retention=157ms");
    script.set("synchronization", "in-line 0 1118000");
    script.quirk("relayed_twice", "n2", "n7", 0);
    script.quirk("relayed_twice", "n3", "n1", 1);
    script.quirk("relayed_twice", "n3", "n1", 9);
    script.quirk("relayed_twice", "n3", "n1", 21);
    script.at(1).boot("n5");
    script.at(13).boot("n7");
    script.at(25).boot("n4");
    script.at(6752).boot("n6");
    script.at(17253).boot("n3");
    script.at(18896).boot("n1");
    script.at(40610).boot("n2");
    script.at(1458743).cut("n3", "n5");
    script.at(1705167).act(Act::Start {
        host: 3,
        children: vec![
            Declared { child: 23, version: 1, restart: Restarts::Permanent, tagged: false },
            Declared { child: 17, version: 2, restart: Restarts::Permanent, tagged: false },
            Declared { child: 19, version: 5, restart: Restarts::Transient, tagged: true },
            Declared { child: 10, version: 6, restart: Restarts::Permanent, tagged: false },
            Declared { child: 22, version: 7, restart: Restarts::Permanent, tagged: false },
            Declared { child: 2, version: 8, restart: Restarts::Transient, tagged: false },
            Declared { child: 3, version: 10, restart: Restarts::Temporary, tagged: true },
        ],
        wait: false,
        timeout: 264582,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(1755212).crash("n4");
    script.at(1911746).cut("n1", "n2");
    script.at(1911746).cut("n4", "n3");
    script.at(2177741).boot("n4");
    script.until(3803715);
    script.assert_holds();
}

/// S17: both sides of a partition have started the same id, and a committed standby is ended. Its source must not take
/// a copy of the other start for its successor.
#[test]
fn a_state_goes_to_no_copy_of_another_start() {
    let mut script = Script::new(201090, 3);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 672036);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "hot:handover:state_query_timeout=230ms:child_migration_timeout=2861ms:retention=376ms");
    script.set("synchronization", "in-line 2 4539000");
    script.quirk("corrupted", "n2", "n3", 5);
    script.at(0).boot("n1");
    script.at(1000).boot("n2");
    script.at(2000).boot("n3");
    script.at(3000).cut("n1", "n2");
    script.at(1775959).cut("n2", "n3");
    script.at(5187215).cut("n3", "n1");
    script.at(6614215).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 0, version: 15, restart: Restarts::Transient, tagged: true }],
        wait: false,
        timeout: 6715307,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(6614215).act(Act::Start {
        host: 2,
        children: vec![
            Declared { child: 14, version: 20, restart: Restarts::Permanent, tagged: false },
            Declared { child: 2, version: 24, restart: Restarts::Permanent, tagged: true },
            Declared { child: 0, version: 28, restart: Restarts::Permanent, tagged: false },
        ],
        wait: true,
        timeout: 1786893,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(8844092).heal_without(&["n1", "n2", "n3"], &[], &[]);
    script.assert_holds();
}

/// L9: a node joins minutes after an operator has moved a child. That move must not block the second copy.
#[test]
fn a_hold_that_is_over_holds_up_nothing_when_a_node_joins() {
    let mut script = Script::new(2089, 3);
    script.set("concurrent_moves", "2");
    script.set("redundancy", "every-second 1");
    script.at(0).boot("n1");
    script.at(0).boot("n3");
    script.at(0).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 4, version: 7, restart: Restarts::Permanent, tagged: false }],
        wait: false,
        timeout: 1321097,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });
    script.at(3000).migrate("n3", "c4", "n1", 65131);
    script.at(3000).heal_without(&["n1", "n2", "n3"], &[], &[]);
    script.assert_holds();
}

/// S17: a view change ends a standby that has the state. Its source must not take a copy from the other side of a
/// partition for its successor.
#[test]
fn a_receiver_that_ended_without_having_served_is_no_successor() {
    let mut script = Script::new(13087, 4);
    script.setup(|setup| setup.delay = 1186);
    script.set("distribution", "rendezvous");
    script.set("migration", "hot:handover:state_query_timeout=215ms:child_migration_timeout=2197ms:retention=122ms");
    script.set("partition", "dynamic:53:threshold_time=504ms");
    script.at(0).boot("n4");
    script.at(0).boot("n1");
    script.at(0).boot("n2");
    script.at(5764265).cut("n2", "n4");
    script.at(6535200).cut("n1", "n2");
    script.at(7649861).uncut("n2", "n4");
    script.at(8810388).cut("n2", "n4");
    script.at(10679331).uncut("n1", "n2");
    script.at(10937591).cut("n2", "n1");
    script.at(12581580).cut("n2", "n4");
    script.at(12610580).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 37, version: 40, restart: Restarts::Permanent, tagged: true }],
        wait: false,
        timeout: 2882737,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(12981580).cut("n2", "n1");
    script.at(12981580).cut("n3", "n1");
    script.at(13047871).uncut("n2", "n1");
    script.at(13047871).uncut("n2", "n4");
    script.at(13874491).uncut("n2", "n1");
    script.at(13874491).act(Act::Start {
        host: 1,
        children: vec![Declared { child: 47, version: 52, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 320010,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(13874491).cut("n1", "n2");
    script.at(14250134).cut("n1", "n2");
    script.at(14691540).uncut("n2", "n4");
    script.at(14691540).cut("n1", "n2");
    script.at(14855455).cut("n4", "n2");
    script.at(14855455).cut("n2", "n4");
    script.at(14918824).uncut("n1", "n2");
    script.at(15192824).cut("n2", "n4");
    script.at(15813025).uncut("n4", "n2");
    script.at(15813025).uncut("n2", "n4");
    script.at(15813025).cut("n4", "n1");
    script.at(15915241).uncut("n1", "n2");
    script.at(15915241).switch_off("n4");
    script.at(15915241).boot("n4");
    script.at(17273434).cut("n2", "n4");
    script.at(18207483).cut("n2", "n4");
    script.at(18213483).cut("n3", "n4");
    script.at(18251495).boot("n3");
    script.at(18502021).cut("n3", "n4");
    script.at(18659995).cut("n3", "n4");
    script.at(18767995).uncut("n3", "n4");
    script.at(18989726).uncut("n2", "n4");
    script.at(19009726).uncut("n3", "n4");
    script.at(19051726).uncut("n2", "n4");
    script.at(19945893).cut("n1", "n2");
    script.at(19964893).uncut("n2", "n4");
    script.at(20014537).cut("n2", "n4");
    script.at(20014537).cut("n3", "n2");
    script.at(20014537).cut("n1", "n2");
    script.at(20086320).uncut("n4", "n1");
    script.at(20140595).cut("n4", "n2");
    script.at(20444035).uncut("n3", "n4");
    script.at(20572531).uncut("n2", "n4");
    script.at(20574531).uncut("n1", "n2");
    script.at(21211874).uncut("n1", "n2");
    script.at(21284152).cut("n1", "n4");
    script.at(23356247).uncut("n1", "n2");
    script.at(23496536).cut("n3", "n4");
    script.at(24024485).uncut("n4", "n2");
    script.at(24205860).heal_without(&["n1", "n2", "n3", "n4"], &[], &[]);
    script.assert_holds();
}

/// S3: a committed copy loses its successor as a partition heals, and resumes under a later token. It and the other
/// side's copy must not both stay.
#[test]
fn a_copy_that_serves_again_under_a_later_token_ends_the_other_one() {
    let mut script = Script::new(13237, 5);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (1511, 106254);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.disks = true;
        setup.brief = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "hot:handover:state_query_timeout=113ms:child_migration_timeout=2912ms:retention=142ms");
    script.set("synchronization", "in-line 3 1708000");
    script.at(0).boot("n4");
    script.at(0).boot("n1");
    script.at(0).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 6, version: 1341, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 52740,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(0).boot("n5");
    script.at(2450464).leave("n1", 1241480);
    script.at(2450464).act(Act::Stop { host: 3, children: vec![6], wait: true, timeout: 211991 });
    script.at(2450464).switch_off("n4");
    script.at(2450464).boot("n3");
    script.at(2459464).act(Act::Stop { host: 2, children: vec![6], wait: false, timeout: 8017042 });
    script.at(2459464).act(Act::Leave { host: 2, deadline: 376864, hub_only: true });
    script.at(2460464).act(Act::Start {
        host: 4,
        children: vec![
            Declared { child: 5, version: 1619, restart: Restarts::Permanent, tagged: false },
            Declared { child: 6, version: 1621, restart: Restarts::Permanent, tagged: false },
            Declared { child: 7, version: 1622, restart: Restarts::Permanent, tagged: true },
        ],
        wait: true,
        timeout: 1514567,
        check_existing: false,
        rollback: true,
        mapped: 0,
    });
    script.at(2460464).leave("n5", 737832);
    script.at(2569464).heal_without(&["n1", "n2", "n3", "n4", "n5"], &[], &[]);
    script.assert_holds();
}

/// 3 nodes -> start(c0) at n3 -> cordon at n2 -> migrate(c0 to n2) at n3 -> migrate(c0 to n1) at n1 -> migrate(c0 to n2) at n2 -> S16
#[test]
fn a_copy_that_never_served_leaves_its_inherited_state() {
    let mut script = Script::new(1558, 3);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 870302);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = false;
        setup.brief = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("distribution", "load-balancer:max_history_size=16:weight_decay_permille=695:push_interval=427ms");
    script.set("migration", "cold:handover:state_ttl=510ms:state_query_timeout=154ms");
    script.set("synchronization", "in-line 1 351000");
    script.at(28).boot("n1");
    script.at(28).boot("n3");
    script.at(1764).boot("n2");
    script.at(141937).act(Act::Start {
        host: 2,
        children: vec![Declared { child: 0, version: 2, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 101277,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(847764).operate("n2", Operation::Cordon);
    script.at(848764).migrate("n3", "c0", "n2", 8622377);
    script.at(1051646).migrate("n1", "c0", "n1", 357257);
    script.at(1122981).migrate("n2", "c0", "n2", 13550883);
    script.until(1253245);
    script.assert_holds();
}

/// 7 nodes -> c1 refuses its state at n3, time 1 -> n7 is cut from n3 -> start(c1) at n3 -> migrate(c1 to n7) at n3 -> migrate(c1 to n5) at n7 -> S14
#[test]
fn a_pinned_node_waits_for_all_copies_despite_a_later_move() {
    let mut script = Script::new(807, 7);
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
        setup.clocks[5] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[6] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "cold:handover:state_ttl=1001ms:state_query_timeout=379ms");
    script.set("synchronization", "pubsub:sync_interval=658ms");
    script.quirk("state_refused", "n3", "c1", 0);
    script.at(0).boot("n3");
    script.at(0).boot("n5");
    script.at(1000).boot("n7");
    script.at(51000).cut("n3", "n7");
    script.at(51000).act(Act::Start {
        host: 2,
        children: vec![Declared { child: 1, version: 25, restart: Restarts::Permanent, tagged: false }],
        wait: false,
        timeout: 5261511,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(51000).migrate("n3", "c1", "n7", 148950);
    script.at(427000).migrate("n7", "c1", "n5", 58005);
    script.until(485005);
    script.assert_holds();
}

/// 4 nodes -> n3 stands still for 4443 ms -> n4 starts -> start(c4) at n4 -> n2 stands still for 1908 ms -> n2 stands still for 3874 ms -> DROP
#[test]
fn a_state_that_its_node_has_given_up_keeps_no_other_from_being_merged() {
    let mut script = Script::new(5886, 4);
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
    });
    script.set("barrier_timeout", "509000us");
    script.set("migration", "cold:handover:state_ttl=1174ms:state_query_timeout=95ms");
    script.set("synchronization", "in-line 3 2953000");
    script.at(0).boot("n2");
    script.at(0).boot("n3");
    script.at(0).pause("n3", 4443761);
    script.at(1102363).boot("n4");
    script.at(1102363).act(Act::Start {
        host: 3,
        children: vec![Declared { child: 4, version: 15, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 52228,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(3229206).pause("n2", 1908203);
    script.at(5150347).pause("n2", 3874356);
    script.until(10201599);
    script.assert_holds();
}

/// 6 nodes -> start(c1) at n1 -> migrate(c1 to n5) at n1 -> the queue of n5 to n3 is full for 1082 ms -> migrate(c1 to n3) at n1 -> S5
#[test]
fn a_node_that_gets_a_child_back_learns_of_the_interim_copy() {
    let mut script = Script::new(3220, 6);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[5] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("migration", "cold:handover:state_ttl=509ms:state_query_timeout=99ms");
    script.set("partition", "majority:initial_cluster_size=7:track_max_size=false");
    script.at(0).boot("n3");
    script.at(0).boot("n5");
    script.at(0).boot("n1");
    script.at(0).boot("n6");
    script.at(5000).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 1, version: 262, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 930711,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(6000).migrate("n1", "c1", "n5", 6202025);
    script.at(6000).congest("n5", "n3", 1082847);
    script.at(7000).migrate("n1", "c1", "n3", 70370);
    script.until(7860);
    script.assert_holds();
}

/// 6 nodes -> start(c1) at n1 -> migrate(c1 to n5) at n1 -> the queue of n5 to n3 is full for 1082 ms -> migrate(c1 to n3) at n1 -> stop(c1) at n1 -> start(c1) at n1 -> S5
#[test]
fn a_start_that_was_given_back_and_removed_may_have_left_a_copy_that_is_not_heard_of() {
    let mut script = Script::new(3220, 6);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (500, 0);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[3] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[4] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[5] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("partition", "majority:initial_cluster_size=7:track_max_size=false");
    script.at(0).boot("n3");
    script.at(0).boot("n5");
    script.at(0).boot("n1");
    script.at(0).boot("n6");
    script.at(5000).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 1, version: 262, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 930711,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(5000).migrate("n1", "c1", "n5", 6202025);
    script.at(5000).congest("n5", "n3", 1082847);
    script.at(6000).migrate("n1", "c1", "n3", 70370);
    script.at(7000).act(Act::Stop { host: 0, children: vec![1], wait: true, timeout: 52057 });
    script.at(7000).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 1, version: 305, restart: Restarts::Permanent, tagged: true }],
        wait: true,
        timeout: 1654572,
        check_existing: false,
        rollback: true,
        mapped: 0,
    });
    script.until(7455);
    script.assert_holds();
}

/// 4 nodes -> start(c0) at n4 -> pause at n2 -> all faults end, with n1, n2, n3, n4 left -> S13
#[test]
fn a_copy_that_stays_for_a_pause_is_not_active_beside_an_owners() {
    let mut script = Script::new(14339, 4);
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
    });
    script.set("barrier_timeout", "504000us");
    script.set("redundancy", "replication:3:active-passive");
    script.set("stop_timeout", "126000us");
    script.set("synchronization", "in-line 1 1264000");
    script.at(0).boot("n4");
    script.at(0).boot("n2");
    script.at(1000).act(Act::Start {
        host: 3,
        children: vec![Declared { child: 0, version: 14, restart: Restarts::Permanent, tagged: true }],
        wait: false,
        timeout: 1029236,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(2000).operate("n2", Operation::Pause);
    script.at(3000).heal_without(&["n1", "n2", "n3", "n4"], &[], &[]);
    script.assert_holds();
}

/// 3 nodes -> start(c32, c2, c9, c54, c10, c6) at n2 -> start(c48) at n3 -> all faults end, with n1, n3 left -> S12
#[test]
fn a_copy_that_stands_by_ends_with_its_node_though_its_owner_takes_nothing() {
    let mut script = Script::new(28348, 3);
    script.setup(|setup| {
        (setup.delay, setup.jitter) = (7685, 685948);
        setup.dial_timeout = 1000000;
        setup.codec = false;
        setup.altering = false;
        setup.prompt = false;
        setup.brief = true;
        setup.clocks[0] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[1] = ClockSetup { offset: 1, ppm: 0 };
        setup.clocks[2] = ClockSetup { offset: 1, ppm: 0 };
    });
    script.set("barrier_timeout", "2155000us");
    script.set("concurrent_moves", "1");
    script.set("migration", "hot:handover:state_query_timeout=74ms:child_migration_timeout=1200ms:retention=803ms");
    script.set("partition", "dynamic:64:threshold_time=506ms");
    script.set("synchronization", "in-line 2 3648000");
    script.at(0).boot("n3");
    script.at(0).boot("n2");
    script.at(452000).act(Act::Start {
        host: 1,
        children: vec![
            Declared { child: 32, version: 1764, restart: Restarts::Transient, tagged: false },
            Declared { child: 2, version: 2588, restart: Restarts::Permanent, tagged: false },
            Declared { child: 9, version: 3661, restart: Restarts::Temporary, tagged: false },
            Declared { child: 54, version: 3662, restart: Restarts::Permanent, tagged: false },
            Declared { child: 10, version: 3664, restart: Restarts::Transient, tagged: true },
            Declared { child: 6, version: 3667, restart: Restarts::Transient, tagged: true },
        ],
        wait: true,
        timeout: 54664,
        check_existing: true,
        rollback: false,
        mapped: 0,
    });
    script.at(3452000).act(Act::Start {
        host: 2,
        children: vec![Declared { child: 48, version: 5001, restart: Restarts::Transient, tagged: true }],
        wait: false,
        timeout: 403091,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });
    script.at(3452000).heal_without(&["n1", "n3"], &[], &[]);
    script.assert_holds();
}
