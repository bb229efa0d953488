//! Members that cannot run a child: they cannot read its spec, or the child fails there.
//!
//! A member's reports travel like its rows: it broadcasts each new one, and lists them all when a stream begins. The
//! member that decides a child's placement skips that member, provided that another node can run the child. If no node
//! can, the member tries to start the child anyway, so that the failure is visible.
//!
//! This table says where a child cannot run. `refusals.rs` has the facts of the last two rows.
//!
//! | cause | the member is skipped | it replaces another member | a copy elsewhere |
//! |---|---|---|---|
//! | unreadable arguments | until it restarts | never | *stands in* without a pin; a new replica is pinned |
//! | failures in a row, or a precondition | until a later pin names it | as a last resort, oldest report first | is pinned |
//! | unknown kind, on a member that announces its kinds | until it restarts | never | stays; a new copy is pinned |
//! | failed moves | until a child that tries again serves | only if the child has no copy and no other place | stands in |
//!
//! So a child that fails everywhere visits its nodes in turn, and no report needs a timer or a withdrawal. And failed
//! moves leave no trace: once the refusal ends, the child goes to its owner.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

use smol_str::SmolStr;

use super::Placement;
use super::decide::Claim;
use crate::config::{Distribution, limits};
use crate::hashing::Subject;
use crate::id::{ChildId, Kind, Member, NodeId};
use crate::membership::view::Owners;
use crate::registry::{Dot, Key, Registry, Row};
use crate::site::Site;
use crate::spec::{ChildSpec, Labels};
use crate::steering::SteerError;
use crate::step::outbox::Outbox;
use crate::step::{Step, truncate_error};
use crate::sync::StreamedState;
use crate::wire::protocol::{Assignment, Phase, RowState};

/// Why a member cannot run a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Cause {
    /// Its release lacks the child's kind, or has other types for the arguments.
    Unreadable,
    /// The child failed there under the pin of this [`pin_round`].
    Failing { round: u64 },
}

/// A member's report that it cannot run one start of a child.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Report {
    dot: Dot,
    cause: Cause,
    reason: SmolStr,
    /// This node's first report of a start that has not served since. A home may have pinned the child here before the
    /// report arrived.
    may_race_pin: bool,
}

/// Numbers the pins of a start from 1. A start without a pin is in round 0.
fn pin_round(pin: Option<&Assignment>) -> u64 {
    pin.map_or(0, |pin| pin.version.saturating_add(1))
}

impl Report {
    pub(crate) fn new(dot: Dot, cause: Cause, reason: SmolStr) -> Self {
        Self { dot, cause, reason: truncate_error(reason), may_race_pin: false }
    }

    pub(crate) fn reason(&self) -> &SmolStr {
        &self.reason
    }

    /// The round in which the child failed; `None` if the spec is unreadable.
    pub(crate) fn failed_round(&self) -> Option<u64> {
        match self.cause {
            Cause::Unreadable => None,
            Cause::Failing { round } => Some(round),
        }
    }

    /// Whether this node sends its report. It does not if it lacks the required labels anyway.
    fn should_send(&self, registry: &Registry, labels: &Labels, key: &Key) -> bool {
        registry
            .start(key, self.dot)
            .is_some_and(|start| labels.cover(&start.spec.requires))
    }

    fn send(&self, registry: &Registry, labels: &Labels, outbox: &mut Outbox, key: &Key) {
        if self.should_send(registry, labels, key) {
            outbox.add_unfit(registry, &key.id, self.dot, self.reason.clone(), self.failed_round());
        }
    }

    /// Whether the report speaks against its `node` under this pin. Any other pin than the one under which the child
    /// failed gives the nodes that it names a new try. That includes an earlier pin: otherwise a home would answer a
    /// report from a distant round with one pin after another.
    fn applies_to(&self, node: &NodeId, pin: Option<&Assignment>) -> bool {
        self.failed_round()
            .is_none_or(|failed| failed == pin_round(pin) || pin.is_none_or(|pin| !pin.nodes.contains(node)))
    }
}

/// The children that this node or other members cannot run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Unfit {
    own_reports: BTreeMap<Key, Report>,
    /// Other members' reports for each child, at most one for each node.
    peer_reports: BTreeMap<Key, Vec<(Member, Report)>>,
    /// The children in `peer_reports` that are not declared here, because a report has overtaken its start.
    reported_before_start: BTreeSet<Key>,
}

impl Unfit {
    fn is_empty(&self) -> bool {
        self.own_reports.is_empty() && self.peer_reports.is_empty()
    }

