//! The structs and enums of `process_hub`.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use process_hub::core::config::{ConfigError, MembershipConfig};
use process_hub::core::effect::StopReason;
use process_hub::core::hook::{HookEvent, HookKind};
use process_hub::core::id::{Addr, Boot, ChildId, HubId, IdError, Kind, Member, NodeId, Pid};
use process_hub::core::registry::Placement;
use process_hub::core::saved::SavedPart;
use process_hub::core::spec::{ChildSpec, Labels};
use process_hub::core::wire::record::{Beginning, Entry};
use process_hub::core::wire::{Cookie, CookieError, DecodeError};
use process_hub::core::{LastCopies, Time, request, steering};
use process_hub::record::{Head, Item, Piece, RecordError, ReplayError, Replayed, Sink};
use process_hub::saved::{Outcome, SavedFile, SavedFileError, Store};
use process_hub::{
    CallError, Channel, ChildError, ChildList, ChildLookup, Closed, CodecError, ConnectError, Encoding,
    GetOrStartError, HandlerInfo, HookError, HubEvent, InstanceEnded, JsonError, LeaveError, LeaveHubError, LinkLimits,
    ListScope, MissingResource, NodeFailure, NodeOptions, OnBlocked, OpenHubError, Peer, ResetError, SaveError,
    SpecError, StartCause, StartError, StartNodeError, SteerError, StopCause, StopError,
};
use promise_4e9edfe::{enums, fields, structs, variants};
use smol_str::SmolStr;

structs! {
    Closed {}
    ChildLookup { spec: Option<Arc<ChildSpec>>, placements: Vec<Placement>, stale: bool }
    ChildList { children: Vec<(ChildId, Vec<Pid>)>, stale: bool }
    InstanceEnded {}
    Replayed { steps: u64, beyond: u64, missing: u64, from: Time, to: Time }
    Head { program: String, segment: u32, first: u64, beginning: Beginning }
    SavedFile { cluster: String, parts: Vec<SavedPart> }
    Channel { exporter: [u8; 32], certified: Option<Vec<NodeId>> }
    Peer { addr: Addr, ip: Option<IpAddr> }
}

enums! {
    ListScope { Global, Local }
    Item { Step(u64, Entry), Gap { first: u64, count: u64 } }
    Piece {
        Beginning(Box<Beginning>), Steps { first: u64, count: u32, bytes: Vec<u8> }, Gap { first: u64, count: u64 },
    }
    Outcome { Pending, Written, Lost }
    ConnectError { Refused, Unreachable, Other(io::Error) }
}

variants! {
    StartCause { New, Restarted, TakenOver, Moved, Recovered }
    StopCause { Told(StopReason), Done, Failed(ChildError) }
    Encoding { MessagePack, Bincode }
    CodecError { Encode(String), Decode(String), TooLarge { len: usize, limit: usize } }
    OnBlocked { Abandon, Wait }
    StartNodeError { Config(ConfigError), NoCookie, Cookie(CookieError), Listen { addr: Addr, source: io::Error } }
    NodeFailure { NameTaken { node: NodeId, addr: Addr } }
    OpenHubError {
        Config(ConfigError), KindName(IdError), DuplicateKind(Kind), MissingResource(MissingResource), Hook(HookError),
        AlreadyOpen(HubId), Closed(Closed),
    }
    StartError { Refused(request::StartError), Closed(Closed), NotSaved(SaveError) }
    StopError { Refused(request::StopError), Closed(Closed), NotSaved(SaveError) }
    SteerError { Refused(steering::SteerError), Closed(Closed) }
    ResetError { Refused(request::ResetError), Closed(Closed) }
    LeaveError { LastCopies(Vec<LastCopies>), Closed(Closed) }
    LeaveHubError { Refused(request::LeaveHubError), LastCopies(LastCopies), Closed(Closed) }
    CallError { Refused(request::CallError), Codec(CodecError), Closed(Closed) }
    SaveError { NoStore(HubId), Timeout(HubId), Closed(Closed) }
    GetOrStartError {
        Spec(SpecError), OtherKind { id: ChildId, found: Kind, expected: &'static str },
        Failed { id: ChildId, reason: String }, Timeout(ChildId), Locked(HubId), Closed(Closed),
    }
    SpecError { Name(IdError), Args(CodecError) }
    JsonError {
        UnknownKind { kind: Kind, known: String }, Mismatch { kind: Kind, what: &'static str, problem: String },
        Codec { kind: Kind, source: CodecError },
    }
    HubEvent {
        Hook(HookEvent), View(Vec<Member>), HandlerFailed { kind: HookKind, id: SmolStr, why: SmolStr }, Lagged(u64),
    }
    HookError {
        AlreadyRegistered { kind: HookKind, ids: Vec<SmolStr> }, WrongKind { kind: HookKind, id: SmolStr },
        Closed(Closed),
    }
    ReplayError {
        NoBeginning { segment: u32, first: u64 }, Mixed, Config(ConfigError),
        Diverged { number: u64, now: Time, recorded: u64, replayed: u64 },
    }
    RecordError {
        Mark, Version { file: u16, entries: u16 }, Torn { at: usize }, Damaged { at: usize, what: &'static str },
        Unreadable { at: usize, source: DecodeError },
    }
    SavedFileError {
        Mark, Version { file: u8, encoding: u8 }, Torn { at: usize }, Damaged { at: usize, what: &'static str },
        Unreadable { at: usize, source: DecodeError },
    }
}

fields! {
    HandlerInfo { kind: HookKind, id: SmolStr, priority: i32 }
    NodeOptions {
        name: NodeId, listen: Addr, advertise: Option<Addr>, join: Vec<Addr>, awaits_others: bool, cluster: SmolStr,
        cookies: Vec<Cookie>, membership: MembershipConfig, weight: u32, labels: Labels, max_protocol: u16,
        limits: LinkLimits, mailbox_capacity: usize, boot: Option<Boot>, record: Option<Sink>, store: Option<Store>,
    }
    LinkLimits {
        strangers: usize, strangers_per_ip: usize, accepts_per_second: u32, connect_timeout: Duration,
        hello_timeout: Duration, write_timeout: Duration, outbound_bytes: usize,
    }
    MissingResource { kind: &'static str, resource: &'static str }
}
