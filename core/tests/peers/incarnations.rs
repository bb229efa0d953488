//! Node incarnations: a clock that was set back, and one member's claims about another member that is up.

use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Effect, Effects, Packet, Request};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
use process_hub_core::internals::{
    Batch, Hello, HubInput, HubMessage, Message, WireContext, WireLife, WireMemory, WireSeen,
};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::{Attributes, Phase};
use process_hub_core::{Hub, Time};

fn member(name: &str, boot: u64) -> Member {
    Member { node: NodeId::new(name).unwrap(), boot: Boot(boot) }
}

/// Handles an input and returns the messages that the hub sends.
fn sent_after(hub: &mut Hub, input: HubInput) -> Vec<HubMessage> {
    let mut effects = Effects::new();
    hub.step(Time::from_millis(1), input, &mut effects);

    let body = |effect| match effect {
        Effect::Send { message: Packet(Message::Hub { body, .. }), .. } => Some(body),
        _ => None,
    };
    effects.into_iter().filter_map(body).collect()
}

fn receive(hub: &mut Hub, body: HubMessage) -> Vec<HubMessage> {
    receive_from(hub, member("n2", 3), body)
}

fn receive_from(hub: &mut Hub, from: Member, body: HubMessage) -> Vec<HubMessage> {
    sent_after(hub, HubInput::Message { from, body })
}

fn hello(hub: &Hub) -> HubMessage {
    hello_of(hub, Boot(3))
}

fn hello_of(hub: &Hub, minted: Boot) -> HubMessage {
    HubMessage::Hello(Box::new(Hello {
        config: hub.config().digest(),
        terms: Default::default(),
        phase: Phase::Ready,
        minted,
        position: None,
        told: (0, 0),
        answer: false,
        attributes: Attributes::default(),
        memory: WireMemory::default(),
        known: None,
    }))
}

/// Returns the batches among the given messages.
fn batches(sent_after: &[HubMessage]) -> Vec<&Batch> {
    let mut batches: Vec<&Batch> = Vec::new();
    for body in sent_after {
        if let HubMessage::Batch { batch, .. } = body {
            batches.push(batch);
        }
    }

    batches
}

#[test]
fn starts_below_a_closed_boot_are_renamed() {
    let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), member("n1", 5), true, Time::ZERO).unwrap();
    let id = ChildId::new("c").unwrap();
    let children = vec![ChildSpec::new(id.clone(), Kind::new("k").unwrap(), Vec::new())];
    let request = Request::Start { hub: HubId::new("h").unwrap(), children, options: StartOptions::default() };
    sent_after(&mut hub, HubInput::Request { id: RequestId(1), request });
    sent_after(&mut hub, HubInput::MemberUp(member("n2", 3)));

    let hello = hello(&hub);
    let asked = receive(&mut hub, hello);
    let round = asked.iter().find_map(|body| match body {
        HubMessage::Pull { round, .. } => Some(*round),
        _ => None,
    });

    // n2 reports that it has seen all starts of n1 up to and including boot 9, and that none is still declared.
    let seen = vec![WireSeen { origin: member("n1", 9), upto: u64::MAX, beyond: vec![] }];
    let context = WireContext { seen, ..WireContext::default() };
    let buckets = vec![0; 1_024];
    let asked = receive(&mut hub, HubMessage::Digests { round: round.unwrap(), context: context.clone(), buckets });
    let Some(&HubMessage::PullRange { round, from, to, .. }) =
        asked.iter().find(|body| matches!(body, HubMessage::PullRange { .. }))
    else {
        panic!("the hub pulls the range that differs: {asked:?}");
    };

    receive(
        &mut hub,
        HubMessage::Listing {
            round,
            from,
            to,
            context,
            origins: vec![],
            dots: vec![],
            entries: vec![],
            assigns: Default::default(),
        },
    );
    assert_eq!(hub.registry().len(), 1, "the local start survives n2's context");

    let sent = sent_after(&mut hub, HubInput::Tick);
    let changes = batches(&sent).into_iter().find(|batch| !batch.stops.is_empty()).unwrap();
    let boot = |origin: u16| changes.origins[usize::from(origin)].boot;
    assert_eq!(changes.starts.iter().map(|start| boot(start.dot.origin)).collect::<Vec<_>>(), [Boot(15)]);
    assert_eq!(changes.stops[0].dots.iter().map(|dot| boot(dot.origin)).collect::<Vec<_>>(), [Boot(5)]);
}

/// n2 sends a hello, which makes the hub ask to compare registries. n2's answer includes `claimed`, a claim about
/// another node's incarnation.
fn claim(hub: &mut Hub, claimed: &WireLife) {
    let hello = hello(hub);
    let asked = receive(hub, hello);
    let round = asked.iter().find_map(|body| match body {
        HubMessage::Pull { round, .. } => Some(*round),
        _ => None,
    });
    let context = WireContext { names: vec![claimed.clone()], ..WireContext::default() };
    receive(hub, HubMessage::Same { round: round.unwrap(), context });
}

#[test]
fn third_party_cannot_remove_live_member() {
    let incarnation = |boot, mints, forgotten| WireLife { member: member("n3", boot), mints: Boot(mints), forgotten };
    let claims = [
        incarnation(2, 2, false),
        incarnation(1, 1, true),
        incarnation(2, 2, true),
        incarnation(u64::MAX, 1, false),
        incarnation(1, 9, false),
    ];

    for claimed in claims {
        let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), member("n1", 5), true, Time::ZERO).unwrap();
        let met = member("n3", 1);
        sent_after(&mut hub, HubInput::MemberUp(met.clone()));
        let hello = hello_of(&hub, Boot(1));
        let asked = receive_from(&mut hub, met.clone(), hello.clone());
        let Some(&HubMessage::Pull { round, root, lives: incarnations }) =
            asked.iter().find(|body| matches!(body, HubMessage::Pull { .. }))
        else {
            panic!("the hub compares with each new peer: {asked:?}");
        };
        receive_from(&mut hub, met.clone(), HubMessage::Same { round, context: WireContext::default() });
        sent_after(&mut hub, HubInput::MemberUp(member("n2", 3)));
        claim(&mut hub, &claimed);
        let view = hub.view_hash();
        let answer = receive_from(&mut hub, met.clone(), HubMessage::Pull { round: 1, root, lives: incarnations });
        let answered = answer.iter().find_map(|body| match body {
            HubMessage::Same { context, .. } => {
                context.names.iter().find(|incarnation| incarnation.member.node == met.node)
            }
            _ => None,
        });
        assert_eq!(answered, Some(&incarnation(1, 1, false)), "{claimed:?}: {answer:?}");

        // Only the membership layer can declare an incarnation down. After that, n2's claim about it is accepted.
        sent_after(&mut hub, HubInput::MemberDown(met.clone()));
        assert_ne!(hub.view_hash(), view, "{claimed:?}: it was in the view");
        claim(&mut hub, &claimed);
        sent_after(&mut hub, HubInput::MemberUp(met.clone()));
        let answer = receive_from(&mut hub, met, hello);
        let is_turned_away = |body: &HubMessage| matches!(body, HubMessage::Hello(hello) if hello.known.is_some());
        let is_over = claimed.forgotten || claimed.member.boot == Boot(2);
        let asks = answer.iter().any(|body| matches!(body, HubMessage::Pull { .. }));
        assert_eq!(asks, !is_over, "{claimed:?}: {answer:?}");
        assert!(is_over || !answer.iter().any(is_turned_away));
    }
}
