//! The monitors and watches of one child: `MONITORS`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, ExitReason, StopReason};
use process_hub_core::id::{NodeId, Pid};
use process_hub_core::monitor::EndReason;

use crate::checks::check::{Check, Verdict};
use crate::checks::instances::Instances;

#[derive(Debug, Default)]
pub(crate) struct Monitors {
    /// The unanswered requests, by the watcher's node. A monitor has an instance, and a watch has none.
    open: BTreeMap<(NodeId, u64), Option<Pid>>,
    fates: BTreeMap<Pid, Fate>,
    /// The nodes that have reported `Lost` while the child ran. Without faults, only a leaver may do so.
    lost_sight: BTreeSet<NodeId>,
    /// The nodes whose lookups have ceased to show a start, or have shown another.
    saw_removal: BTreeSet<NodeId>,
    listed: BTreeMap<NodeId, Option<u64>>,
    /// Whether any instance or process has ended.
    has_past: bool,
    /// The nodes that have first listed the child after such an end.
    came_late: BTreeSet<NodeId>,
}

/// The facts about an instance's end, as the instance has seen them.
#[derive(Debug, Default)]
struct Fate {
    order: Option<StopReason>,
    has_served: bool,
    was_idle: bool,
    /// Whether the instance has given a snapshot, and has not resumed since.
    has_given_state: bool,
    exit: Option<ExitReason>,
}

impl Fate {
    fn explains(&self, reason: &EndReason) -> bool {
        let Some(exit) = &self.exit else { return false };
        match (reason, self.order) {
            (EndReason::Failed(_), _) => matches!(exit, ExitReason::Error(_) | ExitReason::Killed),
            // A successor that fails before it serves has only aborted a move, and its predecessor goes on.
            (EndReason::Superseded, _) if !self.has_served && *exit != ExitReason::Normal => true,
            // An instance that fails to resume leaves its state to the next one.
            (EndReason::Moved, _) if self.has_given_state && matches!(exit, ExitReason::Error(_)) => true,
            // A successor that fails after the order to stop, and has never served, ends for the reason of that order.
            _ if matches!(exit, ExitReason::Error(_)) && (self.has_served || self.order.is_none()) => false,
            (EndReason::Idle, _) => self.was_idle,
            (EndReason::Finished, order) => *exit == ExitReason::Normal || *exit == ExitReason::Shutdown && order.is_none(),
            (EndReason::Stopped, Some(StopReason::Stopped | StopReason::RolledBack))
            | (EndReason::Moved, Some(StopReason::Moved))
            | (EndReason::Superseded, Some(StopReason::Superseded | StopReason::NotNeeded))
            | (EndReason::Left, Some(StopReason::Leaving))
            // A lock takes the state first, so the instance may end before the order comes.
            | (EndReason::Locked, Some(StopReason::Locked) | None) => true,
            _ => false,
        }
    }
}

/// Whether the script has kept to planned acts from its beginning, which is the premise of `SERVED`.
fn is_planned(verdict: &Verdict) -> bool {
    verdict.enabled.contains(&Check::Served) && verdict.judges(Check::Served, 0)
}

impl Monitors {
    pub(crate) fn opened(&mut self, node: &NodeId, request: u64, instance: Option<&Pid>) {
        self.open.insert((node.clone(), request), instance.cloned());
    }

    pub(crate) fn listed(&mut self, node: &NodeId, start: Option<u64>) {
        if self.has_past && !self.listed.contains_key(node) {
            self.came_late.insert(node.clone());
        }

        let before = self.listed.insert(node.clone(), start).flatten();
        let is_replaced = before.is_some() && before != start;
        if start.is_none() || is_replaced {
            self.saw_removal.insert(node.clone());
        }
    }

    pub(crate) fn serves(&mut self, instance: &Pid) {
        self.fates.entry(instance.clone()).or_default().has_served = true;
    }

