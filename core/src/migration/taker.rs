//! A copy of a child on this node that takes over the state of another copy.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smol_str::SmolStr;

use super::{InstanceRef, RECEIVE_WINDOW_BYTES, Source, StateIdentity};
use crate::driver::StateUse;
use crate::hashing::stable_hash;
use crate::registry::Key;
use crate::time::Time;

/// How long a receiver waits for the next chunk. The source retransmits four times in that period.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);

/// The progress of an incoming transfer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TransferStage {
    /// Chunks are still missing.
    Receiving,
    /// The copy was given the state, and must accept it by this deadline.
    Delivering(Time),
    /// The copy has accepted the state, or has failed to.
    Finished(Result<(), SmolStr>),
}

impl TransferStage {
    /// Whether the copy has the state.
    pub(crate) fn is_accepted(&self) -> bool {
        matches!(self, TransferStage::Finished(Ok(())))
    }
}

/// A sender's offer to transfer a child's state to a copy on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Offer {
    /// The instance that offers the state.
    pub(super) source_instance: InstanceRef,
    pub(super) attempt: u32,
    pub(super) len: u64,
    pub(super) checksum: u64,
    pub(super) purpose: StateUse,
    pub(super) state: StateIdentity,
}

/// An incoming transfer of a state to a copy on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    /// The instance that sends the state.
    pub(super) source_instance: InstanceRef,
    pub(super) attempt: u32,
    pub(super) purpose: StateUse,
    pub(super) stage: TransferStage,
    /// When the transfer times out unless a chunk arrives.
    chunk_deadline: Time,
    len: usize,
    pub(super) checksum: u64,
    pub(super) state: StateIdentity,
    received: Vec<u8>,
    /// The whole state, which a standby holds until it serves, in case its sender is lost.
    pub(super) snapshot: Option<Bytes>,
}

impl Transfer {
    pub(crate) fn new(from: InstanceRef, attempt: u32, why: StateUse, len: usize, checksum: u64, now: Time) -> Self {
        let stage = TransferStage::Receiving;
        Self {
            source_instance: from,
            attempt,
            purpose: why,
            stage,
            chunk_deadline: now + CHUNK_TIMEOUT,
            len,
            checksum,
            state: StateIdentity::default(),
            received: Vec::new(),
            snapshot: None,
        }
    }

    /// The number of bytes received, and the offset up to which the source may send.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let got = if self.stage == TransferStage::Receiving {
            self.received.len()
        } else {
            self.len
        };
        (got as u64, got.saturating_add(RECEIVE_WINDOW_BYTES).min(self.len) as u64)
    }

    /// Appends the next chunk. Duplicate and out-of-order chunks are dropped.
    pub(crate) fn append_chunk(&mut self, offset: u64, bytes: &Bytes, now: Time) {
        self.chunk_deadline = now + CHUNK_TIMEOUT;
        let fits = bytes.len() <= self.len - self.received.len().min(self.len);
        if self.stage != TransferStage::Receiving || offset != self.received.len() as u64 || !fits {
            return;
        }

        if self.received.capacity() - self.received.len() < bytes.len() {
            // Allocate as data arrives, so that an announced length alone costs no memory.
            let more = self
                .received
                .len()
                .max(RECEIVE_WINDOW_BYTES)
                .min(self.len - self.received.len());
            self.received.reserve_exact(more.max(bytes.len()));
        }
        self.received.extend_from_slice(bytes);
    }

    /// Once all chunks have arrived, returns the state or a checksum error. Later calls return `None`.
    pub(crate) fn take_complete_state(&mut self, until: Time) -> Option<Result<Bytes, SmolStr>> {
        if self.stage != TransferStage::Receiving || self.received.len() < self.len {
            return None;
        }

        let state = Bytes::from(core::mem::take(&mut self.received));
        if stable_hash(&state) != self.checksum {
            let reason = SmolStr::new_static("its checksum is not that of the state which was sent");
            self.stage = TransferStage::Finished(Err(reason.clone()));
            return Some(Err(reason));
        }

        self.stage = TransferStage::Delivering(until);
        Some(Ok(state))
    }
}

/// How far a standby that has its state has come in beginning to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Beginning {
    NotAsked,
    /// The standby runs its callback, and may claim resources. It handles nothing.
    Asked,
    /// The callback has succeeded.
    Done,
}

/// A copy that receives a state: a standby for its predecessor, or a serving copy that merges a superseded copy's
/// state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Taker {
    pub(super) key: Key,
    pub(super) is_standby: bool,
    pub(super) beginning: Beginning,
    /// Whether the predecessor had already ended, leaving a kept state, when this copy was started.
    pub(super) inherits_kept_state: bool,
    /// The serial number of the view in which this copy's fencing token was issued.
    pub(super) token_view: u64,
    pub(super) transfer: Option<Transfer>,
    /// Until when this copy counts against the budget for concurrent moves if no state is offered to it. The limit is
    /// needed because its predecessor may never produce a snapshot.
    pub(super) holds_slot_until: Option<Time>,
    /// The state that this node had kept from an ended copy, and passes to this copy. It is retained until this copy
    /// serves, in case this copy fails.
    pub(super) inherited_state: Option<Source>,
}

impl Taker {
    pub(crate) fn new(key: Key, stands_by: bool, view: u64) -> Self {
        Self {
            key,
            is_standby: stands_by,
            beginning: Beginning::NotAsked,
            inherits_kept_state: false,
            token_view: view,
            transfer: None,
            holds_slot_until: None,
            inherited_state: None,
        }
    }

    /// A standby that counts against the budget until `until`, or for as long as it has a transfer.
    pub(crate) fn standby(key: Key, inherits: bool, view: u64, until: Time) -> Self {
        Self {
            inherits_kept_state: inherits,
            holds_slot_until: Some(until),
            ..Self::new(key, true, view)
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let transfer = self.transfer.as_ref()?;
        match transfer.stage {
            TransferStage::Delivering(until) => Some(until),
            // A standby needs no timeout: the child's home acts when the predecessor is removed from the registry.
            TransferStage::Receiving => (!self.is_standby).then_some(transfer.chunk_deadline),
            TransferStage::Finished(_) => None,
        }
    }

    /// Whether this copy counts against the budget for concurrent moves.
    pub(crate) fn holds_slot(&self) -> bool {
        // The callback may wait for another child, whose move needs the place.
        if self.beginning != Beginning::NotAsked {
            return false;
        }

        // A state from this node is there from the start, however long that start hangs.
        let is_receiving = self.transfer.is_some() && self.inherited_state.is_none();
        is_receiving || self.holds_slot_until.is_some()
    }

    /// The size of a state in bytes while it is on its way from another node. A slow callback must not hold the room that
    /// other stopped children wait for.
    pub(crate) fn incoming_bytes(&self) -> usize {
        let under_way =
            |transfer: &&Transfer| transfer.stage == TransferStage::Receiving && self.inherited_state.is_none();
        self.transfer.as_ref().filter(under_way).map_or(0, |transfer| transfer.len)
    }

    /// The transfer, if it is of this source and attempt.
    pub(crate) fn transfer_of(&mut self, from: &InstanceRef, attempt: u32) -> Option<&mut Transfer> {
        self.transfer
            .as_mut()
            .filter(|transfer| transfer.source_instance == *from && transfer.attempt == attempt)
    }
}
