//! The direct path between nodes: from a handle to a link, and from an instance back to the link, without the driver.
//!
//! The core's [`Shortcut`] decides, and `session/shortcuts.rs` is the receiving end. The driver opens a route after the
//! core has sent a call to a child's remote copy, and closes the route when the child's registry entry changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use bytes::Bytes;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use litemap::LiteMap;
use process_hub_core::__private::host::credit::Credit;
use process_hub_core::__private::shortcut::{Outgoing, RemoteCopy, Shortcut};
use process_hub_core::Time;
use process_hub_core::driver::{CallKey, ChildEvent, Input, Packet, Reply, SendOptions};
use process_hub_core::id::{ChildId, HubId, Kind, Member};
use process_hub_core::request::Target;
use tokio::sync::oneshot;

use crate::instance::current::CurrentInstance;
use crate::instance::direct::{SHARDS, Ticket, has_tickets, hash_and_shard};
use crate::links::LinkId;
use crate::links::outbox::{Offered, Outbox};
use crate::runtime::AnyRuntime;
use crate::shared::error::CallError;
use crate::shared::{HubShared, Report};

/// A hub's shortcuts, and its routes to children on other nodes. Only the driver changes them.
pub(crate) struct Remote {
    seed: u64,
    shards: Box<[Shard]>,
    /// Whether a route was ever opened. Until then, a change of the registry needs no lookup.
    has_routes: AtomicBool,
    shortcuts: RwLock<LiteMap<LinkId, Arc<SharedShortcut>>>,
    /// Counts the tickets of [`Remote::hold_replies`].
    reply_tickets: Arc<()>,
    /// Counts the tickets of [`Remote::hold_all_calls`].
    hub_tickets: Arc<()>,
}

#[derive(Default)]
#[repr(align(64))]
struct Shard {
    routes: RwLock<HashTable<Route>>,
    /// Counts the tickets of [`Remote::hold_calls`].
    call_tickets: Arc<()>,
}

struct Route {
    id: ChildId,
    kind: Kind,
    copy: RemoteCopy,
    shortcut: Arc<SharedShortcut>,
    credit: Mutex<Credit>,
}

/// The local caller of a message in a shortcut.
#[derive(Debug)]
pub(crate) struct RemoteCaller {
    pub(crate) answer: oneshot::Sender<Result<Reply, CallError>>,
    /// The instance whose callback waits for room.
    pub(crate) waiter: Option<CurrentInstance>,
}

