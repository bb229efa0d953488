//! Hook events: invariants HOOKORDER and HOOKONCE of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::Effect;
use process_hub_core::hook::{HookEvent, StartedChild, TopologyChange};
use process_hub_core::id::{ChildId, Member, NodeId, Pid};

use super::seen::{Census, Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// The stages of hook events that a node emits when a member joins or leaves, in order.
const STAGES: [&str; 4] = ["pre_node", "pre_redistribution", "post_redistribution", "post_node"];

/// The hook events about starts and membership changes that a host has emitted since it last booted.
#[derive(Debug, Default)]
struct HookLog {
    /// Starts announced by `pre_children_start` and not yet carried out.
    announced_starts: BTreeMap<ChildId, u32>,
    /// Instances whose spec was passed to the `child_data_alter` hook handlers, and which have not started yet.
    altering: BTreeSet<u64>,
    started: BTreeSet<u64>,
    posted: BTreeSet<u64>,
    /// Announced starts that have had no `post_children_start` yet.
    unfinished_starts: BTreeMap<ChildId, u32>,
    /// How often each stage was emitted for a node's join (`true`) or leave (`false`).
    stage_counts: BTreeMap<(NodeId, bool), [u32; 4]>,
}

/// HOOKORDER: hooks fire in order. For a start: pre_children_start, child_data_alter, post_children_start,
/// child_registered. For a view change: pre_node, pre_redistribution, post_redistribution, post_node. Once the node is
/// idle, every sequence that began has finished.
#[derive(Debug, Default)]
pub(super) struct HookOrder {
    logs: BTreeMap<HostId, HookLog>,
}

impl HookOrder {
    fn on_hook(&mut self, host: HostId, event: &HookEvent, truth: &Truth, verdict: &mut Verdict<'_>) {
        let log = self.logs.entry(host).or_default();
        match event {
            HookEvent::PreChildrenStart { children } => {
                for id in children {
                    *log.announced_starts.entry(id.clone()).or_default() += 1;
                    *log.unfinished_starts.entry(id.clone()).or_default() += 1;
                }
            }
            HookEvent::PostChildrenStart { children } => {
                for StartedChild { id, outcome, .. } in children {
                    let open = log.unfinished_starts.entry(id.clone()).or_default();
                    verdict.check(*open > 0, host, id, || {
                        "post_children_start more often than pre_children_start".to_owned()
                    });
                    *open = open.saturating_sub(1);

                    let Ok(pid) = outcome else { continue };
                    let given = log.started.contains(&pid.sequence);
                    log.posted.insert(pid.sequence);
                    verdict.check(given, host, id, || format!("post_children_start of {pid}, which was never started"));
                }
            }
            HookEvent::ChildRegistered { id, pid } => {
                let here = truth
                    .pids
                    .get(pid)
                    .is_some_and(|key| (key.0, key.1) == (host, truth.hosts[host].incarnation));
                let posted = !here || log.posted.contains(&pid.sequence);
                verdict.check(posted, host, id, || format!("child_registered of {pid} before post_children_start"));
            }
            HookEvent::PreNodeJoin { node } => log.stage(host, std::slice::from_ref(&node.node), true, 0, verdict),
            HookEvent::PreNodeLeave { node } => log.stage(host, std::slice::from_ref(&node.node), false, 0, verdict),
            HookEvent::PreRedistribution { event, nodes } => log.stage(host, nodes, up(*event), 1, verdict),
            HookEvent::PostRedistribution { event, nodes } => log.stage(host, nodes, up(*event), 2, verdict),
            HookEvent::PostNodeJoin { node } => log.stage(host, std::slice::from_ref(&node.node), true, 3, verdict),
            HookEvent::PostNodeLeave { node } => log.stage(host, std::slice::from_ref(&node.node), false, 3, verdict),
            _ => {}
        }
    }
}

fn up(event: TopologyChange) -> bool {
    event == TopologyChange::NodeUp
}

impl HookLog {
    fn check_announced(&mut self, host: HostId, id: &ChildId, event_name: &str, verdict: &mut Verdict<'_>) {
        let announced = self.announced_starts.get_mut(id).filter(|count| **count > 0);
        let holds = announced.is_some();
        if let Some(count) = announced {
            *count -= 1;
        }
        verdict.check(holds, host, id, || format!("{event_name} before pre_children_start"));
    }

    fn stage(&mut self, host: HostId, nodes: &[NodeId], up: bool, stage: usize, verdict: &mut Verdict<'_>) {
        for node in nodes {
            let stages = self.stage_counts.entry((node.clone(), up)).or_default();
            stages[stage] += 1;
            verdict.count_check();

            if stage > 0 && stages[stage] > stages[stage - 1] {
                let way = if up { "up" } else { "down" };
                let text = format!("{} of {node} ({way}) before {}", STAGES[stage], STAGES[stage - 1]);
                verdict.fails(Some(host), None, text);
            }
        }
    }

    /// Checks that an idle node has finished every hook sequence that it began.
    fn check_all_finished(&self, host: HostId, verdict: &mut Verdict<'_>) {
        for ((node, up), stages) in &self.stage_counts {
            verdict.count_check();
            if let Some(stage) = (1..STAGES.len()).find(|stage| stages[*stage] < stages[stage - 1]) {
                let way = if *up { "up" } else { "down" };
                let text = format!("{} of {node} ({way}) and no {} after it", STAGES[stage - 1], STAGES[stage]);
                verdict.fails(Some(host), None, text);
            }
        }

        for (id, count) in &self.announced_starts {
            verdict.check(*count == 0, host, id, || "pre_children_start, and no start after it".to_owned());
        }
        for (id, count) in &self.unfinished_starts {
            verdict
                .check(*count == 0, host, id, || "pre_children_start, and no post_children_start after it".to_owned());
        }
    }
}

impl Oracle for HookOrder {
    fn id(&self) -> &'static str {
        "HOOKORDER"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::HOOK | kind::CHILD_EFFECT | kind::CENSUS
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } => drop(self.logs.insert(host, HookLog::default())),
            Seen::Effect { host, effect: Effect::Hook { event, .. } } => self.on_hook(host, event, truth, verdict),
            Seen::Effect { host, effect: Effect::Alter { pid, spec, .. } } => {
                let log = self.logs.entry(host).or_default();
                log.altering.insert(pid.sequence);
                log.check_announced(host, &spec.id, "child_data_alter", verdict);
            }
            Seen::Effect { host, effect: Effect::Start { pid, spec, .. } } => {
                let log = self.logs.entry(host).or_default();
                log.started.insert(pid.sequence);
                if !log.altering.remove(&pid.sequence) {
                    log.check_announced(host, &spec.id, "a start", verdict);
                }
            }
            Seen::Census { host, census } if census.settled => {
                if let Some(log) = self.logs.get(&host) {
                    log.check_all_finished(host, verdict);
                }
            }
            _ => {}
        }
    }
}

