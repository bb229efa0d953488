//! The complete options of a run, whether drawn from a seed, recorded or scripted.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::__private::spell_out_stored;
use process_hub_core::config::{HubConfig, MembershipConfig};
use serde::{Deserialize, Serialize};

use crate::base::names::{address, alias, hub_without_handover};
use crate::base::random::{Purpose, Random};
use crate::base::{SECOND, custom, host_name};
use crate::oracles::bounds::{Bounds, bounds};
use crate::plan::drill::Drill;
use crate::plan::{ALTER_HANDLER_TIMEOUT, node_configs};
use crate::world::contract::Contract;
use crate::world::host::Clock;
use crate::world::{NetFaults, World, WorldConfig};

/// A host's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockSetup {
    /// The clock's initial reading, in microseconds.
    pub offset: u64,
    /// The clock's drift from the true rate, in parts per million.
    pub ppm: i64,
}

/// The simulated cluster and its settings. Durations are in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The seed for delays, boot numbers and similar details.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The hub's settings by name, in the text form that the `process-hub` program reads.
    pub hub: BTreeMap<String, String>,
    /// The hub's settings before [`Act::Reconfigure`](super::Act::Reconfigure), if the run has one.
    #[serde(default)]
    pub hub_before: Option<BTreeMap<String, String>>,
    /// The clock of each node.
    pub clocks: Vec<ClockSetup>,
    /// The upper limit on the one-way delay of a link. Each link draws its own delay up to this limit.
    pub delay: u64,
    /// The most extra time that a frame may take, in millionths of its link's delay.
    pub jitter: u64,
    /// How long a dial may take to connect.
    pub dial_timeout: u64,
    /// Whether each message is compared with its decoded copy.
    pub codec: bool,
    /// Pairs of nodes in which the first dials the second at an address other than its advertised one.
    pub aliases: Vec<(usize, usize)>,
    /// How many nodes, counted from the first, are seed nodes that the others join through; 0 means all.
    #[serde(default)]
    pub seeds: usize,
    /// Whether nodes have alter handlers, which may change a child's spec before it starts.
    pub altering: bool,
    /// Whether declared children are saved when a process ends, and restored when it restarts.
    #[serde(default)]
    pub disks: bool,
    /// Whether saves happen only occasionally, so that a disk may lack the latest changes.
    #[serde(default)]
    pub disks_lag: bool,
    /// Whether disks fail occasionally, so that a process starts without saved data.
    #[serde(default)]
    pub disks_fail: bool,
    /// Whether wall clocks, from which boot numbers derive, are occasionally far ahead.
    #[serde(default)]
    pub clocks_jump: bool,
    /// Whether processes stall for longer than the hub's `pause_bound`, on which the quorum's guarantees rely.
    #[serde(default)]
    pub overlong: bool,
    /// Whether the operators' drains, cordons and pauses stay in force after the faults have ended.
    #[serde(default)]
    pub steered: bool,
    /// Whether relayed messages arrive on time, so that the oracles treat relayed peers like directly linked ones.
    #[serde(default)]
    pub relays: bool,
    /// Whether some incarnations speak the oldest protocol version of this build.
    #[serde(default)]
    pub two_releases: bool,
    /// The capacity of a child's mailbox, in messages; `None` for no limit.
    #[serde(default)]
    pub mailbox: Option<usize>,
    /// How the drivers treat mailboxes.
    #[serde(default)]
    pub mail: super::MailSetup,
    /// Whether each node has a second hub.
    #[serde(default)]
    pub neighbour: bool,
    /// A small send window per member, in bytes; `None` for the default.
    #[serde(default)]
    pub window: Option<usize>,
    /// A small limit on the children that one step of a node examines; `None` for the default.
    #[serde(default)]
    pub slice: Option<usize>,
    /// On slow disks, which save in several parts, the number of child starts in each part; `None` if saves and
    /// restores happen at once.
    #[serde(default)]
    pub part: Option<usize>,
    /// The gap between two frames on the same link.
    #[serde(default)]
    pub apart: u64,
    /// The node that forges messages, if any.
    #[serde(default)]
    pub insider: Option<usize>,
    /// Whether children always take the minimum time to respond.
    pub prompt: bool,
    /// Whether the run has no faults, so that no node should need to resend anything.
    #[serde(default)]
    pub calm: bool,
    /// When the faults are over.
    pub faults_until: u64,
    /// Whether a long quiet stage follows convergence, to check that nothing more happens.
    #[serde(default = "yes")]
    pub long_quiet: bool,
    /// Whether the convergence stage ends early once the nodes have agreed for an eighth of the time allowed for it.
    #[serde(default)]
    pub brief: bool,
    /// Whether a busy child moves once the cluster has converged.
    #[serde(default)]
    pub calm_span: bool,
    /// The drill that ends the run. It replaces the usual final checks, in which a new node joins and further
    /// operations are tried on the converged cluster.
    #[serde(default)]
    pub drill: Option<Drill>,
    /// The premises of the run. Acts that would break them are left out. Without a contract, all acts happen, and the
    /// checks whose premises they break are turned off.
    #[serde(default)]
    pub contract: Option<Contract>,
    /// The name of a deliberate defect in the core. It needs the `sabotage` feature.
    pub sabotage: Option<String>,
}

