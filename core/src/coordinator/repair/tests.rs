//! Tests of saving, restoring and comparing.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::config::{HubConfig, Partition};
use crate::coordinator::{Hub, HubInput};
use crate::driver::{Effect, Effects, Packet, Reply, Request};
use crate::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
use crate::request::StartOptions;
use crate::saved::{RestoreError, SavedPart};
use crate::spec::ChildSpec;
use crate::sync::whole_context;
use crate::time::Time;
use crate::wire::protocol::{
    Attributes, Batch, Hello, HubMessage, Message, Phase, Snapshot, WireContext, WireMemory, WireSeen,
};

fn hub(name: &str, boot: u64) -> Hub {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(boot) };
    Hub::new(HubConfig::new(HubId::new(name).unwrap()), me, true, Time::ZERO).unwrap()
}

fn ask(hub: &mut Hub, request: Request) -> Option<Reply> {
    let mut effects = Effects::new();
    hub.step(Time::from_millis(1), HubInput::Request { id: RequestId(1), request }, &mut effects);
    effects.into_iter().find_map(|effect| match effect {
        Effect::Reply { reply, .. } => Some(reply),
        _ => None,
    })
}

fn restore(hub: &mut Hub, part: &SavedPart) -> Result<(), RestoreError> {
    let request = Request::Restore { hub: hub.config().id.clone(), part: Box::new(part.clone()) };
    match ask(hub, request) {
        Some(Reply::Restored(restored)) => restored,
        other => panic!("{other:?}"),
    }
}

/// Saves a hub with one child, and checks that the part survives encoding and decoding.
fn saved() -> SavedPart {
    let mut hub = hub("demo", 7);
    let spec = ChildSpec::new(ChildId::new("c").unwrap(), Kind::new("k").unwrap(), Vec::new());
    let options = StartOptions { wait: false, ..StartOptions::default() };
    let id = hub.config().id.clone();
    ask(&mut hub, Request::Start { hub: id, children: Vec::from([spec]), options });

    let mut saving = hub.begin_saving();
    let part = hub.save_part(&mut saving).unwrap();
    assert!(part.is_last() && hub.save_part(&mut saving).is_none());

    let mut bytes = Vec::new();
    part.encode(&mut bytes).unwrap();
    assert_eq!(SavedPart::decode(&bytes), Ok(part.clone()));

    for cut in 0..bytes.len() {
        assert!(SavedPart::decode(&bytes[..cut]).is_err(), "cut at {cut}");
    }
    bytes.push(0);
    assert!(SavedPart::decode(&bytes).is_err());

    part
}

#[test]
fn restoring_is_idempotent() {
    let part = saved();
    let mut later = hub("demo", 9);
    assert_eq!(restore(&mut later, &part), Ok(()));
    let print = later.saved_print();
    assert_eq!((later.registry().len(), restore(&mut later, &part)), (1, Ok(())));
    assert_eq!((later.registry().len(), later.saved_print()), (1, print));
}

/// A node must not return to a lineage that an operator's reset has replaced (check OUTRANK in `simtests/README.md`).
#[test]
fn early_tokens_use_the_saved_lineage() {
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
    let config = HubConfig { partition, ..HubConfig::new(HubId::new("demo").unwrap()) };
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(9) };
    let mut later = Hub::new(config, me, true, Time::ZERO).unwrap();
    assert_eq!(restore(&mut later, &SavedPart { lineage: 3, ..saved() }), Ok(()));

    let mut effects = Effects::new();
    for at in 0..100 {
        later.step(Time::from_millis(at * 200), HubInput::Tick, &mut effects);
    }

    let tokens = effects.into_iter().filter_map(|effect| match effect {
        Effect::Start { token, .. } => Some(token.lineage),
        _ => None,
    });
    assert_eq!(tokens.collect::<Vec<_>>(), [3]);
}

