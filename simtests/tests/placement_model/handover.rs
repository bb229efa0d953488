//! A hot move with handover. The old copy (the source) commits the move directly to the new copy (the standby). The
//! home, which decides where the child runs, sees only the claims in which their nodes report them.
//!
//! In this model the source freezes, transfers its state and commits in one step. The commit arrives at any later time,
//! independently of the ordered message streams. Unlike the model, the real core's source also rejects a standby whose
//! fencing token is not above its own.

use crate::hub::{Hub, Rule};
use crate::node::{Effect, Node};
use crate::words::{Boot, Claim, Phase};

/// The instance at the other end of a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Partner {
    pub(crate) node: usize,
    pub(crate) boot: Boot,
    pub(crate) sequence: u8,
}

impl Node {
    /// Commits the handover: the source stops serving. Its node still reports it as `Serving`, so that no other node
    /// orders another copy to start.
    pub(crate) fn commit(&mut self, child: usize, node: usize, sequence: u8, effects: &mut Vec<Effect>) {
        let heir = Partner { node, boot: self.peers[node], sequence };
        self.instances[child].heir = Some(heir);
        effects.push(Effect::HandsOver { child, heir });
    }

    /// A standby takes at most one state. If it is offered a second, it ends, and the second source serves again.
    pub(crate) fn take_state(&mut self, hub: &Hub, child: usize, heir: Partner, source: Partner) {
        if self.partner(child, heir).is_some_and(|claim| claim.phase == Phase::Standby) {
            match self.instances[child].source {
                None => self.instances[child].source = Some(source),
                Some(_) if hub.keeps(Rule::UsedStandbys) => self.end(child),
                Some(_) => {}
            }
        }
    }

    fn partner(&self, child: usize, partner: Partner) -> Option<Claim> {
        self.claim_of(child, partner.node, partner.sequence)
            .filter(|_| self.peers[partner.node] == partner.boot)
    }

    /// The source whose commit this standby would accept now. It accepts none while it sees a third copy.
    pub(crate) fn accepts_commit(&self, child: usize) -> Option<Partner> {
        let source = self.instances[child].source?;
        let is_source = |node: usize| node == source.node && self.partner(child, source).is_some();
        self.claims(child)
            .all(|(node, claim)| claim.phase == Phase::Standby || is_source(node))
            .then_some(source)
    }

    /// Lets a standby serve if it has received the state. Otherwise ends the standby, since it started too early to
    /// have seen its predecessor's work.
    pub(crate) fn succeed(&mut self, child: usize, effects: &mut Vec<Effect>) {
        match (self.instances[child].source.take(), &mut self.own_mut().claims[child]) {
            (Some(_), Some(claim)) => {
                claim.phase = Phase::Serving;
                if self.instances[child].standby_epoch.take() != Some(self.view.epoch) {
                    self.renew_token(child);
                }
                effects.push(Effect::Serves { child });
            }
            _ => self.end(child),
        }
    }

    /// Gives this node's instance of the child a fencing token above all tokens that the node has seen.
    pub(crate) fn renew_token(&mut self, child: usize) {
        self.token += 1;
        if let Some(claim) = &mut self.reports[self.at].claims[child] {
            claim.token = self.token;
        }
    }

    /// A standby receives the commit of its source.
    pub(crate) fn committed(&mut self, child: usize, effects: &mut Vec<Effect>) {
        let token = self.own().claims[child].map(|claim| claim.token);
        self.instances[child].predecessor = self.instances[child].source.zip(token);
        self.succeed(child, effects);
    }

    /// Whether a copy on another node serves. The copy that handed over to this node is still reported as `Serving`,
    /// but it counts only if it has a new fencing token, which shows that it has resumed.
    pub(crate) fn has_other_serving_copy(&self, child: usize) -> bool {
        let is_frozen = |node: usize| {
            self.instances[child].predecessor.is_some_and(|(source, token)| {
                source.node == node && self.partner(child, source).is_some_and(|claim| claim.token < token)
            })
        };
        self.claims(child)
            .any(|(node, claim)| node != self.at && claim.phase == Phase::Serving && !is_frozen(node))
    }

    /// Resolves a committed handover at the source. The source ends when it sees its heir (the standby that it
    /// committed to) serve, and serves again when the heir is gone. The commit stays in force even after the order for
    /// the handover has lapsed.
    pub(crate) fn resolve_commit(&mut self, hub: &Hub, child: usize, effects: &mut Vec<Effect>) {
        let (Some(heir), Some(mine)) = (self.instances[child].heir, self.own().claims[child]) else { return };
        let succeeds = |(_, claim): (usize, Claim)| {
            claim.phase == Phase::Serving && claim.start == mine.start && claim.token > mine.token
        };
        let resumes = match self.partner(child, heir).map(|claim| claim.phase) {
            Some(Phase::Serving) => return self.end(child),
            Some(_) => !hub.keeps(Rule::LastingCommits) && self.received[child].is_none(),
            // With leases, a standby on a lost node may still be serving, so resume only once the view is complete (all
            // members have confirmed it).
            None if self.peers[heir.node] != heir.boot => self.complete || !hub.leases || !hub.keeps(Rule::LostHeirs),
            None if !self.is_mine(hub, &self.reports[heir.node].mark) => false,
            None if self.claims(child).any(succeeds) => return self.end(child),
            None => true,
        };

        if resumes {
            self.instances[child].heir = None;
            self.renew_token(child);
            effects.push(Effect::ServesAgain { child });
        }
    }
}
