//! This node as a child's home, the member that decides where the child runs. It decides from the instances that all
//! members report (claims), and sends orders (grants). See rules H1 to H4 in `docs/placement.md`.

use super::decide::{Claim, Grant, How, Several, decide};
use super::targets::{Wanted, targets};
use crate::config::{Migration, Model, Partition};
use crate::hashing::Subject;
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::{Act, Stamp, WireGrant};
use crate::registry::{Dot, Key, Record, Row};

/// The placement decision for one child, made by its home (the member responsible for placing it).
#[derive(Debug, Default)]
pub(super) struct Decision {
    /// The id of the child's current (winning) start, or `None` if the registry has no start for the child.
    start: Option<Dot>,
    grants: Several<Grant>,
    /// Whether the nodes chosen for the child differ from its owners or are too few, or the child has no mapping yet.
    /// An explicit assignment (pin) may fix that, and so may a later view, even with the same hash ring.
    is_provisional: bool,
    /// A member that runs an instance of the child for a start that this node has not received.
    unseen_start_on: Option<NodeId>,
}

impl Decision {
    pub(super) fn is_at_rest(&self) -> bool {
        self.grants.is_empty()
    }

    pub(super) fn act_of(&self, node: &NodeId) -> Option<Act> {
        self.grants.iter().find(|grant| grant.to == *node).map(|grant| grant.act.clone())
    }
}

impl Hub {
    /// Makes the placement decision for a child that this node is responsible for (as its home). Sends other members
    /// their orders, and returns the action for this node itself.
    pub(super) fn direct(&mut self, step: &mut Step<'_>, key: &Key) -> Option<Act> {
        let mut decision = self.decision(key);
        if self.migrations.awaits_return(site!(self), &mut self.work, key) {
            decision.grants.clear();
        }
        if site!(self).acts_alone() {
            // Members start and end their copies without grants, so only role changes are granted.
            decision.grants.retain(|grant| matches!(grant.act, Act::Promote | Act::Demote));
        } else if let Some(node) = decision.unseen_start_on.as_ref().filter(|_| self.view.is_complete()) {
            reached!(StartUnseenByHome);
            self.sync.compare_with(node);
        }
        if decision.is_provisional && self.view.is_complete() {
            if self.pin(step, key) {
                return None;
            }
            self.work.stay(key);
        }
        if !self.withdraw_others(key, &decision) {
            return None;
        }
        let own = decision.act_of(&self.me.node);
        if !self.view.is_complete() {
            return own.filter(|act| *act == Act::Run && self.has_continuity(key));
        }
        let start = decision.start?;
        for grant in decision.grants {
            if grant.to != self.me.node && self.placement.grants.issue(key, start, &grant) {
                self.send_grant(key, start, grant.to, grant.claim, Some(grant.act));
            }
        }
        own
    }

    /// Withdraws the pending grants that `decision` does not contain. Returns true if there are none: only then may the
    /// decision's grants be issued.
    fn withdraw_others(&mut self, key: &Key, decision: &Decision) -> bool {
        let others = self.placement.grants.against(key, decision.start, &decision.grants);
        for (member, start, _) in others.iter().filter(|(.., withdrawn)| !withdrawn) {
            self.send_grant(key, *start, member.clone(), None, None);
            reached!(GrantWithdrawn);
            self.placement.grants.withdraw(key, member, self.outbox.op());
        }
        others.is_empty()
    }

    fn send_grant(&mut self, key: &Key, start: Dot, to: NodeId, claim: Option<Stamp>, act: Option<Act>) {
        self.outbox.count_op();
        let (id, view, number, token) = (key.id.clone(), self.view.name(), self.outbox.op(), self.quorum.token());
        let grant = |dot| WireGrant { id, dot, to, view, number, token, claim, act };
        self.outbox.grant(&self.registry, &key.id, start, grant);
    }

    /// Whether this node can be sure, even in an incomplete view, that no other member has a grant to start the child
    /// ("continuity", rule H4 in `docs/placement.md`).
    pub(crate) fn has_continuity(&self, key: &Key) -> bool {
        self.view.was_home_all_along(key.hash) && !site!(self).may_run_unseen(key)
    }

