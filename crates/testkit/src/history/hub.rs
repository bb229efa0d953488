//! Follows the instances and the lookups of one hub.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_history::checks::contract::Premises;
use process_hub_history::checks::{Check, Checker, Event, Part, Violation};
use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{ChildEvent, Effect, Effects, ExitReason, Input, StateUse};
use process_hub_typed::{ChildId, ChildLookup, ChildSpec, Hub, HubId, NodeId, Pid, Restart, Role, Token};

use super::child::{Child, HUB_CHECKS, Snapshot};
use super::contract::Contract;
use super::dropped::{StateLossTracker, hands_over};
use super::ownership::{LOST_SNAPSHOT, Ownership};
use super::requests::{Requests, operation_of};
use crate::coverage::Reached;
use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::platform::name;
use crate::transcript::Content;
use crate::world::{World, lock};

/// A callback that takes longer holds its child's move up.
const SLOW_CALLBACK_THRESHOLD: Duration = Duration::from_millis(500);

/// The machine and the sequence number of an instance.
pub(super) type InstanceKey = (usize, u64);

pub(crate) struct HubHistory {
    pub(super) id: HubId,
    pub(super) contract: Contract,
    pub(super) requests: Requests,
    /// The instances that have not ended.
    pub(super) instances: BTreeMap<InstanceKey, Instance>,
    /// The children that are no shards. Durable children have checks of their own for their messages.
    pub(super) ordinary_children: BTreeSet<ChildId>,
    pub(super) ownership: Ownership,
    checker: Checker,
    children: BTreeMap<ChildId, Child>,
    judges_children: bool,
    /// Since when a node has waited for a callback of each instance.
    callback_pending_since: BTreeMap<InstanceKey, Duration>,
    view_hashes: BTreeMap<usize, u64>,
    state_losses: StateLossTracker,
}

pub(super) struct Instance {
    pub(super) spec: Arc<ChildSpec>,
    pub(super) pid: Pid,
    /// The messages that have gone into the instance's state.
    pub(super) operations: BTreeSet<u64>,
    start: u64,
    pub(super) role: Role,
    token: Token,
    /// Whether the instance has yet to get the order to serve.
    is_standby: bool,
    hands_over: bool,
    serves: bool,
    stop_order: Option<process_hub_core::driver::StopReason>,
    /// The states that the instance is to take.
    pending_snapshots: VecDeque<(Bytes, StateUse)>,
    merged: Vec<Pid>,
}

pub(super) fn node(machine: usize) -> NodeId {
    NodeId::new(name(machine)).unwrap_or_else(|_| unreachable!("the name is valid"))
}

impl HubHistory {
    pub(super) fn new(id: HubId, size: usize, judges_children: bool) -> Self {
        Self {
            id,
            contract: Contract::new(size),
            requests: Requests::default(),
            instances: BTreeMap::new(),
            ordinary_children: BTreeSet::new(),
            ownership: Ownership::default(),
            checker: Checker::new(HUB_CHECKS),
            children: BTreeMap::new(),
            judges_children,
            callback_pending_since: BTreeMap::new(),
            view_hashes: BTreeMap::new(),
            state_losses: StateLossTracker::default(),
        }
    }

    pub(super) fn has_judged(&self, check: Check) -> bool {
        self.children
            .values()
            .map(|child| &child.checker)
            .chain([&self.checker])
            .any(|it| it.judged(check) > 0)
    }