#[test]
fn invalid_parts_are_rejected_without_effect() {
    let part = saved();
    let mut other = hub("other", 9);
    assert!(matches!(restore(&mut other, &part), Err(RestoreError::OtherHub { .. })));

    let mut later = hub("demo", 9);
    for range in [(5, u64::MAX), (9, 8), (u64::MAX, 0)] {
        let refused = restore(&mut later, &SavedPart { range, ..part.clone() });
        assert!(matches!(refused, Err(RestoreError::OutOfOrder { .. })), "{range:?}: {refused:?}");
    }
    assert_eq!((other.registry().len(), later.registry().len()), (0, 0));

    // An invalid boot is ignored, and the starts are still restored.
    let by = Member { boot: Boot(u64::MAX), ..part.by.clone() };
    assert_eq!(restore(&mut later, &SavedPart { by, ..part }), Ok(()));
    assert_eq!((later.registry().len(), later.site.presence().clone().take_boot_to_exceed()), (1, None));
}

/// Restoring must apply all removals, even if there are more than one step normally handles.
#[test]
fn any_number_of_stopped_children_stay_stopped() {
    let mut hub = hub("demo", 7);
    let id = hub.config().id.clone();
    let names: Vec<ChildId> = (0..5_000).map(|at| ChildId::new(alloc::format!("c{at}")).unwrap()).collect();

    let spec = |id: &ChildId| ChildSpec::new(id.clone(), Kind::new("k").unwrap(), Vec::new());
    let options = StartOptions { wait: false, ..StartOptions::default() };
    let children = names.iter().map(spec).collect();
    let all = |hub: &mut Hub, request: Request| {
        ask(hub, request);
        for _ in 0..50 {
            hub.step(Time::from_millis(1), HubInput::Tick, &mut Effects::new());
        }
        let mut saving = hub.begin_saving();
        core::iter::from_fn(|| hub.save_part(&mut saving)).collect::<Vec<_>>()
    };
    let before = all(&mut hub, Request::Start { hub: id.clone(), children, options });
    assert_eq!(hub.registry().len(), 5_000);

    let options = crate::request::StopOptions { wait: false, ..crate::request::StopOptions::default() };
    let after = all(&mut hub, Request::Stop { hub: id, ids: names, options });
    let mut later = self::hub("demo", 30);
    for (parts, left) in [(before, 5_000), (after, 0)] {
        for part in &parts {
            restore(&mut later, part).unwrap();
        }
        assert_eq!(later.registry().len(), left);
    }
}

/// Stopped children could return if incarnations beyond the first 4,096 were not saved.
#[test]
fn large_contexts_span_several_parts() {
    let member = |at: u64| Member { node: NodeId::new(alloc::format!("gone{at}")).unwrap(), boot: Boot(1 + at) };
    let mut hub = hub("demo", 7);
    let seen = |at, upto, beyond| WireSeen { origin: member(at), upto, beyond };
    let few = (0..9_000).map(|at| seen(at, 3, Vec::from([5, 7])));
    let seen = few.chain([seen(9_000, 1, (3..4_000).step_by(2).collect())]).collect();
    let context = hub.context_from_wire(&WireContext { seen, ..WireContext::default() });
    hub.site.registry.join_context(&context);

    let mut saving = hub.begin_saving();
    let parts: Vec<SavedPart> = core::iter::from_fn(|| hub.save_part(&mut saving)).collect();
    assert!(parts.len() > 2 && parts.windows(2).all(|pair| pair[1].follows(&pair[0])));

    let mut later = self::hub("demo", 30);
    for part in &parts {
        let mut bytes = Vec::new();
        part.encode(&mut bytes).unwrap();
        assert_eq!(restore(&mut later, &SavedPart::decode(&bytes).unwrap()), Ok(()));
    }

    let context_of = |hub: &Hub| {
        whole_context(hub.site.presence(), &hub.site.registry)
            .into_iter()
            .flat_map(|part| part.seen)
            .collect::<Vec<_>>()
    };
    assert_eq!(context_of(&later), context_of(&hub));
    assert_eq!(later.site.sync.restored_context(), []);
}

