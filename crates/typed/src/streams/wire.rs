//! The datagrams of subscriptions and streamed replies. They are encoded with their field names, so a later release may
//! add fields that have defaults. A node drops a datagram that it cannot read.

use bytes::Bytes;
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{ChildId, NodeId, Pid};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The maximum size in bytes of one encoded event or stream item. It also limits the total size of a batch of events.
pub const MAX_EVENT: usize = 256 << 10;

/// A place among a child's events: right after the event `number`, or before the first if that is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Identifies the sequence that `number` counts in: each instance, and each stored record of a durable child,
    /// has its own, even if a handover continues the numbers. 0 for a record that has no events.
    pub epoch: u64,
    /// The number of the last event.
    pub number: u64,
}

impl Position {
    /// The position before the first event of an instance.
    #[must_use]
    pub fn start_of(pid: &Pid) -> Self {
        let name = [pid.node.as_str().as_bytes(), &pid.boot.0.to_le_bytes(), &pid.sequence.to_le_bytes()].concat();
        Self { epoch: stable_hash(&name), number: 0 }
    }

    /// The position that lies `events` events after this one.
    #[must_use]
    pub fn plus(self, events: usize) -> Self {
        Self { number: self.number.saturating_add(events as u64), ..self }
    }
}

/// Identifies a publisher of events among those on one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Topic {
    /// An instance of an ordinary child, identified by the `epoch` of its event positions.
    Instance(u64),
    /// A child whose events are numbered in a store.
    Stored { kind: SmolStr, id: ChildId },
}

/// The address of a task that receives datagrams: its node, and its port number on that node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) node: NodeId,
    pub(super) port: u64,
}

/// The port at which a node answers fetches from its event logs, which hold the recent events of its children.
pub(super) const LOGS_PORT: u64 = 0;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Datagram {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Body {
    /// Asks for one batch of the events after a position, as soon as there are any. Without a position, asks for the
    /// current position.
    Fetch {
        topic: Topic,
        after: Option<Position>,
    },
    Batch(Batch),
    /// Acknowledges the parts of a reply before `next`, and asks for that part if the receiver has room.
    Pull {
        next: u64,
        has_room: bool,
    },
    Part(Part),
    /// The sender of a reply is alive, and has no part to send.
    Pending,
    /// The receiver of a reply needs no further part.
    Cancel,
    /// The sender of a reply has ended.
    Gone,
    /// A move has cut the reply off. A node of protocol 9 cannot read this, and gets `Gone` for its next pull.
    Moved,
    /// The instance `by` has inherited the events of the instance with this epoch.
    Continued {
        epoch: u64,
        by: Pid,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) before: Position,
    pub(super) events: Vec<Bytes>,
    /// The instance has ended, and these are its last events.
    pub(super) is_last: bool,
    /// The fetch has named this position of an earlier instance, and this instance has inherited all events up to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) continues: Option<Position>,
    /// In a last batch, the instance that has inherited the events. The registry may have forgotten that one too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) successor: Option<Box<Pid>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) number: u64,
    pub(super) items: Vec<Bytes>,
    /// Set only in the last part of a reply. An `Err` holds the reason why the reply is incomplete.
    pub(super) end: Option<Result<(), String>>,
}
