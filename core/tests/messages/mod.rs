//! A sample of each message type, with every field populated.

use std::sync::Arc;

use bytes::Bytes;
use process_hub_core::driver::{LoadSample, StateUse, StopReason};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, Token};
use process_hub_core::internals::{
    Act, Assignment, Batch, CallInquiry, CallReport, CallTerms, Callee, Form, HandoverStep, HealRank, Hello,
    HubMessage, Keeping, Known, KnownKinds, MailRequest, Mark, Message, Pause, Prompt, Refusal, Refusals, RowState,
    Snapshot, Stamp, Standing, VersionedKey, VersionedMetadata, Wait, WireAbsence, WireAck, WireAssign, WireAttached,
    WireCall, WireCast, WireContext, WireDot, WireEntry, WireFailure, WireGone, WireGrant, WireHistory, WireLife,
    WireLoss, WireMemory, WireMetadata, WireOffer, WirePast, WireRow, WireSeen, WireStop, WireSuspect, WireTerms,
    WireTrace,
};
use process_hub_core::monitor::EndReason;
use process_hub_core::request::CallError;
use process_hub_core::spec::{ChildSpec, MetaValue, Metadata, Restart, Role};
use process_hub_core::status::{Attributes, Phase};

pub(crate) fn hub() -> HubId {
    HubId::new("demo").unwrap()
}

pub(crate) fn child(name: &str) -> ChildId {
    ChildId::new(name).unwrap()
}

pub(crate) fn member(name: &str) -> Member {
    Member { node: NodeId::new(name).unwrap(), boot: Boot(1_763_841_600_000) }
}

pub(crate) fn spec(name: &str, args: &[u8]) -> ChildSpec {
    let mut metadata = Metadata::new().with("tag", "blue");
    metadata.insert("more".into(), MetaValue::Json("[1,2]".into()));
    ChildSpec::new(child(name), Kind::new("counter").unwrap(), Bytes::copy_from_slice(args))
        .restart(Restart::Transient)
        .metadata(metadata)
        .requires(["ssd"])
}

fn dot(counter: u64) -> WireDot {
    WireDot { origin: 1, counter }
}

fn context() -> WireContext {
    let gaps = WireSeen { origin: member("n1"), upto: 300, beyond: vec![302, 70_000] };
    let seen = vec![gaps, WireSeen { origin: member("n2"), upto: u64::MAX, beyond: vec![] }];
    WireContext { seen, lives: 9, names: vec![incarnation()] }
}

fn assign(version: u64) -> WireAssign {
    let nodes = vec![member("n2").node, member("n1").node];
    let assignment = Assignment { version, by: member("n3").node, nodes, is_preference: version > 0 };
    WireAssign { id: child("c1"), dot: dot(1), assignment }
}

fn batch() -> Batch {
    Batch {
        origins: vec![member("n1"), member("n2")],
        starts: vec![WireEntry { dot: dot(1), spec: Arc::new(spec("c1", &[1, 2, 3])) }],
        stops: vec![WireStop { id: child("c2"), dots: vec![dot(2), dot(3)] }],
        rows: [RowState::Starting, RowState::Running, RowState::Stopping, RowState::Standby, RowState::Kept]
            .map(|state| WireRow {
                id: child("c1"),
                dot: dot(1),
                sequence: 5,
                lineage: 1,
                token: 9,
                role: Role::Passive,
                state,
                rank: None,
                is_deposit: false,
                is_restart: true,
            })
            .to_vec(),
        gone: vec![WireGone { id: child("c3"), sequence: 4 }],
        failures: vec![WireFailure { id: child("c4"), dot: dot(4), reason: "no such kind".into() }],
        snapshot: Snapshot::Last,
        phase: Some(Phase::Leaving),
        installed: Some(Mark { view: u64::MAX, roster: 0, number: 300, ballot: 2 }),
        assigns: vec![assign(1), assign(0)],
        pause: Some(Pause { version: 4, by: member("n2").node, paused: true }),
        attributes: Some(attributes()),
        log: 300,
        token: 300,
        waiting: Vec::new(),
        grants: Vec::new(),
        unreadable: Vec::new(),
        prompt: Prompt::All,
        acks: Vec::new(),
        failing: Vec::new(),
        metadata: Vec::new(),
        refusals: None,
    }
}