/// The hub keeps running between two parts. A child stopped meanwhile is restored only if an earlier part has it,
/// and a new child only if a later part has it. All parts name the same incarnation as their author, even if the
/// node raises the incarnation number for its new starts in between.
#[test]
fn saving_tolerates_changes_between_parts() {
    let mut hub = hub("demo", 7);
    let id = hub.config().id.clone();
    let start = |hub: &mut Hub, name: &str| {
        let spec = ChildSpec::new(ChildId::new(name).unwrap(), Kind::new("k").unwrap(), alloc::vec![1; 60 << 10]);
        let options = StartOptions { wait: false, ..StartOptions::default() };
        ask(hub, Request::Start { hub: id.clone(), children: Vec::from([spec]), options });
    };
    let before = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for name in &before {
        start(&mut hub, name);
    }
    let mut saving = hub.begin_saving();
    let mut parts = Vec::from([hub.save_part(&mut saving).unwrap()]);
    assert!(!parts[0].is_last());
    let ids = before.map(|name| ChildId::new(name).unwrap());
    let options = crate::request::StopOptions { wait: false, ..crate::request::StopOptions::default() };
    ask(&mut hub, Request::Stop { hub: id.clone(), ids: ids[..4].to_vec(), options });
    hub.reissue_starts_above(Boot(20));
    for at in 0..4 {
        start(&mut hub, &alloc::format!("later{at}"));
    }
    parts.extend(core::iter::from_fn(|| hub.save_part(&mut saving)));
    assert!(parts.windows(2).all(|pair| pair[1].follows(&pair[0])) && parts.last().unwrap().is_last());

    let mut later = self::hub("demo", 30);
    for part in &parts {
        restore(&mut later, part).unwrap();
    }
    let restored: Vec<_> = later.registry().iter().map(|(id, _)| id.clone()).collect();
    let first: Vec<_> = parts[0].children().map(|spec| spec.id.clone()).collect();
    for (at, id) in ids.iter().enumerate() {
        assert_eq!(restored.contains(id), at >= 4 || first.contains(id), "{id}");
    }
    let others = restored.iter().filter(|id| !ids.contains(id)).count();
    let listed: usize = parts[1..]
        .iter()
        .flat_map(|part| part.children())
        .filter(|spec| !ids.contains(&spec.id))
        .count();
    assert_eq!(others, listed);
}
/// If two incarnations created equal dots, each would treat the other's starts as removed.
#[test]
fn incarnations_sharing_a_disk_mint_distinct_dots() {
    let by = Member { node: NodeId::new("n1").unwrap(), boot: Boot(50) };
    let seen = Vec::from([WireSeen { origin: by.clone(), upto: u64::MAX, beyond: Vec::new() }]);
    let context = WireContext { seen, ..WireContext::default() };
    let disk = SavedPart { by, context, entries: Vec::new(), ..saved() };
    let mut incarnations = [(11, "y"), (12, "x")].map(|(boot, name)| {
        let mut hub = hub("demo", boot);
        restore(&mut hub, &disk).unwrap();

        let spec = ChildSpec::new(ChildId::new(name).unwrap(), Kind::new("k").unwrap(), Vec::new());
        let options = StartOptions { wait: false, ..StartOptions::default() };
        let id = hub.config().id.clone();
        ask(&mut hub, Request::Start { hub: id, children: Vec::from([spec]), options });
        hub
    });

    let other = incarnations[0].begin_saving();
    let other = incarnations[0].save_part(&mut { other }).unwrap();
    restore(&mut incarnations[1], &other).unwrap();
    assert_eq!(incarnations[1].registry().len(), 2);
}

