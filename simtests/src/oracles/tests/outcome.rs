//! Tests of the oracles for the state after convergence.

use process_hub_core::driver::Packet;
use process_hub_core::internals::{Act, HubMessage, Message};
use process_hub_core::request::{StopOutcome, StopResult};
use process_hub_core::{Grant, Lane};

use super::*;

/// Sets up one child whose start host 0 has acknowledged. The child runs on host 0, and both registries show it.
fn one_child() -> Bench {
    let mut bench = Bench::settled(2);
    bench.ask_start(0, 1, 10, true);
    bench.run(0, 1, 10);
    for host in 0..2 {
        bench.show(host, Some(&row(10, &[pid(0, 1)])), 0);
    }
    bench.started(0, 1, &[pid(0, 1)]);
    bench
}

fn good() -> [Census; 2] {
    let rows = [(10, pid(0, 1))];
    [census(&rows, 0, &[1]), census(&rows, 0, &[])]
}

/// Removes the child from all hosts without a stop request.
fn vanish(bench: &mut Bench) -> [Census; 2] {
    bench.stop(0, 1);
    bench.exit(0, 1, ExitReason::Shutdown);
    bench.show(0, None, 0);
    bench.show(1, None, 0);
    [census(&[], 0, &[]), census(&[], 0, &[])]
}

#[test]
fn correct_trace_has_no_violations() {
    let mut bench = one_child();
    bench.converged(&good());
    bench.wait(20 * SECOND);
    bench.see(&Seen::Finished);
    bench.assert_quiet();
}

#[test]
fn l1_registries_that_differ() {
    let mut bench = one_child();
    let [first, _] = good();
    bench.show(1, None, 0);
    bench.converged(&[first, census(&[], 0, &[])]);
    bench.assert_fired("L1");
}

#[test]
fn l1_steering_differs_between_nodes() {
    let mut bench = one_child();
    let [first, mut second] = good();
    second.steering.paused = true;
    bench.converged(&[first, second]);
    bench.assert_fired("L1");
}

#[test]
fn l1_registries_list_a_dead_instance() {
    let mut bench = one_child();
    bench.exit(0, 1, ExitReason::Error("told to fail".into()));
    bench.converged(&good());
    bench.assert_fired("L1");
}

#[test]
fn l2_and_r6_a_start_that_is_lost() {
    let mut bench = one_child();
    let empty = vanish(&mut bench);
    bench.converged(&empty);
    bench.assert_fired("L2");
    bench.assert_fired("R6");
}

#[test]
fn l2_child_has_too_few_owners() {
    let mut bench = one_child();
    let [mut first, second] = good();
    first.lacking = vec![(child(), 0, 1)];
    bench.converged(&[first, second]);
    bench.assert_fired("L2");
}

#[test]
fn l11_home_has_pending_grant() {
    for grants in [vec![], vec![Grant { to: name(0), claim: None, act: Act::Run }]] {
        let mut bench = one_child();
        let [mut first, second] = good();
        let differs = !grants.is_empty();
        first.decides = vec![(child(), grants)];
        bench.converged(&[first, second]);
        if differs {
            bench.assert_fired("L11");
        } else {
            bench.assert_quiet();
        }
    }
}

#[test]
fn r6_survives_one_loss_and_not_two() {
    let mut bench = one_child();
    let empty = vanish(&mut bench);
    bench.see(&Seen::Died { host: 0 });
    bench.see(&Seen::Booted { host: 0, member: &lived(0, 2) });
    bench.see(&Seen::Died { host: 1 });
    bench.see(&Seen::Booted { host: 1, member: &lived(1, 2) });
    bench.converged(&empty);
    assert!(!bench.fired().contains(&"R6") && !bench.fired().contains(&"L2"));
}

/// Before a start request is answered, at least one other node must know of the start. A quorum larger than two
/// requires more nodes.
#[test]
fn r6_an_answer_before_enough_others_know() {
    for (quorum, others, enough) in [(0, 0, false), (0, 1, true), (2, 1, true), (3, 1, false), (3, 2, true)] {
        let mut bench = Bench::settled(3);
        bench.watch.truth.bounds.quorum = quorum;
        bench.ask_start(0, 1, 10, true);
        bench.run(0, 1, 10);
        (0..=others).for_each(|host| bench.show(host, Some(&row(10, &[pid(0, 1)])), 0));
        bench.assert_quiet();
        bench.started(0, 1, &[pid(0, 1)]);
        assert_eq!(bench.fired().contains(&"R6"), !enough, "{others} of {quorum}");
    }
}

