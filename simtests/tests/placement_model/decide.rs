//! `decide` computes a child's next grants (orders to members). Its inputs are all members' claims (the instances that
//! they report) and the child's targets (the nodes that should have a copy).

use std::cmp::Reverse;

use crate::hub::{Hub, Rule};
use crate::words::{Act, Claim, Phase};

/// The orders of one decision, as pairs of a member and its act. Each member has at most one.
pub(crate) type Acts = Vec<(usize, Act)>;

/// **`decide`.** Returns the acts that bring a child's copies closer to `targets`. Members may carry out the acts of
/// one decision in any order, and may skip any of them.
pub(crate) fn decide(hub: &Hub, start: u8, claims: &[(usize, Claim)], targets: &[usize]) -> Acts {
    let mut decision = Decision { hub, start, claims, targets, acts: Acts::new() };
    if hub.hands_over() {
        decision.place_with_state();
    } else {
        decision.place();
    }

    if hub.copies > 1 {
        decision.assign_roles();
    }

    decision.acts
}

/// Ranks a claim. If two instances are equally well placed, the one with the higher rank stays.
pub(crate) fn rank((node, claim): &(usize, Claim)) -> (bool, u8, usize) {
    (claim.active, claim.token, *node)
}

struct Decision<'a> {
    hub: &'a Hub,
    /// The start that wins among the child's concurrent starts. Members end the instances of other starts without being
    /// ordered to, but until then those instances count as copies.
    start: u8,
    claims: &'a [(usize, Claim)],
    targets: &'a [usize],
    acts: Acts,
}

