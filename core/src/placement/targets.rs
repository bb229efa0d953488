//! Where the copies of a child belong: on its owners, with the exceptions of this table.
//!
//! | where | new copies | copies that run |
//! |---|---|---|
//! | a cordoned node | only if a pin names the node | stay |
//! | a node that cannot run the child | only if no other node can have them; see `fitness` | |
//! | a node that drains or has weight 0 | only as the last stand-in after a failed move, if it drains | move; they stay while the child has no owner |
//! | the keeper of a deposit | as on any other node; `deposits` has one exception | |
//! | a leaving node | none | move or end |
//! | a paused hub | on the first owners without one, if too few run | stay, except on nodes that drain or leave |

use core::cmp::Reverse;

use super::decide::{Claim, ShortList};
use crate::id::NodeId;
use crate::membership::view::{Members, Owners, ViewMember};
use crate::util::few::collect_few;
use crate::wire::protocol::{Phase, RowState};

/// The inputs that determine which nodes should run a child (its targets), apart from its claims.
#[derive(Clone, Debug)]
pub(super) struct TargetInputs<'a> {
    pub(super) members: &'a Members,
    /// The child's owners according to its pin and the distribution strategy, in order of preference.
    pub(super) owners: Owners<'a>,
    /// The owners that may not start a copy, because they are cordoned or cannot run the child.
    pub(super) cordoned: Owners<'a>,
    /// The nodes that take the place of those owners that refuse the child only for now.
    pub(super) stand_ins: Owners<'a>,
    pub(super) copies: usize,
    pub(super) paused: bool,
}

/// The nodes that should have a copy, at most `wanted.copies`. If only one copy is active, the first node is preferred.
pub(super) fn targets<'a>(wanted: &TargetInputs<'a>, claims: &[Claim<'a>]) -> Owners<'a> {
    let open = wanted.owners.iter().copied().filter(|node| !wanted.cordoned.contains(node));
    let mut targets: Owners<'a> = collect_few(open);
    for node in &wanted.stand_ins {
        targets.push(node);
    }

    let unowned = targets.is_empty();
    let barred = !wanted.cordoned.is_empty();
    if !(wanted.paused || unowned || barred) {
        return targets;
    }

    // A starting copy may be a standby, so it ranks behind all serving copies.
    let runs = |claim: &&Claim<'a>| claim.is_current_in(RowState::Running) || claim.is_current_in(RowState::Starting);
    let mut running: ShortList<&Claim<'a>> = claims.iter().filter(runs).collect();
    running.sort_by_key(|claim| Reverse(claim.rank()));
    let keeps = |seat: &ViewMember| {
        let is_emptied = seat.attributes.draining || seat.attributes.weight == 0;
        wanted.paused && seat.can_own() || seat.phase == Phase::Ready && (barred || unowned && is_emptied)
    };
    for claim in &running {
        if !targets.contains(&claim.node) && wanted.members.get(claim.node).is_some_and(keeps) {
            targets.push(claim.node);
        }
    }
    if targets.is_empty() {
        // No target is left, as when the target is lost in the middle of a move. Restart the child on the node that
        // keeps its state, unless the child has never run there.
        let kept = claims
            .iter()
            .filter(|claim| claim.is_current_in(RowState::Kept) && !claim.is_deposit);
        let kept = kept.filter(|claim| wanted.members.get(claim.node).is_some_and(keeps));
        targets.extend(kept.max_by_key(|claim| claim.rank()).map(|claim| claim.node));
    }
    if wanted.paused && targets.len() > wanted.copies {
        let claim = |node: &NodeId| running.iter().find(|claim| claim.node == node);
        // Sort draining nodes last. A draining node may keep a copy in place of a cordoned owner, but never in place of
        // an owner that could start a copy.
        let drains = |node: &NodeId| !wanted.members.get(node).is_some_and(ViewMember::can_own);
        let standing = |claim: &&Claim<'a>| (claim.is_current_in(RowState::Running), Reverse(claim.started_alone_boot));
        targets.sort_by_key(|node| (drains(node), Reverse(claim(node).map(standing))));
    }
    targets.truncate(wanted.copies);
    targets
}
