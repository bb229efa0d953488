//! TCP for a loop that has frames, or that sleeps.
//!
//! Each turn tries all sockets. The selector only ends a sleep, so its events need not say which socket is ready.

mod dial;
mod names;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, ToSocketAddrs};
use std::string::ToString;
use std::time::{Duration, Instant};
use std::vec;
use std::vec::Vec;

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use process_hub_core::__private::host::tcp::LINGER;
use process_hub_core::__private::log_backoff::Trouble;
use process_hub_core::Time;
use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;

use self::dial::Dial;
use self::names::{Names, Purpose};
use crate::{SocketEvent, Sockets};

/// The most connections that one turn accepts.
const MAX_ACCEPTS: usize = 128;
/// The pause after a failed accept. The connection stays queued, and brings no new event.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// One turn reads a connection at most `MAX_READS` times, into a buffer of this size.
const BUFFER_LEN: usize = 64 << 10;
const MAX_READS: usize = 16;
/// The most closed connections that wait for their peer's close. The oldest gives way.
const MAX_LINGERING: usize = 128;
const MAX_EVENTS: usize = 1_024;
const LISTENER: Token = Token(0);
const OTHER: Token = Token(1);

/// Non-blocking TCP connections, which `Tls` can encrypt. Only the look-up of a host name takes a thread.
///
/// A loop without frames sleeps in [`wait`](Self::wait). On Linux, macOS and the BSDs, a `Tcp` is also one file
/// descriptor for your own `poll` or mio, which becomes readable when the node needs a pump.
///
/// Dropping a `Tcp` blocks for up to half a second, until the peers have taken the last bytes and closed their ends.
#[derive(Debug)]
pub struct Tcp {
    selector: Poll,
    events: Events,
    listener: TcpListener,
    /// When to accept again without an event.
    accept_at: Option<Instant>,
    accept_trouble: Trouble,
    bound_at: Instant,
    names: Names,
    dials: BTreeMap<LinkId, Dial>,
    streams: BTreeMap<LinkId, TcpStream>,
    /// The closed connections that are still read, each with its deadline.
    lingering: VecDeque<(Instant, TcpStream)>,
    /// The dials that have failed since the last poll.
    failed: BTreeMap<LinkId, io::Error>,
    /// Whether the last poll has left bytes unread, or a write has failed since.
    has_more: bool,
    buffer: Vec<u8>,
}

// The stored errors would take these away. They come from the system, and are only passed on.
impl std::panic::UnwindSafe for Tcp {}
impl std::panic::RefUnwindSafe for Tcp {}

/// Why reading a connection has stopped.
#[derive(PartialEq, Eq)]
enum ReadEnd {
    Empty,
    Limit,
    Closed,
}

impl Tcp {
    /// Listens at `addr`.
    ///
    /// # Errors
    /// When the address is invalid or in use, or the process has no free descriptors.
    pub fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(addr)?;
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener);

        let selector = Poll::new()?;
        selector.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        let waker = Waker::new(selector.registry(), OTHER)?;
        Ok(Self {
            selector,
            events: Events::with_capacity(MAX_EVENTS),
            listener,
            accept_at: None,
            accept_trouble: Trouble::default(),
            bound_at: Instant::now(),
            names: Names::new(waker),
            dials: BTreeMap::new(),
            streams: BTreeMap::new(),
            lingering: VecDeque::new(),
            failed: BTreeMap::new(),
            has_more: false,
            buffer: vec![0; BUFFER_LEN],
        })
    }

    /// The address of the listener, with the port that the system has chosen.
    ///
    /// # Errors
    /// When the system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Sleeps until a socket has an event, a signal arrives, or `timeout` has passed. Pass the time until
    /// [`Embedded::next_timeout`](crate::Embedded::next_timeout), and pump afterwards.
    ///
    /// # Errors
    /// When the system's selector fails.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout.into_iter().chain(self.max_sleep()).min();
        match self.selector.poll(&mut self.events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            other => other,
        }
    }

    /// Takes the selector's events, so that only later ones end a sleep.
    fn clear_events(&mut self) {
        let is_cleared = self.selector.poll(&mut self.events, Some(Duration::ZERO)).is_ok();
        self.has_more = !is_cleared || self.events.iter().count() == MAX_EVENTS;

        // This turn's `accept` may have come before the connection.
        if self.events.iter().any(|event| event.token() == LISTENER) {
            self.accept_at.get_or_insert_with(Instant::now);
        }
    }

    fn poll_names(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        while let Some((links, found)) = self.names.poll(report) {
            for (link, purpose) in links {
                match (&found, purpose) {
                    (Ok(found), Purpose::Connect) => drop(self.dials.insert(link, Dial::new(found, Instant::now()))),
                    (Ok(found), Purpose::Report) => {
                        let found = Vec::from_iter(found.iter().map(|addr| Addr::new(addr.to_string())));
                        report(SocketEvent::Resolved(link, &found));
                    }
                    (Err(error), _) => drop(self.failed.insert(link, io::Error::other(error.to_string()))),
                }
            }
        }
    }

    fn poll_dials(&mut self) {
        let now = Instant::now();
        self.dials.retain(|link, dial| {
            match dial.poll(now, self.selector.registry()) {
                Ok(None) => return true,
                Ok(Some(stream)) => drop(self.streams.insert(*link, stream)),
                Err(error) => drop(self.failed.insert(*link, error)),
            }
            false
        });
    }

    fn poll_lingering(&mut self) {
        let now = Instant::now();
        self.lingering.retain_mut(|(deadline, stream)| {
            let end = read(stream, &mut self.buffer, |_| {});
            self.has_more |= end == ReadEnd::Limit;
            end != ReadEnd::Closed && now < *deadline
        });
    }

    fn linger(&mut self, stream: TcpStream) {
        if stream.shutdown(Shutdown::Write).is_ok() {
            self.lingering.push_back((Instant::now() + LINGER, stream));
        }
    }
}

