//! Members that cannot read a child's spec: their release lacks its kind, or has other types for its arguments.
//!
//! Each member announces the children that it cannot read before it confirms (marks) a view. The member that decides a
//! child's placement then skips that member, provided that another node can run the child. If no node can, the member
//! tries to start the child anyway, so that the failure is visible.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use smol_str::SmolStr;

use super::Placement;
use super::decide::Claim;
use crate::config::Distribution;
use crate::hashing::Subject;
use crate::hub::{Step, bounded};
use crate::id::{ChildId, Member, NodeId};
use crate::protocol::{Phase, RowState};
use crate::registry::{Dot, Key};
use crate::site::Site;
use crate::steering::SteerError;
use crate::sync::outbox::Outbox;
use crate::view::Owners;

/// The children whose specs this node or other members cannot read, with the reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Unreadable {
    mine: BTreeMap<Key, (Dot, SmolStr)>,
    /// Other members' reports for each child, at most one for each node.
    theirs: BTreeMap<Key, Vec<(Member, Dot, SmolStr)>>,
    /// The key in `mine` at which this view's announcements continue; `None` once all are sent.
    unannounced: Option<Bound<Key>>,
}

impl Unreadable {
    /// Restarts the announcements for a new view, whose members may have missed earlier ones.
    pub(super) fn announce_again(&mut self) {
        self.unannounced = (!self.mine.is_empty()).then_some(Bound::Unbounded);
    }

    fn is_empty(&self) -> bool {
        self.mine.is_empty() && self.theirs.is_empty()
    }
}

impl<'a> Site<'a> {
    fn winner_of(&self, key: &Key) -> Option<Dot> {
        self.registry.winner(key).map(|start| start.dot)
    }
}

impl Placement {
    /// Records and announces that the driver cannot read the child's current spec.
    pub(crate) fn cannot_read(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        outbox: &mut Outbox,
        id: &ChildId,
        reason: SmolStr,
    ) -> Result<(), SteerError> {
        let key = Key::new(id);
        let dot = site.winner_of(&key).ok_or_else(|| SteerError::NotFound(id.clone()))?;
        self.unreadable.mine.insert(key.clone(), (dot, bounded(reason)));
        if site.phase != Phase::Joining {
            self.announce_unreadable(site, outbox, &key);
        }
        step.look_at(&key);
        Ok(())
    }

    /// Handles the driver's report of an unreadable spec, unless this node is leaving or the child is not declared.
    pub(crate) fn report_unreadable(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        outbox: &mut Outbox,
        id: &ChildId,
        reason: SmolStr,
    ) {
        if site.phase != Phase::Leaving {
            let _ = self.cannot_read(step, site, outbox, id, reason);
        }
    }

