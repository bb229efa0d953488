//! Shows a member that its plain casts keep arriving.
//!
//! Such casts get no reply. While they fill the buffers of a slow network, which no lane overtakes, the member's own
//! updates wait behind them, and this node seems to ignore those updates. The member would then drop this node from its
//! view. A *receipt*, which is an empty [`CallReport`], counts as progress instead.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::queue::MESSAGE_OVERHEAD;
use crate::id::Member;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{CallReport, HubMessage};

/// Fewer bytes delay no update for long.
const BYTES_PER_RECEIPT: usize = 16 << 10;

/// A member gets at most one receipt in this time.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Receipts {
    /// The bytes of each member's casts since its last receipt.
    bytes: BTreeMap<Member, usize>,
    due_at: Option<Time>,
}

/// The bytes that a cast with this payload counts for.
pub(super) fn weight_of(payload: &[u8]) -> usize {
    payload.len() + MESSAGE_OVERHEAD
}

impl Receipts {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due_at
    }

    pub(super) fn casts_arrived(&mut self, now: Time, from: &Member, bytes: usize) {
        let sum = self.bytes.entry(from.clone()).or_default();
        *sum = sum.saturating_add(bytes);
        if *sum >= BYTES_PER_RECEIPT {
            self.due_at.get_or_insert(now + INTERVAL);
        }
    }

    pub(super) fn member_down(&mut self, member: &Member) {
        self.bytes.remove(member);
    }

    pub(super) fn send_due(&mut self, step: &mut Step<'_>) {
        if self.due_at.take_if(|at| *at <= step.now).is_none() {
            return;
        }

        for (member, _) in self.bytes.extract_if(.., |_, bytes| *bytes >= BYTES_PER_RECEIPT) {
            step.send(&member, HubMessage::CallReport(CallReport::default()));
        }
    }
}
