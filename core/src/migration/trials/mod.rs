//! The trials of the children that move to this node. A trial begins with the start of a successor, and passes when
//! that successor serves. No rule asks why a trial has failed: a bad release and an outage look the same.
//!
//! | file | decides |
//! |---|---|
//! | `successors` | which trials are under way, and which of them are slow |
//! | `trouble` | which children this node refuses after a failure, and which one tries again |
//! | `probation` | whether a new node has proved itself |
//!
//! A wrong verdict is harmless: a refused child goes on where it is, and each refusal keeps trying to end.

mod probation;
mod successors;
mod trouble;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::id::{ChildId, Kind};
use crate::membership::peers::readiness::NotReady;
use crate::migration::Migrations;
use crate::placement::Placement;
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::time::{Time, earlier};
use crate::wire::protocol::{Act, Attributes, Refusal, RowState};
use probation::Probation;
use successors::Successors;
pub(crate) use successors::{Origin, SLOW_CALLBACK};
pub(crate) use trouble::FailedIn;
use trouble::Trouble;

/// With a kind's name appended, the label by which an operator accepts the loss of that kind's states.
const OVERRIDE_LABEL: &str = "accept-loss:";

/// How many failed children the node remembers in all, so that its refusals fit a frame.
const MAX_FAILURES: usize = 256;

/// The trials of one hub on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Trials {
    /// The kinds whose stores decide where they can run.
    stored_kinds: BTreeSet<Kind>,
    /// The children without handover that have ended on another node in order to move, and do not serve yet.
    in_transit: BTreeSet<Key>,
    successors: Successors,
    troubles: BTreeMap<Kind, Trouble>,
    probation: Probation,
    /// The serial number of the view of the last review.
    reviewed_view: u64,
    is_review_due: bool,
}

/// The facts that a review reads.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) now: Time,
    pub(crate) site: &'a Site,
    pub(crate) placement: &'a Placement,
    pub(crate) migrations: &'a Migrations,
}

/// A child that cannot move to a node.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RefusedState<'a> {
    /// The child's kind.
    pub kind: &'a Kind,
    /// The child.
    pub id: &'a ChildId,
    /// The error.
    pub reason: &'a SmolStr,
    /// The readiness of a new node with this failure.
    pub verdict: NotReady,
}

impl Trials {
    pub(crate) fn new(stored_kinds: BTreeSet<Kind>) -> Self {
        Self { stored_kinds, ..Self::default() }
    }

    /// Why this node is not ready, although it has joined the hub.
    pub(crate) fn obstacle(&self, site: &Site, placement: &Placement) -> Option<NotReady> {
        self.probation.obstacle(site, placement)
    }

