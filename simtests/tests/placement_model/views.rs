//! Views (numbered lists of members): how a node installs a view, marks it (announces that it has installed it), and
//! finds it complete (marked by all members).

use crate::hub::{Hub, Rule};
use crate::node::Node;
use crate::words::{CHILDREN, Nodes, View, boot_of, member};

/// Whether two views are equal apart from their epochs.
fn is_alike(hub: &Hub, a: &View, b: &View) -> bool {
    a.members == b.members && ((a.seats, a.pauses) == (b.seats, b.pauses) || !hub.keeps(Rule::SteeringInView))
}

impl Node {
    /// **V1.** A node installs a new view when the members, their drains and cordons, or the pause of rebalancing
    /// change. If a member has already marked (announced) that view with an epoch above this node's, the node takes the
    /// highest such epoch. Otherwise it takes an epoch above all that it knows. If the view is unchanged but a member
    /// marks it with a higher epoch, the node adopts that epoch. So nodes soon agree on the epoch, and epochs never
    /// decrease.
    pub(crate) fn install(&mut self, hub: &Hub) {
        let of = |node: usize| {
            if self.peers[node] == 0 {
                0
            } else {
                member(self.peers[node], self.reports[node].term)
            }
        };

        let members = std::array::from_fn(of);
        let seats = self.reports.map(|report| report.seat);
        let view = View { epoch: self.view.epoch, members, seats, pauses: self.own().pauses };
        let marks = self.reports.iter().map(|report| &report.mark);
        let any = marks.clone().map(|mark| mark.epoch).fold(view.epoch, u8::max);
        let this = marks
            .filter(|mark| is_alike(hub, mark, &view))
            .map(|mark| mark.epoch)
            .fold(0, u8::max);
        let is_new = !is_alike(hub, &view, &self.view);
        self.view = view;

        if this > view.epoch && (is_new || hub.keeps(Rule::Epochs)) {
            self.enter(hub, this);
        } else if is_new {
            self.enter(hub, any + 1);
        }
    }

    /// Raises the epoch, which ends all grants, if this node begins a new stream of updates to a node with which it has
    /// exchanged a grant. The old stream may have lost the grant or the report of its result, and a new stream repeats
    /// no grants.
    pub(crate) fn begin_streams(&mut self, hub: &Hub, mut to: Nodes) {
        to.keep(self.grant_peers);
        if to.len() > 0 && hub.keeps(Rule::NewStreams) {
            self.enter(hub, self.view.epoch + 1);
        }
    }

    fn enter(&mut self, hub: &Hub, epoch: u8) {
        self.view.epoch = epoch;
        self.complete = false;
        self.lease.confirmed = false;
        self.lease.round.confirms = false;
        self.continuity = std::array::from_fn(|child| self.continuity[child] && self.is_first(hub, child));
        self.end_grants(hub);
    }

    fn is_first(&self, hub: &Hub, child: usize) -> bool {
        child < hub.children && hub.ring(child, &self.view).next() == Some(self.at)
    }

    /// **V2.** A node marks its view (announces that it has installed it) after it has published all its claims (its
    /// instances, in any phase). With leases it first waits until the leases that it has granted to non-members have
    /// expired. This is because a child's home (the node that places it) may restart the non-members' children as soon
    /// as it has all marks.
    pub(crate) fn mark(&mut self, hub: &Hub, now: u8) {
        if !hub.leases || !hub.keeps(Rule::Fence) || !self.lease.has_outside_lease(&self.view, now) {
            self.own_mut().mark = self.view;
        }
    }

    /// **V3.** A view is complete at a node when every member's latest mark (announcement of its installed view) names
    /// that view. The node then knows all instances that were claimed earlier, and orders from earlier views can start
    /// no more. With leases, a later round of lease renewals must also find all members still in the view, since a
    /// member may have moved to another view after marking this one.
    ///
    /// The view stays complete until this node installs another or calls `lose_continuity`, regardless of later marks.
    pub(crate) fn complete_view(&mut self, hub: &Hub) {
        let is_confirmed = !hub.leases || self.lease.confirmed || !hub.keeps(Rule::Confirmation);
        if self.is_marked(hub) && is_confirmed || !hub.keeps(Rule::Barrier) {
            self.complete = true;
            self.unseen = [false; CHILDREN];
            self.continuity = std::array::from_fn(|child| self.is_first(hub, child));
            self.own_mut().acted = true;
        }
    }

    /// Whether all members have marked this node's current view, that is, announced that they have installed it too.
    pub(crate) fn is_marked(&self, hub: &Hub) -> bool {
        self.own().mark == self.view && self.view.nodes().all(|node| self.is_mine(hub, &self.reports[node].mark))
    }

    /// Whether a view is the one that this node has installed.
    pub(crate) fn is_mine(&self, hub: &Hub, view: &View) -> bool {
        is_alike(hub, view, &self.view) && (view.epoch == self.view.epoch || !hub.keeps(Rule::Epochs))
    }

    /// Whether the current incarnation of `other` is in this node's view.
    pub(crate) fn has_in_view(&self, other: &Node) -> bool {
        self.view.has(other.at) && boot_of(self.view.members[other.at]) == other.boot
    }

    /// The nodes in this node's view.
    pub(crate) fn sees(&self) -> Nodes {
        self.view.nodes().collect()
    }
}