/// A new stream needs a new comparison, since the peer may have started a copy in between (check COLD in
/// `simtests/README.md`).
#[test]
fn new_stream_requires_a_new_comparison() {
    let member = |name| Member { node: NodeId::new(name).unwrap(), boot: Boot(2) };
    let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), member("n1"), false, Time::ZERO).unwrap();
    let mut now = Time::ZERO;

    // Feeds one input to the hub. Returns the round number of the comparison that the hub requests, if any.
    let mut feed = |hub: &mut Hub, input| {
        let mut effects = Effects::new();
        now += core::time::Duration::from_millis(1);
        hub.step(now, input, &mut effects);

        effects.into_iter().find_map(|effect| match effect {
            Effect::Send { message: Packet(Message::Hub { body: HubMessage::Pull { round, .. }, .. }), .. } => {
                Some(round)
            }
            _ => None,
        })
    };

    let from_peer = |body| HubInput::Message { from: member("n2"), body };
    let same = |round| from_peer(HubMessage::Same { round, context: WireContext::default() });
    let hello = Hello {
        config: hub.config().digest(),
        terms: Default::default(),
        phase: Phase::Ready,
        minted: Boot(2),
        position: None,
        told: (0, 0),
        answer: false,
        attributes: Attributes::default(),
        memory: WireMemory::default(),
        known: None,
    };

    feed(&mut hub, HubInput::MemberUp(member("n2")));
    let first = feed(&mut hub, from_peer(HubMessage::Hello(hello.into()))).unwrap();
    let batch = Batch { snapshot: Snapshot::Last, phase: Some(Phase::Ready), ..Batch::default() };
    let next = feed(&mut hub, from_peer(HubMessage::Batch { epoch: 1, number: 0, batch: Arc::new(batch) })).unwrap();
    feed(&mut hub, same(first));
    assert!(hub.site.sync.pulls().has_gap(&hub.site.view));
    assert_eq!(feed(&mut hub, same(next)), None, "one more comparison, and no third");
    assert!(!hub.site.sync.pulls().has_gap(&hub.site.view));
}

#[test]
fn listing_removes_all_starts_of_a_child_at_once() {
    let first = saved();
    let other = Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) };
    let second = SavedPart {
        origins: [other.clone()].into(),
        context: WireContext::default(),
        ..first.clone()
    };
    let mut later = hub("demo", 9);
    for part in [&first, &second] {
        restore(&mut later, part).unwrap();
    }
    assert_eq!(later.registry().declared(&ChildId::new("c").unwrap()).count(), 2);

    let upto = first.entries[0].dot.counter;
    let mut stopped = SavedPart { entries: Vec::new(), ..first };
    stopped.context.seen.push(WireSeen { origin: other, upto, beyond: Vec::new() });
    let request = Request::Restore { hub: later.config().id.clone(), part: Box::new(stopped) };
    let mut effects = Effects::new();
    later.step(Time::from_millis(1), HubInput::Request { id: RequestId(1), request }, &mut effects);

    let changes = effects
        .into_iter()
        .filter(|effect| matches!(effect, Effect::RegistryChanged { .. }));
    assert_eq!((later.registry().len(), changes.count()), (0, 1));
}

#[test]
fn own_starts_outlast_a_context_that_closes_their_boot() {
    let mut hub = hub("demo", 9);
    let spec = ChildSpec::new(ChildId::new("own").unwrap(), Kind::new("k").unwrap(), Vec::new());
    let options = StartOptions { wait: false, ..StartOptions::default() };
    ask(&mut hub, Request::Start { hub: HubId::new("demo").unwrap(), children: Vec::from([spec]), options });

    let seen = Vec::from([WireSeen { origin: hub.site.me.clone(), upto: u64::MAX, beyond: Vec::new() }]);
    let context = WireContext { seen, ..WireContext::default() };
    restore(&mut hub, &SavedPart { context, entries: Vec::new(), ..saved() }).unwrap();
    assert_eq!(hub.registry().len(), 1);
}

#[test]
fn abandoned_restore_leaves_no_context_to_the_next() {
    let mut later = hub("demo", 9);
    restore(&mut later, &SavedPart { range: (0, 0), entries: Vec::new(), ..saved() }).unwrap();
    restore(&mut later, &SavedPart { context: WireContext::default(), entries: Vec::new(), ..saved() }).unwrap();

    restore(&mut later, &saved()).unwrap();
    assert_eq!(later.registry().len(), 1, "the child would count as seen and stopped");
}
