//! The owners that a child skips for their [fitness](super::fitness), and the nodes that take their place.

use super::Placement;
use super::decide::Claim;
use super::unfit::Report;
use crate::config::Distribution;
use crate::hashing::Subject;
use crate::id::NodeId;
use crate::membership::view::{Owners, ViewMember};
use crate::registry::Key;
use crate::site::Site;
use crate::wire::protocol::{Phase, RowState};

impl Placement {
    /// False in a healthy hub.
    pub(super) fn may_have_stand_ins(&self) -> bool {
        self.refusals.has_failures() || !self.unfit.is_empty()
    }

    /// The owners to skip because they cannot run the child. Empty unless the child already runs on another node, or
    /// can be assigned to one.
    pub(super) fn skipped_owners<'a>(
        &self,
        site: &Site,
        subject: &Subject<'_>,
        owners: &Owners<'a>,
        claims: &[Claim<'_>],
    ) -> Owners<'a> {
        let Some(spec) = subject.spec else { return Owners::new() };
        if self.unfit.is_empty() && !owners.iter().any(|node| self.refusals.may_refuse(site, node, &spec.kind)) {
            return Owners::new();
        }

        let key = Key::new(&spec.id);
        let record = site.registry.record(&key);
        let mut skipped = owners.clone();
        skipped.retain(|node| self.fitness_for_record(site, node, &key, record).is_skipped(subject.assigned));
        if skipped.is_empty() || !self.substitutes(site, &key, subject, owners, claims).is_empty() {
            return skipped;
        }

        let elsewhere = || {
            claims
                .iter()
                .filter(|claim| claim.holds_child() && !owners.contains(&claim.node))
        };
        let is_held_elsewhere = elsewhere().next().is_some();
        let may_stay_elsewhere = elsewhere().any(|claim| self.may_stay(site, &key, claim));