fn prepare(mut stream: TcpStream, registry: &Registry) -> io::Result<TcpStream> {
    // An error is ignored, because links also work without this option.
    #[cfg(target_os = "linux")]
    let _ =
        socket2::SockRef::from(&stream).set_tcp_notsent_lowat(process_hub_core::__private::host::tcp::MAX_UNSENT_BYTES);
    registry.register(&mut stream, OTHER, Interest::READABLE | Interest::WRITABLE)?;
    Ok(stream)
}

fn read(stream: &mut TcpStream, buffer: &mut [u8], mut take: impl FnMut(&[u8])) -> ReadEnd {
    for _ in 0..MAX_READS {
        match stream.read(buffer).map_err(|error| error.kind()) {
            Ok(len @ 1..) => take(&buffer[..len]),
            Err(ErrorKind::Interrupted) => {}
            Err(ErrorKind::WouldBlock) => return ReadEnd::Empty,
            _ => return ReadEnd::Closed,
        }
    }

    ReadEnd::Limit
}

impl Sockets for Tcp {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        let now = Instant::now();
        self.accept_at = Some(now);
        for _ in 0..MAX_ACCEPTS {
            let accepted = self
                .listener
                .accept()
                .and_then(|(stream, _)| prepare(stream, self.selector.registry()));
            match accepted {
                // The option fails only on a connection that has ended.
                Ok(stream) if stream.set_nodelay(true).is_err() => {}
                Ok(stream) => self.streams.extend(name().map(|link| (link, stream))),
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.accept_at = None;
                    return;
                }
                Err(error) => {
                    self.accept_at = Some(now + ACCEPT_RETRY_DELAY);
                    if let Some(times) = self.accept_trouble.happened(Time::ZERO + self.bound_at.elapsed()) {
                        crate::log::warn!(error = error.to_string(), times, "no connection can be accepted; retrying");
                    }
                    return;
                }
            }
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        self.clear_events();
        self.poll_names(report);
        self.poll_dials();
        self.poll_lingering();

        for (link, error) in std::mem::take(&mut self.failed) {
            match error.kind() {
                ErrorKind::ConnectionRefused => report(SocketEvent::Refused(link)),
                ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
                    report(SocketEvent::Closed(link));
                }
                _ => {
                    report(SocketEvent::Failed(link, &error.to_string()));
                    report(SocketEvent::Closed(link));
                }
            }
        }

        self.streams.retain(|link, stream| {
            let end = read(stream, &mut self.buffer, |bytes| report(SocketEvent::Received(*link, bytes)));
            self.has_more |= end == ReadEnd::Limit;
            if end == ReadEnd::Closed {
                report(SocketEvent::Closed(*link));
            }
            end != ReadEnd::Closed
        });
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        let Ok(addr) = addr.parse() else { return self.names.begin(link, addr, Purpose::Connect) };
        let now = Instant::now();
        let mut dial = Dial::new(&[addr], now);
        match dial.poll(now, self.selector.registry()) {
            Ok(None) => drop(self.dials.insert(link, dial)),
            Ok(Some(stream)) => drop(self.streams.insert(link, stream)),
            Err(error) => drop(self.failed.insert(link, error)),
        }
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let Some(stream) = self.streams.get_mut(&link) else { return 0 };
        stream.write(bytes).unwrap_or_else(|error| {
            // The next read reports a broken connection.
            self.has_more |= error.kind() != ErrorKind::WouldBlock;
            0
        })
    }

    fn close(&mut self, link: LinkId) {
        self.names.cancel(link);
        self.dials.remove(&link);
        self.failed.remove(&link);
        if let Some(stream) = self.streams.remove(&link) {
            self.linger(stream);
        }
        if self.lingering.len() > MAX_LINGERING {
            self.lingering.pop_front();
        }
    }

    fn look_up(&mut self, link: LinkId, addr: &str) -> bool {
        let is_name = addr.parse::<SocketAddr>().is_err();
        if is_name {
            self.names.begin(link, addr, Purpose::Report);
        }
        is_name
    }

    fn max_sleep(&self) -> Option<Duration> {
        if self.has_more || !self.failed.is_empty() {
            return Some(Duration::ZERO);
        }

        let lingering = self.lingering.front().map(|(deadline, _)| *deadline);
        let due_at = self
            .dials
            .values()
            .filter_map(Dial::due_at)
            .chain(lingering)
            .chain(self.accept_at)
            .min()?;
        Some(due_at.saturating_duration_since(Instant::now()))
    }
}

/// Lingers, so that the last messages of a node that has left arrive.
impl Drop for Tcp {
    fn drop(&mut self) {
        self.dials.clear();
        self.failed.clear();
        self.accept_at = None;
        for stream in std::mem::take(&mut self.streams).into_values() {
            self.linger(stream);
        }

        loop {
            self.has_more = false;
            self.poll_lingering();
            if self.lingering.is_empty() || self.wait(None).is_err() {
                return;
            }
        }
    }
}

/// The systems whose selector is a descriptor.
#[cfg(any(
    target_os = "linux",
    target_os = "android",
    target_vendor = "apple",
    target_os = "freebsd",
    target_os = "netbsd",
    target_os = "openbsd"
))]
mod descriptor {
    use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

    impl AsFd for super::Tcp {
        fn as_fd(&self) -> BorrowedFd<'_> {
            self.selector.registry().as_fd()
        }
    }

    impl AsRawFd for super::Tcp {
        fn as_raw_fd(&self) -> RawFd {
            self.as_fd().as_raw_fd()
        }
    }
}
