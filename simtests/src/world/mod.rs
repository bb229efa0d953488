//! The simulated world: hosts, the network between them, virtual time, and the event loop.
//!
//! Five parts keep their state private, and know neither [`World`] nor the oracles. A part gets a
//! [`Context`](context::Context), and returns what happened. The world passes that on to the nodes and the oracles.
//!
//! | part | the world's side |
//! |---|---|
//! | `net` | `sockets`, `frames` |
//! | `disk` | `storage` |
//! | `clock` | `process`, and the event loop |
//! | `child` | `instances`, `mail` |
//! | `operator` | `steering` |

pub(crate) mod act;
pub(crate) mod breakage;
mod bundles;
pub(crate) mod callback_outage;
pub(crate) mod child;
mod clock;
mod codec;
mod context;
pub(crate) mod contract;
mod disk;
mod driver;
mod encodings;
mod event;
mod flood;
mod frames;
mod get_or_start;
mod heal;
pub(crate) mod history;
mod hook_requests;
pub(crate) mod host;
pub(crate) mod inputs;
mod insider;
mod instances;
mod links;
pub(crate) mod mail;
mod metadata;
mod misdelivery;
pub(crate) mod moment;
mod monitors;
mod multipart;
pub(crate) mod net;
mod newcomer;
mod observe;
mod operator;
mod process;
mod pulses;
mod quiet_phase;
pub(crate) mod quirks;
pub(crate) mod release;
mod search;
mod second_hub;
mod settings;
mod shortcuts;
mod slow_host;
mod sockets;
mod steering;
mod step_size;
mod storage;
pub(crate) mod story;
mod trace;
pub(crate) mod traffic;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use process_hub_core::config::{HubConfig, NodeConfig, limits};
use process_hub_core::driver::{Effects, Input, Reply, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{HubId, Member, NodeId, RequestId};
use process_hub_core::internals::{HubMessage, take_rare_branches};
use process_hub_core::steering::Steer;
use process_hub_core::{Hub, Node};

use self::act::Act;
use self::child::ChildFaults;
use self::contract::ContractState;
use self::event::{Event, Queue, Task};
use self::history::HistoryTap;
use self::host::{Arrival, Clock, Host, Process};
use self::moment::{Moment, Reached};
use self::net::{Detours, Net};
use self::operator::Operator;
use self::quirks::{Dice, Occasion, QuirkKind};
use self::settings::Settings;
use self::sockets::SocketEvent;
use self::trace::Trace;
use crate::base::HostId;
use crate::oracles::Observer;
use crate::oracles::bounds::Bounds;
use crate::oracles::seen::{Seen, StepSize};

/// Network faults other than cuts.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetFaults {
    /// The maximum extra latency of a frame, in millionths of its delay.
    pub(crate) jitter: u64,
    /// The share of relayed frames that arrive twice, in millionths. `relayed_late` is the share that arrive late.
    pub(crate) relayed_twice: u32,
    pub(crate) relayed_late: u32,
    /// The share of frames that arrive with bits flipped, in millionths.
    pub(crate) corrupted: u32,
    /// Messages that also arrive as a misaddressed copy, in millionths.
    pub(crate) misdelivered: u32,
    /// Acknowledgements that arrive very late, in millionths.
    pub(crate) acknowledged_late: u32,
    /// Timers that go off twice, in millionths.
    pub(crate) timer_twice: u32,
    /// Whether each message is compared with its decoded copy. Such runs also have datagrams and undecoded frames.
    pub(crate) uses_codec: bool,
}

/// The number of steps between audits of a registry's counters.
const AUDIT_INTERVAL: u64 = 1_024;

