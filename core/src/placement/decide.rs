//! Computes the grants that a child's home, the member that decides its placement, sends to members. They are a pure
//! function of the members' claims and of the nodes that should run the child (targets).
//!
//! Members may carry out the grants of one decision in any sequence, or not at all. Each executed grant changes the
//! instance that its member reports, and the deciding member then decides again.

use core::cmp::Reverse;

use smallvec::SmallVec;

use crate::driver::StopReason;
use crate::id::{Boot, NodeId};
use crate::spec::Role;
use crate::util::few::collect_few;
use crate::wire::protocol::RowState::{self, Kept, Running, Standby, Starting, Stopping};
use crate::wire::protocol::{Act, HealRank, Stamp};

/// A short list, typically with one element for each copy of a child.
pub(super) type ShortList<T> = SmallVec<T, 3>;

/// A member's claim of a child: it has an instance, is about to, or keeps the state of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim<'a> {
    pub(super) node: &'a NodeId,
    pub(super) stamp: Stamp,
    /// The instance's fencing token as `(lineage, counter)`, where the lineage is the more significant part.
    pub(super) token: (u32, u64),
    /// The member's last instance failed, and its restart is waiting for a back-off.
    pub(super) is_backing_off: bool,
    /// Whether the claim is a deposit or its holder, which gives the member no right to run the child.
    pub(super) is_deposit: bool,
    /// Whether the instance belongs to a start of the child that was removed or has lost to another start. Its member
    /// ends it without being ordered to; until then it counts as a copy.
    pub(super) outdated: bool,
    /// The member's boot, if it started the instance before it had met another node. Such a copy loses to any copy that
    /// was not started alone, and to a copy that an older process started alone.
    pub(super) started_alone_boot: Option<Boot>,
    /// The right of the claim's state to survive. `None` until its member has seen a rival.
    pub(super) heal_rank: Option<HealRank>,
}

/// An order to one member from a child's home, the member that decides where the child runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(not(any(test, feature = "buggify")), expect(unreachable_pub, reason = "only simulations see it"))]
pub struct Grant {
    /// The member that receives the grant.
    pub to: NodeId,
    /// The state of the member's instance of the child (its claim) when the order was issued; `None` if it had no
    /// instance.
    pub claim: Option<Stamp>,
    /// The action that the member must carry out.
    pub act: Act,
}

/// How copies move, and which of them serve.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Policy {
    /// The new copy is up before the old one ends.
    pub(super) is_hot_swap: bool,
    /// The last serving replica ends only once a new one serves, under cold swap too. False while its node leaves.
    pub(super) keeps_last_replica: bool,
    /// The state moves with the child, which has one copy.
    pub(super) hands_over: bool,
    /// The state of a surplus copy is merged into the copy that stays.
    pub(super) merges_surplus_state: bool,
    /// Of several states, the one with the highest [`HealRank`] stays.
    pub(super) ranks_rivals: bool,
    /// One copy is active, the others are passive.
    pub(super) one_active: bool,
    /// A new copy starts without waiting for the old one to end.
    pub(super) autonomous: bool,
    /// Leases are in use, so each instance must have a higher token than its predecessors.
    pub(super) leased: bool,
}

/// The next grants needed to bring a child's copies to the `targets`, at most one for each member. Empty once the child
/// is placed as wanted.
pub(super) fn decide(claims: &[Claim<'_>], targets: &[&NodeId], policy: Policy) -> ShortList<Grant> {
    let mut child = Planner { claims, targets, policy, grants: ShortList::new() };
    if child.awaits_ranks() {
        return child.grants;
    }

    if policy.hands_over {
        child.place_with_state();
    } else {
        child.place();
    }

    if policy.one_active {
        child.assign_roles();
    } else {
        child.promote_passive_copies();
    }

    // Postpone starts while a copy is being promoted. A promotion and a start each issue a fencing token, and if both
    // were ordered together they would issue the same token.
    if policy.leased && targets.len() == 1 && child.grants.iter().any(|grant| grant.act == Act::Promote) {
        child
            .grants
            .retain(|grant| !matches!(grant.act, Act::Run | Act::Replace | Act::StandBy { .. }));
    }

    let new = |act: Act| {
        child
            .grants
            .iter()
            .filter(|grant| grant.act == act && grant.claim.is_none())
            .count()
    };

    invariant!(
        policy.autonomous || new(Act::Run) <= targets.len().saturating_sub(claims.len()),
        "[copies] a home grants a copy too many"
    );
    let is_repeated = |(at, grant): (usize, &Grant)| child.grants[..at].iter().any(|other| other.to == grant.to);
    invariant!(!child.grants.iter().enumerate().any(is_repeated), "[one-grant] a member gets two grants at once");

    let promoted = || child.grants.iter().filter(|grant| grant.act == Act::Promote).count();
    let has_none_active = || claims.iter().all(|claim| claim.stamp.role == Role::Passive);
    invariant!(
        !policy.one_active || promoted() <= usize::from(has_none_active()),
        "[one-active] a second copy is promoted"
    );

    child.grants
}

/// The inputs for one child's decision, and the grants collected so far.
struct Planner<'a> {
    claims: &'a [Claim<'a>],
    targets: &'a [&'a NodeId],
    policy: Policy,
    grants: ShortList<Grant>,
}