    /// Judges the lookups of a cluster that should be at rest. `late` means that the cluster has had time for that.
    pub(crate) fn judge_lookups(&mut self, world: &World, mut part: Part, hubs: &[Hub], late: bool) -> Verdict {
        let mut specs = BTreeMap::new();
        let first = &hubs[0].member().node;
        for hub in hubs {
            for (id, ChildLookup { spec, placements, .. }) in hub.children().lookups() {
                let node = &hub.member().node;
                let start = spec.as_ref().map(|spec| self.child(&id).start_number(spec));
                part.lists(node, &id, start, &placements);

                let Some(spec) = spec else { continue };
                let first_listed = specs.entry(id.clone()).or_insert_with(|| spec.clone());
                if *first_listed != spec {
                    let text = format!("AGREE: child {id}: {first} and {node} list different specs");
                    return Err((Promise::RegistriesAgree, text));
                }
            }
        }
        self.checker.judge(&part).map_err(broken_promise)?;

        // Children may go on sending messages to each other, or never get to those in their mailboxes.
        let is_busy =
            self.requests.last_sent_at + SLOW_CALLBACK_THRESHOLD > world.now() || !self.requests.delivered.is_empty();
        self.contract.may_fail_messages |= late && is_busy;

        let premises = self.premises(world);
        for (id, child) in &mut self.children {
            let mut part = Part::new(hubs.iter().map(|hub| hub.member().node.clone())).knows_all(true);
            let start = specs.get(id).map(|spec| child.start_number(spec));
            for hub in hubs {
                part.lists(&hub.member().node, id, start, &[]);
            }
            child.limit_checks(self.judges_children, premises);
            child.checker.judge(&part).map_err(broken_promise)?;
        }

        Ok(())
    }

    pub(super) fn node_ended(&mut self, world: &World, machine: usize, has_crashed: bool, cause: &str) {
        let node = node(machine);
        self.contract.node_ended(machine, has_crashed, world.now());
        self.ownership.unlocked.remove(&machine);
        self.instances.retain(|(owner, _), _| *owner != machine);
        self.callback_pending_since.retain(|(owner, _), _| *owner != machine);
        self.requests.open.retain(|key, _| key.0 != machine);

        self.checker.process_ended(&node, has_crashed);
        for child in self.children.values_mut() {
            child.checker.process_ended(&node, has_crashed);
            child.listed_on.remove(&machine);
        }

        self.state_losses.node_ended(world, machine, cause);
    }

    pub(super) fn observe_input(&mut self, world: &World, machine: usize, input: &Input) {
        match input {
            Input::Request { id, request } => self.record_request(world, machine, *id, request),
            Input::Child { hub, sequence, event } if *hub == self.id => {
                self.on_child_event(world, (machine, *sequence), event)
            }
            Input::DeferMove { hub, .. } | Input::Unreadable { hub, .. } | Input::CannotRun { hub, .. }
                if *hub == self.id =>
            {
                self.contract.record_disturbance();
            }
            _ => {}
        }
    }

    fn on_child_event(&mut self, world: &World, key: InstanceKey, event: &ChildEvent) {
        self.detect_slow_callbacks(world);
        if let Some(it) = self.instances.get(&key) {
            let id = &it.spec.id.clone();
            let instance = &it.pid.clone();
            let order = it.stop_order;
            self.record(world, id, Event::Observed { instance, event, order });
        }

        let Some(it) = self.instances.get_mut(&key) else { return };
        let id = &it.spec.id.clone();
        let instance = &it.pid.clone();
        let start = it.start;
        let (machine, _) = key;

        match event {
            ChildEvent::Started => {
                it.serves = !it.is_standby;
                report_violation(world, self.checker.record(id, Event::Began { instance, start }));
                self.record_serving(world, key);
            }
            ChildEvent::Replied { call, reply: Ok(reply) } => {
                let operation = self.requests.calls_in_progress.remove(call);
                self.requests
                    .delivered
                    .extend(operation.map(|operation| (operation, Some(reply.clone()))));
                return self.transcribe(world, key, "replies", reply);
            }
            ChildEvent::State { state: Ok(bytes), .. } => {
                if !it.serves {
                    self.state_losses.snapshot_created(machine, id);
                }

                let snapshot = Snapshot {
                    bytes: bytes.clone(),
                    instance: instance.clone(),
                    token: it.token.clone(),
                    operations: it.operations.iter().copied().collect(),
                };
                self.child(id).snapshots.push(snapshot);
            }
            // An injected abort is a planned act, so all checks stay on.
            ChildEvent::State { state: Err(error), .. } if error == LOST_SNAPSHOT => {}
            ChildEvent::State { .. } => self.contract.record_disturbance(),
            ChildEvent::StateTaken { result } => self.on_snapshot_result(world, key, result.is_ok()),
            ChildEvent::ServingBegun { result: Ok(()) } => {}
            ChildEvent::ServingBegun { result: Err(_) } => self.contract.record_disturbance(),
            ChildEvent::StartFailed { .. } => self.instance_ended(world, key),
            ChildEvent::Ending { .. } | ChildEvent::Idle => return self.child_finished(world, machine, id),
            ChildEvent::Exited { reason } => {
                let is_stopped = matches!(reason, ExitReason::Shutdown | ExitReason::Killed);
                if it.spec.restart != Restart::Permanent && !is_stopped {
                    self.child_finished(world, machine, id);
                }
                self.instance_ended(world, key);
                self.state_losses.exited(world, machine, id, reason);
            }
            _ => return,
        }
        self.callback_pending_since.remove(&key);
    }

