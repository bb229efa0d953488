//! A driver without a network: it calls `Node::handle` and runs the children.
//!
//! Each child is a counter. Its argument, its messages, its replies and its state are one byte each.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, MembershipConfig, Migration, NodeConfig};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, NodeId, RequestId};
use process_hub_core::request::{OnFailure, Reply, Request, StartOptions, Target};
use process_hub_core::spec::{ChildSpec, Labels, Metadata, Restart};
use process_hub_core::steering::Steer;
use process_hub_core::wire::record::{Beginning, Entry, Fingerprint};
use process_hub_core::{ChildEvent, Effect, Effects, ExitReason, Input, LoadSample, Node, Time};

/// The deadline of every request. It is long, because the machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The hub that every node opens.
pub fn hub() -> HubId {
    HubId::new("promises").unwrap()
}

/// The hub's configuration: a counter keeps its value when it moves.
pub fn hub_config() -> HubConfig {
    HubConfig { migration: Migration::cold_swap().with_handover(), ..HubConfig::new(hub()) }
}

/// A child's id.
pub fn id(text: &str) -> ChildId {
    ChildId::new(text).unwrap()
}

/// A node's name.
pub fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

/// Membership settings under which a busy machine does not make a node look dead.
pub fn membership() -> MembershipConfig {
    MembershipConfig {
        probe_period: Duration::from_secs(1),
        probe_rtt: Duration::from_millis(400),
        suspicion: Duration::from_secs(10),
        keepalive: Duration::from_secs(3),
        redial_min: Duration::from_millis(50),
        redial_max: Duration::from_secs(1),
    }
}

/// The configuration of a node that has its name as its only label.
pub fn node_config(node: &str, addr: &str, join: &[&str]) -> NodeConfig {
    NodeConfig {
        name: name(node),
        advertise: addr.into(),
        join: join.iter().map(|addr| (*addr).into()).collect(),
        membership: membership(),
        weight: 1,
        labels: [node].into_iter().collect(),
    }
}

/// A counter that starts at `from`, on the node with the label `on` if there is one.
pub fn spec(child: &str, from: u8, on: Option<&str>) -> ChildSpec {
    ChildSpec {
        id: id(child),
        kind: Kind::new("byte").unwrap(),
        args: Box::new([from]),
        restart: Restart::Permanent,
        metadata: Metadata::new(),
        requires: on.into_iter().collect::<Labels>(),
    }
}

/// A request to start children.
pub fn start(children: Vec<ChildSpec>) -> Request {
    let options = StartOptions {
        wait: true,
        timeout: TIMEOUT,
        check_existing: true,
        on_failure: OnFailure::Continue,
        child_mapping: None,
    };
    Request::Start { hub: hub(), children, options }
}

/// A call that adds to a counter. The reply is the new value.
pub fn add(child: &str, amount: u8) -> Request {
    Request::Call {
        hub: hub(),
        to: Target::Child(id(child)),
        payload: vec![amount].into(),
        timeout: TIMEOUT,
    }
}

/// The reply of a counter that has this value.
pub fn value(value: u8) -> Reply {
    Reply::Call(Ok(vec![value].into()))
}

/// A request to move a child.
pub fn migrate(child: &str, to: &NodeId) -> Request {
    Request::Steer {
        hub: hub(),
        act: Steer::Migrate { id: id(child), to: to.clone(), timeout: TIMEOUT },
    }
}

/// One node and its children.
pub struct Driver {
    /// The core.
    pub node: Node,
    /// The id and value of each counter that runs here, by the instance's sequence.
    pub counters: BTreeMap<u64, (ChildId, u8)>,
    /// The replies that the caller has not taken yet.
    pub replies: BTreeMap<RequestId, Reply>,
    /// The flight record: a `Beginning`, then an `Entry` for each step.
    pub record: Vec<u8>,
    fingerprint: Fingerprint,
    inputs: VecDeque<Input>,
    requests: u64,
}

impl Driver {
    /// A node that handles `first`, and then opens the hub, in its first step.
    pub fn new(config: NodeConfig, first: Option<Input>) -> Driver {
        let (boot, seed, mut record) = (Boot(1), 7, Vec::new());
        Beginning { config: config.clone(), boot, seed }.encode(&mut record).unwrap();
        let mut driver = Driver {
            node: Node::new(config, boot, seed).unwrap(),
            counters: BTreeMap::new(),
            replies: BTreeMap::new(),
            record,
            fingerprint: Fingerprint::default(),
            inputs: first.into_iter().collect(),
            requests: 0,
        };
        driver.request(Request::OpenHub(hub_config()));
        driver
    }

