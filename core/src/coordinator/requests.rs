//! Carries out the open requests: declares and removes their starts, broadcasts those changes, and routes a
//! get-or-start to its starter.

use alloc::sync::Arc;
use alloc::vec;
use core::time::Duration;

use crate::config::limits;
use crate::coordinator::{Hub, Step};
use crate::driver::{CallKey, ExitReason};
use crate::id::{ChildId, Member, NodeId};
use crate::protocol::{Assignment, Decision, Phase, RowState, WireGone};
use crate::registry::{Dot, Key, Lookup, Row};
use crate::request::{ChildFailure, StartOptions};
use crate::requests::finishing::Finishing;
use crate::requests::{Caller, RequestNumber, SliceKind};
use crate::spec::ChildSpec;
use crate::supervision::is_final_exit;
use crate::time::Time;

impl Hub {
    /// Processes a bounded number of the open requests' children. Pauses while a member cannot keep up.
    pub(super) fn request_slice(&mut self, step: &mut Step<'_>) {
        let mut left = self.config.slice_len();
        while left > 0 && self.requests.can_proceed(cluster!(self)) && !self.is_congested() {
            let looked = match self.requests.next_slice() {
                Some((number, _)) if self.has_lost_starter_role(number) => {
                    self.requests.retry_get_or_start(step, number);
                    1
                }
                Some((number, SliceKind::Check)) => self.requests.check_slice(step, cluster!(self), number, left),
                Some((number, SliceKind::Start)) => self.issue_start_slice(step, number, left),
                Some((number, SliceKind::Stop)) => self.stop_slice(step, number, left),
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
        self.starter(id).is_some_and(|starter| starter.node == self.me.node)
    }

    fn issue_start_slice(&mut self, step: &mut Step<'_>, number: RequestNumber, most: usize) -> usize {
        let me = Member { node: self.me.node.clone(), boot: self.presence.start_boot() };
        let Some(origin) = self.registry.intern_origin(&me) else { return most };
        self.rank_lone_starts(step.now, origin);
        let specs = self.requests.take_specs(number, most, self.config.send_window());
        let count = specs.len();
        specs.into_iter().for_each(|spec| self.issue_start(step, number, origin, spec));
        self.requests.finish_start_slice(step, number);
        count
    }

    fn issue_start(&mut self, step: &mut Step<'_>, number: RequestNumber, origin: u16, spec: ChildSpec) {
        let key = Key::new(&spec.id);
        if !self.requests.may_declare(&self.registry, number, &key) {
            return;
        }
        self.outbox.advance_op();
        let dot = Dot::new(origin, self.sync.next_start_counter());
        let mut nodes = self.requests.await_start(number, &spec.id, dot, self.outbox.op());
        if sabotaged!(self.config, OneOfMapping) {
            nodes = nodes.map(|nodes| nodes.into_iter().take(1).collect());
        }
        let spec = Arc::new(spec);
        let by = self.me.node.clone();
        let assignment = nodes.map(|nodes| Assignment { version: 0, by, nodes, is_preference: false });
        self.sync.repeat_stops(&self.registry, &mut self.outbox, &key);
        if let Some(assignment) = assignment {
            // Queue the pin before the start, so that the start never arrives without it: a batch may end between the
            // two, and this node may crash before it sends the next batch.
            self.outbox.add_pin(&self.registry, &key.id, dot, assignment.clone());
            self.registry.assign(&key, dot, assignment);
        }
        // Queue the start before applying it, so that other members receive it before this node's row for the child.
        self.outbox.add_start(&self.registry, dot, spec.clone());
        self.declare(step, &key, dot, spec);
        // If another member runs the child, its row brings the one acknowledgement that a start without leases needs.
        if !self.outbox.is_awaited()
            && self.requests.has_caller_waiting(number)
            && (self.quorum.is_leased() || site!(self).owns(&key))
        {
            self.outbox.await_ack();
        }
    }

    pub(super) fn stop_slice(&mut self, step: &mut Step<'_>, number: RequestNumber, most: usize) -> usize {
        let children = self.requests.take_stops(number, most);
        for (id, only) in &children {
            let key = Key::new(id);
            if let Some((dots, awaited)) = self.requests.starts_to_stop(&self.registry, number, &key, *only) {
                self.retract_starts(step, &key, &dots);
                self.requests.await_stopped(&self.registry, number, &key, awaited);
            }
        }
        self.requests.finish_stop_slice(step, number, self.outbox.stop_op());
        children.len()
    }

    /// Removes starts of a child and broadcasts the removal, on a user's request or because the child has finished.
    pub(super) fn retract_starts(&mut self, step: &mut Step<'_>, key: &Key, dots: &[Dot]) {
        self.outbox.advance_op();
        self.outbox.add_stop(&self.registry, &key.id, dots);
        for dot in dots {
            self.requests.start_stopped(cluster!(self), *dot);
        }
        self.undeclare(step, key, dots);
    }

    pub(super) fn copy_is_up(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        if self.requests.copy_is_up(cluster!(self), key, row) {
            self.retract_starts(step, key, &[row.dot()]);
        }
    }

    /// Handles the failure of owner `node` to start a copy. Returns whether this node has removed the start for it.
    pub(super) fn copy_failed(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        dot: Dot,
        node: NodeId,
        why: ChildFailure,
    ) -> bool {
        let has_failed = self.requests.copy_failed(cluster!(self), key, dot, node, why);
        if has_failed {
            self.retract_starts(step, key, &[dot]);
        }
        has_failed
    }

    pub(super) fn recheck_start(&mut self, step: &mut Step<'_>, key: &Key) {
        if let Some(dot) = self.requests.recheck_start(cluster!(self), key) {
            self.retract_starts(step, key, &[dot]);
        }
    }

    pub(super) fn answer_requests(&mut self, step: &mut Step<'_>) {
        while let Some(undo) = self.requests.answer_completed(step, cluster!(self)) {
            self.stop_slice(step, undo, self.config.slice_len());
        }
    }

    pub(super) fn expire_requests(&mut self, step: &mut Step<'_>) {
        self.metadata.expire(step, site!(self), step.now, self.config.slice_len());
        for _ in 0..self.config.slice_len() {
            let Some(number) = self.requests.next_expired(step.now) else { break };
            if !self.requests.extend_remainder(step.now, cluster!(self), number) {
                self.expire_request(step, number);
            }
        }
    }

    pub(super) fn expire_request(&mut self, step: &mut Step<'_>, number: RequestNumber) {
        if let Some(undo) = self.requests.expire(step, cluster!(self), number) {
            self.stop_slice(step, undo, self.config.slice_len());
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
        let has_copy = self.registry.peer_rows(&key).next().is_some();
        if has_copy || site!(self).is_stale(&key) || self.phase == Phase::Joining || !self.view.is_complete() {
            return None;
        }
        if sabotaged!(self, EveryStarter) {
            return Some(self.me.clone());
        }
        let (node, seat) = self.view.members().get_key_value(self.view.home(key.hash)?)?;
        (seat.phase == Phase::Ready).then(|| Member { node: node.clone(), boot: seat.boot })
    }

    /// Whether a get-or-start of this child would find it at once.
    /// [`Effect::RegistryChanged`](crate::driver::Effect::RegistryChanged) reports a change.
    #[must_use]
    pub fn is_running(&self, id: &ChildId) -> bool {
        cluster!(self).is_running(id)
    }

    /// The results of [`Registry::lookup`](crate::registry::Registry::lookup) and [`Hub::is_running`], from one search.
    #[doc(hidden)]
    #[must_use]
    pub fn lookup_running(&self, id: &ChildId) -> Option<(Lookup, bool)> {
        let record = self.registry.record(&Key::new(id))?;
        let lookup = self.registry.lookup_of(record)?;
        let is_running = !lookup.placements.is_empty() && cluster!(self).runs(record);
        Some((lookup, is_running))
    }

    /// Asks the child's starter for the start that a get-or-start needs, if it needs one.
    pub(super) fn ask_starter(&mut self, step: &mut Step<'_>, number: u64) {
        let Some((spec, timeout)) = self.get_or_starts.attempt(step, cluster!(self), number) else { return };
        match self.starter(&spec.id) {
            Some(starter) if starter.node == self.me.node => self.start_if_absent(step, number, spec, timeout),
            Some(starter) if topology!(self).can_call(&starter) && self.open_requests() < limits::OPEN_REQUESTS => {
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
        if !self.calls.accept_start(&call) {
            return;
        }
        let is_starter = self.is_starter(&spec.id);
        let is_member = self.view.has(&call.caller);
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
        let (specs, options) = (vec![Arc::unwrap_or_clone(spec)], StartOptions { timeout, ..StartOptions::default() });
        self.requests.start(step, cluster!(self), Caller::GetOrStart(number), specs, options);
    }

    /// Runs at the end of each step. Delivers the decisions on starts that the step has made or received, and answers
    /// the get-or-starts whose children have changed.
    pub(super) fn advance_get_or_starts(&mut self, step: &mut Step<'_>) {
        for (number, decision) in core::mem::take(&mut step.start_decisions) {
            match self.get_or_starts.remove_forwarded(number) {
                Some(call) => self.calls.reply(step, topology!(self), &call, Ok(decision.encode())),
                None => self.get_or_starts.apply_decision(step, cluster!(self), number, decision),
            }
        }
        self.get_or_starts.answer_changed(step, cluster!(self));
    }

    pub(super) fn expire_get_or_starts(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.config.slice_len() {
            let Some(number) = self.get_or_starts.next_due(step.now) else { break };
            if !self.get_or_starts.try_answer(step, cluster!(self), number) {
                self.ask_starter(step, number);
            }
        }
    }

    pub(super) fn child_is_ending(&mut self, step: &mut Step<'_>, sequence: u64, reason: &ExitReason) {
        let Some(key) = self.supervisor.key_of(sequence) else { return };
        let mine = self.registry.own_row(&key);
        let finishes =
            |row: &&Row| row.state == RowState::Running && is_final_exit(site!(self), &key, row.dot(), reason);
        let Some(pid) = mine.filter(finishes).map(|row| self.registry.pid(row)) else { return };
        if self.finishing.begin(step.now, sequence, pid) {
            self.emit_registry_changed(step, &key.id);
            Finishing::warn_callers(step, topology!(self), &self.calls, WireGone { id: key.id, sequence });
        }
    }

    pub(super) fn finishing_arrived(&mut self, step: &mut Step<'_>, from: &Member, instances: &[WireGone]) {
        for instance in instances {
            if self.finishing.record_announcement(&self.registry, from, instance) {
                self.emit_registry_changed(step, &instance.id);
            }
        }
    }

    /// If this node has met no other node, ensures that its next child starts lose to conflicting starts from a
    /// cluster. In every release the start with the lowest counter wins, so this node skips to a high counter.
    fn rank_lone_starts(&mut self, now: Time, origin: u16) {
        let Some(counter) = self.presence.lone_counter(now) else { return };
        // Record the skipped counters as seen, so that the causal context has no gaps on any node.
        self.registry.record_seen_upto(origin, self.sync.skip_counters_to(counter));
    }
}