impl<'a> Planner<'a> {
    /// Whether the child has several states, and a member has yet to rank its own. The two ends of a move never do, but
    /// they need no further grant.
    fn awaits_ranks(&self) -> bool {
        let states = || {
            self.claims
                .iter()
                .filter(|claim| claim.is_current_in(Running) || claim.is_current_in(Kept))
        };
        self.policy.ranks_rivals && states().count() > 1 && states().any(|claim| claim.heal_rank.is_none())
    }

    /// The right of a state to survive a heal; the greatest stays. The cluster's copy precedes a copy that a node
    /// started before it found the cluster, even if the cluster's copy must then move to that node.
    fn standing(&self, claim: &Claim<'_>) -> (Reverse<Option<Boot>>, Option<HealRank>) {
        (Reverse(claim.started_alone_boot), claim.heal_rank.filter(|_| self.policy.ranks_rivals))
    }

    /// Places a child without handover: ends misplaced copies, and starts new ones at targets as the copy count allows.
    fn place(&mut self) {
        let wanted = self.targets.len();
        let serving = self.claims_in(Running);
        if self.policy.ranks_rivals {
            // A stale copy must not stay on its owner. The successor of the better copy loads the child's data again.
            let best = serving.iter().map(|claim| self.standing(claim)).max();
            let is_outranked = |claim: &&Claim<'_>| Some(self.standing(claim)) < best;
            let outranked: ShortList<_> = serving.iter().copied().filter(is_outranked).collect();
            if !outranked.is_empty() {
                return self.end(outranked, StopReason::Superseded);
            }
        }

        let placed = serving.iter().filter(|claim| self.is_placed(claim)).count();
        // Under hot swap an old copy keeps serving until its replacement serves. Count the old copies that still wait
        // for a replacement.
        let replaced = if self.policy.is_hot_swap {
            serving.len().min(wanted) - placed.min(wanted)
        } else {
            0
        };
        let why = if self.policy.is_hot_swap && wanted > 0 && placed == wanted {
            StopReason::Moved
        } else {
            self.misplaced_stop_reason()
        };
        // A single copy must make room for its successor, but a replica leaves room for the others.
        let staying = (placed + replaced).max(usize::from(self.policy.keeps_last_replica && wanted > 1));
        self.end(serving.into_iter().skip(staying), why);
        self.end(self.misplaced(Starting), self.misplaced_stop_reason());

        let taken = match (self.policy.autonomous, self.policy.leased) {
            (false, _) => self.claims.len() - replaced,
            // With leases, a starting copy occupies a slot even if it is misplaced, since it may not have its token
            // yet. The `max` keeps a new copy from overlapping with more than one predecessor.
            (true, true) => {
                let starting = self.claims.iter().filter(|claim| claim.stamp.state == Starting).count();
                (placed + starting).max(self.claims.len().saturating_sub(wanted))
            }
            (true, false) => 0,
        };
        let act = if replaced > 0 { Act::Replace } else { Act::Run };
        for node in self.free_targets().take(wanted.saturating_sub(taken)) {
            self.grant(node, act.clone());
        }
    }

    /// Places a child with handover. Takes one step at a time, so that every state has exactly one destination.
    fn place_with_state(&mut self) {
        // Wait for ending copies, since they may leave a state.
        if self.claims.iter().any(|claim| claim.outdated || claim.is_current_in(Stopping)) {
            return;
        }
        let mut serving = self.claims_in(Running);
        serving.sort_by_key(|claim| Reverse(self.standing(claim)));
        if self.policy.is_hot_swap && !self.policy.merges_surplus_state {
            // At the end of a hot move both copies are reported as `Running`, but only the later copy has the state.
            // Keep that copy, even if the child has since been assigned back to the old node.
            serving.sort_by_key(|claim| Reverse(claim.rank()));
        }
        let mut kept = self.claims_in(Kept);
        kept.sort_by_key(|claim| Reverse((self.standing(claim), claim.rank())));

        self.end(self.misplaced(Starting), self.misplaced_stop_reason());
        match (&serving[..], &kept[..]) {
            ([_, surplus @ ..], _) if !surplus.is_empty() => self.end_surplus(surplus),
            _ if !self.grants.is_empty() => {}
            ([], []) => self.start_without_state(),
            ([], [latest, older @ ..]) => self.hand_over_kept(latest, older),
            ([one, ..], []) => self.move_serving(one),
            ([one, ..], kept) => self.resolve_kept_states(one, kept),
        }
    }

