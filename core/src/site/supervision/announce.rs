//! Emits the hooks for starts, stops and moves. The hooks of one step are batched.

use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::config::HubConfig;
use crate::driver::Effect;
use crate::hook::{HookEvent, StartedChild};
use crate::id::{ChildId, NodeId, Pid};
use crate::registry::{Dot, Key, Registry, Row};
use crate::site::Site;
use crate::site::supervision::Supervisor;
use crate::step::Step;

impl Supervisor {
    /// Emits the starts of this step as one batch, after their `PreChildrenStart` hook.
    pub(crate) fn announce_starts(&mut self, step: &mut Step<'_>, config: &HubConfig) {
        if step.starting.is_empty() {
            return;
        }

        let children = step
            .starting
            .iter()
            .filter_map(|effect| match effect {
                Effect::Start { spec, .. } => Some(spec.id.clone()),
                _ => None,
            })
            .collect();

        if sabotaged!(config, HookLate) {
            self.emit_starts(step);
            return step.emit_hook(HookEvent::PreChildrenStart { children });
        }

        step.emit_hook(HookEvent::PreChildrenStart { children });
        self.emit_starts(step);
    }
}

pub(crate) fn announce_started(
    step: &mut Step<'_>,
    registry: &Registry,
    key: &Key,
    dot: Dot,
    outcome: Result<Pid, SmolStr>,
) {
    let spec = registry.start(key, dot).map(|start| start.current_spec().clone());
    let children = alloc::vec![StartedChild { id: key.id.clone(), spec, outcome }];
    step.emit_hook(HookEvent::PostChildrenStart { children });
}

pub(crate) fn announce_superseded(step: &mut Step<'_>, registry: &Registry, key: &Key) {
    let Some(record) = registry.record(key) else { return };
    let Some(mine) = record.own_row() else { return };
    let pid = registry.pid(mine);
    let winner = record.peer_rows(registry).next().map(|row| registry.token(row));
    step.emit_hook(HookEvent::ChildSuperseded { id: key.id.clone(), pid, winner });
}

/// Emits `SetRole`, which notifies a local instance of its role and token.
pub(crate) fn emit_role(step: &mut Step<'_>, registry: &Registry, key: &Key, row: &Row) {
    step.fx.push(Effect::SetRole {
        hub: step.hub.clone(),
        id: key.id.clone(),
        sequence: row.sequence,
        role: row.role,
        token: registry.token(row),
    });
}

pub(crate) fn note_moving(step: &mut Step<'_>, site: &Site, key: &Key) {
    let Some(owner) = site.successor(key) else { return };
    if step.stopping_for_move.is_empty() {
        // Read the topology change now, not when the hooks are emitted: the redistribution may end later in this
        // step.
        step.move_hook_index = (step.fx.len(), site.view.topology_change());
    }
    step.stopping_for_move.push((owner, key.id.clone()));
}

/// Emits the hooks for the moves of this step, grouped by target node.
pub(crate) fn announce_moves(step: &mut Step<'_>) {
    let lists = [&step.stopping_for_move, &step.handed_over, &step.reassigned_starts, &step.moved];
    if lists.into_iter().all(Vec::is_empty) {
        return;
    }

    // These hooks go where the first move began, ahead of its effects. Each is inserted at the same index, so the
    // reversed loop leaves them sorted by node.
    let (at, event) = step.move_hook_index;
    for (node, children) in by_node(&mut step.stopping_for_move).into_iter().rev() {
        let event = HookEvent::PreChildrenRedistribution { event, node, children };
        step.fx.insert(at, Effect::Hook { hub: step.hub.clone(), event });
    }

    for (node, children) in by_node(&mut step.handed_over) {
        step.emit_hook(HookEvent::HandoverDelivered { node, children });
    }
    for (node, children) in by_node(&mut step.reassigned_starts) {
        step.emit_hook(HookEvent::ChildrenForwarded { node, children });
    }
    for (node, children) in by_node(&mut step.moved) {
        step.emit_hook(HookEvent::MigrationCompleted { node, children });
    }
}

/// The children that go to each node, sorted.
fn by_node(going: &mut Vec<(NodeId, ChildId)>) -> Vec<(NodeId, Vec<ChildId>)> {
    let mut going = core::mem::take(going);
    going.sort_unstable();
    let groups = going.chunk_by(|a, b| a.0 == b.0);
    groups
        .map(|group| (group[0].0.clone(), group.iter().map(|(_, id)| id.clone()).collect()))
        .collect()
}
