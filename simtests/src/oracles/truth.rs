//! The ground truth: which instances really run, which hosts are connected, and since when views are settled.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Input, Request, StopReason};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, Member, NodeId, Pid, Token};
use process_hub_core::spec::{Restart, Role};
use process_hub_core::status::Phase;
use process_hub_core::steering::Steer;

use super::bounds::Bounds;
use super::ledger;
use super::ledger::Ledger;
use super::seen::{Census, Seen};
use crate::base::names::node_name;
use crate::base::{HostId, grown_matrix};

/// Identifies an instance: its host, the host's incarnation, and its sequence number there.
pub(crate) type Key = (HostId, u32, u64);

/// An instance that a node ordered its driver to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    /// The id of the child.
    pub(crate) id: ChildId,
    /// The id of this instance.
    pub(crate) pid: Pid,
    /// Its fencing token.
    pub(crate) token: Token,
    /// The version of the start request that declared the child.
    pub(crate) version: u64,
    /// Whether it is active or passive.
    pub(crate) role: Role,
    /// Its restart rule.
    pub(crate) restart: Restart,
    /// Whether it was started as a standby, which waits for an order to serve.
    pub(crate) standby: bool,
    /// When its node ordered the start.
    pub(crate) ordered_at: u64,
    /// Whether its node has let it serve as a successor. The instance may have ended just before.
    pub(crate) was_let_serve: bool,
    /// When it first served.
    pub(crate) up_at: Option<u64>,
    /// Whether its node has learned that it is up.
    pub(crate) known_up: bool,
    /// Whether it is frozen: it handles no messages until it is ordered to serve.
    pub(crate) frozen: bool,
    /// When it really ended.
    pub(crate) down_at: Option<u64>,
    /// When its node learned of its end, or died.
    pub(crate) gone_at: Option<u64>,
    /// The reason why it was ordered to stop, if it was.
    pub(crate) stop_reason: Option<StopReason>,
    /// Whether its hub has locked since it started. The order to stop then follows its last snapshot.
    pub(crate) was_locked: bool,
}

impl Instance {
    /// Whether the instance is up and handles messages.
    #[must_use]
    pub(crate) fn serves(&self) -> bool {
        self.up_at.is_some() && !self.frozen && self.down_at.is_none() && self.gone_at.is_none()
    }

    /// Whether its node has begun to end it, so that its exit does not fall under its restart rule.
    pub(crate) fn is_being_ended(&self) -> bool {
        self.stop_reason.is_some() || self.was_locked
    }

    /// Whether an exit for `reason` ends the child for good under its restart rule.
    pub(crate) fn ends_its_child(&self, reason: &ExitReason) -> bool {
        match self.restart {
            // An instance whose move is not over does not end the child: another copy serves, or its state is kept.
            _ if self.up_at.is_none() && !self.was_let_serve => false,
            Restart::Permanent => false,
            Restart::Transient => *reason == ExitReason::Normal,
            Restart::Temporary => true,
        }
    }
}

/// The ground truth about one host.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostTruth {
    /// How often the host has booted, which numbers its current incarnation.
    pub(crate) incarnation: u32,
    /// Digests of the shared settings that this incarnation has used, in order; empty while all hosts have the initial
    /// ones.
    pub(crate) settings_digests: Vec<u64>,
    /// Whether its hub has a complete view and no work left. Updated only in runs that track `settings_digests`.
    pub(crate) is_settled: bool,
    /// The wire encoding that the host uses.
    pub(crate) encoding: i8,
    /// The host's current identity; `None` while it is down.
    pub(crate) member: Option<Member>,
    /// The members that the host's hub currently sees.
    pub(crate) view: Vec<Member>,
    /// The hash of the view.
    pub(crate) view_hash: u64,
    /// When the view was installed.
    pub(crate) view_since: u64,
    /// The phase of its hub.
    pub(crate) phase: Option<Phase>,
    /// Whether its hub lacked a quorum after its last step.
    pub(crate) locked: bool,
    /// Whether the host is stalled.
    pub(crate) stalled: bool,
    /// When a fault last affected the host, or its hub last changed phase.
    pub(crate) disturbed_at: u64,
    /// Since when all members of its view have been ready and connected, with that same view.
    pub(crate) settled_since: Option<u64>,
    /// The members that were in the view of this incarnation while its hub was joining, unless forgotten since.
    pub(crate) met_while_joining: BTreeSet<Member>,
}

