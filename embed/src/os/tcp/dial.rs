//! The attempts to open one connection.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Instant;
use std::vec::Vec;

use mio::Registry;
use mio::net::TcpStream;
use process_hub_core::__private::host::tcp::{NEXT_ADDRESS_DELAY, repeat_delay};

/// A dial has no timeout, because the node closes a link that does not open in time.
#[derive(Debug)]
pub(super) struct Dial {
    /// The addresses that have not failed.
    targets: Vec<Target>,
    /// The dial counts as refused only if all addresses refuse.
    error: Option<io::Error>,
}

#[derive(Debug)]
struct Target {
    addr: SocketAddr,
    /// The first attempt, and the latest.
    sockets: Vec<TcpStream>,
    attempts: u32,
    next_attempt_at: Instant,
}

impl Dial {
    pub(super) fn new(addrs: &[SocketAddr], now: Instant) -> Self {
        let target = |(addr, index): (&SocketAddr, u32)| Target {
            addr: *addr,
            sockets: Vec::new(),
            attempts: 0,
            next_attempt_at: now + NEXT_ADDRESS_DELAY * index,
        };
        Self { targets: addrs.iter().zip(0..).map(target).collect(), error: None }
    }

    /// When to poll again without an event; `None` if the dial has failed.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.targets.iter().map(|target| target.next_attempt_at).min()
    }

    /// Begins the attempts that are due, and returns the first connection that has opened.
    pub(super) fn poll(&mut self, now: Instant, registry: &Registry) -> io::Result<Option<TcpStream>> {
        let mut index = 0;
        while let Some(target) = self.targets.get_mut(index) {
            match target.poll(now, registry) {
                Ok(None) => index += 1,
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    self.targets.remove(index);
                    self.error.take_if(|earlier| earlier.kind() == ErrorKind::ConnectionRefused);
                    self.error.get_or_insert(error);
                    if let Some(next) = self.targets.iter_mut().find(|target| target.attempts == 0) {
                        next.next_attempt_at = now;
                    }
                }
            }
        }

        if self.targets.is_empty() {
            return Err(self.error.take().unwrap_or_else(|| io::Error::other("the name has no address")));
        }
        Ok(None)
    }
}

impl Target {
    fn poll(&mut self, now: Instant, registry: &Registry) -> io::Result<Option<TcpStream>> {
        for index in 0..self.sockets.len() {
            if is_connected(&self.sockets[index])? {
                return Ok(Some(self.sockets.swap_remove(index)));
            }
        }

        if self.next_attempt_at <= now {
            self.sockets.truncate(1);
            self.sockets.push(super::prepare(TcpStream::connect(self.addr)?, registry)?);
            self.next_attempt_at = now + repeat_delay(self.attempts);
            self.attempts += 1;
        }
        Ok(None)
    }
}

fn is_connected(socket: &TcpStream) -> io::Result<bool> {
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }

    let Ok(peer) = socket.peer_addr() else { return Ok(false) };
    // A dial of an unused local port in the ephemeral range can connect to itself, and would then block that port.
    if socket.local_addr()? == peer {
        return Err(ErrorKind::ConnectionRefused.into());
    }

    // Windows accepts this option only once the socket is connected.
    socket.set_nodelay(true)?;
    Ok(true)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use core::time::Duration;

    use process_hub_core::__private::host::tcp::MAX_UNSENT_BYTES;
    use socket2::{Domain, SockRef, Socket, Type};

    use super::*;

    fn bound_socket() -> (Socket, SocketAddr) {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let addr = socket.local_addr().unwrap().as_socket().unwrap();
        (socket, addr)
    }

    /// A listener whose queue is full, so that the kernel drops each further SYN.
    fn silent_listener() -> (impl Sized, SocketAddr) {
        let (listener, addr) = bound_socket();
        listener.listen(0).unwrap();
        let queued = std::net::TcpStream::connect(addr).unwrap();
        ((listener, queued), addr)
    }

    #[test]
    fn socket_that_reaches_itself_is_refused() {
        let (socket, addr) = bound_socket();
        socket.connect(&addr.into()).unwrap();
        let stream = TcpStream::from_std(socket.into());
        assert_eq!(is_connected(&stream).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }

    #[test]
    fn lost_syn_is_repeated_within_a_fifth_of_a_second() {
        let selector = mio::Poll::new().unwrap();
        let (_listener, addr) = silent_listener();
        let began = Instant::now();
        let mut dial = Dial::new(&[addr], began);

        let attempts = [0, 10, 200, 400].map(|millis| {
            assert!(
                dial.poll(began + Duration::from_millis(millis), selector.registry())
                    .unwrap()
                    .is_none()
            );
            (dial.targets[0].attempts, dial.targets[0].sockets.len())
        });
        assert_eq!(attempts, [(1, 1), (1, 1), (2, 2), (3, 2)]);
    }

    #[test]
    fn three_silent_addresses_delay_a_live_one_by_under_a_second() {
        let mut selector = mio::Poll::new().unwrap();
        let (_listener, silent) = silent_listener();
        let live = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let began = Instant::now();
        let mut dial = Dial::new(&[silent, silent, silent, live.local_addr().unwrap()], began);

        let now = began + Duration::from_millis(999);
        assert!(dial.poll(now, selector.registry()).unwrap().is_none());
        assert_eq!(dial.targets[3].attempts, 1);

        selector.poll(&mut mio::Events::with_capacity(1), None).unwrap();
        let stream = dial.poll(now, selector.registry()).unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), live.local_addr().unwrap());
        assert_eq!(SockRef::from(&stream).tcp_notsent_lowat().unwrap(), MAX_UNSENT_BYTES);
    }
}