/// The longest duration that a setup may contain, in microseconds: one day.
const MAX_DURATION: u64 = 24 * 60 * 60 * SECOND;

/// How long a node on which moves have failed may wait before the next try, in microseconds.
const MAX_RETRY_PAUSE: u64 = 30 * SECOND;

fn yes() -> bool {
    true
}

impl Setup {
    /// Nodes with default settings on a fast network.
    pub(crate) fn plain(seed: u64, nodes: usize) -> Self {
        let clocks = vec![ClockSetup { offset: 1, ppm: 0 }; nodes];
        Self {
            seed,
            nodes,
            clocks,
            delay: 500,
            dial_timeout: SECOND,
            prompt: true,
            long_quiet: true,
            ..Self::default()
        }
    }

    /// # Errors
    /// If the setup cannot be simulated. The error gives the reason.
    pub(crate) fn check(&self) -> Result<(), String> {
        if !(1..=host_name::MAX_HOSTS).contains(&self.nodes) || self.clocks.len() != self.nodes {
            let nodes = self.nodes;
            let clocks = self.clocks.len();
            return Err(format!(
                "{nodes} nodes with {clocks} clocks: there must be 1 to {} of each",
                host_name::MAX_HOSTS
            ));
        }

        if let Some((one, other)) = self.aliases.iter().find(|(one, other)| *one.max(other) >= self.nodes) {
            return Err(format!("an alias names nodes {one} and {other}, and there are {}", self.nodes));
        }
        if let Some(host) = self.insider.filter(|host| *host >= self.nodes) {
            return Err(format!("node {host} says anything, and there are {}", self.nodes));
        }
        if self.seeds > self.nodes {
            return Err(format!("all look for {} nodes, and there are {}", self.seeds, self.nodes));
        }

        let spans = [self.delay, self.jitter, self.dial_timeout, self.apart, self.faults_until];
        if let Some(span) = spans.into_iter().find(|span| *span > MAX_DURATION) {
            return Err(format!("{span} is too much for a span of the setup: there may be {MAX_DURATION} us"));
        }

        self.world_config().map(drop)
    }

    /// Builds the hub's configuration from `settings`, which are stored text, and computes its time bounds.
    fn hub(&self, settings: &BTreeMap<String, String>) -> Result<(HubConfig, Bounds), String> {
        let mut hub = hub_without_handover();
        for (field, value) in settings {
            if !custom::parse_field(&mut hub, field, value) {
                hub.set(field, &spell_out_stored(value)).map_err(|error| error.to_string())?;
            }
        }

        hub.window = self.window;
        hub.slice = self.slice;
        hub.part = self.part;
        sabotage(&mut hub, self.sabotage.as_deref())?;
        hub.check().map_err(|error| error.to_string())?;

        let longest = self.delay + self.delay.saturating_mul(self.jitter) / 1_000_000;
        let mut bounds = bounds(&hub, &MembershipConfig::default(), self.nodes, longest, self.dial_timeout);
        if self.altering {
            // Allow for two timeouts: a hanging alter handler delays a start until the core's timeout, and does so
            // again if the child has moved to another node by then.
            bounds.converge += 2 * ALTER_HANDLER_TIMEOUT;
        }

        bounds.converge += MAX_RETRY_PAUSE;

        bounds.mutex &= !self.overlong;
        if self.disks {
            bounds.converge += u64::try_from(hub.recovery_grace.as_micros()).unwrap_or(u64::MAX);
        }

        Ok((hub, bounds))
    }

