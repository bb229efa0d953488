//! The alter hook, which may change a spec before a start. Its answer may be timely, late, invalid or missing.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Migration, limits};
use process_hub_core::driver::{ChildEvent, Effect, Effects, Packet, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
use process_hub_core::internals::{Batch, Hello, HubInput, HubMessage, Message, Snapshot};
use process_hub_core::request::{StartOptions, StopOptions};
use process_hub_core::spec::{ChildSpec, MetaValue, Metadata};
use process_hub_core::status::Phase;
use process_hub_core::{Hub, Time};

fn hub_id() -> HubId {
    HubId::new("h").unwrap()
}

fn spec(id: &str) -> ChildSpec {
    ChildSpec::new(ChildId::new(id).unwrap(), Kind::new("counter").unwrap(), Vec::new())
}

/// A single-node hub, with alter handlers if `wanted`.
fn hub(wanted: bool) -> Hub {
    hub_with(HubConfig::new(hub_id()), wanted)
}

fn hub_with(config: HubConfig, wanted: bool) -> Hub {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let mut hub = Hub::new(config, me, true, Time::ZERO).unwrap();
    give(&mut hub, 1, HubInput::Tick);
    give(&mut hub, 1, HubInput::Altering { wanted });
    hub
}

fn give(hub: &mut Hub, millis: u64, input: HubInput) -> Vec<Effect> {
    let mut effects = Effects::new();
    hub.step(Time::from_millis(millis), input, &mut effects);
    effects.into_iter().collect()
}

fn start(hub: &mut Hub) -> Vec<Effect> {
    let request = Request::Start { hub: hub_id(), children: vec![spec("c")], options: StartOptions::default() };
    give(hub, 1, HubInput::Request { id: RequestId(1), request })
}

fn altered(hub: &mut Hub, millis: u64, spec: ChildSpec) -> Vec<Effect> {
    let event = ChildEvent::Altered { spec: Arc::new(spec) };
    give(hub, millis, HubInput::Child { sequence: 1, event })
}

/// The specs of the `Start` effects.
fn started(effects: &[Effect]) -> Vec<ChildSpec> {
    let spec = |effect: &Effect| match effect {
        Effect::Start { spec, .. } => Some(ChildSpec::clone(spec)),
        _ => None,
    };
    effects.iter().filter_map(spec).collect()
}

fn hooks(effects: &[Effect]) -> Vec<&'static str> {
    let key = |effect: &Effect| match effect {
        Effect::Hook { event, .. } => Some(event.key()),
        Effect::Alter { .. } => Some("child_data_alter"),
        _ => None,
    };
    effects.iter().filter_map(key).collect()
}

#[test]
fn no_alter_effect_without_handlers() {
    let effects = start(&mut hub(false));
    assert_eq!(hooks(&effects), ["pre_children_start"]);
    assert_eq!(started(&effects), [spec("c")]);
}

#[test]
fn instance_starts_with_altered_spec() {
    let mut hub = hub(true);
    let effects = start(&mut hub);
    assert_eq!(hooks(&effects), ["pre_children_start", "child_data_alter"]);
    assert_eq!(started(&effects), []);

    let other = spec("c").metadata(Metadata::new().with("tag", "x"));
    assert_eq!(started(&altered(&mut hub, 2, other.clone())), std::slice::from_ref(&other));
    assert_eq!(started(&altered(&mut hub, 3, other)), [], "only the first answer counts");

    let effects = give(&mut hub, 4, HubInput::Child { sequence: 1, event: ChildEvent::Started });
    assert_eq!(hooks(&effects), ["post_children_start", "child_registered"]);
    let declared = hub.registry().lookup(&ChildId::new("c").unwrap()).unwrap().spec.unwrap();
    assert_eq!(*declared, spec("c"), "the declared spec is unchanged");
}

#[test]
fn invalid_altered_spec_is_ignored() {
    let huge = MetaValue::Text("x".repeat(limits::METADATA + 1).into());
    for answer in [spec("d"), spec("c").metadata([("k".into(), huge)].into_iter().collect())] {
        let mut hub = hub(true);
        start(&mut hub);
        assert_eq!(started(&altered(&mut hub, 2, answer)), [spec("c")]);
    }
}

#[test]
fn handlers_that_hang_are_not_waited_for() {
    let mut hub = hub(true);
    start(&mut hub);

    let at = Time::from_millis(1) + Duration::from_secs(5);
    assert!(hub.next_timeout().is_some_and(|wake| wake <= at));
    assert_eq!(started(&give(&mut hub, 5_000, HubInput::Tick)), []);
    assert_eq!(started(&give(&mut hub, 5_001, HubInput::Tick)), [spec("c")]);
    assert_eq!(started(&altered(&mut hub, 5_002, spec("c"))), [], "too late");
}

