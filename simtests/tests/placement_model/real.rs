//! Real `Hub`s run a scenario of the model in a seeded order of messages, requests and faults.
//!
//! As in the model, instances start and answer at once, but may take any time to begin serving and to stop.
//! Timers fire when no other action is enabled.

use std::collections::VecDeque;
use std::time::Duration;

use process_hub_core::config::{Factor, HubConfig, Migration, Model, Redundancy, Signal};
use process_hub_core::driver::testing::{Due, Instances, Output};
use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Request};
use process_hub_core::hashing::{Ring, stable_hash};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{StartOptions, StopOptions};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::steering::Steer as Steering;
use process_hub_core::{Hub, Time};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use smol_str::SmolStr;

use crate::cluster::{Budget, pairs};
use crate::scenario::{Action, Ask, Scenario};
use crate::trace::{Seen, Trace};
use crate::words::{NODES, Phase, Steer};

/// A run is over after this long without an event. No back-off in these scenarios is longer.
const QUIET: Duration = Duration::from_secs(2);

fn member(at: usize) -> Member {
    Member { node: NodeId::new(format!("n{}", at + 1)).unwrap(), boot: Boot(1) }
}

fn index(node: &NodeId) -> usize {
    (0..NODES).find(|at| member(*at).node == *node).unwrap()
}

fn config(scenario: &Scenario) -> HubConfig {
    let mut config = HubConfig::new(HubId::new("hub").unwrap());
    config.migration = config.migration.without_handover();
    if scenario.hub.hot {
        config.migration = Migration::hot_swap().without_handover();
    }
    if let Migration::HotSwap { handover, .. } = &mut config.migration {
        *handover = scenario.hub.hands_over();
    }

    if scenario.hub.copies > 1 {
        let factor = Factor::Copies(scenario.hub.copies as u32);
        config.redundancy = Redundancy::Replication { factor, model: Model::ActivePassive, signal: Signal::None };
    }

    config
}

fn hub(scenario: &Scenario, at: usize, now: Time) -> Hub {
    Hub::new(config(scenario), member(at), at == 0, now).unwrap()
}

/// Finds a child id for which the real hash ring orders the nodes as the model does for its first child.
fn child(scenario: &Scenario) -> ChildId {
    let ring =
        Ring::new((0..NODES).map(|at| (member(at).node, process_hub_core::status::Attributes::default().weight)));
    let fits = |id: &String| {
        ring.owners(stable_hash(id.as_bytes()), NODES)
            .map(index)
            .eq(scenario.hub.rings[0])
    };
    ChildId::new((0..1000).map(|number| format!("c{number}")).find(fits).unwrap()).unwrap()
}

#[derive(Clone)]
pub(crate) struct RealCluster<'a> {
    scenario: &'a Scenario,
    child: ChildId,
    now: Time,
    /// Each node's hub, or `None` once the node has crashed.
    hubs: [Option<Hub>; NODES],
    /// Messages and membership events in flight, by sender and receiver.
    wires: [[VecDeque<HubInput>; NODES]; NODES],
    /// Each node has at most one instance, since there is one child.
    instances: [Instances; NODES],
    /// The instance of each node whose `begin_serving` runs.
    beginning: [Option<u64>; NODES],
    /// The requests of the script that are still to come.
    open: Vec<usize>,
    budget: Budget,
    seen: Vec<(usize, Seen)>,
}

impl<'a> RealCluster<'a> {
    /// Three hubs at the beginning of a scenario.
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let now = Time::from_millis(1);
        let mut real = Self {
            scenario,
            child: child(scenario),
            now,
            hubs: std::array::from_fn(|at| Some(hub(scenario, at, now))),
            wires: Default::default(),
            instances: Default::default(),
            beginning: Default::default(),
            open: vec![],
            budget: Budget::default(),
            seen: vec![],
        };

        for at in 0..NODES {
            real.input(at, HubInput::Tick);
        }
        for (at, other) in pairs() {
            real.input(at, HubInput::MemberUp(member(other)));
        }
        real.run(0);

        if let Some(start) = scenario.runs {
            real.ask(0, u64::MAX, Ask::Start { at: 0, child: 0, start });
            assert_eq!(real.run(0).owners, scenario.first_owners());
        }

