//! The registry rows of a member that disconnects and reconnects.

use std::sync::Arc;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, Migration, Synchronization};
use process_hub_core::driver::{ChildEvent, Effect, Effects, ExitReason, Packet, Reply, Request, StateUse};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId, Token};
use process_hub_core::internals::{
    Batch, HandoverStep, Hello, HubInput, HubMessage, Message, RowState, Snapshot, WireDot, WireEntry, WireGone,
    WireMemory, WireOffer, WireRow,
};
use process_hub_core::request::{ChildFailure, StopOptions, StopOutcome, StopResult};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::status::{Attributes, Phase};
use process_hub_core::{Hub, Time};

fn other() -> Member {
    Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) }
}

/// Handles an input and returns the keys of the `child_*` hook events that it causes.
fn events(hub: &mut Hub, input: HubInput) -> Vec<&'static str> {
    let mut effects = Effects::new();
    hub.step(Time::from_millis(1), input, &mut effects);

    let key = |effect| match effect {
        Effect::Hook { event, .. } => Some(event.key()),
        _ => None,
    };
    effects
        .into_iter()
        .filter_map(key)
        .filter(|key| key.starts_with("child_"))
        .collect()
}

fn receive(hub: &mut Hub, body: HubMessage) -> Vec<&'static str> {
    events(hub, HubInput::Message { from: other(), body })
}

/// The other member connects and lists one running child. Returns the resulting hook events.
fn connect_and_list(hub: &mut Hub, epoch: u32) -> Vec<&'static str> {
    send_hello(hub);
    receive(hub, listing(epoch, 1))
}

fn send_hello(hub: &mut Hub) {
    events(hub, HubInput::MemberUp(other()));
    let hello = Hello {
        config: hub.config().digest(),
        terms: Default::default(),
        phase: Phase::Ready,
        minted: Boot(1),
        position: None,
        told: (0, 0),
        answer: false,
        attributes: Attributes::default(),
        memory: WireMemory::default(),
        known: None,
    };
    receive(hub, HubMessage::Hello(Box::new(hello)));
}

/// The other member's complete list of its copies: one child, with the given token.
fn listing(epoch: u32, token: u64) -> HubMessage {
    let id = ChildId::new("c").unwrap();
    let dot = WireDot { origin: 0, counter: 1 };
    let spec = ChildSpec::new(id.clone(), Kind::new("k").unwrap(), Vec::new());
    let row = WireRow {
        id,
        dot,
        sequence: 5,
        lineage: 0,
        token,
        role: Role::Active,
        state: RowState::Running,
        rank: None,
        is_deposit: false,
        is_restart: false,
    };

    let batch = Batch {
        origins: vec![other()],
        starts: vec![WireEntry { dot, spec: Arc::new(spec) }],
        rows: vec![row],
        snapshot: Snapshot::Last,
        ..Batch::default()
    };

    HubMessage::Batch { epoch, number: 0, batch: Arc::new(batch) }
}

/// If a lost member returns before its rows are removed from the registry, its children must not be reported twice.
#[test]
fn briefly_hidden_instance_is_reported_once() {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), me, true, Time::ZERO).unwrap();
    assert_eq!(connect_and_list(&mut hub, 1), ["child_registered"]);

    for number in 1..=3 {
        // Declare so many children that removing a lost member's rows (the sweep) takes more than one step.
        let entry = |counter| {
            let spec = ChildSpec::new(ChildId::new(format!("{counter}")).unwrap(), Kind::new("k").unwrap(), Vec::new());
            WireEntry { dot: WireDot { origin: 0, counter }, spec: Arc::new(spec) }
        };
        let starts = (number * 1_000..(number + 1) * 1_000).map(entry).collect();
        let batch = Arc::new(Batch { origins: vec![other()], starts, ..Batch::default() });
        assert_eq!(receive(&mut hub, HubMessage::Batch { epoch: 1, number, batch }), [""; 0]);
    }
    assert_eq!(events(&mut hub, HubInput::MemberDown(other())), [""; 0], "the sweep takes several steps");
    assert_eq!(connect_and_list(&mut hub, 2), [""; 0]);
    assert_eq!(events(&mut hub, HubInput::Tick), [""; 0], "already reported");
}

