//! The families (types) of faults, and the plan of faults that is generated from a seed.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use process_hub_typed::core::hashing::stable_hash;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::hosts::HostSpec;
use crate::swarm;
use crate::world::rng_stream;

/// A family (type) of faults that a simulation can inject. Most faults last between 20 ms and 6 s. Under a quorum,
/// half of the partitions and pauses also outlast the hub's `lease`, `stop_timeout` and `pause_bound`, so that another
/// node takes over before the owner returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// A node crashes and restarts later, one time in four with an empty disk.
    Crash,
    /// A node crashes and restarts at once.
    Restart,
    /// All nodes crash and restart from their disks. Skipped if the declared children have not all been saved yet.
    PowerLoss,
    /// Up to half of the nodes are cut off from the others.
    Partition,
    /// The link between two nodes is cut in both directions.
    Cut,
    /// The link between two nodes is cut in one direction.
    OneWayCut,
    /// A node's process is paused.
    Pause,
    /// A node runs for only a tenth of the time.
    Slow,
    /// A node's connections break, which loses the messages in flight, and its new connections lose packets.
    Loss,
    /// Replies do not reach the callers of [`Cluster::call`](crate::Cluster::call), which send their messages again.
    LostReplies,
    /// A node cannot write to its disk.
    FullDisk,
    /// A node's wall clock jumps by up to an hour, and its monotonic clock drifts within `clock_drift_ppm`, for the
    /// rest of the run.
    Clock,
    /// An operator drains a node.
    Drain,
    /// An operator cordons a node, so that no new children are placed on it.
    Cordon,
    /// An operator moves a child.
    Migration,
    /// A node leaves and restarts with other settings: see `Simulation::reconfigure`.
    Settings,
    /// A node leaves and restarts with the next version: see `Simulation::upgrade`.
    Upgrade,
    /// The store of durable children refuses all requests.
    StoreDown,
    /// One node's requests to the store time out.
    StoreCut,
    /// The store takes up to a second for each request and each answer.
    StoreSlow,
    /// The store loses answers, reports false conflicts, and applies writes late or receives them twice.
    StoreLoss,
    /// Right after a durable child has set an alarm or made a request whose deadline is up to ten minutes away, the store
    /// is down until that has passed. It happens in up to half of the runs.
    Deadline,
    /// An operator backs the durable children up, twice in a run. Each backup must equal the store at one moment.
    Backup,
    /// An operator moves the durable children to another store, once in a run and preferably during a partition. After the
    /// last fault, each node restarts on that store. Calls wait meanwhile, and none may be lost.
    Move,
    /// The link between a node and a `Simulation::host` is cut.
    HostCut,
    /// The packets between a host and the nodes are delayed by up to half a second.
    HostSlow,
    /// A host crashes, which closes its connections, and restarts later.
    HostRestart,
    /// An operator moves a child, and its snapshot is lost, so that the old instance resumes. Three times in four, the
    /// operator then calls the move off. Otherwise the hub tries again.
    AbortedMove,
    /// A host loses power, and restarts later. Its connections stay open and silent until the node writes to them.
    /// Needs a host with a port.
    HostVanish,
    /// A read from a host returns a part of a write, or several writes. Needs a host with a port.
    HostFragments,
    /// One more node joins, at most once in a run. [`Cluster::size`](crate::Cluster::size) then counts that node.
    Join,
    /// A node crashes and never returns, at most once in a run. Needs three nodes.
    NodeLoss,
    /// A child's call to another child fails, up to six times in a row. A call that was handled fails with `Timeout` or
    /// `Gone`. Any other call fails with one of those, with `Overloaded`, under a quorum with `Locked`, or with
    /// `NotFound` while the caller's node may not know the child. A cast gets the same errors, but waits on
    /// after `Overloaded`. A message of `cast_or_drop` is lost.
    FailedCall,
    /// One instance fails after its next callback, as with `ctx.fail`.
    InstanceFailure,
    /// Something that a child awaits takes long, and still succeeds: the reply to a call, a task of its context, or a
    /// read or a write of the [`Database`](crate::Database). A reply still arrives within its call's timeout.
    Delay,
}

