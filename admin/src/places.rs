//! Limits the number of connections, in such a way that a health or readiness probe always gets through.
//!
//! There are two pools of connection slots: *seats* in the *lobby*, and *places*. A new connection takes a seat. On a
//! seat it can get one response (a probe's answer, a file of the live page, or a refusal), and is then closed. Any
//! other request that passes the access checks moves the connection to a place, where it may stay open. If the lobby is
//! full, a connection that has not asked for a place is closed to make room for the new connection.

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
use driver::Peer;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::error::ApiError;
use crate::guard::is_loopback;
use crate::{page, probe};

/// The number of connections whose requests [`Admin::serve`](crate::Admin::serve) handles at a time, apart from probes.
/// Further clients on this machine wait.
pub const MAX_CONNECTIONS: usize = 256;
/// The number of connections that may be open in addition to `MAX_CONNECTIONS`: new ones, probes and waiting ones.
pub const LOBBY: usize = 256;
/// The maximum number of connections from one client network (see `Peer::network`) that are served at a time. Loopback
/// is exempt.
const MAX_PER_NETWORK: usize = 32;
/// How long a new connection has to send its request before it may be closed to make room for another connection.
const GRACE: Duration = Duration::from_millis(250);

/// The connections that do not hold a place (one of the `MAX_CONNECTIONS` slots) yet. Each holds a temporary slot,
/// called a seat.
pub(crate) struct Lobby {
    seats: Arc<Semaphore>,
    /// The connections that have sent no authorized request yet, oldest first. They may be closed to make room for new
    /// connections.
    strangers: Vec<Weak<Visitor>>,
    places: Arc<Places>,
}

struct Places {
    free: Arc<Semaphore>,
    /// Limits how many connections may wait for a permit of `free`. Waiting connections keep their lobby slots, so the
    /// limit must leave some of those slots for probes.
    queue: Semaphore,
    remote: Mutex<RemoteClients>,
}

/// An open connection. Dropping it frees its connection slot (a seat in the lobby, or a place).
pub(crate) struct Visitor {
    from: SocketAddr,
    since: Instant,
    standing: Mutex<Standing>,
    /// How many more answers may leave the connection open.
    answers: AtomicU64,
    /// Each request or stream of the gateway holds a clone.
    #[cfg(feature = "gateway")]
    uses: Arc<()>,
    dismissed: Notify,
    places: Arc<Places>,
}

enum Standing {
    Stranger(Option<OwnedSemaphorePermit>),
    Waiting { _seat: Option<OwnedSemaphorePermit> },
    Placed { _place: Box<dyn Send> },
    Dismissed,
}

impl Lobby {
    pub(crate) fn new(seats: usize, places: usize) -> Self {
        let remote = Mutex::new(RemoteClients { from: HashMap::new(), most: places.div_ceil(2) });
        let places = Places { free: Arc::new(Semaphore::new(places)), queue: Semaphore::new(seats * 3 / 4), remote };
        Self { seats: Arc::new(Semaphore::new(seats)), strangers: Vec::new(), places: Arc::new(places) }
    }

    /// Gives a new connection a slot in the lobby, closing another connection if the lobby is full. Waits for at most
    /// about [`GRACE`].
    pub(crate) async fn enter(&mut self, from: SocketAddr) -> Arc<Visitor> {
        self.strangers.retain(|visitor| visitor.upgrade().is_some_and(|visitor| visitor.is_stranger()));
        let seat = loop {
            if self.seats.available_permits() == 0 {
                self.dismiss_one();
            }
            // `acquire_owned` cannot fail: the semaphore is never closed.
            if let Ok(seat) = timeout(GRACE / 10, self.seats.clone().acquire_owned()).await {
                break seat.ok();
            }
        };
        let (standing, places) = (Mutex::new(Standing::Stranger(seat)), self.places.clone());
        let visitor = Arc::new(Visitor {
            from,
            since: Instant::now(),
            standing,
            answers: u64::MAX.into(),
            #[cfg(feature = "gateway")]
            uses: Arc::default(),
            dismissed: Notify::new(),
            places,
        });
        self.strangers.push(Arc::downgrade(&visitor));
        visitor
    }

    /// Closes the oldest connection of the network with the most entries in `strangers`. Connections younger than
    /// `GRACE` are skipped, unless their network is remote and has more than `MAX_PER_NETWORK` entries.
    fn dismiss_one(&self) {
        let strangers = Vec::from_iter(self.strangers.iter().filter_map(Weak::upgrade).filter(|it| it.is_stranger()));
        let mut crowds = HashMap::<_, usize>::new();
        strangers.iter().for_each(|visitor| *crowds.entry(Peer::network(visitor.from.ip())).or_default() += 1);
        let crowd = |visitor: &Visitor| crowds.get(&Peer::network(visitor.from.ip())).copied().unwrap_or(0);
        let is_due =
            |it: &&Arc<Visitor>| it.since.elapsed() >= GRACE || !is_loopback(&it.from) && crowd(it) > MAX_PER_NETWORK;
        if let Some(visitor) = strangers.iter().filter(is_due).min_by_key(|visitor| Reverse(crowd(visitor))) {
            let mut standing = locked(&visitor.standing);
            if matches!(*standing, Standing::Stranger(_)) {
                *standing = Standing::Dismissed;
                visitor.dismissed.notify_one();
            }
        }
    }
}

impl Visitor {
    /// Counts an answer, and returns whether the connection may stay open after it.
    pub(crate) fn stays_open(&self) -> bool {
        self.has_place() && self.answers.fetch_sub(1, Ordering::Relaxed) > 0
    }

