//! The consequences of an operator forgetting a node, that is, declaring it gone for good: the other members learn of
//! that, and the node is dropped from the member list.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::hook::HookEvent;
use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::incarnations::Incarnation;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Presence, SEARCH_TIMEOUT, Topology};
use crate::quorum::Quorum;
use crate::registry::{MAX_ORIGINS, Registry};
use crate::steering::SteerError;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{Phase, WireLife};

/// With this many nodes that are neither up nor forgotten, a hub gets a `Crowded` warning: its operator probably never
/// runs `forget` for nodes that are gone.
const ABSENT_WARNING_THRESHOLD: usize = 100;

/// Longer than the longest pause between two repeats of a hello.
const MAX_STANDOFF_PAUSE: Duration = Duration::from_secs(30);

/// A warning that a hub's history of nodes has grown so large that an operator should act. It comes long before any
/// limit is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Crowded {
    /// The nodes that are not up, and that no operator has forgotten. As long as any exists, the hub cannot compact its
    /// records of past incarnations.
    pub absent: Vec<NodeId>,
    /// How many node incarnations the registry tracks. Beyond 60,000, it rejects child starts issued by new
    /// incarnations.
    pub incarnations: usize,
    /// How many node names the hub has ever had. Beyond a million, it no longer compacts its records of past
    /// incarnations.
    pub names: usize,
}

impl fmt::Display for Crowded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { absent, incarnations, names } = self;
        write!(f, "it tracks {incarnations} of at most {MAX_ORIGINS} incarnations, and has had {names} node names")?;
        match absent.first() {
            Some(one) => write!(f, ": `forget` the {} absent nodes, such as {one}, if they are gone", absent.len()),
            None => f.write_str(": reuse node names, and stop and start again the children that former nodes declared"),
        }
    }
}

impl Presence {
    /// Whether an operator has forgotten a name on this node since the last call.
    pub(crate) fn take_newly_forgotten(&mut self) -> bool {
        self.incarnations.take_newly_forgotten()
    }

    /// Records an operator's declaration that the last incarnation of `node` will never return.
    pub(crate) fn forget_name(&mut self, topology: &Topology, node: &NodeId) -> Result<(), SteerError> {
        if *node == topology.me.node || topology.peers.contains_key(node) {
            return Err(SteerError::StillHere(node.clone()));
        }
        if self.incarnations.get(node).is_none_or(|incarnation| incarnation.forgotten) {
            return Err(SteerError::UnknownName(node.clone()));
        }

        self.incarnations.forget(node);
        Ok(())
    }

    /// Handles a member's rejection of this node's incarnation. This node raises its boot if the member knows a later
    /// incarnation. It also does so if only a minority of members has marked it as forgotten, since their views could
    /// otherwise never agree. If a majority has done so, this node withdraws from the hub until it is restarted.
    /// Returns whether it must withdraw now.
    pub(crate) fn handle_rejection(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        from: &NodeId,
        known: &WireLife,
    ) -> bool {
        if known.member.node != topology.me.node
            || known.member.boot < topology.me.boot
            || known.member.boot > Boot::MAX
        {
            return false;
        }

        if known.member.boot > topology.me.boot {
            self.boot_to_exceed = self.boot_to_exceed.max(Some(known.member.boot));
        } else if known.forgotten && !self.has_withdrawn {
            if self.forgotten_by.is_empty() {
                self.forgotten_at = step.now;
                step.emit_hook(HookEvent::NameForgotten { by: from.clone() });
            }
            self.forgotten_by.insert(from.clone());

            // Wait only a limited time for a majority: some members may not run the hub, or may not have answered yet.
            let waited = step.now.since(self.forgotten_at) >= SEARCH_TIMEOUT;
            // Members that are forgotten here do not count, or two sides that forget each other would both withdraw.
            let by = self
                .forgotten_by
                .iter()
                .filter(|node| !self.incarnations.is_forgotten(node))
                .count();
            let listens = |(node, peer): &(&NodeId, &Peer)| peer.is_accepted() && !self.forgotten_by.contains(*node);
            let listen = topology.peers.iter().filter(listens).count();

            // Require a majority before withdrawing, so that a single lying member cannot evict this node.
            if 2 * by > topology.peers.len() || (waited && by > listen) {
                self.has_withdrawn = true;
                return true;
            } else if waited {
                self.boot_to_exceed = self.boot_to_exceed.max(Some(topology.me.boot));
            }
        }

        false
    }

    /// Records a hello from a member that has forgotten this node, and that this node has forgotten. Returns whether
    /// that member has had the time to give way.
    pub(crate) fn note_standoff(&mut self, now: Time) -> bool {
        let series = self.standoff.filter(|(_, last)| now.since(*last) < MAX_STANDOFF_PAUSE);
        let first = series.map_or(now, |(first, _)| first);
        self.standoff = Some((first, now));
        now.since(first) >= 3 * SEARCH_TIMEOUT
    }

    /// See [`Hub::crowded`](crate::Hub::crowded).
    pub(crate) fn crowded(&self, topology: &Topology, registry: &Registry) -> Option<Crowded> {
        let known = self.incarnations();
        let incarnations = registry.lives();
        let is_absent = |node: &&NodeId| **node != topology.me.node && !topology.peers.contains_key(*node);
        let absent: Vec<NodeId> = known.names().filter(is_absent).cloned().collect();
        let is_crowded =
            absent.len() >= ABSENT_WARNING_THRESHOLD || incarnations >= MAX_ORIGINS / 4 || known.is_crowded();
        is_crowded.then(|| Crowded { absent, incarnations, names: known.count() })
    }

    /// Records a member that is down and that only the membership protocol knows of, so that an operator can forget it.
    /// It may have died before its first hello, or never have run this hub.
    pub(crate) fn record_absent_member(&mut self, phase: Phase, quorum: &Quorum, member: &Member) {
        let is_known = self
            .incarnations
            .get(&member.node)
            .is_some_and(|known| known.boot >= member.boot);
        if !is_known && !quorum.is_locked() && phase != Phase::Leaving {
            let incarnation = Incarnation { boot: member.boot, start_boot: member.boot, forgotten: false };
            self.incarnations.record(&member.node, incarnation);
        }
    }
}

/// Whether a node with these hubs can drop a member: one hub has forgotten it, and no other still knows its name.
pub(crate) fn is_forgotten<'a>(hubs: impl Iterator<Item = &'a Presence>, member: &Member) -> bool {
    let mut is_forgotten = false;
    for known in hubs.filter_map(|hub| hub.incarnations.get(&member.node)) {
        if !known.forgotten {
            return false;
        }
        is_forgotten |= known.boot >= member.boot;
    }

    is_forgotten
}

/// A digest that changes whenever [`is_forgotten`] may change for these hubs.
pub(crate) fn digest_known_names<'a>(hubs: impl Iterator<Item = &'a Presence>) -> u64 {
    hubs.fold(0, |digest, hub| digest.wrapping_add(hub.incarnations.digest()))
}
