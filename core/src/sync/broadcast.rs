//! Sends this node's changes to the other members, and begins each stream with a listing of its reports and
//! instances.

use alloc::sync::Arc;

use crate::children::requests::{IssuedChange, RequestNumber, Requests};
use crate::config::HubConfig;
use crate::id::{Member, NodeId};
use crate::membership::peers::Peers;
use crate::membership::peers::peer::Peer;
use crate::membership::view::View;
use crate::placement::Placement;
use crate::quorum::Quorum;
use crate::registry::{Key, Registry};
use crate::site::supervision::Supervisor;
use crate::spec::Labels;
use crate::step::Step;
use crate::step::outbox::{Outbox, Repeat};
use crate::sync::gossip::spread;
use crate::sync::stream::Outbound;
use crate::sync::{Channel, Synchronizer};
use crate::time::Time;
use crate::wire::protocol::{Batch, Mark, Phase, Snapshot};

/// The cap on a stream epoch that a peer names: a forged, very high epoch would leave no numbers for later epochs.
const MAX_ADOPTED_EPOCH: u32 = u32::MAX / 2;

/// The state of this node that its streams describe. Read-only.
pub(crate) struct StreamedState<'a> {
    pub(crate) origin: StreamOrigin<'a>,
    pub(crate) registry: &'a Registry,
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) requests: &'a Requests,
    pub(crate) placement: &'a Placement,
}

/// This node as the sender of a stream: its membership without the peers, whose channels the streams change.
pub(crate) struct StreamOrigin<'a> {
    pub(crate) config: &'a HubConfig,
    pub(crate) me: &'a Member,
    pub(crate) phase: Phase,
    pub(crate) view: &'a View,
    pub(crate) quorum: &'a Quorum,
    pub(crate) labels: &'a Labels,
}

impl<'a> core::ops::Deref for StreamedState<'a> {
    type Target = StreamOrigin<'a>;

    fn deref(&self) -> &StreamOrigin<'a> {
        &self.origin
    }
}

impl StreamedState<'_> {
    /// The mark that a new stream gets, and that is repeated if the peer may have dropped it.
    fn mark(&self) -> Option<Mark> {
        self.quorum.own_mark().or(self.view.is_mark_held().then_some(Mark::HELD))
    }
}

impl Synchronizer {
    /// Broadcasts the pending changes, continues sending this node's list of instances to members that lack it, and
    /// then sends acknowledgements. This order ensures that an acknowledgement never overtakes the changes that the
    /// acknowledged batch caused here.
    pub(crate) fn flush(
        &mut self,
        step: &mut Step<'_>,
        own: &StreamedState<'_>,
        peers: &mut Peers,
        outbox: &mut Outbox,
    ) {
        let has_news = !outbox.is_empty() || self.has_rows_to_list(peers);
        if has_news && step.now >= self.earliest_broadcast_at(peers, outbox) {
            self.broadcast_pace.record(step.now);
            self.broadcast(step, own, peers, outbox);
        }

        if self.deferred_acks_at().is_some_and(|at| at <= step.now) {
            self.expedite_acks();
        }
        if !outbox.is_empty() {
            return;
        }

        invariant!(outbox.batch_count() == 0, "[ack-last] an acknowledgement overtakes the changes that it caused");
        self.acks.send(step, peers);
    }

    /// Sends the pending changes at once, and the next part of each listing.
    pub(crate) fn broadcast(
        &mut self,
        step: &mut Step<'_>,
        own: &StreamedState<'_>,
        peers: &mut Peers,
        outbox: &mut Outbox,
    ) {
        if !outbox.is_empty() {
            let gossip = own.config.synchronization.passes_on();
            let awaited = outbox.is_awaited();
            let mut batches = outbox.take();
            self.acks.attach_to_batch(step.now, own, peers, &mut batches, awaited);

            let last = batches.len().saturating_sub(1);
            for (at, (mut batch, bytes)) in batches.into_iter().enumerate() {
                self.log_position += u64::from(gossip);
                batch.log = self.log_position;
                // Only the last batch confirms the operations, since it may be lost after the others are acknowledged.
                let op = if at == last { outbox.op() } else { 0 };
                spread(step, own, peers, &Arc::new(batch), bytes, op);
            }
        }

        for node in self.awaiting_listing.clone() {
            if let Some(peer) = peers.get_mut(&node) {
                self.list_rows(step, own, peer, outbox.op());
            }
        }
    }