/// The real state of the simulated cluster, against which the oracles check the nodes.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    /// The bounds and guarantees that the oracles check.
    pub(crate) bounds: Bounds,
    /// The current simulated time, in microseconds.
    pub(crate) now: u64,
    /// Whether nodes restore their state from disk after a restart.
    pub(crate) has_disks: bool,
    /// Whether nodes write their durable state to a disk, reliable or not.
    pub(crate) saves_states: bool,
    /// The malicious member, which sends arbitrary messages, if there is one.
    pub(crate) insider: Option<HostId>,
    /// Whether the run has no faults.
    pub(crate) is_fault_free: bool,
    /// Until when faults other than cuts, stalls and crashes may have an effect, such as slow links or failing
    /// children.
    pub(crate) troubled_until: u64,
    /// The copy that the current step's input reports as started. No message can have reached that copy yet.
    pub(crate) just_started: Option<(HostId, u64)>,
    /// Whether all hubs were idle at the last `Seen::Probe`. Kept up to date only under a quorum.
    pub(crate) at_rest: bool,
    /// Whether relayed messages arrive in time.
    pub(crate) has_timely_relays: bool,
    /// Whether the malicious member also impersonates other members.
    pub(crate) insider_impersonates: bool,
    /// How often the whole cluster has changed its settings.
    pub(crate) settings_generation: u32,
    /// Whether the nodes use different shared settings, or did so a moment ago.
    pub(crate) has_mixed_settings: bool,
    /// Some node has changed its settings while it ran.
    pub(crate) has_switched_settings: bool,
    /// The send window per member in bytes, if the run uses a small one. Requests may then wait for room.
    pub(crate) send_window: Option<usize>,
    /// The maximum number of children with pending work that a node may process in one step.
    pub(crate) max_slice: usize,
    /// The name of each host's node.
    pub(crate) names: Vec<NodeId>,
    /// Every host.
    pub(crate) hosts: Vec<HostTruth>,
    /// Every instance there ever was.
    pub(crate) instances: BTreeMap<Key, Instance>,
    /// The instances of each child whose end their node has not seen yet.
    pub(crate) live: BTreeMap<ChildId, Vec<Key>>,
    /// The host and incarnation of every member so far. One incarnation can appear as several members: a running node
    /// raises its boot number if its peers know a higher one for its name.
    pub(crate) members: BTreeMap<Member, (HostId, u32)>,
    /// The child id of each instance whose spec was passed to the alter handlers, which may change it before the start.
    pub(crate) altering: BTreeMap<Key, ChildId>,
    /// Every pid there ever was.
    pub(crate) pids: BTreeMap<Pid, Key>,
    /// Starts and stops, and who knows of them.
    pub(crate) ledger: Ledger,
    /// The surviving hosts, which must converge once the faults are over.
    pub(crate) survivors: Vec<HostId>,
    /// The state of each surviving host at the time when it should have converged.
    pub(crate) census: BTreeMap<HostId, Census>,
    cuts: Vec<bool>,
}

impl Truth {
    /// Creates the ground truth for `hosts` hosts, none of which has booted yet.
    #[must_use]
    pub(crate) fn new(hosts: usize, bounds: Bounds) -> Self {
        Self {
            bounds,
            names: (0..hosts).map(node_name).collect(),
            hosts: vec![HostTruth::default(); hosts],
            ledger: Ledger::new(hosts),
            cuts: vec![false; hosts * hosts],
            ..Self::default()
        }
    }

    /// Adds a host that has not booted yet.
    pub(crate) fn add_host(&mut self) {
        let hosts = self.hosts.len();
        self.cuts = grown_matrix(&self.cuts, hosts, &false);
        self.hosts.push(HostTruth::default());
        self.names.push(node_name(hosts));
        self.ledger.add_host();
    }

