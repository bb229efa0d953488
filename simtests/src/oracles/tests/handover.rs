//! Tests of the oracles for moves of children, with and without a handover of their state.

use super::*;
use crate::oracles::payload::SimState;
use crate::oracles::truth::Key;

pub(super) fn bench(set: impl FnOnce(&mut Bounds)) -> Bench {
    let mut bench = Bench::settled(2);
    set(&mut bench.watch.truth.bounds);
    bench
}

/// Sets up a copy on host 0 that has ended for a move, and has left its state for a successor.
pub(super) fn ended_with_snapshot() -> Bench {
    let mut bench = bench(cold);
    bench.run(0, 1, 10);
    bench.show(0, Some(&row(10, &[pid(0, 1)])), 0);
    bench.freeze(0, 1);
    bench.end(0, 1, StopReason::Moved);
    bench.exit(0, 1, ExitReason::Shutdown);
    bench
}

fn hot(bounds: &mut Bounds) {
    bounds.cold = false;
    bounds.hot = true;
    bounds.hands_over = true;
}

fn cold(bounds: &mut Bounds) {
    bounds.hands_over = true;
    bounds.all_hand_over = true;
}

impl Bench {
    fn start_standby(&mut self, host: HostId, sequence: u64, version: u64) {
        self.announce(host);
        let pid = pid(host, sequence);
        let spec = Arc::new(spec(version));
        let token = Token { counter: 100 + sequence, ..token(&pid) };
        self.effect(host, &Effect::Start { hub: hub_id(), spec, pid, token, role: Role::Active, standby: true });
    }

    fn give_up(&mut self) {
        let event = HookEvent::MigrationFailed { id: child(), node: name(1), reason: "in time".into() };
        self.effect(0, &Effect::Hook { hub: hub_id(), event });
    }

    fn freeze(&mut self, host: HostId, sequence: u64) {
        self.see(&Seen::Frozen { host, sequence });
    }

    fn adopt_state(&mut self, host: HostId, sequence: u64, of: Key, value: u64, merge: bool) {
        self.see(&Seen::StateAdopted { host, sequence, state: SimState { value, source: of }, merge, operations: &[] });
    }

    fn serve(&mut self, host: HostId, sequence: u64) {
        self.see(&Seen::Serving { host, sequence });
    }

    pub(super) fn end(&mut self, host: HostId, sequence: u64, why: StopReason) {
        let deadline = Duration::from_secs(1);
        self.effect(host, &Effect::Stop { hub: hub_id(), id: child(), sequence, why, deadline });
    }

    fn apply(&mut self, host: HostId, sequence: u64, operation: u64) {
        self.see(&Seen::Applied { host, sequence, operation });
    }
}

/// Host 0 has a frozen copy that applied two operations. A copy on host 1 has adopted its state.
fn mid_handover() -> Bench {
    let mut bench = bench(hot);
    bench.run(0, 1, 10);
    bench.apply(0, 1, 1);
    bench.apply(0, 1, 2);
    bench.start_standby(1, 1, 10);
    bench.freeze(0, 1);
    bench.adopt_state(1, 1, (0, 1, 1), 2, false);
    bench
}

#[test]
fn nothing_is_wrong_with_a_hot_move() {
    let mut bench = mid_handover();
    bench.serve(1, 1);
    bench.end(0, 1, StopReason::Moved);
    bench.exit(0, 1, ExitReason::Shutdown);
    bench.apply(1, 1, 3);
    bench.wait(10 * SECOND);
    bench.assert_quiet();
}

/// The old copy dies before the handover. The standby read the child's database when it started, so it may serve only
/// if the old copy has written nothing since then.
#[test]
fn read_standby_serves_stale_data() {
    for writes in [false, true] {
        let mut bench = bench(hot);
        bench.run(0, 1, 10);
        bench.apply(0, 1, 1);
        bench.start_standby(1, 1, 10);

        if writes {
            bench.apply(0, 1, 2);
        }
        bench.exit(0, 1, ExitReason::Killed);
        bench.serve(1, 1);

        if writes {
            bench.assert_fired("READ");
        } else {
            assert!(!bench.fired().contains(&"READ"));
        }
    }
}

#[test]
fn handover_copy_moves_without_snapshot() {
    for known in [false, true] {
        let mut bench = bench(cold);
        bench.run(0, 1, 10);
        if known {
            bench.input(0, &Input::Child { hub: hub_id(), sequence: 1, event: ChildEvent::Started });
        }
        bench.end(0, 1, StopReason::Moved);
        assert_eq!(bench.fired().contains(&"HANDOVER"), known);
    }
}

/// The fate of a state by the end of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Nothing,
    Taken,
    GivenUp,
    NodeDied,
    Locked,
    Stopped,
    StoppedBefore,
}

