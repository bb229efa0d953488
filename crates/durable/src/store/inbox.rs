//! The inbox: the messages that applications have sent in their own transactions, until their children take them.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use litemap::LiteMap;
use process_hub_typed::__private::layer::Symptom;
use serde::{Deserialize, Serialize};

use super::{Key, StoreError};

pub(super) type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// The inbox of a store: see [`RowStore::inbox`](super::RowStore::inbox). Only the stores of this crate implement it,
/// and its methods may change in any release. Messages sort by kind, id and number, and texts by their bytes.
pub trait InboxStore: Send + Sync {
    /// The first unparked message of each child after the given kind and id, for up to `limit` children of each kind.
    #[doc(hidden)]
    fn firsts<'a>(&'a self, hub: &'a str, after: &'a [(String, String)], limit: usize) -> Answer<'a, Vec<First>>;

    /// Ends the messages of each child, or the list, at `limit`, or before they exceed `bytes`. The first may.
    #[doc(hidden)]
    fn messages<'a>(&'a self, hub: &'a str, read: &'a InboxRead) -> Answer<'a, Vec<InboxMessage>>;

    /// Sorted by kind.
    #[doc(hidden)]
    fn backlog<'a>(&'a self, hub: &'a str) -> Answer<'a, Vec<InboxBacklog>>;

    /// Returns how many messages have changed.
    #[doc(hidden)]
    fn change_inbox<'a>(&'a self, hub: &'a str, change: &'a InboxChange) -> Answer<'a, usize>;

    /// Compares the schema with that of this release, and changes nothing.
    #[doc(hidden)]
    fn inspect<'a>(&'a self, _hub: &'a str) -> Answer<'a, Inspection> {
        Box::pin(async { Ok(Inspection::default()) })
    }

    /// Ends if the store suspects new messages since this call.
    #[doc(hidden)]
    fn hinted(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

/// The state of the inbox's schema.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The first flaw.
    pub(crate) flaw: Option<&'static str>,
    /// The statements that mend all flaws, in one line.
    pub(crate) sql: String,
    /// The roles that can send, perhaps by accident.
    pub(crate) senders: Option<Symptom>,
}

/// A message in the inbox. It has not taken effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InboxMessage {
    /// Identifies the message within its hub. A later message has a higher number.
    pub number: u64,
    /// The receiver's kind.
    pub kind: String,
    /// The receiver.
    pub id: String,
    /// The key that the sender has given.
    pub key: Option<String>,
    /// The text of the message's JSON.
    pub message: String,
    /// When it was sent, in milliseconds since 1970.
    pub sent_ms: u64,
    /// How often it has failed.
    pub attempts: u32,
    /// When its next attempt is due, in milliseconds since 1970, or 0.
    pub retry_ms: u64,
    /// Whether it gets no further attempt until an operator retries it.
    pub parked: bool,
    /// Its last failure.
    pub error: Option<String>,
}

/// The messages in the inbox for one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InboxBacklog {
    /// The kind, which no node may have.
    pub kind: String,
    /// How many messages are not parked.
    pub waiting: u64,
    /// How many messages are parked.
    pub parked: u64,
    /// When the oldest waiting message was sent, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
}

/// The size and the retry time of a child's first unparked message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "only the unstable module `simulation` exports it")]
pub struct First {
    pub kind: String,
    pub id: String,
    pub number: u64,
    pub bytes: usize,
    pub retry_ms: u64,
}

#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "only the unstable module `simulation` exports it")]
pub enum InboxRead {
    /// The first unparked messages of each of these children, which are given by kind and id.
    Next { children: Vec<(String, String)>, limit: usize, bytes: usize },
    /// The messages above a number, in the order of their numbers. Their ids begin with `prefix`.
    List { after: u64, kind: Option<String>, prefix: String, only_parked: bool, limit: usize, bytes: usize },
}

#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "only the unstable module `simulation` exports it")]
pub enum InboxChange {
    /// Creates or mends the inbox, and lets applications send to the hub. Until then the list and the backlog are empty.
    Open,
    /// Adds or replaces messages. Later messages get higher numbers than these.
    Put(Vec<InboxMessage>),
    Fail {
        number: u64,
        attempts: u32,
        retry_ms: u64,
        parked: bool,
        error: String,
    },
    /// Makes these messages wait like new ones, if they have failed.
    Retry(Vec<u64>),
    Drop(Vec<u64>),
}

impl Key {
    /// The hub and the kind.
    pub(crate) fn names(&self) -> (&str, &str) {
        self.space.rsplit_once('/').unwrap_or_default()
    }
}

