//! The messages of protocol version 3, frozen so that old drivers still compile. For their meaning, see the current
//! types of the same names in `protocol`.

#![deprecated(note = "use the opaque `driver::Packet`; the feature `internals` has the current message types")]

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

pub use super::batch::{Batch, Extension, Snapshot};
use crate::driver::{LoadSample, StopReason};
use crate::id::{Boot, ChildId, HubId, Member, NodeId};
pub use crate::protocol::{Attributes, Phase, StateUse};
use crate::request::CallError;
use crate::spec::{ChildSpec, Role};
use crate::wire::bounded;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    Keepalive,
    Swim(#[serde(deserialize_with = "bounded::bytes")] Bytes),
    Refused { member: Member },
    Hub { hub: HubId, body: HubMessage },
    Relay { to: Member, hub: HubId, body: HubMessage },
    Relayed { origin: Member, hub: HubId, body: HubMessage },
    RelayFailed { to: Member },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HubMessage {
    Hello(Hello),
    Batch {
        epoch: u32,
        number: u64,
        batch: Arc<Batch>,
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
        #[serde(with = "bounded::list")]
        assigns: Vec<WireAssign>,
    },
    Call {
        number: u64,
        id: ChildId,
        sequence: u64,
        reply: bool,
        #[serde(with = "bounded::payload")]
        payload: Bytes,
    },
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
        batch: Arc<Batch>,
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
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HandoverStep {
    Offer {
        len: u64,
        checksum: u64,
        why: StateUse,
    },
    Chunk {
        offset: u64,
        #[serde(with = "bounded::payload")]
        bytes: Bytes,
    },
    Ack {
        upto: u64,
        granted: u64,
    },
    Taken(Result<(), SmolStr>),
    Commit,
    Abort,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Hello {
    pub config: u64,
    #[serde(with = "bounded::list")]
    pub fields: Vec<(SmolStr, SmolStr)>,
    pub phase: Phase,
    pub minted: Boot,
    pub position: Option<(u32, u64)>,
    pub told: (u32, u64),
    pub answer: bool,
    pub attributes: Attributes,
    pub memory: WireMemory,
    pub known: Option<WireLife>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WireDot {
    pub origin: u16,
    pub counter: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireEntry {
    pub dot: WireDot,
    #[serde(with = "bounded::spec")]
    pub spec: Arc<ChildSpec>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pause {
    pub version: u64,
    pub by: NodeId,
    pub paused: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Assignment {
    pub version: u64,
    pub by: NodeId,
    #[serde(with = "bounded::list")]
    pub nodes: Vec<NodeId>,
    pub held: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAssign {
    pub id: ChildId,
    pub dot: WireDot,
    pub assignment: Assignment,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireStop {
    pub id: ChildId,
    #[serde(with = "bounded::list")]
    pub dots: Vec<WireDot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RowState {
    Starting,
    Running,
    Stopping,
    Standby,
    Kept,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireRow {
    pub id: ChildId,
    pub dot: WireDot,
    pub sequence: u64,
    pub lineage: u32,
    pub token: u64,
    pub role: Role,
    pub state: RowState,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireGone {
    pub id: ChildId,
    pub sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireFailure {
    pub id: ChildId,
    pub dot: WireDot,
    pub reason: SmolStr,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireGrant {
    pub id: ChildId,
    pub dot: WireDot,
    pub to: NodeId,
    pub view: (u64, u64),
    pub number: u64,
    pub token: u64,
    pub claim: Option<Stamp>,
    pub act: Option<Act>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stamp {
    pub sequence: u64,
    pub state: RowState,
    pub role: Role,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Act {
    Run,
    Replace,
    StandBy { inherits: bool },
    Serve,
    End(StopReason),
    Keep { yields: bool },
    HandOver(NodeId, u64),
    Merge(NodeId, u64),
    Promote,
    Demote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mark {
    pub view: u64,
    pub number: u64,
    pub ballot: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Standing {
    Counted,
    Waiting,
    Waited,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Known {
    pub epoch: u32,
    pub size: u32,
    pub lineage: u32,
    pub ballot: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireLoss {
    pub node: NodeId,
    pub ago: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireMemory {
    pub known: Known,
    #[serde(with = "bounded::list")]
    pub names: Vec<NodeId>,
    #[serde(with = "bounded::list")]
    pub losses: Vec<WireLoss>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireSeen {
    pub origin: Member,
    pub upto: u64,
    #[serde(with = "bounded::list")]
    pub beyond: Vec<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireContext {
    #[serde(with = "bounded::list")]
    pub seen: Vec<WireSeen>,
    pub lives: u64,
    #[serde(with = "bounded::list")]
    pub names: Vec<WireLife>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireLife {
    pub member: Member,
    pub mints: Boot,
    pub forgotten: bool,
}
