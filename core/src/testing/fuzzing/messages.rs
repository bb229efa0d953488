//! Draws every kind of message, genuine or forged, from a fuzzer's bytes.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::api::status::LeaveAccount;
use crate::config::HubConfig;
use crate::driver::{LoadSample, Packet, StateUse, StopReason};
use crate::id::{Kind, Member, Token};
use crate::monitor::EndReason;
use crate::request::CallError;
use crate::spec::MetaValue;
use crate::wire::PROTOCOL;
use crate::wire::codec::encode;
use crate::wire::protocol::{
    Act, Assignment, Attributes, Batch, CallInquiry, CallReport, CallTerms, Callee, Form, HandoverStep, HealRank,
    Hello, HubMessage, Keeping, Known, KnownKinds, MailRequest, Mark, Message, Pause, Phase, Prompt, Refusal, Refusals,
    RowState, Snapshot, Stamp, Standing, VersionedKey, VersionedMetadata, Wait, WireAbsence, WireAck, WireAssign,
    WireAttached, WireCall, WireCast, WireContext, WireDot, WireEntry, WireFailure, WireGone, WireGrant, WireLife,
    WireLoss, WireMemory, WireMetadata, WireOffer, WirePast, WireRow, WireSeen, WireStop, WireSuspect, WireTerms,
};
use bytes::Bytes;

use super::draw::{Draw, hub};

