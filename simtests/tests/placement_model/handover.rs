//! A hot move with handover. The old copy (the source) commits the move directly to the new copy (the standby). The
//! home, which decides where the child runs, sees only the claims in which their nodes report them.
//!
//! In this model the source freezes, transfers its state and commits in one step. The commit arrives at any later time,
//! independently of the ordered message streams.
//!
//! A move is over only when the standby's `begin_serving` has returned. That callback may fail, and so may the callback
//! of a source that resumes. The instance has handled nothing by then, so its snapshot is still current.

use crate::hub::{Hub, Rule};
use crate::node::{Effect, Instance, Node};
use crate::truth::State;
use crate::words::{Boot, Claim, NODES, Nodes, Phase};

/// The instance at the other end of a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Partner {
    pub(crate) node: usize,
    pub(crate) boot: Boot,
    pub(crate) sequence: u8,
}

impl Node {
    /// Commits the handover: the source stops serving. Its node still reports it as `Serving`, so that no other node
    /// orders another copy to start. A standby whose fencing token is not above the source's is aborted instead, since
    /// the tokens must show which of the two is the later copy.
    pub(crate) fn commit(&mut self, child: usize, node: usize, sequence: u8, effects: &mut Vec<Effect>) {
        let heir = Partner { node, boot: self.peers[node], sequence };
        let tokens = self.own().claims[child].zip(self.partner(child, heir));
        let is_stale = |(mine, its): (Claim, Claim)| its.token <= mine.token;
        if tokens.is_some_and(is_stale) {
            return effects.push(Effect::Aborts { child, heir });
        }

        self.instances[child].heir = Some(heir);
        effects.push(Effect::HandsOver { child, heir });
    }

    /// A standby takes at most one state. If it is offered a second, it ends, and the second source serves again.
    pub(crate) fn take_state(&mut self, hub: &Hub, child: usize, heir: Partner, source: Partner, state: State) {
        if self.partner(child, heir).is_some_and(|claim| claim.phase == Phase::Standby) {
            match self.instances[child].source {
                None => {
                    self.instances[child].source = Some(source);
                    self.instances[child].state = state;
                }
                Some(_) => self.end(hub, child),
            }
        }
    }

    /// Ends a standby whose token was too old. Its replacement gets a later one.
    pub(crate) fn abort_standby(&mut self, hub: &Hub, child: usize, heir: Partner, token: u8) {
        self.token = self.token.max(token);
        if self.partner(child, heir).is_some_and(|claim| claim.phase == Phase::Standby) {
            self.end(hub, child);
        }
    }

    fn partner(&self, child: usize, partner: Partner) -> Option<Claim> {
        self.claim_of(child, partner.node, partner.sequence)
            .filter(|_| self.peers[partner.node] == partner.boot)
    }

    /// The source whose commit this standby would accept now. It accepts none while it sees a third copy.
    pub(crate) fn accepts_commit(&self, child: usize) -> Option<Partner> {
        if self.is_beginning(child) {
            return None;
        }

        let source = self.instances[child].source?;
        let is_source = |node: usize| node == source.node && self.partner(child, source).is_some();
        self.claims(child)
            .all(|(node, claim)| matches!(claim.phase, Phase::Standby | Phase::Kept) || is_source(node))
            .then_some(source)
    }

    /// Lets a standby begin to serve if it has received the state. Otherwise ends the standby, since it started too
    /// early to have seen its predecessor's work.
    pub(crate) fn succeed(&mut self, hub: &Hub, child: usize) {
        if self.instances[child].source.is_none() {
            return self.end(hub, child);
        }

        if !self.is_beginning(child) {
            if self.instances[child].standby_epoch.take() != Some(self.view.epoch) {
                self.renew_token(child);
            }
            self.begin_serving(child);
        }
    }

    /// Runs the instance's `begin_serving`. The instance handles nothing meanwhile, and its claim stays as it is.
    pub(crate) fn begin_serving(&mut self, child: usize) {
        self.instances[child].begins_without = Some(self.absent());
    }

    pub(crate) fn is_beginning(&self, child: usize) -> bool {
        self.instances[child].begins_without.is_some()
    }

    /// Lets an instance serve whose `begin_serving` has returned. A successor gives way if a partition has let another
    /// copy serve meanwhile.
    pub(crate) fn has_begun(&mut self, hub: &Hub, child: usize, effects: &mut Vec<Effect>) {
        let Some(claim) = self.own().claims[child] else { return };
        let resumes = claim.phase == Phase::Serving;
        if !resumes && self.has_rival(child, &[Phase::Serving]) {
            return self.end(hub, child);
        }

        let absent = self.instances[child].begins_without.take().unwrap_or_default();
        self.instances[child].source = None;
        self.own_mut().claims[child] = Some(Claim { phase: Phase::Serving, ..claim });
        effects.push(Effect::Overtakes { absent });
        effects.push(Effect::ServesAgain { child });
    }