    /// Ends the surplus copies that a partition has left, and any standbys.
    fn end_surplus(&mut self, surplus: &[&Claim<'_>]) {
        let act = if self.policy.merges_surplus_state {
            Act::Keep { yields: true }
        } else {
            Act::End(StopReason::Superseded)
        };
        for claim in surplus {
            self.grant(claim.node, act.clone());
        }

        // End the standbys too: a copy that has committed to handing its state to a standby ignores orders until that
        // standby serves or is gone.
        self.end(self.claims_in(Standby), StopReason::NotNeeded);
    }

    /// Handles a child with no serving copy and no kept state. A standby may already have received a state.
    fn start_without_state(&mut self) {
        match (&self.claims_in(Standby)[..], self.claims_in(Starting).is_empty()) {
            ([], _) => {
                for node in self.free_targets() {
                    self.grant(node, Act::Run);
                }
            }
            ([heir], true) => self.grant(heir.node, Act::Serve),
            ([_, others @ ..], true) | (others, false) => self.end(others.iter().copied(), StopReason::NotNeeded),
        }
    }

    /// Handles a child that has no serving copy, but states kept from ended copies. The next copy gets the latest
    /// state; older states are merged later or dropped.
    fn hand_over_kept(&mut self, latest: &Claim<'_>, older: &[&'a Claim<'a>]) {
        if !self.policy.merges_surplus_state && !older.is_empty() {
            return self.end_surplus(older);
        }
        self.hand_over(latest);
    }

    /// Handles a child with one serving copy, which moves if it is misplaced.
    fn move_serving(&mut self, one: &Claim<'_>) {
        if self.targets.is_empty() {
            self.grant(one.node, Act::End(StopReason::Leaving));
        } else if !self.is_placed(one) && self.policy.is_hot_swap {
            return self.hand_over(one);
        } else if !self.is_placed(one) {
            self.grant(one.node, Act::Keep { yields: false });
        }
        self.end(self.claims_in(Standby), StopReason::NotNeeded);
    }

    /// Grants the next step in moving the state of `from` to the target.
    fn hand_over(&mut self, from: &Claim<'_>) {
        self.end(self.misplaced(Standby), StopReason::NotNeeded);
        if !self.grants.is_empty() {
            return;
        }

        let Some(&target) = self.targets.first() else { return };
        match self.claim(target).map(|claim| claim.stamp) {
            None => self.grant(target, Act::StandBy { inherits: from.is_current_in(Kept) }),
            Some(Stamp { state: Standby, sequence, .. }) => {
                self.grant(from.node, Act::HandOver(target.clone(), sequence))
            }
            Some(Stamp { state: Kept, .. }) => self.grant(target, Act::Run),
            Some(_) => {}
        }
    }

    /// Handles a child that has one serving copy while other nodes still keep the state of ended copies. A misplaced
    /// copy ends if one of those states is later than its own, and so does a copy that has handed that state over in a
    /// hot swap. Otherwise it moves once the kept states are gone.
    fn resolve_kept_states(&mut self, one: &Claim<'_>, kept: &[&'a Claim<'a>]) {
        self.end(self.claims_in(Standby), StopReason::NotNeeded);
        let may_have_handed_over = self.policy.is_hot_swap && !self.policy.merges_surplus_state;
        // A kept state that only ranks higher may be the copy's predecessor. The offer of a merge finds that out.
        let is_later = |claim: &&Claim<'_>| claim.rank() > one.rank() && self.standing(claim) >= self.standing(one);
        if (may_have_handed_over || !self.is_placed(one)) && kept.iter().any(is_later) {
            self.end_surplus(&[one]);
        } else if self.policy.merges_surplus_state {
            for claim in kept {
                self.grant(claim.node, Act::Merge(one.node.clone(), one.stamp.sequence));
            }
        } else {
            self.end(kept.iter().copied(), StopReason::Superseded);
        }
    }

    /// Keeps exactly one copy active. An active copy stays active; without one, the first target that is not failing is
    /// promoted.
    fn assign_roles(&mut self) {
        let is_active = |claim: &Claim<'_>| claim.stamp.role == Role::Active;
        for claim in self.claims_in(Running).into_iter().filter(|claim| is_active(claim)).skip(1) {
            self.grant(claim.node, Act::Demote);
        }

        let mut candidates = self.targets.iter().map(|node| self.claim(node));
        let first = candidates
            .find(|claim| claim.is_none_or(|claim| !claim.is_backing_off))
            .flatten();

        // During a move, promote a serving copy without waiting for the replacement, which may never come up.
        let serving = self.claims_in(Running);
        let first = if serving.iter().any(|claim| !self.is_placed(claim)) {
            serving.first().copied()
        } else {
            first
        };

        if let Some(first) = first.filter(|claim| claim.is_current_in(Running) && !self.claims.iter().any(is_active)) {
            self.grant(first.node, Act::Promote);
        }
    }

    /// Promotes copies left passive by an earlier redundancy setting, up to the wanted number of copies. Under hot swap
    /// that includes a copy that is due to move, since its replacement may never come up.
    fn promote_passive_copies(&mut self) {
        let is_passive = |claim: &&Claim<'_>| claim.stamp.role == Role::Passive;
        if !self.claims.iter().any(|claim| is_passive(&claim)) {
            return;
        }

        // Under hot swap a copy may be promoted while its replacement starts. The exception is a child's only copy when
        // leases are in use: it must not get a later fencing token than its replacement.
        let overlaps = self.policy.is_hot_swap && !(self.policy.leased && self.targets.len() == 1);
        let counts = |claim: &&Claim<'_>| {
            !is_passive(claim) && !(overlaps && (claim.is_current_in(Starting) || claim.is_current_in(Standby)))
        };
        let free = self.targets.len().saturating_sub(self.claims.iter().filter(counts).count());
        let stays = |claim: &&Claim<'_>| is_passive(claim) && (self.policy.is_hot_swap || self.is_placed(claim));
        let passive: ShortList<_> = self.claims_in(Running).into_iter().filter(stays).take(free).collect();
        for claim in passive {
            self.grant(claim.node, Act::Promote);
        }
    }

