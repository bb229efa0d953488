//! The ground truth about running instances, against which the nodes' decisions are checked.

use crate::hub::Hub;
use crate::node::Node;
use crate::words::{CHILDREN, NODES, Nodes};

/// The state that an instance or a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum State {
    #[default]
    Empty,
    Current,
    /// Another instance has served since this state was taken.
    Stale,
}

/// Tracks, for each instance, the nodes that have shared a view with the instance's node ever since the instance began
/// to serve or became active. Those nodes must not run a surplus copy of the child. Parts of a cluster that do not see
/// each other may each run their own copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Truth {
    serving: [[Nodes; CHILDREN]; NODES],
    active: [[Nodes; CHILDREN]; NODES],
    /// Too many copies served, or were active, at once.
    pub(crate) too_many: bool,
    /// Draining nodes that have no claim left.
    emptied: Nodes,
    /// Whether a node in `emptied` got a new claim, that is, a new instance.
    pub(crate) refilled: bool,
    /// Whether an instance began to serve although its node knew that the start which declared the child had been
    /// removed.
    pub(crate) revived: bool,
    /// Whether an instance began to serve with a stale state.
    pub(crate) used_stale_state: bool,
    /// Whether an instance began to serve without a state, although no crash or lock had put that state out of reach.
    pub(crate) lost_state: bool,
    /// Whether a crash or a lock has done so.
    pub(crate) may_lose_state: bool,
}

/// The nodes that have `at` in their view and are in its view, and `at` itself.
fn in_touch(nodes: &[Node; NODES], at: usize) -> Nodes {
    let sees = |a: usize, b: usize| nodes[a].is_up() && nodes[b].is_up() && nodes[a].has_in_view(&nodes[b]);
    (0..NODES)
        .filter(|other| *other == at || sees(at, *other) && sees(*other, at))
        .collect()
}

impl Truth {
    /// Records that an instance serves in the initial state, in which all nodes see each other.
    pub(crate) fn serves_for_all(&mut self, at: usize, child: usize, all: Nodes, active: bool) {
        self.serving[at][child] = all;
        if active {
            self.active[at][child] = all;
        }
    }

    pub(crate) fn begins(&mut self, nodes: &[Node; NODES], at: usize, child: usize) {
        self.serving[at][child] = in_touch(nodes, at);
        let node = &nodes[at];
        self.revived |= node.own().claims[child].is_some_and(|claim| node.declared[child].is_removed(claim.start));
    }

    /// Sets `too_many` if too many copies serve now that this instance does. Also called when a failed instance
    /// restarts; it then keeps the node sets that were recorded when it first served.
    pub(crate) fn serves_again(&mut self, hub: &Hub, nodes: &[Node; NODES], at: usize, child: usize) {
        let known = |a: usize, b: usize| self.serving[a][child].has(b);
        let others = nodes.iter().filter(|node| node.at != at && node.may_serve(child));
        let others = others.filter(|node| known(at, node.at) && known(node.at, at));
        // In a hot swap without handover, the old copy serves alongside its replacement, so allow one extra copy.
        let overlap = usize::from(hub.hot && !hub.hands_over());
        self.too_many |= others.count() >= hub.copies + overlap;
    }

    /// Judges the state with which an instance begins to serve. That instance then has the only current state.
    pub(crate) fn uses_state(&mut self, hub: &Hub, nodes: &mut [Node; NODES], at: usize, child: usize) {
        if !hub.judges_states {
            return;
        }

        let is_away = |node: &Node| node.instances[child].state == State::Current && !nodes[at].view.has(node.at);
        let state = nodes[at].instances[child].state;
        self.used_stale_state |= state == State::Stale;
        self.lost_state |= state == State::Empty && !self.may_lose_state && !nodes.iter().any(is_away);
        self.may_lose_state = false;

        for instance in nodes.iter_mut().map(|node| &mut node.instances[child]) {
            if instance.state == State::Current {
                instance.state = State::Stale;
            }
        }
        nodes[at].instances[child].state = State::Current;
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

    /// After a step, removes from each instance's sets the nodes that no longer share a view with its node.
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
