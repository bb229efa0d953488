//! The state of a copy that has ended: this node keeps it for the next owner, or starts a copy with it again.

use smol_str::SmolStr;

use crate::driver::StopReason;
use crate::handover::{Room, Source, Stage, Target, Transfer, TransferStage};
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::protocol::{Act, RowState, StateUse};
use crate::registry::Key;
use crate::time::Time;

impl Hub {
    /// Whether this node keeps the state of a copy that has just ended.
    pub(crate) fn keeps(&self, key: &Key, sequence: u64) -> bool {
        let ending = self.migrations.source(sequence).is_some_and(|source| source.stage == Stage::Ending)
            && !sabotaged!(self, ForgetState);
        let Some(record) = self.registry.record(key).filter(|_| ending) else { return false };
        record.winner().zip(record.mine()).is_some_and(|(winner, mine)| winner.dot == mine.dot())
    }

    /// Handles the exit of a copy that is frozen for a handover. Its successor still continues from the snapshot.
    /// Returns false if the copy was not frozen.
    pub(crate) fn frozen_copy_exited(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) -> bool {
        let Some(source) = self.migrations.source_mut(sequence) else { return false };
        if source.stage != Stage::Frozen {
            return false;
        }
        if !source.is_committed() {
            (source.stage, source.until) = (Stage::Ending, None);
            self.leave_source(step, key, sequence);
            self.registry.edit_mine(key, |row| row.state = RowState::Stopping);
            self.child_is_hidden(step, key, sequence);
        }
        true
    }

    /// Keeps the state of an ended copy for the child's next owner, and announces the copy's registry row as `Kept`.
    pub(crate) fn keep(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let span = self.way(key).kept_for;
        let token = self.registry.mine(key).map(|row| self.registry.token(row));
        if let Some(source) = self.migrations.source_mut(sequence) {
            source.stage = Stage::Kept;
            // A state that was already kept once expires at its original deadline, and retains its original token.
            source.until.get_or_insert(step.now + span);
            source.token = source.token.take().or(token);
        }
        self.supervisor.keep(sequence);
        self.registry.edit_mine(key, |row| row.state = RowState::Kept);
        self.publish(key);
        step.look_at(key);
    }

    /// Drops a state that no copy has taken over, and reports the loss with a `MigrationFailed` event.
    pub(super) fn lose_state(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, reason: &str) {
        self.report_lost(step, key, reason);
        self.drop_state(step, key, sequence);
    }

    pub(super) fn report_lost(&mut self, step: &mut Step<'_>, key: &Key, reason: &str) {
        self.migrations.lost += 1;
        let node = self.successor(key).unwrap_or_else(|| self.me.node.clone());
        let reason = crate::hub::bounded(SmolStr::new(reason));
        step.hook(HookEvent::MigrationFailed { id: key.id.clone(), node, reason });
    }

    /// Drops the state of an instance, and stops the instance if it has not ended yet. The instance can still be there
    /// only after the hub has lost its quorum.
    pub(super) fn drop_state(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        self.abort_sending(step, sequence);
        self.end_saving(step, key, sequence);
        self.migrations.proof.forget(sequence);
        if let Some(taker) = self.migrations.taker_mut(sequence) {
            taker.inherited = None;
        }
        self.stop_instance(step, key, sequence, StopReason::Locked);
        self.migrations.end_source(sequence);
    }

    /// Starts a copy with the state that this node has kept.
    pub(super) fn reclaim(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if self.quorum.is_locked() || self.supervisor.is_held(key) {
            return;
        }
        if !self.has_room_to(Room::Inherit) {
            return self.migrations.wait(Room::Inherit, key);
        }
        if self.quorum.next_token().is_none() {
            // No fencing token can be issued until the members confirm the view again. Wait for that: without a token
            // the copy would not start, and the state would be lost.
            self.reopen_view(step);
            return self.work.wait(key);
        }
        let left = self.migrations.end_source(sequence);
        self.remove_instance(step, sequence);
        if let Some((begun, left)) = self.start_instance(step, key, &Act::StandBy { inherits: true }).zip(left) {
            self.inherit(step.now, begun, (self.me.clone(), sequence), left);
        }
        self.publish(key);
    }

    /// Passes the kept state of an ended local copy to a new local copy, as a transfer that has already arrived.
    fn inherit(&mut self, now: Time, sequence: u64, from: Target, left: Source) {
        let Some((taker, state)) = self.migrations.taker_mut(sequence).zip(left.state()) else { return };
        let mut transfer = Transfer::new(from, 0, StateUse::Handover, state.len(), left.checksum, now);
        transfer.state = left.identity.clone();
        transfer.part(0, state, now);
        (taker.transfer, taker.inherited) = (Some(transfer), Some(left));
    }

    /// Handles a copy that was started with a state kept on this node, but ended before serving: the node keeps the
    /// state again if it can. Returns whether the state is kept.
    pub(crate) fn leaves_inherited(&mut self, key: &Key, sequence: u64) -> bool {
        let inherited = self.migrations.taker_mut(sequence).and_then(|taker| taker.inherited.take());
        let Some(mut left) = inherited else { return false };
        left.stage = Stage::Ending;
        self.migrations.add_source(sequence, left);
        let kept = self.keeps(key, sequence);
        if kept {
            self.migrations.end_taker(sequence);
        } else {
            self.migrations.end_source(sequence);
        }
        kept
    }

    /// Gives a started copy the state that this node had kept, then lets it serve. If a partition has left another
    /// serving copy, which may have merged the state, the new copy is aborted and the state is kept again.
    pub(crate) fn serve_inherited(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let taker = self.migrations.taker(sequence).filter(|taker| taker.inherited.is_some());
        let Some(transfer) = taker.and_then(|taker| taker.transfer.as_ref()) else { return };
        if self.supervisor.is_starting(sequence) || !self.view.is_complete() || self.quorum.is_locked() {
            return;
        }
        match transfer.stage {
            TransferStage::Giving(_) | TransferStage::Taken(Err(_)) => {}
            _ if self.serves_elsewhere(key) => self.abort_standby(step, key, sequence),
            TransferStage::Receiving => self.give_if_complete(step, key, sequence),
            TransferStage::Taken(Ok(())) => self.serve(step, key, sequence),
        }
    }
}