impl Fault {
    /// The families of [`Faults::any`]: all but [`Fault::Backup`], [`Fault::Move`], [`Fault::Join`],
    /// [`Fault::NodeLoss`] and [`Fault::InstanceFailure`].
    pub const ALL: &[Self] = &[
        Self::Crash,
        Self::Restart,
        Self::PowerLoss,
        Self::Partition,
        Self::Cut,
        Self::OneWayCut,
        Self::Pause,
        Self::Slow,
        Self::Loss,
        Self::LostReplies,
        Self::FullDisk,
        Self::Clock,
        Self::Drain,
        Self::Cordon,
        Self::Migration,
        Self::Settings,
        Self::Upgrade,
        Self::StoreDown,
        Self::StoreCut,
        Self::StoreSlow,
        Self::StoreLoss,
        Self::Deadline,
        Self::HostCut,
        Self::HostSlow,
        Self::HostRestart,
        Self::AbortedMove,
        Self::HostVanish,
        Self::HostFragments,
        Self::FailedCall,
        Self::Delay,
    ];

    fn is_store_fault(self) -> bool {
        matches!(self, Self::StoreDown | Self::StoreCut | Self::StoreSlow | Self::StoreLoss)
    }

    pub(crate) fn needs_store(self) -> bool {
        self.is_store_fault() || matches!(self, Self::Deadline | Self::Backup | Self::Move)
    }

    pub(crate) fn is_host_fault(self) -> bool {
        matches!(self, Self::HostCut | Self::HostSlow | Self::HostRestart) || self.needs_port()
    }

    pub(crate) fn needs_port(self) -> bool {
        matches!(self, Self::HostVanish | Self::HostFragments)
    }

    fn ends_one_node(self) -> bool {
        matches!(self, Self::Crash | Self::Restart | Self::Settings | Self::Upgrade | Self::NodeLoss)
    }

    fn needs_two_nodes(self) -> bool {
        self.ends_one_node()
            || matches!(
                self,
                Self::Partition
                    | Self::Cut
                    | Self::OneWayCut
                    | Self::Loss
                    | Self::Drain
                    | Self::Migration
                    | Self::Move
                    | Self::AbortedMove
            )
    }
}

/// Specifies which faults a simulation may inject, how many, and when.
///
/// Each run spares one node from all crashes except a [`Fault::PowerLoss`], because no guarantee covers the loss of all
/// nodes that know a child. Store faults happen only if the hub has durable children, and host faults only with hosts.
/// Both are additional to the other faults, and their limits are half as high. Failed calls and delays are additional too.
///
/// With more than ten families, as in [`Faults::any`], each even seed draws from only one to three of them, in turn.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Faults {
    families: BTreeSet<Fault>,
    max_faults: usize,
    window: Range<Duration>,
    /// Whether the spared node is also never drained or cordoned.
    keeps_migration_target: bool,
    follows_marks: bool,
    /// `None` unless durable children must not notice the faults.
    max_durable_wait: Option<Duration>,
    leave_timeout: Duration,
}

impl Default for Faults {
    fn default() -> Self {
        Self::none()
    }
}

impl Faults {
    /// The families of [`Fault::ALL`]. [`Faults::with`] adds the others.
    pub fn any() -> Self {
        Self::only(Fault::ALL.iter().copied())
    }

    /// Only an operator's planned acts: drains, cordons, migrations, aborted moves, backups, and restarts for new
    /// settings or a new version.
    ///
    /// One node stays open to children meanwhile, so a correct child with handover loses no state. Use these faults for
    /// children that keep their state only in memory.
    ///
    /// Durable children must not notice these acts: see [`Promise::Unnoticed`](crate::Promise::Unnoticed).
    pub fn planned() -> Self {
        let acts = [Fault::Drain, Fault::Cordon, Fault::Migration, Fault::Settings, Fault::Upgrade, Fault::Backup];
        Self {
            keeps_migration_target: true,
            max_durable_wait: Some(millis(5_000)),
            ..Self::only(acts).with(Fault::AbortedMove)
        }
    }

    /// No faults.
    pub fn none() -> Self {
        Self::only([])
    }

    /// Only the given families.
    pub fn only(families: impl IntoIterator<Item = Fault>) -> Self {
        let families = families.into_iter().collect();
        let window = millis(500)..millis(5_000);
        let leave_timeout = millis(15_000);
        Self {
            families,
            max_faults: 12,
            window,
            keeps_migration_target: false,
            follows_marks: true,
            max_durable_wait: None,
            leave_timeout,
        }
    }

    /// Switches a family on.
    pub fn with(mut self, family: Fault) -> Self {
        self.families.insert(family);
        self
    }

    /// Switches a family off.
    pub fn without(mut self, family: Fault) -> Self {
        self.families.remove(&family);
        self
    }

