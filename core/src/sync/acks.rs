//! When batches are acknowledged: at once if their sender waits for that, otherwise with the receiver's next broadcast.
//!
//! The sender decides, since only it knows what waits.

use alloc::vec::Vec;
use core::time::Duration;

use crate::id::NodeId;
use crate::membership::peers::Peers;
use crate::step::Step;
use crate::sync::StreamedState;
use crate::sync::stream::RETRANSMIT_TIMEOUT;
use crate::time::Time;
use crate::util::ordered::OrderedSet;
use crate::wire::protocol::{Batch, Phase, Prompt, WireAck};

/// How long an acknowledgement waits for a broadcast to carry it, before it is sent in a message of its own.
const ACK_DELAY: Duration = Duration::from_millis(50);
const _: () =
    assert!(ACK_DELAY.as_millis() * 10 <= RETRANSMIT_TIMEOUT.as_millis(), "the sender would resend needlessly");

/// The most acknowledgements in one batch. Every member receives them all, and needs only its own.
const MAX_PIGGYBACKED_ACKS: usize = 8;

/// The members whose batches this node has applied, and not acknowledged yet. Each is in one list at most.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OwedAcks {
    /// The members to acknowledge at the end of the next tick.
    prompt: OrderedSet<NodeId>,
    /// The members to acknowledge with the next broadcast, or else at `due`.
    deferred: OrderedSet<NodeId>,
    due: Option<Time>,
}

impl OwedAcks {
    pub(super) fn has_prompt(&self) -> bool {
        !self.prompt.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        invariant!(
            self.due.is_some() != self.deferred.is_empty(),
            "[ack-soon] deferred acknowledgements have no timer"
        );
        self.due
    }

    /// Records that `node` waits for an acknowledgement. It also covers the deferred one.
    pub(super) fn add_prompt(&mut self, node: &NodeId) {
        if !self.prompt.contains(node) {
            self.prompt.insert(node.clone());
            self.deferred.shift_remove(node);
            if self.deferred.is_empty() {
                self.due = None;
            }
        }
    }

    pub(super) fn add_deferred(&mut self, now: Time, node: &NodeId) {
        if !self.prompt.contains(node) && !self.deferred.contains(node) {
            self.deferred.insert(node.clone());
            self.due.get_or_insert(now + ACK_DELAY);
        }
    }

    /// Ends the wait of all deferred acknowledgements.
    pub(super) fn expedite(&mut self) {
        self.prompt.append(&mut *self.deferred);
        self.due = None;
    }

    /// Takes the deferred acknowledgements that a broadcast can carry.
    fn take_piggybacked(&mut self, peers: &mut Peers) -> Vec<WireAck> {
        let mut carried = Vec::new();
        self.deferred.retain(|node| {
            let Some(channel) = peers.channel_mut(node) else { return true };
            if carried.len() >= MAX_PIGGYBACKED_ACKS {
                return true;
            }

            let Some((epoch, number)) = channel.take_piggyback_ack() else { return true };
            carried.push(WireAck { to: node.clone(), epoch, number });
            false
        });

        carried
    }

    /// Completes the last batch of a broadcast: adds the deferred acknowledgements, and names the members that must
    /// acknowledge it at once. Acknowledgements that it cannot carry follow it, since a request may wait for them too.
    pub(super) fn attach_to_batch(
        &mut self,
        now: Time,
        own: &StreamedState<'_>,
        peers: &mut Peers,
        batches: &mut [(Batch, usize)],
        awaited: bool,
    ) {
        // Under gossip the sender soon sends a batch directly to each member that has not acknowledged it.
        if !own.config.synchronization.passes_on() {
            if let [(batch, bytes)] = batches {
                batch.prompt = prompt_members(now, own, peers, batch, *bytes, awaited);
            }
            if let Some((last, _)) = batches.last_mut() {
                last.acks = self.take_piggybacked(peers);
            }
        }
        self.expedite();
    }

    /// Sends the prompt acknowledgements.
    pub(super) fn send(&mut self, step: &mut Step<'_>, peers: &mut Peers) {
        for node in self.prompt.drain(..) {
            if let Some(channel) = peers.channel_mut(&node) {
                channel.send_ack(step);
            }
        }
    }
}

/// The members that must acknowledge a broadcast of one batch at once. `awaited` says whether a caller needs one of its
/// starts recorded on another member.
fn prompt_members(
    now: Time,
    own: &StreamedState<'_>,
    peers: &Peers,
    batch: &Batch,
    bytes: usize,
    awaited: bool,
) -> Prompt {
    let is_steady = own.phase == Phase::Ready && own.view.is_complete();
    if !is_steady || !has_only_routine_changes(batch) {
        return Prompt::All;
    }

    let can_all_wait = peers.values().all(|peer| peer.channel.can_wait_for_ack(bytes));
    let is_awaited_under_lease = awaited && own.quorum.is_leased();
    if !can_all_wait || is_awaited_under_lease {
        return Prompt::All;
    }
    if !awaited {
        return Prompt::Nobody;
    }

    // One other member is enough for the caller, so only the quickest is asked.
    let ready = peers
        .values()
        .filter(|peer| peer.phase() == Some(Phase::Ready) && own.view.has_member(&peer.member));
    let quickest = ready.min_by_key(|peer| peer.channel.round_trip.estimate(now));
    quickest.map_or(Prompt::All, |peer| Prompt::Only(peer.member.node.clone()))
}

/// Whether a batch has only starts and rows. Stops, grants and probes wait for the acknowledgements of all members.
fn has_only_routine_changes(batch: &Batch) -> bool {
    let routine = batch.starts.len() + batch.rows.len() + batch.gone.len();
    let announces = batch.phase.is_some() || batch.installed.is_some() || batch.attributes.is_some();
    let has_other_changes = routine != batch.changes() || announces || batch.pause.is_some();
    routine > 0 && !has_other_changes
}

/// How long a peer takes to acknowledge a batch at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RoundTrip {
    smoothed: Option<Duration>,
    /// The last measurement, however far it is above the earlier ones.
    pub(super) last: Duration,
    /// The lowest measurement, which is the share of the network.
    min: Option<Duration>,
    timed_batch: Option<TimedBatch>,
}

/// The batch whose acknowledgement gives the next measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct TimedBatch {
    /// The epoch of the stream, and the batch's number in it.
    position: (u32, u64),
    sent_at: Time,
}

impl RoundTrip {
    pub(super) fn sent(&mut self, now: Time, position: (u32, u64)) {
        self.timed_batch.get_or_insert(TimedBatch { position, sent_at: now });
    }

    pub(super) fn acknowledged(&mut self, now: Time, position: (u32, u64)) {
        let Some(timed) = self.timed_batch.take_if(|timed| timed.position <= position) else { return };
        let took = now.since(timed.sent_at);
        self.last = took;
        self.min = Some(self.min.map_or(took, |least| least.min(took)));

        // One late answer only about doubles the estimate: a peer that looks slow is seldom asked again.
        let most = self
            .smoothed
            .map_or(Duration::MAX, |before| before * 2 + Duration::from_millis(1));
        self.smoothed = Some(took.min(most));
    }

    /// The time in which an idle peer acknowledges any batch.
    pub(super) fn idle_ack_time(&self) -> Duration {
        self.min.unwrap_or_default() + ACK_DELAY
    }

    /// The estimate grows while the peer is silent.
    pub(super) fn estimate(&self, now: Time) -> Duration {
        let silence = self.timed_batch.map(|timed| now.since(timed.sent_at));
        silence.max(self.smoothed).unwrap_or_default()
    }
}