impl Decision<'_> {
    /// Placement without handover: misplaced copies end, and targets without a copy start one as soon as there are
    /// fewer copies than wanted.
    fn place(&mut self) {
        let wanted = self.targets.len();
        let serving = self.all(Phase::Serving);
        let placed = serving.iter().filter(|(node, _)| self.targets.contains(node)).count();
        // In a hot move a copy serves until its replacement does.
        let replaced = if self.hub.hot { serving.len().min(wanted) - placed } else { 0 };
        self.end(&serving[placed + replaced..]);
        self.end(&self.misplaced(Phase::Waiting));

        let missing = wanted.saturating_sub(self.claims.len() - replaced);
        self.fill(missing, if replaced > 0 { Act::Replace } else { Act::Run });
    }

    /// Placement with handover: orders one step of a move at a time, so that the state always has a single destination.
    fn place_with_state(&mut self) {
        if self
            .claims
            .iter()
            .any(|(_, claim)| claim.start != self.start || claim.is_ending())
        {
            return;
        }

        let mut serving = self.all(Phase::Serving);
        let standbys = self.all(Phase::Standby);

        if self.hub.leases {
            // At the end of a move, the old and the new copy are both reported as `Serving`. Under leases states are
            // never merged, so keep the newer copy, which ranks higher.
            serving.sort_by_key(|claim| Reverse(rank(claim)));
        }

        let mut kept = self.all(Phase::Kept);
        kept.sort_by_key(|claim| Reverse(rank(claim)));

        self.end(&self.misplaced(Phase::Waiting));
        self.end(&self.misplaced(Phase::Inheriting));
        match (&serving[..], self.targets.first()) {
            ([_, _, ..], _) => {
                for (node, _) in serving[1..].iter() {
                    self.grant(*node, Act::Yield);
                }
                self.end(&standbys);
            }
            _ if !self.acts.is_empty() => {}
            ([], _) if kept.is_empty() => self.start_without_state(&standbys),
            ([], _) if kept.len() > 1 && self.hub.leases => self.end(&[&kept[1..], &standbys].concat()),
            ([], Some(target)) => self.hand_over(kept[0].0, *target),
            ([], None) => {}
            ([one], _) if !kept.is_empty() => self.resolve_kept_states(one, &kept),
            ([_], None) => self.end(&[serving, standbys].concat()),
            ([(node, _)], Some(target)) if node == target => self.end(&standbys),
            ([(source, _)], Some(target)) => self.hand_over(*source, *target),
        }
    }

    /// Handles the case that no copy serves. Only in this case does the home order a standby to serve.
    fn start_without_state(&mut self, standbys: &[(usize, Claim)]) {
        let is_starting = !self.all(Phase::Waiting).is_empty() || !self.all(Phase::Inheriting).is_empty();
        match (standbys, !is_starting) {
            ([], _) => self.fill(1, Act::Run),
            ([(heir, _)], true) if self.hub.keeps(Rule::Succession) => self.grant(*heir, Act::Serve),
            ([_, others @ ..], true) | (others, false) => self.end(others),
        }
    }

    fn hand_over(&mut self, source: usize, target: usize) {
        self.end(&self.misplaced(Phase::Standby));
        match self.claim(target) {
            _ if !self.acts.is_empty() => {}
            None => self.grant(target, Act::StandBy),
            Some(Claim { phase: Phase::Standby, sequence, .. }) => {
                self.grant(source, Act::HandOver { to: target, sequence });
            }
            Some(Claim { phase: Phase::Kept, .. }) => self.grant(target, Act::Run),
            Some(_) => {}
        }
    }

    /// Handles a serving copy beside kept states. The copy may be the frozen predecessor of a later state.
    fn resolve_kept_states(&mut self, one: &(usize, Claim), kept: &[(usize, Claim)]) {
        self.end(&self.all(Phase::Standby));
        let may_be_frozen = self.hub.leases || !self.targets.contains(&one.0);
        if may_be_frozen && rank(&kept[0]) > rank(one) {
            return self.grant(one.0, Act::Yield);
        }

        for (node, _) in kept {
            self.grant(*node, if self.hub.leases { Act::End } else { Act::Yield });
        }
    }

    /// The active copy stays active wherever it is. If there is none, promotes the first target that is not failing.
    fn assign_roles(&mut self) {
        for (node, _) in self.all(Phase::Serving).into_iter().filter(|(_, claim)| claim.active).skip(1) {
            self.grant(node, Act::Demote);
        }

        let is_sound = |node: &&usize| self.claim(**node).is_none_or(|claim| claim.phase != Phase::Waiting);
        let serving: Vec<usize> = self.all(Phase::Serving).into_iter().map(|(node, _)| node).collect();
        // Do not delay the promotion until a misplaced copy is replaced: the replacement may never come up.
        let is_replaced = serving.iter().any(|node| !self.targets.contains(node));
        let first = if is_replaced {
            serving.first()
        } else {
            self.targets.iter().find(is_sound)
        };

        if let Some(first) = first
            && serving.contains(first)
            && self.claims.iter().all(|(_, claim)| !claim.active)
        {
            self.grant(*first, Act::Promote);
        }
    }

    /// The claims that belong to the winning start and are in `phase`. Those on target nodes come first, in the order
    /// of the targets; the others follow by rank.
    fn all(&self, phase: Phase) -> Vec<(usize, Claim)> {
        let mut claims = self.claims.to_vec();
        claims.retain(|(_, claim)| claim.start == self.start && claim.phase == phase);
        let place = |node: usize| self.targets.iter().position(|target| *target == node).unwrap_or(usize::MAX);
        claims.sort_by_key(|claim| (place(claim.0), Reverse(rank(claim))));
        claims
    }

    fn misplaced(&self, phase: Phase) -> Vec<(usize, Claim)> {
        self.all(phase)
            .into_iter()
            .filter(|(node, _)| !self.targets.contains(node))
            .collect()
    }

    fn claim(&self, node: usize) -> Option<Claim> {
        self.claims.iter().find(|(at, _)| *at == node).map(|(_, claim)| *claim)
    }

    /// Orders `act`, which starts a copy, on the first `count` target nodes that report no instance.
    fn fill(&mut self, count: usize, act: Act) {
        let free: Vec<usize> = self
            .targets
            .iter()
            .copied()
            .filter(|node| self.claim(*node).is_none())
            .collect();

        for node in free.into_iter().take(count) {
            self.grant(node, act);
        }
    }

    fn end(&mut self, claims: &[(usize, Claim)]) {
        for (node, _) in claims.iter() {
            self.grant(*node, Act::End);
        }
    }

    /// Adds an act, unless the member already has one in this decision.
    fn grant(&mut self, to: usize, act: Act) {
        if self.acts.iter().all(|(node, _)| *node != to) {
            self.acts.push((to, act));
        }
    }
}