/// R6 promises that an acknowledged start survives the loss of one node. A peer that died unnoticed before the reply
/// counts as that one loss, so a second death may lose the start.
#[test]
fn r6_counts_an_unnoticed_loss() {
    for both in [false, true] {
        let mut bench = Bench::settled(2);
        bench.ask_start(0, 1, 10, true);
        bench.run(0, 1, 10);
        bench.see(&Seen::Died { host: 1 });
        bench.started(0, 1, &[pid(0, 1)]);
        for host in 0..2 {
            bench.show(host, Some(&row(10, &[pid(0, 1)])), 0);
        }
        bench.see(&Seen::Booted { host: 1, member: &lived(1, 2) });
        let empty = vanish(&mut bench);
        if both {
            bench.see(&Seen::Died { host: 0 });
            bench.see(&Seen::Booted { host: 0, member: &lived(0, 2) });
        }
        bench.converged(&empty);
        assert_eq!(bench.fired().contains(&"R6"), !both);
    }
}

#[test]
fn s8_stop_removes_unobserved_start() {
    let mut bench = one_child();
    bench.ask_stop(0, 2);
    let stopped = vec![(child(), vec![name(0)])];
    let result = StopResult { status: Status::Ok, stopped, errors: Vec::new() };
    bench.exit(0, 1, ExitReason::Shutdown);
    bench.reply(0, 2, Reply::Stop(Ok(StopOutcome::Done(result))));
    bench.ask_start(1, 3, 11, true);
    // Sequence 2 gives this copy a higher token than the previous one.
    bench.run(1, 2, 11);
    for host in 0..2 {
        bench.show(host, Some(&row(11, &[pid(1, 2)])), 0);
    }
    bench.started(1, 3, &[pid(1, 2)]);
    bench.stop(1, 2);
    bench.exit(1, 2, ExitReason::Shutdown);
    bench.show(0, None, 0);
    bench.show(1, None, 0);
    bench.assert_quiet();
    bench.converged(&[census(&[], 0, &[]), census(&[], 0, &[])]);
    bench.assert_fired("S8");
}

#[test]
fn l3_what_was_stopped_runs() {
    let mut bench = one_child();
    bench.ask_stop(1, 2);
    bench.reply(1, 2, Reply::Stop(Ok(StopOutcome::Initiated)));
    bench.converged(&good());
    bench.assert_fired("L3");
}

#[test]
fn l3_undeclared_child_still_runs() {
    let mut bench = one_child();
    bench.converged(&[census(&[], 0, &[1]), census(&[], 0, &[])]);
    bench.assert_fired("L3");
}

#[test]
fn l6_a_request_that_is_open() {
    let mut bench = one_child();
    let [first, second] = good();
    bench.converged(&[Census { open: 1, ..first }, second]);
    bench.assert_fired("L6");
}

#[test]
fn l6_an_instance_that_is_half_way() {
    let mut bench = one_child();
    bench.stop(0, 1);
    bench.converged(&good());
    bench.assert_fired("L6");
}

#[test]
fn l7_a_start_after_convergence() {
    let mut bench = one_child();
    bench.converged(&good());
    bench.assert_quiet();
    bench.stop(0, 1);
    bench.assert_fired("L7");
}

#[test]
fn l8_chatter_after_convergence() {
    let mut bench = one_child();
    bench.converged(&good());
    for _ in 0..500 {
        bench.effect(0, &Effect::Send { to: member(1), lane: Lane::Bulk, message: Packet::KEEPALIVE });
    }
    bench.wait(SECOND);
    bench.see(&Seen::Finished);
    bench.assert_fired("L8");
}

#[test]
fn l10_state_that_grows_without_end() {
    let mut bench = one_child();
    let [first, second] = good();
    bench.converged(&[Census { size: Some(10_000_000), ..first }, second]);
    bench.assert_fired("L10");
}

#[test]
fn prompt_healthy_cluster_delays_request() {
    let mut bench = Bench::settled(3);
    bench.see(&Seen::Asked { host: 2, what: "a stop", lacks: None });
    bench.assert_quiet();
    bench.see(&Seen::Asked { host: 2, what: "a stop", lacks: Some("it is not answered after 300000 us") });
    bench.assert_fired("PROMPT");
}

#[test]
fn twice_batch_resent_without_faults() {
    let say = |bench: &mut Bench, number| {
        let body = HubMessage::Batch { epoch: 3, number, batch: Arc::default() };
        bench.effect(
            0,
            &Effect::Send { to: member(1), lane: Lane::Bulk, message: Packet(Message::Hub { hub: hub_id(), body }) },
        );
    };
    for calm in [false, true] {
        let mut bench = Bench::settled(2);
        bench.watch.truth.calm = calm;
        say(&mut bench, 7);
        say(&mut bench, 7);
        bench.wait(SECOND);
        say(&mut bench, 8);
        bench.assert_quiet();
        bench.wait(SECOND);
        say(&mut bench, 8);
        if calm { bench.assert_fired("TWICE") } else { bench.assert_quiet() }
    }
}

#[test]
fn l9_new_node_cannot_join() {
    let mut bench = Bench::settled(3);
    bench.see(&Seen::Joined { host: 2, lacks: None });
    bench.assert_quiet();
    bench.see(&Seen::Joined { host: 2, lacks: Some("not all agree with a new node") });
    bench.assert_fired("L9");
}
