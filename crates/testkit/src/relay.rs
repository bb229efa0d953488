//! Relays the connections to a host. The simulators' own sockets deliver each write whole, and always report a close.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use process_hub_typed::{Listener, Runtime, Transport};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};

use crate::gate::Gate;
use crate::log::Event;
use crate::platform::Task;
use crate::process::Process;
use crate::story::LineKind;
use crate::world::lock;

/// The time between two fragments. Writes that arrive meanwhile join the second fragment.
const FRAGMENT_GAP: Duration = Duration::from_millis(10);
const BUFFER_BYTES: usize = 16 << 10;
/// How much of a fragment a story shows.
const SHOWN_BYTES: usize = 24;

/// The faults of one host's connections.
#[derive(Debug)]
pub(crate) struct RelayFaults {
    pub(crate) fragments: Gate,
    /// How often the host has vanished. A later increase silences a connection.
    pub(crate) vanish_count: AtomicU64,
    pub(crate) rng: Mutex<ChaCha8Rng>,
}

/// The program that listens at a host's name and port, and needs only a transport to start.
#[derive(Debug)]
pub struct Relay {
    pub(crate) process: Process,
    pub(crate) port: u16,
    /// The name of the machine that runs the host's own program.
    pub(crate) backend: String,
    pub(crate) faults: Arc<RelayFaults>,
}

impl Relay {
    /// Runs the relay. `has_half_close` says whether the other end notices a stream's `shutdown`.
    pub fn on(self, transport: impl Transport + Copy, has_half_close: bool) -> Task {
        let relay = Arc::new(self);
        Box::pin(async move {
            let listener = transport.listen(&format!("0.0.0.0:{}", relay.port).into()).await;
            let mut listener = listener.unwrap_or_else(|error| panic!("cannot listen for {}: {error}", relay.backend));
            while let Ok((incoming, _)) = listener.accept().await {
                let shared = relay.clone();
                relay.process.spawn(async move {
                    let Ok(node) = transport.establish(incoming).await else { return };
                    if let Ok(host) = transport.connect(&format!("{}:{}", shared.backend, shared.port).into()).await {
                        shared.serve(node.stream, host.stream, has_half_close).await;
                    }
                });
            }
        })
    }

    async fn serve<S: AsyncRead + AsyncWrite>(&self, node: S, host: S, has_half_close: bool) {
        let (mut from_node, mut to_node) = split(node);
        let (mut from_host, mut to_host) = split(host);
        let vanish_count = || self.faults.vanish_count.load(Ordering::Relaxed);
        let count_at_open = vanish_count();
        let has_vanished = {
            let up = pin!(self.pump(&mut from_node, &mut to_host, false));
            let down = pin!(self.pump(&mut from_host, &mut to_node, true));
            let mut pumps = [Some(up), Some(down)];
            poll_fn(|cx| {
                if vanish_count() != count_at_open {
                    return Poll::Ready(true);
                }

                for slot in &mut pumps {
                    match slot.as_mut().map(|pump| pump.as_mut().poll(cx)) {
                        Some(Poll::Ready(Ok(()))) if !has_half_close => return Poll::Ready(false),
                        Some(Poll::Ready(_)) => *slot = None,
                        _ => {}
                    }
                }

                if pumps.iter().all(Option::is_none) {
                    Poll::Ready(false)
                } else {
                    Poll::Pending
                }
            })
            .await
        };

        if has_vanished {
            // The restarted host resets the connection at the node's next packet.
            let _ = from_node.read_u8().await;
        }
    }

    /// Copies one direction until its end. Fails if the receiver has gone, whose last bytes may still be under way.
    async fn pump(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        is_to_node: bool,
    ) -> io::Result<()> {
        let world = &self.process.world;
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        while let Ok(len @ 1..) = from.read_buf(&mut bytes).await {
            let mut sent = 0;
            if is_to_node && self.faults.fragments.is_closed() {
                sent = lock(&self.faults.rng).random_range(0..len);
                if sent > 0 {
                    let host = world.name(self.process.machine);
                    let part = bytes[..sent.min(SHOWN_BYTES)].escape_ascii();
                    let text = format!("A read from {host} gets only {sent} of {len} bytes: \"{part}\".");
                    world.log(self.process.machine, Event::Custom(LineKind::Traffic, text));
                    to.write_all(&bytes[..sent]).await?;
                    to.flush().await?;
                }
                world.sleep(FRAGMENT_GAP).await;

                // An end or an error comes again at the next read.
                let _ = poll_fn(|cx| Poll::Ready(pin!(from.read_buf(&mut bytes)).poll(cx))).await;
            }

            to.write_all(&bytes[sent..]).await?;
            to.flush().await?;
            bytes.clear();
        }

        to.shutdown().await
    }
}
