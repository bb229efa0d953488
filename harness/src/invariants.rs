//! The invariants that a cluster must satisfy once it has settled after the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use driver::ChildLookup;
use driver::core::config::Model;
use driver::core::id::{ChildId, NodeId};
use process_hub_checks::Part;

use crate::cluster::{Cluster, TIMEOUT};
use crate::failure::Promise;
use crate::machine::Running;
use crate::network::Link;
use crate::platform::name;
use crate::store_faults::Outage;
use crate::world::lock;

const STEP: Duration = Duration::from_millis(100);
/// For how many checks in a row, `STEP` apart, the registry must stay the same before the cluster counts as at rest.
const STABLE: u32 = 3;
/// After waiting this long, one successful check is enough to treat the cluster as settled. The registry may never stop
/// changing, because children may keep starting and ending by themselves.
const BUSY: Duration = Duration::from_secs(20);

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
        let (mut last, mut stable) = (None, 0);
        loop {
            let waited = self.world.now() - began;
            match self.check(waited > BUSY).await {
                Ok(registry) => {
                    stable = if last.as_ref() == Some(&registry) { stable + 1 } else { 0 };
                    if stable == STABLE || waited > BUSY {
                        return;
                    }
                    last = Some(registry);
                }
                Err((promise, text)) if waited > TIMEOUT => {
                    self.world.fail(promise, format!("two simulated minutes after the last fault, {text}"));
                }
                Err(_) => last = None,
            }
            self.sleep(STEP).await;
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
            self.sleep(STEP).await;
        }
        self.world.store_faults.plan(Outage::None);
    }

    fn is_disturbed(&self) -> bool {
        let mut processes = self.machines.iter().filter_map(|machine| machine.process());
        self.world.store_faults.is_disturbed()
            || self.world.links().iter().any(Link::is_cut)
            || processes.any(|process| process.paused.is_closed())
    }

    /// Checks the invariants once. `late` means that the cluster has had time to recover. The check then tolerates
    /// children that keep failing, and a hub that is locked because the scenario took its quorum away.
    async fn check(&self, late: bool) -> Verdict<Registry> {
        let unsettled = |text: String| Err((Promise::Progress, text));
        if self.is_disturbed() {
            return unsettled(
                "a link or the store is still cut, or a node paused: heal and resume before `quiet()`".to_owned(),
            );
        }
        for machine in self.machines.iter().filter(|machine| machine.process().is_some()) {
            match machine.started().map(|started| started.node.failure()) {
                None => return unsettled(format!("{} has not started", name(machine.index()))),
                Some(Some(failure)) => return unsettled(format!("{} is down: {failure}", name(machine.index()))),
                Some(None) => {}
            }
        }
        let nodes = self.running();
        let Some(first) = nodes.first() else { return Ok(Registry::new()) };
        let scenario_took_quorum = self.plan.faults.is_empty() || nodes.len() < self.size();
        if late && scenario_took_quorum && nodes.iter().any(|node| node.hub.is_locked()) {
            return Ok(Registry::new());
        }
        let mut names: Vec<_> = nodes.iter().map(|node| node.hub.member().node.clone()).collect();
        names.sort();
        for Running { hub, .. } in &nodes {
            let node = &hub.member().node;
            let view: Vec<_> = hub.members().iter().map(|member| member.node.clone()).collect();
            if view != names {
                return unsettled(format!("{node} sees {} instead of {}", list(&view), list(&names)));
            }
            if let Err(reason) = hub.readiness() {
                return unsettled(format!("{node} is not ready: {reason}"));
            }
        }
        // Do not require a running instance if children may still be failing: a child that keeps failing spends most of
        // its time waiting for a restart.
        let recent = |node: &Running| lock(&node.process.last_failure).is_some_and(|at| at + BUSY > self.world.now());
        let failing = late && nodes.iter().any(recent);
        let has_one_active = first.hub.config().redundancy.model() == Model::ActivePassive;
        let mut part = Part::new(names.clone()).one_active(has_one_active && !failing);
        let registry = first.hub.children().lookups();
        let most = first.hub.config().redundancy.copies(nodes.len()).min(nodes.len());
        for (id, lookup) in &registry {
            let mut least = if failing { 0 } else { most };
            if lookup.placements.len() < least {
                // Expect no more instances than the child has owner nodes. Required labels, drains and explicit node
                // mappings can reduce that number.
                least = first.hub.operator().explain(id).await.map_or(least, |explained| {
                    explained.owners.iter().filter(|owner| names.contains(owner)).count().min(least)
                });
            }
            part.expects(id, least..=most);
        }
        self.judge(part, &nodes)?;
        #[cfg(feature = "durable")]
        self.check_durable(&nodes)?;
        self.check_subscriptions(&first.hub)?;
        Ok(registry)
    }

    /// Compares the nodes' lookups with each other, and with the instances that really run.
    fn judge(&self, mut part: Part, nodes: &[Running]) -> Verdict {
        let mut history = lock(&self.world.history);
        for Running { hub, .. } in nodes {
            for (id, ChildLookup { spec, placements, .. }) in hub.children().lookups() {
                part.lists(&hub.member().node, &id, spec.map(|spec| history.start(&spec)), &placements);
            }
        }
        history.judge(&part)
    }
}

fn list(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        "no node".to_owned()
    } else {
        nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
    }
}
