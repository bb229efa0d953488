//! Connects a node's hubs to the run, and passes their steps and the calls of their custom strategies to the checks.

use std::fmt::{Arguments, Debug};
use std::ops::Deref;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use process_hub_typed::__private::layer::{Outgoing, Question, Topic, Transmission, Witness};
use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{CallKey, ChildEvent, Effects, ExitReason, Input, Trace};
use process_hub_typed::{ChildId, ChildSpec, HubBuilder, HubConfig, HubId};

use crate::child_calls;
use crate::failure::Promise;
use crate::history::HubHistory;
use crate::machine::{Machine, Release};
use crate::notes;
use crate::platform::name;
use crate::process::Process;
use crate::story::LineKind;
use crate::strategies;
use crate::world::lock;

#[derive(Debug)]
pub(crate) struct Watcher {
    process: Process,
    owner: Weak<Machine>,
    release: Release,
    is_recorded: bool,
    pub(crate) echo: LineKind,
    /// The service's hubs so far. `None` after its set-up: the harness leaves a scenario's own hubs alone.
    opened_hubs: Mutex<Option<Vec<HubId>>>,
}

impl Deref for Watcher {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Watcher {
    pub(crate) fn new(machine: &Arc<Machine>, process: Process, release: Release) -> Self {
        let owner = Arc::downgrade(machine);
        let is_recorded = machine.software.is_recorded;
        Self {
            process,
            owner,
            release,
            is_recorded,
            echo: machine.software.echo(),
            opened_hubs: Mutex::new(Some(Vec::new())),
        }
    }

    /// Returns the names of the service's hubs.
    pub(crate) fn end_set_up(&self) -> Vec<HubId> {
        lock(&self.opened_hubs).take().unwrap_or_default()
    }

    fn in_set_up(&self) -> Option<Arc<Machine>> {
        self.owner.upgrade().filter(|_| lock(&self.opened_hubs).is_some())
    }

    fn record(&self, hub: &HubId, record: impl FnOnce(&mut HubHistory)) {
        if let Some(history) = lock(&self.world.history).hub_history(hub)
            && !self.is_killed()
        {
            record(history);
        }
    }
}

impl Witness for Watcher {
    fn configure(&self, config: &mut HubConfig) {
        if let Some(machine) = &self.in_set_up() {
            machine.configure_hub(config, self.release);
        }
    }

    fn equip(&self, id: &HubId, mut hub: HubBuilder) -> HubBuilder {
        if let Some(machine) = self.in_set_up() {
            for opened in lock(&self.opened_hubs).iter_mut() {
                opened.push(id.clone());
            }

            lock(&self.world.history).watch_hub(id);
            hub = machine
                .software
                .resources
                .iter()
                .fold(hub.resource(machine.database()), |hub, add| add(hub, &machine));

            #[cfg(feature = "durable")]
            {
                hub = crate::durable::attach(hub, self, self.release.uses_new_store);
            }
            hub = crate::subscriptions::attach(hub, id, self);
        }

        if self.is_recorded { hub.direct_messages(false) } else { hub }
    }

    fn label(&self, input: &mut Input) {
        if let Input::Child { hub, sequence, event } = input {
            self.record(hub, |history| history.lose_doomed_snapshot((self.machine, *sequence), event));
        }

        if let Input::Request { id, request } = input
            && self.is_recorded
            && !self.is_killed()
        {
            lock(&self.world.history).label_message(&self.world, self.machine, *id, request);
        }
    }

    fn label_owed(&self, hub: &HubId, id: &ChildId, trace: &mut Option<Trace>) {
        if !self.is_killed() {
            self.record(hub, |history| history.label_owed(&self.world, self.machine, id, trace));
        }
    }

    fn handles(&self, hub: &HubId, sequence: u64, call: Option<&CallKey>, trace: &Trace) {
        self.record(hub, |history| history.record_handling(&self.world, (self.machine, sequence), call, trace));
    }

    fn input(&self, input: &Input) {
        if self.is_killed() {
            return;
        }

        if let Some(mut narrator) = self.narrator() {
            narrator.observe_input(self, input);
        }

        if let Input::Request { request, .. } = input {
            child_calls::note_starts(self, request);
        }

        lock(&self.world.history).observe_input(&self.world, self.machine, input);
        let Input::Child { hub, sequence, event } = input else { return };
        match event {
            ChildEvent::StartFailed { .. } | ChildEvent::Exited { reason: ExitReason::Error(_) } => {
                *lock(&self.last_failure_at) = Some(self.world.now());
            }
            ChildEvent::Replied { call, reply: Ok(_) } => {
                let is_first = lock(&self.world.log).answered_calls.insert((hub.clone(), call.clone()));
                if !is_first {
                    let node = name(self.machine);
                    let number = call.number;
                    let caller = &call.caller.node;
                    let text =
                        format!("instance {sequence} on {node} gave a second answer to call {number} of {caller}");
                    self.world.record_violation(Promise::AnsweredOnce, text);
                }
            }
            _ => {}
        }
    }

    fn effects(&self, node: &Node, effects: &Effects) {
        if let Some(mut narrator) = self.narrator() {
            narrator.observe_effects(self, node, effects);
        }

        if !self.is_killed() {
            lock(&self.world.history).observe_effects(&self.world, self.machine, node, effects);
        }
    }

    fn delivered(&self, hub: &HubId, sequence: u64, payload: &Bytes) {
        self.record(hub, |history| history.transcribe(&self.world, (self.machine, sequence), "receives", payload));
    }

    fn instance_begins(&self, hub: &HubId, spec: &ChildSpec) {
        let is_shard = lock(&self.world.log).is_shard(spec);
        notes::replace_owner((!is_shard).then(|| Arc::new((hub.clone(), spec.id.clone()))));
    }

    fn fails_instance(&self) -> bool {
        let mut doomed = lock(&self.world.doomed_children);
        !doomed.is_empty() && notes::current_owner().is_some_and(|owner| doomed.remove(&*owner))
    }

    fn child_found(&self, id: &ChildId) {
        lock(&self.known_children).insert(id.clone());
    }

    fn carry<'a>(&'a self, message: Outgoing<'a>, transmission: Transmission<'a>) -> Transmission<'a> {
        child_calls::carry(self, message, transmission)
    }

    fn child_acts(&self, topic: Topic<'_>, act: Arguments<'_>) {
        let Some(owner) = notes::current_owner() else { return };
        self.world.note_act(&owner, topic);
        if let Some(mut narrator) = self.narrator() {
            narrator.child_acts(self, &owner.1, topic, act);
        }
    }

    fn shows_state(&self, state: &dyn Debug, is_successor: bool) {
        if let Some((mut narrator, owner)) = self.narrator().zip(notes::current_owner()) {
            narrator.compare_state(self, &owner.1, state, is_successor);
        }
    }

    fn strategy_answered(&self, question: &Question<'_>, answer: &dyn Debug) {
        let verdict = lock(&self.world.strategy_answers).check(self.machine, question, answer);
        verdict.unwrap_or_else(|(promise, text)| self.world.record_violation(promise, text));
    }

    fn strategy_panicked(&self, question: &Question<'_>) {
        lock(&self.world.log).record_violation(strategies::panicked(self.machine, question));
    }
}
