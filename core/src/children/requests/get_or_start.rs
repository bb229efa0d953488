//! Get-or-start: many callers on many nodes ask for one child, and the cluster declares it once.
//!
//! If two nodes declare the same child at once, one start supersedes the other. The losing instance ends, and the
//! effects of the messages that it has answered are lost. So a node forwards the start to one member, the child's
//! [starter](crate::Hub::starter), which rejects every start after the first. A caller whose start is rejected backs
//! off, and checks the child again.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use smol_str::format_smolstr;

use crate::config::limits;
use crate::driver::{CallKey, Effect, Reply};
use crate::id::{ChildId, Kind, RequestId};
use crate::placement::Placement;
use crate::registry::{Key, Record};
use crate::request::{ChildFailure, GetOrStartError, GetOrStartOutcome, StartError, StartOutcome};
use crate::site::Site;
use crate::spec::ChildSpec;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Decision, RowState};

/// How long a caller waits for a child that it has started to appear in its node's registry. A short job may end before
/// it appears there, or a slow link may hold the start back. A probe then tells the two apart.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// The back-off between two attempts begins at this value, and doubles up to `MAX_BACKOFF`.
const MIN_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_millis(64);

const NO_TAKER: &str =
    "this node leaves, and no other takes children: ask before the leave, or start another node first";

type Outcome = Result<GetOrStartOutcome, GetOrStartError>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct OpenGetOrStart {
    caller: RequestId,
    spec: Arc<ChildSpec>,
    deadline: Time,
    /// When the one member that decides on the child's starts has reported a start with this request's spec.
    started_at: Option<Time>,
    /// The members acknowledge this operation behind their earlier updates, and so behind that start.
    probe: Option<u64>,
    backoff: Duration,
    /// When this request next checks the child; `None` while it waits for the decision on its start.
    due: Option<Time>,
}

impl OpenGetOrStart {
    /// Whether the child that this request has started should have appeared in the registry by now.
    fn is_overdue(&self, now: Time) -> bool {
        self.started_at.is_some_and(|at| at + VISIBILITY_TIMEOUT <= now)
    }
}

/// This node's open get-or-starts (`open`), and the starts that other members have forwarded to it (`forwarded`). Both
/// are numbered from one counter, so the number in a decision identifies the entry that waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct GetOrStarts {
    next_number: u64,
    open: BTreeMap<u64, OpenGetOrStart>,
    by_caller: BTreeMap<RequestId, u64>,
    /// The open get-or-starts that are backing off, ordered by the end of the back-off. `by_child` indexes them by
    /// child.
    due: BTreeSet<(Time, u64)>,
    by_child: BTreeMap<ChildId, BTreeSet<u64>>,
    /// The starts that other members have forwarded to this node, and that await its decision.
    forwarded: BTreeMap<u64, CallKey>,
}

impl GetOrStarts {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(crate) fn has_callers(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether any open get-or-start of this child is backing off.
    pub(crate) fn has_waiter(&self, id: &ChildId) -> bool {
        self.by_child.contains_key(id)
    }

    /// Changes the child's arguments for the next attempt: if they are a number followed by `+attempt`, increments the
    /// number. One get-or-start may declare a child again after a stop, and the simulator distinguishes starts by that
    /// number.
    #[cfg(feature = "buggify")]
    fn count_attempt_in_args(&mut self, number: u64) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        if let Some((count, marker @ b"+attempt")) = getter.spec.args.split_first_chunk::<8>() {
            let args = [u64::from_le_bytes(*count).wrapping_add(1).to_le_bytes().as_slice(), marker].concat();
            Arc::make_mut(&mut getter.spec).args = args.into();
        }
    }

