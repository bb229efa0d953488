//! This node as a child's home, the member that decides where the child runs. It decides from the instances that all
//! members report (claims), and sends grants. See rules H1 to H4 in `docs/internals/placement.md`.

use super::Placement;
use super::decide::{Claim, Grant, Policy, ShortList, decide};
use super::sabotage::decide_wrongly;
use super::targets::{TargetInputs, targets};
use crate::config::{Migration, Model, Partition};
use crate::hashing::Subject;
use crate::id::NodeId;
use crate::membership::view::Owners;
use crate::registry::{Dot, Key, Record, Row};
use crate::site::Site;
use crate::step::outbox::Outbox;
use crate::util::few::collect_few;
use crate::wire::protocol::{Act, RowState, Stamp, WireGrant};

/// The placement decision for one child, made by its home.
#[derive(Debug, Default)]
pub(crate) struct Decision {
    /// The id of the child's winning start, or `None` if the registry has no start for the child.
    start: Option<Dot>,
    grants: ShortList<Grant>,
    /// Whether the nodes chosen for the child differ from its owners or are too few, or the child has no mapping yet. A
    /// pin may fix that, and so may a later view, even with the same hash ring.
    is_provisional: bool,
    /// A member that runs an instance of the child for a start that this node has not received.
    unseen_start_on: Option<NodeId>,
}

impl Decision {
    pub(crate) fn is_at_rest(&self) -> bool {
        self.grants.is_empty()
    }

    pub(super) fn act_of(&self, node: &NodeId) -> Option<Act> {
        self.grants
            .iter()
            .find(|grant| grant.to == *node)
            .map(|grant| grant.act.clone())
    }

    pub(crate) fn is_provisional(&self) -> bool {
        self.is_provisional
    }

    /// The member from which to fetch a start that this node lacks.
    pub(crate) fn unseen_start_on(&self, site: &Site) -> Option<&NodeId> {
        self.unseen_start_on
            .as_ref()
            .filter(|_| site.view.is_complete() && !site.is_autonomous())
    }

    pub(crate) fn postpone(&mut self) {
        self.grants.clear();
    }

    #[cfg(any(test, feature = "buggify"))]
    pub(crate) fn into_grants(self) -> alloc::vec::Vec<Grant> {
        self.grants.into_vec()
    }
}

impl Site {
    /// Whether this node can be sure, even in an incomplete view, that no other member has a grant to start the child
    /// ("continuity", rule H4 in `docs/internals/placement.md`).
    pub(crate) fn rules_out_other_grants(&self, key: &Key) -> bool {
        self.view.was_home_all_along(key.hash) && !self.may_run_unseen(key)
    }

    pub(crate) fn may_decide(&self, key: &Key) -> bool {
        // In an incomplete view some claims may be missing, and a locked node may have been replaced as the home.
        self.view.is_complete() && self.view.is_home(key.hash) && !self.quorum().is_locked()
    }

    pub(super) fn claims(&self, record: &Record) -> ShortList<Claim<'_>> {
        let winner = record.winner().map(|start| start.dot);
        let claim = |row: &Row| Claim {
            node: self.registry.node_of(row),
            stamp: row.stamp(),
            token: (row.lineage, row.token),
            is_backing_off: row.awaits_restart(),
            is_deposit: row.is_deposit,
            outdated: Some(row.dot()) != winner,
            started_alone_boot: self.started_alone_boot(row),
            heal_rank: row.heal_rank,
        };

        // A lost member's row stays until it is swept, but its copy no longer counts.
        let visible = record.rows().iter().filter(|row| self.registry.is_visible(row.host));
        collect_few(visible.map(claim))
    }

    fn policy(&self, key: &Key, record: &Record, claims: &[Claim<'_>]) -> Policy {
        let way = self.move_settings_of(|| Some(record));
        let must_end = |claim: &Claim<'_>| claim.is_current_in(RowState::Running) && self.view.is_leaving(claim.node);
        let waits_for_grants = self.config().migration != Migration::Autonomous;
        Policy {
            is_hot_swap: way.is_hot,
            keeps_last_replica: waits_for_grants && self.view.wanted_copy_count() > 1 && !claims.iter().any(must_end),
            hands_over: way.hands_over,
            merges_surplus_state: self.config().partition == Partition::Divergence,
            ranks_rivals: claims.len() > 1 && self.ranks_copies_of(key),
            one_active: self.config().redundancy.model() == Model::ActivePassive,
            leased: self.config().partition.is_leased(),
            autonomous: self.config().migration == Migration::Autonomous,
        }
    }
}

