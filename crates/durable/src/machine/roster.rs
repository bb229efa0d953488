//! Decides which node serves each shard of a kind: its host, or a *stand-in* while the host cannot (rules 46 and 47).
//!
//! Every node decides from its own view of the hub. Nodes with equal views agree. If they differ, a call is refused and
//! repeated, or two nodes serve a child, which the store makes safe.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_typed::core::Time;
use process_hub_typed::core::hashing::{Ring, Spread, stable_hash};
use process_hub_typed::{ChildId, NodeId};

/// How long a shard may run nowhere before it gets a stand-in. An ordinary start or move is quicker.
const VACANCY: Duration = Duration::from_millis(200);

/// A member of the hub.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seat {
    /// Its weight if it may stand in, or else 0.
    pub(crate) weight: u32,
    /// Its weight in the hub's [`Spread`] of the shards, which counts cordoned nodes too.
    pub(crate) share: u32,
    /// Whether its store fails.
    pub(crate) is_failing: bool,
}

/// The hub as this node sees it.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) seats: BTreeMap<NodeId, Seat>,
    pub(crate) is_locked: bool,
}

impl View {
    /// Whether the node that serves a shard is failing.
    pub(crate) fn fails(&self, server: &Server, placed: &Placed) -> bool {
        let host = if let Placed::On(host) = placed { Some(host) } else { None };
        server
            .node()
            .or(host)
            .and_then(|node| self.seats.get(node))
            .is_some_and(|seat| seat.is_failing)
    }
}

/// A shard's entry in the registry.
#[derive(Clone, Debug)]
pub(crate) enum Placed {
    /// The shard is missing, or belongs to another store.
    Undeclared,
    Nowhere,
    On(NodeId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    /// The hub delivers calls to the shard, which runs or is about to.
    Shard,
    /// The shard runs on this node, but the hub is locked here.
    Host(NodeId),
    StandIn(NodeId),
    /// Calls go to the hub, and wait for the shard.
    Missing,
}

impl Server {
    /// The node to call instead of the shard.
    pub(crate) fn node(&self) -> Option<&NodeId> {
        match self {
            Self::Host(node) | Self::StandIn(node) => Some(node),
            Self::Shard | Self::Missing => None,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    kind: &'static str,
    /// The shards without a host, and when each needs a stand-in.
    vacancies: BTreeMap<ChildId, Time>,
    /// Each member's weight and share when the last stand-in was chosen. `ring` and `spread` follow from these, and are
    /// costly to build.
    weights: Vec<(NodeId, u32, u32)>,
    ring: Ring,
    spread: Spread,
}

impl Roster {
    pub(crate) fn new(kind: &'static str) -> Self {
        Self { kind, ..Self::default() }
    }

    pub(crate) fn choose(
        &mut self,
        now: Time,
        view: &View,
        shard: &ChildId,
        placed: &Placed,
        before: &Server,
    ) -> Server {
        let vacancy = self.vacancies.remove(shard);
        let host = match placed {
            Placed::Undeclared => return Server::Missing,
            Placed::Nowhere => None,
            Placed::On(node) => view.seats.get_key_value(node),
        };

        let Some((host, seat)) = host else {
            let ends = vacancy.unwrap_or(if matches!(before, Server::StandIn(_)) { now } else { now + VACANCY });
            self.vacancies.insert(shard.clone(), ends);
            return if now < ends {
                Server::Shard
            } else {
                self.best(view, shard).map_or(Server::Missing, Server::StandIn)
            };
        };

        // If the store fails for all nodes, the host keeps its children, which can still answer from memory.
        let stand_in = seat
            .is_failing
            .then(|| self.best(view, shard))
            .flatten()
            .filter(|node| !view.seats[node].is_failing);
        match stand_in {
            Some(node) => Server::StandIn(node),
            None if view.is_locked => Server::Host(host.clone()),
            None => Server::Shard,
        }
    }

    /// When a choice changes even if the hub does not.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        self.vacancies.values().copied().filter(|ends| *ends > now).min()
    }

    /// The best stand-in. Consistent hashing would give the shard to the same node, so its children stay awake and its
    /// subscribers miss nothing when the shard arrives.
    fn best(&mut self, view: &View, shard: &ChildId) -> Option<NodeId> {
        let weights: Vec<_> = view
            .seats
            .iter()
            .map(|(node, seat)| (node.clone(), seat.weight, seat.share))
            .collect();
        if weights != self.weights {
            self.ring = Ring::computed(weights.iter().map(|(node, weight, share)| (node.clone(), *weight.max(share))));
            self.spread = Spread::new(&self.ring, self.kind, |node| view.seats[node].share > 0);
            self.weights = weights;
        }

        let hash = stable_hash(shard.as_str().as_bytes());
        let ranked = || {
            let nodes = self
                .spread
                .diverted_to(hash)
                .into_iter()
                .chain(self.ring.owners(hash, view.seats.len()));
            nodes.filter(|node| view.seats[*node].weight > 0)
        };

        ranked()
            .find(|node| !view.seats[*node].is_failing)
            .or_else(|| ranked().next())
            .cloned()
    }
}

#[cfg(test)]
mod tests;
