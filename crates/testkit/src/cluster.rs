//! The simulated cluster that a scenario (the body of a simulation test) controls.

use std::any::Any;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use process_hub_typed::{Hub, HubBuilder, NodeHandle, Partition};

use crate::database::Database;
use crate::failure::Promise;
use crate::faults::Plan;
use crate::gate::{Cause, Gate};
use crate::history::ClusterFault;
use crate::hosts::HostMachine;
use crate::log::Event;
use crate::machine::{Machine, Running, Software, one_hub};
use crate::platform::{Platform, WALL_CLOCK_START, name};
use crate::world::{World, lock};

/// How long a test may wait for a reply or a condition before it fails, in simulated time.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long [`Cluster::until_async`] waits: twice the longest pause between retries of a message or an activity.
const UNTIL_ASYNC_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a run without faults waits for its hubs' quorums.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(60);

/// A running cluster. Machine `i` runs the node `n{i+1}`.
///
/// Methods that take the index of a machine panic when there is no such machine.
#[derive(Debug)]
pub struct Cluster {
    pub(crate) world: Arc<World>,
    pub(crate) machines: Vec<Arc<Machine>>,
    pub(crate) hosts: Vec<HostMachine>,
    pub(crate) plan: Plan,
    /// When the scenario began. The times of the planned faults and operations count from here.
    pub(crate) began_at: OnceLock<Duration>,
    pub(crate) injecting: AtomicBool,
    /// While this gate is closed, replies do not reach callers.
    pub(crate) reply_gate: Gate,
}

// `Cluster` is unwind-safe because all of its mutable state is behind locks.
impl UnwindSafe for Cluster {}
impl RefUnwindSafe for Cluster {}

impl Cluster {
    /// Starts `size` nodes without a `Simulation`, and waits until each node sees all the others
    /// as members.
    pub async fn on(platform: Arc<dyn Platform>, seed: u64, size: usize, kinds: fn(HubBuilder) -> HubBuilder) -> Self {
        let cluster = Self::boot(
            World::new(platform, seed, size, size, Vec::new(), Arc::default(), Arc::default()),
            &Software::of(one_hub(kinds)),
            Plan::default(),
        );
        cluster.complete(size).await;
        cluster
    }

    pub(crate) fn boot(world: Arc<World>, software: &Software, plan: Plan) -> Self {
        let machines: Vec<_> = (0..world.cluster_size)
            .map(|index| Machine::new(world.clone(), index, software.clone()))
            .collect();
        let hosts = Vec::from_iter((0..software.hosts.len()).map(|at| HostMachine::new(&world, &software.hosts, at)));
        hosts.iter().for_each(HostMachine::boot);
        machines[..world.founders].iter().for_each(Machine::boot);

        Self {
            world,
            machines,
            hosts,
            plan,
            began_at: OnceLock::new(),
            injecting: AtomicBool::new(false),
            reply_gate: Gate::default(),
        }
    }

    pub(crate) fn began_at(&self) -> Duration {
        *self.began_at.get_or_init(|| self.world.now())
    }

    /// Whether drawn faults are under way or still to come.
    pub(crate) fn has_faults(&self) -> bool {
        self.injecting.load(Ordering::Relaxed)
            || lock(&self.world.call_faults).are_under_way(self.world.now())
            || lock(&self.world.delays).are_under_way(self.world.now())
            || self.world.store_faults.has_outage(self.world.now())
    }

    pub(crate) fn uses_store(&self) -> bool {
        lock(&self.world.log).uses_store
    }

    /// The number of machines. A node that [joins](crate::Fault::Join) counts once it has opened its hubs.
    #[must_use]
    pub fn size(&self) -> usize {
        let founders = self.world.founders;
        founders
            + self.machines[founders..]
                .iter()
                .filter(|joiner| joiner.latest_incarnation().is_some())
                .count()
    }

