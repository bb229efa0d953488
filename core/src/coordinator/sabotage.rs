//! The deliberate defects ([`Sabotage`]), which tests switch on to show that their checks catch them. This file has
//! those that need more than a line or two.

use alloc::collections::BTreeMap;
use core::sync::atomic::{AtomicU32, Ordering};
use core::time::Duration;

use crate::config::limits;
use crate::coordinator::{Hub, Step};
use crate::driver::{Effect, StopReason};
use crate::id::{Member, NodeId};
use crate::node::Node;
use crate::protocol::HubMessage;
use crate::registry::{Dot, Key};
use crate::sabotage::Sabotage;

/// State that some of the deliberate defects need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Defects {
    /// For `RetractInsteadOfFilter`: how far each lost member's stream of changes had been received.
    pub(crate) lost_stream_positions: BTreeMap<Member, crate::sync::stream::Inbound>,
    /// For `AcceptOldBoot`: each member's last batch of rows, which is replayed after the member restarts.
    batches_to_replay: BTreeMap<crate::id::NodeId, (crate::id::Boot, alloc::sync::Arc<crate::protocol::Batch>)>,
    pub(super) hoard: alloc::vec::Vec<HubMessage>,
    /// Consecutive anti-entropy rounds during which the hub was settled.
    settled_rounds: u32,
}

impl Node {
    /// Whether a deliberate defect is switched on in any of this node's hubs.
    pub(crate) fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.hubs().any(|hub| hub.is_sabotaged(by))
    }
}

impl Hub {
    pub(crate) fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.config.is_sabotaged(by)
    }

    /// Injects `StartTwice` or `AnswerEarly` after a copy was started.
    pub(super) fn inject_start_defects(&mut self, step: &mut Step<'_>, key: &Key) {
        if sabotaged!(self, StartTwice)
            && let Some(Effect::Start { hub, spec, pid, token, role, standby }) = step.starting.last().cloned()
        {
            let pid = crate::id::Pid { sequence: self.supervisor.add(key.clone()), ..pid };
            step.starting.push(Effect::Start { hub, spec, pid, token, role, standby });
        }
        if sabotaged!(self, AnswerEarly)
            && let Some(row) = self.registry.own_row(key).cloned()
        {
            self.copy_is_up(step, key, &row);
        }
    }

    /// Injects `AcceptOldBoot`: applies batches of changes from a member's previous incarnation, and replays that
    /// incarnation's last instance records after the restart. Returns whether the message is consumed.
    pub(super) fn applies_old_batches(&mut self, step: &mut Step<'_>, from: &Member, body: &HubMessage) -> bool {
        let HubMessage::Batch { batch, .. } = body else { return false };
        let Some(peer) = self.peers.get(&from.node) else {
            return false;
        };
        if peer.member != *from {
            self.apply_batch(step, &from.node, batch);
            return true;
        }
        let known = peer.channel.inbound().rows.is_some();
        if let Some((_, late)) =
            self.defects.batches_to_replay.get(&from.node).filter(|(boot, _)| known && *boot != from.boot).cloned()
        {
            self.defects.batches_to_replay.remove(&from.node);
            self.apply_batch(step, &from.node, &late);
        }
        if !batch.rows.is_empty() {
            self.defects.batches_to_replay.insert(from.node.clone(), (from.boot, batch.clone()));
        }
        false
    }

    /// Injects `RetractInsteadOfFilter`: resumes the stream of a member that has returned, without its former rows.
    pub(super) fn resume_retracted(&mut self, node: &NodeId) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        let Some(inbound) = self.defects.lost_stream_positions.remove(&peer.member) else { return };
        peer.channel.skip_listing(inbound, self.registry.add_host(peer.member.clone(), peer.member.boot));
    }

    /// Injects `StopUnseen`: when the start with the id `dot` is removed, also removes all other starts of the same
    /// child.
    pub(super) fn inject_stop_unseen(&mut self, key: &Key, dot: Dot) {
        let starts = self.registry.record(key).map_or(&[][..], |record| record.starts());
        let others: alloc::vec::Vec<Dot> = starts.iter().map(|start| start.dot).filter(|other| *other != dot).collect();
        for other in others {
            self.registry.remove(key, other);
        }
    }

    /// Injects `CountBrokenOff`: when a member is lost during a registry comparison, counts all child starts that it
    /// has seen as seen here too, as if the comparison had finished.
    pub(super) fn inject_count_broken_off(&mut self, node: &NodeId) {
        if let Some(seen) = self.sync.pulls().comparison_with(node).and_then(|round| round.context.as_ref()) {
            self.registry.join_context(seen);
        }
    }

    /// Injects `Chatter`, `LookAround` or `Shout` on each tick.
    pub(super) fn inject_tick_defects(&mut self, step: &mut Step<'_>) {
        if sabotaged!(self, Chatter) {
            let memory = HubMessage::Memory(self.quorum.wire_memory(step.now));
            (0..32).for_each(|_| topology!(self).send_to_all(step, &memory));
        }
        if sabotaged!(self, LookAround) {
            self.peers.keys().for_each(|_| self.registry.iter().for_each(drop));
        }
        if sabotaged!(self, Shout)
            && let Some(id) = self.local().next().map(|(id, _)| id.clone())
        {
            (0..64 * limits::SLICE).for_each(|_| self.emit_registry_changed(step, &id));
        }
    }

    /// Injects `OutsideState` or `Unrest` when anti-entropy is due. Returns the extra delay before the next round.
    pub(super) fn inject_sync_defects(&mut self, step: &mut Step<'_>) -> Duration {
        if sabotaged!(self, OutsideState) {
            static COMPARISONS: AtomicU32 = AtomicU32::new(0);
            return Duration::from_micros(COMPARISONS.fetch_add(1, Ordering::Relaxed).into());
        }
        if sabotaged!(self, Unrest) {
            self.end_one_at_rest(step);
        }
        Duration::ZERO
    }

    fn end_one_at_rest(&mut self, step: &mut Step<'_>) {
        self.defects.settled_rounds = if self.is_settled() { self.defects.settled_rounds + 1 } else { 0 };
        let first = self.supervisor.iter().next().map(|(sequence, local)| (sequence, local.key.clone()));
        if self.defects.settled_rounds > 40
            && let Some((sequence, key)) = first
        {
            self.defects.settled_rounds = 0;
            self.stop_instance(step, &key, sequence, StopReason::Superseded);
        }
    }
}