    /// Sends `to` this node's mark again, since `to` may have dropped it.
    pub(crate) fn repeat_mark(
        &self,
        step: &mut Step<'_>,
        own: &StreamedState<'_>,
        peers: &mut Peers,
        outbox: &mut Outbox,
        to: &NodeId,
    ) {
        let Some(mark) = own.mark() else { return };
        // An unfinished listing ends with the mark.
        if !(peers.is_large_hub(own.config, step.now) && self.awaiting_listing.contains(to)) {
            self.resend_to(step, own, peers, outbox, to, Repeat::Mark(mark));
        }
    }

    /// Sends a repeat, which is news only to `to`. A large hub spares the other members the batch, unless a broadcast
    /// is due anyway. Under gossip a stream has no batch of its own behind its listing.
    pub(crate) fn resend_to(
        &self,
        step: &mut Step<'_>,
        own: &StreamedState<'_>,
        peers: &mut Peers,
        outbox: &mut Outbox,
        to: &NodeId,
        repeat: Repeat,
    ) {
        // Each hello closes a batch. So with a repeat for each new stream, all members would get a batch for each.
        let is_large_hub = peers.is_large_hub(own.config, step.now);
        if is_large_hub && outbox.announces(repeat) {
            return;
        }

        let follows_log = own.config.synchronization.passes_on() && !self.awaiting_listing.contains(to);
        if follows_log || !outbox.is_empty() || !is_large_hub {
            return outbox.add_repeat(repeat);
        }

        let Some(channel) = peers.channel_mut(to) else { return };
        let mut only = Outbox::of(own.config);
        only.add_repeat(repeat);
        for (batch, bytes) in only.take() {
            channel.push(step, &Arc::new(Batch { log: self.log_position, ..batch }), bytes, outbox.op());
        }
    }

    /// The earliest time of the next broadcast. A slow node makes few changes between two ticks, and would send many
    /// small batches. So changes gather while all peers lag.
    pub(crate) fn earliest_broadcast_at(&self, peers: &Peers, outbox: &Outbox) -> Time {
        let until = peers.accepted().map(|peer| peer.channel.coalesce_until()).min().flatten();
        until
            .filter(|_| !outbox.is_full() && !self.has_rows_to_list(peers))
            .unwrap_or_default()
            .max(self.broadcast_pace.next_broadcast_at())
    }

    /// Acknowledges a peer's batches up to `position` with the next flush.
    pub(crate) fn acknowledge(&mut self, peer: &mut Peer, position: (u32, u64)) {
        peer.channel.position_to_ack = Some(position);
        self.acks.add_prompt(&peer.member.node);
    }

    /// Acknowledges a peer's batches up to `position` with the next broadcast, or after a delay if there is none.
    pub(crate) fn acknowledge_later(&mut self, now: Time, peer: &mut Peer, position: (u32, u64)) {
        peer.channel.position_to_ack = Some(position);
        self.acks.add_deferred(now, &peer.member.node);
    }

    /// Replaces the stream to a peer with one of an epoch higher than `above`, which begins with `opening`.
    pub(crate) fn begin_stream(
        &mut self,
        step: &mut Step<'_>,
        own: &StreamedState<'_>,
        peer: &mut Peer,
        above: u32,
        opening: Outbox,
        op: u64,
    ) {
        // The peer drops every batch of an epoch below the one that it knows.
        self.stream_epoch = self.stream_epoch.max(above.min(MAX_ADOPTED_EPOCH)) + 1;
        self.awaiting_listing.insert(peer.member.node.clone());

        let out = peer
            .channel
            .outbound
            .insert(Outbound::new(self.stream_epoch, own.config.send_window(), step.now));
        self.refill_opening(own, out, opening, (0, 0));
        self.send_opening(step, own, &mut peer.channel, op);
    }