#[test]
fn handover_state_is_dropped_silently() {
    use Fate::*;

    for fate in [Nothing, Taken, GivenUp, NodeDied, Locked, Stopped, StoppedBefore] {
        let mut bench = if fate == StoppedBefore { bench(cold) } else { ended_with_snapshot() };
        match fate {
            Nothing => {}
            StoppedBefore => {
                bench.run(0, 1, 10);
                bench.freeze(0, 1);
                bench.end(0, 1, StopReason::Moved);
                bench.exit(0, 1, ExitReason::Shutdown);
            }
            Taken => {
                bench.start_standby(1, 1, 10);
                bench.adopt_state(1, 1, (0, 1, 1), 0, false);
            }
            GivenUp => bench.give_up(),
            NodeDied => bench.see(&Seen::Died { host: 0 }),
            Locked => {
                let event = HookEvent::QuorumLost { members: 1, needed: None };
                bench.effect(0, &Effect::Hook { hub: hub_id(), event });
            }
            Stopped => bench.show(0, None, 0),
        }

        bench.assert_quiet();
        bench.see(&Seen::Healed { survivors: &[0, 1] });
        bench.see(&Seen::Converged);
        assert_eq!(
            bench.fired().contains(&"HANDOVER"),
            matches!(fate, Nothing | Locked),
            "{fate:?}: {:?}",
            bench.watch.violations
        );
    }
}

/// An unadopted state on a host that is cut off for good is no violation: the host keeps the state until it expires,
/// and the other hosts cannot know of it.
#[test]
fn handover_exempts_permanently_isolated_nodes() {
    let mut bench = ended_with_snapshot();
    bench.see(&Seen::Healed { survivors: &[1] });
    bench.see(&Seen::Converged);
    bench.assert_quiet();
}

/// The copy on host 0 ends while host 1 already serves. The two states must be merged only under `Divergence`.
#[test]
fn handover_a_state_that_is_not_merged() {
    for merges in [false, true] {
        let mut bench = bench(cold);
        bench.watch.truth.bounds.merges = merges;
        bench.run(0, 1, 10);
        bench.show(0, Some(&row(10, &[pid(0, 1)])), 1);
        bench.run(1, 1, 10);
        bench.freeze(0, 1);
        bench.end(0, 1, StopReason::Moved);

        bench.exit(0, 1, ExitReason::Shutdown);
        bench.see(&Seen::Healed { survivors: &[0, 1] });
        bench.see(&Seen::Converged);
        assert_eq!(bench.fired().contains(&"HANDOVER"), merges, "{:?}", bench.watch.violations);
    }
}

#[test]
fn handover_a_lock_asks_for_the_state_unless_the_copy_has_just_started() {
    for has_just_started in [false, true] {
        let mut bench = bench(cold);
        bench.run(0, 1, 10);
        bench.input(0, &Input::Child { hub: hub_id(), sequence: 1, event: ChildEvent::Started });

        if !has_just_started {
            bench.input(0, &Input::Tick);
        }
        bench.end(0, 1, StopReason::Locked);
        assert_eq!(bench.fired().contains(&"HANDOVER"), !has_just_started, "{:?}", bench.watch.violations);
    }
}

#[test]
fn frozen_frozen_copy_ends_without_successor() {
    let mut bench = mid_handover();
    bench.end(0, 1, StopReason::Moved);
    bench.assert_fired("FROZEN");
}

#[test]
fn finished_a_move_that_does_not_end() {
    let mut bench = bench(hot);
    let moving = Census { moves: 1, ..census(&[], 0, &[]) };
    bench.converged(&[moving, census(&[], 0, &[])]);
    bench.assert_fired("FINISHED");
}

#[test]
fn last_staying_node_ends_only_copy() {
    let mut bench = bench(hot);
    bench.run(0, 1, 10);
    bench.end(0, 1, StopReason::Leaving);
    bench.assert_fired("LAST");
}

#[test]
fn offers_that_never_take_the_relay_fire() {
    use process_hub_core::driver::{Lane, Packet, StateUse};
    use process_hub_core::internals::{HandoverStep, HubMessage, Message, WireOffer};

    let send = |message| Effect::Send { to: member(1), lane: Lane::Mail, message: Packet(message) };
    let step = HandoverStep::Offer(WireOffer::plain(1, 1, StateUse::Handover, 1));
    let offer = HubMessage::Handover { id: child(), source: 1, to: 1, attempt: 1, step };

    // The relay works before so many of the offers.
    for (relayed, fires) in [(0, false), (1, false), (3, true)] {
        let mut bench = bench(cold);
        for nth in 0..3 {
            if nth < relayed {
                let body = HubMessage::Resync { epoch: 1 };
                bench.effect(0, &send(Message::Relay { to: member(1), hub: hub_id(), body }));
            }
            bench.effect(0, &send(Message::Hub { hub: hub_id(), body: offer.clone() }));
        }
        assert_eq!(bench.fired().contains(&"HANDOVER"), fires, "{:?}", bench.watch.violations);
    }
}
