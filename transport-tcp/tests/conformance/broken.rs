//! A runtime and an in-memory transport with one flaw at a time, on tokio's virtual clock.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use process_hub_typed::core::Time;
use process_hub_typed::core::id::Addr;
use process_hub_typed::{Channel, ConnectError, Connection, Listener, Peer, Runtime, Transport, conformance};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// Each flaw, and the duties that it fails.
const FLAWS: &[(&str, &[&str])] = &[
    ("none", &[]),
    ("clock of milliseconds", &["clock"]),
    ("clock of nanoseconds", &["clock"]),
    ("each clone has its own origin", &["clock"]),
    ("wall clock of seconds", &["wall_clock"]),
    ("wall clock of microseconds", &["wall_clock"]),
    ("constant randomness", &["randomness"]),
    ("fills only whole words", &["randomness"]),
    ("drops tasks", &["spawn"]),
    ("runs one task at a time", &["spawn"]),
    ("drops the batch", &["wake_together"]),
    ("rounds sleeps down", &["sleep"]),
    ("short sleeps hang", &["sleep"]),
    ("sleeps from the first poll", &["sleep_past"]),
    ("far sleeps wrap around", &["sleep_far"]),
    ("far sleeps panic", &["sleep_far"]),
    ("sleep keeps its first waker", &["sleep_waker"]),
    ("local address lacks the port", &["connect"]),
    ("keeps addresses for good", &["listen_again"]),
    ("shares addresses", &["address_in_use"]),
    ("resolves to nothing", &["resolve"]),
    ("refusal is another error", &["refusal"]),
    ("backlog of one", &["many_streams"]),
    ("reports partial writes as whole", &["order", "close"]),
    ("read keeps its first waker", &["read_waker"]),
    ("shutdown fails", &["close"]),
    ("dropped streams stay open", &["close", "drop"]),
    ("exporter differs at the ends", &["channel"]),
    ("constant exporter", &["channel"]),
    ("certifies the wrong node", &["channel"]),
    ("second node cannot listen", &["nodes"]),
];

pub(crate) fn network(flaw: &'static str) -> impl Fn(&'static str) -> (Memory, String) {
    let listeners = Arc::new(Mutex::default());
    move |node| (Memory { flaw, listeners: Arc::clone(&listeners) }, format!("{node}:0"))
}

async fn run(flaw: &'static str) -> Result<(), conformance::Violations> {
    let runtime = Flawed { flaw, origin: Instant::now(), turn: Arc::default() };
    conformance::run(runtime, sleep, network(flaw)).await
}

#[tokio::test(start_paused = true)]
async fn tokio_conforms_under_paused_time() -> Result<(), conformance::Violations> {
    conformance::run(process_hub_tcp::Tokio::current(), sleep, network("none")).await
}

#[tokio::test]
async fn a_runtime_that_is_looked_up_from_the_thread_fails_on_other_threads() {
    let runtime = Flawed { flaw: "none", origin: Instant::now(), turn: Arc::default() };
    let violations = conformance::run_with_threads(runtime, sleep, network("none"), std::thread::spawn)
        .await
        .unwrap_err();
    assert_eq!(Vec::from_iter(violations.duties()), ["threads"]);
}

