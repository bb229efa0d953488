//! Whole-cluster tests that read like a script. They use the same simulator and the same oracles (invariant checks) as
//! the random runs.
//!
//! ```
//! use process_hub_simtests::scenario::Cluster;
//!
//! let mut c = Cluster::new(3);
//! c.start("n1", &["a", "b"]);
//! c.cut("n1", "n2");
//! c.run_for_secs(5);
//! c.heal();
//! c.settle();
//! c.assert_converged();
//! ```

mod counts;
mod heals;
mod homes;
mod load;
mod moves;
mod outages;
mod staggered;
mod traffic;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, MembershipConfig, Synchronization};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, NodeId, Pid, RequestId};
use process_hub_core::registry::Lookup;
use process_hub_core::request::{
    CallError, GetOrStartError, GetOrStartOutcome, StartError, StartOptions, StartOutcome, StartResult, StopOptions,
    StopOutcome, StopResult, Target,
};
use process_hub_core::spec::{ChildSpec, Restart, Role};
use process_hub_core::steering::{Steer, SteerError};

pub use self::load::Load;
pub use self::staggered::StaggeredJoins;
pub use self::traffic::{Cost, traffic_table};
use crate::base::HostId;
use crate::base::names::{address, counter_kind, hub_id, hub_without_handover};
use crate::oracles::bounds::bounds;
use crate::oracles::census::{state_size, take_census};
use crate::oracles::seen::{Census, Seen};
use crate::oracles::truth::Instance;
use crate::oracles::{Observer, ledger};
use crate::plan::node_configs;
use crate::world::host::Clock;
use crate::world::{World, WorldConfig};

const DIAL_TIMEOUT: u64 = 1_000_000;
const DELAY: u64 = 500;

/// A simulated cluster that a test controls step by step. Its nodes are called `n1`, `n2` and so on.
///
/// Every method that lets time pass panics as soon as an oracle finds a violation.
#[derive(Debug)]
pub struct Cluster {
    world: World,
    version: u64,
}

