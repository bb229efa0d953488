//! The state of a copy that has ended: this node keeps it for the next owner, or starts a copy with it again.

use alloc::collections::BTreeMap;

use smol_str::SmolStr;

use crate::api::status::account::Loss;
use crate::config::HubConfig;
use crate::driver::{StateUse, StopReason};
use crate::hook::HookEvent;
use crate::id::NodeId;
use crate::migration::{HandoverAction, InstanceRef, Migrations, MoveBudget, Source, Stage, Transfer, TransferStage};
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::step::{Step, truncate_error};
use crate::time::Time;
use crate::wire::protocol::RowState;

impl Migrations {
    pub(crate) fn lost_states(&self) -> u64 {
        self.lost_states
    }

    /// How many of this node's states each member has confirmed as deposits.
    pub(crate) fn keepers(&self) -> &BTreeMap<NodeId, u64> {
        &self.keepers
    }

    pub(crate) fn is_frozen(&self, sequence: u64) -> bool {
        self.source(sequence).is_some_and(|source| source.stage == Stage::Frozen)
    }

    /// Whether a migrating copy or a kept state has contents with which no successor serves. `None` for any other
    /// instance.
    pub(crate) fn has_unsent_state(&self, sequence: u64) -> Option<bool> {
        let inherited = || self.taker(sequence)?.inherited_state.as_ref();
        let source = self.source(sequence).or_else(inherited)?;
        let is_empty = source.state().is_some_and(|state| state.is_empty());
        Some(!source.is_delivered() && !is_empty)
    }

    /// Whether this node keeps the snapshot of an instance when the instance ends.
    pub(crate) fn outlives_copy(&self, sequence: u64) -> bool {
        self.inherits(sequence) || self.source(sequence).is_some_and(|source| source.stage == Stage::Ending)
    }

    /// Handles the exit of a copy. Returns true if it was frozen, and its successor may yet need the snapshot.
    pub(crate) fn frozen_copy_exited(&mut self, sequence: u64) -> bool {
        let source = self
            .source_mut(sequence)
            .filter(|source| source.stage == Stage::Frozen && !source.is_delivered());
        let Some(source) = source else { return false };
        source.enter_ending();
        true
    }

    /// Whether a standby takes over a state that this node has kept.
    pub(crate) fn inherits(&self, sequence: u64) -> bool {
        self.taker(sequence).is_some_and(|taker| taker.inherited_state.is_some())
    }

    /// Whether this node keeps the state of a copy that has just ended.
    pub(crate) fn keeps_state(&self, site: &Site, key: &Key, sequence: u64) -> bool {
        let ending = self.source(sequence).is_some_and(|source| source.stage == Stage::Ending)
            && !sabotaged!(site.config(), ForgetState);
        let Some(record) = site.registry.record(key) else { return false };
        ending && record.own_row().is_some_and(|mine| record.has(mine.dot()))
    }

    /// Begins to keep the state of an ended copy.
    pub(crate) fn keep_state(&mut self, now: Time, site: &Site, key: &Key, sequence: u64) {
        let span = site.move_settings(key).state_ttl;
        let token = site.registry.own_row(key).map(|row| site.registry.token(row));
        if let Some(source) = self.source_mut(sequence) {
            source.enter_kept(now + span);
            // A state that was already kept once retains its original token.
            source.token = source.token.take().or(token);
        }
    }

    /// Drops a state that no copy has taken over, and reports the loss with a `MigrationFailed` event.
    pub(crate) fn lose_state(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
        reason: &str,
    ) -> Option<HandoverAction> {
        self.report_lost(step, site, key, reason);
        self.drop_state(step, site.config(), sequence)
    }

    pub(crate) fn report_lost(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, reason: &str) {
        self.lost_states += 1;
        let sequence = site.registry.own_row(key).map(|row| row.sequence);
        if sequence.is_none_or(|sequence| self.has_unsent_state(sequence) != Some(false)) {
            step.losses.push((key.id.clone(), Loss::State));
        }

        let node = site.successor(key).unwrap_or_else(|| site.me.node.clone());
        let reason = truncate_error(SmolStr::new(reason));
        step.emit_hook(HookEvent::MigrationFailed { id: key.id.clone(), node, reason });
    }