/// The configuration of a world.
#[derive(Clone, Debug)]
pub(crate) struct WorldConfig {
    pub(crate) seed: u64,
    pub(crate) nodes: Vec<NodeConfig>,
    pub(crate) clocks: Vec<Clock>,
    pub(crate) hub: HubConfig,
    /// One-way delay while nothing is slow, in microseconds.
    pub(crate) delay: u64,
    /// How long a machine tries to connect, in microseconds. The handshake has the timeout of `Links`.
    pub(crate) dial_timeout: u64,
    pub(crate) bounds: Bounds,
    /// The hub settings that apply after `World::reconfigure`, and the limits that the oracles then enforce. `None` if
    /// no reconfiguration is pending.
    pub(crate) reconfigured: Option<Box<(HubConfig, Bounds)>>,
}

/// The simulated world.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) now: u64,
    pub(crate) config: WorldConfig,
    pub(crate) hosts: Vec<Host>,
    pub(crate) net: Net,
    detours: Detours,
    pub(crate) net_faults: NetFaults,
    pub(crate) child_faults: ChildFaults,
    pub(crate) breakages: breakage::Breakages,
    pub(crate) callbacks: callback_outage::Callbacks,
    queue: Queue,
    pub(crate) dice: Dice,
    /// Whether the faults are over.
    pub(crate) healed: bool,
    /// Whether nodes have alter handlers, which may change a spec before its start.
    pub(crate) has_alter_handlers: bool,
    /// Whether hosts save and restore their declared children.
    pub(crate) has_disks: bool,
    /// Whether hosts save only now and then. Otherwise they also save just before a crash.
    pub(crate) disks_lag: bool,
    /// Whether writing and reading each saved part takes time.
    pub(crate) slow_disks: bool,
    /// How often a disk is unreadable when a process starts, in millionths.
    pub(crate) disk_failure_rate: u32,
    pub(crate) clocks_jump: bool,
    /// Whether some incarnations run the previous release.
    pub(crate) two_releases: bool,
    pub(crate) mail: mail::Mail,
    /// How many messages a child's mailbox holds.
    pub(crate) mailbox_capacity: usize,
    /// The minimum time between the arrivals of two frames on one connection, in microseconds.
    pub(crate) frame_gap: u64,
    /// Whether operators' drains, cordons and pauses stay in effect after the faults have ended.
    pub(crate) has_lasting_steering: bool,
    /// Whether the current step handles a misaddressed message. The oracles do not count it as received.
    pub(crate) is_misdelivering: bool,
    /// The malicious member, if any. `insider_captures` holds the last messages that it received.
    pub(crate) insider: Option<HostId>,
    pub(crate) insider_captures: VecDeque<HubMessage>,
    /// Whether each node has a second hub. `second_hub_requests` holds the requests sent to that hub.
    pub(crate) has_second_hub: bool,
    pub(crate) second_hub_requests: BTreeSet<RequestId>,
    /// The hosts whose second hub has accepted a start since the faults ended, and since the children were last lost.
    pub(crate) second_hub_refilled_by: BTreeSet<HostId>,
    pub(crate) observer: Observer,
    pub(crate) contract_state: ContractState,
    pub(crate) trace: Trace,
    /// Records the history for the viewer, if requested.
    pub(crate) history: Option<Box<HistoryTap>>,
    pub(crate) replies: BTreeMap<(HostId, RequestId), Reply>,
    pub(crate) keep_replies: bool,
    pub(crate) hooks: Vec<(u64, HostId, HookEvent)>,
    /// Recent protocol steps that a fault may be timed to hit. The fault injector drains them.
    pub(crate) moments: Vec<(HostId, Moment)>,
    pub(crate) want_moments: bool,
    /// The rare branches that the nodes have taken.
    pub(crate) reached_branches: BTreeMap<&'static str, Reached>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) sent: Vec<u64>,
    pub(crate) batches: u64,
    /// The messages sent, by their sort, while a scenario counts them.
    pub(crate) traffic: Option<traffic::Traffic>,
    pub(crate) operator: Operator,
    pub(crate) settings: Settings,
    /// Hosts that left and whose process ended by itself.
    pub(crate) departed_hosts: Vec<HostId>,
    pub(crate) input_count: u64,
    next_request: u64,
    effects: Effects,
}