    /// Lets the connection stay open after this many answers, and no more.
    #[cfg(feature = "gateway")]
    pub(crate) fn renew(&self, answers: u64) {
        self.answers.store(answers, Ordering::Relaxed);
    }

    /// Keeps the connection from counting as idle, until the result is dropped.
    #[cfg(feature = "gateway")]
    pub(crate) fn occupy(&self) -> Arc<()> {
        self.uses.clone()
    }

    /// Closes the connection and frees its place, unless it is [occupied](Self::occupy). Returns whether it did.
    #[cfg(feature = "gateway")]
    pub(crate) fn dismiss_if_idle(&self) -> bool {
        let is_idle = Arc::strong_count(&self.uses) == 1;
        if is_idle {
            *locked(&self.standing) = Standing::Dismissed;
            self.dismissed.notify_one();
        }
        is_idle
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.from
    }

    pub(crate) fn has_place(&self) -> bool {
        matches!(*locked(&self.standing), Standing::Placed { .. })
    }

    /// Moves the connection from the lobby to a place, which it holds until it closes.
    pub(crate) fn settle(&self, place: impl Send + 'static) {
        *locked(&self.standing) = Standing::Placed { _place: Box::new(place) };
    }

    /// Completes when the connection must close to make room for a new connection.
    pub(crate) async fn dismissed(&self) {
        self.dismissed.notified().await;
    }

    fn is_stranger(&self) -> bool {
        matches!(*locked(&self.standing), Standing::Stranger(_))
    }

    /// Waits until the connection holds a place (one of the `MAX_CONNECTIONS` slots). Returns `None` if too many
    /// connections are already waiting, or if the client's network has too many connections.
    async fn take_place(&self) -> Option<()> {
        let (_queued, network) = {
            let mut standing = locked(&self.standing);
            let seat = match &mut *standing {
                Standing::Stranger(seat) => seat,
                Standing::Placed { .. } => return Some(()),
                Standing::Waiting { .. } | Standing::Dismissed => return None,
            };
            let admitted = (self.places.queue.try_acquire().ok()?, locked(&self.places.remote).admit(&self.from)?);
            *standing = Standing::Waiting { _seat: seat.take() };
            admitted
        };
        let place = self.places.free.clone().acquire_owned().await.ok();
        self.settle((place, network));
        Some(())
    }
}

/// Middleware that runs after the access checks and makes a request wait until its connection has a place (one of the
/// `MAX_CONNECTIONS` slots). Requests that need no token get no place, because unauthenticated clients could otherwise
/// take all places.
pub(crate) async fn take_place(
    Extension(visitor): Extension<Arc<Visitor>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let is_public = probe::is_probe(&request) || page::is_requested(&request);
    if !is_public && visitor.take_place().await.is_none() {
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
    from: HashMap<IpAddr, Arc<()>>,
    /// The maximum number of connections of all remote clients together. It leaves room for an operator on this
    /// machine.
    most: usize,
}

impl RemoteClients {
    fn admit(&mut self, from: &SocketAddr) -> Option<Arc<()>> {
        if is_loopback(from) {
            return Some(Arc::default());
        }
        self.from.retain(|_, here| Arc::strong_count(here) > 1);
        let all: usize = self.from.values().map(|here| Arc::strong_count(here) - 1).sum();
        let here = self.from.entry(Peer::network(from.ip())).or_default();
        (all < self.most && Arc::strong_count(here) <= MAX_PER_NETWORK).then(|| here.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().unwrap(), 1)
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_gives_way_at_once_and_keeps_no_probe_out() {
        let mut lobby = Lobby::new(LOBBY, 1);
        let (began, probe, mut crowd) = (Instant::now(), lobby.enter(at("10.0.1.1")).await, Vec::new());
        for n in 0..LOBBY + 20 {
            crowd.push(lobby.enter(at(&format!("10.0.0.{}", n % 4))).await);
        }
        assert!(probe.is_stranger() && began.elapsed().is_zero());
        assert_eq!(crowd.iter().position(|visitor| visitor.is_stranger()), Some(21));
    }

    #[tokio::test(start_paused = true)]
    async fn only_strangers_give_way_after_their_grace() {
        let mut lobby = Lobby::new(2, 0);
        let (waiting, stranger) = (lobby.enter(at("::1")).await, lobby.enter(at("::1")).await);
        let waits = tokio::spawn(async move { waiting.take_place().await });
        let began = Instant::now();
        let last = lobby.enter(at("::1")).await;
        assert!(began.elapsed() >= GRACE && !stranger.is_stranger() && !waits.is_finished());
        assert_eq!(last.take_place().await, None, "the last seat is kept for probes");
    }

    /// Without a limit on all remote clients together, a few addresses could take all connection slots.
    #[test]
    fn remote_clients_leave_room_for_loopback() {
        let mut guests = RemoteClients { from: HashMap::new(), most: 3 };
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
        let mut guests = RemoteClients { from: HashMap::new(), most: 100 };
        let mut admit = |from: &str| guests.admit(&SocketAddr::new(from.parse().unwrap(), 1));
        let here: Vec<_> = (0..40).filter_map(|host| admit(&format!("2001:db8::{host}"))).collect();
        let local: Vec<_> = (0..40).filter_map(|_| admit("::1")).collect();
        assert_eq!((here.len(), local.len()), (MAX_PER_NETWORK, 40));
        assert!(admit("2001:db8:0:1::").is_some() && admit("10.0.0.1").is_some());
        drop(here);
        assert!(admit("2001:db8::").is_some());
    }
}