/// A child that is stopped while its alter handlers run is never started. Both the start and the stop are answered.
#[test]
fn stop_during_alter_prevents_start() {
    let mut hub = hub(true);
    start(&mut hub);

    let ids = vec![ChildId::new("c").unwrap()];
    let request = Request::Stop { hub: hub_id(), ids, options: StopOptions::default() };
    let effects = give(&mut hub, 2, HubInput::Request { id: RequestId(2), request });
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Stop { .. })), "there is nothing to end");
    let replies = effects.iter().filter(|effect| matches!(effect, Effect::Reply { .. })).count();
    assert_eq!(replies, 2, "the start and the stop are answered: {effects:?}");

    let failed = effects.iter().any(|effect| {
        matches!(effect, Effect::Hook { event: HookEvent::PostChildrenStart { children }, .. }
            if children[0].outcome.is_err())
    });
    assert!(failed);
    assert_eq!(started(&altered(&mut hub, 3, spec("c"))), []);
    assert_eq!(hub.local_len(), 0);
}

/// Requests twenty children, which wait for their alter handlers while a second member appears. Returns their specs.
fn meet_during_alter(hub: &mut Hub, phase: Phase, opening: Snapshot) -> Vec<ChildSpec> {
    let children: Vec<ChildSpec> = (0..20).map(|n| spec(&format!("c{n}"))).collect();
    let request = Request::Start { hub: hub_id(), children: children.clone(), options: StartOptions::default() };
    give(hub, 1, HubInput::Request { id: RequestId(1), request });

    let other = Member { node: NodeId::new("n2").unwrap(), boot: Boot(2) };
    let effects = give(hub, 2, HubInput::MemberUp(other.clone()));
    let sent_hello = effects.iter().find_map(|effect| match effect {
        Effect::Send { message: Packet(Message::Hub { body: HubMessage::Hello(hello), .. }), .. } => {
            Some(hello.clone())
        }
        _ => None,
    });

    // n2 reuses this node's hello. Its batch shows that it has just become ready or, with `Snapshot::Part`, that it
    // was ready all along.
    let hello = HubMessage::Hello(Box::new(Hello { phase, minted: other.boot, ..*sent_hello.unwrap() }));
    let batch = Arc::new(Batch { phase: Some(Phase::Ready), snapshot: opening, ..Batch::default() });
    for body in [hello, HubMessage::Batch { epoch: 1, number: 0, batch }] {
        give(hub, 3, HubInput::Message { from: other.clone(), body });
    }

    children
}

/// A copy waits for its alter handlers while its node is alone, and then a second node appears. The copy must not start
/// if the second node owns the child, or was ready before the two met and so may already run any child.
#[test]
fn owner_change_during_alter_prevents_start() {
    let ways = [(Phase::Joining, Snapshot::Not), (Phase::Joining, Snapshot::Part), (Phase::Ready, Snapshot::Part)];
    for (phase, opening) in ways {
        let has_acted = opening == Snapshot::Part;
        let mut hub = hub(true);
        let children = meet_during_alter(&mut hub, phase, opening);
        let mut kept = 0;
        for (sequence, child) in (1..).zip(children) {
            let mine = hub.owner(&child.id).unwrap().as_str() == "n1" && !has_acted;
            let event = ChildEvent::Altered { spec: Arc::new(child.clone()) };
            let effects = give(&mut hub, 4, HubInput::Child { sequence, event });
            assert_eq!(started(&effects).len(), usize::from(mine), "{}", child.id);
            kept += usize::from(mine);
        }
        assert!(has_acted || (1..20).contains(&kept), "some stay and some do not");
        assert_eq!(hub.local_len(), kept);
    }
}

/// Under autonomous migration an owner starts its children without waiting for a complete view. If it gave up a start
/// whose alter handlers are running, it would only begin again and call them a second time.
#[test]
fn autonomous_owner_alters_only_once() {
    let mut hub = hub_with(HubConfig { migration: Migration::Autonomous, ..HubConfig::new(hub_id()) }, true);
    let children = meet_during_alter(&mut hub, Phase::Ready, Snapshot::Part);
    for (sequence, child) in (1..).zip(children) {
        let mine = hub.owner(&child.id).unwrap().as_str() == "n1";
        let event = ChildEvent::Altered { spec: Arc::new(child.clone()) };
        let effects = give(&mut hub, 4, HubInput::Child { sequence, event });
        assert_eq!(started(&effects).len(), usize::from(mine), "{}", child.id);
        assert!(!effects.iter().any(|effect| matches!(effect, Effect::Alter { .. })), "{}", child.id);
    }
    assert!(hub.local_len() > 0);
}

/// A hub does not report that it is settled (has no work pending) while an alter handler runs.
#[test]
fn pending_alter_keeps_hub_unsettled() {
    let mut hub = hub(true);
    assert!(hub.is_settled());
    start(&mut hub);
    assert!(!hub.is_settled());
    altered(&mut hub, 2, spec("c"));
    assert!(hub.is_settled());
}
