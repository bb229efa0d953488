//! The inputs and requests of the frozen (deprecated) driver interface, and their conversions.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::message::Message;
use crate::config::{HubConfig, HubOptions};
use crate::driver::{self, CallKey, DialFailure, ExitReason, LoadSample, Packet, Queued};
use crate::id::{Addr, Boot, ChildId, HubId, Member, NodeId, RequestId};
use crate::request::{StartOptions, StopOptions, Target};
use crate::saved::SavedPart;
use crate::spec::ChildSpec;
use crate::steering::{Change, Steer};
use crate::wire::bounded;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[deprecated(note = "use `driver::Input`")]
pub enum Input {
    Tick,
    Message {
        from: Member,
        message: Message,
    },
    Frame {
        from: Member,
        #[serde(deserialize_with = "bounded::any")]
        bytes: Bytes,
    },
    Link(LinkEvent),
    Request {
        id: RequestId,
        request: Request,
    },
    Child {
        hub: HubId,
        sequence: u64,
        event: ChildEvent,
    },
    Altering {
        hub: HubId,
        wanted: bool,
    },
    Load {
        hub: HubId,
        sample: LoadSample,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[deprecated(note = "use `driver::LinkEvent`")]
pub enum LinkEvent {
    Up { member: Member, addr: Addr, dialled: Option<Addr>, known: Option<Boot> },
    Down { member: Member },
    Failed { addr: Addr, reason: DialFailure, node: Option<NodeId> },
    Congested { member: Member },
    Drained { member: Member },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[deprecated(note = "use `driver::ChildEvent`")]
pub enum ChildEvent {
    Started,
    StartFailed {
        reason: SmolStr,
    },
    Exited {
        reason: ExitReason,
    },
    Replied {
        call: CallKey,
        #[serde(deserialize_with = "bounded::any_or_error")]
        reply: Result<Bytes, SmolStr>,
    },
    Altered {
        spec: Arc<ChildSpec>,
    },
    State {
        attempt: u32,
        #[serde(deserialize_with = "bounded::any_or_error")]
        state: Result<Bytes, SmolStr>,
        queued: Vec<Queued>,
    },
    StateTaken {
        result: Result<(), SmolStr>,
    },
    Refused {
        call: CallKey,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[deprecated(note = "use `driver::Request`")]
pub enum Request {
    OpenHub(HubConfig),
    Start {
        hub: HubId,
        children: Vec<ChildSpec>,
        options: StartOptions,
    },
    Stop {
        hub: HubId,
        ids: Vec<ChildId>,
        options: StopOptions,
    },
    Call {
        hub: HubId,
        to: Target,
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
        timeout: Duration,
    },
    Cast {
        hub: HubId,
        to: Target,
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
    },
    ResetClusterSize {
        hub: HubId,
        size: u32,
    },
    Restore {
        hub: HubId,
        part: Box<SavedPart>,
    },
    Steer {
        hub: HubId,
        act: Steer,
    },
    Explain {
        hub: HubId,
        id: ChildId,
    },
    Plan {
        hub: HubId,
        change: Change,
    },
    LeaveHub {
        hub: HubId,
        deadline: Duration,
    },
    Leave {
        deadline: Duration,
    },
}

convert! {
    Input, driver::Input;
    same: Tick, Frame { from, bytes }, Altering { hub, wanted }, Load { hub, sample };
    up: {
        Input::Message { from, message } => match Packet::try_from(&message) {
            Ok(message) => driver::Input::Message { from, message },
            // The message exceeds the limits of the wire. Pass an empty frame instead, which the node rejects as
            // malformed.
            Err(_) => driver::Input::Frame { from, bytes: Bytes::new() },
        },
        Input::Link(event) => driver::Input::Link(event.into()),
        Input::Request { id, request } => {
            super::envelope::open_input(&request).unwrap_or_else(|| driver::Input::Request { id, request: request.into() })
        },
        Input::Child { hub, sequence, event } => driver::Input::Child { hub, sequence, event: event.into() },
    }
    down: {
        driver::Input::Message { from, message } => Input::Message { from, message: Message::from(&message) },
        driver::Input::Link(event) => Input::Link(event.try_into().map_err(driver::Input::Link)?),
        driver::Input::Request { id, request } => {
            Input::Request { id, request: request.try_into().map_err(|request| driver::Input::Request { id, request })? }
        },
        driver::Input::Child { hub, sequence, event } => match event.try_into() {
            Ok(event) => Input::Child { hub, sequence, event },
            Err(event) => return Err(driver::Input::Child { hub, sequence, event }),
        },
    }
}

convert! {
    LinkEvent, driver::LinkEvent;
    same: Up { member, addr, dialled, known }, Down { member }, Failed { addr, reason, node }, Congested { member },
        Drained { member };
    up: {}
    down: {}
}

convert! {
    ChildEvent, driver::ChildEvent;
    same: Started, StartFailed { reason }, Exited { reason }, Replied { call, reply }, Altered { spec },
        State { attempt, state, queued }, StateTaken { result }, Refused { call };
    up: {}
    down: {}
}

convert! {
    Request, driver::Request;
    same: Start { hub, children, options }, Stop { hub, ids, options }, Call { hub, to, payload, timeout },
        Cast { hub, to, payload }, ResetClusterSize { hub, size }, Restore { hub, part }, Steer { hub, act },
        Explain { hub, id }, Plan { hub, change }, LeaveHub { hub, deadline }, Leave { deadline };
    up: {
        Request::OpenHub(config) => driver::Request::open_hub(config),
    }
    down: {
        driver::Request::OpenHub(config, options) if options == HubOptions::default() => Request::OpenHub(*config),
    }
}
