//! Tests of the oracles for leases, ballots and votes.

use process_hub_core::driver::{Lane, Packet};
use process_hub_core::internals::{HubMessage, Known, Message, Standing};

use super::*;

impl Bench {
    fn send(&mut self, host: HostId, to: HostId, body: HubMessage) {
        let message = Packet(Message::Hub { hub: hub_id(), body });
        self.effect(host, &Effect::Send { to: member(to), lane: Lane::Probe, message });
    }

    /// The first node gets a lease of a second. The second node then begins a round in a view without it.
    fn fenced() -> Self {
        let mut bench = Self::quorate();
        bench.see(&Seen::Leased { host: 0, until: bench.now + SECOND });
        bench.wait(1);
        bench.view(1, &[1, 2]);
        bench.send(1, 2, HubMessage::LeaseAsk { round: 1, ballot: 2, known: Known::default() });
        bench
    }

    fn vote(&mut self, to: HostId, ballot: u64) {
        let known = Known { ballot, ..Known::default() };
        self.send(
            0,
            to,
            HubMessage::LeaseGrant { round: 1, granted: true, mark: 0, standing: Standing::Counted, known },
        );
    }
}

#[test]
fn fence_ends_too_early() {
    let mut bench = Bench::fenced();
    bench.wait(2 * SECOND - 2);
    bench.see(&Seen::Confirmed { host: 1, ballot: (0, 2) });
    bench.assert_fired("FENCE");
}

#[test]
fn fence_ignores_leases_granted_during_the_round() {
    let mut bench = Bench::fenced();
    bench.wait(2 * SECOND - 1);
    bench.see(&Seen::Leased { host: 0, until: bench.now + SECOND });
    bench.see(&Seen::Confirmed { host: 1, ballot: (0, 2) });
    bench.assert_quiet();
}

#[test]
fn ballot_confirms_two_views() {
    let mut bench = Bench::quorate();
    [0, 1].into_iter().for_each(|host| bench.see(&Seen::Confirmed { host, ballot: (0, 2) }));
    bench.assert_quiet();
    bench.view(1, &[1, 2]);
    bench.see(&Seen::Confirmed { host: 1, ballot: (0, 2) });
    bench.assert_fired("BALLOT");
}

#[test]
fn vote_is_not_on_the_disk() {
    for (to, ballot) in [(2, 1), (1, 2)] {
        let mut bench = Bench::quorate();
        bench.watch.truth.saves_states = true;
        bench.see(&Seen::Promised { host: 0, ballot: 1, grantees: &[member(1)] });
        bench.vote(1, 1);
        bench.assert_quiet();
        bench.vote(to, ballot);
        bench.assert_fired("VOTE");
    }
}
