//! Load balancers, sidecars and half-working links, as a layer over the transport. Without
//! [`Simulation::proxies`](crate::Simulation::proxies) the layer changes nothing.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use process_hub_typed::core::id::Addr;
use process_hub_typed::{Channel, ConnectError, Connection, Listener, NodeOptions, Peer, Transport};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::log::Event;
use crate::machine::PORT;
use crate::platform::{ip, name};
use crate::process::Process;
use crate::world::{World, lock, rng_stream};

/// The address of the balancer, and the source of all connections that nodes accept.
const PROXY_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
const BALANCER: &str = "10.0.1.1:7400";
/// How long the balancer avoids a node that has refused a connection.
const AVOID_DURATION: Duration = Duration::from_secs(1);
/// The share of connections that a stray request precedes.
const STRAY_REQUEST_RATE: f64 = 0.2;
/// The longest time for which a restarted node has half-working links, in milliseconds.
const MAX_TRUNCATION_MS: u64 = 15_000;

/// The proxies of a run, if it has any.
#[derive(Default)]
struct InstalledProxies(OnceLock<Mutex<Proxies>>);

struct Proxies {
    rng: ChaCha8Rng,
    has_balancer: bool,
    has_sidecars: bool,
    /// The balancer's last machine. `None` if it picks at random.
    last_picked: Option<usize>,
    /// For each machine, the time until which the balancer avoids it.
    avoided_until: Vec<Duration>,
    has_booted: Vec<bool>,
}

/// Draws the proxies of a run: a balancer, sidecars or both.
pub(crate) fn install(world: &World) {
    let mut rng = rng_stream(world.seed, "proxies");
    let has_balancer = rng.random_bool(0.7);
    let has_sidecars = !has_balancer || rng.random_bool(0.5);
    let turn = rng.random_bool(0.5).then_some(0);
    let avoided = vec![Duration::ZERO; world.cluster_size];
    let has_booted = vec![false; world.cluster_size];
    let proxies = Proxies {
        rng,
        has_balancer,
        has_sidecars,
        last_picked: turn,
        avoided_until: avoided,
        has_booted,
    };
    let _ = world.shared::<InstalledProxies>().0.set(Mutex::new(proxies));

    // Half-working links are no planned act.
    *lock(&world.max_durable_wait) = None;
}

impl Proxies {
    /// The machine that gets the balancer's next connection.
    fn pick_machine(&mut self, now: Duration) -> Option<usize> {
        let pool: Vec<usize> = (0..self.avoided_until.len())
            .filter(|machine| self.avoided_until[*machine] <= now)
            .collect();
        let first = *pool.first()?;
        let Some(last) = &mut self.last_picked else { return Some(pool[self.rng.random_range(0..pool.len())]) };
        *last = pool.iter().copied().find(|machine| *machine > *last).unwrap_or(first);
        Some(*last)
    }

    /// Draws the fault of a machine's links after a boot. The first boot has none.
    fn draw_boot_fault(&mut self, machine: usize, now: Duration) -> Option<TruncationFault> {
        let is_restart = std::mem::replace(&mut self.has_booted[machine], true);
        (is_restart && self.rng.random_bool(0.5)).then(|| TruncationFault {
            until: now + Duration::from_millis(self.rng.random_range(0..MAX_TRUNCATION_MS)),
            // The end may fall into the handshake, the hello or the registry.
            bytes: self.rng.random_range(1..1_000),
            closes: self.rng.random_bool(0.5),
        })
    }
}

/// A fault of the connections that a process opens or accepts before `until`: each delivers only its first `bytes`, and
/// then closes or falls silent.
#[derive(Clone, Copy)]
struct TruncationFault {
    until: Duration,
    bytes: usize,
    closes: bool,
}

pub(crate) struct ProxiedTransport<T> {
    inner: T,
    world: Arc<World>,
    installed: Arc<InstalledProxies>,
    fault: Option<TruncationFault>,
}

impl<T: Transport> ProxiedTransport<T> {
    /// Behind a balancer, this replaces the addresses to join in `options`.
    pub(crate) fn new(inner: T, process: &Process, options: &mut NodeOptions) -> Self {
        let world = process.world.clone();
        let machine = process.machine;
        let mut this = Self { inner, installed: world.shared(), world, fault: None };
        if this.with_proxies(|proxies| proxies.has_balancer) == Some(true) {
            options.join = vec![Addr::new(BALANCER)];
        }

        let now = this.world.now();
        this.fault = this.with_proxies(|proxies| proxies.draw_boot_fault(machine, now)).flatten();
        if let Some(TruncationFault { until, bytes, closes }) = this.fault {
            let node = name(machine);
            let end = if closes { "closes" } else { "stalls" };
            let seconds = (until - now).as_secs_f64();
            let text = format!("For {seconds:.2} s, each new connection of {node} {end} after {bytes} bytes.");
            this.world.log(machine, Event::Fault(text));
        }

        this
    }

