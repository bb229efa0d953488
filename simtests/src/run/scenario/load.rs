//! Checks that load does not multiply work. On a tenth of the processor an event may take longer, but its dials,
//! messages and frames may at most double. Once the load has ended, the cluster must come to rest.

use std::time::Duration;

use process_hub_core::config::Partition;

use super::Cluster;
use super::traffic::{Cost, table};
use crate::base::names::node_name;

const SLOWDOWN: u32 = 10;
/// The real driver's `connect_timeout`, in microseconds.
pub(super) const DIAL_TIMEOUT: u64 = 5_000_000;
/// The time that a slow cluster may take to settle.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time in which stretched timeouts return to normal.
const COOLDOWN: Duration = Duration::from_secs(10);
/// For how long the frames of a cluster at rest are counted.
const REST: Duration = Duration::from_secs(3);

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
    /// Each count's unit, and its values on fast and on slow hosts.
    counts: Vec<(Event, &'static str, [u64; 2])>,
}

impl Load {
    /// Runs the events on `nodes` hosts. A slow host takes `service` for an input, and a fast host a tenth of that.
    /// A step with all `children` must stay below the failure timeouts.
    #[must_use]
    pub fn measure(nodes: usize, children: usize, partition: &Partition, service: Duration) -> Self {
        let mut counts = Vec::new();
        let costs = [Event::Start, Event::Join, Event::Takeover, Event::Heal].map(|event| {
            let mut runs = [service / SLOWDOWN, service].map(|service| {
                let mut cluster = Cluster::for_costs(nodes, partition);
                (cluster.cost_under_load(event, children, service), cluster)
            });

            // Probes and leases also flow at rest, so both runs count their frames for the same time.
            let span = runs[0].0.took().max(runs[1].0.took());
            let frames = runs
                .each_mut()
                .map(|(cost, c)| cost.frames() + c.frames_during(span - cost.took()));
            counts.extend([
                (event, "dials", runs.each_ref().map(|(cost, _)| cost.dials())),
                (event, "messages", runs.each_ref().map(|(cost, _)| cost.non_lease_messages())),
                (event, "frames", frames),
                (event, "frames at rest", runs.each_mut().map(|(_, c)| c.frames_at_rest())),
            ]);

            let [(fast, _), (slow, _)] = runs;
            (event, fast, slow)
        });

        Self { nodes, costs, counts }
    }

    /// Describes each count that has more than doubled on the slow hosts, and each event that has not ended.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let endless = self
            .costs
            .iter()
            .filter(|(_, fast, slow)| fast.took().max(slow.took()) >= TIMEOUT);
        self.counts
            .iter()
            .filter(|(_, _, [fast, slow])| *slow > 2 * fast)
            .map(|(event, unit, [fast, slow])| format!("{event:?}: {fast} {unit} on fast hosts, {slow} on slow ones"))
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
    /// Runs for `span` and half a second more, and returns the number of frames that all nodes have sent.
    pub fn frames_during(&mut self, span: Duration) -> u64 {
        self.count(|c| c.run_for(span)).frames()
    }

    /// Gives all hosts their full speed, lets them calm down, and counts their frames for a few seconds.
    pub fn frames_at_rest(&mut self) -> u64 {
        for node in &self.up() {
            self.slow(node, Duration::ZERO);
        }
        self.run_for(COOLDOWN);
        self.frames_during(REST)
    }

    fn cost_under_load(&mut self, event: Event, children: usize, service: Duration) -> Cost {
        self.world.config.dial_timeout = DIAL_TIMEOUT;
        for host in &mut self.world.hosts {
            host.pulses = Some(Default::default());
        }

        let names: Vec<_> = (0..self.world.hosts.len()).map(node_name).collect();
        let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
        for node in &names {
            self.joins(node, if *node == "n1" { &[] } else { &["n1"] });
        }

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

        for node in &names {
            self.slow(node, service);
        }

        self.count(|c| {
            match event {
                Event::Start | Event::Join => {
                    for node in &names[running..] {
                        c.boot(node);
                    }
                }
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
