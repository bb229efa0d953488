//! Checks that load does not multiply work. On a tenth of the processor an event may take longer, but its dials and
//! messages may at most double.

use std::time::Duration;

use process_hub_core::config::Partition;

use super::Cluster;
use super::traffic::{Cost, table};
use crate::base::names::node_name;

const SLOWDOWN: u32 = 10;
const CHILDREN_PER_NODE: usize = 100;
/// The time that a slow cluster may take to settle, beyond the bound for a fast one.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
enum Event {
    Start,
    Join,
    Takeover,
    Heal,
}

/// The costs of a cold start, a join, a takeover and a heal, each on fast hosts and on slow ones.
#[derive(Debug)]
pub struct Load {
    nodes: usize,
    costs: [(Event, Cost, Cost); 4],
}

impl Load {
    /// Runs the events on `nodes` hosts. A slow host takes `service` for an input, and a fast host a tenth of that.
    #[must_use]
    pub fn measure(nodes: usize, partition: &Partition, service: Duration) -> Self {
        let costs = [Event::Start, Event::Join, Event::Takeover, Event::Heal].map(|event| {
            let cost = |service| Cluster::for_costs(nodes, partition).cost_under_load(event, service);
            (event, cost(service / SLOWDOWN), cost(service))
        });
        Self { nodes, costs }
    }

    /// Describes each count that has more than doubled on the slow hosts.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let counts = self.costs.iter().flat_map(|(event, fast, slow)| {
            [(event, "dials", fast.dials(), slow.dials()), (event, "messages", fast.work(), slow.work())]
        });
        counts
            .filter(|(_, _, fast, slow)| *slow > 2 * fast)
            .map(|(event, what, fast, slow)| format!("{event:?}: {fast} {what} on fast hosts, {slow} on slow ones"))
            .collect()
    }

    /// The costs as a Markdown table.
    #[must_use]
    pub fn table(&self) -> String {
        let columns = self.costs.iter().flat_map(|(event, fast, slow)| {
            [(format!("{event:?}").to_lowercase(), fast.clone()), ("slow".to_owned(), slow.clone())]
        });
        table(self.nodes, &columns.collect::<Vec<_>>())
    }
}

impl Cluster {
    fn cost_under_load(mut self, event: Event, service: Duration) -> Cost {
        let names: Vec<_> = (0..self.world.hosts.len()).map(node_name).collect();
        let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
        names.iter().for_each(|node| self.joins(node, if *node == "n1" { &[] } else { &["n1"] }));
        let running = match event {
            Event::Start => 0,
            Event::Join => names.len() - 1,
            Event::Takeover | Event::Heal => names.len(),
        };
        if running > 0 {
            self.cost_of(|c| c.boot_in_turn(running));
            self.start("n1", &(0..CHILDREN_PER_NODE * running).map(|child| format!("c{child}")).collect::<Vec<_>>());
            self.run_for_secs(2);
        }
        if let Event::Heal = event {
            let (most, rest) = names.split_at(names.len() * 2 / 3);
            self.partition(&[most, rest]);
            self.run_for_secs(20);
        }
        names.iter().for_each(|node| self.slow(node, service));
        self.cost_of(|c| {
            match event {
                Event::Start | Event::Join => names[running..].iter().for_each(|node| c.boot(node)),
                Event::Takeover => c.crash("n2"),
                Event::Heal => c.heal(),
            }
            c.run_until(TIMEOUT, Self::is_settled);
        })
    }
}
