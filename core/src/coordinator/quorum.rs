//! Routes messages, timers and disk writes to the quorum, and carries its decisions to the view, the disk, the open
//! requests and the instances.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::disk::Sections;
use crate::driver::{Effect, Reply};
use crate::hook::HookEvent;
use crate::id::{Boot, Member, NodeId, RequestId};
use crate::protocol::{Known, Phase, WireMemory};
use crate::quorum::{LeaseAnswer, LockChange, MergeOutcome, QuorumEpochOrder, RoundOutcome};
use crate::registry::Key;
use crate::small_map::SmallMap;
use crate::step::Step;

impl Hub {
    /// Locks the hub if it may no longer serve, or unlocks it if it may serve again. Returns whether it did either.
    /// Both change the view: locking raises this node's `term` attribute, which is part of the view, and unlocking may
    /// admit new members.
    pub(super) fn apply_verdict(&mut self, step: &mut Step<'_>) -> bool {
        match self.site.membership.quorum.update_lock(step.now) {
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
        self.migrations.suspend(&self.site);
        self.abandon_starts(step);
        step.hook(HookEvent::QuorumLost {
            members: self.site.membership.quorum.connected(),
            needed: self.site.membership.quorum.votes_needed(),
        });
        step.fx.push(Effect::ViewChanged { hub: Some(self.site.membership.config.id.clone()) });
        self.site.membership.topology.view.clear_history();
        self.work.lock_cursor = Some(0);
        self.stop_locked_instances(step);
        self.site.membership.topology.attributes.term += 1;
        self.site.membership.topology.attributes.version += 1;
        self.outbox.set_attributes(self.site.membership.topology.attributes.clone());
    }

    fn unlock(&mut self, step: &mut Step<'_>) {
        self.work.lock_cursor = None;
        step.hook(HookEvent::QuorumRegained { members: self.site.membership.quorum.connected() });
        step.fx.push(Effect::ViewChanged { hub: Some(self.site.membership.config.id.clone()) });
        if self.site.membership.topology.view.is_complete() {
            self.work.reconcile_all();
        } else {
            // Nothing could start in a view that completed while the hub was locked, so make the next complete view
            // reconcile all children.
            self.site.membership.topology.view.clear_history();
        }
    }

    /// Cancels the starts that this step has not emitted yet.
    fn abandon_starts(&mut self, step: &mut Step<'_>) {
        for effect in core::mem::take(&mut step.starting) {
            if let Effect::Start { spec, pid, .. } = effect {
                let key = Key::new(&spec.id);
                if self.migrations.keep_inherited_state(&self.site, &key, pid.sequence) {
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
        let some = self.site.supervisor.instances_after(from).take(self.site.membership.config.slice_len());
        let some: Vec<(u64, Key)> = some.map(|(sequence, local)| (sequence, local.key.clone())).collect();
        self.work.lock_cursor = some
            .last()
            .filter(|_| some.len() == self.site.membership.config.slice_len())
            .map(|(sequence, _)| *sequence);
        reached!(LockInSlices, if self.work.lock_cursor.is_some());
        for (sequence, key) in some {
            let next = self.migrations.lock_instance(step, &self.site, &key, sequence);
            self.apply_handover_step(step, sequence, next);
        }
    }

    /// Announces that this node has installed the view, as soon as the quorum allows it.
    pub(super) fn mark_view(&mut self, step: &Step<'_>) {
        invariant!(
            self.site.membership.topology.view.claim_cursor().is_none(),
            "[claims-first] a mark overtakes claims"
        );
        if let Some(mark) = self.site.membership.quorum.mark(step.now, &self.site.membership.topology.view) {
            self.outbox.set_mark(mark);
        }
    }

    /// Whether the view, which all members have marked, is now complete. With leases that takes a round which begins
    /// after the marks.
    pub(super) fn confirms_view(&mut self, step: &mut Step<'_>) -> bool {
        if !self.site.membership.quorum.must_confirm() {
            return !self.site.membership.quorum.owes_mark();
        }
        let Some(confirm) = self.site.membership.quorum.confirmation_to_seek(step.now, &self.site.membership.topology)
        else {
            return false;
        };
        if !self.site.membership.quorum.is_confirming(confirm) {
            self.begin_round(step);
        }
        self.site.membership.quorum.confirm(&self.site.membership.topology, confirm)
    }

    pub(super) fn note_members(&mut self, step: &mut Step<'_>, lost: &[Member]) {
        if self.site.membership.quorum.note_members(
            step,
            &self.site.membership.topology,
            self.site.membership.presence.incarnations(),
            lost,
        ) {
            self.requests.wake_unacked();
        }
    }

    pub(super) fn expire_quorum(&mut self, step: &mut Step<'_>) {
        if self.site.membership.quorum.expire_losses(step.now) {
            self.review_quorum(step);
        }
        self.site.membership.quorum.end_restart_wait(step.now);
        if self.site.membership.quorum.is_mark_due(step.now) {
            self.mark_view(step);
        }
        if let Some(owed) = self.site.membership.quorum.end_abstention(step.now, &self.site.membership.topology.view) {
            self.send_owed_answers(step, owed);
        }
        if self.site.membership.quorum.is_round_due(step.now, self.site.membership.topology.phase) {
            self.begin_round(step);
        }
    }

    fn begin_round(&mut self, step: &mut Step<'_>) {
        self.site.membership.quorum.begin_round(step, &self.site.membership.topology);
        self.tally_round(step);
    }

    fn tally_round(&mut self, step: &mut Step<'_>) {
        match self.site.membership.quorum.tally(step.now, &self.site.membership.topology) {
            // The view completed without a round to confirm it.
            Some(RoundOutcome::FirstLease) => self.reopen_view(step),
            // This node's name was dropped from the quorum while the node was running, so add the name again.
            Some(RoundOutcome::Recovered) if self.site.membership.topology.phase != Phase::Joining => {
                self.note_members(step, &[])
            }
            _ => {}
        }
        self.save_promises(step);
        self.review_quorum(step);
    }

    pub(super) fn lease_asked(&mut self, step: &mut Step<'_>, from: &Member, round: u64, ballot: u64, known: Known) {
        if self.site.membership.quorum.votes_needed().is_none() {
            return;
        }
        self.site.membership.quorum.repeat_reset(step, &self.site.membership.topology, from);
        match self.site.membership.quorum.check_quorum_epoch(step, &self.site.membership.topology, from, known) {
            QuorumEpochOrder::Shared => {
                self.merge_quorum_state(step, known, None);
                self.site.membership.quorum.record_ballot(ballot);
            }
            QuorumEpochOrder::Earlier => {}
            QuorumEpochOrder::Later => return self.site.membership.quorum.refuse(step, from, round),
        }
        self.answer_round(step, from, round);
    }

    fn answer_round(&mut self, step: &mut Step<'_>, to: &Member, round: u64) {
        let Some(ruling) =
            self.site.membership.quorum.prepare_answer(step.now, &self.site.membership.topology, to, round)
        else {
            return;
        };
        if ruling.is_surplus {
            self.report_refused(step, &to.node);
        }
        self.save_promises(step);
        self.site.membership.quorum.send_answer(step, &self.site.membership.topology, to, ruling);
    }

    pub(super) fn lease_answered(&mut self, step: &mut Step<'_>, from: &Member, answer: LeaseAnswer) {
        if self.site.membership.quorum.votes_needed().is_none()
            || self.site.membership.quorum.check_quorum_epoch(step, &self.site.membership.topology, from, answer.known)
                != QuorumEpochOrder::Shared
        {
            return;
        }
        self.merge_quorum_state(step, answer.known, None);
        if !self.site.membership.quorum.record_answer(step, from, answer) {
            return;
        }
        self.tally_round(step);
        self.review_leavers(step);
        if self.site.membership.quorum.shrink(step, &self.site.membership.topology) {
            self.requests.wake_unacked();
            self.refresh_view(step);
            self.begin_round(step);
        }
    }

    pub(super) fn lease_released(&mut self, step: &mut Step<'_>, from: &Member, round: u64) {
        if let Some(peer) = self.site.membership.topology.peers.of_mut(from) {
            peer.note_lease_released(round);
        }
        if self.site.membership.quorum.record_release(from, round) {
            reached!(ReleaseEndsFence);
            self.mark_view(step);
        }
        self.save_promises(step);
    }

    /// Releases the lease of a leaving node, once `has_ended` shows that it runs nothing and will start nothing.
    pub(super) fn release_lease(&mut self, step: &mut Step<'_>, has_ended: fn(&Self) -> bool) {
        let leaves = self.site.membership.topology.phase == Phase::Leaving
            && self.site.membership.quorum.votes_needed().is_some();
        if leaves && !self.site.membership.quorum.has_released() && has_ended(self) {
            invariant!(
                self.site.supervisor.runs_none(),
                "[release] a lease is released while an instance relies on it"
            );
            self.site.membership.quorum.release(step, &self.site.membership.topology);
            self.save_promises(step);
        }
    }

    fn merge_quorum_state(&mut self, step: &mut Step<'_>, known: Known, names: Option<&[NodeId]>) {
        match self.site.membership.quorum.merge(step, &self.site.membership.topology, known, names) {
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
        self.site.membership.quorum.merge_members(step.now, &self.site.membership.topology, from, theirs);
        self.review_quorum(step);
        self.refresh_view(step);
        self.save_promises(step);
        // Send the member the current lease request if it has not answered: it may only now have been accepted, or have
        // become able to answer.
        self.site.membership.quorum.ask_member(step, &self.site.membership.topology, from);
    }

    pub(super) fn reset_cluster_size(&mut self, step: &mut Step<'_>, id: RequestId, size: u32) {
        let outcome = self.site.membership.quorum.check_reset(&self.site.membership.config.id, size);
        let accepted = outcome.is_ok();
        step.fx.push(Effect::Reply { id, reply: Reply::Reset(outcome) });
        if accepted {
            self.site.membership.quorum.reset(step, &self.site.membership.topology, size);
            self.requests.wake_unacked();
            self.review_quorum(step);
            self.refresh_view(step);
        }
    }

    /// Begins to take a forgotten node's name out of the quorum. Returns false if the node is up or has no place in it.
    pub(super) fn retire_forgotten(&mut self, step: &mut Step<'_>, node: &NodeId) -> bool {
        let retires = self.site.membership.quorum.retire_forgotten(
            step,
            &self.site.membership.topology,
            self.site.membership.presence.incarnations(),
            node,
        );
        if retires {
            self.save_promises(step);
        }
        retires
    }

    /// Plans to take the nodes that have left out of the quorum, and saves their list.
    pub(super) fn review_leavers(&mut self, step: &mut Step<'_>) {
        if self
            .site
            .membership
            .quorum
            .review_leavers(&self.site.membership.topology, self.site.membership.presence.incarnations())
        {
            self.persist(step);
        }
    }

    /// Writes the quorum's promises to the disk, if they have changed.
    fn save_promises(&mut self, step: &mut Step<'_>) {
        if self.site.membership.quorum.update_promises(&self.site.membership.topology.me) {
            let number = self.persist(step);
            self.site.membership.quorum.write_requested(number);
        }
    }

    pub(crate) fn note_overdue_write(&mut self) {
        self.site.membership.disk.note_overdue();
    }

    pub(super) fn confirm_write(&mut self, step: &mut Step<'_>, number: u64) {
        if self.site.membership.disk.confirm(step, number)
            && let Some(owed) = self.site.membership.quorum.write_confirmed(number)
        {
            self.send_owed_answers(step, owed);
        }
    }

    /// Answers again the lease requests that waited for the disk or for a fence, and counts this node's vote in its own
    /// round.
    fn send_owed_answers(&mut self, step: &mut Step<'_>, owed: SmallMap<Member, u64>) {
        for (member, round) in owed {
            if self.site.membership.quorum.votes_needed().is_some()
                && self
                    .site
                    .membership
                    .topology
                    .peers
                    .of(&member)
                    .is_some_and(|peer| self.site.membership.settings.has_my_quorum_rule(peer))
            {
                self.answer_round(step, &member, round);
            }
        }
        if self.site.membership.quorum.renews_lease(self.site.membership.topology.phase) {
            self.tally_round(step);
        }
    }

    /// Handles evidence that this node's name once had the incarnation `boot`.
    pub(crate) fn note_own_past_boot(&mut self, boot: Boot) {
        if self.site.membership.topology.phase == Phase::Joining && boot != self.site.membership.topology.me.boot {
            self.site.membership.quorum.note_own_past_boot(boot);
        }
    }

    /// Writes the state that this node keeps on its disk, if it has changed. Returns the number of the write that has
    /// it.
    pub(super) fn persist(&mut self, step: &mut Step<'_>) -> u64 {
        let sections = Sections {
            pause: self.site.membership.pause().clone(),
            settings: self.site.membership.settings.saved(),
            quorum: self.site.membership.quorum.promises(),
            leavers: self.site.membership.quorum.leavers(),
            ..self.site.membership.disk.sections_of(&self.site.membership.topology.attributes)
        };
        self.site.membership.disk.write(step, &self.site.membership.topology.me, sections)
    }
}
