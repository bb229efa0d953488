//! One node with a driver that behaves correctly, and the invariants that hold whatever the node's peers send.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::api::status::{MemberInfo, MemberState};
use crate::config::{HubConfig, NodeConfig, limits};
use crate::driver::{
    CallKey, ChildEvent, Effect, Effects, ExitReason, Fingerprint, Input, Lane, LoadSample, Packet, Reply, Request,
};
use crate::hook::HookEvent;
use crate::id::{Boot, ChildId, HubId, Member, NodeId, Pid, RequestId};
use crate::spec::ChildSpec;
use crate::wire::codec::{decode, encode};
use crate::{Node, Time};
use bytes::Bytes;

use super::instances::Instances;
use super::requests::MAX_REQUEST_TIME;
use super::{Draw, Machine, Newest, Reached, Traffic, describe, hub, name};

/// The most effects that one step of the node may produce. A test cluster is small, so more than this fails the test.
const MAX_EFFECTS_PER_STEP: usize = 1_000;
/// An upper bound on the ticks that the node may request without time advancing.
const MAX_TICKS_PER_INSTANT: usize = 500;
/// A `how` for which [`Host::answer`] reports a failure.
const FAILURE: u8 = 3;

/// An effect whose answer the node awaits; see [`Host::answer`]. An instance is named by its hub and sequence number.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Due {
    /// [`Effect::Start`].
    Start(HubId, u64),
    /// [`Effect::Stop`].
    Stop(HubId, u64),
    /// [`Effect::TakeState`], with its attempt.
    State(HubId, u64, u32),
    /// [`Effect::GiveState`].
    Give(HubId, u64),
    /// [`Effect::BeginServing`].
    Begin(HubId, u64),
    /// [`Effect::Deliver`] of a call.
    Call(HubId, u64, CallKey),
    /// [`Effect::Alter`].
    Alter(HubId, u64, Arc<ChildSpec>),
    /// [`Effect::SampleLoad`].
    Load(HubId),
}

impl Due {
    /// Whether [`Host::answer`] reports a failure for `how`.
    pub(super) fn fails(&self, how: u8) -> bool {
        if matches!(self, Due::Stop(..)) {
            how % 2 == 1
        } else {
            how % 4 == FAILURE
        }
    }
}

/// One node and a model of its driver. The host panics unless all of these invariants hold after each step:
/// - the effects and queues are bounded (BOUNDED), and the node does not ask for ticks without end;
/// - a child has at most one instance here (LOCAL), and no instance starts while the hub lacks its quorum (LOCKED) or
///   after the child was stopped (UNDONE);
/// - the registry never reverts to an older instance (NEWEST), and shows only instances that really run here (OWNROWS)
///   or are on other current members of the hub (INVIEW);
/// - the cluster size on which leases rest falls only through a message, an operator or a new partition rule (SIZE);
/// - each reply answers an open request (ANSWERED), and each message that is sent decodes to itself.
///
/// Except for SIZE, the labels in parentheses are those of `simtests/README.md`.
#[derive(Debug)]
pub struct Host {
    /// The node.
    pub node: Node,
    /// The node's current virtual time.
    pub now: Time,
    /// The node's outgoing messages, dials and hang-ups. The test drains this list.
    pub traffic: Vec<Traffic>,
    /// The node's replies, by request id.
    pub replies: BTreeMap<RequestId, Reply>,
    /// The children whose starts the host never completes when it runs on a [`Network`](super::Network).
    pub hangs: BTreeSet<ChildId>,
    /// How many instances were abandoned because their hub closed, without having received an [`Effect::Stop`].
    pub killed: usize,
    /// The effects that have no answer yet.
    pub due: VecDeque<Due>,
    /// The states that the node has passed to its instances with `Effect::GiveState`.
    pub states: Vec<Bytes>,
    /// The hub's configuration, kept so that randomly drawn `Hello` messages can match it.
    pub(super) config: HubConfig,
    /// Whether each instance fails to begin serving when the host runs on a network, as in an outage of a database.
    pub(super) fails_to_begin: bool,
    fingerprint: Fingerprint,
    instances: Instances,
    open_requests: BTreeMap<RequestId, Vec<(ChildId, u64)>>,
    requests: u64,
    versions: u64,
    stopped: BTreeSet<u64>,
    boots: BTreeMap<NodeId, Boot>,
    reached: Reached,
    /// The standbys that have accepted a state, and do not serve yet.
    standbys_with_state: BTreeSet<(HubId, u64)>,
    /// Checks that the registry never goes back to an older instance. Mark honest members with [`Newest::trust`].
    pub newest: Newest,
}

