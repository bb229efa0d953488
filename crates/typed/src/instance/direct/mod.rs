//! The direct path: from a handle to the mailbox of a child on the same node, without the driver and without encoding.
//!
//! The core still decides which instance serves. The driver opens a route (a direct link to a mailbox) after the core
//! has delivered a message to an active instance. It closes the route before that instance is frozen for a handover,
//! stopped or given another role. A caller holds the route's lock while it pushes a message, so no message arrives once
//! [`Routes::close`] has returned. Without a route, a message goes through the driver.
//!
//! Messages from other nodes use the same routes, and [`remote`] has the routes to other nodes.

pub(crate) mod message;
pub(crate) mod owed;
pub(crate) mod remote;
#[cfg(test)]
mod tests;
pub(crate) mod watchdog;

use std::any::TypeId;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, PoisonError, RwLock};

use hashbrown::HashTable;
use process_hub_core::Time;
use process_hub_core::id::ChildId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::child::Child;
use crate::instance::direct::owed::OwedCasts;
use crate::instance::mailbox::Mailbox;

const SHARDS: usize = 256;

/// The open routes from callers straight to the local mailboxes of one hub. Only the driver changes them.
pub(crate) struct Routes {
    seed: u64,
    shards: Box<[Shard]>,
    /// The time until which the routes may be used. That is when this node's lease expires, or when the node may
    /// have stalled. Callers check it themselves, because a busy driver may close the routes too late.
    usable_until: AtomicU64,
}

/// One shard of the routes. Aligned to a cache line, so that callers on different shards do not contend.
#[derive(Default)]
#[repr(align(64))]
struct Shard {
    routes: RwLock<HashTable<Route>>,
    /// Each [`Ticket`] of this shard holds a clone, so the reference count shows whether any exists.
    tickets: Arc<()>,
}

struct Route {
    id: ChildId,
    child: TypeId,
    /// The position of the child's kind among those of the hub.
    kind: u32,
    sequence: u64,
    mailbox: Arc<Mailbox>,
}

/// Accompanies a message that goes through the driver. The ticket keeps later messages off the direct path, where they
/// could overtake this one.
#[derive(Debug)]
pub(crate) struct Ticket {
    _ref_count: Arc<()>,
}

/// A message that found no usable route, and so must be sent encoded.
#[derive(Debug)]
pub(crate) struct Unrouted<M> {
    pub(crate) message: M,
    pub(crate) ticket: Ticket,
}

impl Routes {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            shards: (0..SHARDS).map(|_| Shard::default()).collect(),
            usable_until: AtomicU64::new(0),
        }
    }

    /// Allows callers to use the routes until `until`.
    pub(crate) fn serve_until(&self, until: Time) {
        // Every caller reads this cache line, so avoid invalidating it with a needless store.
        if self.usable_until.load(Ordering::Relaxed) != until.0 {
            self.usable_until.store(until.0, Ordering::Release);
        }
    }

    /// The time last passed to [`Routes::serve_until`].
    pub(crate) fn usable_until(&self) -> Time {
        Time(self.usable_until.load(Ordering::Acquire))
    }

    /// Opens the route to a child that has none. Returns false while a [`Ticket`] prevents that, or while
    /// casts to the child are `owed`.
    pub(crate) fn open(
        &self,
        id: &ChildId,
        (child, kind): (TypeId, u32),
        sequence: u64,
        mailbox: &Arc<Mailbox>,
        owed: &OwedCasts,
    ) -> bool {
        let (hash, shard) = self.shard(id);
        let mut routes = shard.routes.write().unwrap_or_else(PoisonError::into_inner);
        // In this order, because a sender drops its ticket once its cast is owed.
        if has_tickets(&shard.tickets) || owed.has_casts_to(id) {
            return false;
        }

        let route = Route { id: id.clone(), child, kind, sequence, mailbox: mailbox.clone() };
        routes.insert_unique(hash, route, |route| self.shard(&route.id).0);
        true
    }

    /// Closes the route to a child, and returns the sequence number of the instance that the route led to.
    pub(crate) fn close(&self, id: &ChildId) -> Option<u64> {
        let (hash, shard) = self.shard(id);
        let mut routes = shard.routes.write().unwrap_or_else(PoisonError::into_inner);
        Some(routes.find_entry(hash, |route| route.id == *id).ok()?.remove().0.sequence)
    }

    /// If a route to the child is open and the child is a `C`, calls `push` with the mailbox, the index of the child's
    /// kind and the message. Otherwise returns the message.
    pub(crate) fn send<C: Child, T>(
        &self,
        id: &ChildId,
        now: Time,
        message: C::Message,
        push: impl FnOnce(&Arc<Mailbox>, u32, C::Message) -> T,
    ) -> Result<T, Unrouted<C::Message>> {
        let (hash, shard) = self.shard(id);
        let routes = shard.routes.read().unwrap_or_else(PoisonError::into_inner);
        match routes.find(hash, |route| route.id == *id) {
            Some(route) if route.child == TypeId::of::<C>() && now.0 < self.usable_until.load(Ordering::Acquire) => {
                Ok(push(&route.mailbox, route.kind, message))
            }
            _ => Err(Unrouted { message, ticket: Ticket { _ref_count: shard.tickets.clone() } }),
        }
    }

    /// Puts another node's message into the mailbox of the instance `sequence`, with `push`. `None` if no route to
    /// that instance is open.
    pub(crate) fn deliver<T>(
        &self,
        id: &ChildId,
        sequence: u64,
        now: Time,
        accepts_kind: impl FnOnce(u32) -> bool,
        push: impl FnOnce(&Mailbox) -> T,
    ) -> Option<T> {
        let (hash, shard) = self.shard(id);
        let routes = shard.routes.read().unwrap_or_else(PoisonError::into_inner);
        let route = routes.find(hash, |route| route.id == *id)?;
        let is_usable = route.sequence == sequence && now < self.usable_until() && accepts_kind(route.kind);
        is_usable.then(|| push(&route.mailbox))
    }

    fn shard(&self, id: &ChildId) -> (u64, &Shard) {
        let (hash, shard) = hash_and_shard(id, self.seed);
        (hash, &self.shards[shard])
    }
}

/// Whether a ticket of this counter exists.
fn has_tickets(tickets: &Arc<()>) -> bool {
    let any = Arc::strong_count(tickets) > 1;
    // Pairs with the drop of the last ticket.
    fence(Ordering::Acquire);
    any
}

/// A child's hash, and the index of its shard.
fn hash_and_shard(id: &ChildId, seed: u64) -> (u64, usize) {
    let hash = xxh3_64_with_seed(id.as_str().as_bytes(), seed);
    // The hash table uses the low bits and the top seven, so pick the shard by other bits.
    (hash, (hash >> 32) as usize % SHARDS)
}
