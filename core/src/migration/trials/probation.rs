//! A new node is ready by proof: a child of each kind that has begun to move here must serve here. So a rollout that
//! follows readiness halts at a bad release.
//!
//! The probation ends after a minute of readiness. A later failure is an outage, which readiness would only spread. So
//! is an earlier failure that other nodes share, on a node that already serves the kind.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use smol_str::SmolStr;

use super::successors::Successors;
use super::trouble::{Blame, FAILURES_OF_A_KIND, Trouble, has_ceased_to_serve};
use super::{Facts, RefusedState};
use crate::id::Kind;
use crate::membership::peers::readiness::NotReady;
use crate::placement::Placement;
use crate::registry::{Key, RangeStart};
use crate::site::Site;
use crate::time::Time;
use crate::wire::protocol::{Refusal, RowState};

/// How long a new node waits for the children that are due to begin moving.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// How many children of each kind the node follows.
const SAMPLE_SIZE: usize = 16;
/// How long a node that already serves a kind waits for other members to report the same trouble.
const TIME_TO_SHARE: Duration = Duration::from_secs(1);
/// No probe acts on a shorter unreadiness, so that does not break the minute of readiness.
const MAX_BLIP: Duration = Duration::from_millis(100);
/// The unbroken readiness that ends the probation.
const PROBATION: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Probation {
    stage: Stage,
    /// The kinds of which a moved child has served here.
    proven: BTreeSet<Kind>,
    /// For each kind, some instances that have served here and have not failed, each with the serial number of the view
    /// in which it began.
    witnesses: BTreeMap<Kind, BTreeMap<u64, u64>>,
    /// The kinds of which a slow callback has succeeded here. Any other kind's slow callbacks may hang.
    proven_slow: BTreeSet<Kind>,
    /// Some of the children that are due here, and whose arguments this node cannot read. They never begin to move.
    unreadable: BTreeMap<Kind, BTreeMap<Key, SmolStr>>,
    has_unreadable_specs: bool,
    /// Where the search for due children continues.
    scan_from: Option<RangeStart>,
    /// The kind that the last review holds against this node, and why.
    complaint: Option<(Kind, NotReady)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    /// The node is not ready in other respects yet.
    #[default]
    Ahead,
    /// The node waits for its first moves, of which it follows a sample.
    Trying {
        until: Option<Time>,
        awaited: BTreeMap<Kind, BTreeSet<Key>>,
    },
    /// Only trouble makes the node unready, so that ordinary moves do not make its probes flicker.
    Young {
        ready_since: Option<Time>,
        /// The beginning of an unreadiness that may yet turn out to be a blip.
        unready_since: Option<Time>,
    },
    Over,
}

/// The other trials' contribution to a review.
pub(super) struct Evidence<'a> {
    pub(super) troubles: &'a BTreeMap<Kind, Trouble>,
    pub(super) successors: &'a Successors,
    pub(super) in_transit: &'a BTreeSet<Key>,
    /// Whether a kind counts at all.
    pub(super) is_judged: &'a dyn Fn(&Kind) -> bool,
}

impl Probation {
    pub(super) fn is_over(&self) -> bool {
        self.stage == Stage::Over
    }

    pub(super) fn is_trying(&self) -> bool {
        matches!(self.stage, Stage::Trying { .. })
    }

    pub(super) fn obstacle(&self, site: &Site, placement: &Placement) -> Option<NotReady> {
        match (&self.stage, &self.complaint) {
            (Stage::Ahead, _) => Some(NotReady::TryingStates),
            // If all nodes share a fault, one of them must still take the callers' requests.
            (_, Some((_, why))) => placement.has_ready_peer(site).then_some(*why),
            (Stage::Trying { .. }, None) => {
                let has_other = placement.has_untroubled_peer(site) || placement.has_ready_peer(site);
                has_other.then_some(NotReady::TryingStates)
            }
            (Stage::Young { .. } | Stage::Over, None) => None,
        }
    }

