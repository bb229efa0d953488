//! The model's cluster: its nodes, the ordered message streams between them, and the faults that may still occur.

use crate::handover::Partner;
use crate::hub::Hub;
use crate::locks::Histories;
use crate::node::{Effect, Event, Node};
use crate::truth::Truth;
use crate::words::{Body, Boot, Message, NODES, Phase};

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    pub(crate) nodes: [Node; NODES],
    /// The last incarnation of each node.
    pub(crate) boots: [Boot; NODES],
    /// Messages in flight by sender and receiver, oldest first.
    pub(crate) wires: [[Vec<Message>; NODES]; NODES],
    /// Which directions of which links are cut, by sender and receiver.
    pub(crate) cut: [[bool; NODES]; NODES],
    pub(crate) budget: Budget,
    /// Which requests of the script were made: one bit each.
    pub(crate) asked: u8,
    pub(crate) now: u8,
    pub(crate) histories: Histories,
    pub(crate) truth: Truth,
}

/// The remaining budget of each fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) crashes: u8,
    pub(crate) restarts: u8,
    /// One direction of one link is cut.
    pub(crate) cuts: u8,
    /// One node is cut off from all others.
    pub(crate) splits: u8,
    /// A node wrongly considers a running peer down.
    pub(crate) suspicions: u8,
    /// A stream loses its messages in flight.
    pub(crate) losses: u8,
    /// An instance fails, and starts again after a back-off.
    pub(crate) failures: u8,
    /// An instance ends by itself, for good.
    pub(crate) ends: u8,
    /// An instance's `begin_serving` fails.
    pub(crate) callbacks: u8,
    pub(crate) ticks: u8,
}

/// All ordered pairs of nodes.
pub(crate) fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..NODES).flat_map(|a| (0..NODES).filter(move |b| *b != a).map(move |b| (a, b)))
}