    /// Builds the configuration of the simulated world.
    pub(crate) fn world_config(&self) -> Result<WorldConfig, String> {
        let (mut hub, mut bounds) = self.hub(&self.hub)?;
        let mut later = None;
        if let Some(before) = &self.hub_before {
            let before = self.hub(before)?;
            later = Some(Box::new((hub, bounds)));
            (hub, bounds) = before;
        }

        let mut nodes = node_configs(self.nodes, &MembershipConfig::default());
        if self.seeds > 0 {
            let seeds: Vec<_> = (0..self.seeds).map(address).collect();
            for node in &mut nodes {
                node.join.retain(|addr| seeds.iter().any(|seed| addr.as_str() == seed));
            }

            // A node with an empty join list considers itself the first node of the cluster. In half of the runs, the
            // only seed node lists its own address instead and waits for others to contact it, as in the `process-hub`
            // program.
            if self.seeds == 1 && self.seed.is_multiple_of(2) {
                nodes[0].join = vec![address(0).into()];
            }
        }

        for (host, other) in &self.aliases {
            let plain = address(*other);
            let place = nodes[*host].join.iter_mut().find(|addr| addr.as_str() == plain);
            if let Some(place) = place {
                *place = alias(&plain).into();
            }
        }

        let clocks = self
            .clocks
            .iter()
            .map(|clock| Clock { offset: clock.offset, ppm: clock.ppm })
            .collect();

        Ok(WorldConfig {
            seed: self.seed,
            nodes,
            clocks,
            hub,
            delay: self.delay,
            dial_timeout: self.dial_timeout,
            bounds,
            reconfigured: later,
        })
    }

    /// Applies the options that are not part of [`WorldConfig`] to a new world.
    pub(crate) fn prepare(&self, world: &mut World) {
        for from in 0..self.nodes {
            for to in 0..self.nodes {
                let mut random = Random::keyed(self.seed, Purpose::Delays, [from as u64, to as u64]);
                world
                    .net
                    .set_delay(from, to, random.log_between((self.delay / 10).max(20), self.delay));
            }
        }

        world.net_faults = NetFaults { jitter: self.jitter, uses_codec: self.codec, ..NetFaults::default() };
        world.has_alter_handlers = self.altering;
        world.breakages.max_failures = (self.drill == Some(Drill::Broken)).then_some(1 + (self.seed % 3) as u32);
        world.has_disks = self.disks;
        world.disks_lag = self.disks_lag;
        world.clocks_jump = self.clocks_jump;
        world.slow_disks = self.part.is_some();

        world.two_releases = self.two_releases;
        world.has_second_hub = self.neighbour;
        world.frame_gap = self.apart;
        world.has_lasting_steering = self.steered;
        world.mailbox_capacity = self.mailbox.unwrap_or(usize::MAX);
        world.mail.setup = self.mail;

        world.set_contract(self.contract);
        world.insider = self.insider;
        world.observer.truth.insider = self.insider;
        world.observer.truth.is_fault_free = self.calm;
        world.observer.truth.has_timely_relays = self.relays;
        world.observer.truth.send_window = self.window;
        world.observer.truth.insider_impersonates = self.seed.is_multiple_of(2);
        world.observer.truth.has_disks = self.disks && !self.disks_lag && !self.disks_fail;
    }
}

/// The settings of a hub as text that [`HubConfig::set`] reads.
pub(crate) fn hub_settings(hub: &HubConfig) -> BTreeMap<String, String> {
    let mut settings: BTreeMap<String, String> = hub
        .fields()
        .iter()
        .map(|(field, value)| (field.to_string(), value.to_string()))
        .collect();

    let spans = [
        ("restart_window", hub.restart_window),
        ("restart_backoff", hub.restart_backoff),
        ("stop_timeout", hub.stop_timeout),
        ("barrier_timeout", hub.barrier_timeout),
        ("lease", hub.lease),
        ("pause_bound", hub.pause_bound),
        ("recovery_grace", hub.recovery_grace),
    ];

    settings.extend(custom::to_fields(hub).into_iter().map(|(field, text)| (field.to_owned(), text)));
    settings.insert("past_lives".to_owned(), hub.past_lives.to_string());
    settings.extend(spans.map(|(field, span)| (field.to_owned(), text(span))));
    settings
}

fn text(span: Duration) -> String {
    format!("{}us", span.as_micros())
}

#[cfg(feature = "sabotage")]
fn sabotage(hub: &mut HubConfig, name: Option<&str>) -> Result<(), String> {
    use process_hub_core::config::Sabotage;
    let Some(name) = name else { return Ok(()) };
    let found = Sabotage::ALL.into_iter().find(|sabotage| format!("{sabotage:?}") == name);
    hub.sabotage = Some(found.ok_or_else(|| format!("there is no defect {name}; there are {:?}", Sabotage::ALL))?);
    Ok(())
}

#[cfg(not(feature = "sabotage"))]
fn sabotage(_: &mut HubConfig, name: Option<&str>) -> Result<(), String> {
    match name {
        None => Ok(()),
        Some(name) => Err(format!("the trace needs the defect {name}: build with `--features sabotage`")),
    }
}
