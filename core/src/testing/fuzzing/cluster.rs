//! A formed cluster of hosts, and the acts that a fuzzer's bytes draw for it.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::act::Act;
use super::requests::MAX_REQUEST_TIME;
use super::{Draw, Host, Machine, Network, Power, Reached, Traffic, describe, hub, name};
use crate::Time;
use crate::config::{HubConfig, NodeConfig};
use crate::driver::{Input, Request};
use crate::id::{Boot, Member, NodeId};
use crate::request::Target;
use crate::steering::Steer;

/// The names that [`Draw::node`] draws.
const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
/// The maximum number of acts in one run.
const MAX_ACTS: usize = 120;
/// How long the nodes may take to form the cluster.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);
/// How far time advances before a condition is checked again.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Real nodes on a [`Network`] that have formed a hub and hold its quorum. Each is a [`Host`], and panics when its node
/// breaks an invariant.
///
/// ```
/// use process_hub_core::config::{HubConfig, Migration};
/// use process_hub_core::driver::testing::{Cluster, Draw, hub};
///
/// let mut config = HubConfig::new(hub());
/// (config.partition, config.migration) = ("majority:3".parse()?, Migration::hot_swap());
/// let bytes: Vec<u8> = (0..=255).cycle().step_by(7).take(500).collect();
///
/// let (mut draw, mut cluster) = (Draw::new(&bytes), Cluster::new(config, 3));
/// while cluster.act(&mut draw) {}
/// cluster.finish();
/// println!("{}", cluster.reached());
/// # Ok::<(), process_hub_core::config::ConfigError>(())
/// ```
///
/// The acts keep no contract: a pause can outlast a lease, and an operator can reset the quorum on both sides of a cut.
/// So a check that compares nodes, such as "one instance at a time", belongs in a simulation.
#[derive(Debug)]
pub struct Cluster {
    network: Network<PacedHost>,
    config: HubConfig,
    nodes: usize,
    forges: bool,
    /// How many processes have been started. Each gets a higher boot.
    started_process_count: u64,
    /// The counts of the processes that have been replaced.
    replaced_counts: Reached,
}

impl Cluster {
    /// Starts the nodes `n1`, `n2` and so on, and runs until all are ready in the hub named [`hub`]. The hub has no
    /// children yet. `n1` and `n3` have the labels that drawn specs require.
    ///
    /// # Panics
    /// When `nodes` is not 1 to 4, `config` is invalid, or these nodes cannot form a hub under `config`.
    pub fn new(config: HubConfig, nodes: usize) -> Self {
        assert!((1..=NAMES.len()).contains(&nodes), "a cluster has 1 to 4 nodes, not {nodes}");
        config.check().unwrap_or_else(|error| panic!("{error}"));
        let config = HubConfig { id: hub(), first_start: true, ..config };
        let mut network = Network::new(0);
        network.latency = 200..2_000;

        let mut cluster = Self {
            network,
            config,
            nodes,
            forges: false,
            started_process_count: 0,
            replaced_counts: Reached::default(),
        };

        for (at, node) in NAMES[..nodes].iter().enumerate() {
            let seat = cluster.start(at, true);
            cluster.network.add((*node).into(), seat);
        }
        cluster.run_while(FORM_TIMEOUT, |cluster| cluster.unformed_reason().is_some());

        if let Some(why) = cluster.unformed_reason() {
            let rule = &cluster.config.partition;
            panic!("{nodes} nodes form no cluster under {rule}: change the rule or the number of nodes ({why})");
        }

        cluster
    }

    /// Lets some acts be forged messages in the name of a member.
    #[must_use]
    pub fn with_forged_messages(self) -> Self {
        Self { forges: true, ..self }
    }