/// Takes the first message, and further ones within the limits.
pub(super) fn fill(all: impl Iterator<Item = InboxMessage>, limit: usize, bytes: usize) -> Vec<InboxMessage> {
    let mut size = 0;
    let fits = |it: &InboxMessage| {
        size += it.message.len();
        size <= bytes || size == it.message.len()
    };
    all.take(limit).take_while(fits).collect()
}

/// The inbox of a store in memory, by hub and number.
#[derive(Clone, Debug, Default)]
pub struct InboxTable(pub BTreeMap<(String, u64), InboxMessage>);

#[allow(missing_docs, reason = "each method answers one request of a store")]
impl InboxTable {
    pub fn of<'a>(&'a self, hub: &'a str) -> impl Iterator<Item = &'a InboxMessage> {
        self.0
            .iter()
            .filter(move |((own, _), _)| own == hub)
            .map(|(_, message)| message)
    }

    pub fn of_child<'a>(&'a self, child: &'a Key) -> impl Iterator<Item = &'a InboxMessage> {
        let (hub, kind) = child.names();
        self.of(hub).filter(move |it| it.kind == kind && it.id == child.id.as_str())
    }

    pub fn firsts(&self, hub: &str, after: &[(String, String)], limit: usize) -> Vec<First> {
        let mut firsts = Vec::new();
        for (kind, after) in after {
            let mut children = BTreeMap::new();
            for it in self.of(hub).filter(|it| !it.parked && it.kind == *kind && it.id > *after) {
                let InboxMessage { kind, id, number, message, retry_ms, .. } = it.clone();
                children
                    .entry(&it.id)
                    .or_insert(First { kind, id, number, bytes: message.len(), retry_ms });
            }
            firsts.extend(children.into_values().take(limit));
        }

        firsts
    }

    pub fn messages(&self, hub: &str, read: &InboxRead) -> Vec<InboxMessage> {
        match read {
            InboxRead::Next { children, limit, bytes } => {
                let next = |(kind, id): &(String, String)| {
                    let own = self.of(hub).filter(|it| !it.parked && it.kind == *kind && it.id == *id);
                    fill(own.cloned(), *limit, *bytes)
                };
                children.iter().flat_map(next).collect()
            }
            InboxRead::List { after, kind, prefix, only_parked, limit, bytes } => {
                let later = self.of(hub).filter(|it| it.number > *after && (it.parked || !only_parked));
                let later = later.filter(|it| it.id.starts_with(prefix.as_str()));
                fill(later.filter(|it| kind.as_ref().is_none_or(|kind| it.kind == *kind)).cloned(), *limit, *bytes)
            }
        }
    }

    pub fn backlog(&self, hub: &str) -> Vec<InboxBacklog> {
        let mut kinds = LiteMap::new_vec();
        for it in self.of(hub) {
            let sum = kinds
                .entry(&it.kind)
                .or_insert(InboxBacklog { kind: it.kind.clone(), ..Default::default() });
            sum.waiting += u64::from(!it.parked);
            sum.parked += u64::from(it.parked);
            sum.oldest_ms = sum.oldest_ms.into_iter().chain((!it.parked).then_some(it.sent_ms)).min();
        }

        kinds.into_iter().map(|(_, sum)| sum).collect()
    }

    pub fn change(&mut self, hub: &str, change: &InboxChange) -> usize {
        let at = |number: u64| (hub.to_owned(), number);
        match change {
            InboxChange::Open => 0,
            InboxChange::Put(messages) => {
                self.0.extend(messages.iter().map(|it| (at(it.number), it.clone())));
                messages.len()
            }
            &InboxChange::Fail { number, attempts, retry_ms, parked, ref error } => {
                let Some(it) = self.0.get_mut(&at(number)) else { return 0 };
                it.attempts = attempts;
                it.retry_ms = retry_ms;
                it.parked = parked;
                it.error = Some(error.clone());
                1
            }
            InboxChange::Retry(numbers) => {
                let mut retry = |number: u64| {
                    let it = self.0.get_mut(&at(number))?;
                    it.attempts = 0;
                    it.retry_ms = 0;
                    it.parked = false;
                    it.error.take()
                };

                numbers.iter().filter_map(|number| retry(*number)).count()
            }
            InboxChange::Drop(numbers) => numbers.iter().filter_map(|number| self.0.remove(&at(*number))).count(),
        }
    }

    /// Rule 102: removes these messages, unless one of them is gone or parked.
    pub(super) fn take(&mut self, hub: &str, numbers: &[u64]) -> bool {
        let waits = |number: &u64| self.0.get(&(hub.to_owned(), *number)).is_some_and(|it| !it.parked);
        numbers.iter().all(waits) && self.change(hub, &InboxChange::Drop(numbers.to_vec())) == numbers.len()
    }
}
