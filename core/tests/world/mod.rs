//! A test cluster of hubs, without SWIM membership or network delay. Messages arrive immediately and in order, unless a
//! test configures otherwise.

#![allow(dead_code, reason = "each test file uses a part of it")]

pub(crate) mod build;
pub(crate) mod log;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::HubExt;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::testing::{Due, Instances, Output};
use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Reply, Request, StateUse};
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
use process_hub_core::internals::{HubInput, HubMessage, Message, encode};
use process_hub_core::request::{
    CallError, StartError, StartOptions, StartOutcome, StartResult, StopOptions, StopOutcome, StopResult, Target,
};
use process_hub_core::saved::SavedState;
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::{Hub, Time};
use smol_str::SmolStr;

pub(crate) struct World {
    pub(crate) now: Time,
    pub(crate) hubs: BTreeMap<NodeId, Hub>,
    pub(crate) wires: VecDeque<(Member, Member, HubMessage)>,
    pub(crate) events: VecDeque<(NodeId, HubInput)>,
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    /// The latest incarnation of each node.
    joined: BTreeMap<NodeId, Member>,
    /// Drops each message for which it returns true, given the sender, the receiver and the message.
    pub(crate) loses: Option<fn(&NodeId, &NodeId, &HubMessage) -> bool>,
    /// The links (from, to) whose messages are held back until [`World::release`]. The next field queues those
    /// messages.
    pub(crate) held_links: BTreeSet<(NodeId, NodeId)>,
    pub(crate) held_messages: VecDeque<(Member, Member, HubMessage)>,
    /// The delay of anti-entropy messages on each link (from, to), as if they were queued behind a backlog.
    pub(crate) anti_entropy_delays: BTreeMap<(NodeId, NodeId), Duration>,
    /// The minimum interval between two batches on a link. Simulates a slow link.
    pub(crate) batch_interval: Duration,
    /// The bandwidth of each link (from, to), in bytes per second. Messages stay in order, and links that are not
    /// listed have no delay.
    pub(crate) rates: BTreeMap<(NodeId, NodeId), u32>,
    /// When the last batch queued on each link arrives.
    link_free_at: BTreeMap<(NodeId, NodeId), Time>,
    /// How many more steps `run` may take, or `None` for no limit.
    pub(crate) steps_left: Option<usize>,
    /// The highest number of effects that a hub has emitted in one step.
    pub(crate) most_effects: usize,
    /// Each node's instances. They check the hub's effects against the driver's contract.
    hosts: BTreeMap<NodeId, Instances>,
    /// An index of `hosts` for assertions: the sequence number of every instance, by child and node.
    pub(crate) live: BTreeMap<(ChildId, NodeId), u64>,
    pub(crate) starts: usize,
    pub(crate) replies: BTreeMap<RequestId, Reply>,
    pub(crate) next: u64,
    pub(crate) broken: BTreeSet<ChildId>,
    /// Nodes on which every start fails.
    pub(crate) failing: BTreeSet<NodeId>,
    /// Children whose snapshots always fail.
    pub(crate) failing_snapshots: BTreeSet<ChildId>,
    /// Whether every instance rejects a state that is handed over to it.
    pub(crate) takes_no_state: bool,
    /// Children that ignore `Effect::Stop`.
    pub(crate) hangs: BTreeSet<ChildId>,
    pub(crate) messages: usize,
    /// The total encoded size of the delivered messages.
    pub(crate) bytes: usize,
    /// The hook events that each node emitted, in order.
    pub(crate) hooks: Vec<(NodeId, HookEvent)>,
    /// The role changes that the hubs emitted, in order.
    pub(crate) roles: Vec<(ChildId, NodeId, Role)>,
    pub(crate) config: HubConfig,
    /// The options of nodes that join from now on.
    pub(crate) options: process_hub_core::config::HubOptions,
    /// The state of each live instance. If `None`, the world does not answer `TakeState` and `GiveState`.
    pub(crate) states: Option<BTreeMap<(ChildId, NodeId), Bytes>>,
    /// How many states each instance has received, by node and sequence number.
    pub(crate) received_states: BTreeMap<(NodeId, u64), usize>,
    /// How long a child takes to start. Its start event waits in `later` meanwhile.
    pub(crate) start_duration: Duration,
    pub(crate) later: Vec<(Time, NodeId, HubInput)>,
    /// The nodes that have a disk, and the state saved on each disk.
    pub(crate) disks: BTreeMap<NodeId, Option<SavedState>>,
    /// Nodes whose writes never finish.
    pub(crate) stuck_disks: BTreeSet<NodeId>,
}

