//! Generates the acts of a drawn run: boots, requests, faults, and the *heal*, which ends all faults.

mod chain;
mod faults;
mod heal;
mod network;
mod numbering;
mod outages;
mod requests;
mod restarts;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

pub use chain::short_chains;
pub(crate) use heal::serving_part;
pub(crate) use outages::{Outage, around_a_timeout, draw_tolerated_duration};
pub(crate) use settings::other_settings;

use super::Plan;
use super::space::{Feature, Group, ROWS};
use crate::base::random::{Purpose, Random, Stream};
use crate::base::{HostId, MILLISECOND, SECOND, percent};
use crate::world::World;
use crate::world::act::{Act, Decision};
use crate::world::contract::Faults;
use crate::world::moment::{Joining, Moment, Recovery};

/// Every node has booted by this time, unless it is late.
const BOOTED_AT: u64 = 2_100 * MILLISECOND;

/// Something to do at a planned time.
#[derive(Clone, Debug)]
enum Task {
    /// Picks a request or a fault, and plans the next pick.
    Pick(Group),
    /// Makes a request or begins a fault on this host.
    Fire(Feature, HostId),
    /// Lets a host save, and plans the next save.
    Save,
    /// Starts all children.
    Populate,
    Do(Act),
}

/// The origin of an act: the number of its fault, which is 0 for a request, and its feature.
type Origin = (u32, Feature);

#[derive(Debug)]
pub(crate) struct Generator {
    pub(crate) plan: Plan,
    queue: BTreeMap<(u64, u64), (Origin, Task)>,
    sequence: u64,
    random: Random,
    /// The origin of the acts that are being planned.
    origin: Origin,
    fault_count: u32,
    /// The requests and faults that wait for a step of the protocol.
    armed: Vec<(Feature, Moment)>,
    /// The features of which the contract has admitted an act.
    pub(crate) occurred: BTreeSet<&'static str>,
    /// When the current rolling restart ends.
    busy_until: u64,
    /// The encoding of all hosts except those that are being upgraded.
    encoding: i8,
    /// The host and the child of the last call.
    last_call: Option<(HostId, usize)>,
}

impl Generator {
    /// Plans the boots, the chain, and the first request and fault. A chain decides how long the faults last.
    pub(crate) fn new(plan: Plan) -> Self {
        let point = plan.point.clone();
        let nodes = plan.setup.nodes;
        let mut this = Self {
            random: Random::new(plan.setup.seed, Stream::Acts),
            plan,
            queue: BTreeMap::new(),
            sequence: 0,
            origin: (0, Feature::Nodes),
            fault_count: 0,
            armed: Vec::new(),
            occurred: BTreeSet::new(),
            busy_until: 0,
            encoding: 0,
            last_call: None,
        };

        this.plan_chain();
        let until = this.plan.setup.faults_until;
        for host in 0..nodes {
            this.begin_fault(Feature::Nodes);
            let is_late = host + point.get(Feature::LateNodes) as usize >= nodes;
            let at = if is_late {
                this.random.between(1, until)
            } else {
                this.random.log_between(1, 2 * SECOND)
            };
            this.at(at, Act::Boot { host, lower: false });
        }

        // Planned acts need a cluster that has formed.
        let formed = if this.is_healthy() { 4 * SECOND } else { BOOTED_AT };
        this.schedule(formed, Task::Populate);
        this.schedule(formed, Task::Save);

        for (group, from) in
            [(Group::Request, 0), (Group::Fault, if point.has(Feature::EarlyFaults) { 0 } else { formed })]
        {
            let at = from + this.gap(group);
            this.schedule(at, Task::Pick(group));
        }

        for at in [until, this.random.between(0, until)]
            .into_iter()
            .take(point.get(Feature::QuietPhases) as usize)
        {
            this.begin_fault(Feature::QuietPhases);
            this.at(at, Act::Quiet);
        }

        if this.plan.setup.hub_before.is_some() {
            let at = this.random.between(until / 4, until);
            this.schedule(at, Task::Fire(Feature::Reconfigure, 0));
        }

        if let Some(branch) = this.plan.branch.filter(|branch| branch.host < nodes) {
            // The branch takes no sequence number, so the run is the same until then.
            this.queue
                .insert((branch.at, 0), (this.origin, Task::Fire(branch.feature(), branch.host)));
        }

        this
    }

    fn has(&self, feature: Feature) -> bool {
        self.plan.point.has(feature)
    }

    /// True at the feature's rate.
    fn occurs(&mut self, feature: Feature) -> bool {
        self.random.chance(self.plan.point.rate(feature))
    }

    fn is_healthy(&self) -> bool {
        self.plan.point.faults() <= Faults::Crashes
    }

    fn hosts(&self) -> std::ops::Range<HostId> {
        0..self.plan.setup.nodes
    }

    fn any_host(&mut self) -> HostId {
        self.random.below(self.plan.setup.nodes)
    }

    /// A number that is unique within the run.
    fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    fn schedule(&mut self, time: u64, task: Task) {
        let sequence = self.next_number();
        self.queue.insert((time, sequence), (self.origin, task));
    }

    fn at(&mut self, time: u64, act: Act) {
        self.schedule(time, Task::Do(act));
    }

    fn begin_fault(&mut self, feature: Feature) {
        self.fault_count += 1;
        self.origin = (self.fault_count, feature);
    }