    fn with_proxies<U>(&self, act: impl FnOnce(&mut Proxies) -> U) -> Option<U> {
        self.installed.0.get().map(|proxies| act(&mut lock(proxies)))
    }

    fn wrap(&self, Connection { stream, peer, channel }: Connection<T::Stream>) -> Connection<Stream<T::Stream>> {
        let fault = self.fault.filter(|fault| self.world.now() < fault.until);
        Connection { stream: Stream { inner: Some(stream), fault }, peer, channel }
    }

    /// Connects to a node, sometimes after a health check in the wrong protocol.
    async fn forward(&self, addr: &Addr) -> Result<Connection<Stream<T::Stream>>, ConnectError> {
        let sends_stray = self.with_proxies(|proxies| proxies.rng.random_bool(STRAY_REQUEST_RATE)) == Some(true);
        if sends_stray {
            let mut stray = self.inner.connect(addr).await?.stream;
            // The node may close the connection at any point.
            let _ = stray.write_all(b"GET /health HTTP/1.0\r\n\r\n").await;
            let _ = stray.flush().await;
        }

        let connection = self.inner.connect(addr).await?;
        Ok(self.wrap(connection))
    }
}

/// A connection that a proxy has accepted and closed, because no node is behind it.
fn closed_connection<S>(addr: &Addr) -> Connection<Stream<S>> {
    let peer = Peer { addr: addr.clone(), ip: Some(PROXY_IP) };
    Connection { stream: Stream { inner: None, fault: None }, peer, channel: Channel::default() }
}

impl<T: Transport> Transport for ProxiedTransport<T> {
    type Stream = Stream<T::Stream>;
    type Incoming = T::Incoming;
    type Listener = ProxiedListener<T::Listener>;

    async fn listen(&self, addr: &Addr) -> io::Result<Self::Listener> {
        let inner = self.inner.listen(addr).await?;
        Ok(ProxiedListener { inner, source: self.installed.0.get().map(|_| PROXY_IP) })
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        if addr.as_str() != BALANCER {
            let has_sidecar = self.with_proxies(|proxies| proxies.has_sidecars) == Some(true);
            return self
                .forward(addr)
                .await
                .or_else(|error| if has_sidecar { Ok(closed_connection(addr)) } else { Err(error) });
        }

        let Some(machine) = self.with_proxies(|proxies| proxies.pick_machine(self.world.now())).flatten() else {
            return Ok(closed_connection(addr));
        };
        let backend = Addr::new(format!("{}:{PORT}", ip(machine)));
        Ok(self.forward(&backend).await.unwrap_or_else(|_| {
            self.with_proxies(|proxies| proxies.avoided_until[machine] = self.world.now() + AVOID_DURATION);
            closed_connection(addr)
        }))
    }

    async fn establish(&self, incoming: T::Incoming) -> io::Result<Connection<Self::Stream>> {
        let connection = self.inner.establish(incoming).await?;
        Ok(self.wrap(connection))
    }
}

/// A listener whose connections all come from `source`, if that is set.
pub(crate) struct ProxiedListener<L> {
    inner: L,
    source: Option<IpAddr>,
}

impl<L: Listener> Listener for ProxiedListener<L> {
    type Incoming = L::Incoming;

    async fn accept(&mut self) -> io::Result<(L::Incoming, Peer)> {
        let (incoming, Peer { addr, ip }) = self.inner.accept().await?;
        Ok((incoming, Peer { addr, ip: self.source.or(ip) }))
    }

    fn local_addr(&self) -> Addr {
        self.inner.local_addr()
    }
}

pub(crate) struct Stream<S> {
    /// `None` if the proxy has closed the connection. Writes then succeed, as the first one does on TCP.
    inner: Option<S>,
    /// Its `bytes` count down.
    fault: Option<TruncationFault>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { inner: Some(inner), fault } = self.get_mut() else { return Poll::Ready(Ok(())) };
        let Some(fault) = fault else { return Pin::new(inner).poll_read(cx, buf) };
        if fault.bytes == 0 {
            return if fault.closes { Poll::Ready(Ok(())) } else { Poll::Pending };
        }

        let before = buf.filled().len();
        ready!(Pin::new(inner).poll_read(cx, buf))?;

        let delivered = fault.bytes.min(buf.filled().len() - before);
        fault.bytes -= delivered;
        buf.set_filled(before + delivered);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut()
            .inner
            .as_mut()
            .map_or(Poll::Ready(Ok(bytes.len())), |inner| Pin::new(inner).poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut()
            .inner
            .as_mut()
            .map_or(Poll::Ready(Ok(())), |inner| Pin::new(inner).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut()
            .inner
            .as_mut()
            .map_or(Poll::Ready(Ok(())), |inner| Pin::new(inner).poll_shutdown(cx))
    }
}