/// A batch with a deposit's grant and a waiting state.
fn deposits() -> Batch {
    let mut batch = grants(Vec::new());
    batch.grants.truncate(2);
    batch.grants[1].act = Some(Act::Hold);
    batch.waiting = vec![WireFailure { id: child("c4"), dot: dot(4), reason: "connection refused".into() }];
    batch
}

/// A batch whose rows differ in all facts that protocol 10 lists beside them.
fn marked_rows() -> Batch {
    let row = |sequence| WireRow { sequence, is_restart: false, ..batch().rows.remove(0) };
    let rows = vec![
        WireRow { is_restart: true, ..row(5) },
        WireRow { is_deposit: true, ..row(6) },
        WireRow { rank: Some(HealRank::new(2, true, false)), ..row(7) },
    ];
    let keeping = Keeping { awaits_return: true, is_full: true };
    Batch {
        rows,
        refusals: Some(Arc::new(Refusals { keeping, ..Refusals::default() })),
        ..batch()
    }
}

fn offer_with_id() -> WireOffer {
    WireOffer {
        includes: vec![3, u64::MAX],
        ..WireOffer::plain(1 << 26, u64::MAX, StateUse::Handover, 1 << 60)
    }
}

fn offer_whole() -> WireOffer {
    WireOffer {
        belongings: [1, 300, 70_000],
        sent_at: process_hub_core::Time(1 << 40),
        ..offer_with_id()
    }
}

fn offer_with_past() -> WireOffer {
    let age = std::time::Duration::from_secs(4);
    let absent = vec![WireAbsence { node: member("n3").node, age, side: 2 }];
    let past = WirePast {
        began: Some(age),
        changed: None,
        rank: Some(HealRank::new(2, false, false)),
        absent,
    };
    WireOffer { past: Some(Box::new(past)), ..offer_whole() }
}

/// A batch with one grant of each kind.
fn grants(unreadable: Vec<WireFailure>) -> Batch {
    use StopReason::{Leaving, Locked, Moved, NotNeeded, RolledBack, Stopped, Superseded};

    let to = member("n2").node;
    let claim = Stamp { sequence: 5, state: RowState::Running, role: Role::Active };
    let acts = [
        Act::Run,
        Act::Replace,
        Act::StandBy { inherits: true },
        Act::Serve,
        Act::Keep { yields: true },
        Act::HandOver(to.clone(), 6),
        Act::Merge(to.clone(), 7),
        Act::Promote,
        Act::Demote,
    ];

    let ends = [Stopped, Moved, Superseded, RolledBack, Locked, Leaving, NotNeeded].map(Act::End);
    let grants = acts.into_iter().chain(ends).map(Some).chain([None]).map(|act| {
        let id = child("c1");
        let to = to.clone();
        let claim = Some(claim);
        WireGrant { id, dot: dot(1), to, view: (300, 2), number: 3, token: 9, claim, act }
    });

    Batch {
        origins: vec![member("n1"), member("n2")],
        grants: grants.collect(),
        unreadable,
        ..Batch::default()
    }
}

/// The batch of `grants`, with all that deferred acknowledgements add.
fn acks() -> Batch {
    let ack = WireAck { to: member("n2").node, epoch: 3, number: 300 };
    Batch {
        prompt: Prompt::Only(ack.to.clone()),
        acks: vec![ack],
        ..grants(batch().failures)
    }
}

fn failing() -> Batch {
    Batch {
        failing: batch().failures.into_iter().map(|failure| (failure, 300)).collect(),
        ..grants(batch().failures)
    }
}

fn refusals() -> Batch {
    let kind = Kind::new("counter").unwrap();
    let refusal = Refusal {
        kind: kind.clone(),
        reason: "missing field".into(),
        children: vec![child("c1"), child("c2")],
        is_whole: true,
        retried: Some(child("c2")),
    };
    let refusals = Refusals {
        version: 300,
        known: Some(KnownKinds(vec![kind])),
        failed: vec![refusal],
        keeping: Keeping::default(),
    };
    Batch { refusals: Some(Arc::new(refusals)), metadata: metadata(), ..failing() }
}

fn attributes() -> Attributes {
    Attributes {
        version: 3,
        weight: 2,
        labels: ["ssd", "zone=a"].into_iter().collect(),
        cordoned: true,
        term: 4,
        draining: true,
        seniority: 6,
    }
}

