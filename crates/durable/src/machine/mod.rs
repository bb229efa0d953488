//! The decisions of the durable layer, as state machines from inputs and time to effects. They hold states as bytes,
//! and use no clock, task or store.
//!
//! | machine | decides |
//! |---|---|
//! | `child` | for one child: when to run, read, write, answer and deliver |
//! | `host` | for a node's shards: which children are awake, and how they share the node and its cores |
//! | `batcher` | which reads and writes travel together |
//! | `permits` | which activities may run now |
//! | `throttle` | when the rate of an activity allows its next attempt |
//! | `scanner` | when to look for due records |
//! | `relay` | which messages of the inbox go to their children, and when to poll |
//! | `repeat` | when a caller repeats a request, and which error ends the repeats |
//! | `parking` | for how long a refused message is retried |
//! | `control` | when to write the hub's control record, and which settings follow from it |
//! | `health` | whether the node offers to host shards |
//! | `contact` | whether the node has lost its store |
//! | `roster` | which node serves a shard whose host cannot |

/// Counts a step that meets a limit. A sweep of `life` fails if no seed reaches one. Only tests evaluate the condition.
macro_rules! reached {
    ($limit:ident $(, if $condition:expr)?) => {
        #[cfg(test)]
        crate::machine::sim::limits::count(crate::machine::sim::limits::Limit::$limit, &[$($condition)?]);
    };
}

mod batcher;
mod child;
mod config;
mod contact;
mod control;
mod health;
mod host;
mod paging;
mod parking;
mod permits;
pub(crate) mod relay;
pub(crate) mod repeat;
pub(crate) mod roster;
mod scanner;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;
mod throttle;
mod vacating;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
pub use config::Budget;
pub(crate) use config::{Config, KindConfig, Policy, Settings, space};
pub(crate) use contact::{Contact, SILENCE};
pub use control::Maintenance;
pub(crate) use control::{CONTROL_ID, CONTROL_KIND, Control, Controller, LEASE, Warning};
pub(crate) use health::{Health, PROBE_EVERY, STAND_IN_LEASE};
pub(crate) use host::{Gauges, Host, Input};
pub(crate) use paging::{Changes, Page};
pub(crate) use permits::{Permit, PermitUsage, Runners};
use process_hub_typed::__private::layer::Position;
use process_hub_typed::ChildId;
use process_hub_typed::core::Time;
use smol_str::SmolStr;
pub(crate) use vacating::Vacating;

use crate::record::rows::{Bounds, Layout};
use crate::record::{AttemptId, Order, Pending, Receiver, Record, RequestId, SentMessage, State};
use crate::simulation::Applied;
use crate::store::{Read, RowRead, RowWrite, Scan, Select, Version, shard_of};
use crate::wire::{Answer, Attempted, Batch, CallKey, Op, Refusal, Request};

/// The current time on the node's monotonic clock and on its wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub(crate) time: Time,
    pub(crate) wall_ms: u64,
}

impl Now {
    const EARLIEST: Self = Self { time: Time::ZERO, wall_ms: 0 };

    /// This time, unless the other is later.
    fn or_later(self, other: Self) -> Self {
        if other.time > self.time { other } else { self }
    }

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
    pub(crate) logs: BTreeMap<SmolStr, Bounds>,
    pub(crate) layouts: BTreeMap<SmolStr, Layout>,
    /// The names of the child's alarms. `None` if some are only in rows.
    pub(crate) alarms: Option<Vec<SmolStr>>,
    pub(crate) work: Work,
    /// The attempt that asks for the work; `None` for scheduled work.
    pub(crate) call: Option<CallId>,
    /// The user on whose behalf that call is made.
    pub(crate) principal: Option<SmolStr>,
}

