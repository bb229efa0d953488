//! Limits the number of connections, in such a way that a health or readiness probe always gets through.
//!
//! A new connection begins in the *lobby*, which has a limit of its own. There it can get one response (a probe's
//! answer, a file of the live page, or a refusal), and is then closed. Any other request that passes the access checks
//! moves the connection to one of the `MAX_CONNECTIONS` *slots*, where it may stay open. If the lobby is full, a
//! connection that has not asked for a slot is closed to make room for the new connection.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use process_hub_typed::Peer;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::http::error::ApiError;
use crate::server::{page, probe_requests};
use crate::shared::is_loopback;

/// The number of connections whose requests [`Admin::serve`](crate::Admin::serve) handles at a time, apart from probes.
/// Further clients on this machine wait.
pub const MAX_CONNECTIONS: usize = 256;
/// The number of connections that may be open in addition to `MAX_CONNECTIONS`: new ones, probes and waiting ones.
pub const LOBBY: usize = 256;
/// The maximum number of connections from one client network (see `Peer::network`) that are served at a time. Loopback
/// is exempt.
const MAX_PER_NETWORK: usize = 32;
/// How long a new connection has to send its request before it may be closed to make room for another connection.
const EVICTION_GRACE: Duration = Duration::from_millis(250);

/// The connections that do not hold a slot yet. Each holds a temporary lobby slot.
pub(crate) struct Lobby {
    lobby_slots: Arc<Semaphore>,
    /// The connections that have sent no authorized request yet, oldest first. They may be closed to make room for new
    /// connections.
    unauthenticated: Vec<Weak<OpenConnection>>,
    slots: Arc<Slots>,
}

struct Slots {
    free: Arc<Semaphore>,
    /// Limits how many connections may wait for a permit of `free`. Waiting connections keep their lobby slots, so the
    /// limit must leave some of those slots for probes.
    queue: Semaphore,
    remote: Mutex<RemoteClients>,
}

/// An open connection. Dropping it frees its slot or lobby slot.
pub(crate) struct OpenConnection {
    from: SocketAddr,
    opened_at: Instant,
    state: Mutex<SlotState>,
    /// How many more answers may leave the connection open.
    responses_left: AtomicU64,
    /// Each request or stream of the gateway holds a clone.
    #[cfg(feature = "gateway")]
    busy_guards: Arc<()>,
    evicted: Notify,
    slots: Arc<Slots>,
}

enum SlotState {
    Unauthenticated(Option<OwnedSemaphorePermit>),
    Waiting { _lobby_slot: Option<OwnedSemaphorePermit> },
    Admitted { _slot: Box<dyn Send> },
    Evicted,
}

impl Lobby {
    pub(crate) fn new(seats: usize, places: usize) -> Self {
        let remote = Mutex::new(RemoteClients { by_network: HashMap::new(), max_total: places.div_ceil(2) });
        let places = Slots {
            free: Arc::new(Semaphore::new(places)),
            queue: Semaphore::new(seats * 3 / 4),
            remote,
        };

        Self {
            lobby_slots: Arc::new(Semaphore::new(seats)),
            unauthenticated: Vec::new(),
            slots: Arc::new(places),
        }
    }

    /// Gives a new connection a slot in the lobby, closing another connection if the lobby is full. Waits for at most
    /// about [`EVICTION_GRACE`].
    pub(crate) async fn enter(&mut self, from: SocketAddr) -> Arc<OpenConnection> {
        self.unauthenticated
            .retain(|connection| connection.upgrade().is_some_and(|connection| connection.is_unauthenticated()));

        let lobby_slot = loop {
            if self.lobby_slots.available_permits() == 0 {
                self.evict_one();
            }

            // `acquire_owned` cannot fail: the semaphore is never closed.
            if let Ok(lobby_slot) = timeout(EVICTION_GRACE / 10, self.lobby_slots.clone().acquire_owned()).await {
                break lobby_slot.ok();
            }
        };

        let state = Mutex::new(SlotState::Unauthenticated(lobby_slot));
        let places = self.slots.clone();
        let connection = Arc::new(OpenConnection {
            from,
            opened_at: Instant::now(),
            state,
            responses_left: u64::MAX.into(),
            #[cfg(feature = "gateway")]
            busy_guards: Arc::default(),
            evicted: Notify::new(),
            slots: places,
        });

        self.unauthenticated.push(Arc::downgrade(&connection));
        connection
    }

