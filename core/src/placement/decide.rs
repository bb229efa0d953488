//! What the home of a child grants: a pure function of all members' claims and of where the copies belong.
//!
//! The grants of one decision may be carried out in any order, and any of them never. Each changes a claim, and the
//! home decides again.

use core::cmp::Reverse;

use smallvec::SmallVec;

use crate::driver::StopReason;
use crate::id::NodeId;
use crate::protocol::RowState::{self, Kept, Running, Standby, Starting, Stopping};
use crate::protocol::{Act, Stamp};
use crate::spec::Role;

/// As many as a child has copies.
pub(super) type Several<T> = SmallVec<[T; 3]>;

/// A member's claim of a child: it has an instance, is about to, or keeps the state of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim<'a> {
    pub(super) node: &'a NodeId,
    pub(super) stamp: Stamp,
    /// Lineage and counter.
    pub(super) token: (u32, u64),
    /// Its last instance failed, and the next one is not up.
    pub(super) backs_off: bool,
    /// It is of another start than the winner. Its member ends it unasked; until then it takes a place.
    pub(super) outdated: bool,
}

/// A home's order to one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(not(any(test, feature = "buggify")), expect(unreachable_pub, reason = "only simulations see it"))]
pub struct Grant {
    /// The member that is to obey.
    pub to: NodeId,
    /// Its claim as the home saw it.
    pub claim: Option<Stamp>,
    /// What it is to do.
    pub act: Act,
}

/// How copies move, and which of them serve.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct How {
    /// The new copy is up before the old one ends.
    pub(super) hot: bool,
    /// The state moves with the child, which has one copy.
    pub(super) hands_over: bool,
    /// The state of a copy that is one too many goes to the one that stays.
    pub(super) merges: bool,
    /// One copy is active, the others are passive.
    pub(super) one_active: bool,
    /// A new copy waits for no other to end.
    pub(super) autonomous: bool,
    /// Each instance is to have a higher token than those before it.
    pub(super) leased: bool,
}

/// The next grants for a declared child, at most one a member; none once all is as wanted.
pub(super) fn decide(claims: &[Claim<'_>], targets: &[&NodeId], how: How) -> Several<Grant> {
    let mut child = Child { claims, targets, how, grants: Several::new() };
    if how.hands_over {
        child.place_with_state();
    } else {
        child.place();
    }
    if how.one_active {
        child.cast_roles();
    } else {
        child.activate();
    }
    // A promotion and a start each issue a token. Granted together, they would issue the same one.
    if how.leased && targets.len() == 1 && child.grants.iter().any(|grant| grant.act == Act::Promote) {
        child.grants.retain(|grant| !matches!(grant.act, Act::Run | Act::Replace | Act::StandBy { .. }));
    }
    child.grants
}

/// A decision in the making.
struct Child<'a> {
    claims: &'a [Claim<'a>],
    targets: &'a [&'a NodeId],
    how: How,
    grants: Several<Grant>,
}

impl<'a> Child<'a> {
    /// Without handover: misplaced copies end, and free targets start theirs as places become free.
    fn place(&mut self) {
        let wanted = self.targets.len();
        let serving = self.all(Running);
        let placed = serving.iter().filter(|claim| self.is_placed(claim)).count();
        // Under hot swap a copy serves until its replacement does.
        let replaced = if self.how.hot { serving.len().min(wanted) - placed.min(wanted) } else { 0 };
        let why = if self.how.hot && wanted > 0 && placed == wanted { StopReason::Moved } else { self.why() };
        self.end(serving.into_iter().skip(placed + replaced), why);
        self.end(self.misplaced(Starting), self.why());

        let taken = match (self.how.autonomous, self.how.leased) {
            (false, _) => self.claims.len() - replaced,
            // A copy that is starting may have yet to be handed its token. No copy overlaps with more than one before it.
            (true, true) => {
                let starting = self.claims.iter().filter(|claim| claim.stamp.state == Starting).count();
                (placed + starting).max(self.claims.len().saturating_sub(wanted))
            }
            (true, false) => 0,
        };
        let act = if replaced > 0 { Act::Replace } else { Act::Run };
        for node in self.free().into_iter().take(wanted.saturating_sub(taken)) {
            self.grant(node, act.clone());
        }
    }

