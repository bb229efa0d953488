//! The kinds that a member lacks, and those whose children have failed to move to it (`migration/trials/`).
//!
//! A member sends its whole refusals with each change, and at the beginning of each stream. A refusal only bars new
//! copies, so a late one costs a try, never a second copy.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use smol_str::SmolStr;

use super::Placement;
use crate::id::{ChildId, Kind, Member, NodeId};
use crate::membership::view::ViewMember;
use crate::registry::{Key, Record, Row};
use crate::site::Site;
use crate::step::outbox::Outbox;
use crate::step::work::{Job, Work};
use crate::wire::protocol::{Keeping, KnownKinds, Phase, Refusal, Refusals};

/// A node with more kinds announces none, so that the fact fits a frame.
const MAX_KNOWN_KINDS: usize = 1_024;

/// The refusals of this node and of the other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct AllRefusals {
    own_kinds: Option<KnownKinds>,
    own: Arc<Refusals>,
    peers: BTreeMap<NodeId, (Member, Arc<Refusals>)>,
    /// The other members that have refusals from their trials.
    troubled_peers: BTreeSet<NodeId>,
}

impl AllRefusals {
    fn of(&self, site: &Site, node: &NodeId) -> Option<&Refusals> {
        if *node == site.me.node {
            return Some(&self.own);
        }

        let (member, refusals) = self.peers.get(node)?;
        site.view.has_member(member).then_some(refusals)
    }

    /// Whether `node` refuses any child of the kind. This is cheaper than the question about one child.
    pub(super) fn may_refuse(&self, site: &Site, node: &NodeId, kind: &Kind) -> bool {
        self.of(site, node)
            .is_some_and(|refusals| refusals.lacks(kind) || refusals.of_kind(kind).is_some())
    }

    /// Whether the trials of any member refuse a child. In a healthy hub none do.
    pub(super) fn has_failures(&self) -> bool {
        !self.own.failed.is_empty() || !self.troubled_peers.is_empty()
    }

    pub(super) fn of_kind(&self, site: &Site, node: &NodeId, kind: &Kind) -> Option<&Refusal> {
        self.of(site, node)?.of_kind(kind)
    }

    fn of_peers<'a>(&'a self, site: &'a Site, kind: &'a Kind) -> impl Iterator<Item = &'a Refusal> {
        self.troubled_peers
            .iter()
            .filter_map(move |node| self.of_kind(site, node, kind))
    }

    pub(super) fn is_full(&self, site: &Site, node: &NodeId) -> bool {
        self.of(site, node).is_some_and(|refusals| refusals.keeping.is_full)
    }

    pub(super) fn lacks(&self, site: &Site, node: &NodeId, kind: &Kind) -> bool {
        self.of(site, node).is_some_and(|refusals| refusals.lacks(kind))
    }

    /// The error for which the trials of `node` refuse the child.
    pub(super) fn failed_move(&self, site: &Site, node: &NodeId, key: &Key, record: &Record) -> Option<&SmolStr> {
        if !self.has_failures() {
            return None;
        }

        let refusal = self.of_kind(site, node, &record.winner()?.spec.kind)?;
        if refusal.retried.as_ref() == Some(&key.id) {
            return None;
        }

        // A child that the node has already, or restarts, is not moving there. A deposit has yet to do so.
        let is_there =
            |row: &Row| site.registry.is_visible(row.host) && site.registry.node_of(row) == node && !row.is_deposit;
        let refuses_kind = refusal.is_whole && !record.rows().iter().any(is_there);
        (refusal.names(&key.id) || refuses_kind).then_some(&refusal.reason)
    }

    /// Whether the driver has named this kind as one of its own.
    pub(super) fn has_own_kind(&self, kind: &Kind) -> bool {
        self.own_kinds
            .as_ref()
            .is_some_and(|KnownKinds(kinds)| kinds.binary_search(kind).is_ok())
    }
}

/// Queues the children about which two versions of a member's refusals differ.
fn queue_differences(work: &mut Work, before: &Refusals, after: &Refusals) {
    /// Each child with whether it is to be tried again.
    fn single_children(refusals: &Refusals) -> BTreeSet<(&ChildId, bool)> {
        let refused = refusals.failed.iter().flat_map(|refusal| &refusal.children);
        let retried = refusals.failed.iter().flat_map(|refusal| &refusal.retried);
        refused.map(|id| (id, false)).chain(retried.map(|id| (id, true))).collect()
    }

    let has_other_room = before.keeping.is_full != after.keeping.is_full;
    if has_other_room || before.known != after.known || !before.whole_kinds().eq(after.whole_kinds()) {
        return work.reconcile_all();
    }

    let before = single_children(before);
    let after = single_children(after);
    let hashes = before.symmetric_difference(&after).map(|(id, _)| Key::new(id).hash);
    work.add_ranges(hashes.map(|hash| (hash, hash)), Job::Reconcile);
}

impl Placement {
    /// Sets the kinds of a new hub.
    pub(crate) fn set_kinds(&mut self, kinds: Option<BTreeSet<Kind>>) {
        let Some(kinds) = kinds.filter(|kinds| kinds.len() <= MAX_KNOWN_KINDS) else { return };
        let known = Some(KnownKinds(kinds.into_iter().collect()));
        self.refusals.own = Arc::new(Refusals { version: 1, known: known.clone(), ..Refusals::default() });
        self.refusals.own_kinds = known;
    }

    /// A node cannot name its kinds while handlers may give a spec another kind.
    pub(crate) fn hide_kinds(&mut self, outbox: &mut Outbox, work: &mut Work, is_hidden: bool) {
        let known = if is_hidden { None } else { self.refusals.own_kinds.clone() };
        self.replace_own_refusals(outbox, work, known, self.refusals.own.failed.clone());
    }