    /// The run's wall clock, for a scenario's deadlines. Each child's `ctx.wall_clock()` shows this time, until a
    /// [`Fault::Clock`](crate::Fault::Clock) hits its node. `SystemTime::now()` does so only on madsim.
    #[must_use]
    pub fn wall_clock(&self) -> SystemTime {
        UNIX_EPOCH + WALL_CLOCK_START + self.world.now()
    }

    /// The node on a machine, in its latest incarnation.
    #[must_use]
    pub fn node(&self, index: usize) -> NodeHandle {
        self.latest_incarnation(index).node
    }

    /// The hub of the node that was most recently started on a machine. Of several hubs, this is the first with durable
    /// children, or else the first that the service has opened.
    #[must_use]
    pub fn hub(&self, index: usize) -> Hub {
        self.latest_incarnation(index).hub
    }

    /// Like [`Cluster::hub`], for any hub of a `Simulation::service`.
    ///
    /// # Panics
    /// When the service has opened no hub of this name on the machine.
    #[must_use]
    pub fn hub_named(&self, index: usize, hub: &str) -> Hub {
        let hubs = self.latest_incarnation(index).hubs;
        hubs.iter().find(|it| it.id().as_str() == hub).cloned().unwrap_or_else(|| {
            let names = Vec::from_iter(hubs.iter().map(|it| it.id().as_str())).join(", ");
            panic!("{} has no hub \"{hub}\": use one of {names}", name(index))
        })
    }

