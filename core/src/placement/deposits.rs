//! Finds a keeper for each state of a leaving member that waits no longer for a successor, or whose child has no owner.
//!
//! The home orders the holder, and so always sees a row of the child. A state that the leaver sent by itself could be
//! overtaken by a start from the child's arguments.

use super::Placement;
use super::decide::{Claim, Grant, Policy, ShortList};
use super::targets::TargetInputs;
use crate::config::Distribution;
use crate::driver::StopReason;
use crate::hashing::{Subject, stable_hash};
use crate::id::{Member, NodeId};
use crate::registry::Key;
use crate::site::Site;
use crate::step::work::Work;
use crate::wire::protocol::RowState::{Kept, Running, Standby, Starting, Stopping};
use crate::wire::protocol::{Act, Phase};

impl Site {
    /// Whether another member stays, and can keep this node's states.
    pub(crate) fn has_keeper(&self) -> bool {
        let mut others = self.view.members().iter().filter(|(node, _)| **node != self.me.node);
        others.any(|(_, seat)| seat.phase == Phase::Ready)
    }
}

impl Placement {
    /// Records that a leaving member deposits its states. A leave is never taken back, so the fact cannot get stale.
    /// Returns whether the fact is new.
    pub(crate) fn note_depositor(&mut self, work: &mut Work, member: &Member) -> bool {
        let before = self.depositors.insert(member.node.clone(), member.clone());
        let is_news = before.as_ref() != Some(member);
        if is_news {
            work.reconcile_all();
        }
        is_news
    }

    pub(crate) fn is_depositor(&self, site: &Site, node: &NodeId) -> bool {
        self.depositors.get(node).is_some_and(|member| site.view.has_member(member))
    }

    pub(crate) fn forget_depositor(&mut self, node: &NodeId) {
        self.depositors.remove(node);
    }

    /// The grants for a child whose state is to be deposited. `None` if the usual rules apply.
    pub(super) fn deposit_grants(
        &self,
        site: &Site,
        key: &Key,
        claims: &[Claim<'_>],
        wanted: &TargetInputs<'_>,
        targets: &[&NodeId],
        policy: Policy,
    ) -> Option<ShortList<Grant>> {
        if !policy.hands_over || self.depositors.is_empty() && !wanted.owners.is_empty() {
            return None;
        }

        let from = only_state(claims).filter(|claim| site.view.is_leaving(claim.node))?;
        let is_unowned = wanted.owners.is_empty() && from.is_current_in(Kept);
        if !(self.is_depositor(site, from.node) || is_unowned) {
            return None;
        }

        if from.is_current_in(Running) && !policy.is_hot_swap {
            // The copy must end first.
            return None;
        }

        let keeper = self.choose_keeper(site, key, claims, &wanted.owners, targets)?;
        Some(next_grants(claims, from, keeper))
    }

    /// The keeper of a deposit that has no target, if the child may run there in place of its owners. Unlike a child that
    /// serves, a deposit cannot wait until the owners' tries end their refusals.
    pub(super) fn keeper_as_target<'a>(
        &self,
        site: &Site,
        key: &Key,
        subject: &Subject<'_>,
        claims: &[Claim<'a>],
    ) -> Option<&'a NodeId> {
        let deposits = claims.iter().filter(|claim| claim.is_deposit && claim.is_current_in(Kept));
        let keeper = deposits.max_by_key(|claim| claim.rank())?.node;

        let has_stand_ins = matches!(
            site.config().distribution,
            Distribution::ConsistentHashing | Distribution::CentralizedLoadBalancer(_)
        );
        let is_eligible = has_stand_ins && site.view.eligible_owners(subject).contains(&keeper);
        (is_eligible && self.fitness(site, keeper, key).reads_spec()).then_some(keeper)
    }

    /// Any member that stays and has room will do. One that has a standby comes first, since that standby may have the
    /// state already. Next come those that save the state a further move.
    fn choose_keeper<'a>(
        &self,
        site: &'a Site,
        key: &Key,
        claims: &[Claim<'_>],
        owners: &[&NodeId],
        targets: &[&NodeId],
    ) -> Option<&'a NodeId> {
        let staying = site.view.members().iter().filter(|(_, seat)| seat.phase == Phase::Ready);
        let best = staying.max_by_key(|(node, seat)| {
            let standby = claims.iter().find(|claim| claim.node == *node);
            let may_run = seat.has_share() && !seat.attributes.cordoned && self.fitness(site, node, key).reads_spec();
            let spread = stable_hash(node.as_str().as_bytes()).wrapping_mul(key.hash | 1);
            (
                !self.refusals.is_full(site, node),
                standby.map(|claim| claim.stamp.state == Standby),
                targets.contains(node),
                may_run,
                owners.contains(node),
                spread,
            )
        });
        best.map(|(node, _)| node)
    }
}

/// The claim with the child's state. `None` while there are several states, or an ending copy may leave another.
fn only_state<'a, 'c>(claims: &'a [Claim<'c>]) -> Option<&'a Claim<'c>> {
    if claims.iter().any(|claim| claim.outdated || claim.is_current_in(Stopping)) {
        return None;
    }

    let mut states = claims.iter().filter(|claim| matches!(claim.stamp.state, Running | Kept));
    states.next().filter(|_| states.next().is_none())
}

/// The next step in moving the state of `from` to `keeper`.
fn next_grants(claims: &[Claim<'_>], from: &Claim<'_>, keeper: &NodeId) -> ShortList<Grant> {
    let grant = |claim: &Claim<'_>, act| Grant { to: claim.node.clone(), claim: Some(claim.stamp), act };

    // A state has one destination at a time.
    let is_spare = |claim: &&Claim<'_>| matches!(claim.stamp.state, Starting | Standby) && claim.node != keeper;
    let spares = claims.iter().filter(is_spare);
    let mut grants: ShortList<Grant> = spares.map(|claim| grant(claim, Act::End(StopReason::NotNeeded))).collect();
    if !grants.is_empty() {
        return grants;
    }

    match claims.iter().find(|claim| claim.node == keeper) {
        Some(holder) if holder.is_deposit => {
            grants.push(grant(from, Act::HandOver(keeper.clone(), holder.stamp.sequence)))
        }
        Some(standby) => grants.push(grant(standby, Act::Hold)),
        None if from.is_current_in(Kept) => grants.push(Grant { to: keeper.clone(), claim: None, act: Act::Hold }),
        // The leaver ends its copy without an order. A holder would take up room until then.
        None => {}
    }
    grants
}
