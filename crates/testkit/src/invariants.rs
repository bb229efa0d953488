//! The invariants that a cluster must satisfy once it has settled after the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_history::checks::Part;
use process_hub_typed::core::config::Model;
use process_hub_typed::core::id::{ChildId, NodeId};
use process_hub_typed::{ChildLookup, Hub};

use crate::cluster::Cluster;
use crate::failure::Promise;
use crate::machine::Running;
use crate::network::Link;
use crate::platform::name;
use crate::store_faults::Outage;
use crate::world::lock;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// For how many checks in a row, `CHECK_INTERVAL` apart, the registry must stay the same before the cluster counts as
/// at rest.
const MIN_STABLE_CHECKS: u32 = 3;
/// After waiting this long, one successful check is enough to treat the cluster as settled. The registry may never stop
/// changing, because children may keep starting and ending by themselves.
const MAX_STABILITY_WAIT: Duration = Duration::from_secs(20);

type Registry = BTreeMap<ChildId, ChildLookup>;
pub(crate) type Verdict<T = ()> = Result<T, (Promise, String)>;

impl Cluster {
    /// Waits until the injected faults are over and the cluster is at rest: the nodes agree on the members and the
    /// registry, the registry lists the instances that really run, and each child has the configured number of
    /// instances. Durable children have no overdue alarm and no undelivered message. Nodes that the scenario itself
    /// stopped stay down and are not checked.
    ///
    /// # Panics
    /// When the cluster is not at rest two simulated minutes after the last fault. The message names the problem.
    pub async fn quiet(&self) {
        self.faults_over().await;
        let began = self.world.now();
        let mut last = None;
        let mut stable = 0;
        loop {
            let waited = self.world.now() - began;
            match self.check(waited > MAX_STABILITY_WAIT).await {
                Ok(registry) => {
                    stable = if last.as_ref() == Some(&registry) { stable + 1 } else { 0 };
                    if stable == MIN_STABLE_CHECKS || waited > MAX_STABILITY_WAIT {
                        return;
                    }
                    last = Some(registry);
                }
                Err((promise, text)) if waited > self.timeout() => {
                    self.world
                        .fail(promise, format!("two simulated minutes after the last fault, {text}"));
                }
                Err(_) => last = None,
            }
            self.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Checks the invariants after a scenario. They do not apply if the scenario leaves the cluster cut, paused or
    /// without its quorum.
    pub(crate) async fn check_invariants(&self) {
        self.faults_over().await;
        if !self.is_disturbed() {
            self.quiet().await;
        }
    }

    pub(crate) async fn faults_over(&self) {
        while self.has_faults() {
            self.sleep(CHECK_INTERVAL).await;
        }
        self.world.store_faults.plan(Outage::None);
    }

    fn is_disturbed(&self) -> bool {
        let mut processes = self.machines.iter().filter_map(|machine| machine.process());
        self.world.store_faults.is_disturbed()
            || self.world.links().iter().any(Link::is_cut)
            || self.hosts.iter().any(|host| host.is_cut())
            || processes.any(|process| process.paused.is_closed())
    }

    /// Checks the invariants once. `late` means that the cluster has had time to recover. The check then tolerates
    /// children that keep failing, and a hub that is locked because the scenario took its quorum away.
    async fn check(&self, late: bool) -> Verdict<Vec<Registry>> {
        let unsettled = |text: String| Err((Promise::Progress, text));
        if self.is_disturbed() {
            return unsettled(
                "a link or the store is still cut, or a node paused: heal and resume before `quiet()`".to_owned(),
            );
        }

        for machine in self.machines.iter().filter(|machine| machine.process().is_some()) {
            match machine.started_node().map(|started| started.node.failure()) {
                None => return unsettled(format!("{} has not started", name(machine.index()))),
                Some(Some(failure)) => return unsettled(format!("{} is down: {failure}", name(machine.index()))),
                Some(None) => {}
            }
        }

        let nodes = self.running_nodes();
        // Do not require a running instance if children may still be failing: a child that keeps failing spends most of
        // its time waiting for a restart.
        let recent = |node: &Running| {
            lock(&node.process.last_failure_at).is_some_and(|at| at + MAX_STABILITY_WAIT > self.world.now())
        };
        let failing = late && nodes.iter().any(recent);
        let ids: BTreeSet<_> = nodes.iter().flat_map(Running::alive).map(|hub| hub.id().clone()).collect();
        let mut registries = Vec::new();
        for id in &ids {
            let hubs: Vec<_> = nodes.iter().filter_map(|node| node.hub_named(id).cloned()).collect();
            let scenario_took_quorum = self.plan.faults.is_empty() || hubs.len() < self.size();
            if !(late && scenario_took_quorum && hubs.iter().any(Hub::is_locked)) {
                let place = if ids.len() > 1 { format!("in the hub {id}, ") } else { String::new() };
                let registry = self.check_hub(&hubs, late, failing).await;
                registries.push(registry.map_err(|(promise, text)| (promise, place + &text))?);
            }
        }

        #[cfg(feature = "durable")]
        if !nodes.is_empty() && registries.len() == ids.len() {
            self.check_durable(&nodes)?;
        }

        Ok(registries)
    }

    /// Checks one hub, given its handle on each node.
    async fn check_hub(&self, hubs: &[Hub], late: bool, failing: bool) -> Verdict<Registry> {
        let unsettled = |text: String| Err((Promise::Progress, text));
        let Some(first) = hubs.first() else { return Ok(Registry::new()) };
        let mut names: Vec<_> = hubs.iter().map(|hub| hub.member().node.clone()).collect();
        names.sort();

        for hub in hubs {
            let node = &hub.member().node;
            let view: Vec<_> = hub.members().iter().map(|member| member.node.clone()).collect();
            if view != names {
                return unsettled(format!("{node} sees {} instead of {}", list(&view), list(&names)));
            }
            if let Err(reason) = hub.readiness() {
                return unsettled(format!("{node} is not ready: {reason}"));
            }
        }

        let has_one_active = first.config().redundancy.model() == Model::ActivePassive;
        let mut part = Part::new(names.clone()).one_active(has_one_active && !failing);
        let registry = first.children().lookups();
        let most = first.config().redundancy.copies(hubs.len()).min(hubs.len());
        for (id, lookup) in &registry {
            let mut least = if failing { 0 } else { most };
            if lookup.placements.len() < least {
                // Expect no more instances than the child has owner nodes. Required labels, drains and explicit node
                // mappings can reduce that number.
                least = first.operator().explain(id).await.map_or(least, |explained| {
                    explained.owners.iter().filter(|owner| names.contains(owner)).count().min(least)
                });
            }
            part.expects(id, least..=most);
        }

        if let Some(history) = lock(&self.world.history).hub_history(first.id()) {
            history.judge_lookups(&self.world, part, hubs, late)?;
        }
        self.check_subscriptions(first)?;
        Ok(registry)
    }
}

fn list(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        "no node".to_owned()
    } else {
        nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
    }
}