        Self { open: (0..scenario.script.len()).collect(), budget: scenario.budget, ..real }
    }

    /// Runs until the cluster is at rest.
    pub(crate) fn run(&mut self, seed: u64) -> Trace {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // Make some links far slower than others, so that a whole exchange of messages on fast links can finish before
        // one message on a slow link arrives.
        let speeds = [[(); NODES]; NODES].map(|links| links.map(|()| [1, 8, 32][random.next_u32() as usize % 3]));
        let weight = |action: Action| {
            if let Action::Deliver(from, to) = action {
                speeds[from][to]
            } else {
                2
            }
        };

        let mut last_event = self.now;
        for _ in 0..10_000 {
            let count = self.seen.len();
            let actions = self.actions().into_iter();
            let actions: Vec<Action> = actions.flat_map(|action| std::iter::repeat_n(action, weight(action))).collect();
            if !actions.is_empty() {
                self.apply(actions[random.next_u32() as usize % actions.len()]);
            } else if !self.fire_timer(last_event + QUIET) {
                let hub = self.hubs.iter().flatten().next().unwrap();
                let owners = hub
                    .owners(&self.child)
                    .into_iter()
                    .filter(|_| self.is_declared(hub))
                    .map(index)
                    .collect();
                return Trace { events: std::mem::take(&mut self.seen), owners };
            }

            // Fire the timers that pace the core's batches. They are due in less than a millisecond.
            while self.fire_timer(self.now + Duration::from_millis(1)) {}
            if self.seen.len() > count {
                last_event = self.now;
            }
        }
        panic!("seed {seed}: the hubs do not come to rest: {:?}", self.seen);
    }

    /// Fires the next timer if it is due by `until`. Returns whether one fired.
    fn fire_timer(&mut self, until: Time) -> bool {
        let timers = (0..NODES).filter_map(|at| Some((self.hubs[at].as_ref()?.next_timeout()?, at)));
        let Some((due, at)) = timers.min().filter(|(due, _)| *due <= until) else { return false };
        self.now = self.now.max(due);
        self.input(at, HubInput::Tick);
        true
    }

    /// Whether the child is declared on this hub. `explain` also succeeds for an undeclared child of which a member
    /// still reports an instance, so this checks that the child has owners.
    fn is_declared(&self, hub: &Hub) -> bool {
        hub.explain(&self.child).is_ok_and(|explanation| !explanation.owners.is_empty())
    }

    fn actions(&self) -> Vec<Action> {
        let busy = pairs().filter(|(from, to)| !self.wires[*from][*to].is_empty());
        let mut actions: Vec<Action> = busy.map(|(from, to)| Action::Deliver(from, to)).collect();
        for (at, hub) in self.hubs.iter().enumerate() {
            let Some(hub) = hub else { continue };
            match phase(&self.instances[at]) {
                Some(Phase::Ending { .. }) => actions.push(Action::Ended(at, 0)),
                Some(Phase::Serving) if self.budget.failures > 0 => actions.push(Action::Fail(at, 0)),
                _ => {}
            }

            if self.beginning[at].is_some() {
                actions.push(Action::Begun(at, 0));
                actions.extend((self.budget.callbacks > 0).then_some(Action::CannotBegin(at, 0)));
            }
            if self.budget.crashes > 0 && self.scenario.crashable.contains(&at) {
                actions.push(Action::Crash(at));
            }

            let suspects = (0..NODES).filter(|other| *other != at && self.budget.suspicions > 0);
            actions.extend(suspects.map(|other| Action::Suspect(at, other)));

            let can_ask = |which: &&usize| match self.scenario.script[**which] {
                Ask::Start { at: node, .. } | Ask::Steer { at: node, .. } => node == at,
                Ask::Stop { at: node, .. } => node == at && self.is_declared(hub),
                Ask::Move { at: node, to, .. } => node == at && hub.owner(&self.child).map(index) != Some(to),
            };
            actions.extend(self.open.iter().filter(can_ask).map(|which| Action::Ask(*which, at)));
        }

        actions
    }

    fn apply(&mut self, action: Action) {
        self.seen.extend(Seen::cause(self.scenario, action));
        match action {
            Action::Deliver(from, to) => {
                let input = self.wires[from][to].pop_front().unwrap();
                self.input(to, input);
            }
            Action::Ask(which, at) => {
                self.open.retain(|open| *open != which);
                self.ask(at, which as u64, self.scenario.script[which]);
            }
            Action::Ended(at, _) => self.exit(at, ExitReason::Shutdown),
            Action::Begun(at, _) => self.finish_beginning(at, Ok(())),
            Action::CannotBegin(at, _) => {
                self.budget.callbacks -= 1;
                self.finish_beginning(at, Err("no database".into()));
            }
            Action::Fail(at, _) => {
                self.budget.failures -= 1;
                self.exit(at, ExitReason::Killed);
            }
            Action::Crash(at) => {
                self.budget.crashes -= 1;
                self.hubs[at] = None;
                for wire in self.wires[at].iter_mut() {
                    wire.push_back(HubInput::MemberDown(member(at)));
                }
            }
            Action::Suspect(at, of) => {
                self.budget.suspicions -= 1;
                self.wires[of][at] = [HubInput::MemberUp(member(of))].into();
                self.input(at, HubInput::MemberDown(member(of)));
            }
            _ => unreachable!("{action:?} is never offered"),
        }
    }

    fn finish_beginning(&mut self, at: usize, result: Result<(), SmolStr>) {
        let sequence = self.beginning[at].take().unwrap();
        self.input(at, HubInput::Child { sequence, event: ChildEvent::ServingBegun { result } });
    }

    fn exit(&mut self, at: usize, reason: ExitReason) {
        let sequence = self.instances[at].iter().next().unwrap().pid.sequence;
        self.input(at, HubInput::Child { sequence, event: ChildEvent::Exited { reason } });
    }

    fn ask(&mut self, at: usize, number: u64, ask: Ask) {
        let hub = config(self.scenario).id;
        let id = self.child.clone();
        let timeout = Duration::from_secs(60);
        let request = match ask {
            Ask::Start { .. } => {
                let children = vec![ChildSpec::new(id, Kind::new("kind").unwrap(), Vec::new())];
                Request::Start { hub, children, options: StartOptions::default() }
            }
            Ask::Stop { .. } => Request::Stop { hub, ids: vec![id], options: StopOptions::default() },
            Ask::Move { to, .. } => Request::Steer { hub, act: Steering::Migrate { id, to: member(to).node, timeout } },
            Ask::Steer { steer, .. } => {
                let act = match steer {
                    Steer::Cordon(true) => Steering::Cordon,
                    Steer::Cordon(false) => Steering::Uncordon,
                    Steer::Drain(true) => Steering::Drain { deadline: timeout },
                    Steer::Drain(false) => Steering::Undrain,
                    Steer::Pause(true) => Steering::Pause,
                    Steer::Pause(false) => Steering::Resume,
                };

                Request::Steer { hub, act }
            }
        };

        self.input(at, HubInput::Request { id: RequestId(number), request });
    }

    fn input(&mut self, at: usize, input: HubInput) {
        let Some(hub) = &mut self.hubs[at] else { return };
        let mut before = phase(&self.instances[at]);
        let mut answers = Vec::new();
        self.instances[at].step(hub, self.now, input, |output, instances| {
            let after = phase(instances);
            self.seen
                .extend(after.and_then(|after| Seen::phase(before, after)).map(|seen| (at, seen)));
            before = after;

            match output {
                Output::Send(to, body) => {
                    self.wires[at][index(&to.node)].push_back(HubInput::Message { from: member(at), body });
                }
                Output::Effect(Effect::Serve { .. }, _) => {
                    assert_eq!(after, Some(Phase::Serving), "a stopping instance is resumed");
                }
                Output::Effect(Effect::SetRole { role, .. }, _) => {
                    self.seen.push((at, Seen::role(role == Role::Active)));
                }
                Output::Effect(Effect::BeginServing { sequence, .. }, _) => self.beginning[at] = Some(sequence),
                // A stop is answered later, by `Action::Ended`.
                Output::Effect(_, Some(Due::Stop(..))) => self.beginning[at] = None,
                Output::Ended(_) | Output::Effect(_, None) => {}
                Output::Effect(_, Some(due)) => answers.extend(Instances::answer(due, Ok("state".into()))),
            }
        });

        for (_, sequence, event) in answers {
            self.input(at, HubInput::Child { sequence, event });
        }
    }
}

fn phase(instances: &Instances) -> Option<Phase> {
    let instance = instances.iter().next()?;
    let running = if instance.serves { Phase::Serving } else { Phase::Standby };
    Some(if instance.ending { Phase::Ending { serves: false } } else { running })
}
