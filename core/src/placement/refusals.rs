//! The one fact about a bad release: this member cannot take this kind. Placement, moves, leaves and readiness read it.
//!
//! A member announces its kinds, and the verdict of its trials (`trials.rs`). It sends the whole fact with each change,
//! and at the beginning of each stream. The fact only bars new copies, so a late one costs a try, never a second copy.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use smol_str::{SmolStr, format_smolstr};

use super::Placement;
use crate::config::Distribution;
use crate::id::{ChildId, Kind, Member, NodeId};
use crate::protocol::{KnownKinds, Phase, Refusal, Refusals};
use crate::registry::{Key, Record, Row};
use crate::site::Site;
use crate::sync::outbox::Outbox;
use crate::view::ViewMember;
use crate::wire::version::REFUSALS_SINCE;
use crate::work::{Job, Work};

/// A node with more kinds announces none, so that the fact fits a frame.
const MAX_KNOWN_KINDS: usize = 1_024;

/// The refusals of this node and of the other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct AllRefusals {
    own_kinds: Option<KnownKinds>,
    own: Arc<Refusals>,
    /// Whether `own` has changed since the hub was opened.
    has_changed: bool,
    peers: BTreeMap<NodeId, (Member, Arc<Refusals>)>,
    /// Whether another member has ever announced a failure on a state.
    has_seen_failure: bool,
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
}

fn unknown_kind(node: &NodeId, kind: &Kind) -> SmolStr {
    format_smolstr!("node `{node}` does not know the kind `{kind}`")
}

/// Queues the children about which two versions of a member's refusals differ.
fn queue_differences(work: &mut Work, before: &Refusals, after: &Refusals) {
    /// Each child with whether it is to be tried again.
    fn single_children(refusals: &Refusals) -> BTreeSet<(&ChildId, bool)> {
        let refused = refusals.failed.iter().flat_map(|refusal| &refusal.children);
        let retried = refusals.failed.iter().flat_map(|refusal| &refusal.retried);
        refused.map(|id| (id, false)).chain(retried.map(|id| (id, true))).collect()
    }

    fn whole_kinds(refusals: &Refusals) -> impl Iterator<Item = (&Kind, bool)> {
        let whole = refusals.failed.iter().filter(|refusal| refusal.is_whole);
        whole.map(|refusal| (&refusal.kind, refusal.is_last_resort))
    }

    if before.known != after.known || !whole_kinds(before).eq(whole_kinds(after)) {
        return work.reconcile_all();
    }

    let before = single_children(before);
    let after = single_children(after);
    let hashes = before.symmetric_difference(&after).map(|(id, _)| Key::new(id).hash);
    work.add_ranges(hashes.map(|hash| (hash, hash)), Job::Reconcile);
}

impl Site {
    /// Whether `node` is a member that has joined the hub before this node.
    pub(crate) fn is_older(&self, node: &NodeId) -> bool {
        let own_rank = (self.attributes.seniority, &self.me.node);
        let seat = self.view.members().get(node);
        seat.is_some_and(|seat| (seat.attributes.seniority, node) < own_rank)
    }
}

impl Placement {
    /// Sets the kinds of a new hub.
    pub(crate) fn set_kinds(&mut self, kinds: Option<BTreeSet<Kind>>) {
        let Some(kinds) = kinds.filter(|kinds| kinds.len() <= MAX_KNOWN_KINDS) else { return };
        let known = Some(KnownKinds(kinds.into_iter().collect()));
        self.refusals.own = Arc::new(Refusals { version: 1, known: known.clone(), failed: Vec::new() });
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

        let after = Arc::new(Refusals { version: before.version + 1, known, failed });
        queue_differences(work, before, &after);
        outbox.set_refusals(after.clone());
        self.refusals.own = after;
        self.refusals.has_changed = true;
    }

    /// Adds this node's refusals to the opening of a stream.
    pub(crate) fn list_refusals(&self, opening: &mut Outbox) {
        if self.refusals.own.version > 0 {
            opening.set_refusals(self.refusals.own.clone());
        }
    }

