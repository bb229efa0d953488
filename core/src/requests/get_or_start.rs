//! Get-or-start: many callers on many nodes ask for one child, and the cluster declares it once.
//!
//! If two nodes declare the same child at once, one start supersedes the other. The losing instance ends, and the
//! effects of the messages that it has answered are lost. So a node forwards the start to one member, the child's
//! [starter](Hub::starter), which rejects every start after the first. A caller whose start is rejected backs off, and
//! checks the child again.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::config::limits;
use crate::driver::{CallKey, Effect, Reply};
use crate::hub::{Hub, Step};
use crate::id::{ChildId, Kind, Member, RequestId};
use crate::protocol::{Decision, Phase, RowState};
use crate::registry::{Key, Record};
use crate::request::{ChildFailure, GetOrStartError, GetOrStartOutcome, StartError, StartOptions, StartOutcome};
use crate::requests::Caller;
use crate::spec::ChildSpec;

/// How long a caller waits for a child that it has started to appear in its node's registry. A short job may end before
/// it appears there.
const VISIBLE: Duration = Duration::from_secs(1);

type Outcome = Result<GetOrStartOutcome, GetOrStartError>;

impl Hub {
    /// The member that declares a child of this name on behalf of all others, so that no two starts of it are
    /// concurrent. It is the child's home, the node that decides where the child runs.
    ///
    /// Returns `None` while the starter of an earlier view may have declared the child without this node knowing. That
    /// is the case until the view is complete, until this node has compared its declared children with each member's,
    /// and while another node has a copy of the child.
    #[must_use]
    pub fn starter(&self, id: &ChildId) -> Option<Member> {
        let key = Key::new(id);
        let has_copy = self.registry.record(&key).is_some_and(|record| record.theirs(&self.registry).next().is_some());
        let compared = self.replication.pulls.deadline().is_none() || self.partners().all(|peer| peer.ever_compared);
        if has_copy || !compared || self.phase == Phase::Joining || !self.view.is_complete() {
            return None;
        }
        if sabotaged!(self, EveryStarter) {
            return Some(self.me.clone());
        }
        let (node, seat) = self.view.members().get_key_value(self.view.home(key.hash)?)?;
        (seat.phase == Phase::Ready).then(|| Member { node: node.clone(), boot: seat.boot })
    }

    pub(crate) fn get_or_start(&mut self, step: &mut Step<'_>, id: RequestId, spec: ChildSpec, timeout: Duration) {
        if self.getters.len() >= limits::OPEN_REQUESTS {
            let reply = Reply::GetOrStart(Err(GetOrStartError::Overloaded(self.getters.len())));
            return step.fx.push(Effect::Reply { id, reply });
        }
        let number = self.getters.insert(id, spec, step.now + timeout);
        self.attempt(step, number);
    }

    /// Asks for the start if the child is not declared, and otherwise waits for it to run.
    fn attempt(&mut self, step: &mut Step<'_>, number: u64) {
        let Some(getter) = self.getters.get(number) else { return };
        let is_declared = self.registry.declared(&getter.spec.id).next().is_some();
        if getter.started || is_declared || self.quorum.is_locked() {
            return self.answer_or_back_off(step, number);
        }
        let (spec, timeout) = (getter.spec.clone(), getter.deadline.since(step.now));
        if let Err(error) = super::start::check_size(&spec) {
            return step.decide(number, Decision::Failed(error.to_string()));
        }
        #[cfg(feature = "buggify")]
        self.getters.count_attempt(number);
        match self.starter(&spec.id) {
            Some(starter) if starter.node == self.me.node => self.start_once(step, number, spec, timeout),
            Some(starter) if topology!(self).can_call(&starter) && self.open_requests() < limits::OPEN_REQUESTS => {
                self.calls.forward_start(step, number, &starter, spec, timeout);
            }
            _ => step.decide(number, Decision::LookAgain),
        }
    }

    /// Handles a start that another member has forwarded to this node as the child's starter.
    pub(crate) fn start_arrived(
        &mut self,
        step: &mut Step<'_>,
        call: CallKey,
        spec: Arc<ChildSpec>,
        timeout: Duration,
    ) {
        // A repeated frame must not start a child again that was stopped since.
        if !self.calls.accept_start(&call) {
            return;
        }
        let is_starter = self.starter(&spec.id).is_some_and(|starter| starter.node == self.me.node);
        let is_member = self.view.has(&call.caller);
        let number = self.getters.insert_forwarded(call);
        if is_starter && is_member {
            self.start_once(step, number, spec, timeout);
        } else {
            reached!(StarterHasChanged);
            step.decide(number, Decision::LookAgain);
        }
    }

    /// Makes an ordinary start request, which fails if the child already exists.
    fn start_once(&mut self, step: &mut Step<'_>, number: u64, spec: Arc<ChildSpec>, timeout: Duration) {
        let options = StartOptions { timeout, ..StartOptions::default() };
        self.start(step, Caller::GetOrStart(number), vec![Arc::unwrap_or_clone(spec)], options);
    }

