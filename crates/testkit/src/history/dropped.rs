//! Follows the states of children with handover, so that a story can name each state that is dropped, with the cause.

use std::collections::BTreeMap;
use std::sync::Arc;

use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{Effect, ExitReason, Reply};
use process_hub_typed::core::hook::HookEvent;
use process_hub_typed::{ChildId, ChildSpec, HubConfig, HubId, Migration, Redundancy, StopReason};

use crate::log::Event;
use crate::platform::name;
use crate::story::LineKind;
use crate::world::{World, lock};

pub(crate) fn hands_over(config: &HubConfig, child: &ChildSpec) -> bool {
    match &config.migration {
        Migration::Custom(strategy) => config.redundancy == Redundancy::Singularity && strategy.way(child).hands_over(),
        migration => migration.hands_over(),
    }
}

#[derive(Default)]
pub(crate) struct StateLossTracker {
    /// The states that no other instance has taken, by machine and child.
    held: BTreeMap<(usize, ChildId), HeldState>,
    /// How many of its lost states each machine's node has reported.
    reported_loss_counts: BTreeMap<usize, u64>,
}

struct HeldState {
    spec: Arc<ChildSpec>,
    /// Whether the node has a snapshot, which outlasts the instance.
    has_snapshot: bool,
}

impl StateLossTracker {
    pub(crate) fn record_serving(&mut self, world: &World, machine: usize, spec: &Arc<ChildSpec>) {
        if world.keeps_events && !lock(&world.log).is_shard(spec) {
            self.held
                .insert((machine, spec.id.clone()), HeldState { spec: spec.clone(), has_snapshot: false });
        }
    }

    /// An instance has given a snapshot to its node.
    pub(crate) fn snapshot_created(&mut self, machine: usize, id: &ChildId) {
        self.held
            .entry((machine, id.clone()))
            .and_modify(|held| held.has_snapshot = true);
    }

    /// An instance has adopted or merged a snapshot.
    pub(crate) fn snapshot_consumed(&mut self, id: &ChildId) {
        self.held.retain(|(_, child), held| child != id || !held.has_snapshot);
    }

    pub(crate) fn exited(&mut self, world: &World, machine: usize, id: &ChildId, reason: &ExitReason) {
        match reason {
            _ if self.has_snapshot(machine, id) => {}
            ExitReason::Error(_) => self.log_dropped(world, machine, id, "the instance fails"),
            ExitReason::Normal => drop(self.held.remove(&(machine, id.clone()))),
            // The node has stopped the instance, and names the cause.
            ExitReason::Shutdown | ExitReason::Killed => {}
        }
    }

    pub(crate) fn node_ended(&mut self, world: &World, machine: usize, cause: &str) {
        self.reported_loss_counts.remove(&machine);
        for (_, held) in self.held.extract_if(.., |(there, _), _| *there == machine) {
            log_loss(world, machine, &held.spec.id, cause);
        }
    }

    pub(crate) fn observe_effect(
        &mut self,
        world: &World,
        machine: usize,
        node: &Node,
        watched: &HubId,
        effect: &Effect,
    ) {
        let is_declared = |id| node.hub(watched).and_then(|core| core.registry().lookup(id)?.spec).is_some();
        match effect {
            Effect::Stop { hub, id, why, .. } if hub == watched => {
                let cause = match why {
                    StopReason::Leaving => describe_no_target(node, hub),
                    _ if self.has_snapshot(machine, id) => return,
                    StopReason::Superseded => "another instance goes on with its own state".to_owned(),
                    StopReason::Moved => "the child moves without a handover".to_owned(),
                    _ => return,
                };
                self.log_dropped(world, machine, id, &cause);
            }
            // The same event reports a move that fails and loses nothing.
            Effect::Hook { hub, event: HookEvent::MigrationFailed { id, reason, .. } } if hub == watched => {
                let reported = self.reported_loss_counts.entry(machine).or_default();
                if node.hub(hub).is_none_or(|core| core.lost_states() > *reported) {
                    *reported += 1;
                    self.log_dropped(world, machine, id, reason);
                }
            }
            // The snapshots that no instance has taken yet are with their keepers.
            Effect::Reply { reply: Reply::Left(_), .. }
                if node
                    .leave_account()
                    .is_some_and(|account| account.states() == 0 && !account.keepers().is_empty()) =>
            {
                self.held.retain(|(there, _), held| *there != machine || !held.has_snapshot);
            }
            // A child that is stopped needs no state.
            Effect::RegistryChanged { hub, id } if hub == watched && !self.held.is_empty() && !is_declared(id) => {
                self.held.remove(&(machine, id.clone()));
            }
            _ => {}
        }
    }

    fn has_snapshot(&self, machine: usize, id: &ChildId) -> bool {
        self.held.get(&(machine, id.clone())).is_some_and(|held| held.has_snapshot)
    }

    fn log_dropped(&mut self, world: &World, machine: usize, id: &ChildId, cause: &str) {
        if let Some(held) = self.held.remove(&(machine, id.clone())) {
            log_loss(world, machine, &held.spec.id, cause);
        }
    }
}

fn log_loss(world: &World, machine: usize, id: &ChildId, cause: &str) {
    let text = format!("The state of {id} on {} is dropped: {cause}.", name(machine));
    world.log(machine, Event::Custom(LineKind::Milestone, text));
}

fn describe_no_target(node: &Node, hub: &HubId) -> String {
    let others: Vec<_> = node
        .non_takers(hub)
        .iter()
        .map(|(other, why)| format!("{other} {why}"))
        .collect();
    let others = if others.is_empty() {
        String::new()
    } else {
        format!(" ({})", others.join(", "))
    };
    format!("no other node can take the child{others}")
}