    pub(crate) fn observed(&mut self, instance: &Pid, event: &ChildEvent, order: Option<StopReason>) {
        let exit = match event {
            ChildEvent::Exited { reason } => Some(reason.clone()),
            // A start can fail because it is stopped.
            ChildEvent::StartFailed { .. } => Some(ExitReason::Killed),
            ChildEvent::Idle => None,
            ChildEvent::State { state: Ok(_), .. } => {
                return self.fates.entry(instance.clone()).or_default().has_given_state = true;
            }
            ChildEvent::ServingBegun { result: Ok(()) } => {
                return self.fates.entry(instance.clone()).or_default().has_given_state = false;
            }
            _ => return,
        };

        self.has_past |= exit.is_some();
        let fate = self.fates.entry(instance.clone()).or_default();
        if fate.exit.is_none() {
            *fate = Fate { order, was_idle: fate.was_idle || exit.is_none(), exit, ..*fate };
        }
    }

    pub(crate) fn answered(
        &mut self,
        (node, request): (&NodeId, u64),
        reason: Option<&EndReason>,
        instances: &Instances,
        verdict: &mut Verdict,
    ) {
        let watched = self.open.remove(&(node.clone(), request));
        verdict.check(Check::Monitors, watched.is_some(), || format!("monitor {request} on {node} is answered again"));

        let Some((watched, reason)) = watched.zip(reason) else { return };
        let runs = watched
            .as_ref()
            .map_or(!instances.running.is_empty(), |it| instances.running.contains_key(it));
        let is_explained = || self.fates.values().any(|fate| fate.explains(reason));
        let is_true = match (&watched, reason) {
            (_, EndReason::Lost) => return self.lost_sight.extend(runs.then(|| node.clone())),
            (Some(instance), _) => {
                let fate = self.fates.get(instance).filter(|fate| fate.exit.is_some());
                !runs && fate.is_none_or(|fate| fate.explains(reason))
            }
            (None, EndReason::Moved | EndReason::Superseded | EndReason::Locked) => false,
            // A watch may have moved to a node that has never listed the followed instance.
            (None, EndReason::Unknown) => {
                self.listed.get(node).is_none_or(Option::is_none) || self.came_late.contains(node)
            }
            // A stop between two instances ends none. After faults, a node may also have missed the last instance.
            (None, EndReason::Stopped) => {
                let has_finished = self.fates.values().any(|fate| fate.explains(&EndReason::Finished));
                // A node that gets the stop before the start never lists the child, so only other nodes see the removal.
                let missed_start = !self.listed.contains_key(node) && !self.saw_removal.is_empty();
                is_explained()
                    || (self.saw_removal.contains(node) || missed_start) && !(has_finished && is_planned(verdict))
            }
            (None, _) => is_explained(),
        };

        verdict.check(Check::Monitors, is_true, || {
            format!("monitor {request} on {node} reports {reason:?} of {watched:?}, but the ends are {:?}", self.fates)
        });
    }

    pub(crate) fn check_at_rest(
        &self,
        nodes: &BTreeSet<NodeId>,
        is_declared: bool,
        instances: &Instances,
        verdict: &mut Verdict,
    ) {
        for ((node, request), watched) in self.open.iter().filter(|((node, _), _)| nodes.contains(node)) {
            let name = watched.as_ref().map_or("the child".into(), Pid::to_string);
            let text = || format!("{name} has ended, and monitor {request} on {node} reports nothing");
            let may_wait = watched
                .as_ref()
                .map_or(is_declared, |instance| instances.running.contains_key(instance));
            verdict.check(Check::Monitors, may_wait, text);
        }

        if let Some(node) = self.lost_sight.intersection(nodes).next()
            && is_planned(verdict)
        {
            verdict.check(Check::Monitors, false, || {
                format!("{node} has reported a running child as lost, without a fault")
            });
        }
    }

    pub(crate) fn process_ended(&mut self, node: &NodeId) {
        self.open.retain(|(watcher, _), _| watcher != node);
        self.lost_sight.remove(node);
        self.listed.remove(node);
        self.came_late.remove(node);
        self.has_past = true;
    }
}
