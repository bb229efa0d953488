//! The two streams of changes between this node and one peer, with their flow control.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::Member;
use crate::registry::{HostIx, Registry};
use crate::step::Step;
use crate::sync::acks::RoundTrip;
use crate::sync::stream::{Arrival, Inbound, Outbound};
use crate::time::{Time, earlier};
use crate::wire::protocol::{Batch, Hello, HubMessage, Mark, Snapshot};

/// How long new work waits for a peer whose send window stays half full.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);

/// The bounds of the time for which a node waits for an answer on an open link.
const MIN_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest time for which changes gather in the outbox while all peers lag.
const MAX_COALESCE_DELAY: Duration = Duration::from_secs(1);

/// Both directions to one peer. The outbound stream exists only while the peer's hello is accepted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Channel {
    to: Member,
    pub(super) outbound: Option<Outbound>,
    pub(super) inbound: Inbound,
    /// The stream position to acknowledge next.
    pub(super) position_to_ack: Option<(u32, u64)>,
    pub(super) round_trip: RoundTrip,
    /// Whether messages to the peer take an open link, and no relay.
    is_linked: bool,
    /// The link to the peer drops messages, so mail to it is held back. The stream has a lane of its own, and goes on.
    congested: bool,
    /// When traffic with the peer last made progress towards its mark of the next view. The `barrier_timeout`, after
    /// which the peer is removed from the view, counts from this time.
    barrier_progress_at: Time,
    /// The peer has lagged for too long, so new work does not wait for it until it has caught up.
    slow: bool,
    /// Whether this node has dropped batches of changes from the peer because the quorum had no room for the peer yet.
    has_dropped_batches: bool,
}

impl Channel {
    pub(crate) fn new(to: Member) -> Self {
        let inb = Inbound::default();
        let advanced_at = Time::ZERO;
        Self {
            to,
            outbound: None,
            inbound: inb,
            position_to_ack: None,
            round_trip: RoundTrip::default(),
            is_linked: false,
            congested: false,
            barrier_progress_at: advanced_at,
            slow: false,
            has_dropped_batches: false,
        }
    }

    pub(crate) fn inbound(&self) -> &Inbound {
        &self.inbound
    }

    pub(crate) fn outbound(&self) -> Option<&Outbound> {
        self.outbound.as_ref()
    }

    /// Ends both streams, and returns the inbound one. The peer misses all changes from here on, so neither can be
    /// resumed.
    pub(crate) fn reset(&mut self) -> Inbound {
        self.outbound = None;
        self.position_to_ack = None;
        self.round_trip = RoundTrip::default();
        core::mem::take(&mut self.inbound)
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.is_linked
    }

    /// Records whether the peer has an open link. The round trip of another route no longer counts.
    pub(crate) fn set_linked(&mut self, is_linked: bool) {
        if core::mem::replace(&mut self.is_linked, is_linked) && !is_linked {
            self.round_trip = RoundTrip::default();
        }
    }

    /// How long the peer takes to answer on its link, with the backlogs of both nodes. Zero without a link.
    pub(crate) fn lag(&self, now: Time) -> Duration {
        if self.is_linked {
            self.round_trip.estimate(now).max(self.round_trip.last)
        } else {
            Duration::ZERO
        }
    }

    /// The least time to wait for an answer before a message is repeated. Zero without a link, since a relay may lose
    /// any message. A link reports its losses, so there a late answer means load, to which a repeat would add.
    pub(crate) fn resend_timeout(&self) -> Duration {
        if self.is_linked {
            (self.round_trip.last * 2).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
        } else {
            Duration::ZERO
        }
    }

    /// Assumes that the peer is as slow as most others, until the next round trip is measured. A rising load would
    /// otherwise cause a repeat on every link, before any round trip shows the load.
    pub(crate) fn assume_lag(&mut self, common_lag: Duration) {
        self.round_trip.last = self.round_trip.last.max(common_lag);
    }

    /// Until when further changes may gather, since they would only queue behind earlier batches. The pause after a
    /// batch is as long as the oldest acknowledgement was overdue at that batch. `None` if the peer keeps up.
    pub(super) fn coalesce_until(&self) -> Option<Time> {
        if !self.is_linked {
            return None;
        }

        let (oldest, newest) = self.outbound()?.unacked_span()?;
        Some(
            newest
                + newest
                    .since(oldest)
                    .checked_sub(self.round_trip.idle_ack_time())?
                    .min(MAX_COALESCE_DELAY),
        )
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.congested
    }

    pub(crate) fn set_congested(&mut self, congested: bool) {
        self.congested = congested;
    }

    /// Whether new work should wait for the peer.
    pub(crate) fn is_full(&self) -> bool {
        !self.slow && self.outbound().is_some_and(Outbound::is_full)
    }

    pub(crate) fn barrier_progress_at(&self) -> Time {
        self.barrier_progress_at
    }

    pub(crate) fn note_barrier_progress(&mut self, now: Time) {
        self.barrier_progress_at = now;
    }