    /// Whether this node decides the child's placement (is its home), and has decided to make its own copy active now.
    pub(crate) fn promotes_itself(&self, key: &Key) -> bool {
        if self.config.redundancy.model() != Model::ActivePassive || !self.may_decide(key) {
            return false;
        }
        let decision = self.decision(key);
        decision.act_of(&self.me.node) == Some(Act::Promote)
            && self.placement.grants.against(key, decision.start, &decision.grants).is_empty()
    }

    pub(crate) fn may_decide(&self, key: &Key) -> bool {
        self.view.is_complete() && self.view.is_home(key.hash) && !self.quorum.is_locked()
    }

    /// The orders (grants) that this node would issue as the member that decides the child's placement; empty if
    /// nothing needs to change. `None` if another node decides, or if not all members have confirmed the view. Changes
    /// no state.
    #[cfg(any(test, feature = "buggify"))]
    #[must_use]
    pub fn decides(&self, id: &crate::id::ChildId) -> Option<alloc::vec::Vec<Grant>> {
        let key = Key::new(id);
        self.may_decide(&key).then(|| self.decision(&key).grants.into_vec())
    }

    /// Computes the placement decision for a child from this node's registry and view, as the child's deciding member
    /// (home) would.
    pub(super) fn decision(&self, key: &Key) -> Decision {
        let Some(record) = self.registry.record(key) else { return Decision::default() };
        let is_unknown = |row: &&Row| !record.has(row.dot()) && !self.registry.context().covers(row.dot());
        let unseen_start_on =
            record.theirs(&self.registry).find(is_unknown).map(|row| self.registry.node_of(row).clone());
        let Some(subject) = record.subject(key) else { return Decision { unseen_start_on, ..Decision::default() } };

        let claims = self.claims(record);
        let wanted = self.wanted(&subject, &claims);
        let targets = targets(&wanted, &claims);
        let how = self.how(record);
        let grants = self.decide_wrongly(&claims, &wanted, how).unwrap_or_else(|| decide(&claims, &targets, how));
        let is_provisional = targets != wanted.owners || targets.len() < wanted.copies || self.lacks_mapping(&subject);
        Decision { start: record.winner().map(|start| start.dot), grants, is_provisional, unseen_start_on }
    }

    pub(super) fn claims(&self, record: &Record) -> Several<Claim<'_>> {
        let winner = record.winner().map(|start| start.dot);
        let claim = |row: &Row| Claim {
            node: self.registry.node_of(row),
            stamp: row.stamp(),
            token: (row.lineage, row.token),
            backs_off: row.is_waiting(),
            outdated: Some(row.dot()) != winner,
            alone: self.presence.started_alone(
                &self.config,
                &self.peers,
                &self.supervisor,
                self.registry.node_of(row),
                row,
            ),
        };
        record.rows().iter().filter(|row| self.registry.is_visible(row.host)).map(claim).collect()
    }

    pub(super) fn wanted(&self, subject: &Subject<'_>, claims: &[Claim<'_>]) -> Wanted<'_> {
        let owners = self.view.owners(subject);
        let is_new = |node: &NodeId| claims.iter().all(|claim| claim.node != node || claim.outdated);
        let passed_over = self.passed_over(subject, &owners, claims);
        let is_barred =
            |node: &&NodeId| is_new(node) && (self.view.is_barred(node, subject) || passed_over.contains(node));
        let cordoned = owners.iter().copied().filter(is_barred).collect();
        Wanted {
            members: self.view.members(),
            owners,
            cordoned,
            copies: self.view.copies(),
            paused: self.placement.is_paused(),
        }
    }

    fn how(&self, record: &Record) -> How {
        let way = site!(self).way_of(|| Some(record));
        How {
            hot: way.hot,
            hands_over: way.hands_over,
            merges: self.config.partition == Partition::Divergence,
            one_active: self.config.redundancy.model() == Model::ActivePassive,
            leased: self.config.partition.is_leased(),
            autonomous: self.config.migration == Migration::Autonomous,
        }
    }
}
