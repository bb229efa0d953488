//! Simulated TCP: streams of bytes that arrive late and in pieces, break, and stall behind a cut.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::vec::Vec;

use process_hub_core::Time;
use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::{SocketEvent, Sockets};

/// The most nodes of a run.
const NODES: usize = 9;
/// The names of the nodes, which are also their addresses.
pub(super) const NAMES: [&str; NODES] = ["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9"];
/// A host name with a record for each node that listens. Each node finds its own record first, as with glibc.
pub(super) const SHARED_NAME: &str = "all";
/// A further record of that name, at which no node listens.
const STALE_RECORD: &str = "gone";

pub(super) struct Net {
    rng: ChaCha8Rng,
    /// The open ends. The numbers of a connection's two ends differ in their last bit.
    ends: BTreeMap<u64, End>,
    connections: u64,
    pub(super) listens: [bool; NODES],
    /// The node that reaches no other.
    pub(super) isolated_node: Option<usize>,
    /// When a full socket of each node takes bytes again.
    writable_at: [Option<Time>; NODES],
}

struct End {
    node: usize,
    peer: usize,
    /// `None` until the connection is accepted.
    link: Option<LinkId>,
    arrivals: VecDeque<(Time, Arrival)>,
}

enum Arrival {
    Connection,
    Bytes(Vec<u8>),
    Closed,
    Refused,
    /// The answer to a look-up, on an end without a peer.
    Records(Vec<Addr>),
}

impl End {
    fn due(&self, cut: Option<usize>) -> Option<Time> {
        let is_cut = self.node != self.peer && cut.is_some_and(|cut| cut == self.node || cut == self.peer);
        self.arrivals.front().filter(|_| !is_cut).map(|(at, _)| *at)
    }
}

impl Net {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: ChaCha8Rng::seed_from_u64(seed),
            ends: BTreeMap::new(),
            connections: 0,
            listens: [false; NODES],
            isolated_node: None,
            writable_at: [None; NODES],
        }
    }

    /// When a node's sockets next have an event.
    pub(super) fn due(&self, node: usize) -> Option<Time> {
        let arrivals = self
            .ends
            .values()
            .filter(|end| end.node == node)
            .filter_map(|end| end.due(self.isolated_node));
        arrivals.chain(self.writable_at[node]).min()
    }

    /// The sockets of one node, for one turn.
    pub(super) fn sockets(&mut self, now: Time, node: usize) -> impl Sockets {
        self.writable_at[node].take_if(|at| *at <= now);
        NodeSockets { net: self, now, node }
    }

    fn send(&mut self, now: Time, to: u64, arrival: Arrival) {
        let at = now + Duration::from_micros(self.rng.random_range(200..3_000));
        for (end, it) in self.ends.get_mut(&to).into_iter().zip([arrival]) {
            end.arrivals.push_back((at, it));
        }
    }

    /// Opens a connection to a node, and returns the number of the dialling end, which the caller adds.
    fn open(&mut self, now: Time, from: usize, to: usize) -> u64 {
        self.connections += 1;
        let dialling = self.connections * 2;
        if self.listens.get(to) == Some(&true) {
            self.ends
                .insert(dialling ^ 1, End { node: to, peer: from, link: None, arrivals: VecDeque::new() });
            self.send(now, dialling ^ 1, Arrival::Connection);
        }

        dialling
    }

    /// A program outside the cluster connects to a node, sends these bytes, and then stays silent.
    pub(super) fn connect_stranger(&mut self, now: Time, node: usize, bytes: Vec<u8>) {
        let dialling = self.open(now, NODES, node);
        self.send(now, dialling ^ 1, Arrival::Bytes(bytes));
    }

    /// Breaks all connections of a node. If its process has ended, only the other ends notice.
    pub(super) fn break_all(&mut self, now: Time, node: usize) {
        for number in Vec::from_iter(self.ends.iter().filter(|(_, end)| end.node == node).map(|(number, _)| *number)) {
            self.send(now, number, Arrival::Closed);
            self.send(now, number ^ 1, Arrival::Closed);
        }
        self.ends.retain(|_, end| end.node != node || self.listens[node]);
    }
}

