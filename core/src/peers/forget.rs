//! The consequences of an operator forgetting a node, that is, declaring it gone for good: the other members learn of
//! that, and the node is dropped from the member list.

use alloc::vec::Vec;
use core::fmt;

use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::peers::incarnations::Incarnation;
use crate::protocol::Phase;
use crate::registry::MAX_ORIGINS;

/// With this many nodes that are neither up nor forgotten, a hub gets a `Crowded` warning: its operator probably never
/// runs `forget` for nodes that are gone.
const MANY_ABSENT: usize = 100;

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

impl Hub {
    /// The size of this hub's history of nodes, if an operator should reduce it.
    #[must_use]
    pub fn crowded(&self) -> Option<Crowded> {
        let (known, incarnations) = (self.presence.incarnations(), self.registry.lives());
        let is_absent = |node: &&NodeId| **node != self.me.node && !self.peers.contains_key(*node);
        let absent: Vec<NodeId> = known.names().filter(is_absent).cloned().collect();
        let is_crowded = absent.len() >= MANY_ABSENT || incarnations >= MAX_ORIGINS / 4 || known.is_crowded();
        is_crowded.then(|| Crowded { absent, incarnations, names: known.count() })
    }

    /// After an operator has forgotten a node name, sends a hello to each member. That prompts them to compare
    /// registries with this node, so they learn of it before their next periodic sync.
    pub(crate) fn announce_forgotten(&mut self, step: &mut Step<'_>) {
        if !self.presence.incarnations.take_news() {
            return;
        }
        let accepted = self.peers.values().filter(|peer| peer.is_accepted());
        for node in accepted.map(|peer| peer.member.node.clone()).collect::<Vec<_>>() {
            self.send_hello(step, &node, false);
        }
    }

    /// Records a member that is down and that only the membership protocol knows of, so that an operator can forget it.
    /// It may have died before its first hello, or never have run this hub.
    pub(crate) fn introduce_absent(&mut self, member: &Member) {
        let is_known = self.presence.incarnations.get(&member.node).is_some_and(|known| known.boot >= member.boot);
        if !is_known && !self.quorum.is_locked() && self.phase != Phase::Leaving {
            let incarnation = Incarnation { boot: member.boot, mints: member.boot, forgotten: false };
            self.presence.incarnations.meet(&member.node, incarnation);
        }
    }
}

/// Whether a node with these hubs can drop a member: one hub has forgotten it, and no other still knows its name.
pub(crate) fn is_forgotten<'a>(hubs: impl Iterator<Item = &'a Hub>, member: &Member) -> bool {
    let mut is_forgotten = false;
    for known in hubs.filter_map(|hub| hub.presence.incarnations.get(&member.node)) {
        if !known.forgotten {
            return false;
        }
        is_forgotten |= known.boot >= member.boot;
    }
    is_forgotten
}

/// A digest that changes whenever [`is_forgotten`] may change for these hubs.
pub(crate) fn digest<'a>(hubs: impl Iterator<Item = &'a Hub>) -> u64 {
    hubs.fold(0, |digest, hub| digest.wrapping_add(hub.presence.incarnations.print()))
}