    fn on_snapshot_result(&mut self, world: &World, key: InstanceKey, has_accepted: bool) {
        let Some(it) = self.instances.get_mut(&key) else { return };
        let Some((bytes, why)) = it.pending_snapshots.pop_front() else {
            return self.contract.record_disturbance();
        };
        if !has_accepted {
            return self.contract.record_disturbance();
        }

        let id = &it.spec.id.clone();
        let instance = &it.pid.clone();

        // No message has the number 0, so the checker rejects a state that no instance has given.
        let snapshot = self
            .children
            .get(id)
            .and_then(|child| child.find_snapshot(&bytes, &it.merged))
            .cloned();
        let (from, state) = &snapshot.map_or_else(|| (instance.clone(), vec![0]), |it| (it.instance, it.operations));

        let event = if why == StateUse::Handover {
            it.operations.clear();
            Event::Adopted { instance, state }
        } else {
            it.merged.push(from.clone());
            Event::Merged { instance, from, state }
        };
        it.operations.extend(state);

        self.record(world, id, event);
        self.state_losses.snapshot_consumed(id);
    }

    fn child_finished(&mut self, world: &World, machine: usize, id: &ChildId) {
        self.child(id).record_possible_removal();
        self.record(world, id, Event::Finished { node: &node(machine) });
    }

    fn instance_ended(&mut self, world: &World, key: InstanceKey) {
        let Some(it) = self.instances.remove(&key) else { return };
        if it.stop_order.is_none() {
            self.contract.record_disturbance();
        }

        let event = Event::Ended { instance: &it.pid, by_itself: it.stop_order.is_none() };
        report_violation(world, self.checker.record(&it.spec.id, event));
        self.record(world, &it.spec.id, event);
    }

    pub(super) fn observe_effects(&mut self, world: &World, machine: usize, node: &Node, effects: &Effects) {
        self.detect_false_suspicions(machine, node);
        for effect in effects {
            self.state_losses.observe_effect(world, machine, node, &self.id, effect);
            self.observe_effect(world, machine, node, effect);
            self.follow_owner(world, machine, node, effect);
        }

        if let Some(core) = node.hub(&self.id) {
            self.follow_lock(world, machine, core.is_locked());
        }

        let ready = node.hub(&self.id).filter(|core| core.readiness().is_ok());
        let hashes = ready.map(|core| (core.view_hash(), core.registry().declared_digest()));
        self.contract.observe_node_hashes(machine, hashes);
    }