    /// Schedules the next check of the child, no later than the request's deadline.
    fn back_off(&mut self, number: u64, now: Time) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        let due = getter.deadline.min(now + getter.backoff);
        getter.due = Some(due);
        getter.backoff = MAX_BACKOFF.min(getter.backoff * 2);
        self.due.insert((due, number));
        self.by_child.entry(getter.spec.id.clone()).or_default().insert(number);
    }

    /// Takes an open get-or-start whose back-off is over, and returns its number.
    pub(crate) fn next_due(&mut self, now: Time) -> Option<u64> {
        let (_, number) = *self.due.first().filter(|(at, _)| *at <= now)?;
        self.end_back_off(number);
        Some(number)
    }

    fn end_back_off(&mut self, number: u64) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        let Some(due) = getter.due.take() else { return };
        self.due.remove(&(due, number));

        if let Some(waiting) = self.by_child.get_mut(&getter.spec.id) {
            waiting.remove(&number);
            if waiting.is_empty() {
                self.by_child.remove(&getter.spec.id);
            }
        }
    }

    pub(crate) fn insert_forwarded(&mut self, call: CallKey) -> u64 {
        self.next_number += 1;
        self.forwarded.insert(self.next_number, call);
        self.next_number
    }

    pub(crate) fn remove_forwarded(&mut self, number: u64) -> Option<CallKey> {
        self.forwarded.remove(&number)
    }

    /// Opens a get-or-start and returns its number, or rejects it if too many are open.
    pub(crate) fn open(
        &mut self,
        step: &mut Step<'_>,
        id: RequestId,
        spec: ChildSpec,
        timeout: Duration,
    ) -> Option<u64> {
        if self.open.len() >= limits::OPEN_REQUESTS {
            step.fx.push(Effect::Reply {
                id,
                reply: Reply::GetOrStart(Err(GetOrStartError::Overloaded(self.open.len()))),
            });
            return None;
        }

        self.next_number += 1;
        let spec = Arc::new(spec);
        let deadline = step.now + timeout;
        self.open.insert(
            self.next_number,
            OpenGetOrStart {
                caller: id,
                spec,
                deadline,
                started_at: None,
                probe: None,
                backoff: MIN_BACKOFF,
                due: None,
            },
        );
        self.by_caller.insert(id, self.next_number);
        Some(self.next_number)
    }

    /// Returns the spec to start and the time left, if the child is not declared. Otherwise waits for the child to run.
    pub(crate) fn attempt(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
        number: u64,
    ) -> Option<(Arc<ChildSpec>, Duration)> {
        let getter = self.open.get_mut(&number)?;
        let is_declared = site.registry.declared(&getter.spec.id).next().is_some();
        if getter.is_overdue(step.now) && !is_declared {
            getter.probe.get_or_insert_with(|| outbox.probe(site.phase));
        }

        if getter.started_at.is_some() || is_declared || site.quorum().is_locked() {
            self.answer_or_back_off(step, site, number);
            return None;
        }

        let spec = getter.spec.clone();
        let timeout = getter.deadline.since(step.now);
        if let Err(error) = super::start::check_size(&spec) {
            step.push_start_decision(number, Decision::Failed(error.to_string()));
            return None;
        }

        #[cfg(feature = "buggify")]
        self.count_attempt_in_args(number);
        Some((spec, timeout))
    }

    /// Answers the get-or-starts whose children have changed in this step.
    pub(crate) fn answer_for_changed_children(&mut self, step: &mut Step<'_>, site: &Site) {
        // Limit the work per step. The get-or-starts beyond this budget are answered when their back-off ends.
        let mut budget = site.config().children_per_slice();
        for id in core::mem::take(&mut step.awaited_changes) {
            let waiting: Vec<u64> = self.by_child.get(&id).into_iter().flatten().copied().take(budget).collect();
            budget -= waiting.len();
            for number in waiting {
                self.try_answer(step, site, number);
            }
        }
    }

    /// Applies the starter's decision on the start that a get-or-start has asked for.
    pub(crate) fn apply_decision(&mut self, step: &mut Step<'_>, site: &Site, number: u64, decision: Decision) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        match decision {
            Decision::Started => getter.started_at = Some(step.now),
            Decision::LookAgain => {}
            Decision::Failed(reason) => {
                let error = GetOrStartError::Failed(getter.spec.id.clone(), reason.into());
                return self.answer(step, number, Err(error));
            }
        }
        self.answer_or_back_off(step, site, number);
    }

    /// Answers a get-or-start if it has an outcome, and returns whether it had.
    fn try_answer(&mut self, step: &mut Step<'_>, site: &Site, number: u64) -> bool {
        let Some(outcome) = self.outcome(step.now, site, number) else { return false };
        self.answer(step, number, outcome);
        true
    }

    /// Like [`Self::try_answer`], for a get-or-start whose back-off has ended. At its deadline it always gets an answer.
    pub(crate) fn answer_due(&mut self, step: &mut Step<'_>, site: &Site, placement: &Placement, number: u64) -> bool {
        if self.try_answer(step, site, number) {
            return true;
        }

        let Some(getter) = self.open.get(&number).filter(|getter| getter.deadline <= step.now) else { return false };
        let error = error_at_deadline(site, placement, &Key::new(&getter.spec.id));
        self.answer(step, number, Err(error));
        true
    }

    /// Fails the get-or-starts that await the decision on a start which no node will run. Their callers may be children
    /// that the leave waits for.
    pub(crate) fn reject_without_taker(&mut self, step: &mut Step<'_>, site: &Site) {
        if self.open.is_empty() || !site.leaves_without_taker() {
            return;
        }

        let undecided = self.open.iter().filter(|(_, getter)| getter.due.is_none());
        let ended = undecided.filter(|(_, getter)| site.has_ended_for_good(&Key::new(&getter.spec.id)));
        for number in ended.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.try_answer(step, site, number);
        }
    }

    /// Answers all open get-or-starts, because the hub is closing.
    pub(crate) fn abandon(&mut self, step: &mut Step<'_>) {
        while let Some(&number) = self.open.keys().next() {
            self.answer(step, number, Err(GetOrStartError::UnknownHub(step.hub.clone())));
        }
    }

    /// Ends a get-or-start whose caller no longer waits, so that it cannot start the child again after a stop. A start
    /// that it has already asked for continues.
    pub(crate) fn cancel(&mut self, step: &mut Step<'_>, caller: RequestId) {
        let Some(&number) = self.by_caller.get(&caller) else { return };
        let Some(id) = self.open.get(&number).map(|getter| getter.spec.id.clone()) else { return };
        reached!(GetterCancelled);
        self.answer(step, number, Err(GetOrStartError::Timeout(id)));
    }

    fn answer_or_back_off(&mut self, step: &mut Step<'_>, site: &Site, number: u64) {
        if !self.try_answer(step, site, number) {
            self.back_off(number, step.now);
        }
    }

    /// The answer to the open get-or-start with this number; `None` while it has to wait.
    fn outcome(&self, now: Time, site: &Site, number: u64) -> Option<Outcome> {
        let getter = self.open.get(&number)?;
        let id = &getter.spec.id;
        if site.quorum().is_locked() {
            return Some(Err(GetOrStartError::Locked(site.config().id.clone())));
        }

        let key = Key::new(id);
        let record = site.registry.record(&key);
        let kind = record.and_then(Record::winner).map(|start| &start.spec.kind);
        if let Some(kind) = kind.filter(|kind| **kind != getter.spec.kind) {
            return Some(Err(GetOrStartError::OtherKind(id.clone(), kind.clone())));
        }

        let runs = record.is_some_and(|record| site.runs_with_kind(record, &getter.spec.kind));
        let is_over = now >= getter.deadline;

        // A message would find no child while the start is still on its way to this node.
        let has_arrived = || kind.is_some() || getter.probe.is_some_and(|probe| site.is_acked_by_all(probe));
        let has_waited = is_over || getter.is_overdue(now) && has_arrived();
        match (getter.started_at.is_some(), runs) {
            (true, _) if runs || has_waited => Some(Ok(GetOrStartOutcome::Started)),
            (false, true) => Some(Ok(GetOrStartOutcome::Found)),
            // The caller may be a stopping child, for which the leave waits.
            (false, false) if site.has_ended_for_good(&key) => {
                Some(Err(GetOrStartError::Failed(id.clone(), NO_TAKER.into())))
            }
            _ => None,
        }
    }

    fn answer(&mut self, step: &mut Step<'_>, number: u64, outcome: Outcome) {
        self.end_back_off(number);
        if let Some(getter) = self.open.remove(&number) {
            self.by_caller.remove(&getter.caller);
            invariant!(!self.open.is_empty() || self.by_child.is_empty(), "a back-off outlives its request");
            step.fx
                .push(Effect::Reply { id: getter.caller, reply: Reply::GetOrStart(outcome) });
        }
    }
}