    /// Closes the oldest connection of the network with the most entries in `unauthenticated`. Connections younger than
    /// `EVICTION_GRACE` are skipped, unless their network is remote and has more than `MAX_PER_NETWORK` entries.
    fn evict_one(&self) {
        let strangers = Vec::from_iter(
            self.unauthenticated
                .iter()
                .filter_map(Weak::upgrade)
                .filter(|it| it.is_unauthenticated()),
        );

        let mut crowds = HashMap::<_, usize>::new();
        for connection in &strangers {
            *crowds.entry(Peer::network(connection.from.ip())).or_default() += 1;
        }

        let crowd =
            |connection: &OpenConnection| crowds.get(&Peer::network(connection.from.ip())).copied().unwrap_or(0);
        let is_due = |it: &&Arc<OpenConnection>| {
            it.opened_at.elapsed() >= EVICTION_GRACE || !is_loopback(&it.from) && crowd(it) > MAX_PER_NETWORK
        };
        let most_crowded = strangers
            .iter()
            .filter(is_due)
            .min_by_key(|connection| Reverse(crowd(connection)));
        if let Some(connection) = most_crowded {
            let mut state = locked(&connection.state);
            if matches!(*state, SlotState::Unauthenticated(_)) {
                *state = SlotState::Evicted;
                connection.evicted.notify_one();
            }
        }
    }
}

impl OpenConnection {
    /// Counts an answer, and returns whether the connection may stay open after it.
    pub(crate) fn stays_open(&self) -> bool {
        self.has_slot() && self.responses_left.fetch_sub(1, Ordering::Relaxed) > 0
    }

    /// Lets the connection stay open after this many answers, and no more.
    #[cfg(feature = "gateway")]
    pub(crate) fn set_responses_left(&self, answers: u64) {
        self.responses_left.store(answers, Ordering::Relaxed);
    }

    /// Keeps the connection from counting as idle, until the result is dropped.
    #[cfg(feature = "gateway")]
    pub(crate) fn busy_guard(&self) -> Arc<()> {
        self.busy_guards.clone()
    }

    /// Closes the connection and frees its slot, unless it is [busy](Self::busy_guard). Returns whether it did.
    #[cfg(feature = "gateway")]
    pub(crate) fn evict_if_idle(&self) -> bool {
        let is_idle = Arc::strong_count(&self.busy_guards) == 1;
        if is_idle {
            *locked(&self.state) = SlotState::Evicted;
            self.evicted.notify_one();
        }
        is_idle
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.from
    }

    pub(crate) fn has_slot(&self) -> bool {
        matches!(*locked(&self.state), SlotState::Admitted { .. })
    }

    /// Moves the connection from the lobby to a slot, which it holds until it closes.
    pub(crate) fn hold_slot(&self, slot: impl Send + 'static) {
        *locked(&self.state) = SlotState::Admitted { _slot: Box::new(slot) };
    }

    /// Completes when the connection must close to make room for a new connection.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }

    fn is_unauthenticated(&self) -> bool {
        matches!(*locked(&self.state), SlotState::Unauthenticated(_))
    }

    /// Waits until the connection holds a slot. Returns `None` if too many connections are already waiting, or if the
    /// client's network has too many connections.
    async fn acquire_slot(&self) -> Option<()> {
        let (_queued, network) = {
            let mut state = locked(&self.state);
            let lobby_slot = match &mut *state {
                SlotState::Unauthenticated(lobby_slot) => lobby_slot,
                SlotState::Admitted { .. } => return Some(()),
                SlotState::Waiting { .. } | SlotState::Evicted => return None,
            };
            let admitted = (self.slots.queue.try_acquire().ok()?, locked(&self.slots.remote).admit(&self.from)?);
            *state = SlotState::Waiting { _lobby_slot: lobby_slot.take() };
            admitted
        };

        let slot = self.slots.free.clone().acquire_owned().await.ok();
        self.hold_slot((slot, network));
        Some(())
    }
}

