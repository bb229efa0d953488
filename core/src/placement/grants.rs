//! The pending grants of the current view: those that this node has sent as a child's home, and those that it has
//! received and has yet to carry out.
//!
//! Sender and receiver drop a grant by the same rule: when the state of the instance that it refers to changes, when it
//! is withdrawn, or when the view changes.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use smallvec::SmallVec;

use super::Placement;
use super::decide::{Grant, ShortList};
use crate::config::limits;
use crate::id::NodeId;
use crate::registry::{Dot, Key};
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Act, Stamp};

/// A grant that this node has sent. The receiver may still carry it out, or may have done so without this node knowing
/// yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingGrant {
    start: Dot,
    grant: Grant,
    /// The operation number of the grant's withdrawal, if it was withdrawn.
    withdrawal_op: Option<u64>,
}

/// A grant as stored by the member that received it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ReceivedGrant {
    pub(super) start: Dot,
    pub(super) claim: Option<Stamp>,
    pub(super) act: Act,
}

/// A member that this node has sent a grant to, or received one from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct GrantPeer {
    /// The number of the last grant received from this member.
    last_received_number: u64,
    /// The withdrawals that this member has not acknowledged, oldest first.
    unacked_withdrawals: VecDeque<(u64, Key)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Grants {
    pending: BTreeMap<Key, SmallVec<PendingGrant, 1>>,
    received: BTreeMap<Key, ReceivedGrant>,
    peers: SmallMap<NodeId, GrantPeer>,
    /// Local children that must move in this view, but for which the home has not sent the grant yet.
    children_awaiting_grant: BTreeSet<Key>,
}

/// A pending grant that the home's latest decision does not contain.
pub(super) struct ContradictedGrant {
    pub(super) to: NodeId,
    pub(super) start: Dot,
    pub(super) is_withdrawn: bool,
}

impl Grants {
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.received.is_empty() && self.children_awaiting_grant.is_empty()
    }

    /// Whether this node has sent a grant to `node`, or received one from it, in the current view.
    pub(crate) fn has_exchanged_with(&self, node: &NodeId) -> bool {
        self.peers.contains_key(node)
    }

    /// The ids of the child starts that sent and received grants refer to.
    pub(crate) fn referenced_starts(&self) -> impl Iterator<Item = Dot> {
        let pending = self.pending.values().flatten().map(|pending| pending.start);
        pending.chain(self.received.values().map(|received| received.start))
    }

    // ---- as a home

    /// Records a grant. Returns false if the member already has a pending grant for this child.
    pub(super) fn issue(&mut self, key: &Key, start: Dot, grant: &Grant) -> bool {
        let pending = self.pending.entry(key.clone()).or_default();
        if pending.iter().any(|pending| pending.grant.to == grant.to) {
            return false;
        }

        pending.push(PendingGrant { start, grant: grant.clone(), withdrawal_op: None });
        self.peers.entry(grant.to.clone()).or_default();
        true
    }

    /// The pending grants that `decision` does not contain.
    pub(super) fn contradicted_by(
        &self,
        key: &Key,
        start: Option<Dot>,
        decision: &[Grant],
    ) -> ShortList<ContradictedGrant> {
        // A withdrawn grant never stands again, because its member drops it when the withdrawal arrives.
        let stands = |one: &PendingGrant| {
            one.withdrawal_op.is_none() && Some(one.start) == start && decision.contains(&one.grant)
        };
        let Some(pending) = self.pending.get(key) else { return ShortList::new() };
        let others = pending.iter().filter(|one| !stands(one));
        others
            .map(|one| ContradictedGrant {
                to: one.grant.to.clone(),
                start: one.start,
                is_withdrawn: one.withdrawal_op.is_some(),
            })
            .collect()
    }

    /// Marks a grant as withdrawn. It stays pending until its member acknowledges operation `number`.
    pub(super) fn withdraw(&mut self, key: &Key, from: &NodeId, number: u64) {
        let to_member = self
            .pending
            .get_mut(key)
            .into_iter()
            .flatten()
            .filter(|pending| pending.grant.to == *from);
        for pending in to_member {
            pending.withdrawal_op = Some(number);
        }

        self.peers
            .entry(from.clone())
            .or_default()
            .unacked_withdrawals
            .push_back((number, key.clone()));
    }

    fn drop_pending(&mut self, key: &Key, is_over: impl Fn(&PendingGrant) -> bool) -> bool {
        let Some(pending) = self.pending.get_mut(key) else { return false };
        let Some(at) = pending.iter().position(is_over) else { return false };
        pending.remove(at);
        if pending.is_empty() {
            self.pending.remove(key);
        }

        true
    }

    // ---- as a member

    /// Stores a received grant, or removes it if `grant` is `None`. Returns false for a duplicate.
    pub(super) fn receive(&mut self, key: &Key, home: &NodeId, number: u64, grant: Option<ReceivedGrant>) -> bool {
        let party = self.peers.entry(home.clone()).or_default();
        // A repeat must not bring back a grant that was withdrawn or carried out.
        if number <= party.last_received_number {
            return false;
        }

        party.last_received_number = number;

        // Limit the number of stored grants, to bound memory. Correct members never exceed the limit: at most, they
        // order this node to end all its instances and start as many new ones.
        match grant.filter(|_| self.received.len() < 2 * limits::ROWS) {
            Some(grant) => self.received.insert(key.clone(), grant),
            None => self.received.remove(key),
        };

        true
    }

    pub(super) fn received(&self, key: &Key) -> Option<&ReceivedGrant> {
        self.received.get(key)
    }

    pub(super) fn set_expected(&mut self, key: &Key, is_expected: bool) {
        if is_expected {
            self.children_awaiting_grant.insert(key.clone());
        } else {
            self.children_awaiting_grant.remove(key);
        }
    }

    /// Whether this node still expects grants for local children that must move in this view.
    pub(crate) fn are_expected(&self) -> bool {
        !self.children_awaiting_grant.is_empty()
    }
}