/// The unique version that [`Host`] puts in the arguments of each spec that it starts; `None` for other specs.
fn version(spec: &ChildSpec) -> Option<u64> {
    Some(u64::from_le_bytes(spec.args.as_ref().try_into().ok()?))
}

impl Host {
    /// Creates the node `n1`, with drawn labels and join addresses, and opens the hub named [`hub`] with `config`.
    pub fn in_hub(config: HubConfig, draw: &mut Draw<'_>) -> Self {
        let mut node = NodeConfig::new(name("n1"), "n1");
        node.labels = draw.labels();
        node.join = draw.some(|draw| draw.node().as_str().into());

        let mut host = Self::new(node, u64::from(draw.byte()));
        host.config = HubConfig { id: hub(), ..config };
        draw.note(describe::setup(1, host.config.clone()));
        host.ask(Request::open_hub(host.config.clone()));
        host
    }

    /// Ends a run: answers all effects, and lets time pass.
    ///
    /// # Panics
    /// When a drawn request is still open after its deadline.
    pub fn finish(&mut self) {
        self.quiet(MAX_REQUEST_TIME);
        assert_eq!(self.open_requests(), 0, "each request is answered by its deadline (ANSWERED)");
        super::reached::count_run(self.reached);
    }

    /// A node that is in no hub yet.
    ///
    /// # Panics
    /// When `config` is invalid.
    pub fn new(config: NodeConfig, seed: u64) -> Self {
        Self::with_boot(config, Boot(1), seed)
    }

    pub(super) fn with_boot(config: NodeConfig, boot: Boot, seed: u64) -> Self {
        let node = Node::new(config, boot, seed).expect("in bounds");
        let mut newest = Newest::default();
        newest.trust(&node.member().node);

        Self {
            node,
            now: Time::from_millis(1),
            traffic: Vec::new(),
            replies: BTreeMap::new(),
            hangs: BTreeSet::new(),
            killed: 0,
            due: VecDeque::new(),
            states: Vec::new(),
            fingerprint: Fingerprint::default(),
            instances: Instances::default(),
            open_requests: BTreeMap::new(),
            requests: 0,
            // Start the counter of spec versions at an offset that depends on the seed, so that hosts with different
            // seeds never share a version.
            versions: (seed + 1) << 32,
            stopped: BTreeSet::new(),
            boots: BTreeMap::new(),
            reached: Reached::default(),
            standbys_with_state: BTreeSet::new(),
            config: HubConfig::new(hub()),
            fails_to_begin: false,
            newest,
        }
    }

