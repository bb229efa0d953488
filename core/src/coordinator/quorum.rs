//! Routes messages, timers and disk writes to the quorum, and carries its decisions to the view, the disk, the open
//! requests and the instances.

use alloc::vec::Vec;

use crate::coordinator::{Hub, Step};
use crate::driver::{Effect, Reply};
use crate::hook::HookEvent;
use crate::id::{Boot, Member, NodeId, RequestId};
use crate::protocol::{Known, Phase, WireMemory};
use crate::quorum::margin::{Lock, Margin};
use crate::quorum::{LeaseAnswer, LockChange, MergeOutcome, QuorumEpochOrder, RoundOutcome};
use crate::registry::Key;
use crate::small_map::SmallMap;
use crate::time::Time;

impl Hub {
    /// The time at which this node's lease (its right to serve) ends. `None` if it holds no lease.
    #[must_use]
    pub fn leased_until(&self) -> Option<Time> {
        self.quorum.leased_until()
    }

    /// The nodes on which the quorum depends. `None` under `divergence` or a custom partition strategy.
    #[must_use]
    pub fn margin(&self) -> Option<Margin> {
        self.quorum.margin(topology!(self))
    }

    /// Why the hub is locked on this node; `None` if it is not.
    #[must_use]
    pub fn lock_cause(&self) -> Option<Lock> {
        self.quorum.lock_cause(topology!(self))
    }

    /// Locks the hub if it may no longer serve, or unlocks it if it may serve again. Returns whether it did either.
    /// Both change the view: locking raises this node's `term` attribute, which is part of the view, and unlocking may
    /// admit new members.
    pub(super) fn apply_verdict(&mut self, step: &mut Step<'_>) -> bool {
        match self.quorum.update_lock(step.now) {
            Some(LockChange::Locked) => self.lock(step),
            Some(LockChange::Unlocked) => self.unlock(step),
            None => return false,
        }
        true
    }

    /// Ends all instances, keeping the states that they hand over. Also raises this node's `term`, an attribute that is
    /// part of a view's hash, so that all members install and announce a new view. That is needed because this node's
    /// record of their instances may be stale by the time it serves again.
    fn lock(&mut self, step: &mut Step<'_>) {
        reached!(Locked);
        self.migrations.suspend(site!(self));
        self.abandon_starts(step);
        step.hook(HookEvent::QuorumLost { members: self.quorum.connected(), needed: self.quorum.votes_needed() });
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        self.view.clear_history();
        self.work.lock_cursor = Some(0);
        self.stop_locked_instances(step);
        self.attributes.term += 1;
        self.attributes.version += 1;
        self.outbox.set_attributes(self.attributes.clone());
    }

    fn unlock(&mut self, step: &mut Step<'_>) {
        self.work.lock_cursor = None;
        step.hook(HookEvent::QuorumRegained { members: self.quorum.connected() });
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        if self.view.is_complete() {
            self.work.reconcile_all();
        } else {
            // Nothing could start in a view that completed while the hub was locked, so make the next complete view
            // reconcile all children.
            self.view.clear_history();
        }
    }

    /// Cancels the starts that this step has not emitted yet.
    fn abandon_starts(&mut self, step: &mut Step<'_>) {
        for effect in core::mem::take(&mut step.starting) {
            if let Effect::Start { spec, pid, .. } = effect {
                let key = Key::new(&spec.id);
                if self.migrations.keep_inherited_state(site!(self), &key, pid.sequence) {
                    self.keep_state(step, &key, pid.sequence);
                } else {
                    self.end_instance(step, pid.sequence);
                }
            }
        }
    }

    /// Ends a bounded number of the instances of a locked hub.
    pub(super) fn stop_locked_instances(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.work.lock_cursor else { return };
        if sabotaged!(self, NeverLock) {
            self.work.lock_cursor = None;
            return;
        }
        let some = self.supervisor.instances_after(from).take(self.config.slice_len());
        let some: Vec<(u64, Key)> = some.map(|(sequence, local)| (sequence, local.key.clone())).collect();
        self.work.lock_cursor =
            some.last().filter(|_| some.len() == self.config.slice_len()).map(|(sequence, _)| *sequence);
        reached!(LockInSlices, if self.work.lock_cursor.is_some());
        for (sequence, key) in some {
            let next = self.migrations.lock_instance(step, site!(self), &key, sequence);
            self.apply_handover_step(step, sequence, next);
        }
    }