pub(crate) fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub(crate) fn id(text: impl AsRef<str>) -> ChildId {
    ChildId::new(text).unwrap()
}

pub(crate) fn spec(text: impl AsRef<str>) -> ChildSpec {
    ChildSpec::new(id(text), Kind::new("counter").unwrap(), Vec::new())
}

pub(crate) fn hub_id() -> HubId {
    HubId::new("h").unwrap()
}

/// The encoded size of a message in bytes.
fn encoded(body: &HubMessage) -> usize {
    let mut bytes = Vec::new();
    encode(&Message::Hub { hub: hub_id(), body: body.clone() }, &mut bytes).unwrap();
    bytes.len()
}

/// Whether a message belongs to an anti-entropy comparison.
fn is_anti_entropy(body: &HubMessage) -> bool {
    use HubMessage::{Digests, Listing, Pull, PullRange, Same};
    matches!(body, Pull { .. } | Same { .. } | Digests { .. } | PullRange { .. } | Listing { .. })
}

impl World {
    pub(crate) fn new(names: &[&str]) -> World {
        Self::with(names, build::without_handover())
    }

    pub(crate) fn with(names: &[&str], config: HubConfig) -> World {
        let mut world = World {
            now: Time::from_millis(1),
            hubs: BTreeMap::new(),
            wires: VecDeque::new(),
            events: VecDeque::new(),
            cut: BTreeSet::new(),
            joined: BTreeMap::new(),
            loses: None,
            held_links: BTreeSet::new(),
            held_messages: VecDeque::new(),
            anti_entropy_delays: BTreeMap::new(),
            batch_interval: Duration::ZERO,
            rates: BTreeMap::new(),
            link_free_at: BTreeMap::new(),
            steps_left: None,
            most_effects: 0,
            hosts: BTreeMap::new(),
            live: BTreeMap::new(),
            starts: 0,
            replies: BTreeMap::new(),
            next: 0,
            broken: BTreeSet::new(),
            failing: BTreeSet::new(),
            failing_snapshots: BTreeSet::new(),
            takes_no_state: false,
            hangs: BTreeSet::new(),
            messages: 0,
            bytes: 0,
            hooks: Vec::new(),
            roles: Vec::new(),
            config,
            options: Default::default(),
            states: None,
            received_states: BTreeMap::new(),
            start_duration: Duration::ZERO,
            later: Vec::new(),
            disks: BTreeMap::new(),
            stuck_disks: BTreeSet::new(),
        };

        for (at, name) in names.iter().enumerate() {
            world.join(name, 1, at == 0);
        }

        world
    }

    /// Adds a node with the given boot number and connects it to all others. Set `alone` for the cluster's first node,
    /// which has no peers to wait for.
    pub(crate) fn join(&mut self, name: &str, boot: u64, alone: bool) {
        self.begin_join(name, boot, alone);
        self.run();
    }

    /// Adds a hub without delivering any message, so that several hubs can join at once.
    pub(crate) fn begin_join(&mut self, name: &str, boot: u64, alone: bool) {
        let me = Member { node: node(name), boot: Boot(boot) };
        let hub = match self.disks.get(name) {
            Some(last) => Hub::with_disk(self.config.clone(), me.clone(), last.clone(), alone, self.now),
            None => Hub::new(self.config.clone(), me.clone(), alone, self.now),
        };
        let mut hub = hub.unwrap();
        hub.set_options(self.options.clone());

        let others: Vec<Member> = self.hubs.keys().filter_map(|other| self.member(other.as_str())).collect();
        self.joined.insert(me.node.clone(), me.clone());
        self.hubs.insert(me.node.clone(), hub);
        self.input(name, HubInput::Tick);

        for other in others {
            self.input(name, HubInput::MemberUp(other.clone()));
            self.input(other.node.as_str(), HubInput::MemberUp(me.clone()));
        }
    }

