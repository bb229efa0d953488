//! Follows the instances of the simulated hub, and records their history for the checks of `process-hub-checks`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use driver::core::driver::{ChildEvent, Effect};
use driver::core::{ExitReason, Node};
use driver::{ChildId, ChildSpec, HubId, Pid, Role, Token};
use process_hub_checks::{Check, Checker, Event, Part, Violation};

use crate::dropped::{States, hands_over};
use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::transcript::Content;
use crate::world::{World, lock};

/// The checks that have no premise, and need to know neither the children's states nor which request has started one.
const CHECKS: [Check; 4] = [Check::Local, Check::Agree, Check::Truth, Check::Rest];

pub(crate) struct History {
    hub: Option<HubId>,
    checker: Checker,
    /// The specs that each child has had. A spec's position stands for the number of the child's start.
    specs: BTreeMap<ChildId, Vec<Arc<ChildSpec>>>,
    /// The instances that have not ended, by machine and sequence number.
    instances: BTreeMap<(usize, u64), Instance>,
    states: States,
}

#[derive(Clone)]
struct Instance {
    spec: Arc<ChildSpec>,
    pid: Pid,
    start: u64,
    role: Role,
    token: Token,
    is_standby: bool,
    hands_over: bool,
    serves: bool,
}

impl Default for History {
    fn default() -> Self {
        let (hub, specs, instances, states) = Default::default();
        Self { hub, checker: Checker::new(CHECKS), specs, instances, states }
    }
}

impl History {
    /// Names the hub to follow. The scenario may open others.
    pub(crate) fn watch(&mut self, hub: &HubId) {
        self.hub = Some(hub.clone());
    }

    /// The number that stands for the start with this spec.
    pub(crate) fn start(&mut self, spec: &Arc<ChildSpec>) -> u64 {
        let specs = self.specs.entry(spec.id.clone()).or_default();
        let known = specs.iter().position(|known| known == spec);
        let at = known.unwrap_or(specs.len());
        specs.extend(known.is_none().then(|| spec.clone()));
        at as u64 + 1
    }

    /// Judges the lookups of a cluster that should be at rest.
    pub(crate) fn judge(&mut self, part: &Part) -> Verdict {
        self.checker.judge(part).map_err(broken)
    }

    /// All instances on a machine have ended at once.
    pub(crate) fn node_ended(&mut self, world: &World, machine: usize, cause: &str) {
        for (_, it) in self.instances.extract_if((machine, 0)..=(machine, u64::MAX), |_, _| true) {
            self.checker.process_ended(&it.pid.node, true);
        }
        self.states.node_ended(world, machine, cause);
    }

    pub(crate) fn report(&mut self, world: &World, machine: usize, hub: &HubId, sequence: u64, event: &ChildEvent) {
        let Some(it) = self.instance(machine, hub, sequence) else { return };
        let (id, instance) = (&it.spec.id, &it.pid);
        match event {
            ChildEvent::Started => {
                self.record(world, id, Event::Began { instance, start: it.start });
                self.change(world, machine, hub, sequence, |it| it.serves = !it.is_standby);
            }
            ChildEvent::Replied { reply: Ok(reply), .. } => transcribe(world, &it, "replies", reply),
            ChildEvent::State { state: Ok(_), .. } | ChildEvent::TracedState { state: Ok(_), .. } if !it.serves => {
                self.states.given(machine, id);
            }
            ChildEvent::StateTaken { result: Ok(()) } => self.states.taken(id),
            ChildEvent::StartFailed { .. } => drop(self.instances.remove(&(machine, sequence))),
            ChildEvent::Exited { reason } => {
                self.instances.remove(&(machine, sequence));
                self.record(world, id, Event::Ended { instance, by_itself: *reason != ExitReason::Shutdown });
                self.states.exited(world, machine, id, reason);
            }
            _ => {}
        }
    }

    pub(crate) fn effect(&mut self, world: &World, machine: usize, node: &Node, effect: &Effect) {
        let Some(watched) = self.hub.clone() else { return };
        self.states.effect(world, machine, node, &watched, effect);
        match effect {
            Effect::Start { hub, spec, pid, token, role, standby } if *hub == watched => {
                let Some(core) = node.hub(hub) else { return };
                // Hook handlers may have altered the instance's own spec.
                let declared = core.registry().lookup(&spec.id).and_then(|lookup| lookup.spec);
                let spec = declared.unwrap_or_else(|| spec.clone());
                let (start, hands_over) = (self.start(&spec), hands_over(core.config(), &spec));
                let (pid, role, token, is_standby) = (pid.clone(), *role, token.clone(), *standby);
                let it = Instance { spec, pid, start, role, token, is_standby, hands_over, serves: false };
                self.instances.insert((machine, it.pid.sequence), it);
            }
            Effect::Serve { hub, sequence, token, .. } => {
                self.change(world, machine, hub, *sequence, |it| (it.token, it.serves) = (token.clone(), true));
            }
            Effect::SetRole { hub, sequence, role, token, .. } => {
                self.change(world, machine, hub, *sequence, |it| (it.role, it.token) = (*role, token.clone()));
            }
            Effect::TakeState { hub, sequence, .. } => {
                self.change(world, machine, hub, *sequence, |it| it.serves = false);
            }
            Effect::Deliver { hub, sequence, payload, .. } => self.delivered(world, machine, hub, *sequence, payload),
            Effect::HubClosed { hub } if *hub == watched => self.node_ended(world, machine, "its node leaves the hub"),
            _ => {}
        }
    }

    pub(crate) fn delivered(&self, world: &World, machine: usize, hub: &HubId, sequence: u64, payload: &Bytes) {
        self.instance(machine, hub, sequence).iter().for_each(|it| transcribe(world, it, "receives", payload));
    }

    fn instance(&self, machine: usize, hub: &HubId, sequence: u64) -> Option<Instance> {
        self.instances.get(&(machine, sequence)).filter(|_| self.hub.as_ref() == Some(hub)).cloned()
    }

    /// Changes an instance, and records whether and how the instance serves now.
    fn change(&mut self, world: &World, machine: usize, hub: &HubId, sequence: u64, change: impl Fn(&mut Instance)) {
        let Some(mut it) = self.instance(machine, hub, sequence) else { return };
        change(&mut it);
        let Instance { spec, pid: instance, role, token, .. } = &it;
        let event = if it.serves { Event::Serves { instance, role: *role, token } } else { Event::Frozen { instance } };
        self.record(world, &spec.id, event);
        if it.serves && it.hands_over {
            self.states.serves(world, machine, spec);
        }
        self.instances.insert((machine, sequence), it);
    }

    fn record(&mut self, world: &World, child: &ChildId, event: Event<'_>) {
        self.checker
            .record(child, event)
            .map_err(broken)
            .unwrap_or_else(|(promise, text)| world.violate(promise, text));
    }
}

fn broken(violation: Violation) -> (Promise, String) {
    let promise = match violation.check {
        Check::Local => Promise::OnePerNode,
        Check::Rest => Promise::EachChildOnce,
        _ => Promise::RegistriesAgree,
    };
    (promise, violation.to_string())
}

fn transcribe(world: &World, Instance { spec, pid, .. }: &Instance, verb: &str, bytes: &Bytes) {
    // The callers of durable children transcribe their replies themselves.
    if !lock(&world.log).is_shard(spec) {
        world.transcribe(format_args!("{} on {} {verb}", spec.id, pid.node), || Content::of_bytes(bytes));
    }
}
