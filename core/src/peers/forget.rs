//! The consequences of forgetting a name: the other members learn of it, and the node's membership drops it.

use alloc::vec::Vec;
use core::fmt;

use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::peers::incarnations::Incarnation;
use crate::protocol::Phase;
use crate::registry::MAX_ORIGINS;

/// The number of absent names at which a hub counts as crowded: the operator probably never forgets any.
const MANY_ABSENT: usize = 100;

/// A warning that a hub's history of nodes has grown so large that an operator should act. It comes long before any
/// limit is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Crowded {
    /// The names that are neither up nor forgotten. While there is one, the hub closes no past incarnation.
    pub absent: Vec<NodeId>,
    /// How many incarnations the registry tracks. Beyond 60,000, it rejects the starts of new ones.
    pub incarnations: usize,
    /// How many names the hub has ever had. Beyond a million, it closes no past incarnation.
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
        let (known, incarnations) = (self.part.incarnations(), self.registry.lives());
        let is_absent = |node: &&NodeId| **node != self.me.node && !self.peers.contains_key(*node);
        let absent: Vec<NodeId> = known.names().filter(is_absent).cloned().collect();
        let is_crowded = absent.len() >= MANY_ABSENT || incarnations >= MAX_ORIGINS / 4 || known.is_crowded();
        is_crowded.then(|| Crowded { absent, incarnations, names: known.count() })
    }

    /// Makes the members compare with this node now, so that they learn of forgotten names before their next sync.
    pub(crate) fn announce_forgotten(&mut self, step: &mut Step<'_>) {
        if !self.part.incarnations.take_news() {
            return;
        }
        let accepted = self.peers.values().filter(|peer| peer.is_accepted());
        for node in accepted.map(|peer| peer.member.node.clone()).collect::<Vec<_>>() {
            self.send_hello(step, &node, false);
        }
    }

    /// Records a member that is down and that only membership knows, so that an operator can forget it. It may have
    /// died before its first hello, or never have run this hub.
    pub(crate) fn introduce_absent(&mut self, member: &Member) {
        let is_known = self.part.incarnations.get(&member.node).is_some_and(|known| known.boot >= member.boot);
        if !is_known && !self.quorum.locked && self.phase != Phase::Leaving {
            let incarnation = Incarnation { boot: member.boot, mints: member.boot, forgotten: false };
            self.part.incarnations.meet(&member.node, incarnation);
        }
    }
}

/// Whether a node with these hubs can drop a member: one hub has forgotten it, and no other still knows its name.
pub(crate) fn is_forgotten<'a>(hubs: impl Iterator<Item = &'a Hub>, member: &Member) -> bool {
    let mut is_forgotten = false;
    for known in hubs.filter_map(|hub| hub.part.incarnations.get(&member.node)) {
        if !known.forgotten {
            return false;
        }
        is_forgotten |= known.boot >= member.boot;
    }
    is_forgotten
}

/// A digest that changes whenever [`is_forgotten`] may change for these hubs.
pub(crate) fn digest<'a>(hubs: impl Iterator<Item = &'a Hub>) -> u64 {
    hubs.fold(0, |digest, hub| digest.wrapping_add(hub.part.incarnations.print()))
}