    pub(crate) fn input(&mut self, name: &str, input: HubInput) {
        let Some(hub) = self.hubs.get_mut(name) else { return };
        let mut outputs = Vec::new();
        self.hosts
            .entry(node(name))
            .or_default()
            .step(hub, self.now, input, |output, _| outputs.push(output));

        let effects = outputs.iter().filter(|output| !matches!(output, Output::Ended(_)));
        self.most_effects = self.most_effects.max(effects.count());

        let Some(me) = self.member(name) else { return };
        for output in outputs {
            match output {
                Output::Ended(ended) => drop(self.live.remove(&(ended.id, ended.pid.node))),
                Output::Send(to, body) => self.wires.push_back((me.clone(), to, body)),
                Output::Effect(effect, due) => {
                    let slow = matches!(due, Some(Due::Start(..))) && !self.start_duration.is_zero();
                    let answer = self.carry_out(&me, effect).and_then(|outcome| Instances::answer(due?, outcome));
                    match answer.map(|(_, sequence, event)| HubInput::Child { sequence, event }) {
                        Some(input) if slow => {
                            self.later.push((self.now + self.start_duration, me.node.clone(), input))
                        }
                        input => self.events.extend(input.map(|input| (me.node.clone(), input))),
                    }
                }
            }
        }
    }

    /// Returns the outcome of an effect on an instance, or `None` if no instance answers.
    fn carry_out(&mut self, me: &Member, effect: Effect) -> Option<Result<Bytes, SmolStr>> {
        let at = me.node.clone();
        let unless = |fails, reason: &str, bytes| Some(if fails { Err(reason.into()) } else { Ok(bytes) });
        match effect {
            Effect::Start { spec, pid, .. } => {
                let fails = self.broken.contains(&spec.id) || self.failing.contains(&at);
                let copy = (spec.id.clone(), at);
                self.starts += 1;

                if !fails {
                    if let Some(states) = &mut self.states {
                        states.insert(copy.clone(), Bytes::new());
                    }
                    self.live.insert(copy, pid.sequence);
                }
                return unless(fails, "broken", Bytes::new());
            }
            Effect::Stop { id, .. } if !self.hangs.contains(&id) => return Some(Ok(Bytes::new())),
            Effect::BeginServing { .. } => return Some(Ok(Bytes::new())),
            Effect::Deliver { payload, .. } => return Some(Ok(payload)),
            Effect::TakeState { id, .. } => {
                return unless(self.failing_snapshots.contains(&id), "never", self.states.as_ref()?[&(id, at)].clone());
            }
            Effect::GiveState { id, sequence, state, why, .. } => {
                *self.received_states.entry((at.clone(), sequence)).or_default() += 1;
                let states = self.states.as_mut()?;
                // Only a handover replaces the state. On a merge the instance keeps its own, as a child's default
                // `merge` does.
                if why == StateUse::Handover {
                    states.insert((id, at), state);
                }
                return unless(self.takes_no_state, "never", Bytes::new());
            }
            Effect::Persist { number, state } if !self.stuck_disks.contains(&at) => {
                self.disks.insert(at.clone(), Some(SavedState::clone(&state)));
                self.events.push_back((at, HubInput::Persisted(number)));
            }
            Effect::Hook { event, .. } => self.hooks.push((at, event)),
            Effect::SetRole { id, role, .. } => self.roles.push((id, at, role)),
            Effect::Reply { id, reply } => assert!(self.replies.insert(id, reply).is_none(), "answered twice"),
            _ => {}
        }

        None
    }

    /// Makes the instance of `child` on node `name` exit on its own.
    pub(crate) fn exit(&mut self, name: &str, child: impl AsRef<str>, reason: ExitReason) {
        let sequence = self.live[&(id(child), node(name))];
        self.input(name, HubInput::Child { sequence, event: ChildEvent::Exited { reason } });
    }

    pub(crate) fn member(&self, name: &str) -> Option<Member> {
        let hub = self.hubs.get(name)?;
        // A hub that is not serving has no view, so fall back to the incarnation that joined.
        let joined = || self.joined.get(name).cloned();
        hub.view()
            .into_iter()
            .find(|member| member.node.as_str() == name)
            .or_else(joined)
    }

    /// Delivers the messages that were held back, and unblocks all links.
    pub(crate) fn release(&mut self) {
        self.held_links.clear();
        self.wires.extend(std::mem::take(&mut self.held_messages));
        self.run();
    }