    /// Repeats a change in a new view: an older member that has passed the change on has dropped it.
    pub(crate) fn repeat_refusals(&self, outbox: &mut Outbox) {
        if self.refusals.has_changed {
            self.list_refusals(outbox);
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

        self.refusals.has_seen_failure |= !new.failed.is_empty();
        self.refusals.peers.insert(from.clone(), (peer.member.clone(), new.clone()));
    }

    pub(crate) fn forget_refusals(&mut self, node: &NodeId) {
        self.refusals.peers.remove(node);
    }

    /// Why `node` takes no copy of the child, if it refuses the child.
    pub(crate) fn refusal_of(&self, site: &Site, node: &NodeId, key: &Key) -> Option<SmolStr> {
        self.refusals.of(site, node).filter(|refusals| !refusals.is_empty())?;
        self.refusal_of_record(site, node, key, site.registry.record(key)?)
    }

    /// [`Self::refusal_of`] for a caller that asks about many nodes.
    pub(super) fn refusal_of_record(&self, site: &Site, node: &NodeId, key: &Key, record: &Record) -> Option<SmolStr> {
        let refusals = self.refusals.of(site, node)?;
        let kind = &record.winner()?.spec.kind;
        if refusals.lacks(kind) {
            return Some(unknown_kind(node, kind));
        }

        self.failure_on_states(site, node, key, record).cloned()
    }

    /// The part of [`Self::refusal_of`] that comes from the node's trials.
    fn failure_on_states(&self, site: &Site, node: &NodeId, key: &Key, record: &Record) -> Option<&SmolStr> {
        let refusal = self.refusals.of(site, node)?.of_kind(&record.winner()?.spec.kind)?;
        let may_be_outdated = *node != site.me.node && site.protocol() < REFUSALS_SINCE;
        if may_be_outdated || refusal.retried.as_ref() == Some(&key.id) {
            return None;
        }

        // A failure on one state says nothing about a start without a state.
        let has_copy = |row: &&Row| site.registry.is_visible(row.host) && !row.awaits_restart();
        let mut copies = record.rows().iter().filter(has_copy).peekable();
        let refuses_child = copies.peek().is_some() && refusal.names(&key.id);
        let refuses_kind = refusal.is_whole && copies.all(|row| site.registry.node_of(row) != node);
        (refuses_child || refuses_kind).then_some(&refusal.reason)
    }

    fn refusal_of_kind(&self, site: &Site, node: &NodeId, key: &Key) -> Option<&Refusal> {
        self.refusals.of(site, node)?.of_kind(&site.registry.winner(key)?.spec.kind)
    }

    pub(crate) fn has_failed_on_a_peer(&self, site: &Site, key: &Key) -> bool {
        let mut peers = self.refusals.peers.keys();
        peers.any(|node| {
            self.refusal_of_kind(site, node, key)
                .is_some_and(|refusal| refusal.names(&key.id))
        })
    }

    /// Whether `node` gets the child despite its refusal, if the child's state would otherwise be lost. Neither two
    /// corrupt states nor those of a bad release may cost the other states of their kind.
    pub(super) fn is_last_resort(&self, site: &Site, node: &NodeId, key: &Key, kind: &Kind) -> bool {
        let refusal = self.refusals.of(site, node).and_then(|refusals| refusals.of_kind(kind));
        refusal.is_some_and(|refusal| refusal.is_last_resort && !refusal.names(&key.id))
            && !self.has_unreadable_spec(site, node, key)
    }

    /// Whether this node steps back for a kind that it refuses as a whole: it is not ready, and starts no such child.
    /// If all nodes with the kind refuse it, the oldest does not step back, so that one node serves.
    fn steps_back_for(&self, site: &Site, kind: &Kind) -> bool {
        self.stand_ins(site, kind).next().is_some()
    }

    /// The members that serve a kind in place of this node.
    fn stand_ins<'a>(&'a self, site: &'a Site, kind: &'a Kind) -> impl Iterator<Item = &'a NodeId> {
        let serves_instead = move |node: &NodeId| {
            let refusals = self.refusals.of(site, node);
            let lacks_kind = refusals.is_some_and(|refusals| refusals.lacks(kind));
            let refuses_any = refusals.is_some_and(|refusals| refusals.whole_kinds().next().is_some());
            // A new member is not ready before its view is complete.
            !lacks_kind && (site.is_older(node) || !refuses_any && site.view.is_complete())
        };