    pub(crate) fn has_dropped_batches(&self) -> bool {
        self.has_dropped_batches
    }

    pub(crate) fn note_dropped_batch(&mut self) {
        self.has_dropped_batches = true;
    }

    /// The positions of the inbound and the outbound stream, for a hello. A hello acknowledges the peer's changes, and
    /// this node's reactions to them may still be in the outbox, so the outbound position includes the `unsent`
    /// batches.
    pub(crate) fn hello_positions(&mut self, unsent: u64) -> (Option<(u32, u64)>, (u32, u64)) {
        self.has_dropped_batches = false;
        (self.inbound.position(), self.outbound().map(|out| out.position_after(unsent)).unwrap_or_default())
    }

    /// Whether a hello lacks a position only because it has crossed the beginning of the outbound stream. A peer that
    /// has dropped this node has also ended its own stream, so its hello names another epoch than the inbound one.
    pub(crate) fn raced_with_hello(&self, hello: &Hello) -> bool {
        hello.position.is_none()
            && self.outbound().is_some_and(Outbound::is_unanswered)
            && self.inbound.position().is_none_or(|(epoch, _)| epoch == hello.told.0)
    }

    /// Resumes the outbound stream at the position in the peer's hello. Returns false if a new stream must begin.
    pub(crate) fn resume(&mut self, now: Time, hello: &Hello) -> bool {
        if let Some((epoch, expected @ 1..)) = hello.position {
            self.round_trip.acknowledged(now, (epoch, expected - 1));
        }

        self.outbound
            .as_mut()
            .zip(hello.position)
            .is_some_and(|(out, (epoch, expected))| out.resume(epoch, expected, hello.told, now))
    }

    /// Replaces the peer's last mark of a view, and returns the former one.
    pub(crate) fn replace_mark(&mut self, mark: Option<Mark>) -> Option<Mark> {
        core::mem::replace(&mut self.inbound.last_mark, mark)
    }

    /// Records a request for marks, if the peer's batch is one: a mark and a phase, outside a listing.
    pub(crate) fn note_mark_request(&mut self, batch: &Batch) {
        if let Some(mark) = batch.installed
            && batch.phase.is_some()
            && batch.snapshot == Snapshot::Not
        {
            self.inbound.requested_view = Some(mark.view);
        }
    }

    /// Sends the next batch. Its acknowledgement will confirm all operations up to number `op`. In a group of
    /// batches only the last may carry `op`, since the later batches may be lost after the first is acknowledged.
    pub(crate) fn push(&mut self, step: &mut Step<'_>, batch: &Arc<Batch>, bytes: usize, op: u64) {
        let Some(out) = &mut self.outbound else { return };
        let Some(number) = out.push(batch, bytes, op, step.now) else { return };
        if batch.prompt.includes(&self.to.node) {
            self.round_trip.sent(step.now, (out.stream_epoch(), number));
        }
        self.send(step, [(number, batch.clone())]);
    }

    pub(crate) fn send(&self, step: &mut Step<'_>, batches: impl IntoIterator<Item = (u64, Arc<Batch>)>) {
        let Some(epoch) = self.outbound().map(Outbound::stream_epoch) else { return };
        for (number, batch) in batches {
            step.send(&self.to, HubMessage::Batch { epoch, number, batch });
        }
    }

    /// Retransmits all batches that the peer has not acknowledged.
    pub(crate) fn resend_all_unacked(&mut self, step: &mut Step<'_>) {
        let Some(batches) = self.outbound.as_mut().map(|out| out.resend_all_unacked(step.now)) else { return };
        self.send(step, batches);
    }

    /// Retransmits the oldest unacknowledged batches. Returns false if the stream is stuck, so that a new one must
    /// begin.
    pub(crate) fn resend_oldest(&mut self, step: &mut Step<'_>) -> bool {
        let Some(out) = &mut self.outbound else { return true };
        if out.is_stuck() {
            return false;
        }

        let batches = out.resend_oldest(step.now);
        self.send(step, batches);
        true
    }

    /// See [`Outbound::confirm_gap`].
    pub(crate) fn confirm_gap(&mut self) {
        if let Some(out) = &mut self.outbound {
            out.confirm_gap();
        }
    }

    /// Handles the first timeout on an open link by repeating a single batch. Returns false for any other timeout.
    pub(crate) fn probe_tail(&mut self, step: &mut Step<'_>) -> bool {
        let out = self.outbound.as_mut().filter(|_| self.is_linked);
        let Some(newest) = out.and_then(|out| out.probe_tail(step.now)) else { return false };
        self.send(step, [newest]);
        true
    }

    /// Handles an acknowledgement, which the peer sent with its own stream at `peer_position`. Returns whether it is
    /// new.
    pub(crate) fn acknowledged(
        &mut self,
        step: &mut Step<'_>,
        (epoch, number): (u32, u64),
        peer_position: (u32, u64),
    ) -> bool {
        let Some(out) = &mut self.outbound else { return false };
        if !out.ack(epoch, number, peer_position, step.now) {
            return false;
        }

        self.round_trip.acknowledged(step.now, (epoch, number));
        let batches = out.continue_resend(number);
        self.slow &= !out.has_caught_up();
        self.send(step, batches);
        true
    }