    /// Runs at the end of each step. Applies the starters' decisions that arrived in the step, and answers the getters
    /// (open get-or-starts) whose children have changed.
    pub(crate) fn advance_getters(&mut self, step: &mut Step<'_>) {
        for (number, decision) in core::mem::take(&mut step.decided) {
            self.apply_decision(step, number, decision);
        }
        // Limit the work per step. The get-or-starts beyond this budget are answered when their back-off ends.
        let mut budget = self.config.slice();
        for id in core::mem::take(&mut step.awaited) {
            let waiting: Vec<u64> = self.getters.waiting_for(&id).take(budget).collect();
            budget -= waiting.len();
            for number in waiting {
                if let Some(outcome) = self.outcome(step, number) {
                    self.answer_getter(step, number, outcome);
                }
            }
        }
    }

    fn apply_decision(&mut self, step: &mut Step<'_>, number: u64, decision: Decision) {
        if let Some(call) = self.getters.remove_forwarded(number) {
            return self.calls.reply(step, topology!(self), &call, Ok(decision.encode()));
        }
        let Some(getter) = self.getters.get_mut(number) else { return };
        match decision {
            Decision::Started => (getter.started, getter.deadline) = (true, getter.deadline.min(step.now + VISIBLE)),
            Decision::LookAgain => {}
            Decision::Failed(reason) => {
                let error = GetOrStartError::Failed(getter.spec.id.clone(), reason.into());
                return self.answer_getter(step, number, Err(error));
            }
        }
        self.answer_or_back_off(step, number);
    }

    pub(crate) fn expire_getters(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.config.slice() {
            let Some(number) = self.getters.next_due(step.now) else { break };
            // A get-or-start that has reached its deadline always has an outcome, so it asks for no further start.
            match self.outcome(step, number) {
                Some(outcome) => self.answer_getter(step, number, outcome),
                None => self.attempt(step, number),
            }
        }
    }

    /// Answers all open get-or-starts, because the hub is closing.
    pub(crate) fn abandon_getters(&mut self, step: &mut Step<'_>) {
        self.advance_getters(step);
        while let Some(number) = self.getters.first() {
            self.answer_getter(step, number, Err(GetOrStartError::UnknownHub(self.config.id.clone())));
        }
    }

    /// Ends a get-or-start whose caller no longer waits, so that it cannot start the child again after a stop. A start
    /// that it has already asked for continues.
    pub(crate) fn cancel_getter(&mut self, step: &mut Step<'_>, caller: RequestId) {
        let Some(number) = self.getters.of_caller(caller) else { return };
        let Some(id) = self.getters.get(number).map(|getter| getter.spec.id.clone()) else { return };
        reached!(GetterCancelled);
        self.answer_getter(step, number, Err(GetOrStartError::Timeout(id)));
    }

    fn answer_or_back_off(&mut self, step: &mut Step<'_>, number: u64) {
        match self.outcome(step, number) {
            Some(outcome) => self.answer_getter(step, number, outcome),
            None => self.getters.back_off(number, step.now),
        }
    }

    /// The answer to the open get-or-start with this number; `None` while it has to wait.
    fn outcome(&self, step: &Step<'_>, number: u64) -> Option<Outcome> {
        let getter = self.getters.get(number)?;
        let id = &getter.spec.id;
        if self.quorum.is_locked() {
            return Some(Err(GetOrStartError::Locked(self.config.id.clone())));
        }
        let record = self.registry.record(&Key::new(id));
        let kind = record.and_then(Record::winner).map(|start| &start.spec.kind);
        if let Some(kind) = kind.filter(|kind| **kind != getter.spec.kind) {
            return Some(Err(GetOrStartError::OtherKind(id.clone(), kind.clone())));
        }
        let runs = record.is_some_and(|record| self.runs_as(record, &getter.spec.kind));
        let is_over = step.now >= getter.deadline;
        match (getter.started, runs) {
            (true, _) if runs || is_over => Some(Ok(GetOrStartOutcome::Started)),
            (false, true) => Some(Ok(GetOrStartOutcome::Found)),
            _ => is_over.then(|| Err(GetOrStartError::Timeout(id.clone()))),
        }
    }

    /// Whether a get-or-start of this child would find it at once. [`Effect::RegistryChanged`] reports a change.
    #[must_use]
    pub fn is_running(&self, id: &ChildId) -> bool {
        let record = self.registry.record(&Key::new(id));
        record.is_some_and(|record| record.winner().is_some_and(|start| self.runs_as(record, &start.spec.kind)))
    }

    /// Whether a declared start of this kind has a running copy, and no copy is ending the child. An instance of a
    /// stopped start does not count: it may stay in this node's registry after the stop, and may be of any kind.
    fn runs_as(&self, record: &Record, kind: &Kind) -> bool {
        if sabotaged!(self, FindEarly) {
            return record.is_declared();
        }
        let is_wanted = |dot| record.starts().iter().any(|start| start.dot == dot && start.spec.kind == *kind);
        let running = record.rows().iter().filter(|row| row.state == RowState::Running);
        let mut copies = running.filter(|row| self.registry.is_visible(row.host) && is_wanted(row.dot())).peekable();
        copies.peek().is_some() && !copies.any(|row| self.is_finishing(row))
    }

    fn answer_getter(&mut self, step: &mut Step<'_>, number: u64, outcome: Outcome) {
        if let Some(getter) = self.getters.remove(number) {
            step.fx.push(Effect::Reply { id: getter.caller, reply: Reply::GetOrStart(outcome) });
        }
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
