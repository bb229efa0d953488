//! How a member carries out grants (orders from the node that decides about a child), and when it acts without a grant.
//!
//! **M4.** Limits on concurrent moves are local: a member at its limit lets the grant wait. So receiving a grant and
//! carrying it out are two steps here, and the checker may put any action between them.

use crate::hub::{Hub, Rule};
use crate::node::{Effect, Instance, Node};
use crate::words::{Act, Body, Claim, Grant, Phase, View};

impl Node {
    /// **M1.** A member accepts a grant (an order about a child) only from the child's home, its deciding node in the
    /// member's current view. The grant is valid until the view changes, the instance that the grant is based on
    /// changes, or the home withdraws the grant. The member does not acknowledge it.
    pub(crate) fn accept(&mut self, hub: &Hub, from: usize, view: &View, grant: Grant) {
        if self.is_from_home(hub, from, view, grant.child) || !hub.keeps(Rule::GrantViews) {
            self.grant_peers.add(from);
            self.received[grant.child] = Some(grant);
        }
    }

    /// Handles the withdrawal of a grant, and returns the acknowledgement. The member acknowledges even a withdrawal
    /// from another view, and always reports its instances first.
    pub(crate) fn withdraw(&mut self, hub: &Hub, from: usize, view: View, child: usize, number: u8) -> Effect {
        self.instances[child].published = None;
        if self.is_from_home(hub, from, &view, child) {
            self.grant_peers.add(from);
            self.received[child] = None;
        }
        Effect::Send { to: from, body: Body::Withdrawn { view, number } }
    }

    fn is_from_home(&self, hub: &Hub, from: usize, view: &View, child: usize) -> bool {
        self.is_mine(hub, view) && hub.home(child, &self.view) == Some(from)
    }

    /// **M1.** The grant that this member may carry out now, if any. All members must have confirmed this member's
    /// view, and the grant must be for the start that this member knows as the child's winning start.
    pub(crate) fn due(&self, hub: &Hub, child: usize) -> Option<Grant> {
        let grant = self.received[child]?;
        let is_known = self.declared[child].winner() == Some(grant.start) || !hub.keeps(Rule::KnownStart);
        (self.complete && is_known && !self.lease.locked && self.can_carry_out(hub, &grant)).then_some(grant)
    }

    /// Whether the state of a handover allows this grant. An instance that has committed a handover carries out no
    /// grant, and it commits only to a standby that the standby's node has reported.
    pub(crate) fn can_carry_out(&self, hub: &Hub, grant: &Grant) -> bool {
        let phase = |to, sequence| self.claim_of(grant.child, to, sequence).map(|claim| claim.phase);
        let claim = self.own().claims[grant.child];
        let instance = &self.instances[grant.child];
        // A kept state yields only to a copy that serves, which merges the state.
        let rivals: &[Phase] = match claim.map(|claim| claim.phase) {
            Some(Phase::Kept) => &[Phase::Serving],
            _ => &[Phase::Serving, Phase::Kept],
        };

        instance.heir.is_none()
            && !instance.is_unproven
            && match grant.act {
                Act::HandOver { to, sequence } => {
                    phase(to, sequence) == Some(Phase::Standby) && !self.is_beginning(grant.child)
                }
                Act::Yield => self.has_rival(grant.child, rivals) || !hub.keeps(Rule::KeepSuccessor),
                _ => true,
            }
    }

    pub(crate) fn carry_out(&mut self, hub: &Hub, grant: &Grant, effects: &mut Vec<Effect>) {
        let Grant { child, start, .. } = *grant;
        match (grant.act, &mut self.own_mut().claims[child]) {
            (Act::Run | Act::Replace, None) => {
                self.claim(hub, child, start, Phase::Serving);
                effects.push(Effect::Overtakes { absent: self.absent() });
                effects.push(Effect::Serves { child });
            }
            (Act::Run, Some(Claim { phase: Phase::Kept, .. })) => {
                self.claim(hub, child, start, Phase::Inheriting);
                self.begin_serving(child);
            }
            (Act::StandBy, None) => {
                self.claim(hub, child, start, Phase::Standby);
                self.instances[child].standby_epoch = Some(self.view.epoch);
            }
            (Act::Run | Act::Replace | Act::StandBy, Some(_)) | (_, None) => {}
            (Act::End | Act::Yield, Some(_)) => self.end(hub, child),
            // Return early to keep the grant pending, because a commit does not change the claim.
            (Act::HandOver { to, sequence }, Some(_)) => return self.commit(child, to, sequence, effects),
            (Act::Serve, Some(_)) => self.succeed(hub, child),
            (Act::Demote, Some(claim)) => claim.active = false,
            (Act::Promote, Some(claim)) => {
                claim.active = true;
                effects.push(Effect::Promoted { child });
            }
        }
        self.received[child] = None;
    }