    /// Delivers events, messages and due ticks until the cluster is idle.
    pub(crate) fn run(&mut self) {
        let before = self.messages;
        loop {
            assert!(self.messages - before < 1_000_000, "messages without end");
            match &mut self.steps_left {
                Some(0) => return,
                Some(steps) => *steps -= 1,
                None => {}
            }

            let now = self.now;
            for (_, name, input) in self.later.extract_if(.., |(at, ..)| *at <= now) {
                self.events.push_back((name, input));
            }

            if let Some((name, input)) = self.events.pop_front() {
                self.input(name.as_str(), input);
                continue;
            }

            if let Some((from, to, body)) = self.wires.pop_front() {
                if self.held_links.contains(&(from.node.clone(), to.node.clone())) {
                    self.held_messages.push_back((from, to, body));
                    continue;
                }

                if let Some(takes) = self
                    .anti_entropy_delays
                    .get(&(from.node.clone(), to.node.clone()))
                    .filter(|_| is_anti_entropy(&body))
                {
                    self.later.push((self.now + *takes, to.node, HubInput::Message { from, body }));
                    continue;
                }

                let way = (from.node.clone(), to.node.clone());
                let takes = match self.rates.get(&way) {
                    Some(rate) => Duration::from_secs(encoded(&body) as u64) / *rate,
                    None if matches!(body, HubMessage::Batch { .. }) => self.batch_interval,
                    None => Duration::ZERO,
                };

                if !takes.is_zero() {
                    let free = self.link_free_at.entry(way).or_default();
                    *free = (*free).max(self.now) + takes;
                    self.later.push((*free, to.node, HubInput::Message { from, body }));
                    continue;
                }

                let there = self.member(to.node.as_str()) == Some(to.clone());
                let lost = self.loses.is_some_and(|loses| loses(&from.node, &to.node, &body));
                if there && !lost && !self.cut.contains(&(from.node.clone(), to.node.clone())) {
                    self.messages += 1;
                    self.bytes += encoded(&body);
                    self.input(to.node.as_str(), HubInput::Message { from, body });
                }
                continue;
            }

            let Some(due) = self.due_hubs() else { return };
            for name in due {
                self.input(name.as_str(), HubInput::Tick);
            }
        }
    }

    /// The hubs that have a timer due, or `None` if the cluster is idle. Hubs batch updates for a moment before sending
    /// them, so if a timer is due within 1 ms, this advances the clock to it, and the next call returns its hub.
    pub(crate) fn due_hubs(&mut self) -> Option<Vec<NodeId>> {
        let now = self.now;
        let next = self.hubs.values().filter_map(Hub::next_timeout).min();
        self.now = next.filter(|at| *at <= now + Duration::from_millis(1))?.max(now);

        let due = self
            .hubs
            .iter()
            .filter(|(_, hub)| hub.next_timeout().is_some_and(|at| at <= now));
        Some(due.map(|(name, _)| name.clone()).collect())
    }

    pub(crate) fn run_for(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(50) {
            self.now += Duration::from_millis(50);
            self.run();
        }
    }

    pub(crate) fn request(&mut self, name: &str, request: Request) -> RequestId {
        self.next += 1;
        let id = RequestId(self.next);
        self.input(name, HubInput::Request { id, request });
        self.run();
        id
    }

