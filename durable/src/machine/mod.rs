//! The decisions of the durable layer, as state machines from inputs and time to effects. They hold states as bytes,
//! and use no clock, task or store.
//!
//! | machine | decides |
//! |---|---|
//! | `child` | for one child: when to run, write and answer |
//! | `host` | for a node's shards: which children are awake, and which wake for an alarm |
//! | `batcher` | which reads and writes travel together |
//! | `scanner` | when to look for due records |
//! | `health` | whether the node offers to host shards |

mod batcher;
mod child;
mod health;
mod host;
mod scanner;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
pub(crate) use health::Health;
pub(crate) use host::{Host, Input};
use process_hub::ChildId;
use process_hub::core::Time;
use process_hub::layer::Position;
use smol_str::{SmolStr, format_smolstr};

use crate::record::{Order, Receiver, State};
use crate::sabotage::Sabotage;
use crate::simulation::{Applied, Sizes};
use crate::store::{Key, Profile, Read, Scan, Version, Write, shard_of};
use crate::wire::{Answer, CallKey, Refusal};

/// How much memory the durable children of one hub may take on a node. Begin with the default, and change fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Budget {
    /// How many children may be awake. Idle ones sleep early to make room, the least recently used first. Default
    /// 100,000.
    pub children: usize,
    /// How many bytes the awake children may take, counting each as its record plus 2.8 KB. Idle ones sleep early to
    /// stay below this. Default 256 MiB.
    pub bytes: usize,
    /// How many bytes of unanswered calls the node holds. Further calls are refused, and their callers retry. Default
    /// 64 MiB.
    pub waiting_bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { children: 100_000, bytes: 256 << 20, waiting_bytes: 64 << 20 }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) kinds: Vec<KindConfig>,
    pub(crate) budget: Budget,
    pub(crate) profile: Profile,
    pub(crate) sizes: Sizes,
    pub(crate) is_observed: bool,
    /// The number of the rule in `docs/durable-protocol.md` that a test breaks on purpose, or 0 for none.
    pub(crate) broken_rule: u8,
}

impl Config {
    pub(crate) fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.broken_rule == by as u8
    }

    pub(crate) fn key(&self, address: &Address) -> Key {
        Key { space: self.kinds[address.kind].space.clone(), id: address.id.clone() }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct KindConfig {
    pub(crate) space: SmolStr,
    pub(crate) idle: Duration,
    pub(crate) keep_keys: Duration,
}

pub(crate) fn space(hub: &str, kind: &str) -> SmolStr {
    format_smolstr!("{hub}/{kind}")
}

/// The current time on the node's monotonic clock and on its wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub(crate) time: Time,
    pub(crate) wall_ms: u64,
}

impl Now {
    /// The time at which the wall clock will show `wall_ms`.
    fn reaches(self, wall_ms: u64) -> Time {
        self.time + Duration::from_millis(wall_ms.saturating_sub(self.wall_ms))
    }
}

/// Identifies a durable child on this node. The field order makes the children of a shard sort together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// An index into [`Config::kinds`].
    pub(crate) kind: usize,
    pub(crate) shard: u8,
    pub(crate) id: ChildId,
}

impl Address {
    pub(crate) fn new(kind: usize, id: ChildId) -> Self {
        Self { kind, shard: shard_of(&id), id }
    }
}

/// Identifies one attempt of a call or query on this node, until it is answered.
pub(crate) type CallId = u64;

/// A callback to run on a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) state: Option<State>,
    /// The number of the child's last event.
    pub(crate) published: u64,
    pub(crate) work: Work,
    /// The attempt that asks for the work; `None` for an alarm.
    pub(crate) call: Option<CallId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Handle(Bytes),
    Query(Bytes),
    Alarm(SmolStr),
}

/// The result of a [`Job`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ran {
    /// The callback has completed. For a query `state` is `None`, and for an alarm `reply` is empty.
    Done {
        state: Option<State>,
        orders: Vec<Order>,
        reply: Bytes,
    },
    Failed(String),
    /// The callback has not run.
    Refused(Refusal),
}

/// A message from one durable child to another. It is resent under the same key until it is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    pub(crate) to: Receiver,
    pub(crate) key: CallKey,
    pub(crate) message: Bytes,
}

/// An action for the driver. The results of `Run`, `Load`, `Write`, `Scan` and `Deliver` come back as an [`Input`].
#[derive(Debug)]
pub(crate) enum Effect {
    Answer(CallId, Answer),
    Run(Address, Job),
    Load(Vec<Address>, Vec<Read>),
    Write(Vec<Address>, Vec<Write>),
    Scan(usize, Scan),
    Deliver(Address, Delivery),
    /// Publishes stored events. They follow the given position, and are the record's latest events.
    Publish(Address, Position, Vec<Bytes>),
    /// Reports to a simulation's observer which callback runs the write with this version contains.
    Writing(Version, Vec<Applied>),
    Note(Address, Note),
}

/// An event for the log and the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    Woke,
    Conflict,
    AlarmFailed(SmolStr, String),
    Unreadable(String),
}
