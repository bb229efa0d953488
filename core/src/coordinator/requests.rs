//! Carries out the open requests: declares and removes their starts, broadcasts those changes, and routes a
//! get-or-start to its starter.

use alloc::sync::Arc;
use alloc::vec;
use core::time::Duration;

use crate::children::requests::finishing::FinishingInstances;
use crate::children::requests::{Caller, RequestNumber, SliceKind};
use crate::config::limits;
use crate::coordinator::Hub;
use crate::driver::{CallKey, ExitReason};
use crate::id::{ChildId, Member};
use crate::registry::{Dot, Key, Lookup};
use crate::request::StartOptions;
use crate::site::supervision::is_final_exit;
use crate::spec::ChildSpec;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{Assignment, Decision, Phase, RowState, WireGone};

impl Hub {
    /// Processes a bounded number of the open requests' children. Pauses while a member cannot keep up.
    pub(super) fn request_slice(&mut self, step: &mut Step<'_>) {
        let mut left = self.site.config().children_per_slice();
        while left > 0 && self.requests.can_proceed(&self.site) && !self.is_congested() {
            let looked = match self.requests.next_slice() {
                Some((number, _)) if self.has_lost_starter_role(number) => {
                    self.requests.retry_get_or_start(step, number);
                    1
                }
                Some((number, SliceKind::Check)) => {
                    self.requests.check_slice_for_existing(step, &self.site, number, left)
                }
                Some((number, SliceKind::Start)) => self.issue_start_slice(step, number, left),
                Some((number, SliceKind::Stop)) => self.issue_stop_slice(step, number, left),
                None => return,
            };
            left = left.saturating_sub(looked.max(1));
        }
    }

    /// Whether a request is the start of a get-or-start, and this node has ceased to be the starter while the request
    /// was queued. The next starter relies on all starts of this node being ahead of its mark.
    fn has_lost_starter_role(&self, number: RequestNumber) -> bool {
        self.requests.get_or_start_child(number).is_some_and(|id| !self.is_starter(id))
    }

    fn is_starter(&self, id: &ChildId) -> bool {
        self.starter(id).is_some_and(|starter| starter.node == self.site.me.node)
    }

    fn issue_start_slice(&mut self, step: &mut Step<'_>, number: RequestNumber, most: usize) -> usize {
        let me = Member { node: self.site.me.node.clone(), boot: self.site.presence().start_boot() };
        let Some(origin) = self.site.registry.intern_origin(&me) else { return most };

        self.deprioritize_lone_starts(step.now, origin);
        let specs = self.requests.take_specs(number, most, self.site.config().send_window());
        let count = specs.len();
        for spec in specs {
            self.issue_start(step, number, origin, spec);
        }

        self.requests.finish_start_slice(step, number);
        count
    }

    fn issue_start(&mut self, step: &mut Step<'_>, number: RequestNumber, origin: u16, spec: ChildSpec) {
        let key = Key::new(&spec.id);
        if !self.requests.may_declare(&self.site.registry, number, &key) {
            return;
        }

        self.outbox.advance_op();
        let dot = Dot::new(origin, self.site.sync.next_start_counter());
        let mut nodes = self.requests.await_start(number, &spec.id, dot, self.outbox.op());
        if sabotaged!(self.site.config(), OneOfMapping) {
            nodes = nodes.map(|nodes| nodes.into_iter().take(1).collect());
        }

        let spec = Arc::new(spec);
        let assignment =
            nodes.map(|nodes| Assignment { version: 0, by: self.site.me.node.clone(), nodes, is_preference: false });
        self.site.sync.repeat_stops(&self.site.registry, &mut self.outbox, &key);

        if let Some(assignment) = assignment {
            // Queue the pin before the start, so that the start never arrives without it: a batch may end between the
            // two, and this node may crash before it sends the next batch.
            self.outbox.add_pin(&self.site.registry, &key.id, dot, assignment.clone());
            self.site.registry.assign(&key, dot, assignment);
        }

        // Queue the start before applying it, so that other members receive it before this node's row for the child.
        self.outbox.add_start(&self.site.registry, dot, spec.clone());
        self.declare(step, &key, dot, spec);

        // If another member runs the child, its row brings the one acknowledgement that a start without leases needs.
        if !self.outbox.is_awaited()
            && self.requests.has_caller_waiting(number)
            && (self.site.quorum().is_leased() || self.site.owns(&key))
        {
            self.outbox.await_ack();
        }
    }

