//! An in-memory transport that accepts any string as an address.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::id::Addr;
use process_hub_typed::{Channel, ConnectError, Connection, Listener, Peer, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// An in-memory network: its listeners by address, and the delay of written data.
#[derive(Clone, Debug, Default)]
pub struct Network {
    listeners: Arc<Mutex<HashMap<Addr, mpsc::UnboundedSender<DuplexStream>>>>,
    delay: Duration,
    faults: Arc<Faults>,
    channel: Channel,
}

/// Injected faults. They apply only to networks with a delay.
#[derive(Debug, Default)]
struct Faults {
    /// Whether streams have stopped carrying data.
    stalled: watch::Sender<bool>,
    /// Bytes to insert before the next write.
    junk: Mutex<Option<Vec<u8>>>,
    /// The bytes per second that each stream carries.
    rate: Mutex<Option<u32>>,
}

impl Network {
    /// Stops carrying data on all streams, until this is called with `false`.
    pub fn stall(&self, stalled: bool) {
        self.faults.stalled.send_replace(stalled);
    }

    /// Lets each stream carry only this many bytes per second, in each direction.
    pub fn throttle(&self, rate: u32) {
        *self.faults.rate.lock().unwrap() = Some(rate);
    }

    /// Inserts these bytes before the next write on any stream.
    pub fn inject(&self, junk: Vec<u8>) {
        *self.faults.junk.lock().unwrap() = Some(junk);
    }

    /// Whether the bytes passed to `inject` have been inserted.
    pub fn is_injected(&self) -> bool {
        self.faults.junk.lock().unwrap().is_none()
    }

    /// A network that delays all data by `delay`.
    pub fn slow(delay: Duration) -> Self {
        Self { delay, ..Self::default() }
    }

    /// The same network, for a node whose connections report `channel` as their security information.
    pub fn secured(&self, channel: Channel) -> Self {
        Self { channel, ..self.clone() }
    }

    fn connection(&self, stream: DuplexStream) -> Connection<DuplexStream> {
        Connection {
            stream,
            peer: Peer { addr: Addr::new("memory"), ip: None },
            channel: self.channel.clone(),
        }
    }

    /// Opens a raw stream to the listener at `addr`.
    pub fn open(&self, addr: &str) -> Option<DuplexStream> {
        let (ours, mut theirs) = tokio::io::duplex(64 << 10);
        if !self.delay.is_zero() {
            let (far, end) = tokio::io::duplex(64 << 10);
            let (ours_out, ours_in) = tokio::io::split(theirs);
            let (far_out, far_in) = tokio::io::split(far);
            tokio::spawn(carry(ours_out, far_in, self.delay, self.faults.clone()));
            tokio::spawn(carry(far_out, ours_in, self.delay, self.faults.clone()));
            theirs = end;
        }

        self.listeners.lock().unwrap().get(addr)?.send(theirs).ok()?;
        Some(ours)
    }
}

/// Copies data from one end to the other, each chunk `delay` after it was written, until either end is closed.
async fn carry(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    delay: Duration,
    trouble: Arc<Faults>,
) {
    let mut stalled = trouble.stalled.subscribe();
    let (under_way, mut arrived) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    let delivery = tokio::spawn(async move {
        while let Some((due, part)) = arrived.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&part).await?;
        }
        to.shutdown().await
    });

    let mut part = vec![0; 16 << 10];
    while let Ok(len @ 1..) = from.read(&mut part).await {
        if let Some(junk) = trouble.junk.lock().unwrap().take() {
            let _ = under_way.send((Instant::now() + delay, junk));
        }

        let rate = *trouble.rate.lock().unwrap();
        if let Some(rate) = rate {
            tokio::time::sleep(Duration::from_secs(len as u64) / rate).await;
        }

        if stalled.wait_for(|stalled| !stalled).await.is_err() {
            break;
        }
        if under_way.send((Instant::now() + delay, part[..len].to_vec())).is_err() {
            break;
        }
    }
    drop(under_way);

    // Delivery fails if the receiving end is closed, which is not an error here.
    let _ = delivery.await;
}

impl Transport for Network {
    type Stream = DuplexStream;
    type Incoming = DuplexStream;
    type Listener = MemoryListener;

    async fn listen(&self, addr: &Addr) -> io::Result<MemoryListener> {
        let (sender, incoming) = mpsc::unbounded_channel();
        let mut listeners = self.listeners.lock().unwrap();
        if listeners.get(addr).is_some_and(|sender| !sender.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }

        listeners.insert(addr.clone(), sender);
        Ok(MemoryListener { addr: addr.clone(), incoming })
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<DuplexStream>, ConnectError> {
        self.open(addr)
            .map(|stream| self.connection(stream))
            .ok_or(ConnectError::Refused)
    }

    async fn establish(&self, incoming: DuplexStream) -> io::Result<Connection<DuplexStream>> {
        Ok(self.connection(incoming))
    }
}

#[derive(Debug)]
pub struct MemoryListener {
    addr: Addr,
    incoming: mpsc::UnboundedReceiver<DuplexStream>,
}

impl Listener for MemoryListener {
    type Incoming = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, Peer)> {
        let stream = self.incoming.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((stream, Peer { addr: Addr::new("memory"), ip: None }))
    }

    fn local_addr(&self) -> Addr {
        self.addr.clone()
    }
}