struct NodeSockets<'a> {
    net: &'a mut Net,
    now: Time,
    node: usize,
}

impl NodeSockets<'_> {
    fn find(&self, link: LinkId) -> Option<u64> {
        let mut ends = self.net.ends.iter();
        ends.find(|(_, end)| end.node == self.node && end.link == Some(link))
            .map(|(number, _)| *number)
    }

    fn remove(&mut self, number: u64) {
        self.net.ends.remove(&number);
        self.net.send(self.now, number ^ 1, Arrival::Closed);
    }
}

impl Sockets for NodeSockets<'_> {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        let Net { ends, isolated_node: cut, .. } = &mut *self.net;
        let mut rejected = Vec::new();
        for (number, end) in ends.iter_mut().filter(|(_, end)| end.node == self.node && end.link.is_none()) {
            if end.due(*cut).is_some_and(|at| at <= self.now) {
                end.arrivals.pop_front();
                end.link = name();
                rejected.extend(end.link.is_none().then_some(*number));
            }
        }

        for number in rejected {
            self.remove(number);
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        let Net { ends, isolated_node: cut, .. } = &mut *self.net;
        ends.retain(|_, end| {
            let Some(link) = end.link.filter(|_| end.node == self.node) else { return true };
            while end.due(*cut).is_some_and(|at| at <= self.now) {
                let last = match end.arrivals.pop_front() {
                    Some((_, Arrival::Bytes(bytes))) => {
                        report(SocketEvent::Received(link, &bytes));
                        continue;
                    }
                    Some((_, Arrival::Records(records))) => {
                        report(SocketEvent::Resolved(link, &records));
                        return false;
                    }
                    Some((_, Arrival::Refused)) => SocketEvent::Refused(link),
                    _ => SocketEvent::Closed(link),
                };

                report(last);
                return false;
            }

            true
        });
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        let addr = if addr == SHARED_NAME { NAMES[self.node] } else { addr };
        let peer = NAMES.iter().position(|name| *name == addr).unwrap_or(NODES);
        let dialling = self.net.open(self.now, self.node, peer);
        self.net
            .ends
            .insert(dialling, End { node: self.node, peer, link: Some(link), arrivals: VecDeque::new() });

        if !self.net.ends.contains_key(&(dialling ^ 1)) {
            self.net.send(self.now, dialling, Arrival::Refused);
        }
    }

    fn look_up(&mut self, link: LinkId, addr: &str) -> bool {
        if addr != SHARED_NAME {
            return false;
        }

        let node = self.node;
        let others = (0..NODES).filter(|other| *other != node && self.net.listens[*other]);
        let live = [node].into_iter().chain(others).map(|at| NAMES[at]);
        let records = live.chain([STALE_RECORD]).map(Into::into).collect();

        let asking = self.net.open(self.now, node, NODES);
        self.net
            .ends
            .insert(asking, End { node, peer: node, link: Some(link), arrivals: VecDeque::new() });
        self.net.send(self.now, asking, Arrival::Records(records));
        true
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let Some(to) = self.find(link).map(|from| from ^ 1).filter(|_| !bytes.is_empty()) else { return 0 };
        let len = match self.net.rng.random_range(0..16) {
            0 => {
                self.net.writable_at[self.node] = Some(self.now + Duration::from_millis(1));
                return 0;
            }
            1 | 2 => self.net.rng.random_range(1..=bytes.len()),
            _ => bytes.len(),
        };
        self.net.send(self.now, to, Arrival::Bytes(bytes[..len].to_vec()));
        len
    }

    fn close(&mut self, link: LinkId) {
        if let Some(number) = self.find(link) {
            self.remove(number);
        }
    }
}
