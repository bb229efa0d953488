//! Test networks whose links can be cut.

use rand_chacha::ChaCha8Rng;

use super::network::{Network, Proxy};
use super::process::Node;

/// A test network with a fixed address for each node.
pub(crate) trait Links {
    /// Starts or restarts node number `at` on its fixed address, joining all other nodes.
    fn start(&mut self, at: usize, args: &[&str]) -> Node;

    /// Cuts all links between `left` and `right`. Returns the name of the method used.
    fn cut(&mut self, left: &[&str], right: &[&str], dice: &mut ChaCha8Rng) -> String;

    /// Restores all links.
    fn heal(&self);
}

/// The `--join` arguments for all of `addrs` except the one at index `at`.
pub(super) fn join(addrs: &[String], at: usize) -> Vec<&str> {
    let others = addrs.iter().enumerate().filter(|(other, _)| *other != at);
    others.flat_map(|(_, addr)| ["--join", addr]).collect()
}

/// A network with a TCP [`Proxy`] in front of each node. The proxies cut links by closing connections.
pub(crate) struct Doors {
    network: Network,
    names: Vec<String>,
    /// The proxies' addresses, which the nodes advertise.
    addrs: Vec<String>,
    /// Each node's real listen address, or its unopened proxy if the node has not started yet.
    behind: Vec<Result<String, Proxy>>,
}

impl Doors {
    pub(crate) fn new(names: &[&str]) -> Doors {
        let network = Network::default();
        let doors: Vec<Proxy> = names.iter().map(|name| network.bind_proxy(name).unwrap()).collect();
        let addrs = doors.iter().map(|door| door.addr.clone()).collect();
        let names = names.iter().map(ToString::to_string).collect();
        Doors { network, names, addrs, behind: doors.into_iter().map(Err).collect() }
    }
}

impl Links for Doors {
    fn start(&mut self, at: usize, args: &[&str]) -> Node {
        let listen = self.behind[at].as_deref().unwrap_or("127.0.0.1:0");
        let own = ["--listen", listen, "--advertise", &self.addrs[at]];
        let node = Node::start(&self.names[at], &[args, &own, &join(&self.addrs, at)].concat());
        if let Err(door) = std::mem::replace(&mut self.behind[at], Ok(node.listen.clone())) {
            self.network.open(door, &node.listen);
        }

        node
    }

    fn cut(&mut self, left: &[&str], right: &[&str], _: &mut ChaCha8Rng) -> String {
        self.network.cut(left, right);
        "Closed".to_owned()
    }

    fn heal(&self) {
        self.network.heal();
    }
}