fn send_grant(
    site: &Site,
    outbox: &mut Outbox,
    key: &Key,
    start: Dot,
    to: NodeId,
    claim: Option<Stamp>,
    act: Option<Act>,
) {
    outbox.advance_op();
    let id = key.id.clone();
    let view = site.view.id();
    let number = outbox.op();
    let token = site.quorum().highest_token();
    let grant = |dot| WireGrant { id, dot, to, view, number, token, claim, act };
    outbox.add_grant(&site.registry, &key.id, start, grant);
}

impl Placement {
    /// Sends other members the grants of a decision, after withdrawing those that contradict it. Returns this node's
    /// own action.
    pub(crate) fn issue(&mut self, site: &Site, outbox: &mut Outbox, key: &Key, mut decision: Decision) -> Option<Act> {
        if site.is_autonomous() {
            // Members start and end their copies without grants, so only role changes are granted.
            decision.grants.retain(|grant| matches!(grant.act, Act::Promote | Act::Demote));
        }
        if !self.withdraw_contradicted_grants(site, outbox, key, &decision) {
            return None;
        }

        let own = decision.act_of(&site.me.node);
        if !site.view.is_complete() {
            // Continuity rules out a second start only. Any other act needs the claims of all members.
            return own.filter(|act| *act == Act::Run && site.rules_out_other_grants(key));
        }

        let start = decision.start?;
        invariant!(site.view.is_complete() && site.view.is_home(key.hash), "[home] a node grants for another home");
        invariant!(
            self.grants.contradicted_by(key, Some(start), &decision.grants).is_empty(),
            "[withdrawn-first] a home grants while a contrary grant is pending"
        );

        for grant in decision.grants {
            if grant.to != site.me.node && self.grants.issue(key, start, &grant) {
                send_grant(site, outbox, key, start, grant.to, grant.claim, Some(grant.act));
            }
        }

        own
    }

    /// Withdraws the pending grants that `decision` does not contain. Returns true if there are none: only then may the
    /// decision's grants be issued.
    fn withdraw_contradicted_grants(
        &mut self,
        site: &Site,
        outbox: &mut Outbox,
        key: &Key,
        decision: &Decision,
    ) -> bool {
        let others = self.grants.contradicted_by(key, decision.start, &decision.grants);
        // A second withdrawal would put off the acknowledgement that frees the child.
        for grant in others.iter().filter(|grant| !grant.is_withdrawn) {
            // A grant without an action is a withdrawal.
            send_grant(site, outbox, key, grant.start, grant.to.clone(), None, None);
            reached!(GrantWithdrawn);
            self.grants.withdraw(key, &grant.to, outbox.op());
        }

        others.is_empty()
    }

    /// Whether this node is the child's home, and has decided to make its own copy active now.
    pub(crate) fn promotes_itself(&self, site: &Site, key: &Key) -> bool {
        // A missing claim, a missed pin or a pending grant could each make a second copy active.
        if site.config().redundancy.model() != Model::ActivePassive || !site.may_decide(key) || site.is_stale(key) {
            return false;
        }

        let decision = self.decision(site, key);
        decision.act_of(&site.me.node) == Some(Act::Promote)
            && self.grants.contradicted_by(key, decision.start, &decision.grants).is_empty()
    }

    /// Computes the placement decision for a child from this node's registry and view, as the child's home would.
    pub(crate) fn decision(&self, site: &Site, key: &Key) -> Decision {
        self.decision_for_record(site, key, site.registry.record(key))
    }

