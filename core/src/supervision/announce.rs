//! Emits the hooks for starts, stops and moves. The hooks of one step are batched.

use alloc::vec::Vec;

use crate::driver::Effect;
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::{ChildId, NodeId, Pid};
use crate::registry::Key;

impl Hub {
    pub(super) fn note_moving(&mut self, step: &mut Step<'_>, key: &Key) {
        let Some(owner) = site!(self).successor(key) else { return };
        if step.moving.is_empty() {
            // Read the topology change now, not when the hooks are emitted: the redistribution may end later in this
            // step.
            step.moving_at = (step.fx.len(), self.view.topology_change());
        }
        step.moving.push((owner, key.id.clone()));
    }

    /// Reports that a local instance no longer serves, although it may not have ended yet.
    pub(crate) fn child_is_hidden(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let pid = Pid { node: self.me.node.clone(), boot: self.presence.pid_boot(), sequence };
        self.changed(step, &key.id);
        step.hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid });
    }

    pub(super) fn announce_superseded(&mut self, step: &mut Step<'_>, key: &Key) {
        let Some(record) = self.registry.record(key) else { return };
        let Some(mine) = record.mine() else { return };
        let pid = self.registry.pid(mine);
        let winner = record.theirs(&self.registry).next().map(|row| self.registry.token(row));
        step.hook(HookEvent::ChildSuperseded { id: key.id.clone(), pid, winner });
    }

    /// Emits the starts of this step as one batch, after their `PreChildrenStart` hook.
    pub(crate) fn announce_starts(&mut self, step: &mut Step<'_>) {
        if step.starting.is_empty() {
            return;
        }
        let starting = core::mem::take(&mut step.starting);
        let children = starting
            .iter()
            .filter_map(|effect| match effect {
                Effect::Start { spec, .. } => Some(spec.id.clone()),
                _ => None,
            })
            .collect();
        if sabotaged!(self, HookLate) {
            self.emit_starts(step, starting);
            return step.hook(HookEvent::PreChildrenStart { children });
        }
        step.hook(HookEvent::PreChildrenStart { children });
        self.emit_starts(step, starting);
    }

    /// Emits the hooks for the moves of this step, grouped by target node.
    pub(crate) fn announce_moves(&mut self, step: &mut Step<'_>) {
        if [&step.moving, &step.delivered, &step.forwarded, &step.moved].into_iter().all(Vec::is_empty) {
            return;
        }
        let (at, event) = step.moving_at;
        for (node, children) in by_node(&mut step.moving).into_iter().rev() {
            let event = HookEvent::PreChildrenRedistribution { event, node, children };
            step.fx.insert(at, Effect::Hook { hub: self.config.id.clone(), event });
        }
        for (node, children) in by_node(&mut step.delivered) {
            step.hook(HookEvent::HandoverDelivered { node, children });
        }
        for (node, children) in by_node(&mut step.forwarded) {
            step.hook(HookEvent::ChildrenForwarded { node, children });
        }
        for (node, children) in by_node(&mut step.moved) {
            step.hook(HookEvent::MigrationCompleted { node, children });
        }
    }
}

/// The children that go to each node, sorted.
fn by_node(going: &mut Vec<(NodeId, ChildId)>) -> Vec<(NodeId, Vec<ChildId>)> {
    let mut going = core::mem::take(going);
    going.sort_unstable();
    let groups = going.chunk_by(|a, b| a.0 == b.0);
    groups.map(|group| (group[0].0.clone(), group.iter().map(|(_, id)| id.clone()).collect())).collect()
}