fn known() -> Known {
    Known { epoch: 1, size: 5, lineage: 2, ballot: 70_000 }
}

fn memory() -> WireMemory {
    let losses = vec![WireLoss { node: member("n3").node, ago: 1_500_000 }];
    WireMemory { known: known(), names: vec![member("n1").node, member("n2").node], losses }
}

pub(crate) fn terms() -> WireTerms {
    let field = |name: &str, value: &str| vec![(name.into(), value.into())];
    WireTerms {
        shared: field("partition", "divergence"),
        wished: field("partition", "majority:3"),
        generation: 1,
        reach: 2,
        votes: 3,
        version: 4,
        seen: 5,
        ordered: Some("partition".into()),
        orders: field("migration", "cold"),
        overridden: field("migration", "hot"),
        protocol: 10,
        lone: 6,
    }
}

fn hello() -> Hello {
    Hello {
        config: 0x0123_4567_89ab_cdef,
        terms: terms(),
        phase: Phase::Joining,
        minted: Boot(7),
        position: Some((3, 4)),
        told: (5, 6),
        answer: true,
        attributes: attributes(),
        memory: memory(),
        known: Some(incarnation()),
    }
}

fn incarnation() -> WireLife {
    WireLife { member: member("n3"), mints: Boot(6), forgotten: true }
}

fn metadata() -> Vec<WireMetadata> {
    let entry = |key: &str, value| VersionedKey { key: key.into(), version: 300, by: u64::MAX, value };
    let entries = vec![entry("more", None), entry("tag", Some(MetaValue::Text("red".into())))];
    vec![WireMetadata {
        id: child("c5"),
        dot: dot(9),
        metadata: Arc::new(VersionedMetadata { floor: 2, entries }),
    }]
}

fn listing(metadata: Vec<WireMetadata>) -> HubMessage {
    HubMessage::Listing {
        round: 4,
        from: 1,
        to: u64::MAX,
        context: context(),
        origins: vec![member("n1"), member("n2")],
        dots: vec![dot(8)],
        entries: vec![WireEntry { dot: dot(9), spec: Arc::new(spec("c5", &[])) }],
        assigns: WireAttached { pins: vec![assign(2)], metadata },
    }
}

fn reply(reply: Result<Bytes, CallError>) -> HubMessage {
    HubMessage::CallReply { number: 11, reply }
}

fn handover(step: HandoverStep) -> HubMessage {
    HubMessage::Handover { id: child("c1"), source: 5, to: 300, attempt: 2, step }
}

fn token() -> Token {
    Token { lineage: 1, counter: 9, node: member("n2").node, boot: member("n2").boot }
}

fn rumor() -> HubMessage {
    let origin = member("n2");
    let bitmap = Bytes::from_static(&[0b101]);
    HubMessage::Rumor { origin, view: 7, told: bitmap, batch: Arc::new(batch()) }
}

fn trace() -> Arc<WireTrace> {
    Arc::new(WireTrace { trace_id: [0xfe; 16], span_id: [7; 8], flags: 1, state: "a=b".into() })
}

fn mail(request: MailRequest) -> HubMessage {
    HubMessage::Mail { number: 11, id: child("c1"), request }
}

