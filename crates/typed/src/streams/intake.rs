//! The subscribers' side of all sessions, as a state machine: which feeds fetch from which node, and their requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use process_hub_core::id::NodeId;

use super::session::Session;
use super::wire::{Address, Body, Datagram, Frame, LOGS_PORT, Push, Request};

/// A node with publishers.
#[derive(Debug)]
struct Peer {
    session: Session,
    /// The ports of the feeds that fetch from it.
    feeds: BTreeSet<u64>,
    requests: VecDeque<Request>,
}

#[derive(Debug)]
pub(super) struct Intake {
    peers: BTreeMap<NodeId, Peer>,
    /// Begins at random, so that no session of an earlier incarnation of this node has the same id.
    last_session: u64,
    /// The feeds whose sessions have ended.
    orphans: Vec<u64>,
}

impl Intake {
    pub(super) fn new(random: u64) -> Self {
        Self { peers: BTreeMap::new(), last_session: random, orphans: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Queues a feed's requests, each for its node.
    pub(super) fn queue(&mut self, requests: Vec<(NodeId, Request)>) {
        for (node, request) in requests {
            self.queue_one(node, request);
        }
    }

    fn queue_one(&mut self, node: NodeId, request: Request) {
        let peer = self.peers.entry(node).or_insert_with(|| {
            self.last_session = self.last_session.wrapping_add(1);
            Peer {
                session: Session::new(self.last_session),
                feeds: BTreeSet::new(),
                requests: VecDeque::new(),
            }
        });

        match &request {
            Request::Fetch { port, topic, .. } if !topic.is_private() => _ = peer.feeds.insert(*port),
            Request::Forget { port, topic } if !topic.is_private() => _ = peer.feeds.remove(port),
            _ => {}
        }
        peer.requests.push_back(request);
    }

    pub(super) fn receive(&mut self, node: &NodeId, frame: Frame<Push>) -> Vec<Push> {
        let Some(session) = self.session(node, frame.session) else { return Vec::new() };
        let pushes = session.receive(frame);
        if pushes.is_err() {
            self.end_session(node);
        }
        pushes.unwrap_or_default()
    }

    pub(super) fn receive_reset(&mut self, node: &NodeId, session: u64) {
        if self.session(node, session).is_some() {
            self.end_session(node);
        }
    }

    pub(super) fn end_session(&mut self, node: &NodeId) {
        self.orphans
            .extend(self.peers.remove(node).into_iter().flat_map(|peer| peer.feeds));
    }

    pub(super) fn tick(&mut self) {
        let ended = self.peers.extract_if(.., |_, peer| {
            let is_unused = peer.feeds.is_empty() && peer.requests.is_empty();
            is_unused || peer.session.tick().is_err()
        });
        self.orphans.extend(ended.flat_map(|(_, peer)| peer.feeds));
    }

    /// The feeds that must fetch again.
    pub(super) fn take_orphans(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.orphans)
    }

    /// Adds all datagrams that are due to `datagrams`.
    pub(super) fn flush(&mut self, datagrams: &mut Vec<(NodeId, Datagram)>) {
        for (node, Peer { session, requests, .. }) in &mut self.peers {
            let mut next_request = || {
                let request = requests.pop_front()?;
                let size = request.size();
                Some((request, size))
            };
            while let Some(frame) = session.send(&mut next_request) {
                let to = Address { node: node.clone(), port: LOGS_PORT };
                datagrams.push(to.datagram(Body::Requests(frame)));
            }
        }
    }

    fn session(&mut self, node: &NodeId, id: u64) -> Option<&mut Session> {
        let session = &mut self.peers.get_mut(node)?.session;
        (session.id() == id).then_some(session)
    }
}
