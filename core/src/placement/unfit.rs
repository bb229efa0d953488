//! The reports of members that cannot run a child: they cannot read its spec, or the child fails there.
//!
//! A member's reports travel like its rows: it broadcasts each new one, and lists them all when a stream begins. The
//! member that decides a child's placement skips that member, provided that another node can run the child. If no node
//! can, the member tries to start the child anyway, so that the failure is visible.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

use smol_str::SmolStr;

use super::Placement;
use crate::config::{Distribution, limits};
use crate::id::{ChildId, Member, NodeId};
use crate::registry::{Dot, Key, Registry, Row};
use crate::site::Site;
use crate::spec::Labels;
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
    pub(super) fn applies_to(&self, node: &NodeId, pin: Option<&Assignment>) -> bool {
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
    /// The report of `node`, a member of the view, that it cannot run the start `dot`.
    pub(super) fn report_of(&self, site: &Site, node: &NodeId, key: &Key, dot: Dot) -> Option<&Report> {
        let report = if *node == site.me.node {
            self.own_reports.get(key)?
        } else {
            let is_its = |(member, _): &&(Member, Report)| member.node == *node && site.view.has_member(member);
            &self.peer_reports.get(key)?.iter().find(is_its)?.1
        };
        let counts = report.cause == Cause::Unreadable || site.moves_failing_children();
        (counts && report.dot == dot).then_some(report)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.own_reports.is_empty() && self.peer_reports.is_empty()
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
        if site.phase != Phase::Leaving && self.fitness(site, &site.me.node, key).unreadable().is_none() {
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
        let earlier = site
            .winner_of(key)
            .and_then(|dot| self.unfit.report_of(site, &site.me.node, key, dot));
        let may_cross = earlier.is_none() && !site.registry.peer_rows(key).any(serves);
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
        let failing = self.fitness(site, &site.me.node, key).failing();
        let Some(report) = failing.filter(|report| report.may_race_pin) else { return };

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
