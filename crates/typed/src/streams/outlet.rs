//! The publishers' side of all sessions, as a state machine: which node has fetched which log, and what is due to it.
//!
//! A fetch *stands* once it names a position in its log's numbering: the node then gets each further event unasked, as
//! far as its session has credit. A slow node costs no memory here, because a frame is filled from the logs only when it
//! can be sent.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::NodeId;

use super::logs::Logs;
use super::seats::Seats;
use super::session::Session;
use super::wire::{Address, Batch, Body, Datagram, Frame, LOGS_PORT, Position, Push, Request, SubscriberId, Topic};

/// A log, and the port of the feed that fetches it.
type FetchKey = (Topic, u64);

#[derive(Debug)]
struct Fetch {
    after: Option<Position>,
    is_due: bool,
}

/// A node with subscribers.
#[derive(Debug)]
struct Peer {
    session: Session,
    fetches: BTreeMap<FetchKey, Fetch>,
    /// The fetches that may have an answer. Those of single subscribers go first, so that no published event overtakes
    /// an earlier one for a single subscriber.
    due_first: VecDeque<FetchKey>,
    due_later: VecDeque<FetchKey>,
    refusals: VecDeque<Push>,
}

impl Peer {
    fn new(session: u64) -> Self {
        Self {
            session: Session::new(session),
            fetches: BTreeMap::new(),
            due_first: VecDeque::new(),
            due_later: VecDeque::new(),
            refusals: VecDeque::new(),
        }
    }

    fn fetch(&mut self, key: FetchKey, after: Option<Position>) {
        let queue = if key.0.is_private() {
            &mut self.due_first
        } else {
            &mut self.due_later
        };
        let former = self.fetches.insert(key.clone(), Fetch { after, is_due: true });
        if !former.is_some_and(|former| former.is_due) {
            queue.push_back(key);
        }
    }

    fn mark_due(&mut self, topic: &Topic) {
        let queue = if topic.is_private() {
            &mut self.due_first
        } else {
            &mut self.due_later
        };
        for (key, fetch) in self.fetches.range_mut((topic.clone(), 0)..=(topic.clone(), u64::MAX)) {
            if !std::mem::replace(&mut fetch.is_due, true) {
                queue.push_back(key.clone());
            }
        }
    }
}

/// The next answer to a due fetch. The session is left out, so that it can ask for answers while it fills a frame.
fn next_answer(
    fetches: &mut BTreeMap<FetchKey, Fetch>,
    due: &mut VecDeque<FetchKey>,
    logs: &Logs,
) -> Option<(FetchKey, Batch)> {
    loop {
        let key = due.pop_front()?;
        let Some(fetch) = fetches.get_mut(&key) else { continue };
        let Some(batch) = logs.answer(&key.0, fetch.after) else {
            fetch.is_due = false;
            continue;
        };

        if key.0.is_private() || batch.keeps_standing(fetch.after) {
            fetch.after = Some(batch.after());
            due.push_back(key.clone());
        } else {
            fetches.remove(&key);
        }
        return Some((key, batch));
    }
}

#[derive(Debug, Default)]
pub(super) struct Outlet {
    pub(super) logs: Logs,
    pub(super) seats: Seats,
    peers: BTreeMap<NodeId, Peer>,
    /// The sessions that their subscribers' nodes must begin again.
    resets: Vec<(NodeId, u64)>,
}

