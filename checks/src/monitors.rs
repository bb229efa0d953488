//! The monitors of one child's instances: `MONITORS`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::{NodeId, Pid};
use process_hub_core::monitor::EndReason;

use crate::check::{Check, Verdict};
use crate::instances::Instances;

/// The watched instance of each monitor that has no answer, by the watcher's node and the request.
#[derive(Debug, Default)]
pub(crate) struct Monitors(BTreeMap<(NodeId, u64), Pid>);

impl Monitors {
    pub(crate) fn opened(&mut self, node: &NodeId, request: u64, instance: &Pid) {
        self.0.insert((node.clone(), request), instance.clone());
    }

    pub(crate) fn answered(
        &mut self,
        (node, request): (&NodeId, u64),
        reason: Option<&EndReason>,
        instances: &Instances,
        verdict: &mut Verdict,
    ) {
        let watched = self.0.remove(&(node.clone(), request));
        verdict.check(Check::Monitors, watched.is_some(), || format!("monitor {request} on {node} is answered again"));
        if let Some((instance, reason)) = watched.zip(reason.filter(|reason| **reason != EndReason::Lost)) {
            let text = || format!("monitor {request} on {node} reports {reason:?}, but {instance} runs");
            verdict.check(Check::Monitors, !instances.running.contains_key(&instance), text);
        }
    }

    pub(crate) fn check_at_rest(&self, nodes: &BTreeSet<NodeId>, instances: &Instances, verdict: &mut Verdict) {
        for ((node, request), instance) in self.0.iter().filter(|((node, _), _)| nodes.contains(node)) {
            let text = || format!("{instance} has ended, and monitor {request} on {node} reports nothing");
            verdict.check(Check::Monitors, instances.running.contains_key(instance), text);
        }
    }

    pub(crate) fn process_ended(&mut self, node: &NodeId) {
        self.0.retain(|(watcher, _), _| watcher != node);
    }
}
