//! Network faults, as a layer over a simulator's transport, so that they mean the same on every simulator.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use process_hub_typed::core::id::Addr;
use process_hub_typed::{ConnectError, Connection, Transport};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::gate::Gate;
use crate::platform::{Task, ip};
use crate::process::Process;
use crate::world::{World, lock};

/// How long a stream stalls until a lost packet is sent again.
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);
/// The share of packets that a lossy link loses.
const LOSSY_LINK_RATE: f64 = 0.3;
/// The most bytes that a slow link accepts at once.
const SEND_BUFFER: usize = 16 * 1_024;

/// The network link from one machine to another, in one direction only.
#[derive(Debug)]
pub(crate) struct Link {
    /// Closed while the harness cuts the link: nothing arrives and no connection opens.
    pub(crate) cut: Gate,
    /// Closed while the underlying simulator (see `Platform::cut`) cuts the link instead of the harness.
    pub(crate) simulator_cut: Gate,
    pub(crate) lossy: Gate,
    /// The share of packets that the link loses even without a fault.
    pub(crate) base_loss_rate: Mutex<f64>,
    /// The bytes that each connection carries in a second, or 0 for no limit.
    pub(crate) bandwidth: AtomicU64,
    reset_count: AtomicU64,
    rng: Mutex<ChaCha8Rng>,
}

impl Link {
    pub(crate) fn new(rng: ChaCha8Rng) -> Self {
        Self {
            cut: Gate::default(),
            simulator_cut: Gate::default(),
            lossy: Gate::default(),
            base_loss_rate: Mutex::new(0.0),
            bandwidth: AtomicU64::new(0),
            reset_count: AtomicU64::new(0),
            rng: Mutex::new(rng),
        }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut.is_closed() || self.simulator_cut.is_closed()
    }

    /// Breaks the open connections. The bytes in flight are lost.
    pub(crate) fn reset(&self) {
        self.reset_count.fetch_add(1, Ordering::Relaxed);
    }

    fn loses_a_packet(&self) -> bool {
        let share = lock(&self.base_loss_rate).max(if self.lossy.is_closed() { LOSSY_LINK_RATE } else { 0.0 });
        share > 0.0 && lock(&self.rng).random_bool(share)
    }
}

pub(crate) struct FaultyTransport<T> {
    inner: T,
    world: Arc<World>,
    machine: usize,
}

impl<T: Transport> FaultyTransport<T> {
    pub(crate) fn new(inner: T, process: &Process) -> Self {
        Self { inner, world: process.world.clone(), machine: process.machine }
    }

    /// The machine at an address. An unknown address maps to this machine, whose link to itself has no faults.
    fn machine_at(&self, addr: Option<IpAddr>) -> usize {
        (0..self.world.cluster_size)
            .find(|machine| Some(ip(*machine)) == addr)
            .unwrap_or(self.machine)
    }

    fn wrap(&self, Connection { stream, peer, channel }: Connection<T::Stream>) -> Connection<Stream<T::Stream>> {
        let from = self.machine_at(peer.ip);
        let to = self.machine;
        let world = self.world.clone();
        let resets = world.link(from, to).reset_count.load(Ordering::Relaxed);
        Connection {
            stream: Stream {
                inner: stream,
                world,
                from,
                to,
                resets_at_open: resets,
                stall: None,
                sending: None,
            },
            peer,
            channel,
        }
    }
}

impl<T: Transport> Transport for FaultyTransport<T> {
    type Stream = Stream<T::Stream>;
    type Incoming = T::Incoming;
    type Listener = T::Listener;

    async fn listen(&self, addr: &Addr) -> io::Result<T::Listener> {
        self.inner.listen(addr).await
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        let peer = self.machine_at(addr.parse().ok().map(|addr: SocketAddr| addr.ip()));
        for (from, to) in [(self.machine, peer), (peer, self.machine)] {
            poll_fn(|cx| self.world.link(from, to).cut.poll_open(cx)).await;
        }
        Ok(self.wrap(self.inner.connect(addr).await?))
    }

    async fn establish(&self, incoming: T::Incoming) -> io::Result<Connection<Self::Stream>> {
        Ok(self.wrap(self.inner.establish(incoming).await?))
    }
}

/// A stream that applies the faults of its incoming link as it reads, and the bandwidth of the other as it writes.
pub(crate) struct Stream<S> {
    inner: S,
    world: Arc<World>,
    from: usize,
    to: usize,
    /// How often the link had been reset when the stream was opened. A later reset breaks the stream.
    resets_at_open: u64,
    stall: Option<Task>,
    /// Completes when a slow link has carried the last write.
    sending: Option<Task>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let link = this.world.link(this.from, this.to);

        if let Some(stall) = &mut this.stall {
            ready!(stall.as_mut().poll(cx));
            this.stall = None;
        }

        ready!(link.cut.poll_open(cx));
        if link.reset_count.load(Ordering::Relaxed) != this.resets_at_open {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }

        let read = ready!(Pin::new(&mut this.inner).poll_read(cx, buf));
        this.stall = link.loses_a_packet().then(|| this.world.sleep(RETRANSMISSION_DELAY));
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let bandwidth = this.world.link(this.to, this.from).bandwidth.load(Ordering::Relaxed);
        if bandwidth == 0 {
            return Pin::new(&mut this.inner).poll_write(cx, bytes);
        }

        if let Some(sending) = &mut this.sending {
            ready!(sending.as_mut().poll(cx));
            this.sending = None;
        }

        let written = ready!(Pin::new(&mut this.inner).poll_write(cx, &bytes[..bytes.len().min(SEND_BUFFER)]))?;
        let millis = written as u64 * 1_000 / bandwidth;
        this.sending = (millis > 0).then(|| this.world.sleep(Duration::from_millis(millis)));
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