impl World {
    pub(crate) fn new(config: WorldConfig, mut watch: Observer) -> Self {
        watch.truth.max_slice = config.hub.slice.map_or(limits::SLICE + limits::PASS, |slice| 2 * slice);
        // An earlier run on this thread may have ended in a panic.
        take_rare_branches().for_each(drop);

        let seed = config.seed;
        let count = config.nodes.len();
        let hosts = config.nodes.iter().zip(&config.clocks).enumerate();
        let hosts = hosts.map(|(host, (node, clock))| Host::new(host, node.clone(), *clock));
        let terms = ContractState::new(None, config.bounds, count);
        watch.history = crate::oracles::history::History::new(terms.checks.clone());

        Self {
            now: 0,
            contract_state: terms,
            hosts: hosts.collect(),
            net: Net::new(count, config.delay),
            net_faults: NetFaults::default(),
            child_faults: ChildFaults::default(),
            breakages: breakage::Breakages::default(),
            callbacks: callback_outage::Callbacks::default(),
            queue: Queue::default(),
            dice: Dice::drawn(seed),
            healed: false,
            has_alter_handlers: false,
            has_disks: false,
            disks_lag: false,
            slow_disks: false,
            disk_failure_rate: 0,
            clocks_jump: false,
            two_releases: false,
            mail: mail::Mail::default(),
            mailbox_capacity: usize::MAX,
            frame_gap: 0,
            has_lasting_steering: false,
            is_misdelivering: false,
            insider: None,
            has_second_hub: false,
            second_hub_requests: BTreeSet::new(),
            second_hub_refilled_by: BTreeSet::new(),
            insider_captures: VecDeque::new(),
            observer: watch,
            trace: Trace::new(seed),
            history: None,
            detours: Detours::default(),
            replies: BTreeMap::new(),
            keep_replies: false,
            hooks: Vec::new(),
            moments: Vec::new(),
            want_moments: false,
            reached_branches: BTreeMap::new(),
            counts: BTreeMap::new(),
            sent: vec![0; count],
            batches: 0,
            traffic: None,
            operator: Operator::default(),
            settings: Settings::default(),
            departed_hosts: Vec::new(),
            input_count: 0,
            next_request: 0,
            effects: Effects::new(),
            config,
        }
    }

    pub(crate) fn hub_id(&self) -> &HubId {
        &self.config.hub.id
    }

    /// The node of a host, while one runs.
    pub(crate) fn node(&self, host: HostId) -> Option<&Node> {
        self.hosts[host].process.as_ref().map(|process| &process.node)
    }

    pub(crate) fn is_up(&self, host: HostId) -> bool {
        self.hosts[host].process.is_some()
    }

    /// The hosts with a running node.
    pub(crate) fn running_hosts(&self) -> Vec<HostId> {
        (0..self.hosts.len()).filter(|host| self.is_up(*host)).collect()
    }

    /// Counts one occurrence of a fault or event.
    pub(crate) fn count(&mut self, counter: &'static str) {
        *self.counts.entry(counter).or_default() += 1;
    }

    pub(crate) fn notify_oracles(&mut self, seen: &Seen<'_>) {
        if matches!(seen, Seen::Probe | Seen::Census { .. }) {
            self.restore_guarantees(!matches!(seen, Seen::Probe));
            self.observe_rest();
            self.observe_whole_cluster();
        }

        if let Some(history) = &mut self.history {
            history.see(self.now, seen);
        }
        self.observer.see(self.now, seen);
    }

    /// Pauses a host until `until`. Arrivals queue up meanwhile.
    pub(crate) fn pause(&mut self, host: HostId, until: u64) {
        if !self.is_up(host) || self.hosts[host].busy_until >= until {
            return;
        }

        self.hosts[host].busy_until = until;
        self.notify_oracles(&Seen::Stalled { host, on: true });
        self.trace.record(self.now, host, "pause", until - self.now);
        self.wake_at(host, until);
    }

