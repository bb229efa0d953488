//! One open start or stop request: its children, their progress, and its result.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::children::requests::Caller;
use crate::id::{ChildId, NodeId, Pid};
use crate::registry::Dot;
use crate::request::{ChildFailure, ChildMapping, Failure, OnFailure, StartResult, Status, StopResult};
use crate::spec::ChildSpec;
use crate::time::Time;

/// The progress of one child of a start request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    Pending,
    /// These copies are up.
    Started(SmallVec<Pid, 1>),
    Failed(Option<NodeId>, ChildFailure),
}

/// An open start request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct StartRequest {
    pub(super) reply: Option<Caller>,
    /// Whether to reply with the outcome, rather than as soon as the batch is accepted.
    pub(super) awaits_outcome: bool,
    pub(super) todo: VecDeque<ChildSpec>,
    /// The nodes that the caller has chosen for the children in `todo`.
    pub(super) mapping: ChildMapping,
    /// How many children in `todo` were checked for already existing in the registry; `None` once the check is over, or
    /// if it is not wanted.
    pub(super) existence_checked_count: Option<usize>,
    pub(super) existing: Vec<ChildId>,
    pub(super) slots: Vec<(ChildId, Option<Dot>, Outcome)>,
    /// For replicated children, the copies that failed to start, by the child's index in `slots`.
    pub(super) failed_copies: BTreeMap<usize, Vec<(NodeId, ChildFailure)>>,
    pub(super) pending_count: usize,
    /// How many children look stopped, but may be jobs that have finished.
    pub(super) uncertain_outcome_count: usize,
    pub(super) op: u64,
    pub(super) deadline: Time,
    pub(super) on_failure: OnFailure,
}

impl StartRequest {
    pub(super) fn new(
        reply: Option<Caller>,
        children: Vec<ChildSpec>,
        check: bool,
        deadline: Time,
        on_failure: OnFailure,
    ) -> Self {
        Self {
            reply,
            awaits_outcome: true,
            slots: Vec::with_capacity(children.len()),
            todo: children.into(),
            mapping: ChildMapping::new(),
            existence_checked_count: check.then_some(0),
            existing: Vec::new(),
            failed_copies: BTreeMap::new(),
            uncertain_outcome_count: 0,
            pending_count: 0,
            op: 0,
            deadline,
            on_failure,
        }
    }

    /// Adds a child that was declared, and returns the index of its slot.
    pub(super) fn add_declared(&mut self, id: ChildId, dot: Dot, op: u64) -> usize {
        self.op = op;
        self.pending_count += 1;
        self.slots.push((id, Some(dot), Outcome::Pending));
        self.slots.len() - 1
    }

    /// Adds a child that was rejected.
    pub(super) fn add_rejected(&mut self, id: ChildId, why: ChildFailure) {
        self.slots.push((id, None, Outcome::Failed(None, why)));
    }

    pub(super) fn is_resolved(&self) -> bool {
        self.todo.is_empty() && self.pending_count == 0
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failed_copies.is_empty()
            || self.slots.iter().any(|(_, _, outcome)| matches!(outcome, Outcome::Failed(..)))
    }

    /// The starts that this request has declared.
    pub(super) fn dots(&self) -> impl Iterator<Item = (&ChildId, Dot)> {
        self.slots.iter().filter_map(|(id, dot, _)| Some((id, (*dot)?)))
    }

    /// The declared starts that have no outcome yet.
    pub(super) fn unresolved(&self) -> impl Iterator<Item = (&ChildId, Dot)> {
        self.slots
            .iter()
            .filter(|(_, _, outcome)| *outcome == Outcome::Pending)
            .filter_map(|(id, dot, _)| Some((id, (*dot)?)))
    }

    pub(super) fn resolve(&mut self, at: usize, outcome: Outcome) {
        if let Some((_, _, current)) = self.slots.get_mut(at)
            && *current == Outcome::Pending
        {
            *current = outcome;
            self.pending_count -= 1;
        }
    }

    /// Turns successes into timeouts: too few members have acknowledged the starts for them to outlast this node.
    pub(super) fn time_out_unreplicated(&mut self) {
        for (_, _, outcome) in &mut self.slots {
            if let Outcome::Started(pids) = outcome {
                let node = pids.first().map(|pid| pid.node.clone());
                *outcome = Outcome::Failed(node, ChildFailure::Timeout);
            }
        }
    }

    /// The current result. Children that are still pending count as timed out.
    pub(super) fn result(mut self, rollback: bool) -> StartResult {
        invariant!(
            self.pending_count == self.unresolved().count(),
            "a start has miscounted its pending children: {self:?}"
        );

        let mut started = Vec::new();
        let mut errors = Vec::new();
        let unminted = self.todo.into_iter().map(|spec| (spec.id, None, Outcome::Pending));
        for (at, (id, _, outcome)) in self.slots.into_iter().chain(unminted).enumerate() {
            let failed = self.failed_copies.remove(&at).unwrap_or_default();
            let several = !failed.is_empty();
            let failure = |(node, reason)| Failure { id: id.clone(), node: Some(node), reason };
            errors.extend(failed.into_iter().map(failure));

            match outcome {
                Outcome::Started(pids) => started.push((id, pids.into_vec())),
                // The failure of each copy was already reported above.
                Outcome::Failed(..) if several => {}
                Outcome::Failed(node, reason) => errors.push(Failure { id, node, reason }),
                Outcome::Pending => errors.push(Failure { id, node: None, reason: ChildFailure::Timeout }),
            }
        }

        let status = if errors.is_empty() { Status::Ok } else { Status::Error };
        StartResult { status, started, errors, rollback }
    }
}