impl Route {
    fn credit(&self) -> MutexGuard<'_, Credit> {
        self.credit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A shortcut, as the driver, callers, instances and the link's reader share it.
#[derive(Debug)]
pub(crate) struct SharedShortcut {
    pub(crate) link: LinkId,
    pub(crate) peer: Member,
    pub(crate) outbox: Arc<Outbox>,
    /// Whether the last call found no other call open.
    was_only_call: AtomicBool,
    state: Mutex<Shortcut<RemoteCaller>>,
}

impl Remote {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            shards: (0..SHARDS).map(|_| Shard::default()).collect(),
            has_routes: AtomicBool::new(false),
            shortcuts: RwLock::default(),
            reply_tickets: Arc::default(),
            hub_tickets: Arc::default(),
        }
    }

    /// Makes calls to this child go through the driver while the ticket exists, so that they stay behind a message that
    /// is on its way there.
    pub(crate) fn hold_calls(&self, id: &ChildId) -> Ticket {
        Ticket { _ref_count: self.shard(id).1.call_tickets.clone() }
    }

    /// Makes all calls go through the driver while the ticket exists, so that they stay behind the news of a restart.
    pub(crate) fn hold_all_calls(&self) -> Ticket {
        Ticket { _ref_count: self.hub_tickets.clone() }
    }

    /// Makes replies go through the driver while the ticket exists, so that they stay behind an instance's report.
    pub(crate) fn hold_replies(&self) -> Ticket {
        Ticket { _ref_count: self.reply_tickets.clone() }
    }

    pub(crate) fn shortcut(&self, link: LinkId) -> Option<Arc<SharedShortcut>> {
        self.shortcuts
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&link)
            .cloned()
    }

    pub(crate) fn add(&self, shortcut: Arc<SharedShortcut>) {
        self.shortcuts
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(shortcut.link, shortcut);
    }

    /// Forgets a closed shortcut. Its routes lead nowhere until the driver replaces or closes them.
    pub(crate) fn remove(&self, link: LinkId) {
        self.shortcuts.write().unwrap_or_else(PoisonError::into_inner).remove(&link);
    }

    /// Opens or replaces the route to a child.
    pub(crate) fn open_route(&self, id: ChildId, kind: Kind, copy: RemoteCopy, shortcut: Arc<SharedShortcut>) {
        self.has_routes.store(true, Ordering::Relaxed);
        let (hash, shard) = self.shard(&id);
        let mut routes = shard.routes.write().unwrap_or_else(PoisonError::into_inner);
        let entry = routes.entry(hash, |route| route.id == id, |route| self.shard(&route.id).0);
        let credit = match &entry {
            Entry::Occupied(former) if former.get().copy == copy => *former.get().credit(),
            _ => Credit::default(),
        };
        entry.insert(Route { id, kind, copy, shortcut, credit: Mutex::new(credit) });
    }

    pub(crate) fn close_route(&self, id: &ChildId) {
        if !self.has_routes.load(Ordering::Relaxed) {
            return;
        }

        let (hash, shard) = self.shard(id);
        let mut routes = shard.routes.write().unwrap_or_else(PoisonError::into_inner);
        if let Ok(entry) = routes.find_entry(hash, |route| route.id == *id) {
            entry.remove();
        }
    }

    fn with_route<T>(&self, id: &ChildId, act: impl FnOnce(&Route) -> T) -> Option<T> {
        let (hash, shard) = self.shard(id);
        let routes = shard.routes.read().unwrap_or_else(PoisonError::into_inner);
        routes.find(hash, |route| route.id == *id).map(act)
    }

    fn shard(&self, id: &ChildId) -> (u64, &Shard) {
        let (hash, shard) = hash_and_shard(id, self.seed);
        (hash, &self.shards[shard])
    }
}