/// Invariant MIR in `simtests/README.md`: a copy is promoted and demoted while its node is cut off. The node's next
/// list of copies shows the old role with a new token, which must be reported as a registry change.
#[test]
fn new_token_in_listing_is_reported() {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), me, true, Time::ZERO).unwrap();
    connect_and_list(&mut hub, 1);

    let mut changes = |epoch, token| {
        let mut effects = Effects::new();
        let input = HubInput::Message { from: other(), body: listing(epoch, token) };
        hub.step(Time::from_millis(1), input, &mut effects);
        effects
            .into_iter()
            .filter(|effect| matches!(effect, Effect::RegistryChanged { .. }))
            .count()
    };
    assert_eq!(changes(2, 1), 0, "the same as before");
    assert_eq!(changes(3, 2), 1, "registry mirrors must be notified");
}

/// Invariant HONEST in `simtests/README.md`: a node restarts an instance before it receives the stop, and is then lost.
/// The end of the former instance must not confirm the stop.
#[test]
fn former_instances_end_confirms_no_stop() {
    let result = stopped_while_the_other_goes(true);
    assert_eq!((result.stopped.as_slice(), &result.errors[0].reason), (&[][..], &ChildFailure::NodeDown));
}

/// If a node is lost before it acknowledges a stop, the end of its instance does not confirm the stop, even if the node
/// reported no newer instance.
#[test]
fn unacknowledged_stop_fails_when_node_is_lost() {
    let result = stopped_while_the_other_goes(false);
    assert_eq!((result.stopped.as_slice(), &result.errors[0].reason), (&[][..], &ChildFailure::NodeDown));
}

/// Returns the result of a stop that the other member never acknowledges. That member reports the end of its instance,
/// optionally reports a new instance, and is then lost.
fn stopped_while_the_other_goes(reports_next: bool) -> StopResult {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), me, true, Time::ZERO).unwrap();
    connect_and_list(&mut hub, 1);

    let id = hub.config().id.clone();
    let ids = vec![ChildId::new("c").unwrap()];
    let request = Request::Stop { hub: id, ids: ids.clone(), options: StopOptions::default() };
    events(&mut hub, HubInput::Request { id: RequestId(1), request });

    // This node owns the child and had begun to start it. Let that instance start and exit.
    for event in [ChildEvent::Started, ChildEvent::Exited { reason: ExitReason::Shutdown }] {
        events(&mut hub, HubInput::Child { sequence: 1, event });
    }

    let dot = WireDot { origin: 0, counter: 1 };
    let next = WireRow {
        id: ids[0].clone(),
        dot,
        sequence: 6,
        lineage: 0,
        token: 2,
        role: Role::Active,
        state: RowState::Running,
        rank: None,
        is_deposit: false,
        is_restart: false,
    };

    let gone = vec![WireGone { id: ids[0].clone(), sequence: 5 }];
    let changes =
        [Batch { gone, ..Batch::default() }, Batch { origins: vec![other()], rows: vec![next], ..Batch::default() }];
    for (number, batch) in (1..).zip(changes).take(1 + usize::from(reports_next)) {
        receive(&mut hub, HubMessage::Batch { epoch: 1, number, batch: Arc::new(batch) });
    }

    let mut effects = Effects::new();
    hub.step(Time::from_millis(1), HubInput::MemberDown(other()), &mut effects);
    while let Some(now) = hub.next_timeout().filter(|at| *at < Time::from_millis(100)) {
        hub.step(now, HubInput::Tick, &mut effects);
    }

    let answer = effects.into_iter().find_map(|effect| match effect {
        Effect::Reply { reply: Reply::Stop(Ok(StopOutcome::Done(result))), .. } => Some(result),
        _ => None,
    });
    answer.expect("no member is left to acknowledge the stop")
}