    /// Sends as much of a stream's opening as the send window allows. The opening is sent in parts because it may be
    /// larger than any window.
    fn send_opening(&self, step: &mut Step<'_>, own: &StreamedState<'_>, channel: &mut Channel, op: u64) {
        if let Some(out) = &mut channel.outbound
            && let Some(from) = out.refill_opening_from()
        {
            self.refill_opening(own, out, Outbox::of(own.config), from);
        }

        while let Some((batch, bytes, last)) = channel.outbound.as_mut().and_then(Outbound::next_opening) {
            channel.push(step, &batch, bytes, if last { op } else { 0 });
        }
    }

    /// Queues `opening` for a stream, together with the next portion of the changes of open requests.
    fn refill_opening(
        &self,
        own: &StreamedState<'_>,
        out: &mut Outbound,
        mut opening: Outbox,
        from: (RequestNumber, usize),
    ) {
        let next = own
            .requests
            .list_changes(from, own.config.children_per_slice(), |change| match change {
                IssuedChange::Start(id, dot) => {
                    let key = Key::new(id);
                    if let Some(start) = own.registry.start(&key, dot) {
                        // A peer that has missed the stop would take the new start for a concurrent one.
                        self.repeat_stops(own.registry, &mut opening, &key);
                        opening.add_start_with_attachments(own.registry, start);
                    }
                }
                IssuedChange::Stop(id, dots) => opening.add_stop(own.registry, id, dots),
            });
        let part = |(batch, bytes)| (Arc::new(Batch { snapshot: Snapshot::Part, ..batch }), bytes);
        out.open_with(opening.take().into_iter().map(part), next);
    }

    /// Repeats the removal of a child's recent starts, ahead of a new start.
    pub(crate) fn repeat_stops(&self, registry: &Registry, outbox: &mut Outbox, key: &Key) {
        let removed = self.tombstones.recently_removed(registry, key);
        if !removed.is_empty() {
            outbox.add_stop(registry, &key.id, &removed);
        }
    }

    /// Sends a peer the next part of the listing with which each new stream begins: the children that this node cannot
    /// run, then its instances, then its mark.
    fn list_rows(&mut self, step: &mut Step<'_>, own: &StreamedState<'_>, peer: &mut Peer, op: u64) {
        self.send_opening(step, own, &mut peer.channel, op);
        let Some(out) = peer.channel.outbound.as_mut().filter(|out| !out.is_opening()) else { return };
        let Some(from) = out.listing_from() else { return };

        let mut part = Outbox::of(own.config);
        if let Some(cursor) = out.unfit_reports_cursor.take() {
            out.unfit_reports_cursor = own.placement.list_unfit(own, cursor, &mut part);
        }

        // The instances follow only after the last report.
        let most = if out.unfit_reports_cursor.is_some() {
            0
        } else {
            own.config.children_per_slice()
        };
        let mut last = from;
        let mut count = 0;
        for (sequence, local) in own.supervisor.instances_after(from).take(most) {
            if let Some(row) = own.registry.own_row(&local.key) {
                part.add_row(own.registry, &local.key.id, row);
            }
            last = sequence;
            count += 1;
        }

        let complete = count < most;
        if complete {
            // Add the phase so that the batch is never empty: the end of the listing must be sent even if there is no
            // instance or installed view to report.
            part.set_phase(own.phase);
            if let Some(mark) = own.mark() {
                part.set_mark(mark);
            }
        }

        let mut batches = part.take();
        let end = batches.len().saturating_sub(1);
        for (at, (batch, _)) in batches.iter_mut().enumerate() {
            batch.snapshot = Snapshot::Part;
            batch.log = self.log_position;
            if complete && at == end {
                batch.snapshot = Snapshot::Last;
                batch.token = own.quorum.highest_token();
            }
        }

        for (batch, bytes) in batches {
            peer.channel.push(step, &Arc::new(batch), bytes, op);
        }

        if let Some(out) = &mut peer.channel.outbound {
            out.set_listing_cursor((!complete).then_some(last));
        }
        if complete {
            self.awaiting_listing.remove(&peer.member.node);
        }
    }

    /// Whether more of the listing of this node's instances can be sent to some member right now.
    pub(crate) fn has_rows_to_list(&self, peers: &Peers) -> bool {
        let out = |node: &NodeId| peers.get(node)?.channel.outbound();
        self.awaiting_listing
            .iter()
            .any(|node| out(node).is_some_and(|out| out.listing_from().is_some()))
    }
}
