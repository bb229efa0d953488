//! The messages that a cold start, a join, a leave and a crash cost.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};

use super::Cluster;
use crate::base::names::{hub_id, node_name};
use crate::world::traffic::{MessageClass, Traffic};

/// The time between two boots of a cluster that starts node by node.
const BOOT_INTERVAL: Duration = Duration::from_millis(20);
/// The time that a busy host takes for an input: a hundred processes on two cores are about this slow.
const SERVICE_TIME: Duration = Duration::from_micros(500);
/// How long the count goes on after the nodes agree, so that it includes deferred messages.
const EXTRA_COUNTING_TIME: Duration = Duration::from_millis(500);
const CHILDREN_PER_NODE: usize = 10;

/// The messages that one event has caused, and the time until the nodes agreed.
#[derive(Clone, Debug)]
pub struct Cost {
    traffic: Traffic,
    dials: u64,
    took: Duration,
}

impl Cost {
    /// The number of messages between hubs. Membership has traffic of its own, which also flows at rest.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.traffic
            .iter()
            .filter(|(sort, _)| **sort != MessageClass::Membership)
            .map(|(_, count)| count)
            .sum()
    }

    /// The number of all frames, with those of membership and leases.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.traffic.values().sum()
    }

    /// The number of batches that announce a phase or attributes, and no change of a child.
    #[must_use]
    pub fn phases(&self) -> u64 {
        self.traffic.get(&MessageClass::Phase).copied().unwrap_or(0)
    }

    /// The number of messages between hubs, without the periodic ones that renew leases.
    pub(super) fn non_lease_messages(&self) -> u64 {
        self.messages() - self.traffic.get(&MessageClass::Quorum).unwrap_or(&0)
    }

    /// The number of dials to running nodes. The dials to a dead node are periodic.
    pub(super) fn dials(&self) -> u64 {
        self.dials
    }

    /// The time from the event until all nodes had settled in one view.
    #[must_use]
    pub fn took(&self) -> Duration {
        self.took
    }
}

impl Cluster {
    /// Creates `nodes` nodes with the default sync interval, on links with jitter.
    #[must_use]
    pub fn for_costs(nodes: usize, partition: &Partition) -> Self {
        let mut cluster = Self::unbooted(nodes, |hub| {
            hub.synchronization = HubConfig::new(hub_id()).synchronization;
            hub.partition = partition.clone();
        });
        cluster.world.net_faults.jitter = 1_000_000;
        cluster
    }

    /// Causes an event, waits until the cluster has settled, and returns the cost.
    pub fn cost_of(&mut self, event: impl FnOnce(&mut Self)) -> Cost {
        self.count(|c| {
            event(c);
            c.settle();
        })
    }

    /// The cost of all that happens during `event`, with the dials that are under way at its beginning.
    pub(super) fn count(&mut self, event: impl FnOnce(&mut Self)) -> Cost {
        let began = self.now();
        let dialled = self.world.net.dials().len();
        let pending = self.world.net.pending_dials();
        self.world.traffic = Some(Traffic::new());
        event(self);

        let took = self.now() - began;
        self.run_for(EXTRA_COUNTING_TIME);
        let dials = self.world.net.dials()[dialled..].iter().flatten().copied();
        let dials = (pending + dials.filter(|to| self.world.is_up(*to)).count()) as u64;
        Cost { traffic: self.world.traffic.take().unwrap_or_default(), dials, took }
    }

    /// Boots the first `nodes` nodes, 20 ms apart. The first founds the cluster, and the others join at its address.
    pub fn boot_in_turn(&mut self, nodes: usize) {
        for host in 0..nodes {
            let node = node_name(host);
            self.joins(node.as_str(), if host == 0 { &[] } else { &["n1"] });
            self.boot(node.as_str());
            self.run_for(BOOT_INTERVAL);
        }
    }

    /// Starts all but two of `nodes` nodes, and lets the last two join together. Returns at the moment when all nodes
    /// have met.
    pub fn meet_two_joiners(&mut self, nodes: usize) {
        self.cost_of(|c| c.boot_in_turn(nodes - 2));
        for host in nodes - 2..nodes {
            self.boot(node_name(host).as_str());
        }
        self.run_until(self.convergence_bound(), |c| c.up().iter().all(|node| c.view(node).len() == nodes));
    }

    /// The cost of a crash of `n2`, at the moment when two joiners have met all nodes.
    pub fn crash_amid_joins(&mut self, nodes: usize) -> Cost {
        self.meet_two_joiners(nodes);
        self.cost_of(|c| c.crash("n2"))
    }
}

/// The cost of each event in a cluster of `nodes` nodes, as a Markdown table.
#[must_use]
pub fn traffic_table(nodes: usize, partition: &Partition) -> String {
    let new = || Cluster::for_costs(nodes, partition);
    let names: Vec<String> = (0..nodes).map(|host| node_name(host).to_string()).collect();
    let Some(last) = names.last() else { return String::new() };
    let mut busy = new();
    for node in &names {
        busy.slow(node, SERVICE_TIME);
    }
    let mut costs = vec![
        ("start at once", new().cost_of(|c| names.iter().for_each(|node| c.boot(node)))),
        ("start in turn", new().cost_of(|c| c.boot_in_turn(nodes))),
        ("on busy hosts", busy.cost_of(|c| c.boot_in_turn(nodes))),
    ];
    for (event, children) in [("join", 0), ("with children", CHILDREN_PER_NODE * nodes)] {
        let mut c = new();
        c.cost_of(|c| c.boot_in_turn(nodes - 1));
        if children > 0 {
            c.start("n1", &(0..children).map(|child| format!("c{child}")).collect::<Vec<_>>());
        }

        c.run_for_secs(2);
        c.joins(last, &["n1"]);
        costs.push((event, c.cost_of(|c| c.boot(last))));

        if children > 0 {
            costs.push(("crash", c.cost_of(|c| c.crash(last))));
            costs.push(("leave", c.cost_of(|c| c.leave("n2"))));
        }
    }

    costs.push(("crash in joins", new().crash_amid_joins(nodes)));
    table(nodes, &costs)
}

/// A Markdown table with a column for each cost.
pub(super) fn table(nodes: usize, costs: &[(impl AsRef<str>, Cost)]) -> String {
    let mut table = String::new();
    let mut row = |name: &str, cell: &dyn Fn(&str, &Cost) -> String| {
        let cells: Vec<String> = costs
            .iter()
            .map(|(event, cost)| format!("{:>14}", cell(event.as_ref(), cost)))
            .collect();
        // Writing to a String cannot fail.
        let _ = writeln!(table, "| {name:<14} | {} |", cells.join(" | "));
    };

    row(&format!("{nodes} nodes"), &|event, _| event.to_owned());
    row("---", &|_, _| "---:".to_owned());
    for sort in costs.iter().flat_map(|(_, cost)| cost.traffic.keys()).collect::<BTreeSet<_>>() {
        row(&format!("{sort:?}").to_lowercase(), &|_, cost| cost.traffic.get(sort).unwrap_or(&0).to_string());
    }

    row("all of the hub", &|_, cost| cost.messages().to_string());
    row("dials", &|_, cost| cost.dials.to_string());
    row("ms to agree", &|_, cost| cost.took.as_millis().to_string());
    table
}
