//! A network that can be partitioned, built from a TCP proxy in front of each node.
//!
//! Each node advertises its proxy's address. The proxy reads the dialling node's name from the first bytes of a
//! connection, so a link can be cut by the names of its two ends, regardless of which end opened it.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

/// The names of the dialling node and the dialled node.
type LinkEnds = (String, String);

/// The proxied network between the demo's nodes, in which links can be cut and restored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    names: BTreeSet<String>,
    /// Each open link, with its streams from the dialler to the proxy and from the proxy to the node.
    open_links: Vec<(LinkEnds, TcpStream, TcpStream)>,
    cut_links: BTreeSet<LinkEnds>,
}

/// The proxy listener in front of a node. It is bound before the node starts, so the node can advertise its address.
#[derive(Debug)]
pub(crate) struct Proxy {
    name: String,
    listener: TcpListener,
    pub(crate) addr: String,
}

impl Network {
    /// Binds a proxy for the node `name` on a free port. It accepts no connections until [`Network::open`].
    pub(crate) fn bind_proxy(&self, name: &str) -> io::Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let addr = listener.local_addr()?.to_string();
        self.state().names.insert(name.to_owned());
        Ok(Proxy { name: name.to_owned(), listener, addr })
    }

    /// Starts forwarding the proxy's connections to the node at `target`, except those from nodes that are cut off.
    pub(crate) fn open(&self, door: Proxy, target: &str) {
        let network = self.clone();
        let target = target.to_owned();
        thread::spawn(move || {
            for stream in door.listener.incoming().map_while(Result::ok) {
                let network = network.clone();
                let name = door.name.clone();
                let target = target.clone();
                // Ignore errors: the nodes notice a failed link themselves.
                thread::spawn(move || network.forward(stream, &name, &target));
            }
        });
    }

    /// Cuts the links between every node in `left` and every node in `right`, in both directions.
    pub(crate) fn cut(&self, left: &[&str], right: &[&str]) {
        let mut state = self.state();
        for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b))) {
            state.cut_links.insert((a.to_owned(), b.to_owned()));
            state.cut_links.insert((b.to_owned(), a.to_owned()));
        }

        let State { open_links: open, cut_links: cut, .. } = &mut *state;
        open.retain(|(pair, near, far)| {
            let keep = !cut.contains(pair);
            if !keep {
                close(near, far);
            }
            keep
        });
    }

    /// Removes all cuts. The nodes reconnect by themselves.
    pub(crate) fn heal(&self) {
        self.state().cut_links.clear();
    }

    fn forward(&self, mut near: TcpStream, to: &str, target: &str) -> io::Result<()> {
        let mut bytes = [0; 4_096];
        let read = near.read(&mut bytes)?;
        let first = &bytes[..read];
        let Some(from) = self.identify_dialler(first, to) else { return Ok(()) };

        let mut far = TcpStream::connect(target)?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;

        let pair = (from, to.to_owned());
        if !self.register_link(pair, &near, &far)? {
            return Ok(());
        }

        far.write_all(first)?;
        let back_from = far.try_clone()?;
        let back_to = near.try_clone()?;
        thread::spawn(move || pump(back_from, back_to));
        pump(near, far);
        Ok(())
    }

    /// Records an open link. Returns `false` instead if its two nodes are cut off from each other.
    fn register_link(&self, pair: LinkEnds, near: &TcpStream, far: &TcpStream) -> io::Result<bool> {
        let mut state = self.state();
        if state.cut_links.contains(&pair) {
            return Ok(false);
        }

        // Forget links that have closed, which no longer have a peer address.
        state.open_links.retain(|(_, near, _)| near.peer_addr().is_ok());
        state.open_links.push((pair, near.try_clone()?, far.try_clone()?));
        Ok(true)
    }

    /// Identifies the dialling node by searching the first bytes for a known name, encoded with a length prefix.
    fn identify_dialler(&self, first: &[u8], to: &str) -> Option<String> {
        let is_named = |name: &&String| {
            let mut written = vec![u8::try_from(name.len()).unwrap_or(u8::MAX)];
            written.extend_from_slice(name.as_bytes());
            first.windows(written.len()).any(|window| window == written)
        };
        self.state().names.iter().filter(|name| *name != to).find(is_named).cloned()
    }

    /// Locks the state, ignoring poisoning: a panic cannot leave it half updated.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn pump(mut from: TcpStream, mut to: TcpStream) {
    // When this direction ends, with or without an error, close the other one too.
    let _ = io::copy(&mut from, &mut to);
    close(&from, &to);
}

fn close(near: &TcpStream, far: &TcpStream) {
    // Ignore errors: a stream may be closed already.
    let _ = (near.shutdown(Shutdown::Both), far.shutdown(Shutdown::Both));
}