impl SharedShortcut {
    pub(crate) fn new(hub: HubId, link: LinkId, peer: Member, outbox: Arc<Outbox>) -> Self {
        let state = Mutex::new(Shortcut::new(hub, peer.clone()));
        Self { link, peer, outbox, was_only_call: AtomicBool::new(true), state }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shortcut<RemoteCaller>> {
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the confirmation of a cast.
    pub(crate) fn confirm(&self, now: Time, confirmation: Packet, runtime: &AnyRuntime) {
        // After a refusal, the sender's inquiry asks for the confirmation again.
        let offered = self.outbox.offer(now, confirmation);
        self.flush(runtime, offered == Offered::Due);
    }

    /// Wakes the link's writer: at once, or when the other ready tasks have queued their messages too. The present task
    /// never writes by itself, because it may belong to another runtime than the link.
    fn flush(&self, runtime: &AnyRuntime, at_once: bool) {
        if at_once {
            self.outbox.flush()
        } else {
            runtime.wake_together(self.outbox.clone().into())
        }
    }
}

impl HubShared {
    /// Takes the credit for a cast of this size to a remote child of this kind, if there is any.
    pub(crate) fn spend_credit(&self, id: &ChildId, kind: &Kind, bytes: usize) -> bool {
        let spend = |route: &Route| {
            let now = self.node.runtime.now();
            let is_usable = route.kind == *kind && now < self.routes.usable_until();
            is_usable && route.credit().spend(now, bytes) && !route.shortcut.lock().is_closed()
        };
        self.remote.with_route(id, spend).unwrap_or(false)
    }

    /// Records that a cast has left this much room in a remote child's mailbox.
    pub(crate) fn renew_credit(&self, now: Time, id: &ChildId, room: u32) {
        // The room does not account for casts that are still on their way.
        if !self.owed.has_casts_to(id) {
            self.remote.with_route(id, |route| route.credit().renew(now, room));
        }
    }

    /// Sends a message through a shortcut, and returns the receiver of its reply. `None` if the message needs the driver,
    /// or if the child is not of the expected kind.
    pub(crate) fn call_remote(
        &self,
        to: &Target,
        payload: &Bytes,
        options: &SendOptions,
    ) -> Option<oneshot::Receiver<Result<Reply, CallError>>> {
        let (hash, shard) = self.remote.shard(to.id());
        let routes = shard.routes.read().unwrap_or_else(PoisonError::into_inner);
        let Route { kind, copy, shortcut, .. } = routes.find(hash, |route| route.id == *to.id())?;
        let now = self.node.runtime.now();
        let is_other_kind = options.kind.as_ref().is_some_and(|expected| expected != kind);
        let is_held = has_tickets(&shard.call_tickets) || has_tickets(&self.remote.hub_tickets);
        if is_other_kind || is_held || now >= self.routes.usable_until() {
            return None;
        }

        let call = Outgoing { to, payload, options };
        let (answer, reply) = oneshot::channel();
        let caller = RemoteCaller { answer, waiter: CurrentInstance::get().filter(|_| options.waits_for_room) };
        let mut state = shortcut.lock();
        let mut offered = Offered::Refused;
        let sent = state.call(now, *copy, call, caller, |packet| {
            offered = shortcut.outbox.offer(now, packet);
            offered != Offered::Refused
        });
        sent.ok()?;

        // The first call of a burst finds no other call open either, but the call before it did.
        let is_alone = state.sent() == 1;
        let was_alone = shortcut.was_only_call.swap(is_alone, Ordering::Relaxed);

        drop(state);
        self.ask_for_recall();
        shortcut.flush(&self.node.runtime, (is_alone && was_alone) || offered == Offered::Due);
        Some(reply)
    }

    /// Sends a reply through the shortcut that has delivered its call. Returns false if the reply needs the driver.
    pub(crate) fn reply_remote(&self, shortcut: &SharedShortcut, sequence: u64, call: &CallKey, reply: &Bytes) -> bool {
        if self.has_unapplied_endings() || has_tickets(&self.remote.reply_tickets) {
            return false;
        }

        let now = self.node.runtime.now();
        let mut state = shortcut.lock();
        let mut offered = Offered::Refused;
        let is_sent = state.reply(now, sequence, call.number, reply, |packet| {
            offered = shortcut.outbox.offer(now, packet);
            offered != Offered::Refused
        });
        let is_last = state.delivered() == 0;
        drop(state);

        if !is_sent {
            return false;
        }

        if let Some(witness) = &self.node.witness {
            let event = ChildEvent::Replied { call: call.clone(), reply: Ok(reply.clone()) };
            witness.input(&Input::Child { hub: self.config.id.clone(), sequence, event });
        }
        shortcut.flush(&self.node.runtime, is_last || offered == Offered::Due);
        true
    }

    /// Makes the driver recall all shortcuts' calls within [`PERIOD`](process_hub_core::__private::shortcut::PERIOD). Call it after
    /// a shortcut has taken a message: the shortcut's lock then orders this check behind any recall that missed it.
    pub(crate) fn ask_for_recall(&self) {
        let is_asked = &self.node.is_recall_asked;
        // Every caller reads this cache line, so avoid invalidating it with a needless store.
        if !is_asked.load(Ordering::Relaxed) && !is_asked.swap(true, Ordering::Relaxed) {
            self.report(0, Report::ShortcutUsed);
        }
    }
}