    pub(super) fn issue_stop_slice(&mut self, step: &mut Step<'_>, number: RequestNumber, most: usize) -> usize {
        let children = self.requests.take_stops(number, most);
        for (id, only) in &children {
            let key = Key::new(id);
            if let Some((dots, awaited)) =
                self.requests.starts_removed_by_stop(&self.site.registry, number, &key, *only)
            {
                self.retract_starts(step, &key, &dots);
                self.requests.await_stopped(&self.site.registry, number, &key, awaited);
            }
        }

        let probes = self.site.phase == Phase::Ready && self.requests.needs_probe(number);
        let op = if probes {
            self.outbox.probe(Phase::Ready)
        } else {
            self.outbox.last_stop_op()
        };
        self.requests.finish_stop_slice(step, number, op);
        children.len()
    }

    pub(super) fn answer_requests(&mut self, step: &mut Step<'_>) {
        while let Some(undo) = self.requests.answer_completed(step, &self.site) {
            self.issue_stop_slice(step, undo, self.site.config().children_per_slice());
        }
    }

    pub(super) fn expire_requests(&mut self, step: &mut Step<'_>) {
        self.metadata
            .expire(step, &self.site, step.now, self.site.config().children_per_slice());
        for _ in 0..self.site.config().children_per_slice() {
            let Some(number) = self.requests.next_expired(step.now) else { break };
            if !self.requests.extend_remainder(step.now, &self.site, number) {
                self.expire_request(step, number);
            }
        }
    }

    pub(super) fn expire_request(&mut self, step: &mut Step<'_>, number: RequestNumber) {
        if let Some(undo) = self.requests.expire(step, &self.site, number, self.open_requests()) {
            self.issue_stop_slice(step, undo, self.site.config().children_per_slice());
        }
    }

    /// The member that declares a child of this name on behalf of all others, so that no two starts of it are
    /// concurrent. It is the child's home, the node that decides where the child runs.
    ///
    /// Returns `None` while the starter of an earlier view may have declared the child without this node knowing. That
    /// is the case until the view is complete, while this node has yet to compare the child with a member whose changes
    /// it may have missed, and while another node has a copy of the child.
    #[must_use]
    pub fn starter(&self, id: &ChildId) -> Option<Member> {
        let key = Key::new(id);
        let has_copy = self.site.registry.peer_rows(&key).next().is_some();
        if has_copy || self.site.is_stale(&key) || self.site.phase == Phase::Joining || !self.site.view.is_complete() {
            return None;
        }
        if sabotaged!(self, EveryStarter) {
            return Some(self.site.me.clone());
        }

        let home = self.site.view.home(key.hash)?;
        let (node, seat) = self.site.view.members().get_key_value(home)?;
        (seat.phase == Phase::Ready).then(|| Member { node: node.clone(), boot: seat.boot })
    }

    /// Whether a get-or-start of this child would find it at once.
    /// [`Effect::RegistryChanged`](crate::driver::Effect::RegistryChanged) reports a change.
    #[must_use]
    pub fn is_running(&self, id: &ChildId) -> bool {
        self.site.is_running(id)
    }

    /// The results of [`Registry::lookup`](crate::registry::Registry::lookup) and [`Hub::is_running`], from one search.
    #[must_use]
    pub(crate) fn lookup_running(&self, id: &ChildId) -> Option<(Lookup, bool)> {
        let record = self.site.registry.record(&Key::new(id))?;
        let lookup = self.site.registry.lookup_of(record)?;
        let is_running = !lookup.placements.is_empty() && self.site.runs(record);
        Some((lookup, is_running))
    }

