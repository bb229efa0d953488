//! Sends this node's stream of changes to each member, and passes the acknowledgements to the parts that await them.

use crate::coordinator::Hub;
use crate::id::NodeId;
use crate::membership::peers::Peers;
use crate::site::Site;
use crate::step::Step;
use crate::step::outbox::{Outbox, Repeat};
use crate::step::work::Job;
use crate::sync::{StreamedState, Synchronizer};

impl Hub {
    /// Begins a new stream of changes to a member. It opens with the unacknowledged changes of open requests, and a
    /// listing of this node's reports and instances. The member fetches the other declared children by anti-entropy
    /// (a comparison).
    pub(super) fn begin_stream(&mut self, step: &mut Step<'_>, node: &NodeId, above: u32) {
        let phase = self.site.phase;
        let announced = self.site.presence().announced_phase(self.site.phase);
        let mut opening = Outbox::of(self.site.config());
        opening.set_phase(announced);
        opening.set_attributes(self.site.attributes.clone());
        self.placement.list_refusals(&mut opening);

        if let Some(pause) = self.site.pause() {
            opening.set_pause(pause.clone());
        }

        let (sync, own, peers, outbox) = self.split_stream_state();
        let Some(peer) = peers.get_mut(node) else { return };
        invariant!(peer.is_accepted(), "a stream begins before the hello of {node} is accepted");

        sync.begin_stream(step, &own, peer, above, opening, outbox.op());
        if announced != phase {
            sync.resend_to(step, &own, peers, outbox, node, Repeat::Phase(phase));
        }
        self.metadata.send_again();
        self.end_grants_with(step, node);
    }

    /// Restarts all streams when the hub switches to gossip: the log position did not advance without gossip, so the
    /// streams' offsets from log position to batch number are wrong.
    pub(super) fn begin_gossip(&mut self, step: &mut Step<'_>) {
        self.site.sync.jump_log_position();
        self.restart_streams(step);
    }

    pub(super) fn restart_streams(&mut self, step: &mut Step<'_>) {
        for node in self.site.peers.names(|peer| peer.channel.outbound().is_some()) {
            self.begin_stream(step, &node, 0);
        }
    }

    /// Begins a new view epoch if grants have passed between this node and `node` (rule H3 in
    /// `docs/internals/placement.md`). The old stream may have lost a grant or the report of the resulting instance,
    /// and the new stream may repeat an older report.
    pub(super) fn end_grants_with(&mut self, step: &mut Step<'_>, node: &NodeId) {
        if self.placement.grants().has_exchanged_with(node) {
            self.update_membership(step, |membership, update| {
                membership.renew_view(update, membership.view.epoch() + 1)
            });
        }
    }

    /// Retransmits a member's oldest unacknowledged batches, or begins a new epoch if the stream is stuck.
    pub(super) fn retransmit(&mut self, step: &mut Step<'_>, node: &NodeId) {
        let Some(channel) = self.site.membership.peers_mut().channel_mut(node) else { return };
        let is_stuck = !channel.resend_oldest(step);
        if is_stuck {
            self.begin_stream(step, node, 0);
        }
    }

    /// Handles the acknowledgement of the batch at `position`, which the member sent with its own stream at
    /// `sender_position`. Each is an epoch and a batch number.
    pub(super) fn receive_batch_ack(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        position: (u32, u64),
        sender_position: (u32, u64),
    ) {
        let is_progress = self
            .site
            .peers
            .get(from)
            .is_some_and(|peer| self.site.view.is_probe_ahead_of(peer));
        let Some(peer) = self.site.membership.peers_mut().get_mut(from) else { return };
        if peer.channel.acknowledged(step, position, sender_position) {
            if is_progress {
                peer.channel.note_barrier_progress(step.now);
            }
            self.propagate_acks(from);
        }
    }

    /// Passes a member's acknowledgements on to the requests and placement orders that wait for them. An
    /// acknowledgement counts only once this node has applied all changes that the member sent before it.
    pub(super) fn propagate_acks(&mut self, from: &NodeId) {
        let Some(channel) = self.site.membership.peers_mut().channel_mut(from) else { return };
        let Some((before, acked)) = channel.settle_acks() else { return };

        self.requests.wake_acked(before, acked);
        self.site.membership.note_acked(from, acked);

        let freed = self.placement.drop_acked_withdrawals(from, acked);
        self.work
            .add_ranges(freed.iter().map(|key| (key.hash, key.hash)), Job::Reconcile);
    }

    /// Sends the changes and acknowledgements that are due.
    pub(super) fn flush_streams(&mut self, step: &mut Step<'_>) {
        let (sync, own, peers, outbox) = self.split_stream_state();
        sync.flush(step, &own, peers, outbox);
    }

    /// Whether the row of a restarted instance waits for the next broadcast.
    pub(crate) fn has_unsent_restart(&self) -> bool {
        self.outbox.has_restart()
    }

    /// Keeps a local sender's message behind the news of a restart, however long the next broadcast would wait. The
    /// sender may be the new instance. A watcher that it calls would otherwise renew its watch of the old instance, and
    /// then report that one's end.
    pub(super) fn broadcast_restarts(&mut self, step: &mut Step<'_>) {
        if self.has_unsent_restart() {
            let (sync, own, peers, outbox) = self.split_stream_state();
            sync.broadcast(step, &own, peers, outbox);
        }
    }

    /// Splits the hub for the streams, which change each peer's channel while they read the rest.
    pub(super) fn split_stream_state(&mut self) -> (&mut Synchronizer, StreamedState<'_>, &mut Peers, &mut Outbox) {
        let Site { membership, registry, sync, supervisor, .. } = &mut self.site;
        let (origin, peers) = membership.split_for_streams();
        let own = StreamedState {
            origin,
            registry,
            supervisor,
            requests: &self.requests,
            placement: &self.placement,
        };

        (sync, own, peers, &mut self.outbox)
    }
}