    /// Allocates a unique request id.
    pub(crate) fn next_request_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    /// Hands a request of a local caller to a node, as its driver would.
    pub(crate) fn request(&mut self, host: HostId, request: Request) -> RequestId {
        let id = self.next_request_id();
        let leaves = matches!(request, Request::Leave { .. } | Request::LeaveHub { .. } | Request::TryLeave { .. });
        match &request {
            _ if leaves => self.note_act(&Act::Leave { host, deadline: u64::MAX, hub_only: false }),
            Request::ResetClusterSize { size, .. } => self.note_act(&Act::ResetSize { host, size: *size }),
            Request::Steer { act: Steer::Forget { node }, .. } => {
                if let Some(gone) = self.host_named(node) {
                    self.note_act(&Act::Forget { host, gone });
                }
            }
            _ => {}
        }

        if leaves && let Some(joining) = self.joining_phase(host) {
            self.count(joining.leave_counter_name());
        }

        if let Some(process) = self.hosts[host].process.as_mut().filter(|_| leaves) {
            process.leaving = Some(id);
            if self.want_moments {
                self.moments.push((host, Moment::Leave));
            }
        }

        self.arrive(host, Arrival::Request { id, request });
        id
    }

    /// Reports that the host's process stops, while its service still uses the node.
    pub(crate) fn open_service(&mut self, host: HostId) {
        self.arrive(host, Arrival::Input(Input::ServiceOpen));
    }

    /// Reports the end of that service.
    pub(crate) fn end_service(&mut self, host: HostId, time_left: std::time::Duration) {
        self.arrive(host, Arrival::Input(Input::ServiceEnded { time_left }));
    }

    /// A drain may prepare a leave, so the driver opens the leave's account, and closes it when the drain is taken back.
    fn prepare_leave(&mut self, host: HostId, is_open: bool) {
        if self.mail.setup.reports_work {
            self.arrive(host, Arrival::Input(Input::Account { hub: self.hub_id().clone(), is_open }));
        }
    }

    /// The time of the next event.
    pub(crate) fn next_time(&self) -> Option<u64> {
        self.queue.next_time()
    }

    /// Runs all events up to and including `until`, and advances the time to it.
    pub(crate) fn run_until(&mut self, until: u64) {
        while self.next_time().is_some_and(|time| time <= until) {
            self.run_one();
        }
        self.now = self.now.max(until);
    }

    /// Runs the next event.
    pub(crate) fn run_one(&mut self) {
        let Some((time, event)) = self.queue.pop() else { return };
        self.now = self.now.max(time);
        match event {
            Event::Tick { host } => self.tick(host, time),
            Event::Wake { host } => self.wake(host, time),
            Event::LinksTimeout { host } => self.links_timeout(host, time),
            Event::Frame(id) => self.frame_due(id),
            Event::Writable(id) => self.notify_process(id, SocketEvent::Writable),
            Event::Syn(id, to) => self.syn_due(id, to),
            Event::Refuse(id) => self.notify_process(id, SocketEvent::Refused),
            Event::ConnectTimeout(id) => self.connect_timeout(id),
            Event::LateFrame { index } => self.late_frame_due(index),
            Event::Task((host, incarnation), _) if !self.is_up(host) || self.hosts[host].incarnation != incarnation => {
            }
            Event::Task((host, _), task) => self.run_task(host, task, event),
        }
        self.advance_rollout();
    }

