//! Subscriptions to children's events, and streamed replies. Both are built on the datagrams that the core sends
//! between nodes.
//!
//! An event takes this path:
//!
//! | where | module | job |
//! |---|---|---|
//! | the child's node | `publish`, `logs` | numbers the event, and keeps it for a while |
//! | | `outlet` | pushes it to each node that has fetched the child's events |
//! | between two nodes | `session` | carries all their subscriptions, in order and on credit |
//! | each node with subscribers | `intake`, `feeds` | passes it to the child's feed |
//! | | `feed`, `follow` | follows the child, and finds gaps |
//! | | `ring`, `subscription` | decodes it once, and hands it to each subscriber |
//! | | `replay` | fills a subscriber's gaps from the store |
//! | | `inbox` | hands it to a subscribing child |
//! | a move | `handover` | carries a child's recent events, its subscribers, and its place in each subscription |
//!
//! A subscriber that the child knows takes the same path with a log of its own. `presence` and `seats` are the child's
//! side of it, and `connections` the subscriber's.
//!
//! One task, the `pump`, runs both sides for a hub. All decisions lie in state machines without clock or task.

mod connections;
mod feed;
mod feeds;
mod follow;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod handover;
mod inbox;
mod intake;
mod logs;
pub(crate) mod observer;
mod outlet;
mod port;
pub(crate) mod presence;
mod publish;
mod pump;
mod replay;
mod reply;
mod ring;
mod seats;
mod session;
pub(crate) mod subscription;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use process_hub_core::Time;
use process_hub_core::id::{ChildId, NodeId};

use self::feeds::Directory;
pub(crate) use self::handover::CarriedEvents;
pub(crate) use self::inbox::{Inbox, Subscriptions};
use self::observer::Observer;
use self::outlet::Outlet;
use self::port::Ports;
pub(crate) use self::port::receive;
pub use self::presence::Presence;
pub(crate) use self::publish::PublishGuard;
pub use self::publish::Publisher;
use self::pump::{Mail, PumpHandle};
pub use self::replay::{EventId, EventIdError};
pub use self::reply::{ReplyStream, StreamError, Streamed};
pub use self::subscription::{Subscription, Update};
pub use self::wire::{MAX_EVENT, Position, SubscriberId};
use crate::child::resources::Resources;
use crate::shared::Hub;

fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning can be ignored: the only user code that runs under these locks is the `drop` of an event, and the state
    // is consistent by then. A subscribing child's closure has a lock too, but its panic ends the instance.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The streams of one hub on this node. `directory` is locked before any ring.
pub(crate) struct Streams {
    outlet: Mutex<Outlet>,
    directory: Mutex<Directory>,
    pump: Arc<PumpHandle>,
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
            outlet: Mutex::default(),
            directory: Mutex::default(),
            pump: PumpHandle::new(),
            ports: Mutex::default(),
            redirects: Mutex::default(),
            observer,
        }
    }

    /// Reports that `child` may have another instance now, or that the members have changed if `child` is `None`. Call
    /// it after the change has become visible to readers.
    pub(crate) fn registry_changed(&self, child: Option<&ChildId>) {
        if !self.pump.has_started() {
            return;
        }

        if child.is_none() || lock(&self.directory).following(child).next().is_some() {
            self.pump.send(Mail::RegistryChanged(child.cloned()));
        }
    }

    /// How many subscriptions are open on this node, and how many gaps they have had in all.
    #[cfg(feature = "metrics")]
    pub(crate) fn counts(&self) -> (usize, u64) {
        use std::sync::atomic::Ordering::Relaxed;

        (self.pump.readers.load(Relaxed), self.pump.gaps.load(Relaxed))
    }

    /// Ends all subscriptions and streamed replies, because the hub has ended.
    pub(crate) fn close(&self) {
        self.pump.close();
        lock(&self.ports).close();
    }
}

/// Applies `change` to the publishers' side, and lets the pump send the result.
fn with_outlet<T>(hub: &Hub, change: impl FnOnce(&mut Outlet, Time) -> T) -> T {
    let result = change(&mut lock(&hub.0.streams.outlet), hub.runtime().now());
    pump::flush(hub);
    result
}
