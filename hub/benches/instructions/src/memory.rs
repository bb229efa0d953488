//! A runtime on tokio's paused clock, and a transport in memory.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::core::Time;
use process_hub::core::hashing::stable_hash;
use process_hub::core::id::Addr;
use process_hub::{Channel, ConnectError, Connection, Listener, Peer, Runtime, Transport};
use tokio::io::DuplexStream;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::Instant;

const BUFFER_BYTES: usize = 1 << 20;
const MAX_SLEEP: Duration = Duration::from_secs(1 << 30);

static DRAWS: AtomicU64 = AtomicU64::new(0);

/// Holds the start of its clock.
#[derive(Clone)]
pub struct Paused(pub Instant);

impl Runtime for Paused {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        tokio::spawn(future);
    }

    fn now(&self) -> Time {
        Time::ZERO + self.0.elapsed()
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        tokio::time::sleep_until(self.0 + at.since(Time::ZERO).min(MAX_SLEEP))
    }

    fn wall_clock_ms(&self) -> u64 {
        1 + self.now().0 / 1_000
    }

    /// Gives each run the same bytes.
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| stable_hash(&DRAWS.fetch_add(1, Ordering::Relaxed).to_le_bytes()) as u8);
    }
}

/// Holds the listeners.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<Addr, UnboundedSender<DuplexStream>>>>);

pub struct Port(Addr, UnboundedReceiver<DuplexStream>);

fn peer() -> Peer {
    Peer { addr: "memory".into(), ip: None }
}

impl Transport for Network {
    type Stream = DuplexStream;
    type Incoming = DuplexStream;
    type Listener = Port;

    async fn listen(&self, addr: &Addr) -> io::Result<Port> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().unwrap().insert(addr.clone(), sender);
        Ok(Port(addr.clone(), receiver))
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<DuplexStream>, ConnectError> {
        let (ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        let port = self.0.lock().unwrap().get(addr).cloned();
        port.and_then(|port| port.send(theirs).ok()).ok_or(ConnectError::Refused)?;
        Ok(self.establish(ours).await?)
    }

    async fn establish(&self, stream: DuplexStream) -> io::Result<Connection<DuplexStream>> {
        Ok(Connection { stream, peer: peer(), channel: Channel::default() })
    }
}

impl Listener for Port {
    type Incoming = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, Peer)> {
        Ok((self.1.recv().await.ok_or(io::ErrorKind::NotConnected)?, peer()))
    }

    fn local_addr(&self) -> Addr {
        self.0.clone()
    }
}
