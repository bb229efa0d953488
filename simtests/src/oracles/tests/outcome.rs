//! Tests of the oracles for the state after convergence.

use process_hub_core::driver::{Lane, Packet};
use process_hub_core::internals::{HubMessage, Message};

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

#[test]
fn correct_trace_has_no_violations() {
    let mut bench = one_child();
    bench.converged(&good());
    bench.wait(20 * SECOND);
    bench.see(&Seen::Finished);
    bench.assert_quiet();
}

#[test]
fn converged_owners_that_differ() {
    let mut bench = one_child();
    let [first, _] = good();
    bench.converged(&[first, census(&[(10, pid(0, 1))], 1, &[])]);
    bench.assert_fired("CONVERGED");
}

#[test]
fn converged_steering_differs_between_nodes() {
    let mut bench = one_child();
    let [first, mut second] = good();
    second.steering.paused = true;
    bench.converged(&[first, second]);
    bench.assert_fired("CONVERGED");
}

#[test]
fn placed_child_has_too_few_owners() {
    let mut bench = one_child();
    let [mut first, second] = good();
    first.under_replicated = vec![(child(), 0, 1)];
    bench.converged(&[first, second]);
    bench.assert_fired("PLACED");
}

#[test]
fn finished_a_request_that_is_open() {
    let mut bench = one_child();
    let [first, second] = good();
    bench.converged(&[Census { open_requests: 1, ..first }, second]);
    bench.assert_fired("FINISHED");
}

#[test]
fn quiet_chatter_after_convergence() {
    let mut bench = one_child();
    bench.converged(&good());
    for _ in 0..500 {
        bench.effect(0, &Effect::Send { to: member(1), lane: Lane::Mail, message: Packet::KEEPALIVE });
    }

    bench.wait(SECOND);
    bench.see(&Seen::Finished);
    bench.assert_fired("QUIET");
}

#[test]
fn memory_state_that_grows_without_end() {
    let mut bench = one_child();
    let [first, second] = good();
    bench.converged(&[Census { state_bytes: Some(10_000_000), ..first }, second]);
    bench.assert_fired("MEMORY");
}

#[test]
fn prompt_healthy_cluster_delays_request() {
    let mut bench = Bench::settled(3);
    bench.see(&Seen::TrialRequest { host: 2, description: "a stop", problem: None });
    bench.assert_quiet();
    bench.see(&Seen::TrialRequest {
        host: 2,
        description: "a stop",
        problem: Some("it is not answered after 300000 us"),
    });
    bench.assert_fired("PROMPT");
}

#[test]
fn twice_batch_resent_without_faults() {
    let send_batch = |bench: &mut Bench, number| {
        let body = HubMessage::Batch { epoch: 3, number, batch: Arc::default() };
        bench.effect(
            0,
            &Effect::Send {
                to: member(1),
                lane: Lane::Mail,
                message: Packet(Message::Hub { hub: hub_id(), body }),
            },
        );
    };

    for calm in [false, true] {
        let mut bench = Bench::settled(2);
        bench.watch.truth.is_fault_free = calm;
        send_batch(&mut bench, 7);
        send_batch(&mut bench, 7);
        bench.wait(SECOND);
        send_batch(&mut bench, 8);
        bench.assert_quiet();
        bench.wait(SECOND);
        send_batch(&mut bench, 8);
        if calm { bench.assert_fired("TWICE") } else { bench.assert_quiet() }
    }
}

#[test]
fn usable_new_node_cannot_join() {
    let mut bench = Bench::settled(3);
    bench.see(&Seen::Joined { host: 2, problem: None });
    bench.assert_quiet();
    bench.see(&Seen::Joined { host: 2, problem: Some("not all agree with a new node") });
    bench.assert_fired("USABLE");
}
