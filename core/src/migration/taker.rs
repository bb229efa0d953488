//! A copy of a child on this node that takes over the state of another copy.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smol_str::SmolStr;

use super::{Identity, Source, Target, WINDOW};
use crate::hashing::stable_hash;
use crate::protocol::StateUse;
use crate::registry::Key;
use crate::time::Time;

/// How long a receiver waits for the next chunk. The source retransmits four times in that period.
const IDLE: Duration = Duration::from_secs(2);

/// The progress of an incoming transfer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TransferStage {
    /// Chunks are still missing.
    Receiving,
    /// The copy was given the state, and must accept it by this deadline.
    Giving(Time),
    /// The copy has accepted the state, or has failed to.
    Taken(Result<(), SmolStr>),
}

impl TransferStage {
    /// Whether the copy has the state.
    pub(crate) fn is_taken(&self) -> bool {
        matches!(self, TransferStage::Taken(Ok(())))
    }
}

/// A sender's offer to transfer a child's state to a copy on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Offer {
    /// The instance that offers the state.
    pub(super) from: Target,
    pub(super) attempt: u32,
    pub(super) len: u64,
    pub(super) checksum: u64,
    pub(super) why: StateUse,
    pub(super) state: Identity,
}

/// An incoming transfer of a state to a copy on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    /// The instance that sends the state.
    pub(super) from: Target,
    pub(super) attempt: u32,
    pub(super) why: StateUse,
    pub(super) stage: TransferStage,
    /// When the transfer times out unless a chunk arrives.
    idle_at: Time,
    len: usize,
    pub(super) checksum: u64,
    pub(super) state: Identity,
    got: Vec<u8>,
}

impl Transfer {
    pub(crate) fn new(from: Target, attempt: u32, why: StateUse, len: usize, checksum: u64, now: Time) -> Self {
        let stage = TransferStage::Receiving;
        Self {
            from,
            attempt,
            why,
            stage,
            idle_at: now + IDLE,
            len,
            checksum,
            state: Identity::default(),
            got: Vec::new(),
        }
    }

    /// The number of bytes received, and the offset up to which the source may send.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let got = if self.stage == TransferStage::Receiving { self.got.len() } else { self.len };
        (got as u64, got.saturating_add(WINDOW).min(self.len) as u64)
    }

    /// Appends the next chunk. Duplicate and out-of-order chunks are dropped.
    pub(crate) fn part(&mut self, offset: u64, bytes: &Bytes, now: Time) {
        self.idle_at = now + IDLE;
        let fits = bytes.len() <= self.len - self.got.len().min(self.len);
        if self.stage != TransferStage::Receiving || offset != self.got.len() as u64 || !fits {
            return;
        }
        if self.got.capacity() - self.got.len() < bytes.len() {
            // Allocate as data arrives, so that an announced length alone costs no memory.
            let more = self.got.len().max(WINDOW).min(self.len - self.got.len());
            self.got.reserve_exact(more.max(bytes.len()));
        }
        self.got.extend_from_slice(bytes);
    }

    /// Once all chunks have arrived, returns the state or a checksum error. Later calls return `None`.
    pub(crate) fn complete(&mut self, until: Time) -> Option<Result<Bytes, SmolStr>> {
        if self.stage != TransferStage::Receiving || self.got.len() < self.len {
            return None;
        }
        let state = Bytes::from(core::mem::take(&mut self.got));
        if stable_hash(&state) != self.checksum {
            let reason = SmolStr::new_static("its checksum is not that of the state which was sent");
            self.stage = TransferStage::Taken(Err(reason.clone()));
            return Some(Err(reason));
        }
        self.stage = TransferStage::Giving(until);
        Some(Ok(state))
    }
}

/// A copy that receives a state: a standby for its predecessor, or a serving copy that merges a superseded copy's
/// state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Taker {
    pub(super) key: Key,
    pub(super) stands_by: bool,
    /// Whether the predecessor had already ended, leaving a kept state, when this copy was started.
    pub(super) inherits: bool,
    /// The serial number of the view in which this copy's fencing token was issued.
    pub(super) view: u64,
    pub(super) transfer: Option<Transfer>,
    /// Until when this copy counts against the budget for concurrent moves if no state is offered to it. The limit is
    /// needed because its predecessor may never produce a snapshot.
    pub(super) counts_until: Option<Time>,
    /// The state that this node had kept from an ended copy, and passes to this copy. It is retained until this copy
    /// serves, in case this copy fails.
    pub(super) inherited: Option<Source>,
}

impl Taker {
    pub(crate) fn new(key: Key, stands_by: bool, view: u64) -> Self {
        Self { key, stands_by, inherits: false, view, transfer: None, counts_until: None, inherited: None }
    }

    /// A standby that counts against the budget until `until`, or for as long as it has a transfer.
    pub(crate) fn standby(key: Key, inherits: bool, view: u64, until: Time) -> Self {
        Self { inherits, counts_until: Some(until), ..Self::new(key, true, view) }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let transfer = self.transfer.as_ref()?;
        match transfer.stage {
            TransferStage::Giving(until) => Some(until),
            // A standby needs no timeout: the child's home (its deciding node) acts when the predecessor is removed
            // from the registry.
            TransferStage::Receiving => (!self.stands_by).then_some(transfer.idle_at),
            TransferStage::Taken(_) => None,
        }
    }

    /// Whether this copy counts against the budget for concurrent moves.
    pub(crate) fn is_under_way(&self) -> bool {
        self.transfer.is_some() || self.counts_until.is_some()
    }

    /// The size of the incoming state in bytes, until the copy has accepted or rejected it.
    pub(crate) fn coming(&self) -> usize {
        let under_way = |transfer: &&Transfer| !matches!(transfer.stage, TransferStage::Taken(_));
        self.transfer.as_ref().filter(under_way).map_or(0, |transfer| transfer.len)
    }

    /// The transfer, if it is of this source and attempt.
    pub(crate) fn transfer_of(&mut self, from: &Target, attempt: u32) -> Option<&mut Transfer> {
        self.transfer.as_mut().filter(|transfer| transfer.from == *from && transfer.attempt == attempt)
    }
}