    /// The names of the checks from outside that have judged a case of this run so far, such as `SINGLE`. A check
    /// judges only while the hub's settings and the faults meet the conditions of its guarantee.
    #[must_use]
    pub fn checks(&self) -> Vec<&'static str> {
        lock(&self.world.history)
            .exercised_checks()
            .into_iter()
            .map(|check| check.name())
            .collect()
    }

    /// The scenario's connection to the run's database.
    #[must_use]
    pub fn database(&self) -> Database {
        Database { world: self.world.clone(), machine: None }
    }

    /// Returns the value of type `T` that the whole run shares, such as a fake service: see [`Machine::shared`].
    #[must_use]
    pub fn shared<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.world.shared()
    }

    /// Kills a machine: its tasks stop where they are, and its sockets close.
    pub fn kill(&self, index: usize) {
        self.log_manual_fault(index, "kills").kill();
    }

    /// Starts a new incarnation of a node. Kills the current one first, if there is one.
    pub fn restart(&self, index: usize) {
        self.log_manual_fault(index, "restarts").boot();
    }

    /// Stops a machine's tasks until [`Cluster::resume`].
    pub fn pause(&self, index: usize) {
        self.log_manual_fault(index, "pauses").pause(Cause::Scenario, true);
    }

    /// Lets a paused machine continue.
    pub fn resume(&self, index: usize) {
        self.log_manual_fault(index, "resumes").pause(Cause::Scenario, false);
    }

    /// Cuts the link from one machine to another, in that direction only.
    pub fn cut(&self, from: usize, to: usize) {
        self.log_manual_fault(to, &format!("cuts the link from {} to", name(self.machine(from).index())));
        self.set_cut(Cause::Scenario, from, to, true);
    }

    /// Heals the link from one machine to another.
    pub fn heal(&self, from: usize, to: usize) {
        self.log_manual_fault(to, &format!("heals the link from {} to", name(self.machine(from).index())));
        self.set_cut(Cause::Scenario, from, to, false);
    }

    /// Cuts every link between the machines named and all others, in both directions.
    pub fn isolate(&self, machines: &[usize]) {
        for (from, to) in self.links_around(machines) {
            self.cut(from, to);
        }
    }

    /// Heals every link between the machines named and all others.
    pub fn rejoin(&self, machines: &[usize]) {
        for (from, to) in self.links_around(machines) {
            self.heal(from, to);
        }
    }

    /// How often children and hook handlers have panicked so far, in all incarnations.
    #[must_use]
    pub fn panics(&self) -> u64 {
        self.machines.iter().map(|machine| machine.panic_count()).sum()
    }

    /// Waits for a span of simulated time.
    pub async fn sleep(&self, span: Duration) {
        self.world.sleep(span).await;
    }

    /// Waits until `done` returns true.
    ///
    /// # Panics
    /// When `done` is still false after two simulated minutes, or after `Simulation::wait_limit`. The
    /// panic message includes `description`.
    pub async fn until(&self, description: &str, done: impl FnMut() -> bool) {
        self.until_within(self.wait_limit(WAIT_TIMEOUT), description, done).await;
    }

    /// How long the scenario waits for a condition.
    fn wait_limit(&self, default: Duration) -> Duration {
        self.plan.wait_limit.unwrap_or(default).min(self.plan.max_wait)
    }

    /// How long after the faults the scenario waits for a reply, or for the cluster to come to rest.
    pub(crate) fn timeout(&self) -> Duration {
        WAIT_TIMEOUT.min(self.plan.max_wait)
    }

    pub(crate) async fn until_within(&self, limit: Duration, description: &str, mut done: impl FnMut() -> bool) {
        let deadline = self.world.now().saturating_add(limit);
        while !done() {
            // If the run has already failed, stop now: `done` may never become true, for example if a node could not
            // start.
            let failed = lock(&self.world.log).violation.clone();
            if let Some(violation) = failed {
                self.world.fail(violation.promise, violation.text);
            }

            if self.world.now() > deadline {
                self.give_up(limit, description);
            }
            self.sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the faults are over, and then until `done` returns true. It may query children.
    ///
    /// Wall clocks that are behind first jump to the latest time that any has shown. Otherwise an alarm that a wrong
    /// clock has set could be hours away.
    ///
    /// # Panics
    /// When `done` is still false ten simulated minutes after the faults, or after the
    /// `Simulation::wait_limit`. The panic message includes `description`.
    pub async fn until_async(&self, description: &str, mut done: impl AsyncFnMut() -> bool) {
        self.faults_over().await;
        #[cfg(feature = "durable")]
        self.advance_late_clocks();

        let limit = self.wait_limit(UNTIL_ASYNC_TIMEOUT);
        let began = self.world.now();
        loop {
            // The story shows only the queries of the round that fails.
            let waited = self.world.now() - began;
            lock(&self.world.log).is_polling = waited <= limit;

            let is_done = done().await;
            lock(&self.world.log).is_polling = false;
            if is_done {
                return;
            }

            if waited > limit {
                self.give_up(limit, description);
            }
            self.sleep(Duration::from_millis(500).max(waited / 8)).await;
        }
    }

    /// Waits until `done` returns true. Unlike [`Cluster::until_async`], this begins at once, and so suits a client that
    /// polls during the faults. The pauses between its polls grow from a tenth of a second.
    ///
    /// # Panics
    /// When `done` is still false two simulated minutes after the faults, or after the
    /// `Simulation::wait_limit`. The panic message includes `description`.
    pub async fn poll_until(&self, description: &str, mut done: impl AsyncFnMut() -> bool) {
        let limit = self.wait_limit(WAIT_TIMEOUT);
        let began = self.world.now();
        let mut calm_since = began;
        while !done().await {
            let now = self.world.now();
            if self.has_faults() {
                calm_since = now;
            } else if now - calm_since > limit {
                self.give_up(limit, description);
            }

            self.sleep(Duration::from_millis(100).max((now - began) / 8)).await;
        }
    }

    /// Waits until each hub with a quorum is ready. A test may be about a hub that never is, so this cannot fail.
    pub(crate) async fn wait_for_quorums(&self) {
        let waits = |hub: &Hub| !matches!(hub.config().partition, Partition::Divergence) && hub.readiness().is_err();
        let deadline = self.world.now() + QUORUM_TIMEOUT;
        while self.world.now() < deadline && self.running_nodes().iter().any(|node| node.alive().any(waits)) {
            self.sleep(Duration::from_millis(5)).await;
        }
    }

    fn give_up(&self, limit: Duration, description: &str) -> ! {
        let span = match limit {
            WAIT_TIMEOUT => "two simulated minutes".to_owned(),
            UNTIL_ASYNC_TIMEOUT => "ten simulated minutes".to_owned(),
            _ => format!("{} simulated seconds", limit.as_secs_f64()),
        };
        self.world
            .fail(Promise::Progress, format!("still not true after {span}: {description}"))
    }

    /// Waits until every machine that is not down runs its hubs and sees exactly `members` members. A hub that only
    /// some nodes run needs only those.
    ///
    /// # Panics
    /// When that takes more than two simulated minutes.
    pub async fn complete(&self, members: usize) {
        let is_whole = |hub: &Hub| {
            let without = self
                .running_nodes()
                .iter()
                .filter(|it| it.hub_named(hub.id()).is_none())
                .count();
            hub.members().len() + without == members
        };

        let complete = |machine: &Arc<Machine>| {
            machine.process().is_none() || machine.running_node().is_some_and(|it| it.alive().all(is_whole))
        };
        // Let the simulator end the tasks of a machine that was just killed.
        self.sleep(Duration::from_millis(1)).await;
        self.until_within(WAIT_TIMEOUT, "all views are complete", || self.machines.iter().all(complete))
            .await;
    }

    pub(crate) fn set_cut(&self, cause: Cause, from: usize, to: usize, cut: bool) {
        let link = self.world.link(from, to);
        let before = link.is_cut();
        let below = cause == Cause::Scenario && self.world.platform.cut(from, to, cut);
        if below { &link.simulator_cut } else { &link.cut }.set(cause, cut);

        if link.is_cut() != before {
            self.world.record_fault(ClusterFault::Disturbance);
            self.world.log(from, Event::Cut(to, cut));
        }
    }

    /// The links between some machines and all others, in both directions.
    pub(crate) fn links_around(&self, machines: &[usize]) -> Vec<(usize, usize)> {
        let others = || (0..self.machines.len()).filter(|other| !machines.contains(other));
        machines
            .iter()
            .flat_map(|&one| others().flat_map(move |other| [(one, other), (other, one)]))
            .collect()
    }

    pub(crate) fn running_nodes(&self) -> Vec<Running> {
        self.machines.iter().filter_map(|machine| machine.running_node()).collect()
    }

    /// A hash of the nodes' counters, used to detect that two runs differ.
    pub(crate) fn counters_hash(&self) -> u64 {
        let stats = self
            .machines
            .iter()
            .filter_map(|machine| Some(machine.latest_incarnation()?.node.stats()));
        let counts = stats.flat_map(|stats| stats.iter().map(|(_, count)| count).collect::<Vec<_>>());
        counts.fold(0, |tally: u64, count| tally.wrapping_mul(0x0100_0000_01b3).wrapping_add(count))
    }

    pub(crate) fn log_manual_fault(&self, index: usize, verb: &str) -> &Arc<Machine> {
        let machine = self.machine(index);
        *lock(&self.world.max_durable_wait) = None;
        self.world.log(index, Event::Fault(format!("The test {verb} {}.", name(index))));
        machine
    }

    fn machine(&self, index: usize) -> &Arc<Machine> {
        let size = self.size();
        self.machines
            .get(index)
            .unwrap_or_else(|| panic!("there is no machine {index}: use an index below {size}"))
    }

    pub(crate) fn latest_incarnation(&self, index: usize) -> Running {
        self.machine(index)
            .latest_incarnation()
            .unwrap_or_else(|| unreachable!("a scenario begins once every node has started"))
    }
}

/// A fault that only this project's tests inject.
pub trait Throttle {
    /// Limits each connection between nodes to this many bytes in a second.
    fn throttle(&self, bytes_per_second: u64);
}

impl Throttle for Cluster {
    fn throttle(&self, bytes_per_second: u64) {
        self.world.record_fault(ClusterFault::Disturbance);
        for link in self.world.links() {
            link.bandwidth.store(bytes_per_second, Ordering::Relaxed);
        }
    }
}