    pub(crate) fn start(
        &mut self,
        name: &str,
        children: Vec<ChildSpec>,
        options: StartOptions,
    ) -> Result<StartResult, StartError> {
        let id = self.request(name, Request::Start { hub: hub_id(), children, options });
        if !self.replies.contains_key(&id) {
            self.run_for(11_000);
        }

        match self.replies.remove(&id) {
            Some(Reply::Start(Ok(StartOutcome::Done(result)))) => Ok(result),
            Some(Reply::Start(Err(error))) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn start_ok(&mut self, name: &str, count: usize) -> StartResult {
        self.start_ok_named(name, "c", count)
    }

    pub(crate) fn start_ok_named(&mut self, name: &str, prefix: &str, count: usize) -> StartResult {
        let children = (0..count).map(|at| spec(format!("{prefix}{at}"))).collect();
        let result = self.start(name, children, StartOptions::default()).unwrap();
        assert_eq!(result.errors, []);
        result
    }

    pub(crate) fn stop(&mut self, name: &str, ids: &[&str]) -> StopResult {
        let ids = ids.iter().map(id).collect();
        let request = self.request(name, Request::Stop { hub: hub_id(), ids, options: StopOptions::default() });
        if !self.replies.contains_key(&request) {
            self.run_for(11_000);
        }

        match self.replies.remove(&request) {
            Some(Reply::Stop(Ok(StopOutcome::Done(result)))) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn call(&mut self, name: &str, child: &str) -> Result<(), CallError> {
        let to = Target::Child(id(child));
        let timeout = Duration::from_secs(1);
        let request = self.request(name, Request::Call { hub: hub_id(), to, payload: "hi".into(), timeout });
        if !self.replies.contains_key(&request) {
            self.run_for(1_500);
        }

        match self.replies.remove(&request) {
            Some(Reply::Call(reply)) => reply.map(|bytes| assert_eq!(bytes, "hi")),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn down(&mut self, at: &str, gone: &Member) {
        self.input(at, HubInput::MemberDown(gone.clone()));
    }

    /// Raises a node's boot number, as happens when a node that was considered down comes back.
    pub(crate) fn raise(&mut self, name: &str, boot: u64) {
        let Some(before) = self.member(name) else { return };
        let me = Member { boot: Boot(boot), ..before.clone() };
        self.joined.insert(me.node.clone(), me.clone());

        let others: Vec<NodeId> = self.hubs.keys().filter(|other| other.as_str() != name).cloned().collect();
        self.input(name, HubInput::Raised(me.clone()));
        for other in others {
            self.down(other.as_str(), &before);
            self.input(other.as_str(), HubInput::MemberUp(me.clone()));
        }
        self.run();
    }

    pub(crate) fn crash(&mut self, name: &str) {
        let gone = self.member(name).unwrap();
        self.hubs.remove(name);
        self.hosts.remove(name);
        self.live.retain(|(_, node), _| node.as_str() != name);

        let left: Vec<NodeId> = self.hubs.keys().cloned().collect();
        for other in left {
            self.down(other.as_str(), &gone);
        }
        self.run();
    }

    pub(crate) fn partition(&mut self, left: &[&str], right: &[&str]) {
        for a in left {
            for b in right {
                self.cut.insert((node(a), node(b)));
                self.cut.insert((node(b), node(a)));
            }
        }

        let members: Vec<Member> = self.hubs.keys().filter_map(|name| self.member(name.as_str())).collect();
        for (side, others) in [(left, right), (right, left)] {
            for name in side {
                for gone in members.iter().filter(|member| others.contains(&member.node.as_str())) {
                    self.down(name, gone);
                }
            }
        }
        self.run();
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        let members: Vec<Member> = self.hubs.keys().filter_map(|name| self.member(name.as_str())).collect();
        for member in &members {
            for other in members.iter().filter(|other| *other != member) {
                self.input(member.node.as_str(), HubInput::MemberUp(other.clone()));
            }
        }
        self.run();
    }

    /// Asserts that all registries are equal, have `declared` children, and match the live instances.
    pub(crate) fn assert_converged(&self, declared: usize) {
        let mut registries = Vec::new();
        for (name, hub) in &self.hubs {
            assert!(hub.is_settled(), "{name} is not settled: {:#?}", hub.view());
            let rows: Vec<_> = hub.registry().iter().map(|(id, lookup)| (id.clone(), lookup)).collect();
            registries.push((name, rows));
        }

        for (name, rows) in &registries[1..] {
            let differing = rows.iter().zip(&registries[0].1).find(|(a, b)| a != b);
            assert!(*rows == registries[0].1, "{name} and {} differ: {differing:#?}", registries[0].0);
        }

        let rows = &registries[0].1;
        assert_eq!(rows.len(), declared);

        let truth: BTreeSet<(ChildId, NodeId, u64)> = self
            .live
            .iter()
            .map(|((id, node), sequence)| (id.clone(), node.clone(), *sequence))
            .collect();
        let mut registered = BTreeSet::new();
        for (id, lookup) in rows {
            assert_eq!(lookup.placements.len(), 1, "{id} runs {} times", lookup.placements.len());
            let pid = &lookup.placements[0].pid;
            assert_eq!(self.hubs.values().next().unwrap().owner(id), Some(&pid.node));
            registered.insert((id.clone(), pid.node.clone(), pid.sequence));
        }
        assert_eq!(registered, truth);
    }

    /// The hook events of node `name` that match `wanted`.
    pub(crate) fn hooks_on(&self, name: &str, wanted: impl Fn(&HookEvent) -> bool) -> Vec<HookEvent> {
        let here = self.hooks.iter().filter(|(node, _)| node.as_str() == name);
        here.map(|(_, event)| event.clone()).filter(wanted).collect()
    }

    /// All hook events of one kind with their nodes, in order.
    pub(crate) fn hooks_of(&self, kind: HookKind) -> Vec<(NodeId, HookEvent)> {
        self.hooks.iter().filter(|(_, event)| event.kind() == kind).cloned().collect()
    }

    pub(crate) fn count(&self, name: &str) -> usize {
        self.live.keys().filter(|(_, node)| node.as_str() == name).count()
    }
}
