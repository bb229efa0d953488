//! The types with which a driver sends messages, and lets a child move whole.

use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Trace;
use crate::api::bounded;
use crate::id::Kind;
use crate::time::Time;

/// How a [`Request::Send`](super::Request::Send) travels. Start from [`call`](Self::call) or [`cast`](Self::cast).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "RecordedOptions", into = "RecordedOptions")]
#[non_exhaustive]
pub struct SendOptions {
    /// Whether the sender waits for the child's reply.
    pub is_call: bool,
    /// The total time to wait, including moves and retries.
    pub timeout: Duration,
    /// Whether the message waits for its turn at a full mailbox. Such a cast is answered once it is in the mailbox,
    /// or once a node keeps it for an instance that does not serve yet.
    pub waits_for_room: bool,
    /// If set, a child of another kind counts as not found.
    pub kind: Option<Kind>,
    /// The sender's span.
    pub trace: Option<Trace>,
    pub(crate) is_from_callback: bool,
}

impl SendOptions {
    /// The options of a plain call.
    #[must_use]
    pub fn call(timeout: Duration) -> Self {
        Self {
            is_call: true,
            timeout,
            waits_for_room: false,
            kind: None,
            trace: None,
            is_from_callback: false,
        }
    }

    /// The options of a cast that waits up to 5 s for room in the child's mailbox.
    #[must_use]
    pub fn cast() -> Self {
        Self { waits_for_room: true, ..Self::cast_or_drop() }
    }

    /// The options of a cast that is answered once it is sent, and that a full mailbox drops. Its sender waits up to 5 s
    /// for the child to come up.
    #[must_use]
    pub fn cast_or_drop() -> Self {
        Self { is_call: false, ..Self::call(Duration::from_secs(5)) }
    }

    /// Marks a message that a child's callback awaits. The receiver's `start` may be waiting for that callback, so a
    /// node keeps such a cast for an instance that does not serve yet.
    pub fn mark_from_callback(&mut self) {
        self.is_from_callback = !self.is_call && !self.waits_for_room;
    }
}

/// [`SendOptions`] in a flight record.
#[derive(Serialize, Deserialize)]
struct RecordedOptions {
    is_call: bool,
    timeout: Duration,
    manner: Manner,
    kind: Option<Kind>,
    trace: Option<Trace>,
}

/// The first two variants encode like `waits_for_room`, which some records of format 1.3 have in this place.
#[derive(PartialEq, Serialize, Deserialize)]
enum Manner {
    Plain,
    WaitsForRoom,
    FromCallback,
}

impl From<SendOptions> for RecordedOptions {
    fn from(options: SendOptions) -> Self {
        let SendOptions { is_call, timeout, waits_for_room, kind, trace, is_from_callback } = options;
        let manner = match (waits_for_room, is_from_callback) {
            (true, _) => Manner::WaitsForRoom,
            (false, true) => Manner::FromCallback,
            (false, false) => Manner::Plain,
        };
        Self { is_call, timeout, manner, kind, trace }
    }
}

impl From<RecordedOptions> for SendOptions {
    fn from(recorded: RecordedOptions) -> Self {
        let RecordedOptions { is_call, timeout, manner, kind, trace } = recorded;
        let waits_for_room = manner == Manner::WaitsForRoom;
        let is_from_callback = manner == Manner::FromCallback;
        Self { is_call, timeout, waits_for_room, kind, trace, is_from_callback }
    }
}

/// The data that a driver keeps for a child, and that travels in one transfer with the child's state. The core reads
/// none of it. A driver leaves the fields empty that it does not use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Belongings {
    /// The child's named timers.
    #[serde(deserialize_with = "bounded::any")]
    pub timers: Bytes,
    /// The watches with which the child follows other children.
    #[serde(deserialize_with = "bounded::any")]
    pub watches: Bytes,
    /// The child's published events, its subscribers and its own subscriptions.
    #[serde(deserialize_with = "bounded::any")]
    pub events: Bytes,
    /// How many microseconds this node's clock is ahead of the clock of the node that took the snapshot, at most.
    pub(crate) clock_offset: i64,
}