    /// Runs a task of a live process, or postpones the task's `event`.
    fn run_task(&mut self, host: HostId, task: Task, event: Event) {
        let busy_until = self.hosts[host].busy_until;
        match task {
            // A stall freezes the host's children too. Check again within 10 ms, because the pause may end early.
            Task::Child(..) if self.observer.truth.hosts[host].stalled => {
                self.queue.push(busy_until.clamp(self.now + 1, self.now + 10_000), event);
            }
            Task::Child(sequence, step) => self.child_step(host, sequence, step),
            Task::DelayedChildReport => self.deliver_delayed_event(host),
            Task::Save | Task::Restore if busy_until > self.now => self.queue.push(busy_until, event),
            Task::Save => self.continue_save(host, self.slow_disks),
            Task::Restore => {
                self.count("restored_by_and_by");
                self.restore(host);
            }
            Task::Persist => self.persist_due(host),
        }
    }

    /// Handles an arrival now, or queues it if the host is busy.
    pub(crate) fn arrive(&mut self, host: HostId, arrival: Arrival) {
        if !self.is_up(host) {
            return;
        }

        let this = &self.hosts[host];
        let is_urgent = matches!(arrival, Arrival::Socket(..)) && arrival.overtakes();
        let waits = if this.disk.is_restoring() {
            !is_urgent
        } else {
            !this.inbox.is_empty()
        };

        if this.busy_until > self.now || waits {
            let at = this.busy_until.max(self.now);
            self.queue_up(host, arrival);
            return self.wake_at(host, at);
        }

        self.handle_arrival(host, arrival);
    }

    pub(crate) fn wake_at(&mut self, host: HostId, at: u64) {
        self.hosts[host].wake.set(&mut self.queue, at, Event::Wake { host });
    }

    fn wake(&mut self, host: HostId, time: u64) {
        if !self.hosts[host].wake.fire(time) {
            return;
        }
        if self.hosts[host].busy_until > self.now {
            let until = self.hosts[host].busy_until;
            return self.wake_at(host, until);
        }

        if self.observer.truth.hosts[host].stalled {
            self.notify_oracles(&Seen::Stalled { host, on: false });
            self.plan_tick(host);
        }
        if self.hosts[host].disk.is_restoring() {
            return;
        }

        while self.hosts[host].busy_until <= self.now {
            if self.is_timer_overdue(host) {
                self.step(host, Input::Tick);
            } else {
                let Some(arrival) = self.hosts[host].inbox.pop_front() else { return };
                self.handle_arrival(host, arrival);
            }
        }

        let until = self.hosts[host].busy_until;
        self.wake_at(host, until);
    }

    fn tick(&mut self, host: HostId, time: u64) {
        let this = &mut self.hosts[host];
        if !this.tick.fire(time) {
            return;
        }
        if this.busy_until > self.now {
            return this.tick.set(&mut self.queue, this.busy_until, Event::Tick { host });
        }

        let Some(wanted) = this.process.as_ref().and_then(Process::next_timeout) else { return };
        if this.clock.at(self.now) < wanted {
            return self.plan_tick(host);
        }

        self.report_stall(host);
        self.step(host, Input::Tick);

        let rate = self.net_faults.timer_twice;
        if self
            .dice
            .roll_for(QuirkKind::TimerTwice, rate, Occasion::Timer, host, "")
            .is_some()
        {
            self.count("timer_twice");
            self.step(host, Input::Tick);
        }
    }

    /// Schedules a tick for the node's next timeout.
    pub(crate) fn plan_tick(&mut self, host: HostId) {
        let this = &mut self.hosts[host];
        let Some(wanted) = this.process.as_ref().and_then(Process::next_timeout) else { return };
        this.tick
            .set(&mut self.queue, this.clock.fires_at(self.now, wanted), Event::Tick { host });
    }