    /// With handover: one thing at a time, so that every state has one next place.
    fn place_with_state(&mut self) {
        // A copy that is ending may leave a state.
        if self.claims.iter().any(|claim| claim.outdated || claim.is(Stopping)) {
            return;
        }
        let mut serving = self.all(Running);
        if self.how.hot && !self.how.merges {
            // At the end of a hot move both rows say that they serve, and only the later copy has the state. It stays,
            // even if the child is wanted back by now.
            serving.sort_by_key(|claim| Reverse(claim.rank()));
        }
        let mut kept = self.all(Kept);
        kept.sort_by_key(|claim| Reverse(claim.rank()));

        self.end(self.misplaced(Starting), self.why());
        match (&serving[..], &kept[..]) {
            ([_, surplus @ ..], _) if !surplus.is_empty() => self.end_surplus(surplus),
            _ if !self.grants.is_empty() => {}
            ([], []) => self.start_afresh(),
            ([], [latest, older @ ..]) => self.pass_on(latest, older),
            ([one, ..], []) => self.move_serving(one),
            ([one, ..], kept) => self.absorb(one, kept),
        }
    }

    /// A partition has made several copies.
    fn end_surplus(&mut self, surplus: &[&Claim<'_>]) {
        let act = if self.how.merges { Act::Keep { yields: true } } else { Act::End(StopReason::Superseded) };
        surplus.iter().for_each(|claim| self.grant(claim.node, act.clone()));
        // A copy that has committed to a standby obeys nothing until that one serves or is gone.
        self.end(self.all(Standby), StopReason::NotNeeded);
    }

    /// No copy serves, and no state is kept. A standby may have received one.
    fn start_afresh(&mut self) {
        match (&self.all(Standby)[..], self.all(Starting).is_empty()) {
            ([], _) => self.free().into_iter().for_each(|node| self.grant(node, Act::Run)),
            ([heir], true) => self.grant(heir.node, Act::Serve),
            ([_, others @ ..], true) | (others, false) => self.end(others.iter().copied(), StopReason::NotNeeded),
        }
    }

    /// No copy serves: the next one begins with a state that was kept. The other states are merged into it later.
    fn pass_on(&mut self, latest: &Claim<'_>, older: &[&'a Claim<'a>]) {
        if !self.how.merges && !older.is_empty() {
            return self.end_surplus(older);
        }
        self.hand_over(latest);
    }

    /// One copy serves.
    fn move_serving(&mut self, one: &Claim<'_>) {
        if self.targets.is_empty() {
            self.grant(one.node, Act::End(StopReason::Leaving));
        } else if !self.is_placed(one) && self.how.hot {
            return self.hand_over(one);
        } else if !self.is_placed(one) {
            self.grant(one.node, Act::Keep { yields: false });
        }
        self.end(self.all(Standby), StopReason::NotNeeded);
    }

    /// The next step of a state towards the target.
    fn hand_over(&mut self, from: &Claim<'_>) {
        self.end(self.misplaced(Standby), StopReason::NotNeeded);
        let Some(&target) = self.targets.first().filter(|_| self.grants.is_empty()) else { return };
        match self.claim(target).map(|claim| claim.stamp) {
            None => self.grant(target, Act::StandBy { inherits: from.is(Kept) }),
            Some(Stamp { state: Standby, sequence, .. }) => {
                self.grant(from.node, Act::HandOver(target.clone(), sequence))
            }
            Some(Stamp { state: Kept, .. }) => self.grant(target, Act::Run),
            Some(_) => {}
        }
    }

    /// One copy serves, and others have left states. A misplaced copy yields to a later state; it moves only after the
    /// states are gone.
    fn absorb(&mut self, one: &Claim<'_>, kept: &[&'a Claim<'a>]) {
        self.end(self.all(Standby), StopReason::NotNeeded);
        if !self.is_placed(one) && kept.iter().any(|claim| claim.rank() > one.rank()) {
            self.end_surplus(&[one]);
        } else if self.how.merges {
            kept.iter().for_each(|claim| self.grant(claim.node, Act::Merge(one.node.clone(), one.stamp.sequence)));
        } else {
            self.end(kept.iter().copied(), StopReason::Superseded);
        }
    }

    /// The active copy stays active wherever it is. Without one, the first target leads that is not failing.
    fn cast_roles(&mut self) {
        let is_active = |claim: &Claim<'_>| claim.stamp.role == Role::Active;
        for claim in self.all(Running).into_iter().filter(|claim| is_active(claim)).skip(1) {
            self.grant(claim.node, Act::Demote);
        }
        let mut candidates = self.targets.iter().map(|node| self.claim(node));
        let first = candidates.find(|claim| claim.is_none_or(|claim| !claim.backs_off)).flatten();
        // A replacement is not waited for: it may never come up.
        let serving = self.all(Running);
        let first = if serving.iter().any(|claim| !self.is_placed(claim)) { serving.first().copied() } else { first };
        if let Some(first) = first.filter(|claim| claim.is(Running) && !self.claims.iter().any(is_active)) {
            self.grant(first.node, Act::Promote);
        }
    }

    /// Copies may be passive from an earlier redundancy. They become active as far as places are free.
    fn activate(&mut self) {
        let is_passive = |claim: &&Claim<'_>| claim.stamp.role == Role::Passive;
        let passive = self.claims.iter().filter(is_passive);
        let free = self.targets.len().saturating_sub(self.claims.len() - passive.clone().count());
        let placed: Several<_> =
            passive.filter(|claim| claim.is(Running) && self.is_placed(claim)).take(free).collect();
        placed.into_iter().for_each(|claim| self.grant(claim.node, Act::Promote));
    }

    /// Why a misplaced copy ends.
    fn why(&self) -> StopReason {
        match (self.targets.is_empty(), self.free().is_empty()) {
            (true, _) => StopReason::Leaving,
            (false, true) => StopReason::Superseded,
            (false, false) => StopReason::Moved,
        }
    }

    /// The claims in one state: those at targets in the order of these, then the others by rank.
    fn all(&self, state: RowState) -> Several<&'a Claim<'a>> {
        let mut claims: Several<_> = self.claims.iter().filter(|claim| claim.is(state)).collect();
        let place = |claim: &Claim<'_>| self.targets.iter().position(|node| *node == claim.node).unwrap_or(usize::MAX);
        claims.sort_by_key(|claim| (place(claim), Reverse(claim.rank())));
        claims
    }

    fn misplaced(&self, state: RowState) -> Several<&'a Claim<'a>> {
        self.claims.iter().filter(|claim| claim.is(state) && !self.is_placed(claim)).collect()
    }

    fn is_placed(&self, claim: &Claim<'_>) -> bool {
        self.targets.contains(&claim.node)
    }

    /// The targets without a claim.
    fn free(&self) -> Several<&'a NodeId> {
        self.targets.iter().copied().filter(|node| self.claim(node).is_none()).collect()
    }

    fn claim(&self, node: &NodeId) -> Option<&'a Claim<'a>> {
        self.claims.iter().find(|claim| claim.node == node)
    }

    fn end(&mut self, claims: impl IntoIterator<Item = &'a Claim<'a>>, why: StopReason) {
        claims.into_iter().for_each(|claim| self.grant(claim.node, Act::End(why)));
    }

    /// Of two grants to one member the first counts.
    fn grant(&mut self, to: &NodeId, act: Act) {
        if self.grants.iter().all(|grant| grant.to != *to) {
            self.grants.push(Grant { to: to.clone(), claim: self.claim(to).map(|claim| claim.stamp), act });
        }
    }
}

impl<'a> Claim<'a> {
    /// Whether it is of the winning start, and in this state.
    pub(super) fn is(&self, state: RowState) -> bool {
        !self.outdated && self.stamp.state == state
    }

    /// Of two claims that are equally well placed the one with the higher rank stays.
    pub(super) fn rank(&self) -> (bool, (u32, u64), &'a NodeId) {
        (self.stamp.role == Role::Active, self.token, self.node)
    }
}

#[cfg(test)]
mod tests;