    /// The maximum number of faults in one run. Default 12.
    pub fn at_most(mut self, faults: usize) -> Self {
        self.max_faults = faults;
        self
    }

    /// Sets the time window in which faults and operations begin, counted from the start of the scenario. The default,
    /// 0.5 s to 5 s, leaves the scenario half a second to start its children.
    ///
    /// # Panics
    /// When the range is empty.
    pub fn between(mut self, window: Range<Duration>) -> Self {
        assert!(!window.is_empty(), "faults cannot begin in {window:?}: give a range that ends after its start");
        self.window = window;
        self
    }

    /// How long a call, an alarm or a result of a durable child may wait under [`Faults::planned`]. Default 5 s. Raise it
    /// if your own callbacks take seconds. `None` switches [`Promise::Unnoticed`](crate::Promise::Unnoticed) off.
    pub fn longest_wait(mut self, limit: impl Into<Option<Duration>>) -> Self {
        self.max_durable_wait = limit.into();
        self
    }

    /// How long a node may take to leave before it restarts. Default 15 s. Running activities get two thirds of it.
    pub fn leave_timeout(mut self, timeout: Duration) -> Self {
        self.leave_timeout = timeout;
        self
    }

    /// Begins each fault at its drawn time and node. By default, many faults begin earlier if a node reaches a
    /// [mark](process_hub_typed::mark) or a write to the database. Others aim at a child that has a timer, makes a call, begins a
    /// task, is watched or has subscribers.
    pub fn ignore_marks(mut self) -> Self {
        self.follows_marks = false;
        self
    }

    pub(crate) fn has(&self, is_wanted: impl Fn(Fault) -> bool) -> bool {
        self.families.iter().copied().any(is_wanted)
    }

    /// The families that can strike in such a cluster, if its hub has durable children.
    pub(crate) fn possible(&self, size: usize, hosts: &[HostSpec]) -> Vec<Fault> {
        let possible = self.families.iter().copied().filter(|it| size > 1 || !it.needs_two_nodes());
        let possible = possible.filter(|it| size > 2 || *it != Fault::NodeLoss);
        let possible = possible.filter(|it| !it.is_host_fault() || !hosts.is_empty());
        let possible = possible.filter(|it| !it.needs_port() || hosts.iter().any(|host| host.port.is_some()));
        possible.collect()
    }

    pub(crate) fn draw(&self, seed: u64, size: usize, hosts: &[HostSpec]) -> Plan {
        let mut rng = rng_stream(seed, "faults");
        let Self {
            window,
            max_durable_wait: longest_wait,
            leave_timeout,
            keeps_migration_target: keeps_a_taker,
            follows_marks,
            ..
        } = self.clone();

        let mut plan = Plan {
            spared_machine: rng.random_range(0..size),
            window,
            max_durable_wait: longest_wait,
            leave_timeout,
            keeps_migration_target: keeps_a_taker,
            follows_marks,
            ..Plan::default()
        };

        let mut families = self.possible(size, hosts);
        if self.families.len() > swarm::MAX_MIXED_FAMILIES {
            families = swarm::families_of(seed, families);
        }

        let possible = families.iter().copied();
        let (copies, possible): (Vec<_>, Vec<_>) = possible.partition(|it| matches!(it, Fault::Backup | Fault::Move));
        let (of_hosts, possible): (Vec<_>, Vec<_>) = possible.into_iter().partition(|it| it.is_host_fault());
        let most = self.max_faults.div_ceil(2);
        plan.host_faults = self.draw_from(&of_hosts, most, &plan, size, &mut rng_stream(seed, "host faults"));

        let (of_calls, possible): (Vec<_>, Vec<_>) = possible.into_iter().partition(|it| *it == Fault::FailedCall);
        plan.call_faults =
            self.draw_from(&of_calls, self.max_faults, &plan, size, &mut rng_stream(seed, "call faults"));

        let (of_waits, possible): (Vec<_>, Vec<_>) = possible.into_iter().partition(|it| *it == Fault::Delay);
        plan.delays = self.draw_from(&of_waits, self.max_faults, &plan, size, &mut rng_stream(seed, "delays"));

        let possible = possible.into_iter().filter(|it| *it != Fault::Deadline);
        let (of_store, of_nodes): (Vec<_>, Vec<_>) = possible.partition(|it| it.is_store_fault());
        plan.faults = self.draw_from(&of_nodes, self.max_faults, &plan, size, &mut rng);
        plan.store_faults =
            self.draw_from(&of_store, self.max_faults.div_ceil(2), &plan, size, &mut rng_stream(seed, "store faults"));

        // Each has its own stream and comes last, so that it changes neither the other faults nor their numbers.
        if self.max_faults > 0 {
            for family in copies {
                let (count, mut rng) = if family == Fault::Move {
                    (1, rng_stream(seed, "move"))
                } else {
                    (2, rng_stream(seed, "backups"))
                };

                for _ in 0..count {
                    let copy = plan.draw_backup_or_move(family, size, &mut rng);
                    plan.store_faults.push(copy);
                }
            }
        }

        let mut rng = rng_stream(seed, "outage");
        let has_outage = families.contains(&Fault::Deadline) && self.max_faults > 0 && rng.random_bool(0.5);
        plan.outage = has_outage.then(|| (plan.random_time(&mut rng), rng.random()));
        plan
    }