    /// The host that currently runs as `member`, if any.
    #[must_use]
    pub(crate) fn host_of(&self, member: &Member) -> Option<HostId> {
        self.hosts.iter().position(|host| host.member.as_ref() == Some(member))
    }

    /// Whether the incarnation that this member belongs to has died.
    #[must_use]
    pub(crate) fn has_died(&self, member: &Member) -> bool {
        let over = |(host, incarnation): &(HostId, u32)| {
            self.hosts[*host].member.is_none() || self.hosts[*host].incarnation != *incarnation
        };
        self.members.get(member).is_some_and(over)
    }

    /// Whether the host is down or still joining, and so does not know the declared children yet.
    pub(crate) fn is_down_or_joining(&self, host: HostId) -> bool {
        self.hosts[host].phase.is_none_or(|phase| phase == Phase::Joining)
    }

    /// Whether `pid` belongs to a node other than the malicious member.
    #[must_use]
    pub(crate) fn is_honest(&self, pid: &Pid) -> bool {
        self.insider.is_none_or(|host| self.names[host] != pid.node)
    }

    /// The instances of a child whose end their node has not seen yet.
    #[must_use]
    pub(crate) fn live(&self, id: &ChildId) -> &[Key] {
        self.live.get(id).map_or(&[], Vec::as_slice)
    }

    /// The instance with this sequence number in the host's current incarnation.
    #[must_use]
    pub(crate) fn instance(&self, host: HostId, sequence: u64) -> Option<&Instance> {
        self.instances.get(&(host, self.hosts[host].incarnation, sequence))
    }

