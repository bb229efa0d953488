//! One member of the cluster sends arbitrary or forged messages.

use fuzz_bodies::hostile_peer;
use process_hub_core::config::{HubConfig, NodeConfig, limits};
use process_hub_core::driver::{Effects, Input, LinkEvent, Packet, Request};
use process_hub_core::id::{Boot, ChildId, HubId, Member, NodeId, RequestId};
use process_hub_core::internals::{
    Batch, Hello, HubInput, HubMessage, Message, RowState, Snapshot, WireDot, WireLife, WireMemory, WireRow,
};
use process_hub_core::spec::Role;
use process_hub_core::status::{Attributes, Phase};
use process_hub_core::{Hub, Node, Time};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

pub(super) fn hello(config: &HubConfig, phase: Phase) -> Hello {
    Hello {
        config: config.digest(),
        terms: Default::default(),
        phase,
        minted: Boot(1),
        position: None,
        told: (0, 0),
        answer: false,
        attributes: Attributes::default(),
        memory: WireMemory::default(),
        known: None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(crate::size(15, 100)) })]

    #[test]
    fn honest_nodes_converge_despite_hostile_peer(bytes in proptest::collection::vec(any::<u8>(), 0..1_500)) {
        hostile_peer::run(&bytes);
    }
}

/// A forged goodbye in a member's name must not exclude that member until it restarts, if the node has a direct link to
/// it.
#[test]
fn direct_link_overrides_relayed_goodbye() {
    let hub = HubId::new("h").unwrap();
    let config = HubConfig::new(hub.clone());
    let member = |node: &str| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) };
    let honest = member("n2");
    let hostile = member("n4");
    let mut node = Node::new(NodeConfig::new(member("n1").node, "n1"), Boot(1), 1).unwrap();
    let mut handle = |input| node.step(Time::from_millis(1), input, &mut Effects::new());
    handle(Input::Request { id: RequestId(1), request: Request::open_hub(config.clone()) });
    for member in [&honest, &hostile] {
        let addr = member.node.as_str().into();
        handle(Input::Link(LinkEvent::Up { member: member.clone(), addr, dialled: None, known: None }));
    }
    let hello = hello(&config, Phase::Ready);
    let direct = |body| Packet(Message::Hub { hub: hub.clone(), body });
    handle(Input::Message { from: honest.clone(), message: direct(HubMessage::Hello(Box::new(hello))) });
    let goodbye = Packet(Message::Relayed { origin: honest.clone(), hub: hub.clone(), body: HubMessage::Bye });
    handle(Input::Message { from: hostile.clone(), message: goodbye.clone() });
    assert!(node.hub(&hub).unwrap().view().contains(&honest), "a direct link overrides a relayed goodbye");

    let mut handle = |input| node.step(Time::from_millis(1), input, &mut Effects::new());
    handle(Input::Link(LinkEvent::Down { member: honest.clone() }));
    handle(Input::Message { from: hostile, message: goodbye });
    assert!(!node.hub(&hub).unwrap().view().contains(&honest), "without a direct link, a relayed goodbye counts");
}

/// A lookup must not show a copy on a member that is not in the view.
#[test]
fn rows_of_a_joining_member_are_ignored() {
    let config = HubConfig::new(HubId::new("h").unwrap());
    let member = |node: &str| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) };
    let now = Time::from_millis(1);
    let from = member("n4");
    let mut hub = Hub::new(config.clone(), member("n1"), true, now).unwrap();
    let mut handle = |input| hub.step(now, input, &mut Effects::new());
    handle(HubInput::MemberUp(from.clone()));

    let hello = hello(&config, Phase::Joining);
    handle(HubInput::Message { from: from.clone(), body: HubMessage::Hello(Box::new(hello)) });

    let id = ChildId::new("c").unwrap();
    let row = WireRow {
        id: id.clone(),
        dot: WireDot { origin: 0, counter: 1 },
        sequence: 1,
        lineage: 0,
        token: 1,
        role: Role::Active,
        state: RowState::Running,
        rank: None,
        is_deposit: false,
        is_restart: false,
    };

    let batch = Batch {
        origins: vec![from.clone()],
        rows: vec![row],
        snapshot: Snapshot::Last,
        ..Batch::default()
    };

    let body = HubMessage::Batch { epoch: 1, number: 0, batch: batch.into() };
    handle(HubInput::Message { from, body });
    assert_eq!(hub.registry().lookup(&id), None);
}