impl Job {
    pub(crate) fn new(record: &Record, work: Work) -> Self {
        let state = record.state.clone();
        let published = record.position().number;
        let logs = record.rows.logs.clone();
        let has_all_alarms = record.spilled.as_ref().is_none_or(|spilled| spilled.alarms == 0);
        Self {
            state,
            published,
            logs,
            layouts: record.rows.layouts.clone(),
            alarms: has_all_alarms.then(|| record.alarms.keys().cloned().collect()),
            work,
            call: None,
            principal: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Handle(Bytes),
    /// Handles a message from another child.
    Receive {
        message: Bytes,
        from: Option<Box<Receiver>>,
        is_ask: bool,
    },
    /// Handles the result of an activity or ask, or the notice of a failed attempt.
    Result(Box<Pending>),
    Query(Bytes),
    Alarm(SmolStr),
    /// Reports a parked message to its sender.
    Report(Box<SentMessage>),
}

/// Identifies one read of a callback on this node, until it is answered.
pub(crate) type Ticket = u64;

/// A callback's request for rows of its maps and logs. Its keys are names, without area and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lookup {
    pub(crate) ticket: Ticket,
    pub(crate) select: Select,
    pub(crate) limit: usize,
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
    /// A message without a caller or asker is rolled back. The text shows the reply.
    Rejected(String),
    /// The callback has not run, or has met a row that it cannot decode.
    Refused(Refusal),
    /// The callback was dropped at a read, because [`Effect::Rows`] had no page.
    Dropped,
}

/// Messages from one durable child to another. They are resent under the same numbers until they are answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    pub(crate) to: Receiver,
    pub(crate) sender: u128,
    /// The first message, and its number.
    pub(crate) first: (u64, Bytes),
    pub(crate) batch: Batch,
}

impl Delivery {
    pub(crate) fn request(&self) -> Request {
        let (number, message) = self.first.clone();
        let key = CallKey::Numbered { caller: self.sender, number, floor: number, is_send: true };
        Request {
            batch: Some(Box::new(self.batch.clone())),
            ..Request::new(self.to.id.clone(), Op::Call { key, message })
        }
    }
}

/// An attempt of an activity that may start.
#[derive(Debug)]
pub(crate) struct Launch {
    pub(crate) request: RequestId,
    pub(crate) attempt: AttemptId,
    pub(crate) permit: Permit,
    pub(crate) activity: Bytes,
    pub(crate) key: SmolStr,
    pub(crate) number: u32,
    /// Until this time the child waits for the attempt's result, and handles no failure in its place.
    pub(crate) deadline_ms: u64,
}

/// An action for the driver. The results of `Run`, `Load`, `Fetch`, `Write`, `Scan`, `Deliver`, `Attempt` and `Refer`
/// come back as an [`Input`].
#[derive(Debug)]
pub(crate) enum Effect {
    Answer(CallId, Answer),
    Run(Address, Job),
    /// Answers a callback's [`Lookup`]. Without a page, the driver must drop the callback.
    Rows(Ticket, Option<Page>),
    Load(Vec<Address>, Vec<Read>),
    Fetch(Vec<Address>, Vec<RowRead>),
    Write(Vec<Address>, Vec<RowWrite>),
    Scan(usize, Scan),
    Deliver(Address, Delivery),
    /// Runs an attempt, and takes its result to the child as [`Op::Settle`].
    Attempt(Address, Box<Launch>),
    /// Wakes a child on its new host, because it has waited for this permit here, or has not begun a stored attempt.
    Refer(Address, Permit, Box<Attempted>),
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
    /// The work of this name has failed in this many attempts. It comes with a note for the log.
    Retries(Retried, SmolStr, u32, String),
    Unreadable(Refusal),
    /// The record is over half of its limit. The text names its largest part, and a remedy.
    NearlyFull(String),
    /// A call was refused, because its key was used for another message.
    KeyReused,
    /// A delivery has failed, and will be repeated.
    Undelivered(Receiver, String),
    Parked(Receiver, String),
    /// The child has rejected a message.
    Rejected,
    /// A rejected message cannot be parked, for this reason.
    Dropped(String),
    /// The callback for a parked message has failed.
    ReportFailed(String),
    /// Trouble with the activity of this name or an ask of this kind, and its cause.
    Request(SmolStr, Mishap, String),
    /// The turn of a result was rolled back. The text names the result and the reply.
    RolledBack(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mishap {
    AttemptFailed,
    AskFailed,
    HandlerFailed,
    /// This release does not know the activity.
    Undeclared,
    /// The child was deleted while the activity was pending.
    Abandoned,
    ResultDropped,
    /// A node has interrupted an attempt in order to leave.
    CutShort,
    /// The node that runs an attempt counts as dead.
    RunnerLost,
}

/// Work that is repeated at growing pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retried {
    Alarm,
    Result,
    Activity,
}
