//! Draws the strategies of a hub, each kind independently, and their options. A combination that the core rejects is
//! drawn again.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::quorum::majority;

use super::Options;
use super::space::STRATEGIES;
use crate::base::custom::{ByParity, CopyPerTwoMembers, ForwardToNext, MoreThanLost, Rendezvous};
use crate::base::percent;
use crate::base::random::{Purpose, Random};

/// The maximum number of attempts to draw a combination of strategies that the core accepts.
const MAX_TRIES: u64 = 1_000;

/// For each kind of strategy, the name of the strategy that the caller requires, or `None` to draw one.
pub(crate) type Wanted = [Option<&'static str>; STRATEGIES.len()];

/// The names of a hub's strategies, one of each kind.
pub(crate) type Names = [&'static str; STRATEGIES.len()];

/// The facts about a run that its strategies depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunFacts {
    pub(crate) nodes: usize,
    pub(crate) sync_interval: Duration,
    /// The strategies that the run has only if the caller requires them.
    pub(crate) excluded: &'static [&'static str],
}

impl RunFacts {
    pub(super) fn of(hub: &HubConfig, nodes: usize) -> Self {
        Self { nodes, sync_interval: hub.synchronization.sync_interval(), excluded: &[] }
    }
}

/// Writes a strategy into `hub`. Its timeouts are short enough to expire within a run.
fn apply(name: &str, hub: &mut HubConfig, random: &mut Random, facts: RunFacts) {
    let nodes = facts.nodes as u32;
    let sync_interval = facts.sync_interval;
    let signal = [Signal::None, Signal::Active, Signal::Passive, Signal::All][random.below(4)];
    let is_passive = name == "active-passive" || name == "own-redundancy" && random.coin();
    let model = if is_passive { Model::ActivePassive } else { Model::ActiveActive };
    let state_query_timeout = random.millis(50, 1_000);
    match name {
        "consistent-hashing" => hub.distribution = Distribution::ConsistentHashing,
        "guided" => hub.distribution = Distribution::Guided,
        "load-balancer" => {
            hub.distribution = Distribution::CentralizedLoadBalancer(LoadBalancer {
                push_interval: random.millis(200, 10_000),
                max_history_size: random.log_between(1, 60) as u32,
                weight_decay_permille: random.between(1, 1_000) as u32,
            });
        }
        "own-distribution" => hub.distribution = Distribution::Custom(Arc::new(Rendezvous)),
        "singularity" => hub.redundancy = Redundancy::Singularity,
        "active-active" | "active-passive" => {
            let copies = random.between(0, 4) as u32;
            let factor = if copies == 0 { Factor::ClusterSize } else { Factor::Copies(copies) };
            hub.redundancy = Redundancy::Replication { factor, model, signal };
        }
        "own-redundancy" => hub.redundancy = Redundancy::Custom(Arc::new(CopyPerTwoMembers { model, signal })),
        "cold-swap" => hub.migration = Migration::cold_swap().without_handover(),
        "cold-handover" => {
            let state_ttl = random.millis(500, 20_000);
            hub.migration = Migration::ColdSwap { handover: true, state_ttl, state_query_timeout };
        }
        "hot-swap" | "hot-handover" => {
            let child_migration_timeout = random.millis(300, 3_000);
            let retention = random.millis(100, 2_000);
            let handover = name == "hot-handover";
            hub.migration = Migration::HotSwap { handover, state_query_timeout, child_migration_timeout, retention };
        }
        "autonomous" => hub.migration = Migration::Autonomous,
        "own-migration" => {
            let own = ByParity::numbered(random.below(ByParity::COUNT)).map(Arc::new);
            hub.migration = own.map_or(Migration::cold_swap().without_handover(), |own| Migration::Custom(own));
        }
        "pubsub" => hub.synchronization = Synchronization::PubSub { sync_interval },
        "gossip" => {
            hub.synchronization = Synchronization::Gossip { sync_interval, recipients: random.between(1, 3) as u32 };
        }
        "own-sync" => {
            let own = ForwardToNext { sync_interval, fanout: random.below(4) };
            hub.synchronization = Synchronization::Custom(Arc::new(own));
        }
        "divergence" => hub.partition = Partition::Divergence,
        "static-quorum" => {
            let startup_confirm = random.chance(percent(80));
            hub.partition = Partition::StaticQuorum { quorum_size: majority(nodes), startup_confirm };
        }
        "dynamic-quorum" => {
            let quorum_size = random.between(30, 90) as u32;
            let threshold_time = random.millis(500, 10_000);
            hub.partition = Partition::DynamicQuorum { quorum_size, threshold_time };
        }
        "majority-quorum" => {
            let size = if random.chance(percent(70)) {
                nodes
            } else {
                random.between(1, nodes.into()) as u32
            };

            // A fixed size admits no further members.
            let track_max_size = size < nodes || random.chance(percent(70));
            hub.partition = Partition::MajorityQuorum { initial_cluster_size: size, track_max_size };
        }
        "own-rule" => hub.partition = Partition::Custom(Arc::new(MoreThanLost)),
        _ => unreachable!("the table has the unknown strategy `{name}`"),
    }
}

/// Draws the strategies of a seed that `wanted` leaves open, and writes all into `hub`.
///
/// # Errors
/// If the core rejects the `wanted` strategies in every combination that was tried.
pub(crate) fn draw(hub: &mut HubConfig, seed: u64, wanted: &Wanted, facts: RunFacts) -> Result<Names, String> {
    let mut refused = String::new();
    for attempt in 0..MAX_TRIES {
        let mut drawn = hub.clone();
        let mut random = Random::keyed(seed, Purpose::Strategies, [attempt]);
        let names: Names = std::array::from_fn(|kind| {
            let allowed = STRATEGIES[kind]
                .iter()
                .copied()
                .filter(|(name, _)| !facts.excluded.contains(name));
            wanted[kind].or(random.weighted(allowed)).unwrap_or_default()
        });

        for name in &names {
            apply(name, &mut drawn, &mut random, facts);
        }
        drawn.concurrent_moves = [1, 2, 8, 256, 256][random.below(5)];

        if drawn.partition.is_leased() {
            // A lease may be shorter or longer than the detection of a failure.
            drawn.lease = random.millis(512, 8_000);
            drawn.pause_bound = random.millis(200, 2_000);
        }

        match drawn.check() {
            Ok(()) => {
                *hub = drawn;
                return Ok(names);
            }
            Err(error) => refused = format!("{}: {error}", names.join(" ")),
        }
    }

    Err(refused)
}

/// Each strategy's kind and name.
pub(crate) fn all() -> impl Iterator<Item = (usize, &'static str)> {
    (0..)
        .zip(STRATEGIES)
        .flat_map(|(kind, names)| names.iter().map(move |(name, _)| (kind, *name)))
}

/// Returns every pair of the given strategies, formatted as `one+other`.
pub(crate) fn pairs_of(names: &[&'static str]) -> impl Iterator<Item = String> {
    let pairs = names
        .iter()
        .enumerate()
        .flat_map(|(at, one)| names[at + 1..].iter().map(move |other| (one, other)));
    pairs.map(|(one, other)| format!("{one}+{other}"))
}

/// Returns every pair of strategies of different kinds that a hub can have together, formatted as `one+other`.
pub(crate) fn all_pairs() -> impl Iterator<Item = String> {
    let pairs = all().flat_map(|one| all().filter(move |other| one.0 < other.0).map(move |other| [one.1, other.1]));
    pairs
        .filter(|pair| pair.iter().copied().try_fold(Options::default(), Options::with).is_ok())
        .map(|pair| pair.join("+"))
}
