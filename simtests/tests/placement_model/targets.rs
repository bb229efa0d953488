//! Where the copies of a child belong: on the nodes that it is pinned (assigned) to, then on those of its hash ring,
//! with exceptions for cordons, drains and pauses.

use std::cmp::Reverse;

use crate::decide::rank;
use crate::declared::Starts;
use crate::hub::Hub;
use crate::words::{Claim, Phase, View};

/// The inputs that decide where a child belongs, apart from the instances that members report. They apply to `start`,
/// the winner among the child's concurrent starts.
pub(crate) struct Wanted {
    pub(crate) start: u8,
    /// The nodes that should run the child, best first: those that it is pinned to, then those of its hash ring.
    pub(crate) owners: Vec<usize>,
    pinned: Vec<usize>,
    ring: Vec<usize>,
    copies: usize,
    view: View,
}

/// The first `most` different nodes.
fn distinct(nodes: impl Iterator<Item = usize>, most: usize) -> Vec<usize> {
    let mut first = Vec::new();
    for node in nodes {
        if first.len() < most && !first.contains(&node) {
            first.push(node);
        }
    }

    first
}

impl Wanted {
    /// `None` if the child is not declared.
    pub(crate) fn new(hub: &Hub, child: usize, starts: &Starts, view: View) -> Option<Self> {
        let start = starts.winner()?;
        let pin = starts.pin(start);
        let named = hub.mapping[usize::from(start)].filter(|_| pin.version == 0);
        let pinned: Vec<usize> = pin.nodes().chain(named).collect();
        let ring: Vec<usize> = hub.ring(child, &view).collect();
        let owners = distinct(pinned.iter().chain(&ring).copied().filter(|node| view.owns(*node)), hub.copies);
        Some(Self { start, owners, pinned, ring, copies: hub.copies, view })
    }

    /// The owners that may have a copy. A cordoned owner qualifies only if it already has a copy or the child is pinned
    /// to it.
    fn open_owners(&self, claims: &[(usize, Claim)]) -> Vec<usize> {
        let has = |node: usize| claims.iter().any(|(at, claim)| *at == node && claim.start == self.start);
        let is_open = |node: &usize| !self.view.seats[*node].cordoned || has(*node) || self.pinned.contains(node);
        self.owners.iter().copied().filter(is_open).collect()
    }

    /// The nodes that are to have a copy, best first. A copy stays where it is while rebalancing is paused, and while
    /// no owner can take it.
    pub(crate) fn targets(&self, claims: &[(usize, Claim)]) -> Vec<usize> {
        let mut targets = self.open_owners(claims);
        let paused = self.view.is_paused();
        let untaken = targets.is_empty() || targets != self.owners;
        let runs = |(_, claim): &&(usize, Claim)| {
            claim.start == self.start
                && (claim.has_state() || matches!(claim.phase, Phase::Waiting | Phase::Inheriting))
        };
        let mut running: Vec<_> = claims.iter().filter(runs).collect();
        running.sort_by_key(|claim| Reverse(rank(claim)));

        for (node, _) in &running {
            if !targets.contains(node) && (untaken || paused && self.view.owns(*node)) {
                targets.push(*node);
            }
        }

        if paused && targets.len() > self.copies {
            let claim = |node: usize| running.iter().find(|(at, _)| *at == node);
            targets.sort_by_key(|node| Reverse(claim(*node).map(|(_, claim)| claim.phase == Phase::Serving)));
        }
        targets.truncate(self.copies);
        targets
    }

    /// A new pin that replaces cordoned owners with other nodes: first nodes that already have a copy, then the next
    /// ones on the hash ring. `None` if no owner needs to be or can be replaced.
    pub(crate) fn past_cordons(&self, claims: &[(usize, Claim)]) -> Option<Vec<usize>> {
        let open = self.open_owners(claims);
        let takes = |node: &usize| !self.view.seats[*node].cordoned && !self.owners.contains(node);
        let mut others: Vec<usize> = self.ring.iter().copied().filter(takes).collect();
        others.sort_by_key(|node| claims.iter().all(|(at, _)| at != node));
        others.truncate(self.owners.len() - open.len());
        (!others.is_empty()).then(|| [open, others].concat())
    }

    /// The nodes that the child is pinned to after an operator moves it to `to`: that node first, then the previous
    /// owners.
    pub(crate) fn moved_to(&self, to: usize) -> Vec<usize> {
        distinct([to].iter().chain(&self.owners).chain(&self.pinned).copied(), self.copies)
    }
}