    /// Creates this node's claim on a child: the record that shows other members that it has a new instance.
    fn claim(&mut self, hub: &Hub, child: usize, start: u8, phase: Phase) {
        self.sequences[child] += u8::from(hub.keeps(Rule::Sequences));
        let sequence = self.sequences[child];
        self.own_mut().claims[child] = Some(Claim { start, sequence, phase, active: false, token: 0 });
        if hub.hands_over() {
            self.renew_token(child);
        }
    }

    /// **M3.** Ends the instances that a member may end without an order: one whose start was removed or has lost to a
    /// concurrent start, and one whose successor in a handover serves. The member may also give up a restart. The
    /// child's home (its deciding node) decides everything else, since two nodes that decided locally could both end
    /// their copies.
    pub(crate) fn supervise(&mut self, hub: &Hub, child: usize) {
        if let Some(claim) = self.own().claims[child]
            && (Some(claim.start) != self.declared[child].winner()
                || claim.phase == Phase::Waiting && !self.may_keep_claim(hub, child))
        {
            self.end(hub, child);
        }

        self.resolve_commit(hub, child);
        let claim = self.own().claim_without_token(child);
        self.received[child].take_if(|grant| grant.claim != claim && hub.keeps(Rule::NamedClaims));
    }

    /// Asks the instance to stop. If it has ended and only waits to restart, or has left a state, removes its claim at
    /// once.
    pub(crate) fn end(&mut self, hub: &Hub, child: usize) {
        let serves = self.may_serve(child);
        match self.own().claims[child] {
            Some(Claim { phase: Phase::Waiting | Phase::Kept, .. }) => self.unclaim(child),
            Some(claim) if !claim.is_ending() => {
                self.instances[child] = Instance {
                    published: Some(claim),
                    keeps_state: self.must_keep_state(hub, child),
                    state: self.instances[child].state,
                    ..Instance::default()
                };
                self.own_mut().claims[child] = Some(Claim { phase: Phase::Ending { serves }, ..claim });
            }
            _ => {}
        }
    }

    pub(crate) fn unclaim(&mut self, child: usize) {
        self.own_mut().claims[child] = None;
        self.instances[child] = Default::default();
    }

    /// **M2.** Handles the failure of an instance. If the child may stay here, the node keeps its claim on the child,
    /// and starts the next instance after a back-off without needing a grant.
    pub(crate) fn fail(&mut self, hub: &Hub, child: usize) {
        match self.own().claims[child] {
            Some(Claim { start, .. }) if self.may_serve(child) && self.may_keep_claim(hub, child) => {
                self.instances[child].state = Default::default();
                self.claim(hub, child, start, Phase::Waiting);
            }
            // A frozen copy has given its snapshot.
            Some(_) if !self.may_serve(child) => self.keep_state(child),
            _ => self.unclaim(child),
        }
    }

    /// Whether this node may keep its claim on a failed child, to restart it: this node is an owner, and the other
    /// members report fewer copies than are wanted.
    fn may_keep_claim(&self, hub: &Hub, child: usize) -> bool {
        self.wanted(hub, child).is_some_and(|wanted| wanted.owners.contains(&self.at))
            && self.claims(child).filter(|(node, _)| *node != self.at).count() < hub.copies
    }

    pub(crate) fn restart(&mut self, child: usize, effects: &mut Vec<Effect>) {
        if let Some(claim) = &mut self.own_mut().claims[child] {
            claim.phase = Phase::Serving;
            effects.push(Effect::ServesAgain { child });
        }
    }
}
