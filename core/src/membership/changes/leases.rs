//! Routes messages, timers and disk writes to the quorum, and carries its decisions to the view and the disk.

use crate::driver::{Effect, Reply};
use crate::id::{Member, NodeId, RequestId};
use crate::membership::{Fact, Membership, Update};
use crate::quorum::{LeaseAnswer, MergeOutcome, QuorumEpochOrder, RoundOutcome};
use crate::step::Step;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Known, Phase, WireMemory};

impl Membership {
    pub(crate) fn expire_quorum(&mut self, update: &mut Update<'_, '_>) {
        if self.quorum.expire_losses(update.step.now) {
            self.review_quorum(update);
        }
        self.quorum.end_restart_wait(update.step.now);

        if self.quorum.is_mark_due(update.step.now) {
            self.mark_view(update.step.now, update.outbox);
        }
        if let Some(owed) = self.quorum.end_abstention(update.step.now, &self.topology.view) {
            self.send_owed_answers(update, owed);
        }

        if self.quorum.is_round_due(update.step.now, self.topology.phase) {
            self.begin_round(update);
        }
    }

    /// Whether the view, which all members have marked, is now complete. With leases that takes a round which begins
    /// after the marks.
    pub(crate) fn confirms_view(&mut self, update: &mut Update<'_, '_>) -> bool {
        if !self.quorum.must_confirm() {
            return !self.quorum.owes_mark();
        }
        let Some(confirm) = self.quorum.confirmation_to_seek(update.step.now, &self.topology) else { return false };
        if !self.quorum.is_confirming(confirm) {
            self.begin_round(update);
        }

        self.quorum.try_confirm_view(&self.topology, confirm)
    }

    fn begin_round(&mut self, update: &mut Update<'_, '_>) {
        self.quorum.begin_round(update.step, &self.topology);
        self.tally_round(update);
    }

    fn tally_round(&mut self, update: &mut Update<'_, '_>) {
        match self.quorum.tally(update.step.now, &self.topology) {
            // The view completed without a round to confirm it.
            Some(RoundOutcome::FirstLease) => self.reopen_view(update.step),
            // This node's name was dropped from the quorum while the node was running, so add the name again.
            Some(RoundOutcome::Recovered) if self.topology.phase != Phase::Joining => self.note_members(update, &[]),
            _ => {}
        }

        self.save_promises(update.step);
        self.review_quorum(update);
    }

    pub(crate) fn receive_lease_request(
        &mut self,
        update: &mut Update<'_, '_>,
        from: &Member,
        round: u64,
        ballot: u64,
        known: Known,
    ) {
        if self.quorum.votes_needed().is_none() {
            return;
        }

        self.quorum.resend_size_reset(update.step, &self.topology, from);
        match self.quorum.check_quorum_epoch(update.step, from, known) {
            QuorumEpochOrder::Shared => {
                self.merge_quorum_state(update, known, None);
                self.quorum.record_ballot(ballot);
            }
            QuorumEpochOrder::Earlier => {}
            QuorumEpochOrder::Later => return self.quorum.refuse_later_epoch(update.step, from, round),
        }
        self.answer_round(update.step, from, round);
    }

    fn answer_round(&mut self, step: &mut Step<'_>, to: &Member, round: u64) {
        let Some(ruling) = self.quorum.prepare_answer(step.now, &self.topology, to, round) else { return };
        if ruling.is_surplus {
            self.report_refused(step, &to.node);
        }
        self.save_promises(step);
        self.quorum.send_answer(step, to, ruling);
    }

    pub(super) fn receive_lease_answer(&mut self, update: &mut Update<'_, '_>, from: &Member, answer: LeaseAnswer) {
        if self.quorum.votes_needed().is_none()
            || self.quorum.check_quorum_epoch(update.step, from, answer.known) != QuorumEpochOrder::Shared
        {
            return;
        }

        self.merge_quorum_state(update, answer.known, None);
        if !self.quorum.record_answer(update.step, from, answer) {
            return;
        }

        self.tally_round(update);
        self.review_leavers(update.step);
        if self.quorum.shrink(update.step, &self.topology) {
            update.push_fact(Fact::QuorumChanged);
            self.refresh_view(update);
            self.begin_round(update);
        }
    }

