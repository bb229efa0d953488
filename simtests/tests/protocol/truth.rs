//! What really runs, and who could have known: nodes know only what they were sent.

use crate::hub::Hub;
use crate::node::Node;
use crate::words::{CHILDREN, NODES, Nodes};

/// For each instance, the nodes that have been in each other's views with its own ever since it began to serve, or was promoted.
/// Among those there must be no other one. Parts of a cluster that do not see each other may each have theirs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Truth {
    serving: [[Nodes; CHILDREN]; NODES],
    active: [[Nodes; CHILDREN]; NODES],
    /// There were more.
    pub(crate) too_many: bool,
    /// Nodes that drain, and have ended all they had.
    emptied: Nodes,
    /// One of them was given something.
    pub(crate) refilled: bool,
    /// An instance began to serve on a node that knew its start to be removed.
    pub(crate) revived: bool,
}

/// The nodes that are in each other's views with this one, itself included.
fn in_touch(nodes: &[Node; NODES], at: usize) -> Nodes {
    let sees = |a: usize, b: usize| nodes[a].is_up() && nodes[b].is_up() && nodes[a].has_in_view(&nodes[b]);
    (0..NODES).filter(|other| *other == at || sees(at, *other) && sees(*other, at)).collect()
}

impl Truth {
    /// An instance serves at the beginning, when all nodes see each other.
    pub(crate) fn serves_for_all(&mut self, at: usize, child: usize, all: Nodes, active: bool) {
        self.serving[at][child] = all;
        if active {
            self.active[at][child] = all;
        }
    }

    pub(crate) fn serves(&mut self, hub: &Hub, nodes: &[Node; NODES], at: usize, child: usize) {
        self.serving[at][child] = in_touch(nodes, at);
        let node = &nodes[at];
        self.revived |= node.own().claims[child].is_some_and(|claim| node.declared[child].is_removed(claim.start));
        self.serves_again(hub, nodes, at, child);
    }

    /// After a failure. It goes on by its claim, which may be older than what it knows of others.
    pub(crate) fn serves_again(&mut self, hub: &Hub, nodes: &[Node; NODES], at: usize, child: usize) {
        let known = |a: usize, b: usize| self.serving[a][child].has(b);
        let others = nodes.iter().filter(|node| node.at != at && node.may_serve(child));
        let others = others.filter(|node| known(at, node.at) && known(node.at, at));
        // A hot move without handover has the old copy serve beside its replacement.
        let overlap = usize::from(hub.hot && !hub.hands_over());
        self.too_many |= others.count() >= hub.copies + overlap;
    }

    pub(crate) fn promoted(&mut self, nodes: &[Node; NODES], at: usize, child: usize) {
        let near = in_touch(nodes, at);
        self.active[at][child] = near;
        let leads = |node: &Node| node.own().claims[child].is_some_and(|claim| claim.active);
        self.too_many |= nodes
            .iter()
            .any(|node| node.at != at && leads(node) && near.has(node.at) && self.active[node.at][child].has(at));
    }

    pub(crate) fn forget(&mut self, at: usize) {
        self.serving[at] = Default::default();
        self.active[at] = Default::default();
    }

    /// After a step: who is out of touch now has not been in touch all along.
    pub(crate) fn part(&mut self, nodes: &[Node; NODES]) {
        for at in 0..NODES {
            let near = in_touch(nodes, at);
            let own = nodes[at].own();
            let is_empty = own.claims.iter().all(Option::is_none);
            self.refilled |= own.seat.draining && !is_empty && self.emptied.has(at);
            if own.seat.draining && is_empty {
                self.emptied.add(at);
            } else {
                self.emptied.remove(at);
            }
            for (child, claim) in own.claims.iter().enumerate() {
                let near = if claim.is_some() { near } else { Nodes::default() };
                self.serving[at][child].keep(near);
                self.active[at][child].keep(near);
            }
        }
    }
}
