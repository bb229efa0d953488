//! Deliberate defects in placement, which tests switch on to show that their checks catch them.

use super::decide::{Claim, Grant, Policy, ShortList, decide};
use super::targets::{TargetInputs, targets};
use crate::config::HubConfig;
use crate::membership::view::Owners;
use crate::registry::Dot;
use crate::spec::Role;
use crate::wire::protocol::Act;

/// The grants that result when a deliberate defect distorts the decision. `None` if no such defect is configured.
pub(super) fn decide_wrongly<'a>(
    config: &HubConfig,
    claims: &[Claim<'a>],
    wanted: &TargetInputs<'a>,
    policy: Policy,
) -> Option<ShortList<Grant>> {
    let targets = || targets(wanted, claims);
    if sabotaged!(config, IgnoreClaims) {
        return Some(decide(claims, &targets(), Policy { autonomous: true, ..policy }));
    }
    if sabotaged!(config, NeverPromote) {
        return Some(decide(claims, &targets(), Policy { one_active: false, ..policy }));
    }

    if sabotaged!(config, PromoteEarly) {
        let mut claims = claims.to_vec();
        let targets = targets();
        let others = claims
            .iter_mut()
            .filter(|claim| targets.iter().skip(1).any(|node| *node == claim.node));
        for claim in others {
            claim.stamp.role = Role::Passive;
        }
        return Some(decide(&claims, &targets, policy));
    }

    if sabotaged!(config, EndUntaken) {
        let mut targets = targets();
        targets.retain(|node| wanted.owners.contains(node));
        return Some(decide(claims, &targets, policy));
    }

    if sabotaged!(config, KeepDrained) {
        let targets = targets();
        let drains = |node: &&_| wanted.members.get(*node).is_some_and(|seat| seat.attributes.draining);
        let drained = claims
            .iter()
            .map(|claim| claim.node)
            .filter(|node| !targets.contains(node))
            .filter(drains);
        let targets: Owners<'_> = drained.chain(targets.iter().copied()).take(wanted.copies).collect();
        return Some(decide(claims, &targets, policy));
    }

    None
}

/// Whether a deliberate defect makes this member keep a copy that it should end.
pub(crate) fn disobeys(config: &HubConfig, winner: Option<Dot>, act: Option<&Act>) -> bool {
    let yields = matches!(act, Some(Act::End(_) | Act::Keep { .. } | Act::HandOver(..)));
    winner.is_none() && sabotaged!(config, NeverStop) || yields && sabotaged!(config, NeverYield)
}