fn bodies() -> Vec<HubMessage> {
    let call = || WireCall::plain(11, child("c1"), 5, Bytes::from_static(b"add 3"));
    let waiting = |form| CallTerms { form, wait: Wait::ForRoom(std::time::Duration::from_secs(5)) };

    vec![
        HubMessage::Hello(Box::new(hello())),
        HubMessage::Batch { epoch: 2, number: 77, batch: Arc::new(batch()) },
        HubMessage::Batch { epoch: 2, number: 78, batch: Arc::new(grants(Vec::new())) },
        HubMessage::Batch { epoch: 2, number: 78, batch: Arc::new(grants(batch().failures)) },
        HubMessage::Batch { epoch: 2, number: 78, batch: Arc::new(acks()) },
        HubMessage::Batch { epoch: 2, number: 78, batch: Arc::new(failing()) },
        HubMessage::BatchAck { epoch: 2, number: 77, told: (3, 8) },
        HubMessage::Resync { epoch: 2 },
        HubMessage::Pull { round: 4, root: 5, lives: 6 },
        HubMessage::Same { round: 4, context: context() },
        HubMessage::Digests { round: 4, context: context(), buckets: vec![0, 250, 251, 65_536, u64::MAX] },
        HubMessage::PullRange { round: 4, from: 0, to: 1 << 60, context: context() },
        listing(Vec::new()),
        listing(metadata()),
        HubMessage::Batch {
            epoch: 2,
            number: 78,
            batch: Arc::new(Batch { metadata: metadata(), ..failing() }),
        },
        HubMessage::Batch { epoch: 2, number: 78, batch: Arc::new(refusals()) },
        HubMessage::Call(call()),
        reply(Ok(Bytes::from_static(b"3"))),
        reply(Err(CallError::NotFound(child("c1")))),
        reply(Err(CallError::UnknownHub(hub()))),
        reply(Err(CallError::Overloaded(child("c1")))),
        reply(Err(CallError::TooLarge { len: 600_000, limit: 524_288 })),
        reply(Err(CallError::Timeout(child("c1")))),
        reply(Err(CallError::Gone(child("c1")))),
        reply(Err(CallError::Failed(child("c1"), "no such message".into()))),
        rumor(),
        reply(Err(CallError::Locked(hub()))),
        HubMessage::LeaseAsk { round: 9, ballot: 3, known: known() },
        HubMessage::LeaseGrant { round: 9, granted: true, mark: 300, standing: Standing::Waited, known: known() },
        HubMessage::LeaseRelease { round: 9 },
        HubMessage::Memory(memory()),
        HubMessage::Reset(memory()),
        handover(HandoverStep::Offer(WireOffer::plain(1 << 26, u64::MAX, StateUse::Handover, 0))),
        handover(HandoverStep::Offer(WireOffer::plain(0, 7, StateUse::Merge { token: token() }, 0))),
        handover(HandoverStep::Chunk { offset: 1 << 18, bytes: Bytes::from_static(b"state") }),
        handover(HandoverStep::Ack { upto: 1 << 18, granted: 1 << 20 }),
        handover(HandoverStep::Taken(Ok(()))),
        handover(HandoverStep::Taken(Err("no thanks".into()))),
        handover(HandoverStep::Commit),
        handover(HandoverStep::Abort),
        handover(HandoverStep::Offer(offer_with_id())),
        HubMessage::HistoryAsk { view: (u64::MAX, 4), since: 9 },
        HubMessage::History {
            view: (u64::MAX, 4),
            history: WireHistory { reaches_back: true, is_whole: true, started: vec![1 << 60], unserved: vec![5, 6] },
        },
        HubMessage::Datagram { payload: "hi".into() },
        HubMessage::Load(LoadSample { cpu_permille: 250, run_queue: 3, children: 40_000, memory_bytes: 1 << 33 }),
        HubMessage::Bye,
        HubMessage::CallInquiry(CallInquiry { first_boot: member("n2").boot, numbers: vec![11, 300], repeat: true }),
        HubMessage::CallReport(CallReport { missed: vec![11], answered: vec![12, 300], unknown: vec![9] }),
        HubMessage::Finishing { instances: vec![WireGone { id: child("c1"), sequence: 5 }] },
        HubMessage::Departure { ticket: Some(7), clock: 300, answer: true },
        HubMessage::Retire { epoch: 2, node: member("n3").node },
        HubMessage::Call(WireCall { trace: Some(trace()), ..call() }),
        HubMessage::Call(WireCall {
            terms: waiting(Form::PinnedCast),
            kind: Some(Kind::new("counter").unwrap()),
            trace: Some(trace()),
            ..call()
        }),
        HubMessage::Call(WireCall { timeout_ms: Some(5_000), ..call() }),
        HubMessage::Call(WireCall { to: Callee::Keeper, terms: waiting(Form::Cast), ..call() }),
        HubMessage::Call(WireCall { to: Callee::Service, ..call() }),
        HubMessage::StartOnce {
            number: 7,
            spec: spec("c1", &[1, 2, 3]).into(),
            timeout: std::time::Duration::from_secs(5),
        },
        mail(MailRequest::Hurry(10)),
        HubMessage::Batch { epoch: 1, number: 2, batch: Arc::new(marked_rows()) },
        HubMessage::MailKept { id: child("c1") },
        mail(MailRequest::Parcel {
            kind: Kind::new("counter").unwrap(),
            casts: [Some(trace()), None]
                .map(|trace| WireCast { payload: "add 3".into(), trace })
                .to_vec(),
        }),
        mail(MailRequest::Flush),
        mail(MailRequest::Bundle {
            kind: Kind::new("counter").unwrap(),
            casts: vec![WireCast { payload: "add 3".into(), trace: None }],
        }),
        handover(HandoverStep::Offer(offer_whole())),
        HubMessage::LeaveAccount(process_hub_core::status::LeaveAccount::default()),
        HubMessage::Depositing,
        HubMessage::Suspects(vec![WireSuspect { id: child("c1"), losses: 2, wait: std::time::Duration::from_secs(3) }]),
        handover(HandoverStep::Keeps),
        handover(HandoverStep::Offer(offer_with_past())),
        HubMessage::Batch { epoch: 1, number: 2, batch: std::sync::Arc::new(deposits()) },
        HubMessage::BackOff { span: std::time::Duration::from_secs(18) },
        HubMessage::Leavers { members: vec![member("n3")], epoch: 2, size: Some(3) },
        HubMessage::Watch { boot: Boot(3), sequences: vec![5, 6] },
        HubMessage::Ended {
            boot: Boot(3),
            ends: vec![(5, EndReason::Moved), (6, EndReason::Failed("no".into()))],
        },
    ]
}