impl Outlet {
    /// Whether the outlet needs no ticks.
    pub(super) fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.peers.is_empty() && !self.seats.has_doubts()
    }

    /// Whether an instance has recent events or subscribers.
    pub(super) fn is_followed(&self, epoch: u64) -> bool {
        let topic = Topic::Instance(epoch);
        let fetches = |peer: &Peer| {
            let mut of_topic = peer.fetches.range((topic.clone(), 0)..=(topic.clone(), u64::MAX));
            of_topic.next().is_some()
        };
        self.logs.contains(&topic) || self.peers.values().any(fetches)
    }

    pub(super) fn receive(&mut self, now: Time, node: &NodeId, frame: Frame<Request>) {
        let id = frame.session;
        let is_known = self.session_of(node).is_some_and(|session| session.id() == id);
        if !is_known {
            let is_first = frame.number == 0 && !frame.items.is_empty();
            if !is_first {
                self.resets.push((node.clone(), id));
                return;
            }

            self.drop_peer(node);
            self.peers.insert(node.clone(), Peer::new(id));
        }

        let Some(Ok(requests)) = self.session_of(node).map(|session| session.receive(frame)) else {
            self.drop_peer(node);
            self.resets.push((node.clone(), id));
            return;
        };
        for request in requests {
            self.apply(now, node, request);
        }
    }

    fn apply(&mut self, now: Time, node: &NodeId, request: Request) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        match request {
            Request::Fetch { port, topic, after } => {
                if after.is_none() {
                    // The next fetch is under way for a while, and a move meanwhile must know of this subscriber.
                    self.logs.touch(&topic);
                }
                peer.fetch((topic, port), after);
            }
            Request::Forget { port, topic } => {
                if let Topic::Subscriber { epoch, id } = topic {
                    self.seats.doubt(epoch, id);
                }
                peer.fetches.remove(&(topic, port));
            }
            Request::Arrive { port, epoch, id, value } => {
                self.claim_seat(now, epoch, id, Address { node: node.clone(), port }, value);
            }
            Request::Depart { epoch, id } => self.seats.give_up(epoch, id),
        }
    }

    pub(super) fn claim_seat(&mut self, now: Time, epoch: u64, id: SubscriberId, address: Address, value: Bytes) {
        if !self.seats.is_open(epoch) {
            let reason = "it takes no subscribers there: add `type Subscriber` to its kind, or call \
                          `accept_subscribers` in its `start`";
            return self.send_refusal(address, epoch, id, reason.to_owned());
        }

        // The log may have expired. With its position, the subscriber learns whether it has missed anything.
        if let Some(position) = self.seats.claim(epoch, id, address, value) {
            self.logs.append(now, Topic::Subscriber { epoch, id }, position, None);
        }
    }

    pub(super) fn send_refusal(&mut self, to: Address, epoch: u64, id: SubscriberId, reason: String) {
        if let Some(peer) = self.peers.get_mut(&to.node) {
            peer.refusals.push_back(Push::Refusal { port: to.port, epoch, id, reason });
        }
    }

    /// Adds an event for one subscriber of an instance, unless that subscriber has departed.
    pub(super) fn send_to(&mut self, now: Time, epoch: u64, id: SubscriberId, event: Bytes) {
        if let Some(position) = self.seats.get_mut(epoch, id).and_then(|seat| seat.position.as_mut()) {
            self.logs.append(now, Topic::Subscriber { epoch, id }, *position, Some(event));
            *position = position.plus(1);
        }
    }

    pub(super) fn lose_node(&mut self, node: &NodeId) {
        self.drop_peer(node);
        self.seats.lose_node(node);
    }

    pub(super) fn tick(&mut self, now: Time) {
        self.logs.sweep(now);
        self.seats.tick();

        let mut ended = Vec::new();
        for (node, peer) in &mut self.peers {
            if peer.session.tick().is_err() {
                ended.push(node.clone());
            }
        }

        for node in ended {
            self.drop_peer(&node);
        }
    }

    /// Adds all datagrams that are due to `datagrams`.
    pub(super) fn flush(&mut self, datagrams: &mut Vec<(NodeId, Datagram)>) {
        for topic in self.logs.take_changed() {
            self.peers.values_mut().for_each(|peer| peer.mark_due(&topic));
        }

        for (node, session) in self.resets.drain(..) {
            datagrams.push(Address { node, port: LOGS_PORT }.datagram(Body::Reset { session }));
        }

        for (node, Peer { session, fetches, due_first, due_later, refusals }) in &mut self.peers {
            let mut next_push = || {
                let push = refusals.pop_front().or_else(|| {
                    let first = next_answer(fetches, due_first, &self.logs);
                    let ((topic, port), batch) = first.or_else(|| next_answer(fetches, due_later, &self.logs))?;
                    Some(Push::of(port, &topic, batch))
                })?;
                let size = push.size();
                Some((push, size))
            };
            while let Some(frame) = session.send(&mut next_push) {
                datagrams.push(Address { node: node.clone(), port: LOGS_PORT }.datagram(Body::Pushes(frame)));
            }
        }
    }

    fn session_of(&mut self, node: &NodeId) -> Option<&mut Session> {
        self.peers.get_mut(node).map(|peer| &mut peer.session)
    }

    /// Forgets a node's fetches. Its subscribers keep their seats for a while, since it may begin another session.
    fn drop_peer(&mut self, node: &NodeId) {
        let Some(peer) = self.peers.remove(node) else { return };
        for (topic, _) in peer.fetches.into_keys() {
            if let Topic::Subscriber { epoch, id } = topic {
                self.seats.doubt(epoch, id);
            }
        }
    }
}