impl Placement {
    /// Handles a member's report of a new instance state (`claim`): drops the pending grant to that member if it was
    /// issued for a different state.
    pub(crate) fn claim_reported(&mut self, key: &Key, by: &NodeId, claim: Stamp) {
        // Another member's report, or a repeat of the same state, leaves the grant valid at its receiver.
        self.grants
            .drop_pending(key, |pending| pending.grant.to == *by && pending.grant.claim != Some(claim));
    }

    /// Handles a member's report that its instance `sequence` is gone: drops the pending grant that refers to that
    /// instance.
    pub(crate) fn claim_removed(&mut self, key: &Key, by: &NodeId, sequence: u64) {
        // The late removal of an earlier instance leaves a grant for the next instance valid.
        let its = |grant: &Grant| grant.to == *by && grant.claim.is_some_and(|claim| claim.sequence == sequence);
        self.grants.drop_pending(key, |pending| its(&pending.grant));
    }

    /// Drops the grants whose withdrawals are acknowledged, and returns their children.
    pub(crate) fn drop_acked_withdrawals(&mut self, by: &NodeId, upto: u64) -> Vec<Key> {
        let mut keys = Vec::new();
        while let Some(party) = self.grants.peers.get_mut(by)
            && let Some((number, key)) = party.unacked_withdrawals.pop_front_if(|(number, _)| *number <= upto)
        {
            // The withdrawn grant may have ended by itself, and a newer one may have taken its place.
            if self.grants.drop_pending(&key, |pending| pending.withdrawal_op == Some(number)) {
                keys.push(key);
            }
        }

        keys
    }

    /// Handles a child start that was reissued under a new incarnation number, but keeps its local id `start`. Its
    /// grants were sent under the old id, now `former`, so they are withdrawn like those of any removed start.
    pub(crate) fn rename_start(&mut self, key: &Key, start: Dot, former: Dot) {
        let of_start = self
            .grants
            .pending
            .get_mut(key)
            .into_iter()
            .flatten()
            .filter(|pending| pending.start == start);
        for pending in of_start {
            pending.start = former;
        }
    }

    /// Drops all grants when the view changes. Returns the children for which sent grants were still pending, each with
    /// whether a grant may have started a new instance.
    pub(crate) fn end_view(&mut self) -> impl Iterator<Item = (Key, bool)> + use<> {
        let pending = core::mem::take(&mut self.grants).pending.into_iter();
        pending.map(|(key, grants)| (key, grants.iter().any(|pending| pending.grant.claim.is_none())))
    }

    /// Drops the received grant for a child, because the state of this node's instance has changed since the grant was
    /// issued.
    pub(crate) fn claim_changed(&mut self, key: &Key) {
        self.grants.received.remove(key);
    }
}