/// A named sample of each message type, for the golden files.
pub(crate) fn one_of_each() -> Vec<(String, Message)> {
    let ack = || HubMessage::BatchAck { epoch: 2, number: 77, told: (3, 8) };
    let mut messages = vec![
        Message::Keepalive,
        Message::Swim(Bytes::from_static(&[1, 2, 3])),
        Message::Refused { member: member("n9") },
        Message::Relay { to: member("n3"), hub: hub(), body: ack() },
        Message::Relayed { origin: member("n3"), hub: hub(), body: ack() },
        Message::RelayFailed { to: member("n3") },
        Message::Ping,
        Message::Part {
            is_state: false,
            offset: 65_536,
            bytes: Bytes::from_static(&[1, 2, 3]),
            is_last: true,
        },
    ];

    messages.extend(bodies().into_iter().map(|body| Message::Hub { hub: hub(), body }));
    messages.into_iter().map(|message| (name(&message), message)).collect()
}

/// The name of a message's type. The matches are exhaustive, so that a new type fails to compile here: add a sample for
/// it above, and regenerate the golden file.
fn name(message: &Message) -> String {
    match message {
        Message::Keepalive => "keepalive".into(),
        Message::Ping => "ping".into(),
        Message::Part { .. } => "part".into(),
        Message::Swim(_) => "swim".into(),
        Message::Refused { .. } => "refused".into(),
        Message::Relay { .. } => "relay".into(),
        Message::Relayed { .. } => "relayed".into(),
        Message::RelayFailed { .. } => "relay_failed".into(),
        Message::Hub { body, .. } => format!("hub.{}", body_name(body)),
    }
}

fn step_name(step: &HandoverStep) -> &'static str {
    match step {
        HandoverStep::Offer(offer) if offer.past.is_some() => "offer_with_past",
        HandoverStep::Offer(offer) if offer.belongings != [0; 3] => "offer_whole",
        HandoverStep::Offer(offer) if !offer.includes.is_empty() => "offer_with_id",
        HandoverStep::Offer(offer) if offer.why == StateUse::Handover => "offer",
        HandoverStep::Offer(_) => "offer_to_merge",
        HandoverStep::Chunk { .. } => "chunk",
        HandoverStep::Ack { .. } => "ack",
        HandoverStep::Taken(Ok(())) => "taken",
        HandoverStep::Taken(Err(_)) => "refused",
        HandoverStep::Commit => "commit",
        HandoverStep::Abort => "abort",
        HandoverStep::Keeps => "keeps",
    }
}