/// A node stores only a limited number of registry rows per member, and each step does bounded work.
#[test]
#[ignore = "long"]
fn rows_per_member_are_capped() {
    let config = HubConfig::new(HubId::new("h").unwrap());
    let member = |node: &str| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) };
    let now = Time::from_millis(1);
    let from = member("n4");
    let mut hub = Hub::new(config.clone(), member("n1"), true, now).unwrap();
    let mut effects = Effects::new();
    hub.step(now, HubInput::MemberUp(from.clone()), &mut effects);

    let hello = hello(&config, Phase::Ready);
    hub.step(
        now,
        HubInput::Message { from: from.clone(), body: HubMessage::Hello(Box::new(hello)) },
        &mut effects,
    );

    let role = Role::Active;
    let state = RowState::Running;
    let row = |sequence: u64| WireRow {
        id: ChildId::new(format!("c{sequence}")).unwrap(),
        dot: WireDot { origin: 0, counter: sequence },
        sequence,
        lineage: 0,
        token: sequence,
        role,
        state,
        rank: None,
        is_deposit: false,
        is_restart: false,
    };

    let batches = (limits::ROWS / limits::BATCH + 3) as u64;
    for number in 0..batches {
        let first = number * limits::BATCH as u64 + 1;
        let rows = (first..first + limits::BATCH as u64).map(row).collect();
        let snapshot = if number == 0 { Snapshot::Last } else { Snapshot::Not };
        let batch = Batch { origins: vec![from.clone()], rows, snapshot, ..Batch::default() };
        let body = HubMessage::Batch { epoch: 1, number, batch: batch.into() };
        let mut effects = Effects::new();
        hub.step(now, HubInput::Message { from: from.clone(), body }, &mut effects);
        assert!(effects.len() <= 16 * limits::BATCH, "{} effects", effects.len());
    }

    let runs = |sequence: usize| hub.registry().lookup(&ChildId::new(format!("c{sequence}")).unwrap()).is_some();
    // The limit has one batch of slack, because a batch lists new rows before removed ones.
    let most = limits::ROWS + limits::BATCH;
    assert_eq!([1, most, most + 1, most + limits::BATCH].map(runs), [true, true, false, false]);
}

/// A relayed hello with the highest version number may be forged, so it must not override the attributes that the
/// member sends directly. Otherwise the members would never agree on a view.
#[test]
fn a_members_own_attributes_override_relayed_ones() {
    let config = HubConfig::new(HubId::new("h").unwrap());
    let member = |node: &str| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) };
    let now = Time::from_millis(1);
    let honest = member("n2");
    let hello = |attributes| HubMessage::Hello(Box::new(Hello { attributes, ..hello(&config, Phase::Ready) }));
    let of = |version, weight| hello(Attributes { version, weight, ..Attributes::default() });
    let direct = |body| HubInput::Message { from: honest.clone(), body };
    let relayed = |body| HubInput::Relayed { origin: honest.clone(), body };

    let view_after = |messages: &[HubInput]| {
        let mut hub = Hub::new(config.clone(), member("n1"), true, now).unwrap();
        for input in [&[HubInput::MemberUp(honest.clone())], messages].concat() {
            hub.step(now, input, &mut Effects::new());
        }
        hub.view_hash()
    };

    let honest_view = view_after(&[direct(of(2, 3))]);
    assert_ne!(view_after(&[relayed(of(u64::MAX, 9))]), honest_view, "nothing else is known of it");
    assert_eq!(view_after(&[relayed(of(u64::MAX, 9)), direct(of(2, 3))]), honest_view, "the direct hello wins");
    assert_eq!(view_after(&[direct(of(2, 3)), relayed(of(1, 2))]), honest_view, "an older relayed hello is ignored");
}

/// A single lying member cannot convince a node that an operator has forgotten it.
#[test]
fn one_member_cannot_declare_node_forgotten() {
    hostile_peer::run(include_bytes!("../../../fuzz/seeds/hostile_peer/forgotten"));
}

/// Members that do not run the hub have no vote on whether a node is forgotten.
#[test]
fn only_hub_members_vote_on_forgetting() {
    let config = HubConfig::new(HubId::new("h").unwrap());
    let member = |node: &str| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) };
    for (listening, phase) in [(&["n2"][..], Phase::Ready), (&[], Phase::Leaving)] {
        let mut hub = Hub::new(config.clone(), member("n1"), true, Time::from_millis(1)).unwrap();
        let mut step_at = |at: u64, input| hub.step(Time::from_millis(at), input, &mut Effects::new());
        for node in ["n2", "n3", "n4", "n5"] {
            step_at(1, HubInput::MemberUp(member(node)));
        }

        for node in listening {
            step_at(
                1,
                HubInput::Message {
                    from: member(node),
                    body: HubMessage::Hello(Box::new(hello(&config, Phase::Ready))),
                },
            );
        }

        let known = WireLife { member: member("n1"), mints: Boot(1), forgotten: true };
        let forgotten = Hello { known: Some(known), ..hello(&config, Phase::Ready) };
        for at in [1, 500, 1_500, 3_500] {
            step_at(at, HubInput::Message { from: member("n3"), body: HubMessage::Hello(Box::new(forgotten.clone())) });
        }
        assert_eq!(hub.phase(), phase);
    }
}
