//! Records the history of each simulated hub for the checks of `process_hub_history::checks`.
//!
//! Those checks know starts, messages and states by numbers, which a user's children do not carry. So a start is known by
//! its spec, a message by a trace that the harness adds, and a state by the bytes of its snapshot.

mod child;
mod contract;
mod dropped;
mod hub;
mod ownership;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use process_hub_history::checks::Check;
use process_hub_typed::HubId;
use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{Effects, Input, Request};
use process_hub_typed::core::id::RequestId;

pub(crate) use self::contract::ClusterFault;
pub(crate) use self::dropped::hands_over;
pub(crate) use self::hub::HubHistory;
use crate::world::{World, lock};

pub(crate) struct History {
    cluster_size: usize,
    /// Whether the checks of `child` are on. Outside a `Simulation`, a test injects faults that no contract knows of.
    pub(crate) judges_children: bool,
    hubs: BTreeMap<HubId, HubHistory>,
    /// The acts whose effect lasts, for the hubs that open later.
    lasting_faults: BTreeSet<ClusterFault>,
}

impl World {
    /// Weakens the contracts of all hubs as far as this act demands.
    pub(crate) fn record_fault(&self, act: ClusterFault) {
        let mut history = lock(&self.history);
        history
            .lasting_faults
            .insert(if let ClusterFault::Pause(_) | ClusterFault::Resume(_) = act {
                ClusterFault::Disturbance
            } else {
                act
            });

        for hub in history.hubs.values_mut() {
            hub.contract.record_fault(act, self.now());
        }
    }
}

impl History {
    pub(crate) fn new(size: usize) -> Self {
        Self {
            cluster_size: size,
            judges_children: false,
            hubs: BTreeMap::new(),
            lasting_faults: BTreeSet::new(),
        }
    }

    /// Names a hub to follow. The scenario may open others.
    pub(crate) fn watch_hub(&mut self, id: &HubId) {
        self.hubs.entry(id.clone()).or_insert_with(|| {
            let mut hub = HubHistory::new(id.clone(), self.cluster_size, self.judges_children);
            for act in &self.lasting_faults {
                hub.contract.record_fault(*act, Default::default());
            }
            hub
        });
    }

    pub(crate) fn hub_history(&mut self, hub: &HubId) -> Option<&mut HubHistory> {
        self.hubs.get_mut(hub)
    }

    /// Whether an ordinary child has an instance.
    pub(crate) fn has_children(&self) -> bool {
        self.hubs
            .values()
            .any(|hub| hub.instances.values().any(|it| hub.ordinary_children.contains(&it.spec.id)))
    }

    /// The checks that have judged a case.
    pub(crate) fn exercised_checks(&self) -> BTreeSet<Check> {
        Check::ALL
            .iter()
            .copied()
            .filter(|check| self.hubs.values().any(|hub| hub.has_judged(*check)))
            .collect()
    }

    /// All instances on a machine have ended at once.
    pub(crate) fn node_ended(&mut self, world: &World, machine: usize, cause: &str) {
        for hub in self.hubs.values_mut() {
            hub.node_ended(world, machine, true, cause);
        }
    }

    pub(crate) fn label_message(&mut self, world: &World, machine: usize, id: RequestId, request: &mut Request) {
        if let Request::Send { hub, .. } = request
            && let Some(hub) = self.hubs.get_mut(hub)
        {
            hub.label_message(world, machine, id, request);
        }
    }

    pub(crate) fn observe_input(&mut self, world: &World, machine: usize, input: &Input) {
        for hub in self.hubs.values_mut() {
            hub.observe_input(world, machine, input);
        }
    }

    pub(crate) fn observe_effects(&mut self, world: &World, machine: usize, node: &Node, effects: &Effects) {
        for hub in self.hubs.values_mut() {
            hub.observe_effects(world, machine, node, effects);
        }
    }
}