impl Draw<'_> {
    /// Draws any message, most often a hub message.
    pub fn packet(&mut self, config: &HubConfig, me: &Member) -> Packet {
        Packet(match self.below(12) {
            0 => match self.below(3) {
                0 => Message::Keepalive,
                1 => Message::Ping,
                _ => Message::Part {
                    is_state: self.coin(),
                    offset: self.byte().into(),
                    bytes: self.frame(config, me).into(),
                    is_last: self.coin(),
                },
            },
            1 => Message::Swim(self.datagram(me)),
            2 => Message::Refused { member: self.member() },
            3 => Message::Relay { to: self.member(), hub: hub(), body: self.hub_message(config) },
            4 => Message::Relayed { origin: self.member(), hub: hub(), body: self.hub_message(config) },
            5 => Message::RelayFailed { to: self.member() },
            _ => Message::Hub { hub: hub(), body: self.hub_message(config) },
        })
    }

    /// Draws a frame: either arbitrary bytes or a corrupted message.
    pub fn frame(&mut self, config: &HubConfig, me: &Member) -> Vec<u8> {
        if self.coin() {
            return self.raw(64);
        }

        let mut bytes = Vec::new();
        // If the message cannot be encoded, continue with an empty buffer.
        let _ = encode(&self.packet(config, me).0, &mut bytes);

        match self.below(3) {
            0 => bytes.truncate(self.byte().into()),
            1 => bytes.extend(self.raw(8)),
            _ => {
                let at = self.below(bytes.len().clamp(1, 256));
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= 1 << (at & 7);
                }
            }
        }

        bytes
    }

    /// Draws a datagram of the membership protocol (SWIM): sender, receiver, message type, and updates about other
    /// members.
    fn datagram(&mut self, me: &Member) -> Bytes {
        let mut bytes = Vec::new();
        self.identity(None, &mut bytes);
        bytes.extend([0, self.byte() % 3]);

        let to = self.coin().then(|| me.clone());
        self.identity(to, &mut bytes);
        let tag = self.byte() % 11;
        bytes.push(tag);

        if (2..=5).contains(&tag) {
            self.identity(None, &mut bytes);
        }
        if tag < 6 {
            bytes.push(self.byte() % 4);
        }

        let updates = self.below(3);
        bytes.extend([0, updates as u8]);
        for _ in 0..updates {
            self.identity(None, &mut bytes);
            bytes.extend([0, self.byte() % 3, self.byte() % 3]);
        }

        bytes.into()
    }

    fn identity(&mut self, who: Option<Member>, out: &mut Vec<u8>) {
        let Member { node, boot } = who.unwrap_or_else(|| self.member());
        let node = node.as_str().as_bytes();
        out.push(node.len() as u8);
        out.extend(node);
        out.extend(boot.0.to_be_bytes());
        out.extend(u32::from(self.byte() / 64).to_be_bytes());
        out.extend([0, node.len() as u8]);
        out.extend(node);
    }

    /// Draws any hub message. The type `HubMessage` is exported only with the feature `internals`.
    pub fn hub_message(&mut self, config: &HubConfig) -> HubMessage {
        match self.below(22) {
            0..3 => HubMessage::Hello(self.hello(config).into()),
            3..7 => HubMessage::Batch { epoch: self.short(), number: self.number(), batch: self.batch().into() },
            7 => {
                HubMessage::BatchAck { epoch: self.short(), number: self.number(), told: (self.short(), self.number()) }
            }
            8 => HubMessage::Resync { epoch: self.short() },
            9 => HubMessage::Pull { round: self.short(), root: self.number(), lives: self.number() },
            10 => HubMessage::Same { round: self.short(), context: self.context() },
            11 => {
                let buckets = if self.coin() {
                    vec![self.number(); 1_024]
                } else {
                    self.some(Self::number)
                };
                HubMessage::Digests { round: self.short(), context: self.context(), buckets }
            }
            12 => {
                let (from, to) = if self.coin() { (0, u64::MAX) } else { (self.number(), self.number()) };
                HubMessage::PullRange { round: self.short(), from, to, context: self.context() }
            }
            13 => self.listing(),
            14 if self.below(4) == 0 => {
                HubMessage::StartOnce { number: self.number(), spec: self.entry().spec, timeout: self.span() }
            }
            14 if self.below(6) == 0 => {
                HubMessage::Finishing { instances: vec![WireGone { id: self.child(), sequence: self.number() }] }
            }
            14 if self.coin() => self.mail(),
            14 => {
                let form = self.one(&[Form::Call, Form::Cast]);
                self.call(CallTerms { form, wait: Wait::Never }, None)
            }
            15 if self.below(4) == 0 => {
                let first_boot = self.member().boot;
                let numbers = self.some(Self::number);
                HubMessage::CallInquiry(CallInquiry { first_boot, numbers, repeat: self.coin() })
            }
            15 if self.below(3) == 0 => {
                let [missed, answered, unknown] = [(); 3].map(|()| self.some(Self::number));
                HubMessage::CallReport(CallReport { missed, answered, unknown })
            }
            15 => {
                let errors = [CallError::NotFound, CallError::Overloaded, CallError::Timeout, CallError::Gone];
                let error = self.one(&errors)(self.child());
                let reply = if self.coin() { Ok(self.raw(4).into()) } else { Err(error) };
                HubMessage::CallReply { number: self.number(), reply }
            }
            16 => {
                let origin = self.member();
                let view = self.number();
                let bitmap = self.raw(2).into();
                HubMessage::Rumor { origin, view, told: bitmap, batch: self.batch().into() }
            }
            17 => HubMessage::LeaseAsk { round: self.number(), ballot: self.number(), known: self.known() },
            18 => {
                let standing = self.one(&[Standing::Counted, Standing::Counted, Standing::Waiting, Standing::Waited]);
                let round = self.number();
                let granted = self.coin();
                let mark = self.number();
                HubMessage::LeaseGrant { round, granted, mark, standing, known: self.known() }
            }
            19 => match self.below(4) {
                0 => HubMessage::HistoryAsk { view: (self.number(), self.number()), since: self.number() },
                1 => {
                    let reaches_back = self.coin();
                    let is_whole = self.coin();
                    let started = self.some(Self::number);
                    let unserved = self.some(Self::number);
                    let history = crate::wire::protocol::WireHistory { reaches_back, is_whole, started, unserved };
                    HubMessage::History { view: (self.number(), self.number()), history }
                }
                2 => HubMessage::Datagram { payload: self.raw(4).into() },
                _ => HubMessage::LeaseRelease { round: self.number() },
            },
            20 => match self.below(8) {
                0 => HubMessage::Memory(self.memory()),
                1 => HubMessage::Reset(self.memory()),
                2 => HubMessage::Load(LoadSample {
                    cpu_permille: self.short(),
                    run_queue: self.short(),
                    children: self.short(),
                    memory_bytes: self.number(),
                }),
                3 => HubMessage::BackOff { span: core::time::Duration::from_micros(self.number()) },
                4 => {
                    let size = self.coin().then(|| self.short());
                    HubMessage::Leavers { members: self.some(Self::member), epoch: self.short(), size }
                }
                5 => HubMessage::Watch { boot: self.member().boot, sequences: self.some(Self::number) },
                6 => HubMessage::Ended { boot: self.member().boot, ends: vec![(self.number(), EndReason::Stopped)] },
                _ => HubMessage::Bye,
            },
            _ => self.handover(),
        }
    }

    fn mail(&mut self) -> HubMessage {
        let number = self.number();
        let id = self.child();
        let kind = self.spec(Vec::new()).kind;
        match self.below(5) {
            0 if self.coin() => HubMessage::Depositing,
            0 if self.coin() => HubMessage::Suspects(self.some(|draw| WireSuspect {
                id: draw.child(),
                losses: draw.byte(),
                wait: core::time::Duration::from_secs(draw.number()),
            })),
            0 if self.coin() => HubMessage::LeaveAccount(LeaveAccount {
                casts: number,
                is_failure: self.coin(),
                ..LeaveAccount::default()
            }),
            0 => HubMessage::MailKept { id },
            1 if self.coin() => HubMessage::Mail { number, id, request: MailRequest::Hurry(self.number()) },
            1 => HubMessage::Mail { number, id, request: MailRequest::Flush },
            2 => {
                let casts = self.some(|draw| WireCast { payload: draw.raw(4).into(), trace: None });
                let request = if self.coin() {
                    MailRequest::Parcel { kind, casts }
                } else {
                    MailRequest::Bundle { kind, casts }
                };
                HubMessage::Mail { number, id, request }
            }
            _ => {
                let waits = [Wait::Never, Wait::InBacklog, Wait::ForRoom(self.span())];
                let form = self.one(&[Form::Call, Form::Cast, Form::PinnedCast]);
                let terms = CallTerms { form, wait: self.one(&waits) };
                let kind = self.coin().then_some(kind);
                self.call(terms, kind)
            }
        }
    }

    fn call(&mut self, terms: CallTerms, kind: Option<Kind>) -> HubMessage {
        HubMessage::Call(WireCall {
            number: self.number(),
            id: self.child(),
            to: match self.below(8) {
                0 => Callee::Keeper,
                1 => Callee::Service,
                _ => Callee::Instance(self.number()),
            },
            terms,
            timeout_ms: self.coin().then(|| self.short()),
            kind,
            trace: None,
            payload: self.raw(4).into(),
        })
    }

    fn handover(&mut self) -> HubMessage {
        let why = match self.coin() {
            true => StateUse::Handover,
            false => StateUse::Merge { token: self.token() },
        };
        let step = match self.below(7) {
            0 if self.coin() => HandoverStep::Offer(WireOffer {
                len: self.number(),
                checksum: self.number(),
                why,
                id: self.number(),
                includes: self.some(Self::number),
                belongings: [(); 3].map(|()| self.number()),
                sent_at: crate::Time(self.number()),
                past: self.coin().then(|| self.past().into()),
            }),
            0 => HandoverStep::Offer(WireOffer::plain(self.number(), self.number(), why, self.number())),
            1 => HandoverStep::Chunk { offset: self.number(), bytes: self.raw(4).into() },
            2 => HandoverStep::Ack { upto: self.number(), granted: self.number() },
            3 => HandoverStep::Taken(Ok(())),
            4 => HandoverStep::Taken(Err("no".into())),
            5 => HandoverStep::Commit,
            _ if self.coin() => HandoverStep::Keeps,
            _ => HandoverStep::Abort,
        };

        let id = self.child();
        let source = self.number();
        let to = self.number();
        HubMessage::Handover { id, source, to, attempt: self.short(), step }
    }

    fn token(&mut self) -> Token {
        let Member { node, boot } = self.member();
        Token { lineage: self.short(), counter: self.number(), node, boot }
    }

    fn hello(&mut self, config: &HubConfig) -> Hello {
        let dice = self.byte();
        let honest = dice > 15;
        Hello {
            config: if honest { config.digest() } else { self.number() },
            terms: WireTerms {
                shared: if honest {
                    Vec::new()
                } else {
                    self.some(|_| ("a".into(), "b".into()))
                },
                protocol: [PROTOCOL, PROTOCOL, PROTOCOL - 1, 0][usize::from(dice % 4)],
                ..WireTerms::default()
            },
            phase: self.phase(),
            minted: self.boot(),
            position: self.coin().then(|| (self.short(), self.number())),
            told: (self.short(), self.number()),
            answer: self.coin(),
            attributes: self.attributes(),
            memory: self.memory(),
            known: (self.byte() > 239).then(|| self.incarnation()),
        }
    }

    fn phase(&mut self) -> Phase {
        self.one(&[Phase::Ready, Phase::Ready, Phase::Ready, Phase::Joining, Phase::Leaving])
    }

    fn attributes(&mut self) -> Attributes {
        Attributes {
            version: self.number(),
            weight: self.one(&[1, 1, 0, 3, u32::MAX]),
            labels: self.labels(),
            cordoned: self.byte() > 223,
            term: self.short(),
            draining: self.byte() > 223,
            seniority: self.number(),
        }
    }

    fn known(&mut self) -> Known {
        Known {
            epoch: self.short(),
            size: self.short(),
            lineage: self.short(),
            ballot: self.number(),
        }
    }

    fn memory(&mut self) -> WireMemory {
        let losses = self.some(|draw| WireLoss { node: draw.node(), ago: draw.number() });
        WireMemory { known: self.known(), names: self.some(Self::node), losses }
    }

    fn incarnation(&mut self) -> WireLife {
        WireLife { member: self.member(), mints: self.boot(), forgotten: self.coin() }
    }

    fn context(&mut self) -> WireContext {
        let seen =
            |draw: &mut Self| WireSeen { origin: draw.member(), upto: draw.number(), beyond: draw.some(Self::number) };
        WireContext { seen: self.some(seen), lives: self.number(), names: self.some(Self::incarnation) }
    }

    fn dot(&mut self) -> WireDot {
        WireDot { origin: u16::from(self.byte() % 3), counter: self.number() }
    }

    fn entry(&mut self) -> WireEntry {
        let args = vec![self.byte()];
        WireEntry { dot: self.dot(), spec: Arc::new(self.spec(args)) }
    }

    fn assign(&mut self) -> WireAssign {
        let nodes = self.some(Self::node);
        let assignment = Assignment { version: self.number(), by: self.node(), nodes, is_preference: self.coin() };
        WireAssign { id: self.child(), dot: self.dot(), assignment }
    }

    fn metadata(&mut self) -> Vec<WireMetadata> {
        if self.byte() < 224 {
            return Vec::new();
        }

        let entries = self.some(|draw| VersionedKey {
            key: draw.one(&["a", "b", "tag"]).into(),
            version: draw.number(),
            by: draw.number(),
            value: draw
                .coin()
                .then(|| MetaValue::Text("x".repeat(usize::from(draw.byte()) * 100).into())),
        });
        let metadata = Arc::new(VersionedMetadata { floor: self.number(), entries });
        vec![WireMetadata { id: self.child(), dot: self.dot(), metadata }]
    }

    fn listing(&mut self) -> HubMessage {
        let (from, to) = if self.coin() { (0, u64::MAX) } else { (self.number(), self.number()) };
        HubMessage::Listing {
            round: self.short(),
            from,
            to,
            context: self.context(),
            origins: vec![self.member(), self.member()],
            dots: self.some(Self::dot),
            entries: self.some(Self::entry),
            assigns: WireAttached { pins: self.some(Self::assign), metadata: self.metadata() },
        }
    }

    fn row(&mut self) -> WireRow {
        let states = [RowState::Running, RowState::Starting, RowState::Stopping, RowState::Standby, RowState::Kept];
        WireRow {
            id: self.child(),
            dot: self.dot(),
            sequence: self.number(),
            lineage: self.short(),
            token: self.number(),
            role: self.role(),
            state: self.one(&states),
            rank: (self.byte() > 191).then(|| self.heal_rank()),
            is_deposit: self.byte() > 223,
            is_restart: self.byte() > 223,
        }
    }

    fn grant(&mut self) -> WireGrant {
        let WireRow { id, dot, sequence, token, role, state, .. } = self.row();
        let act = match self.below(11) {
            0 => None,
            1 => Some(Act::Run),
            2 => Some(Act::Replace),
            3 => Some(Act::StandBy { inherits: self.coin() }),
            4 => Some(Act::Serve),
            5 => Some(Act::End(self.one(&[StopReason::Moved, StopReason::Superseded, StopReason::Locked]))),
            6 => Some(Act::Keep { yields: self.coin() }),
            7 => Some(Act::HandOver(self.node(), self.number())),
            8 => Some(Act::Merge(self.node(), self.number())),
            9 => Some(Act::Promote),
            _ if self.coin() => Some(Act::Hold),
            _ => Some(Act::Demote),
        };
        let view = (self.number(), self.number());
        let claim = self.coin().then_some(Stamp { sequence, state, role });
        WireGrant { id, dot, to: self.node(), view, number: self.number(), token, claim, act }
    }

    fn heal_rank(&mut self) -> HealRank {
        HealRank::new(self.byte().into(), self.coin(), self.coin())
    }

    fn past(&mut self) -> WirePast {
        let age = |draw: &mut Self| core::time::Duration::from_secs(draw.number());
        WirePast {
            began: self.coin().then(|| age(self)),
            changed: self.coin().then(|| age(self)),
            rank: self.coin().then(|| self.heal_rank()),
            absent: self.some(|draw| WireAbsence { node: draw.node(), age: age(draw), side: draw.byte().into() }),
        }
    }

    fn batch(&mut self) -> Batch {
        let mark = |draw: &mut Self| Mark {
            view: draw.number(),
            roster: draw.number(),
            number: draw.number(),
            ballot: draw.number(),
        };
        Batch {
            origins: vec![self.member(), self.member()],
            starts: self.some(Self::entry),
            stops: self.some(|draw| WireStop { id: draw.child(), dots: draw.some(Self::dot) }),
            rows: self.some(Self::row),
            gone: self.some(|draw| WireGone { id: draw.child(), sequence: draw.number() }),
            failures: self.some(|draw| WireFailure { id: draw.child(), dot: draw.dot(), reason: "no".into() }),
            snapshot: self.one(&[Snapshot::Not, Snapshot::Part, Snapshot::Last, Snapshot::Last]),
            phase: self.coin().then(|| self.phase()),
            installed: self.coin().then(|| mark(self)),
            assigns: self.some(Self::assign),
            attributes: (self.byte() > 191).then(|| self.attributes()),
            log: self.number(),
            token: self.number(),
            waiting: self.some(|draw| WireFailure { id: draw.child(), dot: draw.dot(), reason: "no".into() }),
            pause: (self.byte() > 223).then(|| Pause { version: self.number(), by: self.node(), paused: self.coin() }),
            unreadable: self.some(|draw| WireFailure { id: draw.child(), dot: draw.dot(), reason: "no".into() }),
            grants: self.some(Self::grant),
            prompt: match self.below(4) {
                0 | 1 => Prompt::All,
                2 => Prompt::Nobody,
                _ => Prompt::Only(self.node()),
            },
            acks: self.some(|draw| WireAck { to: draw.node(), epoch: draw.short(), number: draw.number() }),
            failing: Vec::from_iter(
                (self.byte() > 223)
                    .then(|| (WireFailure { id: self.child(), dot: self.dot(), reason: "no".into() }, self.number())),
            ),
            metadata: self.metadata(),
            refusals: (self.byte() > 223).then(|| Arc::new(self.refusals())),
        }
    }

    fn refusals(&mut self) -> Refusals {
        let kind = |draw: &mut Self| draw.spec(Vec::new()).kind;
        let refusal = |draw: &mut Self| Refusal {
            kind: kind(draw),
            reason: "no".into(),
            children: draw.some(Self::child),
            is_whole: draw.coin(),
            retried: draw.coin().then(|| draw.child()),
        };
        Refusals {
            version: self.number(),
            known: self.coin().then(|| KnownKinds(self.some(kind))),
            failed: self.some(refusal),
            keeping: Keeping::default(),
        }
    }
}