    /// Like [`Placement::decision`], for a caller that has the child's record already.
    pub(crate) fn decision_for_record(&self, site: &Site, key: &Key, record: Option<&Record>) -> Decision {
        let Some(record) = record else { return Decision::default() };
        let is_unknown = |row: &&Row| !record.has(row.dot()) && !site.registry.context().covers(row.dot());
        let unseen_start_on = record
            .peer_rows(&site.registry)
            .find(is_unknown)
            .map(|row| site.registry.node_of(row).clone());
        let Some(subject) = record.placement_subject(key) else {
            return Decision { unseen_start_on, ..Decision::default() };
        };

        let mut claims = site.claims(record);
        let wanted = self.target_inputs(site, &subject, &claims);
        if site.is_autonomous() {
            // An owner that acts without grants never ends its copy, so no other copy may outrank it during a pause.
            for claim in claims.iter_mut().filter(|claim| wanted.owners.contains(&claim.node)) {
                claim.started_alone_boot = None;
            }
        }

        let mut targets = targets(&wanted, &claims);
        if targets.is_empty() {
            targets.extend(self.keeper_as_target(site, key, &subject, &claims));
        }

        let policy = site.policy(key, record, &claims);
        let grants = decide_wrongly(site.config(), &claims, &wanted, policy)
            .or_else(|| self.deposit_grants(site, key, &claims, &wanted, &targets, policy))
            .unwrap_or_else(|| decide(&claims, &targets, policy));

        let is_displaced = targets != wanted.owners || !wanted.cordoned.is_empty();
        let is_provisional = is_displaced || targets.len() < wanted.copies || site.lacks_mapping(&subject);
        Decision {
            start: record.winner().map(|start| start.dot),
            grants,
            is_provisional,
            unseen_start_on,
        }
    }

    pub(super) fn target_inputs<'a>(
        &self,
        site: &'a Site,
        subject: &Subject<'_>,
        claims: &[Claim<'a>],
    ) -> TargetInputs<'a> {
        let owners = site.view.owners(subject);
        let is_new = |node: &NodeId| {
            !claims
                .iter()
                .any(|claim| claim.node == node && self.keeps_place(site, subject, claim))
        };
        let passed_over = self.skipped_owners(site, subject, &owners, claims);
        let is_barred =
            |node: &&NodeId| (site.view.is_cordoned_for(node, subject) || passed_over.contains(node)) && is_new(node);
        let cordoned: Owners<'a> = collect_few(owners.iter().copied().filter(is_barred));
        let stand_ins = self.stand_ins(site, subject, &owners, &cordoned, claims);
        TargetInputs {
            members: site.view.members(),
            owners,
            cordoned,
            stand_ins,
            copies: site.view.wanted_copy_count(),
            paused: site.is_paused(),
        }
    }

    /// The substitutes for the `barred` owners, if all of those refuse the child only for now. A pin would outlast that.
    fn stand_ins<'a>(
        &self,
        site: &'a Site,
        subject: &Subject<'_>,
        owners: &Owners<'a>,
        barred: &Owners<'a>,
        claims: &[Claim<'a>],
    ) -> Owners<'a> {
        if barred.is_empty() {
            return Owners::new();
        }

        let Some(spec) = subject.spec else { return Owners::new() };
        let key = Key::new(&spec.id);
        let is_temporary = |node: &&NodeId| {
            self.fitness(site, node, &key).is_skipped_for_now(site.view.wanted_copy_count())
                && !site.view.is_cordoned_for(node, subject)
        };
        if !barred.iter().all(is_temporary) {
            return Owners::new();
        }

        let mut stand_ins = self.substitutes(site, &key, subject, owners, claims);
        stand_ins.truncate(barred.len());
        stand_ins
    }

    /// Whether as many copies of a child serve as it has targets.
    pub(crate) fn has_enough_copies(&self, site: &Site, key: &Key) -> bool {
        let Some(record) = site.registry.record(key) else { return false };
        let Some(subject) = record.placement_subject(key) else { return false };

        let claims = site.claims(record);
        let serving = claims.iter().filter(|claim| claim.is_current_in(RowState::Running)).count();
        let wanted = self.target_inputs(site, &subject, &claims);
        serving >= targets(&wanted, &claims).len()
    }
}
