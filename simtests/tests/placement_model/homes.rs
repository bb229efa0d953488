//! The home of a child is the node that decides where the child runs. This module models how and when it decides.

use crate::decide::decide;
use crate::hub::{Hub, Rule};
use crate::node::{Effect, Node};
use crate::words::{Act, Body, CHILDREN, Claim, Grant, Nodes, Phase};

/// A grant that the member may still carry out, or has carried out without the issuing node knowing yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pending {
    grant: Grant,
    /// The number of the withdrawal, if the home has withdrawn the grant.
    withdrawn: Option<u8>,
}

impl Node {
    /// **H2.** If this node is the child's home (the node that decides where it runs), computes a decision from the
    /// instances that all members report, even while earlier grants (orders) are pending. It acts on the decision once
    /// all members have confirmed its view and all pending grants are part of the decision.
    ///
    /// **H3.** The home carries out a grant to itself in the same step. It sends each other grant to its member only
    /// once.
    pub(crate) fn act_as_home(&mut self, hub: &Hub, child: usize, effects: &mut Vec<Effect>) {
        if hub.home(child, &self.view) != Some(self.at) || self.lease.locked {
            return;
        }

        let counts = |(_, claim): &(usize, Claim)| claim.phase != Phase::Waiting || hub.keeps(Rule::LastingClaims);
        let claims: Vec<_> = self.claims(child).filter(counts).collect();
        if self.complete
            && let Some(wanted) = self.wanted(hub, child)
            && let Some(nodes) = wanted.past_cordons(&claims)
        {
            self.write(hub, child, self.declared[child].repin(wanted.start, self.at, &nodes), effects);
        }

        let decision = self.decision(hub, child, &claims);
        if !self.withdraw_others(child, &decision, effects) && hub.keeps(Rule::AwaitWithdrawals) {
            return;
        }

        for grant in decision {
            if !self.complete && !self.has_continuity(hub, &grant) {
                continue;
            }

            if grant.to == self.at {
                if self.can_carry_out(hub, &grant) {
                    self.carry_out(hub, &grant, effects);
                }
            } else if self.pending.iter().all(|pending| pending.grant != grant) {
                self.pending.push(Pending { grant, withdrawn: None });
                self.grant_peers.add(grant.to);
                let body = Body::Grant { view: self.view, grant, token: self.token };
                effects.push(Effect::Send { to: grant.to, body });
            }
        }
    }

    fn decision(&self, hub: &Hub, child: usize, claims: &[(usize, Claim)]) -> Vec<Grant> {
        let Some(wanted) = self.wanted(hub, child) else { return vec![] };
        let start = wanted.start;
        let grant = |(to, act): (usize, Act)| Grant {
            child,
            start,
            to,
            claim: self.reports[to].claim_without_token(child),
            act,
        };

        // A child stays where it is while its target refuses it.
        let mut targets = wanted.targets(claims);
        let holder = claims
            .iter()
            .find(|(_, claim)| claim.has_state() || claim.phase == Phase::Inheriting);
        if let Some((holder, _)) = holder
            && targets.iter().any(|target| self.reports[*target].refuses)
        {
            targets = vec![*holder];
        }

        decide(hub, start, claims, &targets).into_iter().map(grant).collect()
    }

    /// Withdraws the pending grants that are not in `decision`. Returns true if no withdrawal is pending.
    fn withdraw_others(&mut self, child: usize, decision: &[Grant], effects: &mut Vec<Effect>) -> bool {
        let mut is_clear = true;
        for Pending { grant, withdrawn } in self.pending.iter_mut().filter(|pending| pending.grant.child == child) {
            if withdrawn.is_none() && !decision.contains(grant) {
                self.withdrawals += 1;
                *withdrawn = Some(self.withdrawals);
                let body = Body::Withdraw { view: self.view, child, number: self.withdrawals };
                effects.push(Effect::Send { to: grant.to, body });
            }
            is_clear &= withdrawn.is_none();
        }

        is_clear
    }

    /// Handles a member's acknowledgement of a withdrawal. The member reports its instances before it acknowledges, so
    /// this node now knows whether the withdrawn grant was carried out.
    pub(crate) fn acknowledged(&mut self, hub: &Hub, by: usize, number: u8) {
        let is_meant = |withdrawn: u8| withdrawn == number || !hub.keeps(Rule::WithdrawalNumbers);
        self.pending
            .retain(|pending| pending.grant.to != by || !pending.withdrawn.is_some_and(is_meant));
    }

    /// Drops the pending grants to member `of` that are outdated: the member's claim is no longer the one that the
    /// grant was based on. The member drops them by the same rule.
    pub(crate) fn drop_outdated_grants(&mut self, of: usize) {
        let report = &self.reports[of];
        self.pending
            .retain(|Pending { grant, .. }| grant.to != of || grant.claim == report.claim_without_token(grant.child));
    }

    /// **H4. Continuity.** Whether the child's home (the node that decides where it runs) may start the child on itself
    /// although the view is not complete, that is, not yet confirmed by all members. It may if it was the home in its
    /// last complete view and in every view since. No other member can then have decided about the child, because this
    /// node would have had to confirm a view in which that member is the home. So neither a join nor a slow member
    /// delays a child that runs on its home.
    fn has_continuity(&self, hub: &Hub, grant: &Grant) -> bool {
        grant.act == Act::Run
            && grant.claim.is_none()
            && (grant.to == self.at || !hub.keeps(Rule::OnItself))
            && (self.continuity[grant.child] || !hub.keeps(Rule::Continuity))
            && !self.unseen[grant.child]
    }

    /// Stops this node from starting children until all members have confirmed its view again. Called when this node
    /// meets a peer that has acted without it or had dropped it, since another node may have started a child on that
    /// peer.
    pub(crate) fn lose_continuity(&mut self, hub: &Hub) {
        self.complete = false;
        if hub.keeps(Rule::MergeEndsContinuity) {
            self.continuity = [false; CHILDREN];
        }
    }

    /// Ends all grants when their view ends. A pending grant may have started an instance that this node will see only
    /// once all members have confirmed the new view, so its child is flagged as `unseen`. A grant about an existing
    /// instance starts none, and sets no flag.
    pub(crate) fn end_grants(&mut self, hub: &Hub) {
        for Pending { grant, .. } in std::mem::take(&mut self.pending) {
            self.unseen[grant.child] |= grant.claim.is_none() && hub.keeps(Rule::PendingGrants);
        }
        self.withdrawals = 0;
        self.grant_peers = Nodes::default();

        if hub.keeps(Rule::GrantViews) {
            self.received = [None; CHILDREN];
        }
    }
}