    /// One child of each kind that cannot move here.
    pub(crate) fn refused_states(&self) -> impl Iterator<Item = RefusedState<'_>> {
        let failed = self.troubles.iter().filter_map(|(kind, trouble)| trouble.example(kind));
        failed.chain(self.probation.unreadable_examples())
    }

    /// The oldest successor whose callback is slow, and the number of such successors.
    pub(crate) fn slow_successors(&self) -> Option<(&ChildId, usize)> {
        self.successors.slow_example()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.is_review_due {
            return Some(Time::ZERO);
        }

        let next = earlier(self.successors.deadline(), self.probation.deadline());
        self.troubles.values().map(Trouble::deadline).fold(next, earlier)
    }

    /// Notes that a child's start or its instances may have changed.
    pub(crate) fn child_changed(&mut self, site: &Site, key: &Key) {
        for trouble in self.troubles.values_mut() {
            self.is_review_due |= trouble.child_changed(key);
        }
        self.is_review_due |= self.probation.follows(key);

        if self.in_transit.contains(key) && site.registry.winner(key).is_none() {
            self.in_transit.remove(key);
        }
    }

    /// Notes the end of another member's copy. Without handover, nothing else shows that the next start is a move.
    pub(crate) fn copy_ended(&mut self, site: &Site, key: &Key, row: &Row) {
        let has_served = matches!(row.state, RowState::Running | RowState::Stopping);
        if !has_served || site.move_settings(key).hands_over || !is_misplaced(site, key, row) {
            return;
        }

        // Under hot swap the successor serves already.
        let rows = site.registry.peer_rows(key).chain(site.registry.own_row(key));
        if rows.filter(|row| row.state == RowState::Running).count() < site.view.wanted_copy_count() {
            self.in_transit.insert(key.clone());
        }
    }

    /// Notes that a copy of the child serves, on any node.
    pub(crate) fn copy_serves(&mut self, key: &Key) {
        if !self.in_transit.is_empty() {
            self.in_transit.remove(key);
        }
    }

    /// Begins a trial, if the new instance takes the place of another.
    pub(crate) fn instance_starts(&mut self, now: Time, key: &Key, kind: &Kind, sequence: u64, act: &Act) {
        // The order to start can overtake the predecessor's end. That start is no trial, but the next one is.
        let is_successor = *act != Act::Run || self.in_transit.contains(key);
        if is_successor && !self.stored_kinds.contains(kind) {
            self.successors.add(now, sequence, key, kind);
        }
    }

    pub(crate) fn successors_mut(&mut self) -> &mut Successors {
        &mut self.successors
    }

    pub(crate) fn is_on_trial(&self, sequence: u64) -> bool {
        self.successors.contains(sequence)
    }

    /// Handles a `start` or `begin_serving` that has succeeded.
    pub(crate) fn callback_succeeded(&mut self, sequence: u64) {
        if let Some(kind) = self.successors.slow_kind(sequence) {
            self.is_review_due |= self.probation.record_slow_success(kind);
        }
        self.successors.callback_ends(sequence);
    }

    /// Handles a local instance that serves, and passes its trial if it has one.
    pub(crate) fn instance_serves(&mut self, now: Time, site: &Site, key: &Key, sequence: u64) {
        self.probation.record_service(site, key, sequence);

        let successor = self.successors.remove(sequence);
        let has_passed_trial = successor.is_some();
        let moved = successor.filter(|it| it.origin == Origin::OtherNode);
        for (kind, trouble) in &mut self.troubles {
            // An instance that starts from its arguments shows nothing about the states of its kind.
            if !has_passed_trial {
                trouble.forget_failure(now, key);
            } else if trouble.has_failed(key) || moved.as_ref().is_some_and(|it| it.kind == *kind) {
                trouble.record_success(now, key);
            }
        }

        let is_first_proof = moved.is_some_and(|successor| self.probation.record_proof(successor.kind));
        self.is_review_due |= is_first_proof || !self.troubles.is_empty();
    }

    /// Ends a trial that has failed. Returns whether the node now refuses the child.
    pub(crate) fn record_failure(
        &mut self,
        now: Time,
        site: &Site,
        sequence: u64,
        at: FailedIn,
        reason: SmolStr,
    ) -> bool {
        // A state that fails on its own node has not tried to move here. It waits, with a back-off of its own.
        let Some(successor) = self.successors.remove(sequence).filter(|it| it.origin == Origin::OtherNode) else {
            return false;
        };
        let Some(start) = site.registry.winner(&successor.key) else { return false };

        let blame = self.probation.first_blame(now, site, &successor.kind);
        let has_room = self.troubles.values().map(Trouble::failure_count).sum::<usize>() < MAX_FAILURES;
        let trouble = self.troubles.entry(successor.kind).or_insert_with(|| Trouble::new(now, blame));
        trouble.record_failure(now, successor.key, start.dot, at, reason, has_room);
        self.is_review_due = true;
        true
    }

    /// Notes that the driver cannot read a child's spec.
    pub(crate) fn record_unreadable(&mut self, facts: Facts<'_>, key: &Key) {
        self.is_review_due |= self.probation.record_unreadable(facts, key);
    }

    pub(crate) fn instance_failed(&mut self, sequence: u64) {
        self.probation.retract_service(sequence);
    }

    pub(crate) fn instance_ended(&mut self, sequence: u64) {
        if self.successors.remove(sequence).is_some() {
            // The node or a refusal may have waited only for this successor.
            self.is_review_due |= self.probation.is_trying() || !self.troubles.is_empty();
        }
    }

    /// Marks the next successor whose callback has become slow, and returns its child. More children of its kind could
    /// hang in the same way, so they wait until one serves.
    pub(crate) fn next_slow_successor(&mut self, now: Time, site: &Site) -> Option<Key> {
        let successor = self.successors.next_slow(now)?;
        if successor.origin == Origin::OtherNode {
            let blame = self.probation.first_blame(now, site, &successor.kind);
            let trouble = self
                .troubles
                .entry(successor.kind.clone())
                .or_insert_with(|| Trouble::new(now, blame));
            trouble.record_slowness(now, &successor.key);
            self.is_review_due = true;
        }
        Some(successor.key.clone())
    }

    /// Brings the verdicts up to date, and returns this node's refusals if they may have changed. `is_ready` is the
    /// node's readiness in all other respects.
    pub(crate) fn review(&mut self, facts: Facts<'_>, is_ready: impl FnOnce() -> bool) -> Option<Vec<Refusal>> {
        if self.probation.is_over() && self.troubles.is_empty() && !self.is_review_due {
            return None;
        }

        let Facts { now, site, .. } = facts;
        // Until a view is complete, no child is due anywhere.
        let has_new_view = site.view.is_complete() && self.reviewed_view != site.view.serial();
        if has_new_view {
            self.reviewed_view = site.view.serial();
        }

        let has_begun = self.probation.begin_if(now, is_ready);
        let must_warn = self.probation.must_warn(facts.placement);
        let is_outage = |(kind, trouble): (&Kind, &Trouble)| {
            trouble.may_be_outage() && facts.placement.has_peer_that_fails_on(site, kind)
        };
        let has_news = has_begun || has_new_view || must_warn || self.troubles.iter().any(is_outage);
        let is_due = has_news || self.deadline().is_some_and(|at| at <= now);
        let refusals = is_due.then(|| self.judge(facts, has_new_view));

        // The warning of the first stage must not outlast that stage.
        let was_trying = self.probation.is_trying();
        self.probation.count_ready_time(facts);
        self.is_review_due |= was_trying && !self.probation.is_trying();
        refusals
    }

    fn judge(&mut self, facts: Facts<'_>, has_new_view: bool) -> Vec<Refusal> {
        self.is_review_due = false;
        for (kind, trouble) in &mut self.troubles {
            trouble.review(facts, &self.successors, kind, has_new_view);
        }
        self.troubles.retain(|kind, trouble| {
            trouble.is_closed() || trouble.failure_count() > 0 || self.successors.slow_children(kind).next().is_some()
        });

        let is_judged = |kind: &Kind| !accepts_loss(&facts.site.attributes, kind) && !self.stored_kinds.contains(kind);
        let evidence = probation::Evidence {
            troubles: &self.troubles,
            successors: &self.successors,
            in_transit: &self.in_transit,
            is_judged: &is_judged,
        };
        self.probation.review(facts, &evidence, has_new_view);

        // The other replicas serve meanwhile, so no node needs to stand in.
        let is_single = facts.site.view.wanted_copy_count() == 1;
        let troubles = self.troubles.iter().filter(|(kind, _)| is_single && is_judged(kind));
        let mut refusals: Vec<Refusal> = troubles.filter_map(|(kind, trouble)| trouble.refusal(kind)).collect();
        if refusals.is_empty() {
            refusals.extend(self.probation.warning());
        }
        refusals
    }
}

/// Whether the row is a copy of the declared child on a node that does not own the child.
fn is_misplaced(site: &Site, key: &Key, row: &Row) -> bool {
    let Some(record) = site.registry.record(key) else { return false };
    let Some(subject) = record.placement_subject(key) else { return false };
    record.has(row.dot()) && !site.view.owners(&subject).contains(&site.registry.node_of(row))
}

/// Whether the operator has accepted the loss of this kind's states on a node with these attributes.
pub(crate) fn accepts_loss(attributes: &Attributes, kind: &Kind) -> bool {
    let mut labels = attributes.labels.iter();
    labels.any(|label| label.strip_prefix(OVERRIDE_LABEL) == Some(kind.as_str()))
}