    fn draw_from(
        &self,
        possible: &[Fault],
        most: usize,
        plan: &Plan,
        size: usize,
        rng: &mut ChaCha8Rng,
    ) -> Vec<PlannedFault> {
        let mut faults: Vec<PlannedFault> = Vec::new();
        if possible.is_empty() || most == 0 {
            return faults;
        }

        // Only these let an instance go on after it was replaced or frozen, so they are drawn twice as often.
        let favoured = possible
            .iter()
            .filter(|it| matches!(it, Fault::Partition | Fault::Pause | Fault::AbortedMove));
        let possible = Vec::from_iter(possible.iter().chain(favoured).copied());
        for _ in 0..rng.random_range(most.div_ceil(3)..=most) {
            let family = possible[rng.random_range(0..possible.len())];
            if matches!(family, Fault::Join | Fault::NodeLoss) && faults.iter().any(|it| it.family == family) {
                continue;
            }

            // Overlapping faults are the most likely to reveal bugs, so half of the faults begin soon after the
            // previous one.
            let at = match faults.last() {
                Some(last) if rng.random_bool(0.5) => (last.at + millis(rng.random_range(0..300))).min(self.window.end),
                _ => plan.random_time(rng),
            };
            let other_than = |machine, rng: &mut ChaCha8Rng| (machine + rng.random_range(1..size.max(2))) % size;
            let machine = if plan.spares(family) {
                other_than(plan.spared_machine, rng)
            } else {
                rng.random_range(0..size)
            };
            let peer = other_than(machine, rng);
            // Choose a duration that is shorter than the time needed to detect a failed node, about as long, or longer.
            let span = [20..500, 500..2_500, 2_500..6_000][rng.random_range(0..3)].clone();
            let span = millis(rng.random_range(span));
            faults.push(PlannedFault { family, at, duration: span, machine, peer, detail_seed: rng.random() });
        }

        faults.sort_by_key(|fault| fault.at);
        faults
    }
}

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedFault {
    pub(crate) family: Fault,
    pub(crate) at: Duration,
    pub(crate) duration: Duration,
    pub(crate) machine: usize,
    pub(crate) peer: usize,
    /// A random number that decides the details of the fault, such as the size of a partition or of a clock jump.
    pub(crate) detail_seed: u16,
}

impl PlannedFault {
    /// The same fault on another machine.
    pub(crate) fn moved_to(self, machine: usize) -> Self {
        let peer = if self.peer == machine { self.machine } else { self.peer };
        Self { machine, peer, ..self }
    }

    /// A random number for one choice. No other event changes that number, so shrinking keeps the choice.
    pub(crate) fn choose(&self, choice: impl Display) -> u64 {
        stable_hash(format!("{} {choice}", self.detail_seed).as_bytes())
    }

    /// Lets the longer half of the faults that isolate a live owner outlast the wait for its lease.
    pub(crate) fn outlasting(mut self, takeover_wait: Duration) -> Self {
        if matches!(self.family, Fault::Partition | Fault::Pause) && self.duration >= millis(1_500) {
            self.duration += takeover_wait;
        }
        self
    }
}

