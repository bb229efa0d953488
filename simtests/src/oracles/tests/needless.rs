//! Tests of the oracles that detect children ended needlessly, nodes that become ready wrongly,
//! and false replies to stop requests.

use process_hub_core::driver::{DialFailure, LinkEvent, Packet, SearchEvent};
use process_hub_core::internals::{HubMessage, Known, Message};
use process_hub_core::request::{StopOutcome, StopResult};

use super::super::payload::SimState;
use super::*;

impl Bench {
    /// Creates healthy hosts under a majority quorum of at least two. The first host runs the child.
    fn healthy(hosts: usize) -> Self {
        let mut bench = Self::settled(hosts);
        let truth = &mut bench.watch.truth;
        truth.bounds.quorum = 2;
        truth.bounds.majority = true;
        truth.bounds.rides_out = 2 * SECOND;
        truth.at_rest = true;
        bench.run(0, 1, 10);
        bench.input(0, &Input::Child { hub: hub_id(), sequence: 1, event: ChildEvent::Started });
        bench.wait(SECOND);
        bench
    }

    fn cut_off(&mut self, host: HostId, on: bool) {
        for other in (0..self.watch.truth.hosts.len()).filter(|other| *other != host) {
            self.see(&Seen::Cut { from: host, to: other, on });
            self.see(&Seen::Cut { from: other, to: host, on });
        }
    }

    fn end_by_lock(&mut self) {
        self.effect(
            0,
            &Effect::Stop {
                hub: hub_id(),
                id: child(),
                sequence: 1,
                why: StopReason::Locked,
                deadline: Duration::from_secs(1),
            },
        );
        self.exit(0, 1, ExitReason::Shutdown);
    }

    /// The first host is cut off for `span`, and its child ends just after that.
    fn after_cut(span: u64, meanwhile: impl FnOnce(&mut Self)) -> Self {
        Self::healthy(3).cut_and_lock(span, meanwhile)
    }

    fn cut_and_lock(mut self, span: u64, meanwhile: impl FnOnce(&mut Self)) -> Self {
        self.cut_off(0, true);
        meanwhile(&mut self);
        self.wait(span);
        self.cut_off(0, false);
        self.wait(SECOND);
        self.end_by_lock();
        self
    }

    /// Like `after_cut`, but the cut is long and the child has handover.
    fn after_long_cut(meanwhile: impl FnOnce(&mut Self)) -> Self {
        let mut bench = Self::healthy(3);
        bench.watch.truth.bounds.all_hand_over = true;
        bench.wait(SECOND);
        bench.cut_and_lock(20 * SECOND, meanwhile)
    }

    /// The second host restarts, its dials fail for these reasons, and it becomes ready alone.
    fn begins_alone_after(reasons: &[DialFailure]) -> Self {
        let mut bench = Self::settled(2);
        bench.see(&Seen::Died { host: 1 });
        bench.see(&Seen::Booted { host: 1, member: &member(1) });
        for reason in reasons {
            bench.input(1, &Input::Link(LinkEvent::Failed { addr: "n1:1".into(), reason: *reason, node: None }));
        }

        bench.wait(3 * SECOND);
        bench.view(1, &[1]);
        bench
    }

    /// The first host stops a declared child, and answers that this has succeeded.
    fn confirm_stop(&mut self) {
        self.show(0, Some(&row(10, &[])), 1);
        self.ask_stop(0, 1);
        self.show(0, None, 1);
        let result = StopResult { status: Status::Ok, stopped: vec![(child(), Vec::new())], errors: Vec::new() };
        self.reply(0, 1, Reply::Stop(Ok(StopOutcome::Done(result))));
    }
}

#[test]
fn cut_a_short_cut_ends_a_child() {
    Bench::after_cut(SECOND, |_| {}).assert_fired("CUT");
}

#[test]
fn cut_allows_long_cuts_and_other_faults() {
    Bench::after_cut(3 * SECOND, |_| {}).assert_quiet();
    Bench::after_cut(SECOND, |bench| bench.see(&Seen::Died { host: 2 })).assert_quiet();
    Bench::after_cut(SECOND, |bench| bench.watch.truth.troubled_until = bench.now + 1).assert_quiet();
}

