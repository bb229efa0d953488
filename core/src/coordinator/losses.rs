//! Reports the losses of a node that leaves this hub. The node keeps their account: see [`crate::node::leave`].

use alloc::vec::Vec;
use core::mem;

use crate::api::status::LeaveAccount;
use crate::api::status::account::{Loss, Lost};
use crate::coordinator::Hub;
use crate::driver::{DropCause, Effects, StopReason};
use crate::id::ChildId;
use crate::registry::Key;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, Phase, RowState};

impl Hub {
    /// Keeps all losses from now on, for [`Hub::take_losses`].
    pub(crate) fn keep_losses(&mut self) {
        self.losses.get_or_insert_default();
    }

    pub(crate) fn forget_losses(&mut self) {
        self.losses = None;
    }

    pub(crate) fn keeps_losses(&self) -> bool {
        self.losses.is_some()
    }

    /// Whether members have dropped out without a leave, so that they may still run behind a cut.
    pub(crate) fn has_lost_members(&self) -> bool {
        !self.site.quorum().lost_members().is_empty()
    }

    pub(crate) fn take_losses(&mut self) -> Vec<Lost> {
        self.losses.as_mut().map(mem::take).unwrap_or_default()
    }

    pub(crate) fn note_loss(&mut self, id: ChildId, loss: Loss) {
        // The next instance repeats the work of one that never served.
        let is_work = matches!(loss, Loss::Running | Loss::Callbacks(_) | Loss::Tasks(_));
        if is_work && self.has_unserved_instance(&Key::new(&id)) {
            return;
        }

        if let Some(losses) = &mut self.losses {
            let kind = self.site.registry.winner(&Key::new(&id)).map(|start| start.spec.kind.clone());
            losses.push(Lost { id, kind, loss });
        }
    }

    pub(super) fn has_unserved_instance(&self, key: &Key) -> bool {
        let Some(row) = self.site.registry.own_row(key) else { return false };
        let local = self.site.supervisor.get(row.sequence);
        row.state != RowState::Running && local.is_some_and(|local| !local.has_ceased_to_serve)
    }

    /// Takes the losses that the parts have found in this step.
    pub(super) fn collect_losses(&mut self, step: &mut Step<'_>) {
        if self.losses.is_none() {
            return;
        }

        for (id, loss) in mem::take(&mut step.losses) {
            self.note_loss(id, loss);
        }
        for (id, cause, count) in mem::take(&mut step.dropped) {
            if self.is_loss_of_move(&Key::new(&id), cause) {
                self.note_loss(id, Loss::Casts(count));
            }
        }
    }

    /// Whether the child would have kept these casts, had it stayed.
    fn is_loss_of_move(&self, key: &Key, cause: DropCause) -> bool {
        match cause {
            DropCause::Link
            | DropCause::BacklogFull
            | DropCause::Expired
            | DropCause::Left
            | DropCause::Unconfirmed => true,
            // A serving child drops casts for these causes too.
            DropCause::MailboxFull | DropCause::Encoding => {
                let running = self.site.registry.own_row(key).filter(|row| row.state == RowState::Running);
                running.is_none_or(|row| self.migrations.source(row.sequence).is_some())
            }
            DropCause::Ended => false,
            // These causes count belongings, and no casts.
            DropCause::Unsupported | DropCause::Timer | DropCause::Watch => false,
        }
    }

    /// Notes the state of an instance that has failed in its move, as by a panic in the callback for its snapshot. The
    /// back-off follows a snapshot that has failed.
    pub(super) fn note_losses_of_failure(&mut self, key: &Key, sequence: u64) {
        let was_moving = self.migrations.source(sequence).is_some() || self.site.supervisor.is_backing_off(key);
        if was_moving && self.has_only_state(key, sequence) {
            self.note_loss(key.id.clone(), Loss::State);
        }
    }

    /// Notes the losses of a stop. Call it while the instance's row and its transfer are unchanged.
    pub(super) fn note_losses_of_stop(&mut self, key: &Key, sequence: u64, why: StopReason) {
        if self.losses.is_none() {
            return;
        }

        let is_unplaced = why == StopReason::Leaving && !self.site.serves_elsewhere(key);
        if is_unplaced {
            self.note_loss(key.id.clone(), Loss::Unplaced);
        }

        // The other reasons lose no state that should live on, or a lock keeps the state.
        let is_kept = self.migrations.outlives_copy(sequence);
        if (is_unplaced || why == StopReason::Moved) && !is_kept && self.has_only_state(key, sequence) {
            self.note_loss(key.id.clone(), Loss::State);
        }
    }

    /// Ends the wait for everything that is still on this node, and notes its loss.
    pub(crate) fn give_up_rest(&mut self, now: Time, effects: &mut Effects) {
        let step = &mut Step::new(self.site.config().id.clone(), now, effects);
        self.calls.abandon_backlogs(step);

        for (sequence, local) in self.site.supervisor.iter() {
            if !local.is_placeholder() {
                step.losses.push((local.key.id.clone(), Loss::Running));
            }
            if self.has_only_state(&local.key, sequence) {
                step.losses.push((local.key.id.clone(), Loss::State));
            }
        }
        self.collect_losses(step);
    }

    /// Whether a local instance or its snapshot has a state that handover should carry, and that no other node has.
    fn has_only_state(&self, key: &Key, sequence: u64) -> bool {
        let is_running = self
            .site
            .registry
            .own_row(key)
            .is_some_and(|row| row.state == RowState::Running);
        let unsent = self.migrations.has_unsent_state(sequence);
        let is_orphan = self.migrations.holds_orphan(&self.site, key, sequence);
        (unsent.unwrap_or(is_running) || is_orphan) && self.site.move_settings(key).hands_over
    }

    /// Sends the account to the members that stay, since this node's counters and findings end with it.
    pub(crate) fn send_account(&self, now: Time, account: &LeaveAccount, effects: &mut Effects) {
        let step = &mut Step::new(self.site.config().id.clone(), now, effects);
        for peer in self.site.peers.accepted() {
            let stays = peer.phase() != Some(Phase::Leaving);
            if stays {
                // A full link may be the very cause of the loss, so the account must not wait in its queue.
                step.send_priority(&peer.member, HubMessage::LeaveAccount(account.losses()));
            }
        }
    }
}
