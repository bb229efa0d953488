//! The state of the model. Large parts are shared between states and hashed once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use process_hub_core::driver::testing::Instances;
use process_hub_core::id::{Boot, ChildId};
use process_hub_core::internals::HubMessage;
use process_hub_core::spec::Role;
use process_hub_core::{Hub, Time};

use crate::act::Action;
use crate::print;

/// How many nodes there are.
pub(crate) const NODES: usize = 3;

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    pub(crate) body: HubMessage,
    /// The incarnations of the receiver and of the sender.
    pub(crate) boots: (Boot, Boot),
    fingerprint: u64,
}

impl InFlight {
    pub(crate) fn new(body: HubMessage, boots: (Boot, Boot)) -> Self {
        let print = print::of(&(&body, boots));
        Self { body, boots, fingerprint: print }
    }
}

/// One run of a child, as the driver of its node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Instance {
    pub(crate) child: ChildId,
    pub(crate) phase: InstancePhase,
    pub(crate) role: Role,
    /// A bit mask of the nodes that have shared a view with this instance's node ever since the instance started.
    pub(crate) shared_view: u8,
    /// Like `shared_view`, but since the instance became active.
    pub(crate) active_shared_view: u8,
}

/// The phase of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum InstancePhase {
    Starting,
    Serving,
    /// The instance was asked to stop, and has not reported its exit yet.
    Ending {
        /// Whether the instance had finished starting.
        was_up: bool,
    },
}

/// One node that is up.
#[derive(Clone, Debug)]
pub(crate) struct LiveNode {
    pub(crate) hub: Arc<Hub>,
    /// Checks the hub's effects, and decides the phases of `instances`.
    pub(crate) host: Arc<Instances>,
    pub(crate) now: Time,
    fingerprint: u64,
    /// A bit mask of the nodes whose current incarnation is in this node's view.
    pub(crate) sees: u8,
    pub(crate) instances: BTreeMap<u64, Instance>,
    /// The children that this incarnation knows to be stopped.
    pub(crate) removed: BTreeSet<ChildId>,
}

impl LiveNode {
    pub(crate) fn new(hub: Hub, now: Time) -> Self {
        let print = print::of_hub(&hub, now);
        Self {
            hub: Arc::new(hub),
            host: Arc::default(),
            now,
            fingerprint: print,
            sees: 0,
            instances: BTreeMap::new(),
            removed: BTreeSet::new(),
        }
    }

    pub(crate) fn advance(&mut self, hub: Hub, host: Instances, now: Time) {
        for (instance, hosted) in self.instances.values_mut().zip(host.iter()) {
            instance.phase = match (hosted.ending, hosted.up) {
                (true, was_up) => InstancePhase::Ending { was_up },
                (false, true) => InstancePhase::Serving,
                (false, false) => InstancePhase::Starting,
            };
        }

        self.fingerprint = print::of_hub(&hub, now);
        self.hub = Arc::new(hub);
        self.host = Arc::new(host);
        self.now = now;
    }

    /// This node's instances of a child, in any phase.
    pub(crate) fn instances_of(&self, child: &ChildId) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(move |instance| instance.child == *child)
    }
}

/// The status of a peer, as a node's membership layer reports it to the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PeerStatus {
    /// The peer is up and reachable.
    Up,
    /// The link broke, but the peer is not yet considered down.
    Broken,
    /// The peer is considered down.
    Down,
}

/// The remaining budget of faults and timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    /// Messages that are lost, although the link stays.
    pub(crate) losses: u8,
    /// Messages that are delivered twice.
    pub(crate) repeats: u8,
    /// Messages that overtake their predecessor.
    pub(crate) overtakes: u8,
    /// Timers that fire although something else could still happen first.
    pub(crate) wakes: u8,
    /// Nodes that crash.
    pub(crate) crashes: u8,
    /// Crashed nodes that restart with no state.
    pub(crate) restarts: u8,
    /// Nodes that are cut off.
    pub(crate) cuts: u8,
    /// How many more times the scheduler may postpone the oldest due action.
    pub(crate) delays: u8,
}

/// A state of the whole cluster.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) nodes: [Option<LiveNode>; NODES],
    pub(crate) boots: [Boot; NODES],
    /// Which pairs of nodes have a link.
    pub(crate) linked: [[bool; NODES]; NODES],
    pub(crate) peer_status: [[PeerStatus; NODES]; NODES],
    /// Messages in flight by sender and receiver, oldest first.
    pub(crate) wires: BTreeMap<(usize, usize), VecDeque<Arc<InFlight>>>,
    pub(crate) budget: Budget,
    /// How many of the client's requests were made, and how often each was answered.
    pub(crate) asked: usize,
    pub(crate) answers: BTreeMap<u64, u8>,
    /// The due actions, oldest first. Used only if `Scenario::delays` limits how often they may be reordered.
    pub(crate) agenda: VecDeque<Action>,
    /// The names of the invariants, such as `UNDONE`, that a transition has violated.
    pub(crate) broken: BTreeSet<&'static str>,
}

impl State {
    /// The nodes that are up.
    pub(crate) fn alive(&self) -> impl Iterator<Item = (usize, &LiveNode)> {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(at, side)| Some((at, side.as_ref()?)))
    }

    /// Whether two nodes that are up have each other in their views.
    pub(crate) fn is_mutual(&self, a: usize, b: usize) -> bool {
        let sees = |from: usize, to: usize| self.nodes[from].as_ref().is_some_and(|side| side.sees & (1 << to) != 0);
        sees(a, b) && sees(b, a)
    }

    /// Whether both nodes are up and have no link between them.
    pub(crate) fn is_parted(&self, a: usize, b: usize) -> bool {
        self.nodes[a].is_some() && self.nodes[b].is_some() && !self.linked[a][b]
    }
}

// States are compared by fingerprint. With 64 bits and a few million states, collisions are unlikely.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for side in &self.nodes {
            side.as_ref()
                .map(|side| (side.fingerprint, &side.instances, &side.removed))
                .hash(hasher);
        }

        (self.boots, self.linked, self.peer_status, self.budget).hash(hasher);
        for (ends, letters) in &self.wires {
            ends.hash(hasher);
            letters.len().hash(hasher);
            for letter in letters {
                letter.fingerprint.hash(hasher);
            }
        }
        (self.asked, &self.answers, &self.agenda, &self.broken).hash(hasher);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        print::of(self) == print::of(other)
    }
}

impl Eq for State {}