        // A failure may be over, so it does not keep a copy on a node that drains.
        skipped.retain(|node| {
            let fitness = self.fitness(site, node, &key);
            fitness.is_refused() && is_held_elsewhere || !fitness.takes_child() && may_stay_elsewhere
        });
        skipped
    }

    /// Whether the claim's member can go on with the child.
    fn may_stay(&self, site: &Site, key: &Key, claim: &Claim<'_>) -> bool {
        let seat = site.view.members().get(claim.node);
        seat.is_some_and(|seat| seat.phase == Phase::Ready) && self.fitness(site, claim.node, key).takes_child()
    }

    /// Whether a member's claim keeps its place although the member is barred. A member on which the child fails must
    /// not hold it with a restart, a start that never ends, or a state that only waits there.
    pub(super) fn keeps_place(&self, site: &Site, subject: &Subject<'_>, claim: &Claim<'_>) -> bool {
        if claim.is_deposit {
            return false;
        }

        let is_kept = claim.is_current_in(RowState::Kept);
        let is_idle = is_kept || !self.unfit.is_empty() && claim.is_current_in(RowState::Starting);
        let Some(spec) = subject.spec.filter(|_| is_idle) else { return !claim.outdated };

        let fitness = self.fitness(site, claim.node, &Key::new(&spec.id));
        if is_kept {
            !fitness.is_skipped(subject.assigned)
        } else {
            !fitness.fails_under(subject.assigned)
        }
    }

    /// The nodes to which the child may be assigned in place of a skipped owner: first those that have it already, then
    /// the distribution's next choices, then those on which it has failed.
    pub(super) fn substitutes<'a>(
        &self,
        site: &'a Site,
        key: &Key,
        subject: &Subject<'_>,
        owners: &Owners<'_>,
        claims: &[Claim<'a>],
    ) -> Owners<'a> {
        let record = site.registry.record(key);
        let mut nodes = self.candidates(site, key, subject, claims);
        nodes.retain(|node| !owners.contains(node));

        let takes = |node: &NodeId| self.fitness_for_record(site, node, key, record).takes_child();
        let tries = |node: &NodeId| {
            self.fitness_for_record(site, node, key, record).reads_spec() && !site.view.is_cordoned_for(node, subject)
        };
        if !nodes.iter().any(|node| takes(node)) && self.may_return(site, key, owners, claims) {
            let required = subject.spec.map(|spec| &spec.requires);
            let drains = |seat: &ViewMember| {
                let has_labels = required.is_some_and(|labels| seat.attributes.labels.cover(labels));
                seat.phase == Phase::Ready && seat.attributes.draining && has_labels
            };
            let draining = site.view.members().iter().filter(|(node, seat)| drains(seat) && takes(node));
            nodes.extend(draining.map(|(node, _)| node));
        }

        // A start without a state costs nothing if it fails, and the child must start somewhere.
        let has_place = nodes.iter().any(|node| takes(node))
            || claims.iter().any(Claim::holds_child)
            || owners.iter().any(|node| tries(node));
        nodes.retain(|node| if has_place { takes(node) } else { tries(node) });

        nodes.sort_by_key(|node| {
            let failing = self.fitness_for_record(site, node, key, record).failing();
            let has_it = |claim: &Claim<'_>| {
                claim.node == *node && (failing.is_none() || claim.is_current_in(RowState::Running))
            };
            (!claims.iter().any(has_it), failing.and_then(Report::failed_round))
        });
        nodes
    }

    /// Whether a child has failed to move, and may go on even on a node that drains. A cold swap without handover leaves
    /// no claim there by which the child could stay.
    fn may_return(&self, site: &Site, key: &Key, owners: &Owners<'_>, claims: &[Claim<'_>]) -> bool {
        let Some(start) = site.registry.winner(key) else { return false };
        let has_failed_on = |node: &&NodeId| {
            let refusal = self.refusals.of_kind(site, node, &start.spec.kind);
            refusal.is_some_and(|refusal| refusal.names(&key.id))
        };
        let stands_in_for = |node: &&NodeId| self.fitness(site, node, key).is_skipped_for_now(1);
        let is_elsewhere = |claim: &Claim<'_>| claim.holds_child() && !owners.contains(&claim.node);

        site.config().distribution != Distribution::Guided
            && !site.move_settings(key).hands_over
            && !claims.iter().any(is_elsewhere)
            && site.view.members().keys().any(|node| has_failed_on(&node))
            && owners.iter().all(stands_in_for)
    }

    /// The distribution's choices, and then the nodes whose serving copies may stay. A custom distribution chooses as
    /// if only the members that can run the child were there, so that its constraints hold.
    fn candidates<'a>(&self, site: &'a Site, key: &Key, subject: &Subject<'_>, claims: &[Claim<'a>]) -> Owners<'a> {
        let record = site.registry.record(key);
        let members = site.view.members();
        let is_fit = |node: &NodeId| self.fitness_for_record(site, node, key, record).is_fit();
        let is_failing = |node: &&NodeId| self.fitness_for_record(site, node, key, record).failing().is_some();
        let failing: Owners<'a> = members.keys().filter(is_failing).collect();

        let mut nodes = match site.config().distribution {
            Distribution::Custom(_) => {
                let with = |retried: Option<&NodeId>| {
                    let admits = |node: &NodeId| Some(node) == retried || is_fit(node);
                    site.view.custom_owners_among(subject, admits)
                };
                let retried = failing.iter().copied().filter(|node| with(Some(node)).contains(node));
                with(None).into_iter().chain(retried).collect()
            }
            Distribution::ConsistentHashing => site.view.eligible_owners(subject),
            Distribution::CentralizedLoadBalancer(_) if !members.keys().all(is_fit) => {
                site.view.eligible_owners(subject)
            }
            Distribution::Guided | Distribution::CentralizedLoadBalancer(_) => Owners::new(),
        };

        // A serving copy stays in place of a failing owner, also on a cordoned node.
        let is_custom = matches!(site.config().distribution, Distribution::Custom(_));
        for claim in claims.iter().filter(|claim| claim.is_current_in(RowState::Running)) {
            let has_share = members.get(claim.node).is_some_and(|seat| seat.attributes.weight > 0);
            let may_keep = is_custom || !failing.is_empty() && has_share;
            if may_keep && site.view.can_own(claim.node, subject) && !nodes.contains(&claim.node) {
                nodes.push(claim.node);
            }
        }
        nodes
    }

    /// Whether this node is an owner that is skipped because it cannot run the child.
    pub(super) fn is_skipped_owner(&self, site: &Site, key: &Key) -> bool {
        let Some(record) = site.registry.record(key) else { return false };
        if self.fitness_for_record(site, &site.me.node, key, Some(record)).is_fit() {
            return false;
        }

        let Some(subject) = record.placement_subject(key) else { return false };
        self.skipped_owners(site, &subject, &site.view.owners(&subject), &site.claims(record))
            .contains(&&site.me.node)
    }
}
