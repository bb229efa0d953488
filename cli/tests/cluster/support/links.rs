//! What lies between nodes that are to be cut off from each other.

use rand_chacha::ChaCha8Rng;

use super::network::{Door, Network};
use super::process::Node;

/// A network of some nodes, each of which has its place there.
pub(crate) trait Links {
    /// Starts the node of that number, or starts it anew at the same address, and tells it where the others are.
    fn start(&mut self, at: usize, args: &[&str]) -> Node;

    /// Cuts the links between every one of `left` and every one of `right`, in one of the ways that there are; says which.
    fn cut(&mut self, left: &[&str], right: &[&str], dice: &mut ChaCha8Rng) -> String;

    /// Makes everything whole again.
    fn heal(&self);
}

/// `--join` for all of the addresses but that of the node itself.
pub(super) fn join(addrs: &[String], at: usize) -> Vec<&str> {
    let others = addrs.iter().enumerate().filter(|(other, _)| *other != at);
    others.flat_map(|(_, addr)| ["--join", addr]).collect()
}

/// A door in front of each node: links are closed there.
pub(crate) struct Doors {
    network: Network,
    names: Vec<String>,
    /// The doors' addresses: what the nodes tell each other.
    addrs: Vec<String>,
    /// Where the nodes listen, behind their doors; and the doors of those that have not been started yet.
    behind: Vec<Result<String, Door>>,
}

impl Doors {
    pub(crate) fn new(names: &[&str]) -> Doors {
        let network = Network::default();
        let doors: Vec<Door> = names.iter().map(|name| network.door(name).unwrap()).collect();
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
