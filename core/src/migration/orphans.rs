//! The snapshot of a successor that ends before it has served. While the sender is a member, the sender has the state
//! too, and goes on with it. Once the sender is gone, the snapshot is an *orphan*: the only copy of the state, which
//! this node must keep.

use alloc::vec::Vec;
use core::time::Duration;

use crate::id::{Member, NodeId};
use crate::migration::{Migrations, Source};
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::time::Time;
use crate::wire::protocol::RowState;

impl Migrations {
    /// Decides on the snapshot of a standby that fails or is stopped. The decision is final: a sender resumes once it
    /// sees the standby's end, so the snapshot is stale even if that sender is lost a moment later.
    pub(crate) fn keep_orphaned_snapshot(&mut self, now: Time, site: &Site, key: &Key, sequence: u64) {
        if self.holds_orphan(site, key, sequence) {
            self.adopt_snapshot(now, sequence);
        }
        self.release_snapshot(sequence);
    }

    /// Whether a standby's snapshot is the only copy of its state.
    pub(crate) fn holds_orphan(&self, site: &Site, key: &Key, sequence: u64) -> bool {
        let Some(sender) = self.sender_of_snapshot(sequence) else { return false };
        let has_state = |row: &Row| matches!(row.state, RowState::Running | RowState::Kept);
        let is_sender_gone = !site.view.has_member(sender) && !site.registry.peer_rows(key).any(has_state);

        // A lock has lost the sender from view, but the sender may be in the majority.
        is_sender_gone && !site.quorum().is_locked()
    }

    /// Handles an order to stop a standby. Without the order to serve, the standby's move may have been aborted.
    pub(crate) fn standby_is_stopped(&mut self, now: Time, site: &Site, key: &Key, sequence: u64) {
        if self.is_beginning(sequence) {
            self.keep_orphaned_snapshot(now, site, key, sequence);
        }
        self.release_snapshot(sequence);
    }

    /// Keeps the snapshots whose senders were gone before this node lost its quorum.
    pub(super) fn keep_orphans_through_lock(&mut self, now: Time, site: &Site) {
        let Some(last) = self.proof.last_complete_view() else { return };
        let is_orphan = |sequence: &u64| {
            let was_member = |node: &NodeId| last.other_member_terms.keys().any(|member| member.node == *node);
            let sender = self.sender_of_snapshot(*sequence);
            sender.is_some_and(|sender| !was_member(&sender.node)) && self.is_beginning(*sequence)
        };

        let orphans: Vec<u64> = self.takers.sequences().filter(is_orphan).collect();
        for sequence in orphans.into_iter().filter(|sequence| !site.is_ending(*sequence)) {
            self.adopt_snapshot(now, sequence);
        }
    }

    fn sender_of_snapshot(&self, sequence: u64) -> Option<&Member> {
        let transfer = self.taker(sequence)?.transfer.as_ref()?;
        transfer.snapshot.as_ref().map(|_| &transfer.source_instance.0)
    }

    pub(super) fn release_snapshot(&mut self, sequence: u64) {
        if let Some(transfer) = self.taker_mut(sequence).and_then(|taker| taker.transfer.as_mut()) {
            transfer.snapshot = None;
        }
    }

    /// Treats a standby's snapshot like a state that this node has kept, so that the snapshot outlives the standby.
    pub(super) fn adopt_snapshot(&mut self, now: Time, sequence: u64) {
        let attempt = self.next_attempt();
        let Some(taker) = self.taker_mut(sequence) else { return };
        let Some(transfer) = &mut taker.transfer else { return };
        let Some(snapshot) = transfer.snapshot.take() else { return };

        let mut source = Source::new(taker.key.clone(), attempt, now, Duration::ZERO);
        source.stage_deadline = None;
        source.identity = transfer.state.clone();
        source.set_snapshot(snapshot);
        source.wait_as_deposit(now);
        taker.inherited_state = Some(source);

        // A sender that returns from a lock must not go on with its own copy of this state.
        self.proof.history.standby_served(sequence);
    }
}
