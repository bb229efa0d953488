//! Where a child can go while members refuse it, as this node's own trials and its waiting states need to know.

use smol_str::{SmolStr, format_smolstr};

use super::Placement;
use super::targets::targets;
use crate::config::Distribution;
use crate::id::NodeId;
use crate::membership::view::ViewMember;
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::wire::protocol::RowState;

impl Site {
    /// Whether the child would move to this node, or might as a stand-in, if this node did not refuse it.
    pub(crate) fn may_come_here(&self, key: &Key) -> bool {
        let Some(subject) = self.registry.record(key).and_then(|record| record.placement_subject(key)) else {
            return false;
        };
        let may_stay = |row: &Row| {
            let seat = self.view.members().get(self.registry.node_of(row));
            matches!(row.state, RowState::Running | RowState::Kept)
                && !row.is_deposit
                && seat.is_some_and(ViewMember::can_own)
        };
        let has_place = self.registry.peer_rows(key).any(may_stay);

        if self.view.is_owner(&subject) {
            let stays = self.is_paused() && has_place;
            return !stays && !self.view.is_cordoned_for(&self.me.node, &subject);
        }
        !has_place
            && self.config().distribution != Distribution::Guided
            && self.view.eligible_owners(&subject).contains(&&self.me.node)
    }
}

impl Placement {
    /// Whether an exception from this node's refusal would bring the child here.
    pub(crate) fn would_come_here(&self, site: &Site, key: &Key) -> bool {
        let Some(subject) = site.registry.record(key).and_then(|record| record.placement_subject(key)) else {
            return false;
        };
        let gives_way = |node: &&NodeId| **node == site.me.node || !self.fitness(site, node, key).is_fit();

        site.may_come_here(key)
            && self.fitness(site, &site.me.node, key).reads_spec()
            && !self.moves_to_stand_in(site, key)
            && site.view.owners(&subject).iter().all(gives_way)
    }

    /// Whether the child is on its way to a node that stands in, and has not failed there. A try on this node would take
    /// the child away, and a slow start would then never end.
    pub(crate) fn moves_to_stand_in(&self, site: &Site, key: &Key) -> bool {
        let Some(stand_in) = self.stand_in(site, key).filter(|node| *node != site.me.node) else { return false };
        let serves_there = |row: &Row| row.state == RowState::Running && *site.registry.node_of(row) == stand_in;
        let has_failed_there = site.supervisor.last_failure(key).is_some_and(|(node, _)| *node == stand_in);

        !site.registry.peer_rows(key).any(serves_there) && !has_failed_there
    }

    /// Whether this node is a target of the child, while an owner refuses the child.
    pub(crate) fn stays_for_refusal(&self, site: &Site, key: &Key) -> bool {
        if !self.refusals.has_failures() {
            return false;
        }
        let Some(record) = site.registry.record(key) else { return false };
        let Some(subject) = record.placement_subject(key) else { return false };

        let claims = site.claims(record);
        let wanted = self.target_inputs(site, &subject, &claims);
        wanted.cordoned.iter().any(|owner| self.fitness(site, owner, key).is_refused())
            && targets(&wanted, &claims).contains(&&site.me.node)
    }

    /// Whether `node` refuses the child's whole kind, and does not try this child again.
    pub(crate) fn refuses_untried(&self, site: &Site, node: &NodeId, key: &Key) -> bool {
        let start = site.registry.winner(key);
        let refusal = start.and_then(|start| self.refusals.of_kind(site, node, &start.spec.kind));
        refusal.is_some_and(|refusal| refusal.is_whole && refusal.retried.as_ref() != Some(&key.id))
    }

    /// The node that takes the child in place of an owner that refuses the child for now.
    pub(crate) fn stand_in(&self, site: &Site, key: &Key) -> Option<NodeId> {
        if !self.may_have_stand_ins() {
            return None;
        }

        let record = site.registry.record(key)?;
        let wanted = self.target_inputs(site, &record.placement_subject(key)?, &site.claims(record));
        wanted.stand_ins.first().map(|node| (*node).clone())
    }

    /// The trouble that keeps a child's state from its next instance: the child has no owner, all takers refuse the
    /// child, or its taker has trouble with the whole kind.
    pub(crate) fn hold_up(&self, site: &Site, key: &Key) -> Option<SmolStr> {
        let record = site.registry.record(key)?;
        let subject = record.placement_subject(key)?;

        // A frozen copy resumes instead.
        let is_kept = record.rows().iter().any(|row| row.state == RowState::Kept);
        if is_kept && site.view.is_complete() && site.view.owner(&subject).is_none() {
            return Some(SmolStr::new_static("no node that may run the child is available"));
        }
        if !self.refusals.has_failures() {
            return None;
        }

        let claims = site.claims(record);
        let wanted = self.target_inputs(site, &subject, &claims);

        let (node, reason) = match targets(&wanted, &claims).first().copied() {
            Some(target) if *target == site.me.node => return None,
            Some(target) => (target, self.closed_reason(site, target, &subject.spec?.kind)?.clone()),
            None => {
                let owner = *wanted.owners.first()?;
                (owner, self.fitness(site, owner, key).why_not_taken()?)
            }
        };
        Some(format_smolstr!("node `{node}` does not take the child: {reason}"))
    }

    /// The node on which a child's state waits, and the reason why no instance serves with that state.
    pub(crate) fn cause_of_wait<'a>(&self, site: &'a Site, key: &Key) -> Option<(&'a NodeId, SmolStr)> {
        if let Some((node, reason)) = site.failure_of_waiting_state(key) {
            return Some((node, reason.clone()));
        }

        let mut rows = site.registry.peer_rows(key).chain(site.registry.own_row(key));
        let keeper = site.registry.node_of(rows.find(|row| row.state == RowState::Kept)?);
        let reason = self.hold_up(site, key).or_else(|| self.lasting_refusal(site, keeper, key))?;
        Some((keeper, reason))
    }

    /// Why `node` refuses the child. A child that tries again counts as refused, since it is likely to fail again.
    pub(super) fn lasting_refusal(&self, site: &Site, node: &NodeId, key: &Key) -> Option<SmolStr> {
        let refusal = self.refusals.of_kind(site, node, &site.registry.winner(key)?.spec.kind);
        match refusal.filter(|refusal| refusal.is_whole || refusal.names(&key.id)) {
            Some(refusal) => Some(refusal.reason.clone()),
            None => self.fitness(site, node, key).why_refused(),
        }
    }
}