    /// The stop reason for a misplaced copy.
    fn misplaced_stop_reason(&self) -> StopReason {
        match (self.targets.is_empty(), self.free_targets().next().is_none()) {
            (true, _) => StopReason::Leaving,
            (false, true) => StopReason::Superseded,
            (false, false) => StopReason::Moved,
        }
    }

    /// The claims in `state`: first those on target nodes, in the order of the targets, then the others by descending
    /// `rank`.
    fn claims_in(&self, state: RowState) -> ShortList<&'a Claim<'a>> {
        let mut claims: ShortList<_> = collect_few(self.claims.iter().filter(|claim| claim.is_current_in(state)));
        let place = |claim: &Claim<'_>| self.targets.iter().position(|node| *node == claim.node).unwrap_or(usize::MAX);
        claims.sort_by_key(|claim| (place(claim), Reverse(claim.rank())));
        claims
    }

    fn misplaced(&self, state: RowState) -> impl Iterator<Item = &'a Claim<'a>> + use<'a> {
        let targets = self.targets;
        self.claims
            .iter()
            .filter(move |claim| claim.is_current_in(state) && !targets.contains(&claim.node))
    }

    fn is_placed(&self, claim: &Claim<'_>) -> bool {
        self.targets.contains(&claim.node)
    }

    /// The target nodes that have no instance or kept state of the child.
    fn free_targets(&self) -> impl Iterator<Item = &'a NodeId> + use<'a> {
        let claims = self.claims;
        self.targets
            .iter()
            .copied()
            .filter(move |node| claims.iter().all(|claim| claim.node != *node))
    }

    fn claim(&self, node: &NodeId) -> Option<&'a Claim<'a>> {
        self.claims.iter().find(|claim| claim.node == node)
    }

    fn end(&mut self, claims: impl IntoIterator<Item = &'a Claim<'a>>, why: StopReason) {
        for claim in claims {
            self.grant(claim.node, Act::End(why));
        }
    }

    /// Adds a grant, unless the member already has one in this decision.
    fn grant(&mut self, to: &NodeId, act: Act) {
        if self.grants.iter().all(|grant| grant.to != *to) {
            self.grants
                .push(Grant { to: to.clone(), claim: self.claim(to).map(|claim| claim.stamp), act });
        }
    }
}

impl<'a> Claim<'a> {
    /// Whether the instance is in `state`, and belongs to the child's winning start.
    pub(super) fn is_current_in(&self, state: RowState) -> bool {
        !self.outdated && self.stamp.state == state
    }

    /// Whether the member runs the child, keeps its state, or is starting it.
    pub(super) fn holds_child(&self) -> bool {
        self.is_current_in(Running) || self.is_current_in(Kept) || self.is_current_in(Starting) && !self.is_backing_off
    }

    /// The tie-breaker between equally well placed claims: the higher rank stays.
    pub(super) fn rank(&self) -> (bool, Reverse<Option<Boot>>, (u32, u64), &'a NodeId) {
        (self.stamp.role == Role::Active, Reverse(self.started_alone_boot), self.token, self.node)
    }
}

#[cfg(test)]
mod tests;