    /// Whether frames from one host to another are held, or would not be understood there.
    #[must_use]
    pub(crate) fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.cuts[from * self.hosts.len() + to] || self.hosts[from].encoding != self.hosts[to].encoding
    }

    /// How long two copies of a child may both run after the sides of a partition agree on one view again. The time is
    /// longer if a step processes few children, because each small batch needs an exchange with another node.
    pub(crate) fn allowed_overlap(&self) -> u64 {
        let words = (self.live.len() / self.max_slice.max(1)) as u64 * self.bounds.delay;
        // If a child was started twice, a node may learn which start wins only from the last member that it compares
        // registries with. Each message of a comparison lists `slices / 2` children, and takes a round trip.
        let comparisons = 4 * words * (self.hosts.len() as u64).saturating_sub(1);
        (self.bounds.overlap + words).max(comparisons)
    }

    /// Whether two hosts have the same settled view, and since when.
    #[must_use]
    pub(crate) fn settled_together(&self, one: HostId, other: HostId) -> Option<u64> {
        let one = &self.hosts[one];
        let other = &self.hosts[other];
        if one.view_hash != other.view_hash || one.view != other.view {
            return None;
        }
        Some(one.settled_since?.max(other.settled_since?)).filter(|since| *since <= self.now)
    }

    pub(crate) fn see(&mut self, seen: &Seen<'_>) {
        let now = self.now;
        ledger::see(self, seen);
        if let Seen::Input { host, input } = *seen {
            if let Input::Request { request: Request::Steer { act: Steer::Forget { node }, .. }, .. } = input {
                let HostTruth { met_while_joining, view, .. } = &mut self.hosts[host];
                met_while_joining.retain(|member| member.node != *node || view.contains(member));
            }

            self.just_started = match input {
                Input::Child { sequence, event: ChildEvent::Started, .. } => Some((host, *sequence)),
                _ => None,
            };
        }

        match *seen {
            Seen::Booted { host, member } => {
                let incarnation = self.hosts[host].incarnation + 1;
                let encoding = self.hosts[host].encoding;
                self.members.insert(member.clone(), (host, incarnation));
                self.hosts[host] = HostTruth {
                    incarnation,
                    encoding,
                    member: Some(member.clone()),
                    disturbed_at: now,
                    ..HostTruth::default()
                };
                self.update_settled_since();
            }
            Seen::EncodingSet { host, encoding } => self.hosts[host].encoding = encoding,
            Seen::Died { host } => self.died(host),
            Seen::Stalled { host, on } => {
                self.hosts[host].stalled = on;
                self.hosts[host].disturbed_at = now;
                self.update_settled_since();
            }
            Seen::Cut { from, to, on } => {
                let hosts = self.hosts.len();
                self.cuts[from * hosts + to] = on;
                self.hosts[from].disturbed_at = now;
                self.hosts[to].disturbed_at = now;
                self.update_settled_since();
            }
            Seen::Disturbed { host } => {
                self.hosts[host].disturbed_at = now;
                self.update_settled_since();
            }
            Seen::View { host, member, view, hash, phase } => self.on_view(host, member, view, hash, phase),
            Seen::Effect { host, effect } => self.on_effect(host, effect),
            Seen::Input { host, input: Input::Child { sequence, event, .. } } => {
                if matches!(event, ChildEvent::Exited { .. } | ChildEvent::StartFailed { .. }) {
                    self.record_gone((host, self.hosts[host].incarnation, *sequence));
                } else if matches!(event, ChildEvent::Started)
                    && let Some(instance) = self.instance_mut(host, *sequence)
                {
                    instance.known_up = true;
                }
            }
            Seen::Serving { host, sequence } => {
                if let Some(instance) = self.instance_mut(host, sequence) {
                    instance.up_at.get_or_insert(now);
                    instance.frozen = false;
                }
            }
            Seen::Frozen { host, sequence } => {
                if let Some(instance) = self.instance_mut(host, sequence) {
                    instance.frozen = true;
                }
            }
            Seen::Ended { host, sequence } => {
                if let Some(instance) = self.instance_mut(host, sequence) {
                    instance.down_at = Some(now);
                }
            }
            Seen::Healed { survivors } => {
                self.survivors = survivors.to_vec();
                // Discard the earlier snapshots: a script may heal several times, and their hosts may be gone by now.
                self.census.clear();
            }
            Seen::Census { host, census } => {
                self.census.insert(host, census.clone());
            }
            _ => {}
        }
    }

    fn instance_mut(&mut self, host: HostId, sequence: u64) -> Option<&mut Instance> {
        let key = (host, self.hosts[host].incarnation, sequence);
        self.instances.get_mut(&key)
    }

    fn on_effect(&mut self, host: HostId, effect: &Effect) {
        let incarnation = self.hosts[host].incarnation;
        match effect {
            Effect::Start { spec, pid, token, role, standby, .. } => {
                let key = (host, incarnation, pid.sequence);
                let instance = Instance {
                    id: spec.id.clone(),
                    pid: pid.clone(),
                    token: token.clone(),
                    version: ledger::version(spec),
                    role: *role,
                    restart: spec.restart,
                    ordered_at: self.now,
                    standby: *standby,
                    was_let_serve: false,
                    up_at: None,
                    known_up: false,
                    frozen: false,
                    down_at: None,
                    gone_at: None,
                    stop_reason: None,
                    was_locked: false,
                };

                self.instances.insert(key, instance);
                self.pids.insert(pid.clone(), key);
                self.live.entry(spec.id.clone()).or_default().push(key);
            }
            // From here on the node lists the child in its registry as its own, although no instance runs yet.
            Effect::Alter { pid, spec, .. } => {
                drop(self.altering.insert((host, incarnation, pid.sequence), spec.id.clone()))
            }
            Effect::Stop { sequence, why, .. } => {
                if let Some(instance) = self.instance_mut(host, *sequence) {
                    instance.stop_reason = Some(*why);
                }
            }
            Effect::Hook { event: HookEvent::QuorumLost { .. }, .. } => {
                for key in self.live.values().flatten().filter(|key| key.0 == host) {
                    self.instances.entry(*key).and_modify(|instance| instance.was_locked = true);
                }
            }
            Effect::BeginServing { sequence, token, .. } => {
                if let Some(instance) = self.instance_mut(host, *sequence) {
                    instance.token = token.clone();
                }
            }
            Effect::Serve { sequence, token, .. } => {
                if let Some(instance) = self.instance_mut(host, *sequence) {
                    instance.token = token.clone();
                    instance.was_let_serve = true;
                }
            }
            Effect::SetRole { sequence, role, token, .. } => {
                if let Some(instance) = self.instance_mut(host, *sequence) {
                    instance.role = *role;
                    instance.token = token.clone();
                }
            }
            _ => {}
        }
    }

    fn record_gone(&mut self, key: Key) {
        let Some(instance) = self.instances.get_mut(&key) else { return };
        instance.gone_at.get_or_insert(self.now);

        let id = instance.id.clone();
        if let Some(live) = self.live.get_mut(&id) {
            live.retain(|other| *other != key);
            if live.is_empty() {
                self.live.remove(&id);
            }
        }
    }

    fn died(&mut self, host: HostId) {
        let keys: Vec<Key> = self.live.values().flatten().filter(|key| key.0 == host).copied().collect();
        for key in keys {
            self.record_gone(key);
        }

        let host = &mut self.hosts[host];
        host.member = None;
        host.view.clear();
        host.view_hash = 0;
        host.phase = None;
        host.stalled = false;
        host.disturbed_at = self.now;
        self.update_settled_since();
    }

    fn on_view(&mut self, host: HostId, member: &Member, view: &[Member], hash: u64, phase: Phase) {
        if phase == Phase::Joining {
            self.hosts[host].met_while_joining.extend(view.iter().cloned());
        }

        let truth = &mut self.hosts[host];
        self.members.insert(member.clone(), (host, truth.incarnation));
        truth.member = Some(member.clone());

        if truth.view_hash != hash || truth.view != view {
            truth.view = view.to_vec();
            truth.view_hash = hash;
            truth.view_since = self.now;
        }

        if truth.phase != Some(phase) {
            truth.phase = Some(phase);
            truth.disturbed_at = self.now;
        }
        self.update_settled_since();
    }

    /// Whether frames flow between two hosts, both ways.
    fn is_linked(&self, one: HostId, other: HostId) -> bool {
        !self.is_cut(one, other) && !self.is_cut(other, one)
    }

    /// Whether one of the hosts in `by` can relay between `one` and `other`.
    fn is_relayed(&self, one: HostId, other: HostId, by: &[HostId]) -> bool {
        self.has_timely_relays
            && by
                .iter()
                .any(|relay| self.is_linked(one, *relay) && self.is_linked(*relay, other))
    }

    /// Computes for each host since when its view has been settled: all members are connected both ways, share the view
    /// and are not stalled, and no other node is within reach. The time may be in the future if relays must first
    /// replace a link.
    fn update_settled_since(&mut self) {
        let settled: Vec<Option<u64>> = (0..self.hosts.len()).map(|host| self.settled_since(host)).collect();
        for (host, since) in self.hosts.iter_mut().zip(settled) {
            host.settled_since = since;
        }
    }

    fn settled_since(&self, host: HostId) -> Option<u64> {
        let own = &self.hosts[host];
        if own.view.is_empty() {
            return None;
        }

        let inside: Vec<HostId> = own.view.iter().map(|member| self.host_of(member)).collect::<Option<_>>()?;
        let mut since = 0;
        let mut relays = 0;
        for one in &inside {
            let truth = &self.hosts[*one];
            let ready = truth.phase == Some(Phase::Ready);
            if truth.stalled || !ready || truth.view_hash != own.view_hash || truth.view != own.view {
                return None;
            }

            for other in inside.iter().filter(|other| one != *other && self.is_cut(*one, **other)) {
                if !self.is_relayed(*one, *other, &inside) {
                    return None;
                }
                relays = self.bounds.relays;
            }
            since = since.max(truth.view_since).max(truth.disturbed_at);
        }

        let outside = (0..self.hosts.len()).filter(|other| !inside.contains(other));
        for other in outside.filter(|other| self.hosts[*other].member.is_some()) {
            // The view is not settled if an outside node is linked to a member, even one way: it may soon join or
            // interfere.
            if inside.iter().any(|one| !self.is_cut(*one, other) || !self.is_cut(other, *one)) {
                return None;
            }
            since = since.max(self.hosts[other].disturbed_at);
        }

        inside.contains(&host).then_some(since + relays)
    }
}