/// An event that shrinking can remove from a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DrawnEvent {
    Fault(usize),
    StoreFault(usize),
    HostFault(usize),
    CallFault(usize),
    Delay(usize),
    Outage,
    Operation(u64),
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) faults: Vec<PlannedFault>,
    pub(crate) store_faults: Vec<PlannedFault>,
    pub(crate) host_faults: Vec<PlannedFault>,
    pub(crate) call_faults: Vec<PlannedFault>,
    pub(crate) delays: Vec<PlannedFault>,
    /// From when a [`Fault::Deadline`] may begin, and which deadline it picks.
    pub(crate) outage: Option<(Duration, u16)>,
    /// The machine that goes down only in a power loss.
    pub(crate) spared_machine: usize,
    pub(crate) keeps_migration_target: bool,
    pub(crate) follows_marks: bool,
    /// A copy of `Case::timing`, the number that varies a run's delays. It also varies the nodes that callers use.
    pub(crate) timing_seed: u64,
    pub(crate) window: Range<Duration>,
    pub(crate) max_durable_wait: Option<Duration>,
    pub(crate) leave_timeout: Duration,
    /// The user's limit on a wait for a condition.
    pub(crate) wait_limit: Option<Duration>,
    /// Shortens the scenario's waits while a stuck run is shrunk.
    pub(crate) max_wait: Duration,
    /// The sorted events that take place, or `None` for all. Skipped events stay in the plan, because the times of
    /// other events depend on them.
    pub(crate) kept_events: Option<Vec<DrawnEvent>>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            faults: Vec::new(),
            store_faults: Vec::new(),
            host_faults: Vec::new(),
            call_faults: Vec::new(),
            delays: Vec::new(),
            outage: None,
            spared_machine: 0,
            keeps_migration_target: false,
            follows_marks: false,
            timing_seed: 0,
            window: Faults::none().window,
            max_durable_wait: None,
            leave_timeout: Faults::none().leave_timeout,
            wait_limit: None,
            max_wait: Duration::MAX,
            kept_events: None,
        }
    }
}

impl Plan {
    /// Each planned fault with its `DrawnEvent` identifier, including the faults that shrinking has removed.
    pub(crate) fn events(&self, uses_store: bool) -> impl Iterator<Item = (DrawnEvent, PlannedFault)> {
        let of_store = self.store_faults.iter().enumerate().filter(move |_| uses_store);
        let of_nodes = self
            .faults
            .iter()
            .enumerate()
            .map(|(number, fault)| (DrawnEvent::Fault(number), *fault));
        let of_hosts = self
            .host_faults
            .iter()
            .enumerate()
            .map(|(number, fault)| (DrawnEvent::HostFault(number), *fault));
        let of_calls = self
            .call_faults
            .iter()
            .enumerate()
            .map(|(number, fault)| (DrawnEvent::CallFault(number), *fault));
        let delays = self
            .delays
            .iter()
            .enumerate()
            .map(|(number, fault)| (DrawnEvent::Delay(number), *fault));
        of_nodes
            .chain(of_store.map(|(number, fault)| (DrawnEvent::StoreFault(number), *fault)))
            .chain(of_hosts)
            .chain(of_calls)
            .chain(delays)
    }

    /// Whether faults of this family leave the spared machine alone.
    pub(crate) fn spares(&self, family: Fault) -> bool {
        family.ends_one_node() || self.keeps_migration_target && matches!(family, Fault::Drain | Fault::Cordon)
    }

    pub(crate) fn keeps_event(&self, event: DrawnEvent) -> bool {
        self.kept_events.as_ref().is_none_or(|kept| kept.binary_search(&event).is_ok())
    }

    fn random_time(&self, rng: &mut ChaCha8Rng) -> Duration {
        rng.random_range(self.window.clone())
    }

    /// Draws a backup or a move. Most begin in the second half of another fault, when the nodes may have noticed that.
    fn draw_backup_or_move(&self, family: Fault, size: usize, rng: &mut ChaCha8Rng) -> PlannedFault {
        let suits = |it: &&PlannedFault| family == Fault::Backup || matches!(it.family, Fault::Partition | Fault::Cut);
        let others: Vec<_> = self.faults.iter().filter(suits).collect();
        let at = if others.is_empty() || rng.random_bool(0.25) {
            self.random_time(rng)
        } else {
            let other = others[rng.random_range(0..others.len())];
            other.at + rng.random_range(other.duration / 2..other.duration)
        };

        let machine = rng.random_range(0..size);
        PlannedFault { family, at, duration: Duration::ZERO, machine, peer: machine, detail_seed: 0 }
    }

    /// Draws a start time for an operation. Half of all operations start just before a fault.
    pub(crate) fn operation_time(&self, rng: &mut ChaCha8Rng) -> Duration {
        if self.faults.is_empty() || rng.random_bool(0.5) {
            return self.random_time(rng);
        }
        self.faults[rng.random_range(0..self.faults.len())]
            .at
            .saturating_sub(millis(rng.random_range(0..25)))
    }
}
