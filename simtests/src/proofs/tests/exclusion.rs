//! Wrong histories of places, leavers and orders, each beside a right one.

use process_hub_core::Node;
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::Effects;
use process_hub_core::steering::Steer;

use super::*;

const KNOWN: Known = Known { epoch: 0, size: 3, lineage: 0, ballot: 0 };

/// A vote if `granted`, and otherwise the promise of a place.
fn answer(round: u64, granted: bool) -> HubMessage {
    HubMessage::LeaseGrant { round, granted, mark: 0, standing: Standing::Counted, known: KNOWN }
}

fn names(known: Known, count: usize) -> HubMessage {
    HubMessage::Memory(WireMemory { known, names: (0..count).map(node_name).collect(), losses: Vec::new() })
}

#[test]
fn newcomer_counts_no_returned_promise() {
    for (round, fires) in [(1, true), (2, false)] {
        let mut trace = Trace::new();
        trace.see(&Seen::Booted { host: 0, member: &member(0) });
        trace.configure(0, false);
        trace.see(&Seen::Size { host: 0, size: 3 });
        trace.end_step(0);
        trace.send(0, 1, HubMessage::LeaseRelease { round: 1 });

        for from in [1, 2] {
            trace.receive(0, from, answer(round, false));
        }
        trace.send(0, 1, answer(1, true));
        assert_eq!(trace.has_fired("RETURN"), fires);
    }
}

#[test]
fn late_return_frees_no_place_that_was_promised_again() {
    for (round, fires) in [(1, true), (2, false)] {
        let mut trace = Trace::new();
        trace.see(&Seen::Booted { host: 0, member: &member(0) });
        trace.configure(0, false);
        trace.see(&Seen::Size { host: 0, size: 2 });
        trace.end_step(0);
        trace.send(0, 1, names(KNOWN, 1));

        for round in [1, 2] {
            trace.send(0, 1, answer(round, false));
        }
        trace.receive(0, 1, HubMessage::LeaseRelease { round });
        trace.send(0, 2, answer(1, false));
        assert_eq!(trace.has_fired("PLACE"), fires);
    }
}

#[test]
fn shrinking_keeps_the_members_and_the_configured_size() {
    for (kept, size, forgets, fires) in
        [(2, 3, false, false), (1, 3, true, true), (2, 2, false, true), (2, 2, true, false)]
    {
        let mut trace = Trace::new();
        trace.send(0, 1, names(KNOWN, 3));
        trace.view(0, &[0, 1]);
        if forgets {
            trace.request(1, Request::Steer { hub: hub_id(), act: Steer::Forget { node: node_name(2) } });
        }

        trace.receive(0, 1, answer(1, true));
        trace.send(0, 1, names(Known { epoch: 1, size, ..KNOWN }, kept));
        assert_eq!(trace.has_fired("LEAVERS"), fires);
    }
}

#[test]
fn order_outlasts_a_restart() {
    let configured = HubConfig::new(hub_id());
    let mut ordered = HubConfig::new(hub_id());
    ordered.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
    let open = || Request::OpenHub(configured.clone().into(), Default::default());
    let steer = |act| Request::Steer { hub: hub_id(), act };

    // Only a real node can write a state.
    let mut node = Node::new(NodeConfig::new(node_name(0), "n1:1"), Boot(1), 1).unwrap();
    let mut effects = Effects::new();
    let requests = [open(), steer(Steer::Cordon)].map(|request| Input::Request { id: RequestId(1), request });
    for input in [Input::Disk { hub: hub_id(), last: None }].into_iter().chain(requests) {
        node.step(process_hub_core::Time(1), input, &mut effects);
    }
    let effect = effects.iter().find(|effect| matches!(effect, Effect::Persist { .. })).unwrap();
    let Effect::Persist { state, .. } = effect else { unreachable!() };

    for (config, withdraws, fires) in [(&configured, false, true), (&ordered, false, false), (&configured, true, false)]
    {
        let mut trace = Trace::new();
        let shared = ordered.shared_fields();
        trace.request(0, open());

        let overridden = configured
            .shared_fields()
            .into_iter()
            .filter(|it| it.0 == "partition")
            .collect();
        trace.send(0, 1, hello(WireTerms { generation: 1, shared, overridden, ..WireTerms::default() }));

        if withdraws {
            trace.request(0, steer(Steer::Unset { name: "partition".into() }));
        }

        trace.see(&Seen::Effect { host: 0, effect });
        trace.end_step(0);
        trace.see(&Seen::Booted { host: 0, member: &member(0) });
        trace.see(&Seen::Input { host: 0, input: &Input::Disk { hub: hub_id(), last: Some(state.clone()) } });
        trace.request(0, open());
        trace.see(&Seen::Configured { host: 0, config, ppm: 0 });
        assert_eq!(trace.has_fired("OBEYED"), fires);
    }
}

#[test]
fn leaver_asks_for_no_lease_after_its_release() {
    for (phase, fires) in [(Phase::Leaving, true), (Phase::Ready, false)] {
        let mut trace = Trace::new();
        let view = [0, 1, 2].map(member);
        trace.see(&Seen::View { host: 0, member: &member(0), view: &view, hash: 7, phase });
        trace.end_step(0);
        trace.send(0, 1, HubMessage::LeaseRelease { round: 1 });
        trace.send(0, 1, HubMessage::LeaseAsk { round: 2, ballot: 0, known: KNOWN });
        assert_eq!(trace.has_fired("RELEASE"), fires);
    }
}

#[test]
fn rounds_do_not_loop() {
    for (rounds, fires) in [(10, false), (1_001, true)] {
        let mut trace = Trace::new();
        for round in 1..=rounds {
            trace.send(0, 1, HubMessage::LeaseAsk { round, ballot: 0, known: KNOWN });
        }
        trace.end_step(0);
        assert_eq!(trace.has_fired("ROUND"), fires);
    }
}

#[test]
fn dropped_name_returns_only_after_an_answer() {
    for is_answered in [false, true] {
        let mut trace = Trace::new();
        let next = Known { epoch: 1, ..KNOWN };
        trace.send(2, 0, names(KNOWN, 3));
        trace.receive(2, 0, names(next, 2));
        trace.end_step(2);

        if is_answered {
            trace.receive(2, 0, answer(1, false));
        }
        trace.send(2, 0, names(next, 3));
        assert_eq!(trace.has_fired("SHRINK"), !is_answered);
    }
}
