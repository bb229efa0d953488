//! The deliberate defects that act on a whole message or tick.

use core::sync::atomic::{AtomicU32, Ordering};
use core::time::Duration;

use crate::config::limits;
use crate::coordinator::Hub;
use crate::driver::StopReason;
use crate::id::Member;
use crate::step::Step;
use crate::wire::protocol::HubMessage;

/// How many needless broadcasts `Chatter` sends on each tick.
const CHATTER_BROADCASTS: usize = 32;

/// How many needless effects `Shout` emits on each tick.
const SHOUT_EFFECTS: usize = 64 * limits::SLICE;

/// `Unrest` stops an instance once the hub has been settled for more anti-entropy rounds than this.
const UNREST_ROUNDS: u32 = 40;

impl Hub {
    /// Injects `AcceptOldBoot`: applies batches of changes from a member's previous incarnation, and replays that
    /// incarnation's last instance records after the restart. Returns whether the message is consumed.
    pub(super) fn applies_old_batches(&mut self, step: &mut Step<'_>, from: &Member, body: &HubMessage) -> bool {
        let HubMessage::Batch { batch, .. } = body else { return false };
        let Some(peer) = self.site.peers.get(&from.node) else {
            return false;
        };
        if peer.member != *from {
            self.apply_batch(step, &from.node, batch);
            return true;
        }

        let known = peer.channel.inbound().current_host.is_some();
        if let Some((boot, late)) = self.defects.batches_to_replay.get(&from.node)
            && known
            && *boot != from.boot
        {
            let late = late.clone();
            self.defects.batches_to_replay.remove(&from.node);
            self.apply_batch(step, &from.node, &late);
        }

        if !batch.rows.is_empty() {
            self.defects
                .batches_to_replay
                .insert(from.node.clone(), (from.boot, batch.clone()));
        }

        false
    }

    /// Injects `Chatter`, `LookAround` or `Shout` on each tick.
    pub(super) fn inject_tick_defects(&mut self, step: &mut Step<'_>) {
        if sabotaged!(self, Chatter) {
            let memory = HubMessage::Memory(self.site.quorum().wire_memory(step.now));
            for _ in 0..CHATTER_BROADCASTS {
                self.site.send_to_all(step, &memory);
            }
        }

        if sabotaged!(self, LookAround) {
            for _ in self.site.peers.keys() {
                self.site.registry.iter().for_each(drop);
            }
        }

        if sabotaged!(self, Shout)
            && let Some(id) = self.local().next().map(|(id, _)| id.clone())
        {
            for _ in 0..SHOUT_EFFECTS {
                self.emit_registry_changed(step, &id);
            }
        }
    }

    /// Injects `OutsideState` or `Unrest` when anti-entropy is due. Returns the extra delay before the next round.
    pub(super) fn inject_sync_defects(&mut self, step: &mut Step<'_>) -> Duration {
        if sabotaged!(self, OutsideState) {
            static COMPARISONS: AtomicU32 = AtomicU32::new(0);
            return Duration::from_micros(COMPARISONS.fetch_add(1, Ordering::Relaxed).into());
        }

        if sabotaged!(self, Unrest) {
            self.inject_stop_when_settled(step);
        }

        Duration::ZERO
    }

    fn inject_stop_when_settled(&mut self, step: &mut Step<'_>) {
        self.defects.settled_rounds = if self.is_settled() { self.defects.settled_rounds + 1 } else { 0 };
        let first = self
            .site
            .supervisor
            .iter()
            .next()
            .map(|(sequence, local)| (sequence, local.key.clone()));

        if self.defects.settled_rounds > UNREST_ROUNDS
            && let Some((sequence, key)) = first
        {
            self.defects.settled_rounds = 0;
            self.stop_instance(step, &key, sequence, StopReason::Superseded);
        }
    }
}