    /// Announces the next group of children whose specs this node cannot read. Returns whether more may be left.
    pub(crate) fn announce_unreadable_slice(&mut self, site: &Site<'_>, outbox: &mut Outbox) -> bool {
        let Some(from) = self.unreadable.unannounced.take() else { return false };
        let slice = self.unreadable.mine.range((from, Bound::Unbounded)).take(site.config.slice());
        let mut keys: Vec<Key> = slice.map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.announce_unreadable(site, outbox, key));
        let is_full = keys.len() == site.config.slice();
        self.unreadable.unannounced = keys.pop().filter(|_| is_full).map(Bound::Excluded);
        is_full
    }

    /// If this node cannot read a child's spec, announces that. Skipped if this node lacks the required labels anyway.
    pub(crate) fn announce_unreadable(&mut self, site: &Site<'_>, outbox: &mut Outbox, key: &Key) {
        let Some(start) = site.registry.winner(key) else { return };
        let is_due =
            |(dot, _): &&(Dot, SmolStr)| *dot == start.dot && site.attributes.labels.cover(&start.spec.requires);
        if let Some((dot, reason)) = self.unreadable.mine.get(key).filter(is_due) {
            outbox.unreadable(site.registry, &key.id, *dot, reason.clone());
        }
    }

    /// Records another member's announcement that it cannot read a start's spec.
    pub(crate) fn unreadable_there(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        from: &NodeId,
        key: Key,
        dot: Dot,
        reason: SmolStr,
    ) {
        let is_declared = site.registry.record(&key).is_some_and(|record| record.has(dot));
        let Some(peer) = site.peers.get(from).filter(|_| is_declared) else { return };
        step.look_at(&key);
        let members = self.unreadable.theirs.entry(key).or_default();
        members.retain(|(member, ..)| member.node != *from && site.peers.contains_key(&member.node));
        members.push((peer.member.clone(), dot, bounded(reason)));
    }

    /// The reason why `node`, a member of the view, cannot read the child's current spec, if it has announced one.
    pub(crate) fn unreadable_on(&self, site: &Site<'_>, node: &NodeId, key: &Key) -> Option<&SmolStr> {
        let (dot, reason) = if *node == site.me.node {
            self.unreadable.mine.get(key).map(|(dot, reason)| (dot, reason))?
        } else {
            let members = self.unreadable.theirs.get(key)?;
            let its = members.iter().find(|(member, ..)| member.node == *node && site.view.has(member));
            its.map(|(_, dot, reason)| (dot, reason))?
        };
        (site.winner_of(key) == Some(*dot)).then_some(reason)
    }

    /// The owners to skip because they cannot read the spec. Empty unless the child already runs on another node, or
    /// can be assigned to one.
    pub(super) fn passed_over<'a>(
        &self,
        site: &Site<'_>,
        subject: &Subject<'_>,
        owners: &Owners<'a>,
        claims: &[Claim<'_>],
    ) -> Owners<'a> {
        let Some(spec) = subject.spec.filter(|_| !self.unreadable.is_empty()) else { return Owners::new() };
        let key = Key::new(&spec.id);
        let reads = |node: &NodeId| self.unreadable_on(site, node, &key).is_none();
        let mut unable: Owners<'a> = owners.iter().copied().filter(|node| !reads(node)).collect();
        let is_other = |node: &NodeId| !owners.contains(&node) && reads(node);
        let stays = |claim: &Claim<'_>| {
            let is_ready = site.view.members().get(claim.node).is_some_and(|seat| seat.phase == Phase::Ready);
            let is_coming = claim.is(RowState::Starting) && !claim.backs_off;
            (claim.is(RowState::Running) || claim.is(RowState::Kept) || is_coming) && is_ready && is_other(claim.node)
        };
        let has_taker = || self.substitutes(site, &key, subject, claims).into_iter().any(is_other);
        if !unable.is_empty() && !claims.iter().any(stays) && !has_taker() {
            unable.clear();
        }
        unable
    }

    /// The nodes to which the child may be assigned in place of a skipped owner, in order of preference. A custom
    /// distribution chooses them as if only the members that can read the spec were there, so that its constraints
    /// hold.
    pub(super) fn substitutes<'a>(
        &self,
        site: &Site<'a>,
        key: &Key,
        subject: &Subject<'_>,
        claims: &[Claim<'a>],
    ) -> Owners<'a> {
        match site.config.distribution {
            Distribution::ConsistentHashing => site.view.takers(subject),
            Distribution::Custom(_) => {
                let mut nodes =
                    site.view.custom_owners_among(subject, |node| self.unreadable_on(site, node, key).is_none());
                for claim in claims.iter().filter(|claim| claim.is(RowState::Running)) {
                    if !nodes.contains(&claim.node) && site.view.can_own(claim.node, subject) {
                        nodes.push(claim.node);
                    }
                }
                nodes
            }
            Distribution::Guided | Distribution::CentralizedLoadBalancer(_) => Owners::new(),
        }
    }

    /// Whether this node is an owner that is skipped because it cannot read the spec.
    pub(super) fn is_passed_over(&self, site: &Site<'_>, key: &Key) -> bool {
        let record = self.unreadable_on(site, &site.me.node, key).and_then(|_| site.registry.record(key));
        let Some((record, subject)) = record.and_then(|record| Some((record, record.subject(key)?))) else {
            return false;
        };
        self.passed_over(site, &subject, &site.view.owners(&subject), &site.claims(record)).contains(&&site.me.node)
    }

    /// Drops the entries of a child that is no longer declared.
    pub(crate) fn undeclared(&mut self, key: &Key) {
        self.unreadable.mine.remove(key);
        self.unreadable.theirs.remove(key);
    }
}