    /// Applies the acknowledgements that waited for the inbound stream to catch up. If the last acknowledged operation
    /// has changed, returns the former and the new one.
    pub(crate) fn settle_acks(&mut self) -> Option<(u64, u64)> {
        let out = self.outbound.as_mut()?;
        let before = out.acked_op();
        out.settle_acks(&self.inbound).then(|| (before, out.acked_op()))
    }

    /// Classifies an arriving batch. Buffers an early one, and asks for a new stream if the beginning is lost.
    pub(crate) fn receive(&mut self, step: &mut Step<'_>, epoch: u32, number: u64, batch: &Arc<Batch>) -> Arrival {
        let arrival = self.inbound.classify_arrival(epoch, number);
        match arrival {
            Arrival::Gap => self.inbound.buffer(epoch, number, batch),
            Arrival::MissedBeginning if self.inbound.may_ask_restart(step.now) => {
                step.send(&self.to, HubMessage::Resync { epoch: self.inbound.stream_epoch() })
            }
            _ => {}
        }

        arrival
    }

    /// Begins a new inbound stream, whose rows go under `staged`. Returns the interrupted listings to discard.
    pub(crate) fn begin_listing(&mut self, registry: &Registry, epoch: u32, staged: HostIx) -> Vec<HostIx> {
        self.inbound.begin(epoch, staged, |host| registry.host_row_count(host) == 0)
    }

    /// Returns the listings that are outdated once `batch` is applied.
    pub(crate) fn end_listing(&mut self, batch: &Batch) -> Vec<HostIx> {
        self.inbound.finish_listing(batch)
    }

    /// Advances the inbound stream past the batch at `position`, which the caller applies next.
    pub(crate) fn advance(&mut self, now: Time, position: (u32, u64), batch: &Batch) {
        invariant!(self.inbound.position() == Some(position), "[in-order] a stream's batches are applied out of order");
        self.inbound.note_batch_applied(batch);
        self.barrier_progress_at = now;
    }

    pub(crate) fn next_buffered(&mut self) -> Option<(u64, Arc<Batch>)> {
        self.inbound.next_buffered()
    }

    /// Whether flow control can do without the acknowledgement of `bytes` more for a while.
    pub(super) fn can_wait_for_ack(&self, bytes: usize) -> bool {
        !self.slow && self.outbound().is_none_or(|out| out.is_far_from_full(bytes))
    }

    /// Takes the position to acknowledge, if the next broadcast is sent to the peer.
    pub(super) fn take_piggyback_ack(&mut self) -> Option<(u32, u64)> {
        // The acknowledgement would wait behind the listing, or be lost with the stream.
        let flows = self.outbound().is_some_and(|out| out.is_listing_complete() && !out.is_stuck());
        self.position_to_ack.take_if(|_| flows)
    }

    pub(super) fn send_ack(&mut self, step: &mut Step<'_>) {
        if let Some((epoch, number)) = self.position_to_ack.take() {
            let own_position = self.outbound().map(Outbound::position).unwrap_or_default();
            step.send(&self.to, HubMessage::BatchAck { epoch, number, told: own_position });
        }
    }

    /// Continues `inbound` with the rows under `rows`, and no listing. Only for tests and deliberate defects.
    pub(crate) fn skip_listing(&mut self, inbound: Inbound, rows: HostIx) {
        self.inbound = inbound;
        self.inbound.current_host = Some(rows);
        self.inbound.staged_host = None;
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        earlier(self.resend_deadline(), self.backlog_deadline())
    }

    /// Stops waiting for a backlog that has lasted too long. Returns whether a retransmission is due.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        self.slow |= self.backlog_deadline().is_some_and(|deadline| deadline <= now);
        self.resend_deadline().is_some_and(|deadline| deadline <= now)
    }

    /// When to retransmit the batches that the peer has not acknowledged.
    fn resend_deadline(&self) -> Option<Time> {
        self.outbound()?.deadline_after(self.resend_timeout())
    }

    /// When new work stops waiting for the peer's backlog; `None` if no work waits for it.
    fn backlog_deadline(&self) -> Option<Time> {
        let out = self.outbound.as_ref().filter(|_| !self.slow)?;
        out.full_since().map(|since| since + BACKLOG_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Boot, NodeId};

    #[test]
    fn common_lag_delays_repeats_until_the_next_measurement() {
        let mut channel = Channel::new(Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) });
        channel.set_linked(true);
        channel.assume_lag(Duration::from_secs(3));
        assert_eq!(channel.resend_timeout(), Duration::from_secs(6));

        channel.round_trip.sent(Time::ZERO, (1, 0));
        channel.round_trip.acknowledged(Time::from_millis(1), (1, 0));
        assert_eq!(channel.resend_timeout(), MIN_TIMEOUT);
    }
}