    fn observe_effect(&mut self, world: &World, machine: usize, node: &Node, effect: &Effect) {
        match effect {
            Effect::Reply { id, reply } => self.record_reply(world, machine, *id, reply),
            Effect::Trace(trace) => self.requests.next_delivered = operation_of(trace),
            Effect::Deliver { hub, sequence, payload, .. } => {
                let operation = self.requests.next_delivered.take();
                if *hub == self.id {
                    self.requests.delivered.extend(operation.map(|operation| (operation, None)));
                    self.transcribe(world, (machine, *sequence), "receives", payload);
                }
            }
            Effect::RegistryChanged { hub, id } if *hub == self.id => {
                self.record_lookup(world, machine, node, id);
            }
            Effect::Start { hub, spec, pid, token, role, standby } if *hub == self.id => {
                // Hook handlers may have altered the instance's own spec.
                let spec = self
                    .record_lookup(world, machine, node, &spec.id)
                    .unwrap_or_else(|| spec.clone());
                let start = self.child(&spec.id).start_number(&spec);

                self.child(&spec.id).begun.insert(pid.clone());
                self.record(world, &spec.id, Event::Began { instance: pid, start });
                if *role == Role::Active && !standby {
                    self.record(world, &spec.id, Event::Granted { token });
                }

                let it = Instance {
                    hands_over: node.hub(hub).is_some_and(|core| hands_over(core.config(), &spec)),
                    spec,
                    pid: pid.clone(),
                    operations: BTreeSet::new(),
                    start,
                    role: *role,
                    token: token.clone(),
                    is_standby: *standby,
                    serves: false,
                    stop_order: None,
                    pending_snapshots: VecDeque::new(),
                    merged: Vec::new(),
                };

                let key = (machine, pid.sequence);
                self.instances.insert(key, it);
                self.callback_pending_since.insert(key, world.now());
            }
            Effect::Serve { hub, sequence, .. }
            | Effect::SetRole { hub, sequence, .. }
            | Effect::TakeState { hub, sequence, .. }
            | Effect::GiveState { hub, sequence, .. }
            | Effect::Stop { hub, sequence, .. }
                if *hub == self.id =>
            {
                self.on_instance_command(world, (machine, *sequence), effect);
            }
            Effect::BeginServing { hub, sequence, .. } if *hub == self.id => {
                self.callback_pending_since.entry((machine, *sequence)).or_insert(world.now());
            }
            // The hub waits for the user's hook handlers.
            Effect::Alter { hub, .. } | Effect::BeforeMove { hub, .. } if *hub == self.id => {
                self.contract.record_disturbance()
            }
            Effect::HubClosed { hub } if *hub == self.id => {
                self.node_ended(world, machine, false, "its node leaves the hub")
            }
            _ => {}
        }
    }

    /// Handles a node's order to an instance.
    fn on_instance_command(&mut self, world: &World, key: InstanceKey, order: &Effect) {
        let Some(it) = self.instances.get_mut(&key) else { return };
        let mut is_granted = false;
        let resumes = matches!(order, Effect::Serve { .. }) && !it.serves && !it.is_standby;
        match order {
            // A resumed instance may keep its token.
            Effect::Serve { token, .. } => {
                it.token = token.clone();
                it.serves = true;
                is_granted = std::mem::take(&mut it.is_standby);
            }
            Effect::SetRole { role, token, .. } => {
                it.role = *role;
                it.token = token.clone();
                is_granted = true;
            }
            Effect::TakeState { .. } => it.serves = false,
            Effect::GiveState { state, why, .. } => it.pending_snapshots.push_back((state.clone(), why.clone())),
            Effect::Stop { why, .. } => it.stop_order = Some(*why),
            _ => {}
        }

        if is_granted && it.role == Role::Active {
            let id = it.spec.id.clone();
            let token = &it.token.clone();
            self.record(world, &id, Event::Granted { token });
        }

        if resumes {
            world.count(Reached::AbortedMove);
        }

        if !matches!(order, Effect::Serve { .. } | Effect::SetRole { .. }) {
            self.callback_pending_since.entry(key).or_insert(world.now());
        }

        if !matches!(order, Effect::GiveState { .. } | Effect::Stop { .. }) {
            self.record_serving(world, key);
        }
    }