#[test]
fn kept_a_child_restarts_without_its_state() {
    let mut bench = Bench::after_long_cut(|_| {});
    bench.run(0, 2, 10);
    bench.assert_fired("KEPT");
}

#[test]
fn kept_allows_a_child_with_its_state() {
    let mut bench = Bench::after_long_cut(|_| {});
    bench.start(0, 2, 10);
    bench.see(&Seen::StateAdopted {
        host: 0,
        sequence: 2,
        state: SimState { value: 0, source: (0, 1, 1) },
        merge: false,
        operations: &[],
    });

    bench.see(&Seen::Serving { host: 0, sequence: 2 });
    assert!(!bench.fired().contains(&"KEPT"));
}

#[test]
fn kept_allows_a_loss_after_others_served() {
    let mut bench = Bench::after_long_cut(|bench| {
        bench.view(1, &[1, 2]);
        let body = HubMessage::LeaseAsk { round: 1, ballot: 2, known: Known::default() };
        let message = Packet(Message::Hub { hub: hub_id(), body });
        bench.effect(1, &Effect::Send { to: member(2), lane: process_hub_core::driver::Lane::Probe, message });
    });

    bench.run(0, 2, 10);
    assert!(!bench.fired().contains(&"KEPT"));
}

#[test]
fn ready_a_rejected_node_begins_alone() {
    Bench::begins_alone_after(&[DialFailure::Rejected, DialFailure::Unreachable]).assert_fired("READY");
}

#[test]
fn ready_a_node_begins_before_its_look_up() {
    for resolves in [false, true] {
        let mut bench = Bench::settled(2);
        bench.see(&Seen::Died { host: 1 });
        bench.see(&Seen::Booted { host: 1, member: &member(1) });
        bench.input(1, &Input::Search(SearchEvent::LookingUp { seed: "n1:1".into() }));

        if resolves {
            bench.input(1, &Input::Search(SearchEvent::Resolved { seed: "n1:1".into() }));
        }
        bench.view(1, &[1]);
        assert_eq!(bench.fired().contains(&"READY"), !resolves);
    }
}

#[test]
fn ready_a_node_begins_after_it_has_lost_a_member() {
    for (end, fires) in [(Seen::Cut { from: 0, to: 1, on: true }, true), (Seen::Died { host: 0 }, false)] {
        let mut bench = Bench::settled(2);
        let phase = process_hub_core::status::Phase::Joining;
        bench.see(&Seen::Died { host: 1 });
        bench.see(&Seen::Booted { host: 1, member: &member(1) });
        bench.see(&Seen::View { host: 1, member: &member(1), view: &[member(0)], hash: 1, phase });
        bench.see(&end);
        bench.view(1, &[1]);
        assert_eq!(bench.fired().contains(&"READY"), fires);
    }
}

#[test]
fn ready_allows_founding_without_peers() {
    Bench::begins_alone_after(&[DialFailure::Unreachable]).assert_quiet();
    Bench::begins_alone_after(&[DialFailure::Rejected, DialFailure::Refused]).assert_quiet();
}

#[test]
fn honest_a_stopped_child_serves_at_the_answer() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);
    bench.confirm_stop();
    bench.assert_fired("HONEST");
}

#[test]
fn honest_credits_a_removal_to_the_first_stop() {
    for (answered, fires) in [(1, true), (2, false)] {
        let mut bench = Bench::settled(2);
        bench.show(0, Some(&row(10, &[])), 1);
        bench.ask_stop(0, 1);
        bench.ask_stop(0, 2);
        bench.show(0, None, 1);

        let result = StopResult { status: Status::Ok, stopped: vec![(child(), Vec::new())], errors: Vec::new() };
        bench.reply(0, answered, Reply::Stop(Ok(StopOutcome::Done(result))));
        bench.start(1, 1, 10);
        assert_eq!(bench.fired().contains(&"HONEST"), fires, "{answered}");
    }
}

#[test]
fn honest_a_member_starts_a_child_after_its_stop() {
    let mut bench = Bench::settled(2);
    bench.confirm_stop();
    assert!(!bench.fired().contains(&"HONEST"));
    bench.start(1, 1, 10);
    bench.assert_fired("HONEST");
}