    pub(super) fn has_peer_reports(&self) -> bool {
        !self.peer_reports.is_empty()
    }

    pub(super) fn has_peer_report_of(&self, key: &Key) -> bool {
        self.peer_reports.contains_key(key)
    }
}

impl Site {
    fn winner_of(&self, key: &Key) -> Option<Dot> {
        self.registry.winner(key).map(|start| start.dot)
    }

    /// Whether failures move children. A guided child stays on its nodes.
    fn moves_failing_children(&self) -> bool {
        self.config().distribution != Distribution::Guided
    }
}

impl Placement {
    /// Records and announces that the driver cannot read the child's current spec.
    pub(crate) fn record_unreadable_spec(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
        id: &ChildId,
        reason: SmolStr,
    ) -> Result<(), SteerError> {
        let key = Key::new(id);
        let dot = site.winner_of(&key).ok_or_else(|| SteerError::NotFound(id.clone()))?;
        self.record_own_unfit(step, site, outbox, &key, Report::new(dot, Cause::Unreadable, reason));
        Ok(())
    }

    /// Handles the driver's report of an unreadable spec, unless this node is leaving or the child is not declared.
    pub(crate) fn report_unreadable(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
        id: &ChildId,
        reason: SmolStr,
    ) {
        if site.phase != Phase::Leaving {
            let _ = self.record_unreadable_spec(step, site, outbox, id, reason);
        }
    }

    /// Records and announces that the child's current start fails on this node, or would. An unreadable spec remains
    /// the cause, since it is the lasting one.
    pub(crate) fn report_failing(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
        key: &Key,
        reason: SmolStr,
    ) {
        let Some(start) = site.registry.winner(key) else { return };
        if site.phase != Phase::Leaving && !self.has_unreadable_spec(site, &site.me.node, key) {
            let cause = Cause::Failing { round: pin_round(start.pin()) };
            self.record_own_unfit(step, site, outbox, key, Report::new(start.dot, cause, reason));
        }
    }

    /// Handles the driver's report that the child would fail on this node.
    pub(crate) fn handle_cannot_run(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
        key: &Key,
        reason: SmolStr,
    ) {
        let serves = |row: &Row| row.state == RowState::Running && Some(row.dot()) == site.winner_of(key);
        let may_cross =
            self.unfit_report_of(site, &site.me.node, key).is_none() && !site.registry.peer_rows(key).any(serves);
        self.report_failing(step, site, outbox, key, reason);

        if let Some(report) = self.unfit.own_reports.get_mut(key) {
            report.may_race_pin = may_cross;
        }
    }

    /// Notes that a copy of the start `dot` serves. The next pin that names this node is then a new try: the node may
    /// have been repaired since its report.
    pub(crate) fn child_serves(&mut self, key: &Key, dot: Dot) {
        if let Some(report) = self.unfit.own_reports.get_mut(key).filter(|report| report.dot == dot) {
            report.may_race_pin = false;
        }
    }

    /// Repeats a first report that a new pin has overridden, if the two may have crossed.
    pub(crate) fn renew_report(&mut self, step: &mut Step<'_>, site: &Site, outbox: &mut Outbox, key: &Key) {
        let Some(report) = self
            .failure_report_of(site, &site.me.node, key)
            .filter(|report| report.may_race_pin)
        else {
            return;
        };

        let pin = site.registry.winner(key).and_then(|start| start.pin());
        if !report.applies_to(&site.me.node, pin) {
            self.report_failing(step, site, outbox, key, report.reason.clone());
        }
    }

    fn record_own_unfit(&mut self, step: &mut Step<'_>, site: &Site, outbox: &mut Outbox, key: &Key, report: Report) {
        self.unfit.own_reports.insert(key.clone(), report);
        self.announce_unfit(site, outbox, key);
        step.queue_reconcile(key);
    }

    /// Broadcasts this node's report of a child, if it has one.
    pub(crate) fn announce_unfit(&self, site: &Site, outbox: &mut Outbox, key: &Key) {
        if let Some(report) = self.unfit.own_reports.get(key) {
            report.send(&site.registry, &site.attributes.labels, outbox, key);
        }
    }