    /// Runs one step of a node: feeds it the input, carries out the effects, and notifies the oracles.
    pub(crate) fn step(&mut self, host: HostId, input: Input) {
        self.note_turn(host, &input);
        let time = self.hosts[host].clock.at(self.now);
        let Some(number) = self.hosts[host].process.as_ref().map(|process| process.number) else { return };

        self.input_count += 1;
        self.note_quirk();
        if !self.is_misdelivering && !self.is_second_hub_input(&input) {
            self.observer.see(self.now, &Seen::Input { host, input: &input });
            if let Input::Request { id, request: Request::Stop { ids, .. } } = &input {
                self.observe_starts(host, *id, ids);
            }
        }

        let input_size = step_size::of_input(&input);
        self.trace.input(self.now, host, &input);
        if let Some(history) = &mut self.history {
            history.begin(self.now, host, &input);
        }

        let mut effects = std::mem::take(&mut self.effects);
        let of_hub = |hub: &Hub| (hub.looked(), hub.held_changes(), hub.waiting());
        let (before, held, (unacknowledged, queued)) = self.hub(host).map_or((0, 0, (0, 0)), of_hub);
        let lister = multipart::listing_sender(&input).filter(|_| self.want_moments);
        let is_tick = matches!(input, Input::Tick);
        self.handle(host, time, input, &mut effects);

        for branch in take_rare_branches() {
            let now = self.has_random_faults().then_some(self.now);
            if self.want_moments && !self.reached_branches.contains_key(branch) {
                self.moments.push((host, Moment::RareBranch));
            }
            self.reached_branches.entry(branch).or_default().add(now);
        }

        if self.want_moments {
            self.note_partial_transfers(host, lister.as_ref(), &effects);
        }

        let looked = self.hub(host).map_or(0, Hub::looked).saturating_sub(before);
        let mut output = 0;
        let count = effects.len();
        self.charge_step_time(host, (count + looked) as u64, is_tick);

        let viewed = self.observe_view(host);
        self.observe_lease(host);

        let mut changed = Vec::new();
        for effect in effects.drain() {
            self.trace.effect(host, &effect);
            output += step_size::of_effect(&effect);
            if let Some(history) = &mut self.history {
                history.effect(&effect);
            }

            if self.is_second_hub_effect(&effect) {
                self.apply_second_hub_effect(host, effect);
                continue;
            }

            self.observer.see(self.now, &Seen::Effect { host, effect: &effect });
            self.apply_effect(host, effect, &mut changed);
        }

        self.effects = effects;
        if let Some(history) = &mut self.history {
            history.end(self.hosts[host].process.as_ref().map(|process| &process.node));
        }
        if self.hosts[host].process.as_ref().is_none_or(|process| process.number != number) {
            return;
        }

        self.observe_rows(host, viewed, changed);
        let spins = self.hosts[host].clock.count_spin(self.now);
        let hub = self.hub(host);
        let open = hub.map_or(0, Hub::open_requests);
        let waiting = hub.map_or((0, 0), Hub::waiting);
        let size = StepSize {
            // Like held changes, the waiting messages that the step has released were earlier inputs.
            input_children: input_size + held + queued.saturating_sub(waiting.1),
            effects: count,
            output_children: output,
            visited: looked,
            open_requests: open,
            backlog: waiting,
            unacknowledged_bytes: unacknowledged,
            spins,
        };

        self.notify_oracles(&Seen::Step { host, size });
        if self.input_count.is_multiple_of(AUDIT_INTERVAL) {
            self.audit_registry(host);
        }
        self.plan_tick(host);

        while let Some(host) = self.departed_hosts.pop() {
            self.exit(host);
        }
        if !self.is_misdelivering {
            self.pump_links(host, None);
        }
    }

    pub(crate) fn hub(&self, host: HostId) -> Option<&Hub> {
        // Called several times per input. With one or two hubs, a linear scan beats a map lookup.
        self.node(host)?.hubs().find(|hub| hub.config().id == self.config.hub.id)
    }

    /// The member identity of a host's current incarnation.
    pub(crate) fn member(&self, host: HostId) -> Option<Member> {
        self.node(host).map(|node| node.member().clone())
    }

    /// The host of that name, if there is one.
    pub(crate) fn host_named(&self, node: &NodeId) -> Option<HostId> {
        let number: usize = node.as_str().strip_prefix('n')?.parse().ok()?;
        (1..=self.hosts.len()).contains(&number).then(|| number - 1)
    }
}