    /// The time until the next request or fault. A quarter of the faults follow the last one at once.
    fn gap(&mut self, group: Group) -> u64 {
        let mean = match group {
            Group::Fault if self.random.chance(percent(25)) => return self.random.log_between(200, 50 * MILLISECOND),
            // The partitions of a chain are faults too.
            Group::Fault => self.plan.point.get(Feature::FaultGap) << u8::from(self.has(Feature::Chain)),
            _ => self.plan.point.get(Feature::RequestGap),
        };

        self.random.draw_wait(mean * MILLISECOND)
    }

    /// Delays all further acts by `span` microseconds.
    pub(crate) fn postpone(&mut self, span: u64) {
        let tasks = std::mem::take(&mut self.queue).into_iter();
        self.queue = tasks.map(|((time, sequence), task)| ((time + span, sequence), task)).collect();
        self.busy_until += span;
    }

    pub(crate) fn next_time(&self) -> Option<u64> {
        self.queue.first_key_value().map(|((time, _), _)| *time)
    }

    fn arm(&mut self, feature: Feature, moment: Moment) {
        if !self.armed.contains(&(feature, moment)) {
            self.armed.push((feature, moment));
        }
    }

    /// Fires the requests and faults whose steps have just occurred, on the hosts of those steps.
    pub(crate) fn take_moments(&mut self, world: &mut World) {
        for (host, moment) in world.moments.drain(..) {
            let Some(at) = self.armed.iter().position(|(_, awaited)| *awaited == moment) else { continue };
            let (feature, _) = self.armed.swap_remove(at);
            let after = self.random.log_between(1, moment.fault_window());
            self.occurred.insert(ROWS[Feature::Aim as usize].name);
            self.schedule(world.now + after, Task::Fire(feature, host));
        }
        world.want_moments = !self.armed.is_empty();
    }

    /// Takes the next task. Returns its act, unless the task only plans further ones.
    pub(crate) fn run_one(&mut self, world: &mut World) -> Option<Decision> {
        let ((now, _), ((fault, feature), task)) = self.queue.pop_first()?;
        self.origin = (0, Feature::Nodes);
        match task {
            Task::Do(act) if world.admits_act(&act) => {
                // The end of a fault is admitted even if its beginning was not.
                if !matches!(act, Act::Boot { .. } | Act::Uncut { .. }) {
                    self.occurred.insert(ROWS[feature as usize].name);
                }
                self.arm_second_fault(now, fault, &act);
                return Some(Decision { at: now, fault, act });
            }
            Task::Pick(group) => {
                let next = now + self.gap(group);
                self.schedule(next, Task::Pick(group));

                let feature = self.plan.point.pick(group, &mut self.random)?;
                let host = self.random.pick(&world.running_hosts())?;
                match self.moment_for(feature, now, host) {
                    Some(moment) => self.arm(feature, moment),
                    None => self.schedule(now, Task::Fire(feature, host)),
                }
            }
            Task::Fire(kind, host) if ROWS[kind as usize].group == Group::Request => {
                let child = self.child_in_transition(world, host);
                self.requests(now, kind, host, child);
            }
            Task::Fire(family, host) => self.fault(world, now, family, host),
            Task::Save if self.has(Feature::Disks) => {
                let host = self.any_host();
                let wait = self.random.draw_wait(self.plan.point.get(Feature::Disks) * MILLISECOND);
                self.at(now, Act::Save { host });
                self.schedule(now + wait, Task::Save);
            }
            Task::Populate if self.has(Feature::Populated) => {
                let is_ready = |host: &HostId| world.hub(*host).is_some_and(|hub| hub.readiness().is_ok());
                match self.hosts().find(is_ready) {
                    Some(host) => self.start(now, host, 0..self.plan.children, true),
                    None => self.schedule(now + SECOND / 2, Task::Populate),
                }
            }
            _ => {}
        }

        None
    }

    /// The step of the protocol that a request or a fault waits for, if any.
    fn moment_for(&mut self, feature: Feature, now: u64, host: HostId) -> Option<Moment> {
        match feature {
            Feature::Leader => Some(Moment::Declaration),
            Feature::Midway => Some(Moment::Part),
            Feature::Handover => {
                self.requests(now, Feature::Move, host, None);
                self.random.pick(&[Moment::Commit, Moment::Commit, Moment::Receipt])
            }
            _ if !self.occurs(Feature::Aim) => None,
            _ if self.random.chance(percent(25)) => Some(Moment::RareBranch),
            _ => self.random.pick(&Moment::ALL),
        }
    }

    /// Sometimes aims a fault at the recovery from this act, or a leave at a phase of joining. All acts of one fault
    /// draw alike.
    fn arm_second_fault(&mut self, now: u64, fault: u32, act: &Act) {
        let mut random = Random::keyed(self.plan.setup.seed, Purpose::Faults, [fault.into()]);
        let is_boot = matches!(act, Act::Boot { .. });
        let recovers = now > BOOTED_AT && (is_boot || matches!(act, Act::Uncut { .. } | Act::Crash { .. }));
        if random.chance(self.plan.point.rate(Feature::Relapse)) && recovers {
            // A recovery also opens links, and moves and merges states.
            let others = [Moment::Handshake, Moment::Receipt, Moment::Receipt, Moment::Merge, Moment::Merge];
            let moments = [&Recovery::ALL.map(Moment::Recovery)[..], &others].concat();
            self.arm(Feature::Relapse, moments[random.below(moments.len())]);
        } else if is_boot && self.has(Feature::Leave) && random.chance(percent(10)) {
            self.arm(Feature::Leave, Moment::Joining(Joining::ALL[random.below(Joining::ALL.len())]));
        }
    }
}