    /// Announces that this node has installed the view, as soon as the quorum allows it.
    pub(super) fn mark_view(&mut self, step: &Step<'_>) {
        invariant!(self.view.claim_cursor().is_none(), "[claims-first] a mark overtakes claims");
        if let Some(mark) = self.quorum.mark(step.now, &self.view) {
            self.outbox.set_mark(mark);
        }
    }

    /// Whether the view, which all members have marked, is now complete. With leases that takes a round which begins
    /// after the marks.
    pub(super) fn confirms_view(&mut self, step: &mut Step<'_>) -> bool {
        if !self.quorum.must_confirm() {
            return !self.quorum.owes_mark();
        }
        let Some(confirm) = self.quorum.confirmation_to_seek(step.now, topology!(self)) else { return false };
        if !self.quorum.is_confirming(confirm) {
            self.begin_round(step);
        }
        self.quorum.confirm(topology!(self), confirm)
    }

    pub(super) fn note_members(&mut self, step: &mut Step<'_>, lost: &[Member]) {
        if self.quorum.note_members(step, topology!(self), self.presence.incarnations(), lost) {
            self.requests.wake_unacked();
        }
    }

    pub(super) fn expire_quorum(&mut self, step: &mut Step<'_>) {
        if self.quorum.expire_losses(step.now) {
            self.review_quorum(step);
        }
        self.quorum.end_restart_wait(step.now);
        if self.quorum.is_mark_due(step.now) {
            self.mark_view(step);
        }
        if let Some(owed) = self.quorum.end_abstention(step.now, &self.view) {
            self.send_owed_answers(step, owed);
        }
        if self.quorum.is_round_due(step.now, self.phase) {
            self.begin_round(step);
        }
    }

    fn begin_round(&mut self, step: &mut Step<'_>) {
        self.quorum.begin_round(step, topology!(self));
        self.tally_round(step);
    }

    fn tally_round(&mut self, step: &mut Step<'_>) {
        match self.quorum.tally(step.now, topology!(self)) {
            // The view completed without a round to confirm it.
            Some(RoundOutcome::FirstLease) => self.reopen_view(step),
            // This node's name was dropped from the quorum while the node was running, so add the name again.
            Some(RoundOutcome::Recovered) if self.phase != Phase::Joining => self.note_members(step, &[]),
            _ => {}
        }
        self.save_promises(step);
        self.review_quorum(step);
    }

    pub(super) fn lease_asked(&mut self, step: &mut Step<'_>, from: &Member, round: u64, ballot: u64, known: Known) {
        if self.quorum.votes_needed().is_none() {
            return;
        }
        self.quorum.repeat_reset(step, topology!(self), from);
        match self.quorum.check_quorum_epoch(step, topology!(self), from, known) {
            QuorumEpochOrder::Shared => {
                self.merge_quorum_state(step, known, None);
                self.quorum.record_ballot(ballot);
            }
            QuorumEpochOrder::Earlier => {}
            QuorumEpochOrder::Later => return self.quorum.refuse(step, from, round),
        }
        self.answer_round(step, from, round);
    }

    fn answer_round(&mut self, step: &mut Step<'_>, to: &Member, round: u64) {
        let Some(ruling) = self.quorum.prepare_answer(step.now, topology!(self), to, round) else { return };
        if ruling.is_surplus {
            self.report_refused(step, &to.node);
        }
        self.save_promises(step);
        self.quorum.send_answer(step, topology!(self), to, ruling);
    }

    pub(super) fn lease_answered(&mut self, step: &mut Step<'_>, from: &Member, answer: LeaseAnswer) {
        if self.quorum.votes_needed().is_none()
            || self.quorum.check_quorum_epoch(step, topology!(self), from, answer.known) != QuorumEpochOrder::Shared
        {
            return;
        }
        self.merge_quorum_state(step, answer.known, None);
        if !self.quorum.record_answer(step, from, answer) {
            return;
        }
        self.tally_round(step);
        self.review_leavers(step);
        if self.quorum.shrink(step, topology!(self)) {
            self.requests.wake_unacked();
            self.refresh_view(step);
            self.begin_round(step);
        }
    }

    pub(super) fn lease_released(&mut self, step: &mut Step<'_>, from: &Member, round: u64) {
        if let Some(peer) = self.peers.of_mut(from) {
            peer.note_lease_released(round);
        }
        if self.quorum.record_release(from, round) {
            reached!(ReleaseEndsFence);
            self.mark_view(step);
        }
        self.save_promises(step);
    }

