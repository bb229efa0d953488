//! Checks that load does not multiply work. On a tenth of the processor an event may take longer, but its dials and
//! messages may at most double.

use std::time::Duration;

use process_hub_core::config::Partition;

use super::Cluster;
use super::traffic::{Cost, table};
use crate::base::names::node_name;

const SLOWDOWN: u32 = 10;
/// The real driver's `connect_timeout`, in microseconds.
const DIAL_TIMEOUT: u64 = 5_000_000;
/// The time that a slow cluster may take to settle.
const TIMEOUT: Duration = Duration::from_secs(60);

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
    /// A step with all `children` must stay below the failure timeouts.
    #[must_use]
    pub fn measure(nodes: usize, children: usize, partition: &Partition, service: Duration) -> Self {
        let costs = [Event::Start, Event::Join, Event::Takeover, Event::Heal].map(|event| {
            let cost = |service| Cluster::for_costs(nodes, partition).cost_under_load(event, children, service);
            (event, cost(service / SLOWDOWN), cost(service))
        });
        Self { nodes, costs }
    }

    /// Describes each count that has more than doubled on the slow hosts, and each event that has not ended.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let counts = self.costs.iter().flat_map(|(event, fast, slow)| {
            [
                (event, "dials", fast.dials(), slow.dials()),
                (event, "messages", fast.non_lease_messages(), slow.non_lease_messages()),
            ]
        });
        let endless = self.costs.iter().filter(|(_, fast, slow)| fast.took().max(slow.took()) >= TIMEOUT);
        counts
            .filter(|(_, _, fast, slow)| *slow > 2 * fast)
            .map(|(event, unit, fast, slow)| format!("{event:?}: {fast} {unit} on fast hosts, {slow} on slow ones"))
            .chain(endless.map(|(event, ..)| format!("{event:?}: the nodes do not agree within {TIMEOUT:?}")))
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
    fn cost_under_load(mut self, event: Event, children: usize, service: Duration) -> Cost {
        self.world.config.dial_timeout = DIAL_TIMEOUT;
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
            self.start("n1", &(0..children).map(|child| format!("c{child}")).collect::<Vec<_>>());
            self.run_for_secs(2);
        }
        if let Event::Heal = event {
            let (most, rest) = names.split_at(names.len() * 2 / 3);
            self.partition(&[most, rest]);
            self.run_for_secs(20);
        }
        names.iter().for_each(|node| self.slow(node, service));
        self.count(|c| {
            match event {
                Event::Start | Event::Join => names[running..].iter().for_each(|node| c.boot(node)),
                Event::Takeover => c.crash("n2"),
                Event::Heal => c.heal(),
            }
            let end = c.now() + TIMEOUT;
            while c.now() < end && !c.is_settled() {
                c.run_for(service * 10);
            }
        })
    }
}
