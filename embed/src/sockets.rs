//! The connections of a node.

use process_hub_core::driver::SearchEvent;
use process_hub_core::id::NodeId;
use process_hub_core::links::LinkId;

/// Streams of bytes, such as TCP connections. No method may block.
pub trait Sockets {
    /// Accepts the waiting connections, and calls `name` for each. Closes a connection for which `name` returns `None`.
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>);

    /// Reports the events since the last call, in order. Limit the bytes of one call, so that a flood cannot stall the
    /// loop.
    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>));

    /// Begins to connect. If that fails, [`poll`](Self::poll) reports the connection as refused or closed.
    fn connect(&mut self, link: LinkId, addr: &str);

    /// Writes some of the bytes, and returns how many: 0 while the connection is full, broken or not established. The
    /// next call for this connection begins with the remaining bytes.
    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize;

    /// Closes a connection, or gives up the attempt to connect.
    fn close(&mut self, link: LinkId);
}

/// An event that [`Sockets::poll`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SocketEvent<'a> {
    /// Bytes have arrived.
    Received(LinkId, &'a [u8]),
    /// The connection has ended or failed.
    Closed(LinkId),
    /// The host has refused the connection. This shows that a process is gone, so its children move at once.
    Refused(LinkId),
    /// The look-up of a host name has begun or ended.
    Search(SearchEvent),
    /// A security layer has authenticated the connection. Report this before the connection's first bytes, with the
    /// binding and the peer's certified names, as for [`Links::secured`](process_hub_core::links::Links::secured).
    Secured(LinkId, [u8; 32], Option<&'a [NodeId]>),
    /// A security layer has ended the connection for this reason, which the node logs.
    Untrusted(LinkId, &'a str),
}