fn row(id: &str, sequence: u64) -> WireRow {
    let dot = WireDot { origin: 0, counter: sequence };
    let id = ChildId::new(id).unwrap();
    WireRow {
        id,
        dot,
        sequence,
        lineage: 0,
        token: sequence,
        role: Role::Active,
        state: RowState::Running,
        rank: None,
        is_deposit: false,
        is_restart: false,
    }
}

/// A rumor shows a copy as running. An older listing that shows it as still starting must not undo that.
#[test]
fn stale_stream_takes_no_copy_down() {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let config = HubConfig {
        synchronization: Synchronization::gossip(),
        ..HubConfig::new(HubId::new("h").unwrap())
    };
    let mut hub = Hub::new(config, me, true, Time::ZERO).unwrap();
    assert_eq!(connect_and_list(&mut hub, 1), ["child_registered"]);

    let origins = vec![other()];
    let rows = vec![WireRow { is_restart: true, ..row("d", 6) }];
    let up = Arc::new(Batch { origins, log: 1, rows, ..Batch::default() });
    let rumor = HubMessage::Rumor { origin: other(), view: 0, told: Bytes::new(), batch: up.clone() };
    assert_eq!(receive(&mut hub, rumor), ["child_registered", "child_pid_updated"]);

    let HubMessage::Batch { epoch, number, batch } = listing(2, 1) else { panic!("it is one") };
    let mut batch = Arc::unwrap_or_clone(batch);
    batch.rows.push(WireRow { state: RowState::Starting, ..row("d", 6) });
    assert_eq!(receive(&mut hub, HubMessage::Batch { epoch, number, batch: Arc::new(batch) }), [""; 0]);
    assert_eq!(receive(&mut hub, HubMessage::Batch { epoch, number: 1, batch: up }), [""; 0], "already reported");
    let up = |id: &str| hub.registry().lookup(&ChildId::new(id).unwrap()).unwrap().placements.len();
    assert_eq!((up("c"), up("d")), (1, 1));
}

/// A rumor can overtake a member's restarted stream of changes. The older changes that the stream then repeats must not
/// undo the rumor's change.
#[test]
fn stale_stream_does_not_undo_rumors() {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let gossip = Synchronization::gossip();
    let config = HubConfig { synchronization: gossip, ..HubConfig::new(HubId::new("h").unwrap()) };
    let mut hub = Hub::new(config, me, true, Time::ZERO).unwrap();
    let gone = vec![WireGone { id: ChildId::new("c").unwrap(), sequence: 5 }];
    let changes = [
        Batch { log: 1, gone, ..Batch::default() },
        Batch { log: 2, rows: vec![row("d", 6)], ..Batch::default() },
        Batch { log: 3, rows: vec![row("e", 7)], ..Batch::default() },
    ]
    .map(|batch| Arc::new(Batch { origins: vec![other()], ..batch }));

    assert_eq!(connect_and_list(&mut hub, 1), ["child_registered"]);
    for batch in &changes[..2] {
        let bitmap = Bytes::new();
        let rumor = HubMessage::Rumor { origin: other(), view: 0, told: bitmap, batch: batch.clone() };
        assert_eq!(receive(&mut hub, rumor).len(), 1);
    }
    let shown = |hub: &Hub| -> Vec<String> {
        hub.registry()
            .iter()
            .filter(|(_, row)| !row.placements.is_empty())
            .map(|(id, _)| id.to_string())
            .collect()
    };
    assert_eq!(shown(&hub), ["d"]);
    assert_eq!(receive(&mut hub, listing(2, 1)), [""; 0], "the listing predates the first change");
    for (number, batch) in (1..).zip(&changes) {
        let news = if number == 3 { vec!["child_registered"] } else { vec![] };
        assert_eq!(receive(&mut hub, HubMessage::Batch { epoch: 2, number, batch: batch.clone() }), news);
        events(&mut hub, HubInput::Tick);
    }
    assert_eq!(shown(&hub), ["d", "e"]);
}