/// The state that results from applying all hook events of one incarnation of a host.
#[derive(Debug, Default)]
struct HookState {
    registered: BTreeSet<(ChildId, Pid)>,
    posted: BTreeSet<Pid>,
    updated: BTreeSet<Pid>,
    present: BTreeSet<Member>,
    /// Whether any `ChildRegistered` was emitted. Hand-written traces may omit these events.
    has_registered: bool,
}

/// HOOKONCE: each node emits every hook event once, and reports a handed-over state as delivered only after a copy has
/// adopted it. At the end, the events add up to the contents of the registry.
#[derive(Debug, Default)]
pub(super) struct HooksFireOnce {
    states: BTreeMap<HostId, HookState>,
    /// The children whose copies on a node have taken over a state.
    adopted: BTreeSet<(NodeId, ChildId)>,
}

impl HooksFireOnce {
    fn on_hook(&mut self, host: HostId, event: &HookEvent, verdict: &mut Verdict<'_>) {
        if let HookEvent::HandoverDelivered { node, children } = event {
            for id in children {
                let taken = self.adopted.contains(&(node.clone(), id.clone()));
                verdict.check(taken, host, id, || {
                    format!("its state is told to be delivered to {node}, which never took it")
                });
            }
            return;
        }

        let state = self.states.entry(host).or_default();
        state.has_registered |= matches!(event, HookEvent::ChildRegistered { .. });

        let (id, once) = match event {
            HookEvent::ChildRegistered { id, pid } => (Some(id), state.registered.insert((id.clone(), pid.clone()))),
            HookEvent::ChildUnregistered { id, pid } => (Some(id), state.registered.remove(&(id.clone(), pid.clone()))),
            HookEvent::ChildPidUpdated { id, pid } => {
                let known = state.registered.contains(&(id.clone(), pid.clone()));
                (Some(id), state.updated.insert(pid.clone()) && known)
            }
            HookEvent::PostChildrenStart { children } => {
                let mut pids = children.iter().filter_map(|child| child.outcome.as_ref().ok());
                (children.first().map(|child| &child.id), pids.all(|pid| state.posted.insert(pid.clone())))
            }
            HookEvent::PreNodeJoin { node } => (None, state.present.insert(node.clone())),
            HookEvent::PreNodeLeave { node } => (None, state.present.remove(node)),
            _ => return,
        };

        verdict.count_check();
        if !once {
            verdict.fails(Some(host), id, format!("told twice, or out of nothing: {event:?}"));
        }
    }

    fn check_census(&self, host: HostId, census: &Census, verdict: &mut Verdict<'_>) {
        let Some(state) = self.states.get(&host).filter(|state| state.has_registered) else { return };
        let listed: BTreeSet<(ChildId, Pid)> = census
            .rows
            .iter()
            .flat_map(|(id, lookup, _)| lookup.placements.iter().map(|placed| (id.clone(), placed.pid.clone())))
            .collect();
        verdict.count_check();

        if let Some((id, pid)) = listed.symmetric_difference(&state.registered).next() {
            let text = format!(
                "{pid} is listed: {}, and was told: {}",
                listed.contains(&(id.clone(), pid.clone())),
                state.registered.contains(&(id.clone(), pid.clone()))
            );
            verdict.fails(Some(host), Some(id), text);
        }
    }
}

impl Oracle for HooksFireOnce {
    fn id(&self) -> &'static str {
        "HOOKONCE"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::HOOK | kind::CENSUS | kind::MOVE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } => drop(self.states.insert(host, HookState::default())),
            Seen::StateAdopted { host, sequence, .. } => {
                if let Some(instance) = truth.instance(host, sequence) {
                    self.adopted.insert((instance.pid.node.clone(), instance.id.clone()));
                }
            }
            Seen::Effect { host, effect: Effect::Hook { event, .. } } => self.on_hook(host, event, verdict),
            Seen::Census { host, census } => self.check_census(host, census, verdict),
            _ => {}
        }
    }
}