impl Belongings {
    /// Whether all fields are empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lengths() == [0; 3]
    }

    /// The microseconds that [`local_time`](Self::local_time) adds.
    #[must_use]
    pub fn clock_offset(&self) -> i64 {
        self.clock_offset
    }

    /// Converts a time of the node that took the snapshot to this node's clock. The result is late by the time that one
    /// message took between the nodes, and never early.
    #[must_use]
    pub fn local_time(&self, time: Time) -> Time {
        Time(time.0.saturating_add_signed(self.clock_offset))
    }

    pub(crate) fn lengths(&self) -> [u64; 3] {
        [&self.timers, &self.watches, &self.events].map(|bytes| bytes.len() as u64)
    }

    pub(crate) fn append_to(&self, state: Bytes) -> Bytes {
        if self.is_empty() {
            state
        } else {
            [&state[..], &self.timers, &self.watches, &self.events].concat().into()
        }
    }

    /// The reverse of `append_to`. A length beyond the state takes the bytes that there are.
    pub(crate) fn split_from(state: &mut Bytes, [timers, watches, events]: [u64; 3]) -> Self {
        let split = |len: u64| state.split_off(state.len().saturating_sub(len.try_into().unwrap_or(usize::MAX)));
        let [events, watches, timers] = [events, watches, timers].map(split);
        Self { timers, watches, events, clock_offset: 0 }
    }
}

/// Why messages were dropped that no sender waits for. The text says how to avoid the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum DropCause {
    /// The child was stopped, or the only instance that the cast was meant for has ended.
    #[error("their receiver has ended: await a call before you stop a child, and send by name")]
    Ended,
    /// The cast found no room in the mailbox, or in the backlog in front of the mailbox.
    #[error("the mailbox was full: use `cast` in place of `cast_or_drop`, or raise the mailbox's capacity")]
    MailboxFull,
    /// The link to the child's node was congested or closed.
    #[error("the link to the child's node was congested or closed: use `cast` in place of `cast_or_drop`")]
    Link,
    /// The hub keeps [`limits::BACKLOG_BYTES`](crate::config::limits::BACKLOG_BYTES) already.
    #[error("the node keeps 1 GiB of moving mailboxes already: lower `concurrent_moves` or the mailboxes' capacity")]
    BacklogFull,
    /// No instance served for [`limits::BACKLOG_TIME`](crate::config::limits::BACKLOG_TIME).
    #[error("their child has not served for five minutes: ask `explain` why")]
    Expired,
    /// The node left the hub before another node had taken the casts.
    #[error("the node left before another node took them: keep a node up, and give a leave more time")]
    Left,
    /// The receiving node was lost before it confirmed the casts. The child may have handled them.
    #[error("the child's next node did not confirm them, so they may be lost: look for a crash or a partition")]
    Unconfirmed,
    /// The message cannot be encoded or decoded, or is too large to travel.
    #[error("they cannot be encoded or decoded, or exceed 512 KiB: check the kind's messages in both releases")]
    Encoding,
    /// A child's timers or watches stayed behind, which counts as one message.
    #[error("the child's next node cannot take its timers or watches: keep a child with timers off embedded nodes")]
    Unsupported,
    /// Timers were pending in an instance that ended without a handover, or whose state was merged. A timer without a
    /// name follows no handover.
    #[error(
        "timers ended with their instance: unless the last node has stopped, use `set_timer` in place of `run_after`, \
         handover, and a quorum"
    )]
    Timer,
    /// Watches or subscriptions ended although their child goes on. Each counts as one message.
    #[error(
        "watches or subscriptions did not follow their child: use handover, and subscribe in `begin_serving` and `merge`"
    )]
    Watch,
}

impl DropCause {
    /// A stable name for logs and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ended => "ended",
            Self::MailboxFull => "mailbox_full",
            Self::Link => "link",
            Self::BacklogFull => "backlog_full",
            Self::Expired => "expired",
            Self::Left => "left",
            Self::Unconfirmed => "unconfirmed",
            Self::Encoding => "encoding",
            Self::Unsupported => "unsupported",
            Self::Timer => "timer",
            Self::Watch => "watch",
        }
    }
}