        let ready = site.view.members().iter().filter(|(_, seat)| seat.phase == Phase::Ready);
        ready
            .map(|(node, _)| node)
            .filter(move |node| **node != site.me.node && serves_instead(node))
    }

    /// Whether each other member refuses a whole kind, and so counts on this node to be ready.
    pub(crate) fn have_all_others_stepped_back(&self, site: &Site) -> bool {
        let members = site.view.members().iter();
        let mut others = members
            .filter(|(node, seat)| **node != site.me.node && seat.phase == Phase::Ready)
            .peekable();
        let refuses_kind = |node| self.refusals.of(site, node).is_some_and(|it| it.whole_kinds().next().is_some());
        others.peek().is_some() && others.all(|(node, _)| refuses_kind(node))
    }

    /// Whether a refusal keeps this node from being ready.
    pub(crate) fn steps_back(&self, site: &Site) -> bool {
        self.refusals.own.whole_kinds().any(|kind| self.steps_back_for(site, kind))
    }

    /// Why a start on this node must fail: the node refuses the kind, and none of its stand-ins may run the child.
    /// Otherwise the caller must not get an error, only because the child's home has chosen this node.
    pub(crate) fn refused_start(&self, site: &Site, key: &Key) -> Option<SmolStr> {
        if self.refusals.own.failed.is_empty() {
            return None;
        }

        let record = site.registry.record(key)?;
        let reason = self.failure_on_states(site, &site.me.node, key, record)?;
        let kind = &record.winner()?.spec.kind;
        let eligible = site.view.eligible_owners(&record.placement_subject(key)?);
        let has_stand_in = self.stand_ins(site, kind).any(|node| eligible.contains(&node));
        let fails = self.steps_back_for(site, kind) && !has_stand_in && !self.is_skipped_owner(site, key);
        fails.then(|| format_smolstr!("node `{}` takes no child of the kind `{kind}`: {reason}", site.me.node))
    }

    /// The members that could take a child from this node, each with its reason, if they all refuse the child.
    pub(crate) fn refusing_takers(&self, site: &Site, key: &Key) -> Option<Vec<(NodeId, SmolStr)>> {
        let subject = site.registry.record(key)?.placement_subject(key)?;
        let kind = &subject.spec?.kind;
        let mut peers = self.refusals.peers.keys();
        if !peers.any(|node| self.refusals.may_refuse(site, node, kind)) {
            return None;
        }

        let with_reason = |node: &NodeId| {
            let refusals = self.refusals.of(site, node)?;
            if refusals.lacks(kind) {
                return Some((node.clone(), unknown_kind(node, kind)));
            }

            // A retry is likely to fail again, and so is a last resort.
            let refusal = refusals.of_kind(kind)?;
            let refuses = refusal.names(&key.id) || refusal.is_whole;
            refuses.then(|| (node.clone(), refusal.reason.clone()))
        };

        let takers = site.view.eligible_owners(&subject).into_iter();
        let refusing: Option<Vec<_>> = takers.filter(|node| **node != site.me.node).map(with_reason).collect();
        refusing.filter(|refusing| !refusing.is_empty())
    }

    /// Whether all takers may refuse some child of this node. If not, a leave need not visit the children.
    pub(crate) fn may_lack_takers(&self, site: &Site) -> bool {
        let own_kinds = self.refusals.own_kinds.as_ref();
        let lacks_own_kind = |refusals: &Refusals| match own_kinds {
            Some(KnownKinds(kinds)) => kinds.iter().any(|kind| refusals.lacks(kind)),
            None => refusals.known.is_some(),
        };

        let refuses = |node: &NodeId| {
            let refusals = self.refusals.of(site, node);
            refusals.is_some_and(|refusals| !refusals.failed.is_empty() || lacks_own_kind(refusals))
        };

        let others = || site.view.members().iter().filter(|(node, _)| **node != site.me.node);
        let is_open = |seat: &ViewMember| seat.has_share() && !seat.attributes.cordoned;
        let may_go_anywhere =
            site.config().distribution == Distribution::ConsistentHashing && !site.registry.has_constrained_starts();
        let has_sure_taker = may_go_anywhere && others().any(|(node, seat)| is_open(seat) && !refuses(node));
        !has_sure_taker && others().any(|(node, _)| refuses(node))
    }

    /// Whether an order to end the child's last copy may rest on a refusal. The end of a refusal can reach this node
    /// before the home withdraws that order.
    pub(crate) fn may_be_refused(&self, site: &Site, key: &Key) -> bool {
        if !self.refusals.has_seen_failure {
            return self.refusing_takers(site, key).is_some();
        }

        let subject = site.registry.record(key).and_then(|record| record.placement_subject(key));
        subject.is_some_and(|subject| site.view.eligible_owners(&subject).iter().any(|node| **node != site.me.node))
    }
}
