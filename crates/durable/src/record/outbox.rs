//! The messages that a child has sent to other children, until each has taken effect or is dropped.
//!
//! A message is *unsent* while the child tries to deliver it. One that cannot be delivered is *parked*: later messages
//! pass it, the child's code is notified, and it then moves to a row until an operator redelivers or drops it.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::ChildId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{ENTRY, LONGEST_RETRY, RequestId, Schedule, is_default, millis};

/// A record with unsent or parked messages is due at least this often, so that a scan of the store finds it.
pub(crate) const REMIND_EVERY: Duration = LONGEST_RETRY;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Outbox {
    /// The child's id as a caller. It is random, so that a child whose record was removed reuses no key.
    pub(crate) sender: u128,
    /// The number of the next message.
    pub(crate) next: u64,
    /// When the outbox needs the child awake next: see [`Outbox::schedule`].
    pub(crate) resend: Schedule,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) messages: BTreeMap<u64, Sent>,
    /// The parked messages that have not moved to rows.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) parked: BTreeMap<u64, Sent>,
    /// How many parked messages are in rows.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) parked_rows: u64,
    /// When the oldest message was sent that has been parked since the child last had no parked message.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) parked_since_ms: u64,
}

/// An unsent or parked message. Formats 1 and 2 have only the first two fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sent {
    pub(crate) to: Receiver,
    pub(crate) message: Bytes,
    #[serde(default)]
    pub(crate) since_ms: u64,
    /// When the message is parked at the latest, because the receiver might forget that it has applied it. 0 until a
    /// node has set this and `since_ms`.
    #[serde(default)]
    pub(crate) until_ms: u64,
    /// The next delivery; for a parked message, the next attempt to notify the sender's code.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) retry: Schedule,
    /// Why the last delivery has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) error: Option<String>,
    /// Whether the receiver has stored the failure of this parked message, which therefore never takes effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) has_failed: bool,
    /// Whether the sender's code has been notified of this parked message.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_reported: bool,
    /// The request, if the message is or was an ask.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) ask: Option<RequestId>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Receiver {
    pub(crate) kind: SmolStr,
    pub(crate) id: ChildId,
}

/// The messages of one child, or of many, that are in trouble.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    /// When the oldest unsent message was sent whose delivery has failed.
    pub(crate) unsent_since_ms: Option<u64>,
    pub(crate) parked: u64,
    pub(crate) parked_since_ms: Option<u64>,
}

impl Backlog {
    pub(crate) fn plus(self, other: Self) -> Self {
        let earlier = |one: Option<u64>, other| one.into_iter().chain(other).min();
        Self {
            unsent_since_ms: earlier(self.unsent_since_ms, other.unsent_since_ms),
            parked: self.parked.saturating_add(other.parked),
            parked_since_ms: earlier(self.parked_since_ms, other.parked_since_ms),
        }
    }
}

impl Sent {
    pub(super) fn new(to: Receiver, message: Bytes) -> Self {
        Self {
            to,
            message,
            since_ms: 0,
            until_ms: 0,
            retry: Schedule::default(),
            error: None,
            has_failed: false,
            is_reported: false,
            ask: None,
        }
    }

    pub(crate) fn size(&self) -> usize {
        let error = self.error.as_ref().map_or(0, String::len);
        ENTRY + self.to.kind.len() + self.to.id.as_str().len() + self.message.len() + error
    }
}

impl Outbox {
    pub(super) fn push(&mut self, to: Receiver, message: Bytes, random: impl FnOnce() -> u128) {
        if self.next == 0 {
            self.sender = random();
        }
        self.messages.insert(self.next, Sent::new(to, message));
        self.next = self.next.saturating_add(1);
    }

    /// Removes a message from the head.
    pub(super) fn remove(&mut self, number: u64) {
        self.messages.remove(&number);
        self.parked.remove(&number);
    }

    pub(crate) fn park(&mut self, number: u64, error: String, has_failed: bool) {
        let Some(sent) = self.messages.remove(&number) else { return };
        let earlier = self.backlog().parked_since_ms;
        self.parked_since_ms = earlier.map_or(sent.since_ms, |since_ms| since_ms.min(sent.since_ms));

        let error = Some(error).filter(|error| !error.is_empty());
        // Rule 92: the asker gets its result, and a report would make it undo the ask a second time.
        let is_reported = sent.ask.is_some();
        self.parked
            .insert(number, Sent { retry: Schedule::default(), error, has_failed, is_reported, ..sent });
    }

    /// An empty B-tree keeps its last node, which would double the memory of a small child.
    pub(crate) fn shrink(&mut self) {
        [&mut self.messages, &mut self.parked]
            .into_iter()
            .filter(|it| it.is_empty())
            .for_each(BTreeMap::clear);
    }

    /// The oldest message for each receiver.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = (u64, &Sent)> {
        let mut seen = BTreeSet::new();
        self.messages
            .iter()
            .filter(move |(_, sent)| seen.insert(&sent.to))
            .map(|(number, sent)| (*number, sent))
    }

    /// The parked message whose report to the sender's code comes first, with its time. A first report has the time 0,
    /// so that an alarm which is always overdue cannot starve it.
    pub(crate) fn next_report(&self, wall_ms: u64) -> Option<(u64, u64)> {
        let unreported = self.parked.iter().filter(|(_, sent)| !sent.is_reported);
        let at_ms = |retry: Schedule| {
            if retry.wait_ms(wall_ms) == 0 {
                retry.at_ms.min(wall_ms)
            } else {
                retry.at_ms
            }
        };
        unreported.map(|(number, sent)| (at_ms(sent.retry), *number)).min()
    }

    /// Sets `resend` before a write. Each receiver has a retry time of its own, which later messages never change.
    pub(crate) fn schedule(&mut self, wall_ms: u64) {
        if self.due_ms().is_some() {
            let waits = self.firsts().map(|(_, sent)| sent.retry.resend_ms(wall_ms));
            let at_ms = wall_ms.saturating_add(waits.fold(millis(REMIND_EVERY), u64::min));
            self.resend.at_ms = self
                .next_report(wall_ms)
                .map_or(at_ms, |(report_ms, _)| report_ms.clamp(wall_ms, at_ms));
        }
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        (!self.messages.is_empty() || self.parked_len() > 0).then_some(self.resend.at_ms)
    }

    pub(crate) fn parked_len(&self) -> u64 {
        self.parked_rows.saturating_add(self.parked.len() as u64)
    }

    pub(crate) fn backlog(&self) -> Backlog {
        let failed = self.messages.values().find(|sent| sent.retry.attempts > 0);
        let parked = self.parked_len();
        let parked_since_ms = (parked > 0).then_some(self.parked_since_ms);
        Backlog { unsent_since_ms: failed.map(|sent| sent.since_ms), parked, parked_since_ms }
    }

    pub(crate) fn size(&self) -> usize {
        self.messages.values().chain(self.parked.values()).map(Sent::size).sum()
    }
}