impl Site {
    /// Whether a get-or-start of this child would find it at once.
    pub(crate) fn is_running(&self, id: &ChildId) -> bool {
        self.registry.record(&Key::new(id)).is_some_and(|record| self.runs(record))
    }

    pub(crate) fn runs(&self, record: &Record) -> bool {
        record
            .winner()
            .is_some_and(|start| self.runs_with_kind(record, &start.spec.kind))
    }

    /// Whether a declared start of this kind has a running copy, and no copy is ending the child. An instance of a
    /// stopped start does not count: it may stay in this node's registry after the stop, and may be of any kind.
    fn runs_with_kind(&self, record: &Record, kind: &Kind) -> bool {
        if sabotaged!(self.config(), FindEarly) {
            return record.is_declared();
        }

        let is_wanted = |dot| record.starts().iter().any(|start| start.dot == dot && start.spec.kind == *kind);
        let running = record.rows().iter().filter(|row| row.state == RowState::Running);
        let mut copies = running
            .filter(|row| self.registry.is_visible(row.host) && is_wanted(row.dot()))
            .peekable();
        copies.peek().is_some() && !copies.any(|row| self.finishing.has(&self.registry, row))
    }
}

/// Converts the reply to a local or forwarded start into a decision.
impl From<Reply> for Decision {
    fn from(reply: Reply) -> Self {
        use StartError::{AlreadyStarted, Joining, Leaving, Locked, Overloaded};

        match reply {
            Reply::Start(Ok(StartOutcome::Done(result))) if result.pid().is_some() => Self::Started,
            Reply::Start(Ok(StartOutcome::Done(mut result))) => match result.errors.pop().map(|failure| failure.reason)
            {
                Some(ChildFailure::StartFailed(reason)) => Self::Failed(reason.into()),
                _ => Self::LookAgain,
            },
            Reply::Start(Err(AlreadyStarted(_) | Joining(_) | Leaving | Locked(_) | Overloaded(_))) => Self::LookAgain,
            Reply::Start(Err(error)) => Self::Failed(error.to_string()),
            Reply::Call(Ok(bytes)) => Self::decode(&bytes).unwrap_or(Self::LookAgain),
            _ => Self::LookAgain,
        }
    }
}

fn error_at_deadline(site: &Site, placement: &Placement, key: &Key) -> GetOrStartError {
    match placement.cause_of_wait(site, key) {
        Some((node, reason)) => {
            GetOrStartError::Failed(key.id.clone(), format_smolstr!("its state waits on node `{node}`: {reason}"))
        }
        None => GetOrStartError::Timeout(key.id.clone()),
    }
}
