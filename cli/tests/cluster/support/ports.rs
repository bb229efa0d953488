//! Keeps the ports of ended nodes from other tests. Otherwise a node could not restart at its address, and its peers
//! could dial into the cluster of another test.

use std::cell::RefCell;
use std::net::SocketAddr;

use tokio::net::TcpSocket;

thread_local! {
    static RESERVED: RefCell<Vec<TcpSocket>> = const { RefCell::new(Vec::new()) };
}

/// Binds the IPv4 address `addr` without listening, until the calling test ends. The port then refuses connections and
/// is not handed out as a free one, but a node can still listen at it. Only Linux allows the latter, so elsewhere the
/// port is released at once.
pub(crate) fn reserve(addr: &str) -> Option<SocketAddr> {
    let socket = TcpSocket::new_v4().ok()?;
    socket.set_reuseaddr(true).ok()?;
    socket.bind(addr.parse().ok()?).ok()?;

    let bound = socket.local_addr().ok();
    if cfg!(target_os = "linux") {
        RESERVED.with_borrow_mut(|reserved| reserved.push(socket));
    }

    bound
}

/// A reserved loopback address at which nothing listens.
pub(crate) fn closed() -> SocketAddr {
    reserve("127.0.0.1:0").unwrap()
}
