//! The duties of [`Sockets`], tested on real connections between two of them.

use std::collections::BTreeMap;
use std::format;
use std::string::String;
use std::time::{Duration, Instant};
use std::vec::Vec;

use process_hub_core::links::LinkId;

use crate::{BoxError, SocketEvent, Sockets};

/// How long one wait may take. Only a failing test gets near it.
const TIMEOUT: Duration = Duration::from_secs(60);
const FIRST: LinkId = LinkId(1);

type Outcome = Result<(), &'static str>;
type Duty<S> = fn(&mut End<S>, End<S>) -> Outcome;

/// Tests that your sockets do their duties. `bind` gets the name `n1` or `n2`, and returns new sockets for that node,
/// and the free address at which they listen.
///
/// # Errors
/// The first duty that has failed, or the error of `bind`.
pub fn check_sockets<S: Sockets>(mut bind: impl FnMut(&str) -> Result<(S, String), BoxError>) -> Result<(), BoxError> {
    let duties: [(&str, Duty<S>); 5] = [
        ("order", order),
        ("close", close),
        ("refusal", refusal),
        ("rejection", rejection),
        ("bad_address", bad_address),
    ];
    for (name, duty) in duties {
        let mut dialler = End::new(bind("n1")?);
        duty(&mut dialler, End::new(bind("n2")?)).map_err(|problem| format!("duty `{name}`: {problem}"))?;
    }

    Ok(())
}

struct End<S> {
    sockets: S,
    addr: String,
    /// The number of the last accepted connection; `None` if this end rejects all.
    accepted: Option<u64>,
    links: BTreeMap<LinkId, Seen>,
}

#[derive(Default)]
struct Seen {
    sent: usize,
    received: Vec<u8>,
    has_ended: bool,
    is_refused: bool,
}

impl<S: Sockets> End<S> {
    fn new((sockets, addr): (S, String)) -> Self {
        Self { sockets, addr, accepted: Some(0), links: BTreeMap::new() }
    }

    fn first(&mut self) -> &mut Seen {
        self.links.entry(FIRST).or_default()
    }

    fn poll(&mut self) {
        self.sockets.accept(&mut || {
            self.accepted = self.accepted.map(|last| last + 1);
            self.accepted.map(LinkId)
        });
        self.sockets.poll(&mut |event| match event {
            SocketEvent::Received(link, bytes) => self.links.entry(link).or_default().received.extend(bytes),
            SocketEvent::Closed(link) | SocketEvent::Refused(link) | SocketEvent::Untrusted(link, _) => {
                let seen = self.links.entry(link).or_default();
                seen.is_refused |= !seen.has_ended && matches!(event, SocketEvent::Refused(_));
                seen.has_ended = true;
            }
            _ => {}
        });
    }

    /// Writes the unsent part of `bytes` until the connection is full.
    fn send(&mut self, bytes: &[u8]) {
        let sent = &mut self.links.entry(FIRST).or_default().sent;
        while *sent < bytes.len()
            && let len @ 1.. = self.sockets.write(FIRST, &bytes[*sent..])
        {
            *sent += len;
        }
    }

    /// Dials and writes at once, as a node does, and waits for the end of the connection.
    fn dial_in_vain(&mut self, addr: &str, mut meanwhile: impl FnMut()) -> Outcome {
        self.sockets.connect(FIRST, addr);
        until("the failure of a dial is not reported", || {
            self.send(b"hello");
            meanwhile();
            self.poll();
            self.first().has_ended
        })
    }
}

fn until(problem: &'static str, mut is_done: impl FnMut() -> bool) -> Outcome {
    let began = Instant::now();
    while !is_done() {
        ensure(began.elapsed() < TIMEOUT, problem)?;
        std::thread::yield_now();
    }
    Ok(())
}

fn ensure(holds: bool, problem: &'static str) -> Outcome {
    if holds { Ok(()) } else { Err(problem) }
}

/// Bytes that repeat with a prime period, so that no lost or repeated piece of a usual size goes unnoticed.
fn pattern(len: usize) -> Vec<u8> {
    Vec::from_iter(0..251).repeat(len / 251)
}

fn exchange<S: Sockets>(dialler: &mut End<S>, host: &mut End<S>, bytes: &[u8]) -> Outcome {
    dialler.sockets.connect(FIRST, &host.addr);
    until("written bytes do not arrive", || {
        let is_done = [&mut *dialler, &mut *host].map(|end| {
            end.poll();
            end.send(bytes);
            end.first().received.len() >= bytes.len() && end.first().sent == bytes.len()
        });
        is_done == [true; 2]
    })?;
    ensure(
        dialler.first().received == bytes && host.first().received == bytes,
        "other bytes arrive than were written",
    )
}

/// Both ends write more than the buffers take, so that writes are partial.
fn order<S: Sockets>(dialler: &mut End<S>, mut host: End<S>) -> Outcome {
    exchange(dialler, &mut host, &pattern(2 << 20))
}

fn close<S: Sockets>(dialler: &mut End<S>, mut host: End<S>) -> Outcome {
    let bytes = pattern(1 << 20);
    exchange(dialler, &mut host, &bytes[..1])?;
    dialler.send(&bytes);
    host.send(&bytes[..2]);
    dialler.sockets.close(FIRST);

    until("the peer does not learn of a close", || {
        dialler.poll();
        host.poll();
        host.first().has_ended
    })?;
    let is_whole = host.first().received.starts_with(&bytes[..dialler.first().sent]);
    ensure(
        is_whole,
        "a close with unread bytes loses written bytes: shut the writing side down, and keep reading",
    )
}

fn refusal<S: Sockets>(dialler: &mut End<S>, host: End<S>) -> Outcome {
    let End { sockets, addr, .. } = host;
    drop(sockets);
    dialler.dial_in_vain(&addr, || {})?;
    ensure(
        dialler.first().is_refused,
        "a dial without a listener is not `Refused`, so a failover takes seconds",
    )
}

fn rejection<S: Sockets>(dialler: &mut End<S>, mut host: End<S>) -> Outcome {
    host.accepted = None;
    dialler.dial_in_vain(&host.addr.clone(), || host.poll())?;
    ensure(!dialler.first().is_refused, "a closed connection is `Refused`, so a busy node would count as dead")
}

fn bad_address<S: Sockets>(dialler: &mut End<S>, _: End<S>) -> Outcome {
    // An address without a port fails before any name server is asked.
    dialler.dial_in_vain("no-port", || {})?;
    ensure(!dialler.first().is_refused, "a dial of an invalid address is `Refused`")
}
