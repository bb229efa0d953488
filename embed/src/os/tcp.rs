//! TCP on the standard library's sockets, for a loop that comes by regularly.

use std::borrow::ToOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use std::vec::Vec;
use std::{thread, vec};

use process_hub_core::config::limits;
use process_hub_core::driver::SearchEvent;
use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;

use crate::{SocketEvent, Sockets};

/// The most connections that one turn accepts.
const MAX_ACCEPTS: usize = 128;
/// One turn reads a connection at most `MAX_READS` times, into a buffer of this size.
const BUFFER_LEN: usize = 64 << 10;
const MAX_READS: usize = 16;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Non-blocking TCP connections, which `Tls` can encrypt. The standard library can neither look up a name nor connect
/// without blocking, so each dial runs on a thread.
#[derive(Debug)]
pub struct Tcp {
    listener: TcpListener,
    streams: BTreeMap<LinkId, TcpStream>,
    /// The dials without an outcome, and whether each is still wanted.
    dials: BTreeMap<LinkId, bool>,
    dial_sender: Sender<DialEvent>,
    dial_events: Receiver<DialEvent>,
    /// The host names whose first look-up was reported.
    reported_hosts: BTreeSet<Addr>,
    buffer: Vec<u8>,
}

enum DialEvent {
    Search(SearchEvent),
    Dialled(LinkId, io::Result<TcpStream>),
}

impl Tcp {
    /// Listens at `addr`.
    ///
    /// # Errors
    /// When the address is invalid or in use.
    pub fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let listener = TcpListener::bind(addr)?;
        listener.set_nonblocking(true)?;

        let (dial_sender, dial_events) = mpsc::channel();
        Ok(Self {
            listener,
            streams: BTreeMap::new(),
            dials: BTreeMap::new(),
            dial_sender,
            dial_events,
            reported_hosts: BTreeSet::new(),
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
}

fn prepare(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects to the first address of `seed` that answers. The dial counts as refused only if all addresses refuse.
fn dial(seed: Addr, is_name: bool, news: &Sender<DialEvent>) -> io::Result<TcpStream> {
    let addrs: Vec<SocketAddr> = seed.to_socket_addrs().into_iter().flatten().collect();
    if is_name {
        let event = if addrs.is_empty() {
            SearchEvent::LookUpFailed { seed }
        } else {
            SearchEvent::Resolved { seed }
        };
        drop(news.send(DialEvent::Search(event)));
    }

    let mut is_refused = !addrs.is_empty();
    for addr in addrs {
        match TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT) {
            Ok(stream) => return prepare(stream),
            Err(error) => is_refused &= error.kind() == ErrorKind::ConnectionRefused,
        }
    }

    Err(if is_refused {
        ErrorKind::ConnectionRefused
    } else {
        ErrorKind::HostUnreachable
    }
    .into())
}

impl Sockets for Tcp {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        for stream in self.listener.incoming().take(MAX_ACCEPTS).map_while(Result::ok) {
            self.streams
                .extend(prepare(stream).ok().and_then(|stream| Some((name()?, stream))));
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        for news in self.dial_events.try_iter() {
            match news {
                DialEvent::Search(event) => report(SocketEvent::Search(event)),
                DialEvent::Dialled(link, outcome) => {
                    match (self.dials.remove(&link), outcome.map_err(|error| error.kind())) {
                        (Some(true), Ok(stream)) => drop(self.streams.insert(link, stream)),
                        (Some(true), Err(ErrorKind::ConnectionRefused)) => report(SocketEvent::Refused(link)),
                        (Some(true), Err(_)) => report(SocketEvent::Closed(link)),
                        _ => {}
                    }
                }
            }
        }

        for (link, stream) in &mut self.streams {
            for _ in 0..MAX_READS {
                match stream.read(&mut self.buffer).map_err(|error| error.kind()) {
                    Ok(len @ 1..) => report(SocketEvent::Received(*link, &self.buffer[..len])),
                    Err(ErrorKind::WouldBlock | ErrorKind::Interrupted) => break,
                    _ => {
                        report(SocketEvent::Closed(*link));
                        break;
                    }
                }
            }
        }
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        let seed = Addr::new(addr);
        let news = self.dial_sender.clone();
        let is_name = addr.parse::<SocketAddr>().is_err();
        if is_name && self.reported_hosts.len() < limits::MEMBERS && self.reported_hosts.insert(seed.clone()) {
            drop(news.send(DialEvent::Search(SearchEvent::LookingUp { seed: seed.clone() })));
        }
        self.dials.insert(link, true);

        let dial = move || drop(news.send(DialEvent::Dialled(link, dial(seed, is_name, &news))));
        if self.dials.len() > limits::MEMBERS || thread::Builder::new().name("dial".to_owned()).spawn(dial).is_err() {
            tracing::warn!(addr, "a dial fails, because this process has no thread for it");
            drop(
                self.dial_sender
                    .send(DialEvent::Dialled(link, Err(ErrorKind::ResourceBusy.into()))),
            );
        }
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        // The next read reports a broken connection.
        self.streams
            .get_mut(&link)
            .and_then(|stream| stream.write(bytes).ok())
            .unwrap_or(0)
    }

    fn close(&mut self, link: LinkId) {
        self.streams.remove(&link);
        self.dials.entry(link).and_modify(|is_wanted| *is_wanted = false);
    }
}