    /// Adds a slice of this node's reports to a listing. Returns where the next slice begins, if more may be left.
    pub(crate) fn list_unfit(
        &self,
        own: &StreamedState<'_>,
        from: Bound<Key>,
        part: &mut Outbox,
    ) -> Option<Bound<Key>> {
        let most = own.config.children_per_slice();
        let mut next = None;
        for (at, (key, report)) in self.unfit.own_reports.range((from, Bound::Unbounded)).take(most).enumerate() {
            report.send(own.registry, own.labels, part, key);
            if at + 1 == most {
                next = Some(Bound::Excluded(key.clone()));
            }
        }

        next
    }

    /// Whether this node has reports that it did not send while it had the labels `before`, and that matter now.
    pub(crate) fn has_unsent_reports(&self, site: &Site, before: &Labels) -> bool {
        let is_unsent = |(key, report): (&Key, &Report)| {
            report.should_send(&site.registry, &site.attributes.labels, key)
                && !report.should_send(&site.registry, before, key)
        };
        *before != site.attributes.labels && self.unfit.own_reports.iter().any(is_unsent)
    }

    /// Records another member's report that it cannot run a start, also if that start has yet to arrive.
    pub(crate) fn record_peer_unfit(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        from: &NodeId,
        key: Key,
        report: Report,
    ) {
        let is_early =
            !site.registry.context().covers(report.dot) && self.unfit.reported_before_start.len() < limits::ROWS;
        let is_current = is_early || site.registry.start(&key, report.dot).is_some();
        if !is_current {
            return;
        }
        let Some(peer) = site.peers.get(from) else { return };

        if site.winner_of(&key).is_none() {
            self.unfit.reported_before_start.insert(key.clone());
        }
        step.queue_reconcile(&key);

        let members = self.unfit.peer_reports.entry(key).or_default();
        members.retain(|(member, _)| member.node != *from && site.peers.contains_key(&member.node));
        members.push((peer.member.clone(), report));
    }

    /// The report of `node`, a member of the view, that it cannot run the child's current start.
    fn unfit_report_of(&self, site: &Site, node: &NodeId, key: &Key) -> Option<&Report> {
        let report = if *node == site.me.node {
            self.unfit.own_reports.get(key)?
        } else {
            let members = self.unfit.peer_reports.get(key)?;
            &members
                .iter()
                .find(|(member, _)| member.node == *node && site.view.has_member(member))?
                .1
        };
        let counts = report.cause == Cause::Unreadable || site.moves_failing_children();
        (counts && site.winner_of(key) == Some(report.dot)).then_some(report)
    }

    pub(super) fn has_unreadable_spec(&self, site: &Site, node: &NodeId, key: &Key) -> bool {
        self.unfit_report_of(site, node, key)
            .is_some_and(|report| report.cause == Cause::Unreadable)
    }

    /// Why the release of `node` cannot take the child: it cannot read the current spec, or it refuses the child.
    pub(crate) fn unreadable_reason_on(&self, site: &Site, node: &NodeId, key: &Key) -> Option<SmolStr> {
        match self.unfit_report_of(site, node, key) {
            Some(report) if report.cause == Cause::Unreadable => Some(report.reason.clone()),
            _ => self.refusal_of(site, node, key),
        }
    }

    /// Why `node` cannot run the child, for any cause.
    pub(crate) fn unfit_reason_on(&self, site: &Site, node: &NodeId, key: &Key) -> Option<SmolStr> {
        let reported = self.unfit_report_of(site, node, key).map(|report| report.reason.clone());
        reported.or_else(|| self.refusal_of(site, node, key))
    }

    pub(crate) fn is_unfit(&self, site: &Site, node: &NodeId, key: &Key) -> bool {
        self.unfit_reason_on(site, node, key).is_some()
    }

    /// Whether the release of `node` has the child's kind, and reads its arguments, as far as this node knows.
    pub(crate) fn can_read(&self, site: &Site, node: &NodeId, key: &Key) -> bool {
        let lacks_kind = site
            .registry
            .winner(key)
            .is_some_and(|start| self.refusals.lacks(site, node, &start.spec.kind));
        !lacks_kind && !self.has_unreadable_spec(site, node, key)
    }