/// Invariant DROP in `simtests/README.md`: the registry row of a newer instance may be the only sign that the instance
/// which was sending its state has ended. The next state transfer must not wait for the abandoned one.
#[test]
fn ended_source_does_not_block_next_transfer() {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let migration = Migration::hot_swap().with_handover();
    let mut hub =
        Hub::new(HubConfig { migration, ..HubConfig::new(HubId::new("h").unwrap()) }, me, true, Time::ZERO).unwrap();
    connect_and_list(&mut hub, 1);

    // The other member is lost and returns. Meanwhile its child has started on this node.
    events(&mut hub, HubInput::MemberDown(other()));
    events(&mut hub, HubInput::Child { sequence: 1, event: ChildEvent::Started });
    connect_and_list(&mut hub, 2);

    let c = ChildId::new("c").unwrap();
    let token = Token { lineage: 0, counter: 1, node: other().node, boot: other().boot };
    let offer = |source| {
        let step = HandoverStep::Offer(WireOffer::plain(9, 1, StateUse::Merge { token: token.clone() }, 1));
        HubMessage::Handover { id: c.clone(), source, to: 1, attempt: 1, step }
    };

    // Delivers a message, and returns the source instances whose state the hub requests in response.
    let mut asks_for = |body| {
        let mut effects = Effects::new();
        hub.step(Time::from_millis(1), HubInput::Message { from: other(), body }, &mut effects);

        let acked = |effect| match effect {
            Effect::Send {
                message: Packet(Message::Hub { body: HubMessage::Handover { source, step, .. }, .. }),
                ..
            } => matches!(step, HandoverStep::Ack { .. }).then_some(source),
            _ => None,
        };

        effects.into_iter().filter_map(acked).collect::<Vec<u64>>()
    };
    assert_eq!(asks_for(offer(5)), [5]);
    assert_eq!(asks_for(offer(6)), [0; 0], "one at a time");

    let next = WireRow { sequence: 6, ..row("c", 1) };
    let batch = Arc::new(Batch { origins: vec![other()], log: 1, rows: vec![next], ..Batch::default() });
    assert_eq!(asks_for(HubMessage::Batch { epoch: 2, number: 1, batch }), [6]);
}

/// If a member's stream of changes restarts while the member is listing its copies, the rows received so far must stay
/// in the registry.
#[test]
fn interrupted_listing_removes_no_rows() {
    let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) };
    let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), me, true, Time::ZERO).unwrap();
    send_hello(&mut hub);

    let send_batch =
        |hub: &mut Hub, epoch, number, batch| receive(hub, HubMessage::Batch { epoch, number, batch: Arc::new(batch) });
    let HubMessage::Batch { batch, .. } = listing(1, 1) else { panic!("no batch") };
    let listed = |snapshot| Batch { snapshot, ..(*batch).clone() };
    let nothing = |snapshot| Batch { phase: Some(Phase::Ready), snapshot, ..Batch::default() };
    assert_eq!(send_batch(&mut hub, 1, 0, listed(Snapshot::Part)), ["child_registered"]);

    for epoch in 2..20 {
        assert_eq!(send_batch(&mut hub, epoch, 0, nothing(Snapshot::Part)), [""; 0]);
    }
    assert_eq!(send_batch(&mut hub, 19, 1, listed(Snapshot::Last)), [""; 0]);
    assert_eq!(send_batch(&mut hub, 20, 0, nothing(Snapshot::Part)), [""; 0]);
    assert_eq!(send_batch(&mut hub, 20, 1, nothing(Snapshot::Last)), ["child_unregistered"]);
}
