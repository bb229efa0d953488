//! The plain TCP transport.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::Poll;

use process_hub_core::__private::host::tcp::{NEXT_ADDRESS_DELAY, repeat_delay};
use process_hub_core::id::Addr;
use process_hub_typed::{Channel, ConnectError, Connection, Listener, Peer, Transport};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Plain TCP. Addresses are `HOST:PORT`; a host name is resolved again for every connection.
///
/// Peers are authenticated when a link opens. Its traffic is neither encrypted nor protected from changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

/// A listening socket.
#[derive(Debug)]
pub struct TcpIncoming {
    socket: TcpListener,
    local: Addr,
}

impl TcpIncoming {
    pub(crate) async fn bind(addr: &Addr) -> io::Result<Self> {
        let socket = TcpListener::bind(addr.as_str()).await?;
        let local = text(socket.local_addr()?);
        Ok(Self { socket, local })
    }
}

impl Transport for Tcp {
    type Stream = TcpStream;
    type Incoming = (TcpStream, Peer);
    type Listener = TcpIncoming;

    async fn listen(&self, addr: &Addr) -> io::Result<TcpIncoming> {
        let incoming = TcpIncoming::bind(addr).await?;
        if !incoming.socket.local_addr()?.ip().to_canonical().is_loopback() {
            crate::log::warn!(addr = %incoming.local, "other machines can reach this address, and its links have no TLS: use TLS unless the network is encrypted");
        }
        Ok(incoming)
    }

    async fn resolve(&self, addr: &Addr) -> io::Result<Vec<Addr>> {
        let mut found: Vec<Addr> = Vec::new();
        for addr in lookup_host(addr.as_str()).await?.map(text) {
            if !found.contains(&addr) {
                found.push(addr);
            }
        }

        Ok(found)
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<TcpStream>, ConnectError> {
        let stream = connect_first(lookup_host(addr.as_str()).await?).await?;
        let peer = stream.peer_addr()?;
        // Reject a socket that has connected to itself, which can happen when dialling an unused local port in the
        // ephemeral range. Such a socket would block the port for a node that is about to restart on it.
        if stream.local_addr()? == peer {
            return Err(ConnectError::Refused);
        }

        Ok(connection(stream, Peer { addr: text(peer), ip: Some(peer.ip().to_canonical()) })?)
    }

    async fn establish(&self, (stream, peer): (TcpStream, Peer)) -> io::Result<Connection<TcpStream>> {
        connection(stream, peer)
    }
}

impl Listener for TcpIncoming {
    type Incoming = (TcpStream, Peer);

    async fn accept(&mut self) -> io::Result<((TcpStream, Peer), Peer)> {
        let (stream, from) = self.socket.accept().await?;
        let peer = Peer { addr: text(from), ip: Some(from.ip().to_canonical()) };
        Ok(((stream, peer.clone()), peer))
    }

    fn local_addr(&self) -> Addr {
        self.local.clone()
    }
}

/// A connection to the first of these addresses that answers.
async fn connect_first(mut addrs: impl Iterator<Item = SocketAddr>) -> io::Result<TcpStream> {
    let mut tries = JoinSet::new();
    let mut failed = io::Error::other("the name has no address");
    loop {
        match addrs.next() {
            Some(addr) => drop(tries.spawn(connect_promptly(addr))),
            None if tries.is_empty() => return Err(failed),
            None => {}
        }

        match timeout(NEXT_ADDRESS_DELAY, tries.join_next()).await {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(error)))) => failed = error,
            _ => {}
        }
    }
}

/// Connects to `addr`, with a second attempt alongside the first: see [`repeat_delay`].
async fn connect_promptly(addr: SocketAddr) -> io::Result<TcpStream> {
    let repeated = async {
        sleep(repeat_delay(0)).await;
        for attempt in 1_u32.. {
            if let Ok(connected) = timeout(repeat_delay(attempt), TcpStream::connect(addr)).await {
                return connected;
            }
        }

        Err(io::ErrorKind::TimedOut.into())
    };

    let mut first = pin!(TcpStream::connect(addr));
    let mut repeated = pin!(repeated);
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Pending => repeated.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

fn connection(stream: TcpStream, peer: Peer) -> io::Result<Connection<TcpStream>> {
    // Disable Nagle's algorithm: frames are small, and callers wait for them.
    stream.set_nodelay(true)?;
    // An error is ignored, because links also work without this option.
    #[cfg(target_os = "linux")]
    let _ =
        socket2::SockRef::from(&stream).set_tcp_notsent_lowat(process_hub_core::__private::host::tcp::MAX_UNSENT_BYTES);
    Ok(Connection { stream, peer, channel: Channel::default() })
}

fn text(addr: SocketAddr) -> Addr {
    Addr::new(addr.to_string())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use std::time::Duration;

    use super::*;

    /// A silent address must not keep the next one from being tried. The test is Linux-only, because Linux ignores
    /// connections while a listener's backlog is full, whereas other systems refuse them.
    #[tokio::test]
    async fn silent_address_does_not_block_the_next() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = listener.local_addr().unwrap();
        let full = tokio::net::TcpSocket::new_v4().unwrap();
        full.bind("127.0.0.1:0".parse().unwrap()).unwrap();

        let full = full.listen(1).unwrap();
        let silent = full.local_addr().unwrap();
        let mut queued = Vec::new();
        while let Ok(stream) = timeout(Duration::from_millis(100), TcpStream::connect(silent)).await {
            queued.push(stream.unwrap());
        }

        let stream = timeout(Duration::from_secs(60), connect_first([silent, there].into_iter()))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(stream.peer_addr().unwrap(), there);

        let refused = listener.local_addr().unwrap();
        drop(listener);
        assert_eq!(connect_first([refused].into_iter()).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert!(connect_first([].into_iter()).await.is_err());
    }
}