    /// Releases the lease of a leaving node, once `has_ended` shows that it runs nothing and will start nothing.
    pub(super) fn release_lease(&mut self, step: &mut Step<'_>, has_ended: fn(&Self) -> bool) {
        let leaves = self.phase == Phase::Leaving && self.quorum.votes_needed().is_some();
        if leaves && !self.quorum.has_released() && has_ended(self) {
            invariant!(self.supervisor.runs_none(), "[release] a lease is released while an instance relies on it");
            self.quorum.release(step, topology!(self));
            self.save_promises(step);
        }
    }

    fn merge_quorum_state(&mut self, step: &mut Step<'_>, known: Known, names: Option<&[NodeId]>) {
        match self.quorum.merge(step, topology!(self), known, names) {
            MergeOutcome::Nothing => return,
            MergeOutcome::Growth => {}
            MergeOutcome::NewEpoch => self.requests.wake_unacked(),
        }
        self.review_quorum(step);
        // The merged state may allow nodes that were rejected before.
        self.refresh_view(step);
    }

    /// Merges another member's record of the cluster, including its node names and its lost members.
    pub(super) fn merge_quorum_memory(&mut self, step: &mut Step<'_>, from: &NodeId, theirs: &WireMemory) {
        self.merge_quorum_state(step, theirs.known, Some(&theirs.names));
        self.quorum.merge_members(step.now, topology!(self), from, theirs);
        self.review_quorum(step);
        self.refresh_view(step);
        self.save_promises(step);
        // Send the member the current lease request if it has not answered: it may only now have been accepted, or have
        // become able to answer.
        self.quorum.ask_member(step, topology!(self), from);
    }

    pub(super) fn reset_cluster_size(&mut self, step: &mut Step<'_>, id: RequestId, size: u32) {
        let outcome = self.quorum.check_reset(&self.config.id, size);
        let accepted = outcome.is_ok();
        step.fx.push(Effect::Reply { id, reply: Reply::Reset(outcome) });
        if accepted {
            self.quorum.reset(step, topology!(self), size);
            self.requests.wake_unacked();
            self.review_quorum(step);
            self.refresh_view(step);
        }
    }

    /// Begins to take a forgotten node's name out of the quorum. Returns false if the node is up or has no place in it.
    pub(super) fn retire_forgotten(&mut self, step: &mut Step<'_>, node: &NodeId) -> bool {
        let retires = self.quorum.retire_forgotten(step, topology!(self), self.presence.incarnations(), node);
        if retires {
            self.save_promises(step);
        }
        retires
    }

    /// Plans to take the nodes that have left out of the quorum, and saves their list.
    pub(super) fn review_leavers(&mut self, step: &mut Step<'_>) {
        if self.quorum.review_leavers(topology!(self), self.presence.incarnations()) {
            self.persist(step);
        }
    }

    /// Writes the quorum's promises to the disk, if they have changed.
    fn save_promises(&mut self, step: &mut Step<'_>) {
        if self.quorum.update_promises(&self.me) {
            let number = self.persist(step);
            self.quorum.write_requested(number);
        }
    }

    pub(crate) fn note_overdue_write(&mut self) {
        self.disk.note_overdue();
    }

    pub(super) fn confirm_write(&mut self, step: &mut Step<'_>, number: u64) {
        if self.disk.confirm(step, number)
            && let Some(owed) = self.quorum.write_confirmed(number)
        {
            self.send_owed_answers(step, owed);
        }
    }

    /// Answers again the lease requests that waited for the disk or for a fence, and counts this node's vote in its own
    /// round.
    fn send_owed_answers(&mut self, step: &mut Step<'_>, owed: SmallMap<Member, u64>) {
        for (member, round) in owed {
            if self.quorum.votes_needed().is_some()
                && self.peers.of(&member).is_some_and(|peer| self.settings.has_my_quorum_rule(peer))
            {
                self.answer_round(step, &member, round);
            }
        }
        if self.quorum.renews_lease(self.phase) {
            self.tally_round(step);
        }
    }

    /// Handles evidence that this node's name once had the incarnation `boot`.
    pub(crate) fn note_own_past_boot(&mut self, boot: Boot) {
        if self.phase == Phase::Joining && boot != self.me.boot {
            self.quorum.note_own_past_boot(boot);
        }
    }
}
