//! The source of a handover: a migrating copy on this node, or the state that was kept after the copy ended.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use super::stage::Stage;
use super::waiting::Wait;
use super::{InstanceRef, RESEND_INTERVAL, StateIdentity};
use crate::config::limits;
use crate::driver::{Belongings, StateUse};
use crate::hashing::stable_hash;
use crate::id::{Member, Token};
use crate::registry::Key;
use crate::time::Time;
use crate::wire::protocol::{HandoverStep, WireOffer, WirePast};

/// The driver's last report on a copy whose snapshot takes a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PendingSnapshot {
    /// The copy finishes earlier work, such as a callback that ran when the move began.
    Busy,
    Begun,
}

/// The sending side of a handover: a migrating copy of a child, or the state that was kept after the copy ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    pub(super) key: Key,
    pub(super) attempt: u32,
    /// Only the methods in [`stage`](super::stage) change it.
    pub(super) stage: Stage,
    pub(super) pending: Option<PendingSnapshot>,
    /// When the copy was asked for its snapshot, or has ceased to be busy.
    pub(super) frozen_since: Time,
    /// The deadline of the current stage, if it has one.
    pub(super) stage_deadline: Option<Time>,
    /// Whether the child's next owner has started a copy. Until it has, a kept state's deadline is extended while that
    /// owner is busy with other children.
    pub(super) has_successor_started: bool,
    /// Set once a callback, or the lack of an owner, holds the state up.
    pub(super) wait: Option<Wait>,
    /// Whether the copy has lost a conflict with a duplicate, which is to merge its state.
    pub(crate) has_lost_conflict: bool,
    /// The serial number of the view in which the child's home ordered this copy to move or to yield.
    pub(super) grant_view: u64,
    pub(super) sending: Option<Sending>,
    /// For a kept state, the fencing token of the copy that produced it. The registry may show a later token, from a
    /// local copy that was started to take the state back.
    pub(super) token: Option<Token>,
    /// Whether the state was proven to be the newest after a loss of quorum, and has not been offered since.
    pub(super) is_proven_newest: bool,
    pub(super) identity: StateIdentity,
    state: Option<Bytes>,
    pub(super) checksum: u64,
    /// The belongings that the driver has reported ahead of the snapshot.
    pub(super) belongings: Option<Box<Belongings>>,
    /// Whether the move has stayed undecided for so long that calls no longer wait for it.
    pub(super) is_stuck: bool,
    /// Whether the state has never served on this node, so that each try is a trial of this node.
    pub(crate) is_deposit: bool,
}

impl Source {
    /// A copy that was just asked for its snapshot, and has `limit` to return it.
    pub(crate) fn new(key: Key, attempt: u32, now: Time, limit: Duration) -> Self {
        Self {
            key,
            attempt,
            stage: Stage::Freezing,
            pending: None,
            frozen_since: now,
            stage_deadline: Some(now + limit),
            has_successor_started: false,
            wait: None,
            has_lost_conflict: false,
            grant_view: 0,
            sending: None,
            token: None,
            is_proven_newest: false,
            identity: StateIdentity::default(),
            state: None,
            checksum: 0,
            belongings: None,
            is_stuck: false,
            is_deposit: false,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let repeat = self.sending.as_ref().map(|sending| sending.resend_at);
        [self.stage_deadline, repeat].into_iter().flatten().min()
    }

    /// Stores the snapshot and its checksum.
    pub(crate) fn set_snapshot(&mut self, state: Bytes) {
        self.checksum = stable_hash(&state);
        self.state = Some(state);
    }

    /// Whether the copy has yet to return its snapshot.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        matches!(self.stage, Stage::Freezing | Stage::Saving)
    }

    /// Whether a snapshot is still of use. One that comes after its timeout saves the state if the copy fails to resume.
    pub(super) fn takes_snapshot(&self) -> bool {
        self.awaits_snapshot() || self.stage == Stage::Resuming && self.state.is_none()
    }

    /// Whether the move waits for the copy's earlier work.
    pub(super) fn is_busy(&self) -> bool {
        self.stage == Stage::Freezing && self.pending == Some(PendingSnapshot::Busy)
    }

    /// Whether the copy's mailbox still takes messages, which then return with the snapshot. A sender that waited for
    /// the successor instead might be the very callback that the snapshot waits for.
    pub(crate) fn has_open_mailbox(&self) -> bool {
        matches!(self.stage, Stage::Freezing | Stage::Resuming) && self.pending.is_some()
    }

    pub(crate) fn state(&self) -> Option<&Bytes> {
        self.state.as_ref()
    }

    /// The snapshot bytes that count against the budget. A frozen copy's snapshot does not count after `Commit`: such a
    /// move may stay undecided for a long time and must not block others, and the snapshot only duplicates the copy's
    /// state.
    pub(crate) fn bytes_held(&self) -> usize {
        let is_spare = self.stage == Stage::Frozen && self.is_committed();
        self.state.as_ref().filter(|_| !is_spare).map_or(0, Bytes::len)
    }

    /// Whether the successor is known to have served, so that this state is no longer needed.
    pub(super) fn is_delivered(&self) -> bool {
        let has_served = |sending: &Sending| sending.committed && sending.has_receiver_served == Some(true);
        self.sending.as_ref().is_some_and(has_served)
    }

