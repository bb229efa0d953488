//! The messages of protocol 10. `protocol` explains their fields.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::call::{CallWithTerms, PlainCall};
use super::handover::HandoverStep;
use super::hello::Hello;
use crate::api::saved::attached;
use crate::api::status::LeaveAccount;
use crate::driver::LoadSample;
use crate::id::{Boot, ChildId, HubId, Member, NodeId};
use crate::monitor::EndReason;
use crate::request::CallError;
use crate::spec::ChildSpec;
use crate::wire::bounded;
use crate::wire::protocol::{
    self, CallInquiry, CallReport, HubMessage as Current, Known, MailRequest, Standing, WireAttached, WireContext,
    WireDot, WireEntry, WireGone, WireHistory, WireMemory, WireSuspect, WireTrace,
};

#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    Keepalive,
    Swim(#[serde(deserialize_with = "bounded::bytes")] Bytes),
    Refused {
        member: Member,
    },
    Hub {
        hub: HubId,
        body: HubMessage,
    },
    Relay {
        to: Member,
        hub: HubId,
        body: HubMessage,
    },
    Relayed {
        origin: Member,
        hub: HubId,
        body: HubMessage,
    },
    RelayFailed {
        to: Member,
    },
    Ping,
    Part {
        offset: u32,
        #[serde(deserialize_with = "bounded::bytes")]
        bytes: Bytes,
        is_last: bool,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum HubMessage {
    Hello(Box<Hello>),
    Batch {
        epoch: u32,
        number: u64,
        batch: Box<Batch>,
    },
    BatchAck {
        epoch: u32,
        number: u64,
        told: (u32, u64),
    },
    Resync {
        epoch: u32,
    },
    Pull {
        round: u32,
        root: u64,
        lives: u64,
    },
    Same {
        round: u32,
        context: WireContext,
    },
    Digests {
        round: u32,
        context: WireContext,
        #[serde(with = "bounded::list")]
        buckets: Vec<u64>,
    },
    PullRange {
        round: u32,
        from: u64,
        to: u64,
        context: WireContext,
    },
    Listing {
        round: u32,
        from: u64,
        to: u64,
        context: WireContext,
        #[serde(with = "bounded::list")]
        origins: Vec<Member>,
        #[serde(with = "bounded::list")]
        dots: Vec<WireDot>,
        #[serde(with = "bounded::list")]
        entries: Vec<WireEntry>,
        #[serde(with = "attached")]
        assigns: WireAttached,
    },
    Call(PlainCall),
    CallReply {
        number: u64,
        #[serde(deserialize_with = "bounded::reply")]
        reply: Result<Bytes, CallError>,
    },
    Rumor {
        origin: Member,
        view: u64,
        #[serde(deserialize_with = "bounded::bytes")]
        told: Bytes,
        batch: Box<Batch>,
    },
    LeaseAsk {
        round: u64,
        ballot: u64,
        known: Known,
    },
    LeaseGrant {
        round: u64,
        granted: bool,
        mark: u64,
        standing: Standing,
        known: Known,
    },
    LeaseRelease {
        round: u64,
    },
    Memory(WireMemory),
    Load(LoadSample),
    Bye,
    Handover {
        id: ChildId,
        source: u64,
        to: u64,
        attempt: u32,
        step: HandoverStep,
    },
    Reset(WireMemory),
    /// Only in flight records. On a link, a start is a `Call`.
    StartOnce {
        number: u64,
        spec: Arc<ChildSpec>,
        timeout: Duration,
    },
    CallInquiry(CallInquiry),
    CallReport(CallReport),
    Finishing {
        #[serde(with = "bounded::list")]
        instances: Vec<WireGone>,
    },
    Departure {
        ticket: Option<u64>,
        clock: u64,
        answer: bool,
    },
    Retire {
        epoch: u32,
        node: NodeId,
    },
    HistoryAsk {
        view: (u64, u64),
        since: u64,
    },
    History {
        view: (u64, u64),
        history: WireHistory,
    },
    TracedCall(PlainCall, Arc<WireTrace>),
    Datagram {
        #[serde(with = "bounded::payload")]
        payload: Bytes,
    },
    BackOff {
        span: Duration,
    },
    Leavers {
        #[serde(with = "bounded::list")]
        members: Vec<Member>,
        epoch: u32,
        size: Option<u32>,
    },
    Watch {
        boot: Boot,
        #[serde(with = "bounded::list")]
        sequences: Vec<u64>,
    },
    Ended {
        boot: Boot,
        #[serde(with = "bounded::list")]
        ends: Vec<(u64, EndReason)>,
    },
    CallWithTerms(CallWithTerms),
    MailKept {
        id: ChildId,
    },
    Mail {
        number: u64,
        id: ChildId,
        request: MailRequest,
    },
    LeaveAccount(LeaveAccount),
    Depositing,
    Suspects(#[serde(with = "bounded::list")] Vec<WireSuspect>),
}

/// Converts a message in either direction: by the given arms, and otherwise to the variant of the same name.
macro_rules! convert {
    ($message:expr, $from:ident => $to:ident { $($changed:tt)* }) => {
        match $message {
            $($changed)*
            $from::BatchAck { epoch, number, told } => $to::BatchAck { epoch, number, told },
            $from::Resync { epoch } => $to::Resync { epoch },
            $from::Pull { round, root, lives } => $to::Pull { round, root, lives },
            $from::Same { round, context } => $to::Same { round, context },
            $from::Digests { round, context, buckets } => $to::Digests { round, context, buckets },
            $from::PullRange { round, from, to, context } => $to::PullRange { round, from, to, context },
            $from::Listing { round, from, to, context, origins, dots, entries, assigns } => {
                $to::Listing { round, from, to, context, origins, dots, entries, assigns }
            }
            $from::CallReply { number, reply } => $to::CallReply { number, reply },
            $from::LeaseAsk { round, ballot, known } => $to::LeaseAsk { round, ballot, known },
            $from::LeaseGrant { round, granted, mark, standing, known } => {
                $to::LeaseGrant { round, granted, mark, standing, known }
            }
            $from::LeaseRelease { round } => $to::LeaseRelease { round },
            $from::Memory(value) => $to::Memory(value),
            $from::Load(value) => $to::Load(value),
            $from::Bye => $to::Bye,
            $from::Reset(value) => $to::Reset(value),
            $from::CallInquiry(value) => $to::CallInquiry(value),
            $from::CallReport(value) => $to::CallReport(value),
            $from::Finishing { instances } => $to::Finishing { instances },
            $from::Departure { ticket, clock, answer } => $to::Departure { ticket, clock, answer },
            $from::Retire { epoch, node } => $to::Retire { epoch, node },
            $from::HistoryAsk { view, since } => $to::HistoryAsk { view, since },
            $from::History { view, history } => $to::History { view, history },
            $from::Datagram { payload } => $to::Datagram { payload },
            $from::BackOff { span } => $to::BackOff { span },
            $from::Leavers { members, epoch, size } => $to::Leavers { members, epoch, size },
            $from::Watch { boot, sequences } => $to::Watch { boot, sequences },
            $from::Ended { boot, ends } => $to::Ended { boot, ends },
            $from::MailKept { id } => $to::MailKept { id },
            $from::Mail { number, id, request } => $to::Mail { number, id, request },
            $from::LeaveAccount(value) => $to::LeaveAccount(value),
            $from::Depositing => $to::Depositing,
            $from::Suspects(value) => $to::Suspects(value),
        }
    };
}

impl From<Current> for HubMessage {
    fn from(message: Current) -> Self {
        convert!(message, Current => HubMessage {
            Current::Hello(hello) => Self::Hello(Box::new((*hello).into())),
            Current::Batch { epoch, number, batch } => Self::Batch { epoch, number, batch: batch.into() },
            Current::Rumor { origin, view, told, batch } => Self::Rumor { origin, view, told, batch: batch.into() },
            Current::Call(call) => Self::CallWithTerms(call.into()),
            Current::StartOnce { number, spec, timeout } => Self::Call(PlainCall::start(number, &spec, timeout)),
            Current::Mail { number, id, request: MailRequest::Hurry(hurried) } => {
                Self::CallWithTerms(CallWithTerms::hurry(number, id, hurried))
            }
            Current::Handover { id, source, to, attempt, step } => {
                Self::Handover { id, source, to, attempt, step: step.into() }
            }
        })
    }
}

impl From<HubMessage> for Current {
    fn from(message: HubMessage) -> Self {
        convert!(message, HubMessage => Current {
            HubMessage::Hello(hello) => Self::Hello(Box::new((*hello).into())),
            HubMessage::Batch { epoch, number, batch } => Self::Batch { epoch, number, batch: (*batch).into() },
            HubMessage::Rumor { origin, view, told, batch } => Self::Rumor { origin, view, told, batch: (*batch).into() },
            HubMessage::Call(call) => call.into_current(None),
            HubMessage::TracedCall(call, trace) => call.into_current(Some(trace)),
            HubMessage::CallWithTerms(call) => call.into_current(),
            HubMessage::StartOnce { number, spec, timeout } => Self::StartOnce { number, spec, timeout },
            HubMessage::Handover { id, source, to, attempt, step } => {
                Self::Handover { id, source, to, attempt, step: step.into_current(source) }
            }
        })
    }
}

impl From<protocol::Message> for Message {
    fn from(message: protocol::Message) -> Self {
        use protocol::Message as M;

        match message {
            M::Keepalive => Self::Keepalive,
            M::Swim(bytes) => Self::Swim(bytes),
            M::Refused { member } => Self::Refused { member },
            M::Hub { hub, body } => Self::Hub { hub, body: body.into() },
            M::Relay { to, hub, body } => Self::Relay { to, hub, body: body.into() },
            M::Relayed { origin, hub, body } => Self::Relayed { origin, hub, body: body.into() },
            M::RelayFailed { to } => Self::RelayFailed { to },
            M::Ping => Self::Ping,
            M::Part { is_state: _, offset, bytes, is_last } => Self::Part { offset, bytes, is_last },
        }
    }
}

impl From<Message> for protocol::Message {
    fn from(message: Message) -> Self {
        match message {
            Message::Keepalive => Self::Keepalive,
            Message::Swim(bytes) => Self::Swim(bytes),
            Message::Refused { member } => Self::Refused { member },
            Message::Hub { hub, body } => Self::Hub { hub, body: body.into() },
            Message::Relay { to, hub, body } => Self::Relay { to, hub, body: body.into() },
            Message::Relayed { origin, hub, body } => Self::Relayed { origin, hub, body: body.into() },
            Message::RelayFailed { to } => Self::RelayFailed { to },
            Message::Ping => Self::Ping,
            Message::Part { offset, bytes, is_last } => Self::Part { is_state: false, offset, bytes, is_last },
        }
    }
}