#[tokio::test(start_paused = true)]
async fn each_flaw_fails_its_duties() {
    for (flaw, duties) in FLAWS {
        let violations = run(flaw).await.err().unwrap_or_default();
        assert_eq!(Vec::from_iter(violations.duties()), *duties, "{flaw}: {violations}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_violation_names_the_duty_the_rule_and_the_finding() {
    assert_eq!(
        format!("{:?}", run("wall clock of seconds").await.unwrap_err()),
        "duty `wall_clock`: `wall_clock_ms` must count milliseconds, but it counted 0 in 200ms"
    );
}

#[test]
fn the_manual_lists_the_duties_that_the_flaws_fail() {
    let rows = include_str!("../../../docs/reference/duties.md").lines();
    let listed = BTreeSet::from_iter(rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()));
    let failed = FLAWS.iter().flat_map(|(_, duties)| duties.iter().copied());
    assert_eq!(listed, failed.chain(["threads"]).collect());
}

struct Flawed {
    flaw: &'static str,
    origin: Instant,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Clone for Flawed {
    fn clone(&self) -> Self {
        let origin = if self.flaw == "each clone has its own origin" {
            Instant::now()
        } else {
            self.origin
        };
        Self { flaw: self.flaw, origin, turn: self.turn.clone() }
    }
}

impl Runtime for Flawed {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        let flaw = self.flaw;
        let turn = self.turn.clone();
        tokio::spawn(async move {
            let _turn = match flaw {
                "drops tasks" => return,
                "runs one task at a time" => Some(turn.lock().await),
                _ => None,
            };
            future.await;
        });
    }

    fn now(&self) -> Time {
        let Time(micros) = Time::ZERO + self.origin.elapsed();
        Time(match self.flaw {
            "clock of milliseconds" => micros / 1_000,
            "clock of nanoseconds" => micros * 1_000,
            _ => micros,
        })
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        let flaw = self.flaw;
        let left = at.since(self.now());
        let micros = match flaw {
            "rounds sleeps down" => at.0 / 1_000 * 1_000,
            "short sleeps hang" if left < Duration::from_millis(1) => u64::MAX,
            "far sleeps wrap around" => at.0.wrapping_add(1),
            "far sleeps panic" => at.0.checked_mul(1_000).unwrap() / 1_000,
            _ => at.0,
        };

        let at = self.origin + Duration::from_micros(micros.min(1 << 44));
        async move {
            let mut sleep = Box::pin(if flaw == "sleeps from the first poll" {
                sleep(left)
            } else {
                sleep_until(at)
            });
            let mut first = None;
            poll_fn(|cx| match flaw {
                "sleep keeps its first waker" => sleep
                    .as_mut()
                    .poll(&mut Context::from_waker(first.get_or_insert_with(|| cx.waker().clone()))),
                _ => sleep.as_mut().poll(cx),
            })
            .await;
        }
    }

    fn wall_clock_ms(&self) -> u64 {
        let millis = 1_700_000_000_000 + (Time::ZERO + self.origin.elapsed()).0 / 1_000;
        match self.flaw {
            "wall clock of seconds" => millis / 1_000,
            "wall clock of microseconds" => millis * 1_000,
            _ => millis,
        }
    }

    fn fill(&self, bytes: &mut [u8]) {
        let whole_words = bytes.len() / 8 * 8;
        match self.flaw {
            "constant randomness" => bytes.fill(4),
            "fills only whole words" => getrandom::fill(&mut bytes[..whole_words]).unwrap(),
            _ => getrandom::fill(bytes).unwrap(),
        }
    }

    fn wake_together(&self, batch: Waker) {
        if self.flaw != "drops the batch" {
            batch.wake();
        }
    }
}

/// Addresses are `NAME:PORT`, and port 0 stands for a new one.
pub(crate) struct Memory {
    flaw: &'static str,
    listeners: Arc<Mutex<BTreeMap<Addr, mpsc::Sender<DuplexStream>>>>,
}

pub(crate) struct Accepting(Addr, mpsc::Receiver<DuplexStream>);

impl Memory {
    fn connection(&self, stream: DuplexStream, end: u8) -> Connection<Stream> {
        let channel = match self.flaw {
            "exporter differs at the ends" => Channel { exporter: [end; 32], certified: None },
            "constant exporter" => Channel { exporter: [7; 32], certified: None },
            "certifies the wrong node" => Channel { exporter: [0; 32], certified: Some(vec!["n1".parse().unwrap()]) },
            _ => Channel::default(),
        };

        Connection {
            stream: Stream { flaw: self.flaw, inner: Some(stream), waker: None },
            peer: peer(),
            channel,
        }
    }
}

fn peer() -> Peer {
    Peer { addr: "memory".into(), ip: None }
}

impl Transport for Memory {
    type Stream = Stream;
    type Incoming = DuplexStream;
    type Listener = Accepting;

    async fn listen(&self, asked: &Addr) -> io::Result<Accepting> {
        let mut listeners = self.listeners.lock().unwrap();
        let addr: Addr = asked.replace(":0", &format!(":{}", listeners.len() + 1)).into();
        let is_taken = match self.flaw {
            "keeps addresses for good" => listeners.contains_key(&addr),
            "shares addresses" => false,
            "second node cannot listen" if addr.starts_with("n2") => true,
            _ => listeners.get(&addr).is_some_and(|listener| !listener.is_closed()),
        };

        if is_taken {
            return Err(ErrorKind::AddrInUse.into());
        }

        let (sender, incoming) = mpsc::channel(if self.flaw == "backlog of one" { 1 } else { 128 });
        listeners.insert(addr.clone(), sender);
        Ok(Accepting(
            if self.flaw == "local address lacks the port" {
                asked.clone()
            } else {
                addr
            },
            incoming,
        ))
    }

    async fn resolve(&self, addr: &Addr) -> io::Result<Vec<Addr>> {
        Ok(if self.flaw == "resolves to nothing" {
            Vec::new()
        } else {
            vec![addr.clone()]
        })
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Stream>, ConnectError> {
        let (ours, theirs) = tokio::io::duplex(16 << 10);
        match self
            .listeners
            .lock()
            .unwrap()
            .get(addr)
            .and_then(|listener| listener.try_send(theirs).ok())
        {
            Some(()) => Ok(self.connection(ours, 1)),
            None if self.flaw == "refusal is another error" => Err(ConnectError::Other(io::Error::other("refused"))),
            None => Err(ConnectError::Refused),
        }
    }

    async fn establish(&self, incoming: DuplexStream) -> io::Result<Connection<Stream>> {
        Ok(self.connection(incoming, 2))
    }
}

impl Listener for Accepting {
    type Incoming = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, Peer)> {
        Ok((self.1.recv().await.ok_or(ErrorKind::BrokenPipe)?, peer()))
    }

    fn local_addr(&self) -> Addr {
        self.0.clone()
    }
}

pub(crate) struct Stream {
    flaw: &'static str,
    inner: Option<DuplexStream>,
    /// The waker with which the pending read began.
    waker: Option<Waker>,
}

impl Stream {
    fn inner(&mut self) -> Pin<&mut DuplexStream> {
        Pin::new(self.inner.as_mut().unwrap())
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let kept = self.waker.take().filter(|_| self.flaw == "read keeps its first waker");
        let waker = kept.unwrap_or_else(|| cx.waker().clone());
        let read = self.inner().poll_read(&mut Context::from_waker(&waker), buf);
        self.waker = read.is_pending().then_some(waker);
        read
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.inner().poll_write(cx, bytes))?;
        Poll::Ready(Ok(if self.flaw == "reports partial writes as whole" {
            bytes.len()
        } else {
            written
        }))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_flush(cx)
    }

    /// Leaves the end of the stream to `drop`.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(if self.flaw == "shutdown fails" {
            Err(ErrorKind::Unsupported.into())
        } else {
            Ok(())
        })
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.flaw == "dropped streams stay open" {
            std::mem::forget(self.inner.take());
        }
    }
}