    /// Ends an instance whose `begin_serving` has failed. A node on which a successor fails refuses the child for a while.
    pub(crate) fn cannot_begin(&mut self, hub: &Hub, child: usize) {
        let phase = self.own().claims[child].map(|claim| claim.phase);
        self.end(hub, child);
        match phase {
            Some(Phase::Standby) => self.own_mut().refuses = true,
            _ => self.instances[child].keeps_state = hub.keeps(Rule::WaitingStates),
        }
    }

    /// Whether the state of an instance must outlive that instance, which has not served with it.
    ///
    /// A standby's snapshot does so only if the sender is gone. A sender that is still a member resumes once it sees the
    /// standby's end, and the snapshot is stale from then on.
    pub(crate) fn must_keep_state(&self, hub: &Hub, child: usize) -> bool {
        let Some(claim) = self.own().claims[child] else { return false };
        let Some(source) = self.instances[child].source.filter(|_| self.is_beginning(child)) else {
            return claim.phase == Phase::Inheriting;
        };

        let has_state = |(node, claim): (usize, Claim)| node != self.at && claim.has_state();
        let is_orphan = self.peers[source.node] != source.boot && !self.claims(child).any(has_state);
        is_orphan && hub.keeps(Rule::Orphans)
    }

    /// Turns the claim of an instance that has ended into that of its state.
    pub(crate) fn keep_state(&mut self, child: usize) {
        let Instance { state, heir, .. } = self.instances[child];
        self.instances[child] = Instance { state, heir, ..Instance::default() };
        if let Some(claim) = &mut self.own_mut().claims[child] {
            claim.phase = Phase::Kept;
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
    pub(crate) fn committed(&mut self, hub: &Hub, child: usize) {
        let token = self.own().claims[child].map(|claim| claim.token);
        self.instances[child].predecessor = self.instances[child].source.zip(token);
        self.succeed(hub, child);
    }

    /// Whether another node has a claim in one of these phases. The copy that handed over to this node is still reported
    /// as `Serving`, but it counts only if it has a new fencing token, which shows that it has resumed.
    pub(crate) fn has_rival(&self, child: usize, phases: &[Phase]) -> bool {
        let is_frozen = |node: usize| {
            self.instances[child].predecessor.is_some_and(|(source, token)| {
                source.node == node && self.partner(child, source).is_some_and(|claim| claim.token < token)
            })
        };
        self.claims(child)
            .any(|(node, claim)| node != self.at && phases.contains(&claim.phase) && !is_frozen(node))
    }

    /// Resolves a committed handover at the source. The source ends when it sees its heir (the standby that it
    /// committed to) serve, and resumes when the heir is gone. The commit stays in force even after the order for the
    /// handover has lapsed.
    pub(crate) fn resolve_commit(&mut self, hub: &Hub, child: usize) {
        let (Some(heir), Some(mine)) = (self.instances[child].heir, self.own().claims[child]) else { return };
        if self.instances[child].is_unproven {
            return;
        }

        let succeeds =
            |(_, claim): (usize, Claim)| claim.has_state() && claim.start == mine.start && claim.token > mine.token;
        let resumes = match self.partner(child, heir) {
            Some(claim) if claim.has_state() => return self.end(hub, child),
            Some(_) if !hub.keeps(Rule::ServingEndsMove) && self.received[child].is_none() => {
                return self.end(hub, child);
            }
            Some(_) => !hub.keeps(Rule::LastingCommits) && self.received[child].is_none(),
            // With leases, a standby on a lost node may still be serving, so resume only once the view is complete (all
            // members have confirmed it).
            None if self.peers[heir.node] != heir.boot => self.complete || !hub.leases || !hub.keeps(Rule::LostHeirs),
            None if !self.is_mine(hub, &self.reports[heir.node].mark) => false,
            None if self.claims(child).any(succeeds) => return self.end(hub, child),
            None => true,
        };

        if resumes {
            // If the heir has served and is lost, the child's last snapshot is the best state that remains.
            if self.peers[heir.node] != heir.boot && self.instances[child].state == State::Stale {
                self.instances[child].state = State::Current;
            }

            self.instances[child].heir = None;
            if mine.phase == Phase::Serving {
                self.renew_token(child);
                self.begin_serving(child);
            }
        }
    }

    /// The nodes that are missing from this node's view.
    pub(crate) fn absent(&self) -> Nodes {
        (0..NODES).filter(|node| !self.view.has(*node)).collect()
    }
}
