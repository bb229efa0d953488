//! Routes batches and acknowledgements to the streams, and carries the beginning of a stream to the view and the
//! grants.

use alloc::sync::Arc;

use crate::coordinator::work::Job;
use crate::coordinator::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::Batch;
use crate::sync::Channel;
use crate::sync::outbox::Outbox;
use crate::sync::stream::Arrival;

impl Hub {
    /// Begins a new stream of changes to a member. It opens with the unacknowledged changes of open requests, and a
    /// listing of this node's reports and instances. The member fetches the other declared children by anti-entropy
    /// (a comparison).
    pub(super) fn begin_stream(&mut self, step: &mut Step<'_>, node: &NodeId, above: u32) {
        let mut opening = Outbox::of(&self.config);
        let Some(peer) = self.peers.get_mut(node) else { return };
        invariant!(peer.is_accepted(), "a stream begins before the hello of {node} is accepted");
        let phase = self.presence.announced_phase(self.phase);
        opening.set_phase(phase);
        opening.set_attributes(self.attributes.clone());
        if let Some(pause) = self.placement.pause() {
            opening.set_pause(pause.clone());
        }
        self.sync.begin_stream(step, own!(self), peer, above, opening, self.outbox.op());
        if phase != self.phase {
            let add = |outbox: &mut Outbox| outbox.set_phase(self.phase);
            self.sync.resend_to(step, own!(self), &mut self.peers, &mut self.outbox, node, add);
        }
        self.metadata.send_again();
        self.end_grants_with(step, node);
    }

    /// Restarts all streams when the hub switches to gossip: the log position did not advance without gossip, so the
    /// streams' offsets from log position to batch number are wrong.
    pub(super) fn begin_gossip(&mut self, step: &mut Step<'_>) {
        self.sync.skip_log();
        self.restart_streams(step);
    }

    pub(super) fn restart_streams(&mut self, step: &mut Step<'_>) {
        for node in self.peers.names(|peer| peer.channel.outbound().is_some()) {
            self.begin_stream(step, &node, 0);
        }
    }

    /// Begins a new view epoch if grants have passed between this node and `node` (rule H3 in
    /// `docs/internals/placement.md`). The old stream may have lost a grant or the report of the resulting instance,
    /// and the new stream may repeat an older report.
    fn end_grants_with(&mut self, step: &mut Step<'_>, node: &NodeId) {
        if self.placement.grants().has_exchanged_with(node) {
            self.renew_view(step, self.view.epoch() + 1);
        }
    }

    /// Retransmits a member's oldest unacknowledged batches, or begins a new epoch if the stream is stuck.
    pub(super) fn retransmit(&mut self, step: &mut Step<'_>, node: &NodeId) {
        if self.peers.channel_mut(node).is_some_and(|channel| !channel.retry(step)) {
            self.begin_stream(step, node, 0);
        }
    }

    /// Whether new work should wait, because the outbox or a member's window is full. Slow members are ignored.
    pub(super) fn is_congested(&self) -> bool {
        self.outbox.is_full() || self.peers.values().any(|peer| peer.channel.is_full())
    }

    pub(super) fn receive_batch(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        epoch: u32,
        number: u64,
        batch: &Arc<Batch>,
    ) {
        // Drop the batches of a member that is not admitted yet. Once it is admitted, this node sends it a `Hello` that
        // asks for them again.
        if !self.quorum.has_room_for(topology!(self), from, 0) {
            return self.peers.channel_mut(from).into_iter().for_each(Channel::note_dropped_batch);
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        match peer.channel.receive(step, epoch, number, batch) {
            Arrival::Duplicate(_) if sabotaged!(self.config, ApplyAgain) => return self.apply_batch(step, from, batch),
            Arrival::Duplicate(upto) => return self.sync.acknowledge(peer, (epoch, upto)),
            Arrival::Old | Arrival::Gap | Arrival::MissedBeginning => return,
            Arrival::Begin => self.begin_listing(step, from, epoch),
            Arrival::Next => {}
        }
        let mut next = Some((number, batch.clone()));
        while let Some((number, batch)) = next {
            let Some(peer) = self.peers.get_mut(from) else { return };
            peer.channel.advance(step.now, (epoch, number), &batch);
            if sabotaged!(self.config, AnswerLate) && number % 8 == 7 {
                return self.apply_batch(step, from, &batch);
            }
            if batch.prompt.includes(&self.me.node) {
                self.sync.acknowledge(peer, (epoch, number));
            } else {
                self.sync.acknowledge_later(step.now, peer, (epoch, number));
            }
            self.apply_batch(step, from, &batch);
            if let Some(ack) = batch.acks.iter().find(|ack| ack.to == self.me.node) {
                self.receive_batch_ack(step, from, (ack.epoch, ack.number), (epoch, number + 1));
            }
            // Look the peer up again: applying the batch may have dropped it, or replaced it with a new incarnation.
            next = self.peers.channel_mut(from).and_then(Channel::next_buffered);
        }
        self.propagate_acks(from);
    }

    /// Handles the beginning of a new stream from a member. The instances that it lists are stored separately from
    /// those already known, until the listing is complete. Changes may have been missed, so a comparison of the
    /// declared children is queued.
    fn begin_listing(&mut self, step: &mut Step<'_>, from: &NodeId, epoch: u32) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let had_installed = peer.channel.inbound().last_mark.is_some();
        let (member, minted) = (peer.member.clone(), peer.pid_boot());
        let staged = self.registry.add_host(member.clone(), minted);
        for gone in peer.channel.begin_listing(&self.registry, epoch, staged) {
            self.hide_host_rows(gone, &member);
        }
        self.sync.pulls_mut().note_gap(step.now, from);
        if had_installed {
            self.break_continuity(step, from);
        }
        if had_installed || self.view.has(&member) {
            self.sync.repeat_mark(step, own!(self), &mut self.peers, &mut self.outbox, from);
        }
        self.end_grants_with(step, from);
    }

    pub(super) fn receive_batch_ack(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        position: (u32, u64),
        sender_position: (u32, u64),
    ) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let is_progress = self.view.is_probe_ahead_of(peer);
        if peer.channel.acknowledged(step, position, sender_position) {
            if is_progress {
                peer.channel.note_progress(step.now);
            }
            self.propagate_acks(from);
        }
    }

    /// Passes a member's acknowledgements on to the requests and placement orders that wait for them. An
    /// acknowledgement counts only once this node has applied all changes that the member sent before it.
    pub(super) fn propagate_acks(&mut self, from: &NodeId) {
        if let Some((before, acked)) = self.peers.channel_mut(from).and_then(Channel::settle_acks) {
            self.requests.wake_acked(before, acked);
            self.view.check_probe(from, acked);
            let freed = self.placement.acknowledged(from, acked);
            self.work.add_ranges(freed.iter().map(|key| (key.hash, key.hash)), Job::Reconcile);
        }
    }
}
