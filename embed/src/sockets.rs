//! The connections of a node.

use core::time::Duration;

use process_hub_core::driver::SearchEvent;
use process_hub_core::id::{Addr, NodeId};
use process_hub_core::links::LinkId;

/// Streams of bytes, such as TCP connections. No method may block. `conformance::check_sockets` tests an implementation.
pub trait Sockets {
    /// Accepts the waiting connections, and calls `name` for each. Closes a connection for which `name` returns `None`.
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>);

    /// Reports the events since the last call, in order. Limit the bytes of one call, so that a flood cannot stall the
    /// loop.
    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>));

    /// Begins to connect. If that fails, [`poll`](Self::poll) reports the connection as refused or closed.
    fn connect(&mut self, link: LinkId, addr: &str);

    /// Writes some of the bytes, and returns how many: 0 while the connection is full, broken or not established. The
    /// next call for this connection begins with the remaining bytes. Do not write to a socket that is still connecting:
    /// the write would take the refusal that `poll` must report.
    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize;

    /// Closes a connection, or gives up the attempt to connect. The written bytes must still arrive, even if the peer's
    /// bytes are unread.
    fn close(&mut self, link: LinkId);

    /// Begins to look up `addr` if it is a host name, and returns whether it is. `poll` then reports
    /// [`SocketEvent::Resolved`] or a closed connection, and the node dials each new address. After `false`, which is
    /// the default, the node calls [`connect`](Self::connect), and so reaches only one of the nodes behind a name.
    fn look_up(&mut self, _link: LinkId, _addr: &str) -> bool {
        false
    }

    /// How long the loop may sleep if no socket has a new event. Return zero while `poll` has something left to report,
    /// such as unread bytes or a dial that has failed at once. By default the sockets set no limit.
    fn max_sleep(&self) -> Option<Duration> {
        None
    }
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
    /// A [look-up](Sockets::look_up) has found these addresses.
    Resolved(LinkId, &'a [Addr]),
    /// A dial or a look-up has failed with this error of the system, which the node logs. Report `Closed` after it.
    Failed(LinkId, &'a str),
}