    /// Takes over the verdict of this node's trials.
    pub(crate) fn refuse(&mut self, outbox: &mut Outbox, work: &mut Work, failed: Vec<Refusal>) {
        self.replace_own_refusals(outbox, work, self.refusals.own.known.clone(), failed);
    }

    fn replace_own_refusals(
        &mut self,
        outbox: &mut Outbox,
        work: &mut Work,
        known: Option<KnownKinds>,
        failed: Vec<Refusal>,
    ) {
        let before = &self.refusals.own;
        if known == before.known && failed == before.failed {
            return;
        }

        let after = Arc::new(Refusals { version: before.version + 1, known, failed, ..**before });
        queue_differences(work, before, &after);
        outbox.set_refusals(after.clone());
        self.refusals.own = after;
    }

    pub(crate) fn announce_keeping(&mut self, outbox: &mut Outbox, work: &mut Work, keeping: Keeping) {
        let before = &self.refusals.own;
        if before.keeping == keeping {
            return;
        }

        let after = Arc::new(Refusals { version: before.version + 1, keeping, ..Refusals::clone(before) });
        queue_differences(work, before, &after);
        outbox.set_refusals(after.clone());
        self.refusals.own = after;
    }

    pub(crate) fn has_peer_that_awaits_return(&self, site: &Site) -> bool {
        let mut refusals = self.refusals.peers.keys().filter_map(|node| self.refusals.of(site, node));
        refusals.any(|refusals| refusals.keeping.awaits_return)
    }

    /// Adds this node's refusals to the opening of a stream.
    pub(crate) fn list_refusals(&self, opening: &mut Outbox) {
        if self.refusals.own.version > 0 {
            opening.set_refusals(self.refusals.own.clone());
        }
    }

    pub(crate) fn record_peer_refusals(&mut self, site: &Site, work: &mut Work, from: &NodeId, new: &Arc<Refusals>) {
        let Some(peer) = site.peers.get(from) else { return };
        let former = self.refusals.peers.get(from).filter(|(member, _)| *member == peer.member);
        match former {
            Some((_, before)) if before.version >= new.version => return,
            Some((_, before)) => queue_differences(work, before, new),
            // The first refusals precede the member's mark, and the complete view checks the member's children.
            None if !site.view.is_complete() || !site.view.has_member(&peer.member) => {}
            None => queue_differences(work, &Refusals::default(), new),
        }

        if new.failed.is_empty() {
            self.refusals.troubled_peers.remove(from);
        } else {
            self.refusals.troubled_peers.insert(from.clone());
        }
        self.refusals.peers.insert(from.clone(), (peer.member.clone(), new.clone()));
    }

    pub(crate) fn forget_refusals(&mut self, node: &NodeId) {
        self.refusals.peers.remove(node);
        self.refusals.troubled_peers.remove(node);
    }

    /// Whether this node's trials refuse the child.
    pub(crate) fn has_announced_failure_on(&self, site: &Site, key: &Key) -> bool {
        if self.refusals.own.failed.is_empty() {
            return false;
        }

        let record = site.registry.record(key);
        record.is_some_and(|record| self.refusals.failed_move(site, &site.me.node, key, record).is_some())
    }

    /// Why the trials of `node` refuse the whole kind, if they do.
    pub(super) fn closed_reason(&self, site: &Site, node: &NodeId, kind: &Kind) -> Option<&SmolStr> {
        let refusal = self.refusals.of_kind(site, node, kind)?;
        refusal.is_whole.then_some(&refusal.reason)
    }

    /// Whether some other member is ready for certain, or counts on an even older one. Members do not announce their
    /// readiness, but only one with refusals can fail its probation, and of those the oldest never does.
    pub(crate) fn has_ready_peer(&self, site: &Site) -> bool {
        let own_rank = (site.attributes.seniority, &site.me.node);
        let is_older = |(node, seat): (&NodeId, &ViewMember)| (seat.attributes.seniority, node) < own_rank;
        // A new member is not ready before its view is complete.
        joined_peers(site).any(is_older) || site.view.is_complete() && self.has_untroubled_peer(site)
    }

    /// Whether the trials of another member have failed or hang on children of this kind.
    pub(crate) fn has_peer_that_fails_on(&self, site: &Site, kind: &Kind) -> bool {
        let mut refusals = self.refusals.of_peers(site, kind);
        refusals.any(|refusal| refusal.is_whole || !refusal.children.is_empty())
    }

    /// Whether the child has failed on another member: in a move there, or with its state that waits there.
    pub(crate) fn has_failed_on_peer(&self, site: &Site, kind: &Kind, key: &Key) -> bool {
        let last = site.supervisor.last_failure(key);
        last.is_some_and(|(node, _)| *node != site.me.node)
            || self.refusals.of_peers(site, kind).any(|refusal| refusal.names(&key.id))
    }

    pub(crate) fn has_troubled_peer(&self) -> bool {
        !self.refusals.troubled_peers.is_empty()
    }

    pub(crate) fn has_untroubled_peer(&self, site: &Site) -> bool {
        joined_peers(site).any(|(node, _)| !self.refusals.troubled_peers.contains(node))
    }
}

/// The other members that have joined, and do not leave.
fn joined_peers(site: &Site) -> impl Iterator<Item = (&NodeId, &ViewMember)> {
    let members = site.view.members().iter();
    members.filter(|(node, seat)| **node != site.me.node && seat.phase == Phase::Ready)
}