    /// Drops the state of an instance, and stops the instance if it has not ended yet.
    pub(super) fn drop_state(
        &mut self,
        step: &mut Step<'_>,
        config: &HubConfig,
        sequence: u64,
    ) -> Option<HandoverAction> {
        self.abort_sending(step, config, sequence);
        self.end_saving(step, config, sequence);
        self.proof.forget_instance(sequence);
        if let Some(taker) = self.taker_mut(sequence) {
            taker.inherited_state = None;
        }
        self.release_snapshot(sequence);

        Some(HandoverAction::Discard)
    }

    /// Ends a standby, or drops a kept state, if its child no longer uses handover, since no node would ever order the
    /// handover's next step.
    pub(crate) fn drop_handover(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        mine: &Row,
    ) -> Option<HandoverAction> {
        let is_kept = mine.state == RowState::Kept;
        if !(is_kept || self.is_standby(mine.sequence)) || site.move_settings(key).hands_over {
            return None;
        }

        if is_kept {
            self.lose_state(step, site, key, mine.sequence, "the hub no longer hands states over")
        } else {
            Some(HandoverAction::Stop(StopReason::NotNeeded))
        }
    }

    /// Decides whether a copy may start now with the state that this node has kept.
    pub(super) fn may_reclaim_state(
        &mut self,
        now: Time,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        if site.quorum().is_locked() || site.supervisor.is_backing_off(key) {
            return None;
        }
        if let Some(until) = self.await_turn(now, site, key, sequence) {
            return Some(HandoverAction::AwaitTurn(until));
        }

        self.admit_or_queue(site.config(), MoveBudget::Inherit, key)
            .then_some(HandoverAction::Reclaim)
    }

    /// Passes the kept state of an ended local copy to a new local copy, as a transfer that has already arrived.
    pub(crate) fn inherit(&mut self, now: Time, sequence: u64, from: InstanceRef, left: Source) {
        let Some((taker, state)) = self.taker_mut(sequence).zip(left.state()) else { return };
        let mut transfer = Transfer::new(from, 0, StateUse::Handover, state.len(), left.checksum, now);
        transfer.state = left.identity.clone();
        transfer.append_chunk(0, state, now);
        taker.transfer = Some(transfer);
        let is_retry = left.wait.is_some();
        taker.inherited_state = Some(left);

        if is_retry {
            self.retrying.insert(sequence);
        }
    }

    /// Handles a copy that was started with a state kept on this node, but ended before serving: the node keeps the
    /// state again if it can. Returns whether the state is kept.
    pub(crate) fn keep_inherited_state(&mut self, site: &Site, key: &Key, sequence: u64) -> bool {
        let inherited = self.taker_mut(sequence).and_then(|taker| taker.inherited_state.take());
        let Some(mut left) = inherited else { return false };
        left.enter_ending_after_try();
        self.heal.take_past(sequence, left.identity.past, false);
        self.add_source(sequence, left);

        let kept = self.keeps_state(site, key, sequence);
        if kept {
            self.end_taker(sequence);
        } else {
            self.end_source(sequence);
        }

        kept
    }

    /// Gives a started copy the state that this node had kept, then lets it serve. If a partition has left another
    /// serving copy, which may have merged the state, the new copy is aborted and the state is kept again.
    pub(super) fn serve_inherited(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        let taker = self.taker(sequence).filter(|taker| taker.inherited_state.is_some());
        let transfer = taker.and_then(|taker| taker.transfer.as_ref())?;
        if site.supervisor.is_starting(sequence) || !site.view.is_complete() || site.quorum().is_locked() {
            return None;
        }

        match transfer.stage {
            TransferStage::Delivering(_) | TransferStage::Finished(Err(_)) => None,
            _ if site.serves_elsewhere(key) => Some(HandoverAction::Abort),
            TransferStage::Receiving => self.deliver_if_complete(step, site, key, sequence),
            TransferStage::Finished(Ok(())) => Some(HandoverAction::Serve),
        }
    }
}