    /// The nodes that have not crashed.
    pub fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.network.running().map(|at| &self.network.machines[at].host)
    }

    /// How far the run has got, on all nodes and across their restarts.
    pub fn reached(&self) -> Reached {
        self.network
            .machines
            .iter()
            .fold(self.replaced_counts, |sum, seat| sum + seat.host.reached())
    }

    /// Makes one thing happen: time passes, a node gets a request, a child is slow, fails or exits, a link is cut or
    /// closed, or a node pauses, crashes or restarts. Returns false instead once the bytes are used up, or after 120
    /// acts.
    ///
    /// # Panics
    /// When a node breaks an invariant.
    pub fn act(&mut self, draw: &mut Draw<'_>) -> bool {
        if draw.acts == 0 {
            draw.note(describe::setup(self.nodes, self.config.clone()));
        }
        if !draw.begin_act(MAX_ACTS) {
            return false;
        }

        let kind = draw.below(32);
        let at = draw.below(self.nodes);
        let node = NAMES[at];
        match kind {
            0..11 => {
                let span = Duration::from_millis(draw.one(&[1, 2, 4, 10, 30, 100, 400, 2_500]));
                self.add_to_story(draw, move || format!("{span:?} pass."));
                self.network.run(span);
            }
            11 | 12 => {
                self.add_to_story(draw, || "All cuts heal.".into());
                self.network.heal();
            }
            _ if self.network.power(at) != Power::Running => {
                self.add_to_story(draw, move || format!("{node} restarts, without a disk."));
                self.replaced_counts = self.replaced_counts + self.network.machines[at].host.reached();
                let seat = self.start(at, false);
                self.network.replace(at, seat);
            }
            13 | 14 => self.inject_fault(draw, at),
            15 | 16 => {
                let is_slow = kind == 15;
                let pace = if is_slow { "only when an act says so" } else { "at once" };
                self.add_to_story(draw, move || format!("The children on {node} now answer {pace}."));
                self.network.with(at, |seat, _| seat.is_slow = is_slow);
            }
            31 => {
                let fails = !self.network.machines[at].host.fails_to_begin;
                let outcome = if fails { "fail to begin serving" } else { "can begin to serve again" };
                self.add_to_story(draw, move || format!("The children that move to {node} {outcome}."));
                self.network.with(at, |seat, _| seat.host.fails_to_begin = fails);
            }
            _ => {
                let nodes = self.nodes;
                let forges = self.forges;
                self.network.with(at, |PacedHost { host, .. }, now| {
                    host.run_to(now);
                    let act = match kind {
                        17..20 => Act::Ask(draw.start_request(host)),
                        20 => Act::Ask(draw.stop_request()),
                        21..24 => Act::Ask(draw.any_other_request(host)),
                        24..27 => {
                            let id = draw.child();
                            let to = name(draw.one(&NAMES[..nodes]));
                            Act::Ask(Request::Steer {
                                hub: hub(),
                                act: Steer::Migrate { id, to, timeout: draw.span() },
                            })
                        }
                        27 => {
                            let to = Target::Child(draw.child());
                            let timeout = draw.span();
                            Act::Ask(Request::Call { hub: hub(), to, payload: "call".into(), timeout })
                        }
                        28 => draw.end_act(host),
                        29 if forges => draw.message_act(host),
                        _ => draw.answer_act(host),
                    };
                    draw.carry_out(act, host);
                });
            }
        }

        true
    }

    /// Ends a run: heals the cuts, lets all children answer, and lets time pass.
    ///
    /// # Panics
    /// When a drawn request is still open after its deadline.
    pub fn finish(&mut self) {
        self.network.heal();
        for at in self.network.running().collect::<Vec<_>>() {
            self.network.with(at, |seat, _| {
                seat.is_slow = false;
                seat.host.fails_to_begin = false;
            });
        }

        let open = |cluster: &Self| cluster.hosts().map(Host::open_requests).sum::<usize>();
        self.run_while(MAX_REQUEST_TIME, |cluster| open(cluster) > 0);
        assert_eq!(open(self), 0, "each request is answered by its deadline (ANSWERED)");
        super::reached::count_run(self.reached());
    }

    fn inject_fault(&mut self, draw: &mut Draw<'_>, at: usize) {
        let other = (at + 1 + draw.below(self.nodes - 1)) % self.nodes;
        let node = NAMES[at];
        let peer = NAMES[other];
        match draw.below(6) {
            0 => {
                self.add_to_story(draw, move || format!("The link between {node} and {peer} closes."));
                self.network.flap(at, other);
            }
            1 => {
                self.add_to_story(draw, move || format!("The way from {node} to {peer} is cut."));
                self.network.cut_one_way(at, other);
            }
            2 | 3 => {
                self.add_to_story(draw, move || format!("{node} is cut off."));
                for other in (0..self.nodes).filter(|other| *other != at) {
                    self.network.cut(at, other);
                }
            }
            4 => {
                // A pause delays replies, so it must be shorter than the slack in `MAX_REQUEST_TIME`.
                let span = Duration::from_millis(draw.one(&[20, 300, 1_500]));
                self.add_to_story(draw, move || format!("{node} pauses for {span:?}."));
                self.network.pause(at, span);
            }
            _ => {
                self.add_to_story(draw, move || format!("{node} crashes."));
                self.network.kill(at);
            }
        }
    }

    fn add_to_story(&self, draw: &mut Draw<'_>, words: impl Fn() -> String + Send + 'static) {
        draw.note(describe::timed_line(self.network.now, words));
    }

    /// A new process of the node at `at`, which has opened the hub.
    fn start(&mut self, at: usize, first_start: bool) -> PacedHost {
        let mut node = NodeConfig::new(name(NAMES[at]), NAMES[at]);
        node.join = NAMES[..self.nodes].iter().map(|node| (*node).into()).collect();
        node.labels = ["l", "m"].iter().filter(|_| at.is_multiple_of(2)).collect();
        self.started_process_count += 1;

        let boot = Boot(if first_start { 1 } else { self.started_process_count });
        let mut host = Host::with_boot(node, boot, self.started_process_count);
        host.now = self.network.now;
        host.config = HubConfig { first_start, ..self.config.clone() };
        host.ask(Request::open_hub(host.config.clone()));
        PacedHost { host, is_slow: false }
    }

    fn run_while(&mut self, most: Duration, goes_on: impl Fn(&Self) -> bool) {
        let end = self.network.now + most;
        while self.network.now < end && goes_on(self) {
            self.network.run(POLL_INTERVAL);
        }
    }

    /// Why the cluster has not formed yet.
    fn unformed_reason(&self) -> Option<String> {
        self.hosts().find_map(|host| {
            let node = &host.node.member().node;
            let hub = host.node.hub(&hub())?;
            let owners = hub.owning_nodes();
            let is_settled = hub.is_settled();
            match hub.readiness() {
                Err(why) => Some(format!("{node}: {why}")),
                Ok(()) => (owners.len() < self.nodes || !is_settled).then(|| format!("{node} has only {owners:?}")),
            }
        })
    }
}

/// A host whose children can be slow to answer, so that other acts fall into the middle of a start or a handover.
#[derive(Debug)]
struct PacedHost {
    host: Host,
    is_slow: bool,
}

impl Machine for PacedHost {
    fn member(&self) -> &Member {
        self.host.member()
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.host.known_boot(node)
    }

    fn next_timeout(&self) -> Option<Time> {
        self.host.next_timeout()
    }

    fn handle(&mut self, now: Time, input: Input) {
        self.host.handle(now, input);
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        if self.is_slow {
            core::mem::take(&mut self.host.traffic)
        } else {
            self.host.take_traffic()
        }
    }
}