    /// Whether the successor was sent `Commit`.
    pub(crate) fn is_committed(&self) -> bool {
        self.sending.as_ref().is_some_and(|sending| sending.committed)
    }

    /// Whether calls wait for the outcome of the move. A successor that is known to be slow takes none yet, and its
    /// callback may be waiting for a sender whose cast only this node can confirm.
    pub(crate) fn holds_calls(&self) -> bool {
        !self.is_stuck || self.wait.is_some()
    }

    /// The member that the state was offered to.
    pub(crate) fn receiver(&self) -> Option<&Member> {
        self.sending.as_ref().map(|sending| &sending.to.0)
    }

    /// The next messages to send: first the offer, then chunks as far as the receiver's window allows.
    pub(crate) fn next_messages(&mut self, now: Time, past: Option<WirePast>) -> alloc::vec::Vec<HandoverStep> {
        let mut parts = alloc::vec::Vec::new();
        let Some(sending) = &mut self.sending else { return parts };
        let Some(state) = &self.state else { return parts };
        if !sending.offered {
            sending.offered = true;
            let len = state.len() as u64;
            let checksum = self.checksum;
            let why = sending.purpose.clone();
            let StateIdentity { id, included_ids: includes, belongings, clock_offset, .. } = self.identity.clone();
            let sent_at = Time(now.0.saturating_sub_signed(clock_offset));
            let past = past.map(Box::new);
            parts.push(HandoverStep::Offer(WireOffer { len, checksum, why, id, includes, belongings, sent_at, past }));
        }

        while sending.sent < sending.window_end.min(state.len()) {
            let end = (sending.sent + limits::CHUNK).min(state.len());
            let bytes = state.slice(sending.sent..end);
            parts.push(HandoverStep::Chunk { offset: sending.sent as u64, bytes });
            sending.sent = end;
        }

        if !parts.is_empty() {
            sending.resend_at = now + RESEND_INTERVAL;
        }

        parts
    }

    /// Resends the offer, or `Commit` if that was already sent, and schedules the next retransmission after `wait`. A
    /// receiver that knows the transfer answers with the offset that it has reached; any other receiver starts from
    /// zero.
    pub(crate) fn resend(
        &mut self,
        now: Time,
        wait: Duration,
        past: Option<WirePast>,
    ) -> alloc::vec::Vec<HandoverStep> {
        let Some(sending) = &mut self.sending else { return alloc::vec::Vec::new() };
        let parts = if sending.committed {
            alloc::vec![HandoverStep::Commit]
        } else {
            sending.offered = false;
            sending.acked = 0;
            sending.sent = 0;
            sending.window_end = 0;
            self.next_messages(now, past)
        };

        if let Some(sending) = &mut self.sending {
            sending.resend_at = now + wait;
        }

        parts
    }

    /// Records that the receiver has all bytes up to `upto`, and has room up to `granted`. Returns whether it has
    /// acknowledged further bytes.
    pub(crate) fn acknowledged(&mut self, now: Time, upto: u64, granted: u64) -> bool {
        let len = self.bytes_held();
        let Some(sending) = &mut self.sending else { return false };

        let upto = usize::try_from(upto).unwrap_or(usize::MAX).min(len);
        // Progress postpones the retransmission, but the final `Ack` does not: the `Taken` message that follows it may
        // already have been lost.
        let has_advanced = upto > sending.acked;
        if has_advanced && upto < len {
            sending.resend_at = now + RESEND_INTERVAL;
        }

        sending.acked = sending.acked.max(upto);
        sending.sent = sending.sent.max(sending.acked);
        sending.window_end = sending.window_end.max(usize::try_from(granted).unwrap_or(usize::MAX).min(len));
        has_advanced
    }
}

/// The sender's side of a state transfer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sending {
    pub(super) to: InstanceRef,
    pub(super) purpose: StateUse,
    /// The receiver's fencing token, as (lineage, counter), when it was chosen. Its successors have later tokens.
    pub(super) receiver_token: (u32, u64),
    /// `Commit` was sent.
    pub(super) committed: bool,
    /// Whether the receiver has served, or its node keeps the state. `None` until the receiver's node reports that, or
    /// the receiver's end.
    pub(super) has_receiver_served: Option<bool>,
    /// Whether the receiver's node takes the state as a deposit.
    pub(super) is_deposited: bool,
    offered: bool,
    acked: usize,
    sent: usize,
    window_end: usize,
    pub(super) resend_at: Time,
}

impl Sending {
    pub(super) fn has_chunks_under_way(&self) -> bool {
        !self.committed && self.sent > self.acked
    }

    pub(crate) fn new(to: InstanceRef, token: (u32, u64), why: StateUse, now: Time) -> Self {
        let repeat_at = now + RESEND_INTERVAL;
        Self {
            to,
            receiver_token: token,
            purpose: why,
            committed: false,
            has_receiver_served: None,
            is_deposited: false,
            offered: false,
            acked: 0,
            sent: 0,
            window_end: 0,
            resend_at: repeat_at,
        }
    }
}