    /// Records whether and how an instance serves now.
    fn record_serving(&mut self, world: &World, key: InstanceKey) {
        let Some(it) = self.instances.get(&key) else { return };
        let id = &it.spec.id.clone();
        let instance = &it.pid.clone();
        let token = &it.token.clone();
        let serves = it.serves && it.stop_order.is_none();
        let event = if serves {
            Event::Serves { instance, role: it.role, token }
        } else {
            Event::Frozen { instance }
        };

        if serves && it.hands_over {
            self.state_losses.record_serving(world, key.0, &it.spec);
        }
        report_violation(world, self.checker.record(id, event));
        self.record(world, id, event);
    }

    /// Records and returns the spec that a node lists.
    fn record_lookup(&mut self, world: &World, machine: usize, node: &Node, id: &ChildId) -> Option<Arc<ChildSpec>> {
        let mut declared = node.hub(&self.id)?.registry().declared(id);
        let spec = declared.next().cloned();
        let child = self.child(id);
        if declared.next().is_some() {
            child.has_concurrent_starts();
        }

        let start = spec.as_ref().map(|spec| child.start_number(spec));
        if let Some(spec) = &spec {
            let is_newly_listed = child.listed_on.insert(machine);
            if is_newly_listed && !lock(&world.log).is_shard(spec) {
                self.ordinary_children.insert(id.clone());
            }
        } else {
            let was_listed = child.listed_on.remove(&machine);
            if was_listed {
                child.record_possible_removal();
            }
        }

        self.record(world, id, Event::Listed { node: &node.member().node, start });
        spec
    }

    pub(super) fn child(&mut self, id: &ChildId) -> &mut Child {
        self.children.entry(id.clone()).or_default()
    }

    pub(super) fn record(&mut self, world: &World, id: &ChildId, event: Event<'_>) {
        let is_judged = self.judges_children;
        let premises = self.premises(world);
        let child = self.child(id);
        child.limit_checks(is_judged, premises);
        report_violation(world, child.checker.record(id, event));
    }

    fn premises(&mut self, world: &World) -> Option<Premises> {
        self.detect_slow_callbacks(world);
        self.contract.premises(world.now())
    }

    /// A node that drops a live member shows an unhealthy network, also if the test has used the simulator's own faults.
    fn detect_false_suspicions(&mut self, machine: usize, of: &Node) {
        let Some(core) = of.hub(&self.id) else { return };
        if !self.contract.is_converged() {
            return;
        }

        let previous_hash = self.view_hashes.insert(machine, core.view_hash());
        if previous_hash != Some(core.view_hash()) && core.view().len() < self.contract.size() {
            self.contract.record_disturbance();
        }
    }

    fn detect_slow_callbacks(&mut self, world: &World) {
        let oldest = self.callback_pending_since.values().min();
        if oldest.is_some_and(|since| *since + SLOW_CALLBACK_THRESHOLD < world.now()) {
            self.contract.record_disturbance();
        }
    }

    pub(crate) fn transcribe(&self, world: &World, key: InstanceKey, verb: &str, bytes: &Bytes) {
        let Some(Instance { spec, pid, .. }) = self.instances.get(&key) else { return };

        // The callers of durable children transcribe their replies themselves.
        let is_shard = lock(&world.log).is_shard(spec);
        if !is_shard {
            world.transcribe(format_args!("{} on {} {verb}", spec.id, pid.node), || Content::of_bytes(bytes));
        }
    }
}

fn report_violation(world: &World, verdict: Result<(), Violation>) {
    if let Err(violation) = verdict {
        let (promise, text) = broken_promise(violation);
        world.record_violation(promise, text);
    }
}

fn broken_promise(violation: Violation) -> (Promise, String) {
    let promise = match violation.check {
        Check::Local => Promise::OnePerNode,
        Check::Rest => Promise::EachChildOnce,
        Check::Agree | Check::Truth => Promise::RegistriesAgree,
        _ => Promise::Guarantees,
    };

    (promise, violation.to_string())
}