    /// Queues a request for the next step.
    pub fn request(&mut self, request: Request) -> RequestId {
        self.requests += 1;
        self.inputs.push_back(Input::Request { id: RequestId(self.requests), request });
        RequestId(self.requests)
    }

    /// The sequence of a child's instance, if it runs here.
    pub fn sequence(&self, child: &str) -> Option<u64> {
        self.counters
            .iter()
            .find(|(_, (id, _))| id.as_str() == child)
            .map(|(sequence, _)| *sequence)
    }

    /// Whether the hub has settled with this many members.
    pub fn has_joined(&self, members: usize) -> bool {
        self.node
            .hub(&hub())
            .is_some_and(|hub| hub.view().len() == members && hub.is_settled())
    }

    /// Whether this node's registry has a placement of the child.
    pub fn sees(&self, child: &str) -> bool {
        let found = self.node.hub(&hub()).and_then(|hub| hub.registry().lookup(&id(child)));
        found.is_some_and(|found| !found.placements.is_empty())
    }

    /// Handles the queued inputs, `input`, and the events of children that follow. Returns the network's effects.
    pub fn step(&mut self, now: Time, input: Input) -> Vec<Effect> {
        let (mut effects, mut network) = (Effects::new(), Vec::new());
        self.inputs.push_back(input);
        while let Some(input) = self.inputs.pop_front() {
            Entry::open(now, &input, &mut self.record).unwrap();
            self.node.handle(now, input, &mut effects);
            self.fingerprint.add(&effects);
            Entry::close(self.fingerprint.value(), &mut self.record);
            network.extend(effects.drain().filter_map(|effect| self.carry_out(effect)));
        }
        network
    }

    /// Carries out an effect, or returns it if it is for the network.
    fn carry_out(&mut self, effect: Effect) -> Option<Effect> {
        let (hub, sequence, event) = match effect {
            Effect::Send { .. } | Effect::Dial { .. } | Effect::Hangup { .. } => return Some(effect),
            Effect::Start { hub, spec, pid, token: _, role: _, standby: _ } => {
                self.counters.insert(pid.sequence, (spec.id.clone(), spec.args[0]));
                (hub, pid.sequence, ChildEvent::Started)
            }
            Effect::Stop { hub, id: _, sequence, why: _, deadline: _ } => {
                self.counters.remove(&sequence);
                (hub, sequence, ChildEvent::Exited { reason: ExitReason::Shutdown })
            }
            Effect::Deliver { hub, id: _, sequence, call, payload } => {
                let (_, value) = self.counters.get_mut(&sequence).expect("a message is for a running instance");
                *value += payload[0];
                (hub, sequence, ChildEvent::Replied { call: call?, reply: Ok(Bytes::from(vec![*value])) })
            }
            Effect::TakeState { hub, id: _, sequence, attempt, deadline: _ } => {
                let state = Ok(Bytes::from(vec![self.counters[&sequence].1]));
                (hub, sequence, ChildEvent::State { attempt, state, queued: Vec::new() })
            }
            Effect::GiveState { hub, id, sequence, state, why: _, deadline: _ } => {
                self.counters.insert(sequence, (id, state[0]));
                (hub, sequence, ChildEvent::StateTaken { result: Ok(()) })
            }
            Effect::Alter { hub, pid, spec } => (hub, pid.sequence, ChildEvent::Altered { spec }),
            Effect::SampleLoad { hub } => {
                let sample = LoadSample { cpu_permille: 0, run_queue: 0, children: 0, memory_bytes: 0 };
                self.inputs.push_back(Input::Load { hub, sample });
                return None;
            }
            Effect::Reply { id, reply } => {
                assert!(self.replies.insert(id, reply).is_none(), "a request has one reply");
                return None;
            }
            Effect::Serve { .. }
            | Effect::SetRole { .. }
            | Effect::Hook { .. }
            | Effect::RegistryChanged { .. }
            | Effect::HubClosed { .. }
            | Effect::ViewChanged { .. } => return None,
        };
        self.inputs.push_back(Input::Child { hub, sequence, event });
        None
    }
}