    /// A refusal of no child, which shows the other members that this node may not be ready.
    pub(super) fn warning(&self) -> Option<Refusal> {
        let (kind, why) = self.complaint.as_ref()?;
        Some(Refusal {
            kind: kind.clone(),
            reason: SmolStr::new_static(why.code()),
            children: alloc::vec::Vec::new(),
            is_whole: false,
            retried: None,
        })
    }

    pub(super) fn unreadable_examples(&self) -> impl Iterator<Item = RefusedState<'_>> {
        self.unreadable.iter().filter_map(|(kind, children)| {
            let (key, reason) = children.first_key_value()?;
            Some(RefusedState { kind, id: &key.id, reason, verdict: NotReady::CannotStart })
        })
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self.stage {
            _ if self.scan_from.is_some() => Some(Time::ZERO),
            Stage::Trying { until, .. } => until,
            Stage::Young { unready_since: Some(since), .. } => Some(since + MAX_BLIP),
            Stage::Young { ready_since, .. } => ready_since.map(|since| since + PROBATION),
            Stage::Ahead | Stage::Over => None,
        }
    }

    /// Whether a change of this child needs a review.
    pub(super) fn follows(&self, key: &Key) -> bool {
        let is_awaited = match &self.stage {
            Stage::Trying { awaited, .. } => awaited.values().any(|children| children.contains(key)),
            _ => false,
        };
        is_awaited || self.unreadable.values().any(|children| children.contains_key(key))
    }

    /// Notes that a child serves here, with or without a trial.
    pub(super) fn record_service(&mut self, site: &Site, key: &Key, sequence: u64) {
        if !self.is_over()
            && let Some(start) = site.registry.winner(key)
        {
            let witnesses = self.witnesses.entry(start.spec.kind.clone()).or_default();
            if witnesses.len() < SAMPLE_SIZE {
                witnesses.insert(sequence, site.view.serial());
            }
        }
    }

    /// An instance without a trial counts as serving before its `begin_serving` has run, so its failure takes that back.
    pub(super) fn retract_service(&mut self, sequence: u64) {
        for witnesses in self.witnesses.values_mut() {
            witnesses.remove(&sequence);
        }
    }

    /// The blame for a trouble that begins now. The view that brings a node its first children brings their trials too.
    /// Service in that view excuses nothing, or two nodes of a bad release would excuse each other.
    pub(super) fn first_blame(&self, now: Time, site: &Site, kind: &Kind) -> Blame {
        let is_young = matches!(self.stage, Stage::Young { .. });
        let mut witnesses = self.witnesses.get(kind).into_iter().flat_map(BTreeMap::values);
        let has_served = witnesses.any(|since| *since < site.view.serial());
        if is_young && has_served {
            Blame::Pending { until: now + TIME_TO_SHARE }
        } else {
            Blame::OnRelease
        }
    }

    /// Returns whether this is the kind's first proof.
    pub(super) fn record_proof(&mut self, kind: Kind) -> bool {
        !self.is_over() && self.proven.insert(kind)
    }

    /// Returns whether this is the kind's first slow success.
    pub(super) fn record_slow_success(&mut self, kind: &Kind) -> bool {
        !self.is_over() && self.proven_slow.insert(kind.clone())
    }

    /// Returns whether the child counts against this node.
    pub(super) fn record_unreadable(&mut self, facts: Facts<'_>, key: &Key) -> bool {
        if self.is_over() {
            return false;
        }

        self.has_unreadable_specs = true;
        // The first scan finds the children that were declared earlier.
        self.stage != Stage::Ahead && self.sample_unreadable(facts, key)
    }

    fn sample_unreadable(&mut self, Facts { site, placement, .. }: Facts<'_>, key: &Key) -> bool {
        let Some((kind, reason)) = placement.unreadable_arguments(site, key) else { return false };
        if !is_due_from_peer(site, key) {
            return false;
        }

        let children = self.unreadable.entry(kind.clone()).or_default();
        children.len() < SAMPLE_SIZE && children.insert(key.clone(), reason.clone()).is_none()
    }

    /// Begins the wait for the first moves, once the node is otherwise ready. Returns whether it has begun now.
    pub(super) fn begin_if(&mut self, now: Time, is_ready: impl FnOnce() -> bool) -> bool {
        let begins = self.stage == Stage::Ahead && is_ready();
        if begins {
            self.stage = Stage::Trying { until: Some(now + MAX_WAIT), awaited: BTreeMap::new() };
            self.scan_from = Some(RangeStart::Hash(0));
        }
        begins
    }

    pub(super) fn review(&mut self, facts: Facts<'_>, evidence: &Evidence<'_>, has_new_view: bool) {
        match self.stage {
            Stage::Ahead | Stage::Over => return,
            Stage::Young { ready_since: Some(since), unready_since: None } if since + PROBATION <= facts.now => {
                *self = Self { stage: Stage::Over, ..Self::default() };
                return;
            }
            Stage::Trying { .. } | Stage::Young { .. } => {}
        }

        if has_new_view && (self.has_unreadable_specs || self.is_trying()) {
            // Other children may be due in this view.
            self.scan_from = Some(RangeStart::Hash(0));
        }
        self.scan(facts, evidence);

        self.unreadable.retain(|kind, children| {
            children.retain(|key, _| {
                is_due_from_peer(facts.site, key) && facts.placement.unreadable_arguments(facts.site, key).is_some()
            });
            !children.is_empty() && (evidence.is_judged)(kind)
        });
        self.complaint = self.find_complaint(evidence);
        self.await_first_moves(facts, evidence);

        if self.must_warn(facts.placement) {
            self.complaint = self.kind_on_trial(evidence).map(|kind| (kind, NotReady::TryingStates));
        }
    }

    /// A member with refusals counts on each member without any to be ready. So beside such a member, a node that awaits
    /// its proof must say so.
    pub(super) fn must_warn(&self, placement: &Placement) -> bool {
        self.is_trying() && self.complaint.is_none() && placement.has_troubled_peer()
    }

    fn kind_on_trial(&self, evidence: &Evidence<'_>) -> Option<Kind> {
        let Stage::Trying { awaited, .. } = &self.stage else { return None };
        let mut kinds = awaited.keys().chain(evidence.successors.arriving_kinds());
        kinds
            .find(|kind| !self.proven.contains(*kind) && (evidence.is_judged)(kind))
            .cloned()
    }

    /// Samples the due children in one slice of the registry.
    fn scan(&mut self, facts: Facts<'_>, evidence: &Evidence<'_>) {
        let Some(from) = self.scan_from.take() else { return };
        let Facts { site, placement, .. } = facts;
        let most = site.config().rechecks_per_step();

        for (at, (key, record)) in site.registry.range(&from, u64::MAX).take(most).enumerate() {
            self.scan_from = (at + 1 == most).then(|| RangeStart::After(key.clone()));
            let Some(kind) = record.winner().map(|start| &start.spec.kind) else { continue };
            if self.has_unreadable_specs {
                self.sample_unreadable(facts, key);
            }

            if let Stage::Trying { awaited, .. } = &mut self.stage
                && !self.proven.contains(kind)
                && awaited.get(kind).is_none_or(|children| children.len() < SAMPLE_SIZE)
                && is_awaited(site, placement, evidence, key)
            {
                awaited.entry(kind.clone()).or_default().insert(key.clone());
            }
        }
    }

    fn find_complaint(&self, evidence: &Evidence<'_>) -> Option<(Kind, NotReady)> {
        let is_enough = |kind: &Kind, failures: usize| failures >= FAILURES_OF_A_KIND || !self.proven.contains(kind);

        let troubles = evidence.troubles.iter().filter(|(kind, _)| (evidence.is_judged)(kind));
        let mut troubles = troubles.filter(|(kind, trouble)| {
            let failures = trouble.own_failure_count() + self.hanging_count(evidence.successors, kind, trouble);
            !trouble.is_excused() && is_enough(kind, failures)
        });
        if let Some((kind, trouble)) = troubles.next() {
            return Some((kind.clone(), trouble.verdict()));
        }

        let (kind, _) = self
            .unreadable
            .iter()
            .find(|(kind, children)| is_enough(kind, children.len()))?;
        Some((kind.clone(), NotReady::CannotStart))
    }

    /// The number of children that seem to hang, and have not failed before.
    fn hanging_count(&self, successors: &Successors, kind: &Kind, trouble: &Trouble) -> usize {
        if self.proven_slow.contains(kind) {
            return 0;
        }
        successors.slow_children(kind).filter(|key| !trouble.has_failed(key)).count()
    }

    /// Ends the first stage once no kind awaits its proof.
    fn await_first_moves(&mut self, Facts { now, site, placement, .. }: Facts<'_>, evidence: &Evidence<'_>) {
        let Stage::Trying { until, awaited } = &mut self.stage else { return };
        until.take_if(|until| *until <= now);

        let needs_proof = |kind: &Kind| !self.proven.contains(kind) && (evidence.is_judged)(kind);
        // After the wait, a child that defers its move is no reason to stay unready.
        let counts = |key: &Key| until.is_some() || has_ceased_to_serve(site, key) || evidence.in_transit.contains(key);
        awaited.retain(|kind, children| {
            children.retain(|key| is_awaited(site, placement, evidence, key) && counts(key));
            !children.is_empty() && needs_proof(kind)
        });

        let is_scanning = self.scan_from.is_some() && until.is_some();
        if awaited.is_empty() && !is_scanning && !evidence.successors.arriving_kinds().any(needs_proof) {
            self.stage = Stage::Young { ready_since: None, unready_since: None };
        }
    }

    /// Follows the node's unbroken readiness. A node that is ready only because no other is has proved nothing, but
    /// its callers rely on it all the same.
    pub(super) fn count_ready_time(&mut self, Facts { now, site, placement, .. }: Facts<'_>) {
        let is_ready = self.obstacle(site, placement).is_none();
        match &mut self.stage {
            Stage::Trying { .. } if is_ready => {
                self.stage = Stage::Young { ready_since: Some(now), unready_since: None }
            }
            Stage::Young { ready_since, unready_since } if is_ready => {
                ready_since.get_or_insert(now);
                *unready_since = None;
            }
            Stage::Young { ready_since: Some(_), unready_since } => {
                let since = *unready_since.get_or_insert(now);
                if since + MAX_BLIP <= now {
                    self.stage = Stage::Young { ready_since: None, unready_since: None };
                }
            }
            Stage::Ahead | Stage::Trying { .. } | Stage::Young { .. } | Stage::Over => {}
        }
    }
}

/// Whether this node owns a child that another member holds, and would take it.
fn is_due_from_peer(site: &Site, key: &Key) -> bool {
    let is_held = site.registry.peer_rows(key).any(|row| row.state != RowState::Standby);
    is_held && site.owns(key) && site.may_come_here(key)
}

fn is_awaited(site: &Site, placement: &Placement, evidence: &Evidence<'_>, key: &Key) -> bool {
    // Replicas on other owners stay where they are.
    let has_predecessor = site.registry.peer_rows(key).any(|row| super::is_misplaced(site, key, row));
    let serves_here = site.registry.own_row(key).is_some_and(|row| row.state == RowState::Running);

    (has_predecessor || evidence.in_transit.contains(key))
        && !serves_here
        && site.owns(key)
        && site.may_come_here(key)
        && placement.fitness(site, &site.me.node, key).is_fit()
}