    /// A hash of all effects that the node has produced so far.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint.value()
    }

    /// How far the run has got on this node.
    pub fn reached(&self) -> Reached {
        self.reached
    }

    pub(super) fn next_version(&mut self) -> u64 {
        self.versions += 1;
        self.versions
    }

    /// How many requests have no reply yet.
    pub fn open_requests(&self) -> usize {
        self.open_requests.len()
    }

    /// The children that have an instance on this node, including instances that are still starting.
    pub fn live(&self) -> impl Iterator<Item = &ChildId> {
        self.instances.iter().map(|instance| &instance.id)
    }

    /// The children whose instances on this node have finished starting.
    pub fn running(&self) -> impl Iterator<Item = &ChildId> {
        self.instances
            .iter()
            .filter(|instance| instance.up)
            .map(|instance| &instance.id)
    }

    /// Returns how many instances of a child handle messages on this node, and how many are frozen for a snapshot.
    pub fn copies(&self, id: &ChildId) -> (usize, usize) {
        let up = || {
            self.instances
                .iter()
                .filter(|instance| instance.id == *id && instance.up && instance.serves)
        };
        (up().filter(|instance| !instance.frozen).count(), up().filter(|instance| instance.frozen).count())
    }

    /// Picks one of the host's instances by the index `which`, wrapping around; `None` if there are none.
    pub fn any_pid(&self, which: u8) -> Option<(ChildId, Pid)> {
        let all = self.instances.all.len();
        let instance = self.instances.iter().nth(usize::from(which) % all.max(1))?;
        Some((instance.id.clone(), instance.pid.clone()))
    }

    /// Submits a request to the node. Returns the key of the reply in `replies`.
    pub fn ask(&mut self, request: Request) -> RequestId {
        self.requests += 1;

        let id = RequestId(self.requests);
        let mut stops = Vec::new();
        if let Request::Stop { hub, ids, .. } = &request {
            let shown = |id: &ChildId| version(&*self.node.hub(hub)?.registry().lookup(id)?.spec?);
            stops.extend(ids.iter().filter_map(|id| Some((id.clone(), shown(id)?))));
        }

        self.open_requests.insert(id, stops);
        self.step(Input::Request { id, request });
        id
    }

    /// Jumps the clock to `until`, then ticks while a timer is due. Timers due before `until` therefore fire late.
    pub fn run_to(&mut self, until: Time) {
        self.now = self.now.max(until);
        let mut ticks = 0;
        while self.node.next_timeout().is_some_and(|at| at <= self.now) {
            ticks += 1;
            assert!(
                ticks < MAX_TICKS_PER_INSTANT,
                "at {} it is to be woken at {:?}, for ever",
                self.now,
                self.node.next_timeout()
            );

            self.step(Input::Tick);
        }
    }

    /// Hands the node an input, carries out the effects, and checks the invariants.
    pub fn step(&mut self, input: Input) {
        let mut effects = Effects::new();
        let may_shrink = Newest::can_shrink(&input);
        self.node.step(self.now, input, &mut effects);
        self.fingerprint.add(&effects);
        assert!(effects.len() <= MAX_EFFECTS_PER_STEP, "{} effects of one step", effects.len());

        // As in a real driver, probes (small, urgent messages such as keep-alives) are sent before the other messages
        // of the same step.
        let (probes, rest): (Vec<_>, Vec<_>) = effects
            .into_iter()
            .partition(|effect| matches!(effect, Effect::Send { lane: Lane::Probe, .. }));
        for effect in probes.into_iter().chain(rest) {
            self.carry_out(effect);
        }

        self.check_invariants();
        self.newest.look(&self.node, may_shrink);
    }

    fn carry_out(&mut self, effect: Effect) {
        self.due.extend(self.instances.apply(&effect));
        match effect {
            Effect::Send { to, message, .. } => self.send(to, message),
            Effect::Dial { addr } => self.traffic.push(Traffic::Dial(addr)),
            Effect::Hangup { member, .. } => self.traffic.push(Traffic::Hangup(member)),
            Effect::Start { hub, spec, pid, .. } => self.check_start(&hub, &spec, &pid),
            Effect::GiveState { state, .. } => self.states.push(state),
            Effect::Serve { hub, sequence, .. } => {
                self.reached.moved_states += usize::from(self.standbys_with_state.remove(&(hub, sequence)))
            }
            Effect::Hook { event: HookEvent::QuorumLost { .. }, .. } => self.reached.lost_quorums += 1,
            Effect::Reply { id, reply } => self.answered(id, reply),
            Effect::HubClosed { hub } => self.killed += self.instances.close(&hub),
            Effect::SampleLoad { hub } => self.due.push_back(Due::Load(hub)),
            _ => {}
        }
    }

    fn send(&mut self, to: Member, message: Packet) {
        let mut bytes = Vec::new();
        encode(&message.0, &mut bytes).unwrap_or_else(|error| panic!("{error}: {message:?}"));
        let read = decode(&bytes).unwrap_or_else(|error| panic!("{error}: {message:?}"));
        assert_eq!(read, message.0, "a sent message must decode to itself");
        assert_ne!(to, *self.node.member(), "a node sends to itself");
        self.traffic.push(Traffic::Send(to, message));
    }

    fn check_start(&self, hub: &HubId, spec: &ChildSpec, pid: &Pid) {
        let id = &spec.id;
        assert!(!self.node.hub(hub).is_some_and(|hub| hub.is_locked()), "{id} is started under a lock (LOCKED)");
        assert_eq!(pid.node, self.node.member().node);
        let stopped = version(spec).is_some_and(|version| self.stopped.contains(&version));
        assert!(!stopped, "{id} was stopped and is started again (UNDONE)");
    }

    fn answered(&mut self, id: RequestId, reply: Reply) {
        let stops = self.open_requests.remove(&id);
        let stops = stops.unwrap_or_else(|| panic!("an answer to nothing that is open (ANSWERED): {reply:?}"));
        self.reached.answered_calls += usize::from(matches!(reply, Reply::Call(Ok(_))));

        if let Reply::Stop(Ok(_)) = reply {
            self.stopped.extend(stops.into_iter().map(|(_, version)| version));
        }
        self.replies.insert(id, reply);
    }

    /// Answers a pending effect as a driver would. `how` selects the outcome: 0 is success, some other values are
    /// failures.
    pub fn answer(&mut self, due: Due, how: u8) {
        let bytes = match &due {
            Due::Load(hub) => {
                let sample = LoadSample { cpu_permille: u32::from(how), ..LoadSample::default() };
                return self.step(Input::Load { hub: hub.clone(), sample });
            }
            Due::State(..) => "state",
            _ => "yes",
        };

        let outcome = if due.fails(how) { Err("no".into()) } else { Ok(bytes.into()) };
        if let Some((hub, sequence, event)) = Instances::answer(due, outcome) {
            self.child(hub, sequence, event);
        }
    }

    /// Makes a running instance, picked by `which`, exit on its own.
    pub fn end(&mut self, which: u8, reason: ExitReason) {
        if let Some((hub, sequence)) = self.any_running(which) {
            self.child(hub, sequence, ChildEvent::Exited { reason });
        }
    }

    pub(super) fn any_running(&self, which: u8) -> Option<(HubId, u64)> {
        let up = || {
            self.instances
                .all
                .iter()
                .filter(|(_, instance)| instance.up)
                .map(|(key, _)| key)
        };

        up().nth(usize::from(which) % up().count().max(1)).cloned()
    }

    /// The child of an instance that has not ended.
    pub(super) fn child_of(&self, hub: &HubId, sequence: u64) -> Option<ChildId> {
        Some(self.instances.all.get(&(hub.clone(), sequence))?.id.clone())
    }

    /// Reports an instance's event to the node, unless the instance has ended.
    fn child(&mut self, hub: HubId, sequence: u64, event: ChildEvent) {
        let instance = self.instances.all.get(&(hub.clone(), sequence));
        match (instance, &event) {
            (Some(_), ChildEvent::Started) => self.reached.instances += 1,
            (Some(instance), ChildEvent::StateTaken { result: Ok(()) }) if !instance.serves => {
                self.standbys_with_state.insert((hub.clone(), sequence));
            }
            (Some(_), ChildEvent::ServingBegun { result: Err(_) }) => self.reached.failed_begins += 1,
            _ => {}
        }

        if instance.is_some() || matches!(event, ChildEvent::Altered { .. }) {
            self.instances.report(&hub, sequence, &event);
            self.step(Input::Child { hub, sequence, event });
        }
    }

    fn check_invariants(&mut self) {
        // Check that a member's boot never decreases. Do so only for members that are up or suspect: the boot of any
        // other member may come from false gossip.
        let up = |info: &MemberInfo| matches!(info.state, MemberState::Up | MemberState::Suspect);
        for info in self.node.members().into_iter().filter(up) {
            let before = self.boots.insert(info.member.node.clone(), info.member.boot);
            assert!(before.is_none_or(|before| before <= info.member.boot), "{} comes after {before:?}", info.member);
        }

        for hub in self.node.hubs() {
            let (bytes, messages) = hub.waiting();
            let open = hub.open_requests();
            let within = bytes <= 2 * limits::WINDOW && messages <= limits::WAITING_MESSAGES;
            assert!(
                within && open <= limits::OPEN_REQUESTS,
                "{bytes} bytes, {messages} messages, {open} requests (BOUNDED)"
            );

            let view = hub.view();
            for (id, lookup) in hub.registry().iter() {
                for placement in lookup.placements {
                    let pid = placement.pid;
                    assert!(view.iter().any(|member| member.node == pid.node), "{pid} of {id} is not in view (INVIEW)");

                    let key = (hub.config().id.clone(), pid.sequence);
                    let here = self
                        .instances
                        .all
                        .get(&key)
                        .is_some_and(|instance| instance.pid == pid && instance.up);
                    assert!(here || pid.node != self.node.member().node, "{pid} of {id} does not run here (OWNROWS)");
                }
            }
        }
    }

    /// Runs until no request is open, for at most `span`, and answers every effect with success.
    pub fn quiet(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end && !self.open_requests.is_empty() {
            while let Some(due) = self.due.pop_front() {
                self.answer(due, 0);
            }
            let next = self.node.next_timeout().unwrap_or(end);
            self.run_to(next.max(self.now).min(end));
            self.traffic.clear();
        }
    }

    /// Lets time pass up to `now`, then handles the input.
    fn step_at(&mut self, now: Time, input: Input) {
        self.run_to(now);
        if !matches!(input, Input::Tick) {
            self.step(input);
        }
    }

    /// Answers all effects, except the starts of children in `hangs`. Then removes and returns the outgoing traffic.
    fn settle(&mut self) -> Vec<Traffic> {
        while let Some(due) = self.due.pop_front() {
            let hangs = |key| {
                self.instances
                    .all
                    .get(&key)
                    .is_some_and(|instance| self.hangs.contains(&instance.id))
            };

            match &due {
                Due::Start(hub, sequence) if hangs((hub.clone(), *sequence)) => {}
                Due::Begin(..) if self.fails_to_begin => self.answer(due, FAILURE),
                _ => self.answer(due, 0),
            }
        }

        core::mem::take(&mut self.traffic)
    }
}

/// On a network, the host answers the node's effects immediately.
impl Machine for Host {
    fn member(&self) -> &Member {
        self.node.member()
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.node.known_boot(node)
    }

    fn next_timeout(&self) -> Option<Time> {
        self.node.next_timeout()
    }

    fn handle(&mut self, now: Time, input: Input) {
        self.step_at(now, input);
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        self.settle()
    }
}