impl Cluster {
    pub(crate) fn up(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_up())
    }

    pub(crate) fn is_cut(&self) -> bool {
        pairs().any(|(from, to)| self.cut[from][to])
    }

    /// Whether a link is cut in either direction.
    pub(crate) fn is_parted(&self, a: usize, b: usize) -> bool {
        self.cut[a][b] || self.cut[b][a]
    }

    pub(crate) fn step(&mut self, hub: &Hub, at: usize, event: Event) {
        let keeps_history = hub.leases && hub.hands_over();
        let before = keeps_history.then(|| self.nodes[at].clone());
        let was_beginning = self.nodes[at].is_beginning(0);
        let effects = self.nodes[at].step(hub, self.now, event);
        if let Some(before) = &before {
            self.histories.record_step(before, &self.nodes[at]);
        }

        // Record which nodes are still in touch before applying the effects: a node that drops a member may act on the
        // loss in the same step.
        self.truth.part(&self.nodes);

        // A successor counts from its order to serve, as any other instance counts from its start.
        let node = &self.nodes[at];
        let is_successor = node.own().claims[0].is_some_and(|claim| claim.phase != Phase::Serving);
        if is_successor && node.is_beginning(0) && !was_beginning {
            self.truth.begins(&self.nodes, at, 0);
        }

        for effect in effects {
            match effect {
                Effect::Send { to, body } => self.send(at, to, body),
                Effect::Serves { child } => {
                    self.truth.begins(&self.nodes, at, child);
                    self.truth.serves_again(hub, &self.nodes, at, child);
                    self.truth.uses_state(hub, &mut self.nodes, at, child);
                }
                Effect::ServesAgain { child } => {
                    self.truth.serves_again(hub, &self.nodes, at, child);
                    self.truth.uses_state(hub, &mut self.nodes, at, child);
                }
                Effect::Overtakes { absent } if keeps_history => self.histories.record_start(at, absent),
                Effect::Overtakes { .. } => {}
                Effect::HandsOver { child, heir } => {
                    let source =
                        Partner { node: at, boot: self.nodes[at].boot, sequence: self.nodes[at].sequences[child] };
                    let state = self.nodes[at].instances[child].state;
                    if self.nodes[heir.node].is_up() {
                        self.step(hub, heir.node, Event::Offered { child, heir, source, state });
                    }
                }
                Effect::Aborts { child, heir } if self.nodes[heir.node].is_up() => {
                    let token = self.nodes[at].token;
                    self.step(hub, heir.node, Event::Aborted { child, heir, token });
                }
                Effect::Aborts { .. } => {}
                Effect::Promoted { child } => self.truth.promoted(&self.nodes, at, child),
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, body: Body) {
        let boot = self.nodes[from].boot;
        let begins = |body: &Body| matches!(body, Body::Listing(..) | Body::Hello { .. });
        let begins_before = || {
            self.wires[from][to]
                .iter()
                .any(|message| matches!(message.body, Body::Listing(..)))
        };

        // If the receiver has dropped the sender, the message is lost, unless it begins a new stream or follows a
        // `Listing` in flight that begins one.
        let is_followed = begins(&body) || self.nodes[to].peers[from] == boot || begins_before();
        if !self.cut[from][to] && self.nodes[to].is_up() && is_followed {
            self.wires[from][to].push(Message { boot, body });
        }
    }

    pub(crate) fn deliver(&mut self, hub: &Hub, from: usize, to: usize) {
        let message = self.wires[from][to].remove(0);
        self.step(hub, to, Event::Message { from, message });
    }

    /// Whether `node` needs anti-entropy with `other`. It does if `other` knows a change that neither `node` nor any
    /// message on its way to `node` has. It also does if `node` is a child's home, and `other` reports an instance of a
    /// start that `node` has not seen.
    pub(crate) fn lags(&self, hub: &Hub, node: &Node, other: &Node) -> bool {
        (0..hub.children)
            .filter(|child| node.declared[*child] != other.declared[*child])
            .any(|child| {
                let mut known = node.declared[child];
                let is_unknown = node.reports[other.at].claims[child].is_some_and(|claim| !known.has_seen(claim.start));

                for message in self.wires.iter().flat_map(|wires| &wires[node.at]) {
                    match &message.body {
                        Body::Listing(_, declared) => known.merge(hub, &declared[child]),
                        Body::Declare { child: of, change } if *of == child => known.merge(hub, change),
                        _ => {}
                    }
                }

                let before = known;
                known.merge(hub, &other.declared[child]);
                known != before || is_unknown && hub.home(child, &node.view) == Some(node.at)
            })
    }

    /// Sends a hello from `at` to `other`, which asks `other` to begin its stream of messages to `at`.
    pub(crate) fn greet(&mut self, at: usize, other: usize) {
        let node = &self.nodes[at];
        let body = Body::Hello { joining: node.joining, acted: node.own().acted };
        self.wires[at][other].push(Message { boot: node.boot, body });
    }

    pub(crate) fn lose_sight(&mut self, hub: &Hub, at: usize, of: usize) {
        self.wires[of][at].clear();
        self.step(hub, at, Event::MemberDown { node: of });
    }

    /// Drops the messages in flight on a stream, and restarts the stream.
    pub(crate) fn lose_tail(&mut self, hub: &Hub, from: usize, to: usize) {
        self.wires[from][to].clear();
        self.restart_stream(hub, from, to);
    }

    fn restart_stream(&mut self, hub: &Hub, from: usize, to: usize) {
        if self.nodes[from].is_up() && self.nodes[from].streams.has(to) {
            self.step(hub, from, Event::Gap { to });
        }
    }

    pub(crate) fn crash(&mut self, at: usize) {
        self.nodes[at] = Node { lease: self.nodes[at].lease, ..Node::down(at) };
        self.truth.forget(at);
        for wires in &mut self.wires {
            wires[at].clear();
        }
    }

    pub(crate) fn boot(&mut self, hub: &Hub, at: usize) {
        self.boots[at] += 1;
        self.wires[at].iter_mut().for_each(Vec::clear);
        let lease = self.nodes[at].lease.restored(hub, self.now);
        self.nodes[at] = Node { lease, ..Node::starting(at, self.boots[at]) };
    }

    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.cut[from][to] = true;
        self.wires[from][to].clear();
    }

    pub(crate) fn heal(&mut self, hub: &Hub) {
        let cut = std::mem::take(&mut self.cut);
        for (from, to) in pairs().filter(|(from, to)| cut[*from][*to]) {
            self.restart_stream(hub, from, to);
        }
    }

    pub(crate) fn tick(&mut self, hub: &Hub) {
        self.now += 1;
        for at in 0..NODES {
            if self.nodes[at].is_up() {
                self.step(hub, at, Event::Tick);
            }
        }
    }

    pub(crate) fn grant_lease(&mut self, hub: &Hub, to: usize, by: usize) {
        let view = self.nodes[to].view;
        let in_my_view = self.nodes[by].grant_lease(to, self.now, &view);
        self.step(hub, to, Event::Lease { by, in_my_view });
    }
}