/// Parses a child id. Panics if it is invalid, since tests choose valid ones.
fn id(text: &str) -> ChildId {
    ChildId::new(text).unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

fn ids<S: AsRef<str>>(texts: &[S]) -> Vec<ChildId> {
    texts.iter().map(|text| id(text.as_ref())).collect()
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

impl Cluster {
    /// Boots `nodes` nodes and waits until their hub has settled. It has default settings, except for a sync interval
    /// of 2 s.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self::with(nodes, |_| {})
    }

    /// Like [`Cluster::new`], but `settings` can change the hub's configuration.
    #[must_use]
    pub fn with(nodes: usize, settings: impl FnOnce(&mut HubConfig)) -> Self {
        let mut cluster = Self::unbooted(nodes, settings);
        for host in 0..nodes {
            cluster.world.boot(host, false);
        }
        cluster.settle();
        cluster
    }

    /// Creates `nodes` nodes without booting them.
    #[must_use]
    pub fn unbooted(nodes: usize, settings: impl FnOnce(&mut HubConfig)) -> Self {
        Self::unbooted_on_network(nodes, DELAY, DIAL_TIMEOUT, settings)
    }

    /// Like [`Cluster::unbooted`], with a frame's `delay` and the `dial_timeout` in microseconds.
    fn unbooted_on_network(nodes: usize, delay: u64, dial_timeout: u64, settings: impl FnOnce(&mut HubConfig)) -> Self {
        let mut hub = hub_without_handover();
        hub.synchronization = Synchronization::PubSub { sync_interval: Duration::from_secs(2) };
        settings(&mut hub);

        let membership = MembershipConfig::default();
        let bounds = bounds(&hub, &membership, nodes, 2 * delay, dial_timeout);
        let config = WorldConfig {
            seed: 1,
            nodes: node_configs(nodes, &membership),
            clocks: vec![Clock::default(); nodes],
            hub,
            delay,
            dial_timeout,
            bounds,
            reconfigured: None,
        };

        let mut world = World::new(config, Observer::new(nodes, bounds));
        world.trace.is_hashing = false;
        world.keep_replies = true;
        Self { world, version: 0 }
    }

    fn host(&self, node: &str) -> HostId {
        let name = NodeId::new(node).ok().and_then(|name| self.world.host_named(&name));
        name.unwrap_or_else(|| panic!("there is no node {node}"))
    }

    /// The names of the nodes that are up.
    #[must_use]
    pub fn up(&self) -> Vec<String> {
        self.world
            .running_hosts()
            .into_iter()
            .map(|host| format!("n{}", host + 1))
            .collect()
    }

    /// The simulated time since the beginning.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.world.now)
    }

    /// Starts a new incarnation of a node.
    pub fn boot(&mut self, node: &str) {
        self.world.boot(self.host(node), false);
    }

    /// Starts a node with a lower boot number than on its previous start, as if its wall clock had stepped back.
    pub fn boot_with_older_clock(&mut self, node: &str) {
        self.world.boot(self.host(node), true);
    }

    /// Saves the declared children that a node knows of. Its later incarnations restore them.
    pub fn save(&mut self, node: &str) {
        self.world.save(self.host(node));
    }

    /// Erases a node's disk.
    pub fn wipe(&mut self, node: &str) {
        self.world.wipe(self.host(node));
    }

    /// Kills the process of a node; its sockets close.
    pub fn crash(&mut self, node: &str) {
        self.world.crash(self.host(node), false);
    }

    /// Restarts a node with another wire encoding. `encoding` is the offset from the initial version.
    pub fn upgrade(&mut self, node: &str, encoding: i8) {
        let host = self.host(node);
        self.world.set_encoding(host, encoding);
        self.world.boot(host, false);
    }

    /// Switches a machine off, without closing its connections.
    pub fn switch_off(&mut self, node: &str) {
        self.world.crash(self.host(node), true);
    }

    /// Has a node leave, and waits until its process has ended.
    pub fn leave(&mut self, node: &str) {
        let host = self.host(node);
        let deadline = Duration::from_secs(10);
        self.world.request(host, Request::Leave { deadline });
        self.run_until(deadline + Duration::from_secs(1), |cluster| !cluster.world.is_up(host));
        assert!(!self.world.is_up(host), "{node} does not leave");
    }

    /// Sets a node's join list, from its next start on.
    pub fn joins(&mut self, node: &str, others: &[&str]) {
        let host = self.host(node);
        let others = others.iter().map(|other| address(self.host(other)).into()).collect();
        self.world.hosts[host].config.join = others;
    }

    /// Restarts nodes one by one, each as soon as the previous one reports ready, and waits until all are back.
    /// `setting` optionally selects a per-node setting that changes with the restart.
    pub fn roll_out(&mut self, nodes: &[&str], setting: Option<u8>) {
        let order: Vec<_> = nodes.iter().map(|node| self.host(node)).collect();
        self.world.roll_out(&order, micros(Duration::from_secs(15)), setting);
        self.run_until(Duration::from_secs(60) * 5, |cluster| !cluster.world.operator.is_rolling_out());
        assert!(self.counted("rolled_out") > 0, "not all of {nodes:?} are back: {}", self.describe_unsettled());
    }

    /// Has nodes leave at intervals of `apart`, and waits until their processes have ended. Returns how long that took.
    pub fn leave_together(&mut self, nodes: &[&str], apart: Duration) -> Duration {
        let began = self.now();
        let hosts: Vec<_> = nodes.iter().map(|node| self.host(node)).collect();
        let deadline = Duration::from_secs(10);
        for host in &hosts {
            self.world.request(*host, Request::Leave { deadline });
            self.world.run_until(self.world.now + micros(apart));
        }

        self.run_until(deadline + Duration::from_secs(1), |cluster| {
            hosts.iter().all(|host| !cluster.world.is_up(*host))
        });
        self.now() - began
    }

    /// Makes a node spend `service` on each input from now on, and more in proportion to the work that it causes.
    pub fn slow(&mut self, node: &str, service: Duration) {
        let host = self.host(node);
        self.world.hosts[host].service_time = micros(service);
    }

    /// Stalls a node for `span`.
    pub fn pause(&mut self, node: &str, span: Duration) {
        let until = self.world.now + micros(span);
        self.world.pause(self.host(node), until);
    }

    /// Fills the link from one node to another with mail that takes about `span` to pass.
    pub fn congest(&mut self, from: &str, to: &str, span: Duration) {
        self.world.congest(self.host(from), self.host(to), micros(span));
    }

    /// Cuts the link between two nodes in both directions. Its frames are held back, not dropped.
    pub fn cut(&mut self, one: &str, other: &str) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Cuts the link from one node to another in that direction only. Its frames are held back, not dropped.
    pub fn cut_one_way(&mut self, from: &str, to: &str) {
        let from = self.host(from);
        let to = self.host(to);
        self.world.cut(from, to);
    }

    /// Cuts all links between nodes of different groups. Their frames are held back, not dropped.
    pub fn partition(&mut self, groups: &[&[&str]]) {
        for (index, group) in groups.iter().enumerate() {
            for other in groups[index + 1..].iter().copied().flatten() {
                for one in *group {
                    self.cut(one, other);
                }
            }
        }
    }

    /// Lets all frames flow again.
    pub fn heal(&mut self) {
        for from in 0..self.world.hosts.len() {
            for to in 0..self.world.hosts.len() {
                self.world.uncut_all(from, to);
            }
        }
    }

    /// With `twice`, every relayed frame arrives again much later. With `late`, half of the relayed frames are delayed.
    pub fn relays_misbehave(&mut self, twice: bool, late: bool) {
        self.world.net_faults.relayed_twice = if twice { 1_000_000 } else { 0 };
        self.world.net_faults.relayed_late = if late { 500_000 } else { 0 };
    }

    /// Sets whether every step is printed.
    pub fn trace(&mut self, on: bool) {
        self.world.trace.print = on;
    }

    /// How often the simulator counted something, such as `relayed_frame`.
    #[must_use]
    pub fn counted(&self, counter: &str) -> u64 {
        self.world.counts.get(counter).copied().unwrap_or(0)
    }

    /// Lets time pass.
    pub fn run_for(&mut self, span: Duration) {
        self.run_until(span, |_| false);
    }

    /// Lets whole seconds pass.
    pub fn run_for_secs(&mut self, seconds: u64) {
        self.run_for(Duration::from_secs(seconds));
    }

    /// Lets time pass until `done` returns true, for at most `span`.
    fn run_until(&mut self, span: Duration, done: impl Fn(&Self) -> bool) {
        let end = self.world.now + micros(span);
        while self.world.now < end && !done(self) {
            self.world.run_until((self.world.now + 1_000).min(end));
            if self.world.now.is_multiple_of(100_000) {
                self.world.notify_oracles(&Seen::Probe);
            }
            if let Some(violation) = self.world.observer.violations.first() {
                panic!("{violation}");
            }
        }
    }

    /// Lets time pass until all running nodes have the same view of the members and nothing left to do. Returns how
    /// long that took, and panics if it exceeds the time allowed for convergence.
    pub fn settle(&mut self) -> Duration {
        let before = self.world.now;
        let bound = Duration::from_micros(self.world.config.bounds.converge);
        self.run_until(bound, Self::is_settled);
        assert!(self.is_settled(), "not settled within {bound:?}: {}", self.describe_unsettled());
        Duration::from_micros(self.world.now - before)
    }

    /// The time within which the cluster must converge after the last fault.
    pub(crate) fn convergence_bound(&self) -> Duration {
        Duration::from_micros(self.world.config.bounds.converge)
    }

    /// Whether all running nodes have the same view of the members and nothing left to do.
    pub(crate) fn has_settled(&self) -> bool {
        self.is_settled()
    }

    fn is_settled(&self) -> bool {
        let up = self.world.running_hosts();
        let hubs: Option<Vec<_>> = up.iter().map(|host| self.world.hub(*host)).collect();
        let Some(hubs) = hubs else { return false };
        let Some(first) = hubs.first() else { return true };
        let same = hubs.iter().all(|hub| {
            hub.view_hash() == first.view_hash()
                && hub.registry().declared_digest() == first.registry().declared_digest()
                && hub.is_settled()
                && hub.open_requests() == 0
        });

        let truth = &self.world.observer.truth;
        let members: Vec<_> = up.iter().filter_map(|host| truth.hosts[*host].member.clone()).collect();
        same && first.view().iter().all(|member| members.contains(member))
            && first.view().len() == up.len()
            && self.registries_match_truth(&up)
    }

    /// Describes each hub's state, to explain why the cluster has not settled.
    fn describe_unsettled(&self) -> String {
        let hubs = self
            .world
            .running_hosts()
            .into_iter()
            .filter_map(|host| Some((host, self.world.hub(host)?)));
        let lines = hubs.map(|(host, hub)| {
            let view = hub.view();
            let digest = hub.registry().declared_digest();
            let settled = hub.is_settled();
            let open = hub.open_requests();
            format!("n{}: view {view:?}, digest {digest:x}, settled {settled}, open {open}", host + 1)
        });

        lines.collect::<Vec<_>>().join("; ")
    }

    /// Whether each node's registry lists exactly the instances that really run.
    fn registries_match_truth(&self, up: &[HostId]) -> bool {
        let truth = &self.world.observer.truth;
        let one_active = self.world.config.bounds.one_active;
        let shown = |id: &ChildId, row: &Lookup, owners: usize| {
            let live: Vec<_> = truth.live(id).iter().map(|key| &truth.instances[key]).collect();
            let placed = |instance: &&Instance| {
                row.placements
                    .iter()
                    .any(|place| place.pid == instance.pid && place.role == instance.role)
            };
            let active = live.iter().filter(|instance| instance.role == Role::Active).count();
            live.len() == owners
                && row.placements.len() == owners
                && live.iter().all(|instance| instance.serves() && placed(instance))
                && active == if one_active { 1 } else { owners }
        };

        // A child without an owner must not run.
        let right = |id: &ChildId, row: &Lookup, owners: usize| match owners {
            0 => truth.live(id).is_empty() && row.placements.is_empty(),
            owners => shown(id, row, owners),
        };
        up.iter().filter_map(|host| self.world.hub(*host)).all(|hub| {
            hub.registry().iter().all(|(id, row)| right(id, &row, hub.owners(id).len()))
                && truth.live.keys().all(|id| hub.registry().lookup(id).is_some())
        })
    }

    /// Runs the convergence checks: all registries are equal and match reality, each child runs once on its owner, and
    /// no operation is unfinished.
    pub fn assert_converged(&mut self) {
        let survivors = self.world.running_hosts();
        self.world.notify_oracles(&Seen::Healed { survivors: &survivors });
        for host in &survivors {
            let Some(hub) = self.world.hub(*host) else { panic!("n{} has no hub", host + 1) };
            let census = Census { state_bytes: Some(state_size(hub)), ..take_census(hub) };
            self.world.notify_oracles(&Seen::Census { host: *host, census: &census });
        }

        self.world.judge_converged(&survivors);
        self.world.notify_oracles(&Seen::Converged);

        // Let the oracles accept further activity, since the script may continue.
        self.world.notify_oracles(&Seen::Healed { survivors: &survivors });
        if let Some(violation) = self.world.observer.violations.first() {
            panic!("{violation}");
        }
    }

    /// Returns the spec of a counter child with the restart rule `Permanent` (always restarted).
    #[must_use]
    pub fn spec(&mut self, child: &str) -> ChildSpec {
        self.version += 1;
        ChildSpec::new(id(child), counter_kind(), ledger::args_with_version(self.version))
    }

    /// The spec of a counter with the given restart rule.
    #[must_use]
    pub fn spec_with(&mut self, child: &str, restart: Restart) -> ChildSpec {
        self.spec(child).restart(restart)
    }

    /// Sets whether children start slowly (20 us to 0.4 s).
    pub fn children_start_slowly(&mut self, on: bool) {
        self.world.child_faults.start_slow = if on { 1_000_000 } else { 0 };
    }

    /// Asks `node` to start counter children that are always restarted, and does not wait for them.
    pub fn declare<S: AsRef<str>>(&mut self, node: &str, children: &[S]) {
        self.ask_for(node, children, StartOptions { wait: false, ..StartOptions::default() });
    }

    /// Like `declare`, but with the given `options`. Returns the request's id without waiting for the answer.
    pub fn ask_for<S: AsRef<str>>(&mut self, node: &str, children: &[S], options: StartOptions) -> RequestId {
        let children = children.iter().map(|child| self.spec(child.as_ref())).collect();
        self.ask(node, Request::Start { hub: hub_id(), children, options })
    }

    /// Sends a request to a node without waiting for the answer.
    pub fn ask(&mut self, node: &str, request: Request) -> RequestId {
        self.world.request(self.host(node), request)
    }

    /// Waits for the answer to a request.
    pub fn answer(&mut self, node: &str, request: RequestId) -> Reply {
        let key = (self.host(node), request);
        self.run_until(Duration::from_secs(120), |cluster| cluster.world.replies.contains_key(&key));
        self.world
            .replies
            .remove(&key)
            .unwrap_or_else(|| panic!("{node} does not answer"))
    }

    /// Starts counter children that are always restarted, waits for them, and returns the result.
    pub fn start<S: AsRef<str>>(&mut self, node: &str, children: &[S]) -> StartResult {
        let children = children.iter().map(|child| self.spec(child.as_ref())).collect();
        match self.start_specs(node, children, StartOptions::default()) {
            Ok(StartOutcome::Done(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Starts children from the given specs with the given `options`, and waits for the answer.
    pub fn start_specs(
        &mut self,
        node: &str,
        children: Vec<ChildSpec>,
        options: StartOptions,
    ) -> Result<StartOutcome, StartError> {
        let request = self.ask(node, Request::Start { hub: hub_id(), children, options });
        match self.answer(node, request) {
            Reply::Start(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    /// Gets a counter child, which starts if it is not declared, and waits for the answer.
    ///
    /// # Errors
    /// If the request fails or times out.
    pub fn get_or_start(&mut self, node: &str, child: &str) -> Result<GetOrStartOutcome, GetOrStartError> {
        let mut spec = self.spec(child);
        spec.args = ledger::get_or_start_args(self.version).into();
        let request = self.ask(node, Request::GetOrStart { hub: hub_id(), spec, timeout: Duration::from_secs(5) });
        match self.answer(node, request) {
            Reply::GetOrStart(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    /// Stops children, waits for them, and returns the result.
    pub fn stop<S: AsRef<str>>(&mut self, node: &str, children: &[S]) -> StopResult {
        let options = StopOptions::default();
        let request = self.ask(node, Request::Stop { hub: hub_id(), ids: ids(children), options });
        match self.answer(node, request) {
            Reply::Stop(Ok(StopOutcome::Done(result))) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Increments a counter and returns its value.
    ///
    /// # Errors
    /// If the call fails or times out.
    pub fn call(&mut self, node: &str, child: &str) -> Result<u64, CallError> {
        self.version += 1;
        let payload = Bytes::copy_from_slice(&self.version.to_le_bytes());
        let to = Target::Child(id(child));
        let request = self.ask(node, Request::Call { hub: hub_id(), to, payload, timeout: Duration::from_secs(5) });
        match self.answer(node, request) {
            Reply::Call(reply) => reply.map(|bytes| bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))),
            other => panic!("{other:?}"),
        }
    }

    /// Looks a child up in a node's registry.
    #[must_use]
    pub fn lookup(&self, node: &str, child: &str) -> Option<Lookup> {
        self.world.hub(self.host(node))?.registry().lookup(&id(child))
    }

    /// Whether a node's hub has no quorum.
    #[must_use]
    pub fn is_locked(&self, node: &str) -> bool {
        self.world.hub(self.host(node)).is_some_and(process_hub_core::Hub::is_locked)
    }

    /// Resets the cluster size through `node`, as an operator would.
    pub fn reset_size(&mut self, node: &str, size: u32) {
        let request = self.ask(node, Request::ResetClusterSize { hub: hub_id(), size });
        match self.answer(node, request) {
            Reply::Reset(Ok(())) => {}
            other => panic!("{other:?}"),
        }
    }

    /// Asks `node` to forget the node `name`, as an operator would for a node that is gone for good.
    ///
    /// # Errors
    /// If `node` rejects the request.
    pub fn forget(&mut self, node: &str, name: &str) -> Result<(), SteerError> {
        let Ok(name) = NodeId::new(name) else { panic!("{name} is no name of a node") };
        let request = self.ask(node, Request::Steer { hub: hub_id(), act: Steer::Forget { node: name } });
        match self.answer(node, request) {
            Reply::Steered(reply) => reply.map(|_| ()),
            other => panic!("{other:?}"),
        }
    }

    /// How many node incarnations the registry of `node` remembers.
    #[must_use]
    pub fn lives(&self, node: &str) -> usize {
        self.world.hub(self.host(node)).map_or(0, |hub| hub.registry().lives())
    }

    /// The size of the `Debug` output of a node's hub, in bytes.
    #[must_use]
    pub fn state_size(&self, node: &str) -> usize {
        self.world.hub(self.host(node)).map_or(0, state_size)
    }

    /// How many children a node's registry declares.
    #[must_use]
    pub fn declared(&self, node: &str) -> usize {
        self.world.hub(self.host(node)).map_or(0, |hub| hub.registry().len())
    }

    /// Where each child really runs.
    #[must_use]
    pub fn placed(&self) -> BTreeMap<String, Vec<Pid>> {
        let truth = &self.world.observer.truth;
        let serving = |keys: &Vec<_>| {
            let instances = keys.iter().map(|key| &truth.instances[key]);
            instances
                .filter(|instance| instance.serves())
                .map(|instance| instance.pid.clone())
                .collect()
        };

        truth
            .live
            .iter()
            .map(|(id, keys)| (id.as_str().to_owned(), serving(keys)))
            .collect()
    }

    /// The nodes on which `child` should run, according to `node`.
    #[must_use]
    pub fn owners(&self, node: &str, child: &str) -> Vec<String> {
        let owners = self
            .world
            .hub(self.host(node))
            .map(|hub| hub.owners(&id(child)))
            .unwrap_or_default();
        owners.into_iter().map(|owner| owner.as_str().to_owned()).collect()
    }

    /// The role that each copy of a child was last given, by node.
    #[must_use]
    pub fn roles(&self, child: &str) -> BTreeMap<String, Role> {
        let truth = &self.world.observer.truth;
        let live = truth.live(&id(child)).iter().map(|key| &truth.instances[key]);
        live.map(|instance| (instance.pid.node.as_str().to_owned(), instance.role))
            .collect()
    }

    /// Sets whether every child start on a node fails.
    pub fn starts_fail_on(&mut self, node: &str, fail: bool) {
        let host = self.host(node);
        self.world.hosts[host].starts_fail = fail;
    }

    /// Has the first running instance of a child fail. Panics if none runs.
    pub fn fail_child(&mut self, child: &str) {
        let key = self.world.observer.truth.live(&id(child)).first().copied();
        let failed = key.is_some_and(|(host, _, sequence)| self.world.fail_child(host, sequence));
        assert!(failed, "{child} does not run");
    }

    /// The hook events that a node's hub has emitted so far.
    pub fn hooks(&self, node: &str) -> impl Iterator<Item = &HookEvent> {
        let host = self.host(node);
        self.world
            .hooks
            .iter()
            .filter(move |(_, other, _)| *other == host)
            .map(|(_, _, event)| event)
    }

    /// The members in the view of a node.
    #[must_use]
    pub fn view(&self, node: &str) -> Vec<String> {
        let view = self
            .world
            .hub(self.host(node))
            .map(process_hub_core::Hub::view)
            .unwrap_or_default();
        view.iter().map(|member| member.node.as_str().to_owned()).collect()
    }
}