    /// The child's kind and the error, if this node has that kind but cannot read the child's arguments.
    pub(crate) fn unreadable_arguments<'a>(&'a self, site: &'a Site, key: &Key) -> Option<(&'a Kind, &'a SmolStr)> {
        let report = self.unfit_report_of(site, &site.me.node, key)?;
        let kind = &site.registry.winner(key)?.spec.kind;
        (report.cause == Cause::Unreadable && self.refusals.has_own_kind(kind)).then_some((kind, &report.reason))
    }

    /// Whether `node` is skipped only for failed moves, or for a release with other arguments. Both end without an
    /// operator's command for the child. A pin would also hide the child from the trials of the next such node.
    pub(super) fn refuses_for_now(&self, site: &Site, node: &NodeId, key: &Key) -> bool {
        if !self.may_have_stand_ins() || self.failure_report_of(site, node, key).is_some() {
            return false;
        }
        if self.can_read(site, node, key) {
            return self.refusal_of(site, node, key).is_some();
        }

        // A node that does not announce its kinds may lack this one. A stand-in does no harm in that case either.
        let kind = site.registry.winner(key).map(|start| &start.spec.kind);
        let may_have_kind = kind.is_some_and(|kind| !self.refusals.lacks(site, node, kind));
        may_have_kind && site.view.wanted_copy_count() == 1
    }

    /// False in a healthy hub.
    pub(super) fn may_have_stand_ins(&self) -> bool {
        self.refusals.has_failures() || !self.unfit.is_empty()
    }

    /// The report of `node` that the child's current start has failed there.
    pub(crate) fn failure_report_of(&self, site: &Site, node: &NodeId, key: &Key) -> Option<&Report> {
        self.unfit_report_of(site, node, key)
            .filter(|report| report.cause != Cause::Unreadable)
    }

    /// The owners to skip because they cannot run the child. Empty unless the child already runs on another node, or
    /// can be assigned to one.
    pub(super) fn skipped_owners<'a>(
        &self,
        site: &Site,
        subject: &Subject<'_>,
        owners: &Owners<'a>,
        claims: &[Claim<'_>],
    ) -> Owners<'a> {
        let Some(spec) = subject.spec else { return Owners::new() };
        if self.unfit.is_empty() && !owners.iter().any(|node| self.refusals.may_refuse(site, node, &spec.kind)) {
            return Owners::new();
        }

        let key = Key::new(&spec.id);
        let refuses = |node: &NodeId| self.refusal_of(site, node, &key).is_some();
        let is_unfit = |node: &&NodeId| {
            let report = self.unfit_report_of(site, node, &key);
            report.is_some_and(|it| it.applies_to(node, subject.assigned)) || refuses(node)
        };
        let mut unfit: Owners<'a> = owners.iter().copied().filter(is_unfit).collect();
        if !unfit.is_empty() && self.substitutes(site, &key, subject, owners, claims).is_empty() {
            let reads = |node: &NodeId| self.unreadable_reason_on(site, node, &key).is_none();
            let is_elsewhere = |claim: &Claim<'_>| claim.holds_child() && !owners.contains(&claim.node);
            let stays = |claim: &Claim<'_>| is_elsewhere(claim) && self.may_stay(site, &key, claim);

            // A failure may be over, so it does not keep a copy on a node that drains.
            unfit.retain(|node| {
                refuses(node) && claims.iter().any(is_elsewhere) || !reads(node) && claims.iter().any(stays)
            });
        }

        unfit
    }

    /// Whether the claim's member can go on with the child.
    fn may_stay(&self, site: &Site, key: &Key, claim: &Claim<'_>) -> bool {
        let seat = site.view.members().get(claim.node);
        seat.is_some_and(|seat| seat.phase == Phase::Ready)
            && self.unreadable_reason_on(site, claim.node, key).is_none()
    }

    /// Whether a member's claim keeps its place although the member is barred. A member on which the child fails must
    /// not hold it with a restart, a start that never ends, or a state that only waits there.
    pub(super) fn keeps_place(&self, site: &Site, subject: &Subject<'_>, claim: &Claim<'_>) -> bool {
        let is_refused = |spec: &ChildSpec| self.unreadable_reason_on(site, claim.node, &Key::new(&spec.id)).is_some();
        if claim.is_current_in(RowState::Kept) && subject.spec.is_some_and(|spec| is_refused(spec)) {
            return false;
        }

        let is_idle =
            !self.unfit.is_empty() && (claim.is_current_in(RowState::Starting) || claim.is_current_in(RowState::Kept));
        let report = subject
            .spec
            .filter(|_| is_idle)
            .and_then(|spec| self.failure_report_of(site, claim.node, &Key::new(&spec.id)));
        !claim.outdated && report.is_none_or(|report| !report.applies_to(claim.node, subject.assigned))
    }

    /// The nodes to which the child may be assigned in place of a skipped owner: first those that have it already, then
    /// the distribution's next choices, then those on which it has failed. A custom distribution chooses as if only the
    /// members that can run the child were there, so that its constraints hold.
    pub(super) fn substitutes<'a>(
        &self,
        site: &'a Site,
        key: &Key,
        subject: &Subject<'_>,
        owners: &Owners<'_>,
        claims: &[Claim<'a>],
    ) -> Owners<'a> {
        let record = site.registry.record(key);
        let refuses = |node: &NodeId| record.is_some_and(|it| self.refusal_of_record(site, node, key, it).is_some());
        let is_unfit = |node: &NodeId| self.unfit_report_of(site, node, key).is_some() || refuses(node);
        let members = site.view.members();
        let failing: Owners<'a> = members
            .keys()
            .filter(|node| self.failure_report_of(site, node, key).is_some())
            .collect();
        let is_custom = matches!(site.config().distribution, Distribution::Custom(_));
        let mut nodes = match site.config().distribution {
            Distribution::Custom(_) => {
                let with = |retried: Option<&NodeId>| {
                    let admits = |node: &NodeId| Some(node) == retried || !is_unfit(node);
                    site.view.custom_owners_among(subject, admits)
                };
                let retried = failing.iter().copied().filter(|node| with(Some(node)).contains(node));
                with(None).into_iter().chain(retried).collect()
            }
            Distribution::ConsistentHashing => site.view.eligible_owners(subject),
            Distribution::CentralizedLoadBalancer(_) if members.keys().any(is_unfit) => {
                site.view.eligible_owners(subject)
            }
            Distribution::Guided | Distribution::CentralizedLoadBalancer(_) => Owners::new(),
        };

        // A serving copy stays in place of a failing owner, also on a cordoned node.
        let can_keep = |node: &NodeId| {
            let has_share = members.get(node).is_some_and(|seat| seat.attributes.weight > 0);
            (is_custom || !failing.is_empty() && has_share) && site.view.can_own(node, subject)
        };
        let staying = claims
            .iter()
            .filter(|claim| claim.is_current_in(RowState::Running) && can_keep(claim.node));
        for claim in staying {
            if !nodes.contains(&claim.node) {
                nodes.push(claim.node);
            }
        }

        nodes.retain(|node| !owners.contains(node));
        let reads = |node: &NodeId| !self.has_unreadable_spec(site, node, key) && !refuses(node);
        let tries = |node: &&NodeId| self.can_read(site, node, key) && !site.view.is_cordoned_for(node, subject);
        // A start without a state costs nothing if it fails, and the child must start somewhere.
        let has_no_place = !nodes.iter().any(|node| reads(node))
            && !claims.iter().any(Claim::holds_child)
            && !owners.iter().any(tries);
        nodes.retain(|node| if has_no_place { tries(node) } else { reads(node) });

        nodes.sort_by_key(|node| {
            let failed = self.failure_report_of(site, node, key).and_then(Report::failed_round);
            let has_it =
                |claim: &Claim<'_>| claim.node == *node && (failed.is_none() || claim.is_current_in(RowState::Running));
            (!claims.iter().any(has_it), failed)
        });

        nodes
    }

    /// Whether this node is an owner that is skipped because it cannot run the child.
    pub(super) fn is_skipped_owner(&self, site: &Site, key: &Key) -> bool {
        let record = self
            .unfit_reason_on(site, &site.me.node, key)
            .and_then(|_| site.registry.record(key));
        let Some((record, subject)) = record.and_then(|record| Some((record, record.placement_subject(key)?))) else {
            return false;
        };
        self.skipped_owners(site, &subject, &site.view.owners(&subject), &site.claims(record))
            .contains(&&site.me.node)
    }

    pub(crate) fn child_declared(&mut self, key: &Key) {
        self.unfit.reported_before_start.remove(key);
    }

    /// Drops the reports of a child that is not declared, except those of members for starts that may still arrive.
    pub(crate) fn child_undeclared(&mut self, site: &Site, key: &Key) {
        self.unfit.own_reports.remove(key);
        let Some(reports) = self.unfit.peer_reports.get_mut(key) else { return };
        reports.retain(|(member, it)| site.peers.of(member).is_some() && !site.registry.context().covers(it.dot));

        if reports.is_empty() {
            self.unfit.peer_reports.remove(key);
        } else {
            self.unfit.reported_before_start.insert(key.clone());
        }
    }

    /// Drops the reports whose starts will never arrive.
    pub(crate) fn prune_early_reports(&mut self, site: &Site) {
        for key in &core::mem::take(&mut self.unfit.reported_before_start) {
            self.child_undeclared(site, key);
        }
    }
}
