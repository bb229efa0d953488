//! The hub's interface to a network. A transport provides bidirectional byte streams, and does not interpret the bytes.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Range;
use std::time::SystemTime;

use process_hub_core::id::{Addr, NodeId};
use tokio::io::{AsyncRead, AsyncWrite};

/// A way to open streams to other nodes. Framing, authentication, queues and limits lie above it, in this crate. The
/// module `conformance`, behind the feature of that name, tests an implementation.
pub trait Transport: Send + Sync + 'static {
    /// A bidirectional byte stream, already secured if this transport has a security layer.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;
    /// A connection that was accepted and on which nothing was read or written yet.
    type Incoming: Send + 'static;
    /// The listener that accepts connections.
    type Listener: Listener<Incoming = Self::Incoming>;

    /// Starts accepting connections at `addr`, in this transport's own notation.
    ///
    /// # Errors
    /// When the address is invalid or in use.
    fn listen(&self, addr: &Addr) -> impl Future<Output = io::Result<Self::Listener>> + Send;

    /// Resolves `addr` to the addresses of one or more nodes, in this transport's own notation; a joining node dials
    /// each. The node runs one lookup at a time per address, and never cancels it. Default: `addr` itself, which goes
    /// to [`Transport::connect`] unchanged.
    ///
    /// # Errors
    /// When the name does not exist or the lookup fails. The node retries.
    fn resolve(&self, addr: &Addr) -> impl Future<Output = io::Result<Vec<Addr>>> + Send {
        std::future::ready(Ok(vec![addr.clone()]))
    }

    /// Opens a stream to `addr` and secures it. The caller applies a timeout.
    ///
    /// # Errors
    /// See [`ConnectError`]; nothing is left open.
    fn connect(&self, addr: &Addr) -> impl Future<Output = Result<Connection<Self::Stream>, ConnectError>> + Send;

    /// Like [`Transport::connect`], but calls `on_accept` once the host has accepted the connection and the security
    /// layer's handshake begins. The node can then distinguish a hanging process, which may belong to its cluster, from
    /// an unreachable host. Default: only connects, which suits a transport without a security layer.
    ///
    /// # Errors
    /// The same as [`Transport::connect`].
    fn connect_observed(
        &self,
        addr: &Addr,
        on_accept: &(dyn Fn() + Sync),
    ) -> impl Future<Output = Result<Connection<Self::Stream>, ConnectError>> + Send {
        let _ = on_accept;
        self.connect(addr)
    }

    /// Turns an accepted connection into a stream. If the transport has a security layer, its handshake happens here,
    /// after the limits on unauthenticated connections were applied. The caller applies a timeout.
    ///
    /// # Errors
    /// When the connection cannot be secured; it is then closed. Return `PermissionDenied` if the peer's credentials
    /// were rejected, which the node logs. Return `ConnectionAborted` if the peer closed before sending anything, as
    /// health checks do; the connection then does not count towards the limit of connections per second.
    fn establish(&self, incoming: Self::Incoming) -> impl Future<Output = io::Result<Connection<Self::Stream>>> + Send;

    /// Explains why an open stream has broken, if the security layer knows more than the error's text. For example, the
    /// peer may reject this node's credentials after [`Transport::connect`] has returned. Default: `None`.
    fn explain(&self, broken: &io::Error) -> Option<String> {
        let _ = broken;
        None
    }

    /// The period in which peers accept this node's current certificate, for metrics and `process-hub doctor`. Must not
    /// block. Default: `None`, for a transport without certificates.
    fn certificate_validity(&self) -> Option<Range<SystemTime>> {
        None
    }
}

/// Accepts incoming connections.
pub trait Listener: Send + 'static {
    /// An accepted connection.
    type Incoming: Send + 'static;

    /// The next connection. Must return quickly: slow work belongs in [`Transport::establish`].
    ///
    /// # Errors
    /// When accepting fails for now, for example for lack of descriptors. The caller waits briefly and retries.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Incoming, Peer)>> + Send;

    /// The bound address, with the actual port.
    fn local_addr(&self) -> Addr;
}

/// An open stream, and its peer.
#[derive(Debug)]
pub struct Connection<S> {
    /// The stream.
    pub stream: S,
    /// The peer's network address.
    pub peer: Peer,
    /// Information from the stream's security layer, if it has one.
    pub channel: Channel,
}

/// Information from a stream's security layer. The default describes a stream without a security layer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channel {
    /// 32 bytes that both ends of this stream share and no intermediary can choose (RFC 9266 under TLS); zeros without
    /// a security layer.
    pub exporter: [u8; 32],
    /// The node names that the peer's certificate allows in this cluster. With `None`, any peer that has the cookie
    /// (the cluster's secret) may use any name.
    pub certified: Option<Vec<NodeId>>,
}

/// The other end of a connection, as the network sees it: for limits and logs, never for identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's address, as text.
    pub addr: Addr,
    /// The peer's IP address, if it has one. Connection limits are counted per IP address.
    pub ip: Option<IpAddr>,
}

impl Peer {
    /// The range of addresses that a single host may control: the /64 prefix of an IPv6 address, or an IPv4 address
    /// itself.
    #[must_use]
    pub fn network(ip: IpAddr) -> IpAddr {
        match ip.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & u128::MAX << 64).into(),
            ip => ip,
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addr)
    }
}

/// A connection could not be opened. Nothing is left open.
#[derive(thiserror::Error)]
pub enum ConnectError {
    /// The host refused the connection.
    #[error("the host refused the connection: is a node running there?")]
    Refused,
    /// The host did not answer, or there is no route to it.
    #[error("no answer from there: check the address and the network")]
    Unreachable,
    /// Any other failure, such as a bad address or a failed security handshake. For a failed handshake, use the error
    /// kind `PermissionDenied` or `InvalidData`: the node then knows that a process runs at that address, and does not
    /// start a second cluster. Use `UnexpectedEof` if the peer closed without an answer, as a proxy does that has no node
    /// behind it.
    #[error("{0}")]
    Other(#[source] io::Error),
}

process_hub_core::debug_as_sentence!(ConnectError);

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind as Kind;
        match error.kind() {
            Kind::ConnectionRefused => ConnectError::Refused,
            Kind::TimedOut | Kind::HostUnreachable | Kind::NetworkUnreachable => ConnectError::Unreachable,
            _ => ConnectError::Other(error),
        }
    }
}
