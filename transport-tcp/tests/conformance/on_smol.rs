//! A runtime and a transport on smol. No tokio runtime is involved: the streams only implement tokio's I/O traits.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant, UNIX_EPOCH};

use process_hub_typed::core::Time;
use process_hub_typed::core::id::Addr;
use process_hub_typed::{Channel, ConnectError, Connection, Listener, Peer, Runtime, Transport};
use smol::net::{TcpListener, TcpStream};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};

#[derive(Clone)]
pub(crate) struct Smol {
    origin: Instant,
}

impl Smol {
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now() }
    }
}

impl Runtime for Smol {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        smol::spawn(future).detach();
    }

    fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        let timer = self
            .origin
            .checked_add(Duration::from_micros(at.0))
            .map_or_else(smol::Timer::never, smol::Timer::at);
        async move {
            timer.await;
        }
    }

    fn wall_clock_ms(&self) -> u64 {
        UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_millis()
            .try_into()
            .unwrap_or(u64::MAX)
    }

    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).unwrap();
    }
}

pub(crate) struct SmolTcp;

pub(crate) struct SmolListener(TcpListener, SocketAddr);

impl Transport for SmolTcp {
    type Stream = Compat<TcpStream>;
    type Incoming = TcpStream;
    type Listener = SmolListener;

    async fn listen(&self, addr: &Addr) -> io::Result<SmolListener> {
        let listener = TcpListener::bind(addr.as_str()).await?;
        listener.local_addr().map(|local| SmolListener(listener, local))
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        Ok(self.establish(TcpStream::connect(addr.as_str()).await?).await?)
    }

    async fn establish(&self, stream: TcpStream) -> io::Result<Connection<Self::Stream>> {
        stream.set_nodelay(true)?;
        Ok(Connection {
            peer: peer(stream.peer_addr()?),
            stream: stream.compat(),
            channel: Channel::default(),
        })
    }
}

impl Listener for SmolListener {
    type Incoming = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Peer)> {
        self.0.accept().await.map(|(stream, addr)| (stream, peer(addr)))
    }

    fn local_addr(&self) -> Addr {
        self.1.to_string().into()
    }
}

fn peer(addr: SocketAddr) -> Peer {
    Peer { addr: addr.to_string().into(), ip: Some(addr.ip()) }
}
