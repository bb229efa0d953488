//! Leases: under a quorum, a node serves only with a lease. Times are ticks of one clock, starting at 1.

use crate::hub::{Hub, Rule};
use crate::node::Node;
use crate::words::{CHILDREN, NODES, Nodes, View};

/// A lease's duration in ticks. The holder counts from the time of its request, so the lease never expires later than
/// the granter assumes.
const LEASE: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    until: u8,
    /// The lease has expired, so this node runs nothing.
    pub(crate) locked: bool,
    /// When this node last granted a lease to each other node, or 0 if it never did.
    granted: [u8; NODES],
    pub(crate) round: Round,
    /// Whether a round of lease requests has found that all members have installed this node's current view.
    pub(crate) confirmed: bool,
}

/// One round of requests to renew a node's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    asked: u8,
    granted: Nodes,
    /// The granting nodes that had installed this node's view, and marked it, when they granted the lease.
    in_my_view: Nodes,
    /// Whether all members had marked the view before this round began. Only then can their answers confirm the view.
    pub(crate) confirms: bool,
}

impl Lease {
    /// The initial lease state: every node has granted this node a lease at `now`.
    pub(crate) fn new(now: u8) -> Self {
        let all = Nodes::all();
        let round = Round { asked: now, granted: all, in_my_view: all, confirms: false };
        Self { until: now + LEASE, locked: false, granted: [now; NODES], round, confirmed: true }
    }

    /// The state after a restart at `now`. The disk records which nodes were granted a lease, but not when, so those
    /// leases count as granted at `now`.
    pub(crate) fn restored(&self, hub: &Hub, now: u8) -> Self {
        let granted = self
            .granted
            .map(|at| if at != 0 && hub.keeps(Rule::SavedGrants) { now } else { 0 });
        Self { locked: hub.leases, granted, ..Self::default() }
    }

    /// Whether a node outside the view may still serve under a lease that this node has granted.
    pub(crate) fn has_outside_lease(&self, view: &View, now: u8) -> bool {
        let lasts = |node: usize| self.granted[node] != 0 && now < self.granted[node] + LEASE;
        (0..NODES).any(|node| !view.has(node) && lasts(node))
    }

    pub(crate) fn may_ask(&self, now: u8) -> bool {
        self.round.asked < now
    }

    pub(crate) fn waits_for(&self, node: usize, now: u8) -> bool {
        self.round.asked == now && !self.round.granted.has(node)
    }
}

impl Node {
    pub(crate) fn ask_lease(&mut self, hub: &Hub, now: u8) {
        let me: Nodes = [self.at].into_iter().collect();
        self.lease.round = Round { asked: now, granted: me, in_my_view: me, confirms: self.is_marked(hub) };
    }

    /// Grants another node a lease. Returns whether this node has installed the requester's view and marked it.
    pub(crate) fn grant_lease(&mut self, to: usize, now: u8, theirs: &View) -> bool {
        self.lease.granted[to] = now;
        self.own().mark == *theirs && self.view == *theirs
    }

    pub(crate) fn leased(&mut self, now: u8, by: usize, in_my_view: bool) {
        let members = self.sees();
        let lease = &mut self.lease;
        lease.round.granted.add(by);
        if in_my_view {
            lease.round.in_my_view.add(by);
        }

        if lease.round.granted.len() > NODES / 2 {
            lease.until = lease.until.max(lease.round.asked + LEASE);
            lease.locked &= now >= lease.until;
        }
        lease.confirmed |= lease.round.confirms && lease.round.in_my_view.has_all(members);
    }

    /// If the lease has expired, ends all instances and keeps their states. The node counts as a new member from then on.
    pub(crate) fn expire(&mut self, hub: &Hub, now: u8) {
        if !hub.leases || self.lease.locked || now < self.lease.until {
            return;
        }

        self.lease.locked = true;
        self.lease.round.confirms = false;
        self.continuity = [false; CHILDREN];
        self.own_mut().term += 1;

        for child in 0..CHILDREN {
            self.lock_instance(hub, child);
        }
    }

    /// **H4**, with leases: flags the children of a lost member as `unseen`. Its instances may serve until its lease
    /// expires, so they must not be replaced yet.
    pub(crate) fn flag_unseen_claims(&mut self, hub: &Hub, lost: usize) {
        let claims = self.reports[lost].claims;
        for (unseen, claim) in self.unseen.iter_mut().zip(claims) {
            *unseen |= hub.leases && claim.is_some() && hub.keeps(Rule::LostClaims);
        }
    }
}