/// One child's entry in a stop request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct StopSlot {
    pub(super) id: ChildId,
    pub(super) dots: SmallVec<Dot, 1>,
    /// The nodes that ran the child.
    pub(super) nodes: Vec<NodeId>,
    pub(super) failure: Option<(Option<NodeId>, ChildFailure)>,
    pub(super) pending: bool,
}

/// An open stop request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct StopRequest {
    pub(super) reply: Option<Caller>,
    /// Whether to reply with the outcome, rather than as soon as the starts are removed.
    pub(super) awaits_outcome: bool,
    /// The children left to process. In a rollback, each comes with the id of the one start to remove.
    pub(super) todo: VecDeque<(ChildId, Option<Dot>)>,
    pub(super) slots: Vec<StopSlot>,
    /// The children that this node did not know. Their starts may be on the way.
    pub(super) unknown: Vec<ChildId>,
    /// Whether the request has looked for those children a second time.
    pub(super) has_looked_again: bool,
    pub(super) pending_count: usize,
    pub(super) op: u64,
    pub(super) deadline: Time,
    /// Whether this stop is the rollback of a start request.
    pub(super) is_rollback: bool,
    /// For a rollback, the result to return to the start request's caller.
    pub(super) rollback_result: Option<StartResult>,
}

impl StopRequest {
    pub(super) fn new(reply: Option<Caller>, ids: Vec<ChildId>, deadline: Time) -> Self {
        Self {
            reply,
            awaits_outcome: true,
            slots: Vec::with_capacity(ids.len()),
            unknown: Vec::new(),
            has_looked_again: false,
            todo: ids.into_iter().map(|id| (id, None)).collect(),
            pending_count: 0,
            op: 0,
            deadline,
            is_rollback: false,
            rollback_result: None,
        }
    }

    /// A stop that rolls back `start`, and takes over its caller.
    pub(super) fn rollback_of(mut start: StartRequest, deadline: Time) -> Self {
        let todo = start.dots().map(|(id, dot)| (id.clone(), Some(dot))).collect();
        let undo = Self::new(start.reply.take(), Vec::new(), deadline);
        Self { todo, is_rollback: true, rollback_result: Some(start.result(true)), ..undo }
    }

    pub(super) fn push(&mut self, slot: StopSlot) -> usize {
        self.pending_count += usize::from(slot.pending);
        self.slots.push(slot);
        self.slots.len() - 1
    }

    pub(super) fn is_resolved(&self) -> bool {
        self.todo.is_empty() && self.pending_count == 0
    }

    /// The current result. A child without a failure times out if it is pending or the stop is not `confirmed`.
    pub(super) fn result(self, confirmed: bool) -> StopResult {
        invariant!(
            self.pending_count == self.slots.iter().filter(|slot| slot.pending).count(),
            "a stop has miscounted its pending children: {self:?}"
        );

        let mut stopped = Vec::new();
        let mut errors = Vec::new();
        for slot in self.slots {
            match slot.failure {
                Some((node, reason)) => errors.push(Failure { id: slot.id, node, reason }),
                None if slot.pending || !confirmed => {
                    errors.push(Failure { id: slot.id, node: None, reason: ChildFailure::Timeout });
                }
                None => stopped.push((slot.id, slot.nodes)),
            }
        }

        errors.extend(
            self.unknown
                .into_iter()
                .map(|id| Failure { id, node: None, reason: ChildFailure::NotFound }),
        );

        errors.extend(
            self.todo
                .into_iter()
                .map(|(id, _)| Failure { id, node: None, reason: ChildFailure::Timeout }),
        );

        let status = if errors.is_empty() { Status::Ok } else { Status::Error };
        StopResult { status, stopped, errors }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum OpenRequest {
    Start(StartRequest),
    Stop(StopRequest),
}

impl OpenRequest {
    pub(super) fn deadline(&self) -> Time {
        match self {
            OpenRequest::Start(start) => start.deadline,
            OpenRequest::Stop(stop) => stop.deadline,
        }
    }

    /// The operation whose acknowledgement covers the whole request.
    pub(super) fn op(&self) -> u64 {
        match self {
            OpenRequest::Start(start) => start.op,
            OpenRequest::Stop(stop) => stop.op,
        }
    }

    pub(super) fn has_work(&self) -> bool {
        match self {
            OpenRequest::Start(start) => !start.todo.is_empty(),
            OpenRequest::Stop(stop) => !stop.todo.is_empty(),
        }
    }

    /// Whether none of the request's children has been processed yet.
    pub(super) fn is_untouched(&self) -> bool {
        self.has_work()
            && match self {
                OpenRequest::Start(start) => start.slots.is_empty(),
                OpenRequest::Stop(stop) => stop.slots.is_empty() && stop.unknown.is_empty(),
            }
    }

    /// The unprocessed children, as a request without a caller.
    pub(super) fn remainder(&self) -> Option<OpenRequest> {
        if !self.has_work() {
            return None;
        }

        Some(match self {
            OpenRequest::Start(start) => {
                let todo = start.todo.clone().into();
                let mut rest = StartRequest::new(None, todo, false, start.deadline, OnFailure::Continue);
                rest.awaits_outcome = false;
                rest.mapping = start.mapping.clone();
                OpenRequest::Start(rest)
            }
            OpenRequest::Stop(stop) => {
                let rest = StopRequest::new(None, Vec::new(), stop.deadline);
                OpenRequest::Stop(StopRequest { todo: stop.todo.clone(), is_rollback: stop.is_rollback, ..rest })
            }
        })
    }
}