    pub(crate) fn receive_lease_release(&mut self, update: &mut Update<'_, '_>, from: &Member, round: u64) {
        if let Some(peer) = self.topology.peers.of_mut(from) {
            peer.note_lease_released(round);
        }

        if self.quorum.record_release(from, round) {
            reached!(ReleaseEndsFence);
            self.mark_view(update.step.now, update.outbox);
        }
        self.save_promises(update.step);
    }

    /// Releases this node's lease for good, so that the members need not wait for its end.
    pub(crate) fn release_lease(&mut self, step: &mut Step<'_>) {
        self.quorum.release(step, &self.topology);
        self.save_promises(step);
    }

    /// Sends a member the quorum's messages again. They travel outside the stream, so a lost link may have taken them.
    pub(crate) fn resend_quorum_messages(&mut self, step: &mut Step<'_>, to: &Member) {
        if self.quorum.votes_needed().is_some() {
            self.quorum.send_memory(step, to);
            self.quorum.send_lease_request(step, &self.topology, &to.node);
        }
    }

    fn merge_quorum_state(&mut self, update: &mut Update<'_, '_>, known: Known, names: Option<&[NodeId]>) {
        match self.quorum.merge(update.step, &self.topology, known, names) {
            MergeOutcome::Nothing => return,
            MergeOutcome::Growth => {}
            MergeOutcome::NewEpoch => update.push_fact(Fact::QuorumChanged),
        }

        self.review_quorum(update);
        // The merged state may allow nodes that were rejected before.
        self.refresh_view(update);
    }

    /// Merges another member's record of the cluster, including its node names and its lost members.
    pub(super) fn merge_quorum_memory(&mut self, update: &mut Update<'_, '_>, from: &NodeId, theirs: &WireMemory) {
        self.merge_quorum_state(update, theirs.known, Some(&theirs.names));
        self.quorum.merge_members(update.step.now, &self.topology, from, theirs);
        self.review_quorum(update);
        self.refresh_view(update);
        self.save_promises(update.step);

        // Send the member the current lease request if it has not answered: it may only now have been accepted, or have
        // become able to answer.
        self.quorum.send_lease_request(update.step, &self.topology, from);
    }

    pub(crate) fn reset_cluster_size(&mut self, update: &mut Update<'_, '_>, id: RequestId, size: u32) {
        let outcome = self.quorum.check_size_reset(&self.config.id, size);
        let accepted = outcome.is_ok();
        update.step.fx.push(Effect::Reply { id, reply: Reply::Reset(outcome) });

        if accepted {
            self.quorum.apply_size_reset(update.step, &self.topology, size);
            update.push_fact(Fact::QuorumChanged);
            self.review_quorum(update);
            self.refresh_view(update);
        }
    }

    /// Begins to take a forgotten node's name out of the quorum. Returns false if the node is up or has no place in it.
    pub(crate) fn retire_forgotten(&mut self, step: &mut Step<'_>, node: &NodeId) -> bool {
        let retires = self
            .quorum
            .retire_forgotten(step, &self.topology, self.presence.incarnations(), node);
        if retires {
            self.save_promises(step);
        }

        retires
    }

    /// Plans to take the nodes that have left out of the quorum, and saves their list.
    pub(super) fn review_leavers(&mut self, step: &mut Step<'_>) {
        if self.quorum.review_leavers(&self.topology, self.presence.incarnations()) {
            self.persist(step);
        }
    }

    pub(crate) fn note_overdue_write(&mut self) {
        self.disk.note_overdue();
    }

    pub(crate) fn confirm_write(&mut self, update: &mut Update<'_, '_>, number: u64) {
        if self.disk.confirm(update.step, number)
            && let Some(owed) = self.quorum.write_confirmed(number)
        {
            self.send_owed_answers(update, owed);
        }
    }

    /// Answers again the lease requests that waited for the disk or for a fence, and counts this node's vote in its own
    /// round.
    fn send_owed_answers(&mut self, update: &mut Update<'_, '_>, owed: SmallMap<Member, u64>) {
        for (member, round) in owed {
            if self.quorum.votes_needed().is_some()
                && self
                    .topology
                    .peers
                    .of(&member)
                    .is_some_and(|peer| self.settings.has_my_quorum_rule(peer))
            {
                self.answer_round(update.step, &member, round);
            }
        }

        if self.quorum.renews_lease(self.topology.phase) {
            self.tally_round(update);
        }
    }
}