    /// Asks the child's starter for the start that a get-or-start needs, if it needs one.
    pub(super) fn ask_starter(&mut self, step: &mut Step<'_>, number: u64) {
        let Some((spec, timeout)) = self.get_or_starts.attempt(step, &self.site, &mut self.outbox, number) else {
            return;
        };
        match self.starter(&spec.id) {
            Some(starter) if starter.node == self.site.me.node => self.start_if_absent(step, number, spec, timeout),
            Some(starter) if self.site.can_call(&starter) && self.open_requests() < limits::OPEN_REQUESTS => {
                self.calls.forward_start(step, number, &starter, spec, timeout);
            }
            _ => step.push_start_decision(number, Decision::LookAgain),
        }
    }

    /// Handles a start that another member has forwarded to this node as the child's starter.
    pub(super) fn receive_forwarded_start(
        &mut self,
        step: &mut Step<'_>,
        call: CallKey,
        spec: Arc<ChildSpec>,
        timeout: Duration,
    ) {
        // A repeated frame must not start a child again that was stopped since.
        if !self.calls.accept_forwarded_start(&call) {
            return;
        }

        let is_starter = self.is_starter(&spec.id);
        let is_member = self.site.view.has_member(&call.caller);
        let number = self.get_or_starts.insert_forwarded(call);
        if is_starter && is_member {
            self.start_if_absent(step, number, spec, timeout);
        } else {
            reached!(StarterHasChanged);
            step.push_start_decision(number, Decision::LookAgain);
        }
    }

    /// Makes an ordinary start request, which fails if the child already exists.
    fn start_if_absent(&mut self, step: &mut Step<'_>, number: u64, spec: Arc<ChildSpec>, timeout: Duration) {
        let specs = vec![Arc::unwrap_or_clone(spec)];
        let options = StartOptions { timeout, ..StartOptions::default() };
        self.requests
            .start(step, &self.site, Caller::GetOrStart(number), specs, options, self.open_requests());
    }

    /// Runs at the end of each step. Delivers the decisions on starts that the step has made or received, and answers
    /// the get-or-starts whose children have changed.
    pub(super) fn advance_get_or_starts(&mut self, step: &mut Step<'_>) {
        if step.start_decisions.is_empty() && step.awaited_changes.is_empty() {
            return;
        }

        for (number, decision) in core::mem::take(&mut step.start_decisions) {
            match self.get_or_starts.remove_forwarded(number) {
                Some(call) => self.calls.reply(step, &self.site, &call, Ok(decision.encode())),
                None => self.get_or_starts.apply_decision(step, &self.site, number, decision),
            }
        }
        self.get_or_starts.answer_for_changed_children(step, &self.site);
    }

    pub(super) fn expire_get_or_starts(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.site.config().children_per_slice() {
            let Some(number) = self.get_or_starts.next_due(step.now) else { break };
            if !self.get_or_starts.answer_due(step, &self.site, &self.placement, number) {
                self.ask_starter(step, number);
            }
        }
    }

    pub(super) fn child_is_ending(&mut self, step: &mut Step<'_>, sequence: u64, reason: &ExitReason) {
        let Some(key) = self.site.supervisor.key_of(sequence) else { return };
        let Some(row) = self.site.registry.own_row(&key) else { return };
        let finishes = row.state == RowState::Running && is_final_exit(&self.site, &key, row.dot(), reason);
        if !finishes {
            return;
        }

        let pid = self.site.registry.pid(row);
        if self.site.finishing.begin(step.now, sequence, pid) {
            self.emit_registry_changed(step, &key.id);
            FinishingInstances::announce_to_callers(step, &self.site, &self.calls, WireGone { id: key.id, sequence });
        }
    }

    pub(super) fn receive_finishing_instances(&mut self, step: &mut Step<'_>, from: &Member, instances: &[WireGone]) {
        for instance in instances {
            if self.site.finishing.record_announcement(&self.site.registry, from, instance) {
                self.emit_registry_changed(step, &instance.id);
            }
        }
    }

    /// If this node has met no other node, ensures that its next child starts lose to conflicting starts from a
    /// cluster. In every release the start with the lowest counter wins, so this node skips to a high counter.
    fn deprioritize_lone_starts(&mut self, now: Time, origin: u16) {
        let Some(counter) = self.site.presence().lone_counter(now) else { return };
        // Record the skipped counters as seen, so that the causal context has no gaps on any node.
        let skipped = self.site.sync.skip_counters_to(counter);
        self.site.registry.record_seen_upto(origin, skipped);
    }
}