fn body_name(body: &HubMessage) -> String {
    match body {
        HubMessage::Hello(_) => "hello".into(),
        HubMessage::Suspects(_) => "suspects".into(),
        HubMessage::Depositing => "depositing".into(),
        HubMessage::Batch { batch, .. } if !batch.waiting.is_empty() => "batch.deposits".into(),
        HubMessage::Batch { batch, .. } if batch.rows.iter().any(|row| row.is_deposit) => "batch.rows".into(),
        HubMessage::Batch { batch, .. } if batch.refusals.is_some() => "batch.refusals".into(),
        HubMessage::Batch { batch, .. } if !batch.metadata.is_empty() => "batch.metadata".into(),
        HubMessage::Listing { assigns, .. } if !assigns.metadata.is_empty() => "listing.metadata".into(),
        HubMessage::Batch { batch, .. } if !batch.acks.is_empty() => "batch.acks".into(),
        HubMessage::Batch { batch, .. } if !batch.failing.is_empty() => "batch.failing".into(),
        HubMessage::Batch { batch, .. } if !batch.unreadable.is_empty() => "batch.unreadable".into(),
        HubMessage::Batch { batch, .. } if !batch.grants.is_empty() => "batch.grants".into(),
        HubMessage::Batch { .. } => "batch".into(),
        HubMessage::BatchAck { .. } => "batch_ack".into(),
        HubMessage::Resync { .. } => "resync".into(),
        HubMessage::Pull { .. } => "pull".into(),
        HubMessage::Same { .. } => "same".into(),
        HubMessage::Digests { .. } => "digests".into(),
        HubMessage::PullRange { .. } => "pull_range".into(),
        HubMessage::Listing { .. } => "listing".into(),
        HubMessage::Call(call) if call.to == Callee::Keeper => "cast_to_keeper".into(),
        HubMessage::Call(call) if call.to == Callee::Service => "call_to_service".into(),
        HubMessage::Call(call) if call.timeout_ms.is_some() => "call_within".into(),
        HubMessage::Call(call) if call.kind.is_some() => "call_with_terms".into(),
        HubMessage::Call(call) if call.trace.is_some() => "traced_call".into(),
        HubMessage::Call(_) => "call".into(),
        HubMessage::Mail { request: MailRequest::Hurry(_), .. } => "mail.hurry".into(),
        HubMessage::MailKept { .. } => "mail_kept".into(),
        HubMessage::Mail { request: MailRequest::Parcel { .. }, .. } => "mail.parcel".into(),
        HubMessage::Mail { request: MailRequest::Bundle { .. }, .. } => "mail.bundle".into(),
        HubMessage::Mail { request: MailRequest::Flush, .. } => "mail.flush".into(),
        HubMessage::StartOnce { .. } => "start_once".into(),
        HubMessage::CallInquiry(_) => "call_inquiry".into(),
        HubMessage::CallReport(_) => "call_report".into(),
        HubMessage::Finishing { .. } => "finishing".into(),
        HubMessage::Rumor { .. } => "rumor".into(),
        HubMessage::LeaseAsk { .. } => "lease_ask".into(),
        HubMessage::LeaseGrant { .. } => "lease_grant".into(),
        HubMessage::LeaseRelease { .. } => "lease_release".into(),
        HubMessage::Memory(_) => "memory".into(),
        HubMessage::Reset(_) => "reset".into(),
        HubMessage::Retire { .. } => "retire".into(),
        HubMessage::BackOff { .. } => "back_off".into(),
        HubMessage::Leavers { .. } => "leavers".into(),
        HubMessage::Watch { .. } => "watch".into(),
        HubMessage::Ended { .. } => "ended".into(),
        HubMessage::Load(_) => "load".into(),
        HubMessage::Departure { .. } => "departure".into(),
        HubMessage::Datagram { .. } => "datagram".into(),
        HubMessage::Bye => "bye".into(),
        HubMessage::LeaveAccount(_) => "leave_account".into(),
        HubMessage::HistoryAsk { .. } => "history_ask".into(),
        HubMessage::History { .. } => "history".into(),
        HubMessage::Handover { step, .. } => format!("handover.{}", step_name(step)),
        HubMessage::CallReply { reply: Ok(_), .. } => "call_reply.ok".into(),
        HubMessage::CallReply { reply: Err(error), .. } => format!("call_reply.{}", error_name(error)),
    }
}

fn error_name(error: &CallError) -> &'static str {
    match error {
        CallError::NotFound(_) => "notfound",
        CallError::UnknownHub(_) => "unknownhub",
        CallError::Overloaded(_) => "overloaded",
        CallError::TooLarge { .. } => "toolarge",
        CallError::Timeout(_) => "timeout",
        CallError::Gone(_) => "gone",
        CallError::Failed(..) => "failed",
        CallError::Locked(_) => "locked",
        other => panic!("this error has no name yet: {other}"),
    }
}
