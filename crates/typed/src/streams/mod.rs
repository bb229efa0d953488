//! Subscriptions to children's events, and streamed replies. Both are built on the datagrams that the core sends
//! between nodes.
//!
//! An event takes this path:
//!
//! | where | module | job |
//! |---|---|---|
//! | the child's node | `publish`, `logs` | numbers the event, and keeps it for a while |
//! | each node with subscribers | `feed`, `follow` | fetches it once, and finds gaps |
//! | | `ring`, `subscription` | decodes it once, and hands it to each subscriber |
//! | | `replay` | fills a subscriber's gaps from the store |
//! | | `inbox` | hands it to a subscribing child |
//! | a move | `handover` | carries a child's recent events, and its place in each subscription |
//!
//! `logs`, `follow` and `replay` are state machines without clock or task.

mod feed;
mod follow;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod handover;
mod inbox;
mod logs;
pub(crate) mod observer;
mod port;
mod publish;
mod replay;
mod reply;
mod ring;
pub(crate) mod subscription;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use process_hub_core::Time;
use process_hub_core::id::{ChildId, NodeId};

pub(crate) use self::handover::CarriedEvents;
pub(crate) use self::inbox::Subscriptions;
use self::logs::{Answers, Logs, RETENTION};
use self::observer::Observer;
pub(crate) use self::port::receive;
use self::port::{Mail, Ports};
pub(crate) use self::publish::PublishGuard;
pub use self::publish::Publisher;
pub use self::replay::{EventId, EventIdError};
pub use self::reply::{ReplyStream, StreamError, Streamed};
pub use self::subscription::{Subscription, Update};
use self::wire::{Body, LOGS_PORT};
pub use self::wire::{MAX_EVENT, Position};
use crate::child::resources::Resources;
use crate::shared::Hub;

fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning can be ignored: the only user code that runs under these locks is the `drop` of an event, and the state
    // is consistent by then. A subscribing child's closure has a lock too, but its panic ends the instance.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The streams of one hub on this node. `feeds` is locked before `ports`.
pub(crate) struct Streams {
    /// The logs of recent events, and whether the task that removes old events from them is running.
    logs: Mutex<(Logs, bool)>,
    feeds: Mutex<BTreeMap<feed::Key, feed::FeedEntry>>,
    ports: Mutex<Ports>,
    /// The nodes that publish the events of stored children in place of the child that hosts them.
    redirects: Mutex<BTreeMap<ChildId, NodeId>>,
    observer: Option<Arc<dyn Observer>>,
}

impl Streams {
    pub(crate) fn new(resources: &Resources) -> Self {
        let observer = resources
            .get::<Arc<dyn Observer>>("")
            .ok()
            .map(|observer| Arc::clone(&*observer));
        Self {
            logs: Mutex::default(),
            feeds: Mutex::default(),
            ports: Mutex::default(),
            redirects: Mutex::default(),
            observer,
        }
    }

    /// Wakes the feeds that follow `child`, or all feeds if `child` is `None`. Call it after the registry change has
    /// become visible to readers.
    pub(crate) fn registry_changed(&self, child: Option<&ChildId>) {
        let feeds = lock(&self.feeds);
        if feeds.is_empty() {
            return;
        }

        let from = child.map_or_else(|| feeds.range(..), |child| feeds.range((child.clone(), None, 0)..));
        for (_, feed) in from.take_while(|((id, ..), _)| child.is_none_or(|child| child == id)) {
            lock(&self.ports).deliver(feed.port, Mail::RegistryChanged);
        }
    }

    /// Ends all subscriptions and streamed replies, because the hub has ended.
    pub(crate) fn close(&self) {
        lock(&self.ports).close();
    }
}

/// Applies `change` to the event logs, then answers the waiting fetches that the change has satisfied.
fn with_logs<T>(hub: &Hub, change: impl FnOnce(&mut Logs, Time, &mut Answers) -> T) -> T {
    let mut answers = Answers::new();
    let mut logs = lock(&hub.0.streams.logs);
    let result = change(&mut logs.0, hub.runtime().now(), &mut answers);
    let is_swept = std::mem::replace(&mut logs.1, true);
    drop(logs);

    if !is_swept && hub.is_alive() {
        hub.runtime().spawn(Box::pin(sweep(hub.clone())));
    }
    for (to, batch) in answers {
        port::send(hub, LOGS_PORT, &to, Body::Batch(batch));
    }

    result
}

/// Drops old events until the logs are empty.
async fn sweep(hub: Hub) {
    while hub.is_alive() {
        hub.runtime().sleep_until(hub.runtime().now() + RETENTION / 4).await;
        let (logs, is_swept) = &mut *lock(&hub.0.streams.logs);
        logs.sweep(hub.runtime().now());

        if logs.is_empty() {
            *is_swept = false;
            return;
        }
    }
}
