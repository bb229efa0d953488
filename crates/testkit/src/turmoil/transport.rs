//! turmoil's simulated TCP as a transport.

use std::net::SocketAddr;
use std::{fmt, io};

use process_hub_typed::core::id::Addr;
use process_hub_typed::{Channel, ConnectError, Connection, Listener, Peer, Transport};
use turmoil::net::{TcpListener, TcpStream};

/// Simulated TCP over IPv4. Addresses are `HOST:PORT`, and a node listens at the name or IP address of its host.
#[derive(Clone, Copy, Debug, Default)]
pub struct TurmoilTcp;

/// Accepts simulated TCP connections.
pub struct TurmoilListener(TcpListener, Addr);

impl Transport for TurmoilTcp {
    type Stream = TcpStream;
    type Incoming = TcpStream;
    type Listener = TurmoilListener;

    async fn listen(&self, addr: &Addr) -> io::Result<TurmoilListener> {
        let (host, port) = split(addr)?;
        // Bind the wildcard address instead of `host`, because turmoil can bind only the wildcard and loopback
        // addresses.
        let listener = TcpListener::bind(SocketAddr::from(([0; 4], port))).await?;
        let addr = format!("{host}:{}", listener.local_addr()?.port());
        Ok(TurmoilListener(listener, addr.into()))
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<TcpStream>, ConnectError> {
        let stream = TcpStream::connect(split(addr)?).await?;
        Ok(self.establish(stream).await?)
    }

    async fn establish(&self, stream: TcpStream) -> io::Result<Connection<TcpStream>> {
        Ok(Connection { peer: peer(stream.peer_addr()?), stream, channel: Channel::default() })
    }
}

impl Listener for TurmoilListener {
    type Incoming = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Peer)> {
        self.0.accept().await.map(|(stream, addr)| (stream, peer(addr)))
    }

    fn local_addr(&self) -> Addr {
        self.1.clone()
    }
}

impl fmt::Debug for TurmoilListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TurmoilListener").field(&self.1).finish()
    }
}

fn split(addr: &str) -> io::Result<(&str, u16)> {
    let parts = addr.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("`{addr}` is no address: write HOST:PORT")))
}

fn peer(addr: SocketAddr) -> Peer {
    Peer { addr: Addr::new(addr.to_string()), ip: Some(addr.ip()) }
}