/// Middleware that runs after the access checks and makes a request wait until its connection has a slot. Requests that
/// need no token get no slot, because unauthenticated clients could otherwise take all slots.
pub(crate) async fn acquire_slot(
    Extension(connection): Extension<Arc<OpenConnection>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let is_public = probe_requests::is_probe(&request) || page::is_requested(&request);
    let is_admitted = is_public || connection.acquire_slot().await.is_some();
    if !is_admitted {
        let hint = "open fewer at a time, or ask another node; nothing was done";
        let message = "this node's admin API has too many connections, from this address or in all";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", message, hint));
    }

    Ok(next.run(request).await)
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Counts the connection slots that clients on other machines use.
struct RemoteClients {
    /// One reference count per network. Each connection holds a clone of its network's `Arc`.
    by_network: HashMap<IpAddr, Arc<()>>,
    /// The maximum number of connections of all remote clients together. It leaves room for an operator on this
    /// machine.
    max_total: usize,
}

impl RemoteClients {
    fn admit(&mut self, from: &SocketAddr) -> Option<Arc<()>> {
        if is_loopback(from) {
            return Some(Arc::default());
        }

        self.by_network.retain(|_, here| Arc::strong_count(here) > 1);
        let all: usize = self.by_network.values().map(|here| Arc::strong_count(here) - 1).sum();
        let here = self.by_network.entry(Peer::network(from.ip())).or_default();
        (all < self.max_total && Arc::strong_count(here) <= MAX_PER_NETWORK).then(|| here.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().unwrap(), 1)
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_evicted_at_once_and_blocks_no_probe() {
        let mut lobby = Lobby::new(LOBBY, 1);
        let began = Instant::now();
        let probe = lobby.enter(at("10.0.1.1")).await;
        let mut crowd = Vec::new();
        for n in 0..LOBBY + 20 {
            crowd.push(lobby.enter(at(&format!("10.0.0.{}", n % 4))).await);
        }
        assert!(probe.is_unauthenticated() && began.elapsed().is_zero());
        assert_eq!(crowd.iter().position(|connection| connection.is_unauthenticated()), Some(21));
    }

    #[tokio::test(start_paused = true)]
    async fn only_unauthenticated_connections_are_evicted_after_their_grace() {
        let mut lobby = Lobby::new(2, 0);
        let waiting = lobby.enter(at("::1")).await;
        let candidate = lobby.enter(at("::1")).await;
        let waits = tokio::spawn(async move { waiting.acquire_slot().await });
        let began = Instant::now();
        let last = lobby.enter(at("::1")).await;
        assert!(began.elapsed() >= EVICTION_GRACE && !candidate.is_unauthenticated() && !waits.is_finished());
        assert_eq!(last.acquire_slot().await, None, "the last seat is kept for probes");
    }

    /// Without a limit on all remote clients together, a few addresses could take all connection slots.
    #[test]
    fn remote_clients_leave_room_for_loopback() {
        let mut guests = RemoteClients { by_network: HashMap::new(), max_total: 3 };
        let mut admit = |from: &str| guests.admit(&SocketAddr::new(from.parse().unwrap(), 1));
        let here: Vec<_> = (0..5).filter_map(|host| admit(&format!("10.0.0.{host}"))).collect();
        assert_eq!(here.len(), 3);
        assert!(admit("127.0.0.1").is_some());

        drop(here);
        assert!(admit("10.0.0.9").is_some());
    }

    /// Without a limit per network, one address could take all connection slots.
    #[test]
    fn connections_per_network_are_limited() {
        let mut guests = RemoteClients { by_network: HashMap::new(), max_total: 100 };
        let mut admit = |from: &str| guests.admit(&SocketAddr::new(from.parse().unwrap(), 1));
        let here: Vec<_> = (0..40).filter_map(|host| admit(&format!("2001:db8::{host}"))).collect();
        let local: Vec<_> = (0..40).filter_map(|_| admit("::1")).collect();
        assert_eq!((here.len(), local.len()), (MAX_PER_NETWORK, 40));
        assert!(admit("2001:db8:0:1::").is_some() && admit("10.0.0.1").is_some());

        drop(here);
        assert!(admit("2001:db8::").is_some());
    }
}
