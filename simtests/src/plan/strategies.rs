//! Draws the strategies of a seed's hub. Each axis (a kind of strategy, such as distribution or migration) is drawn
//! independently, so that a sweep covers every pair of options. A combination that the core rejects is drawn again.
//!
//! To have a new strategy drawn, add it to [`AXES`]. No other change is needed.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::quorum::majority;

use crate::base::custom::{ByParity, CopyPerTwoMembers, ForwardToNext, MoreThanLost, Rendezvous};
use crate::base::names::hub_id;
use crate::base::random::{Purpose, Random};

/// The facts about a run that a strategy's options may depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunFacts {
    /// The maximum number of nodes in the cluster.
    pub(crate) nodes: usize,
    /// The interval of anti-entropy, whichever synchronization strategy is drawn.
    pub(crate) sync_interval: Duration,
}

/// One strategy that can be drawn for an `Axis` (a kind of strategy, such as migration).
#[derive(Debug)]
struct Choice {
    /// The strategy's name. It is short, has no spaces, and is unique across all kinds of strategy.
    name: &'static str,
    /// How often it is drawn, relative to the others of its axis.
    weight: u64,
    /// Writes the strategy into a configuration, and draws its options.
    set: fn(&mut HubConfig, &mut Random, RunFacts),
}

/// One kind of strategy, such as distribution or migration.
#[derive(Debug)]
struct Axis {
    choices: &'static [Choice],
    /// Choices that occasionally replace the one drawn from `choices`. They use a separate random stream, so they do
    /// not shift the other draws.
    extra_choices: &'static [Choice],
}

impl Axis {
    fn all(&self) -> impl Iterator<Item = &'static Choice> {
        self.choices.iter().chain(self.extra_choices)
    }
}

/// How often a choice from [`Axis::extra_choices`] is drawn, in millionths.
const EXTRA_CHOICE_SHARE: u32 = 150_000;

/// All kinds of strategy, with their choices. The first choice of each kind is its default.
const AXES: [Axis; 5] = [
    Axis {
        choices: &[
            Choice {
                name: "consistent-hashing",
                weight: 2,
                set: |hub, _, _| hub.distribution = Distribution::ConsistentHashing,
            },
            Choice { name: "guided", weight: 1, set: |hub, _, _| hub.distribution = Distribution::Guided },
            Choice {
                name: "load-balancer",
                weight: 1,
                set: |hub, random, _| {
                    let push_interval = Duration::from_millis(random.log_between(200, 10_000));
                    let options = LoadBalancer { push_interval, ..LoadBalancer::default() };
                    hub.distribution = Distribution::CentralizedLoadBalancer(options);
                },
            },
        ],
        extra_choices: &[Choice {
            name: "own-distribution",
            weight: 1,
            set: |hub, _, _| hub.distribution = Distribution::Custom(Arc::new(Rendezvous)),
        }],
    },
    Axis {
        choices: &[
            Choice { name: "singularity", weight: 4, set: |hub, _, _| hub.redundancy = Redundancy::Singularity },
            Choice {
                name: "active-active",
                weight: 1,
                set: |hub, random, _| hub.redundancy = replication(random, Model::ActiveActive),
            },
            Choice {
                name: "active-passive",
                weight: 2,
                set: |hub, random, _| hub.redundancy = replication(random, Model::ActivePassive),
            },
        ],
        extra_choices: &[Choice {
            name: "own-redundancy",
            weight: 1,
            set: |hub, random, _| {
                let own = CopyPerTwoMembers { model: draw_model(random), signal: draw_signal(random) };
                hub.redundancy = Redundancy::Custom(Arc::new(own));
            },
        }],
    },
    Axis {
        choices: &[
            Choice { name: "cold-swap", weight: 2, set: |hub, _, _| hub.migration = Migration::cold_swap() },
            Choice { name: "cold-handover", weight: 3, set: |hub, random, _| hub.migration = draw_cold_swap(random) },
            Choice { name: "hot-swap", weight: 2, set: |hub, random, _| hub.migration = draw_hot_swap(random, false) },
            Choice {
                name: "hot-handover",
                weight: 4,
                set: |hub, random, _| hub.migration = draw_hot_swap(random, true),
            },
            Choice { name: "autonomous", weight: 1, set: |hub, _, _| hub.migration = Migration::Autonomous },
        ],
        extra_choices: &[Choice {
            name: "own-migration",
            weight: 1,
            set: |hub, random, _| {
                let own = ByParity::numbered(random.below(ByParity::COUNT)).map(Arc::new);
                hub.migration = own.map_or_else(Migration::cold_swap, |own| Migration::Custom(own));
            },
        }],
    },
    Axis {
        choices: &[
            Choice {
                name: "pubsub",
                weight: 2,
                set: |hub, _, frame| {
                    hub.synchronization = Synchronization::PubSub { sync_interval: frame.sync_interval };
                },
            },
            Choice {
                name: "gossip",
                weight: 1,
                set: |hub, random, frame| {
                    let recipients = u32::try_from(random.between(1, 3)).unwrap_or(1);
                    hub.synchronization = Synchronization::Gossip { sync_interval: frame.sync_interval, recipients };
                },
            },
            Choice {
                name: "own-sync",
                weight: 1,
                set: |hub, random, frame| {
                    let most = random.between(0, 3) as usize;
                    let own = ForwardToNext { sync_interval: frame.sync_interval, fanout: most };
                    hub.synchronization = Synchronization::Custom(Arc::new(own));
                },
            },
        ],
        extra_choices: &[],
    },
    Axis {
        choices: &[
            Choice { name: "divergence", weight: 5, set: |hub, _, _| hub.partition = Partition::Divergence },
            Choice {
                name: "static-quorum",
                weight: 3,
                set: |hub, random, frame| {
                    let quorum_size = majority(u32::try_from(frame.nodes).unwrap_or(u32::MAX));
                    let startup_confirm = random.chance(800_000);
                    hub.partition = Partition::StaticQuorum { quorum_size, startup_confirm };
                    draw_lease(hub, random);
                },
            },
            Choice {
                name: "dynamic-quorum",
                weight: 1,
                set: |hub, random, _| {
                    let quorum_size = u32::try_from(random.between(30, 90)).unwrap_or(50);
                    let threshold_time = Duration::from_millis(random.log_between(500, 10_000));
                    hub.partition = Partition::DynamicQuorum { quorum_size, threshold_time };
                },
            },
            Choice {
                name: "majority-quorum",
                weight: 3,
                set: |hub, random, frame| {
                    let whole = u32::try_from(frame.nodes).unwrap_or(u32::MAX);
                    let initial_cluster_size = if random.chance(700_000) { whole } else { 1 };
                    hub.partition = Partition::MajorityQuorum { initial_cluster_size, track_max_size: true };
                    draw_lease(hub, random);
                },
            },
        ],
        extra_choices: &[Choice {
            name: "own-rule",
            weight: 1,
            set: |hub, _, _| hub.partition = Partition::Custom(Arc::new(MoreThanLost)),
        }],
    },
];

/// Draws a replication strategy with a factor that suits a small cluster.
fn replication(random: &mut Random, model: Model) -> Redundancy {
    let factor = match random.between(0, 5) {
        0 => Factor::ClusterSize,
        copies => Factor::Copies(u32::try_from(copies.min(4)).unwrap_or(2)),
    };
    Redundancy::Replication { factor, model, signal: draw_signal(random) }
}

fn draw_signal(random: &mut Random) -> Signal {
    match random.between(0, 3) {
        0 => Signal::None,
        1 => Signal::Active,
        2 => Signal::Passive,
        _ => Signal::All,
    }
}

fn draw_model(random: &mut Random) -> Model {
    if random.coin() { Model::ActivePassive } else { Model::ActiveActive }
}

/// Draws a cold swap with handover. Its timeouts are short enough to expire within a run.
fn draw_cold_swap(random: &mut Random) -> Migration {
    Migration::ColdSwap {
        handover: true,
        state_ttl: Duration::from_millis(random.log_between(500, 20_000)),
        state_query_timeout: Duration::from_millis(random.log_between(50, 1_000)),
    }
}

/// Draws a hot swap. Its timeouts are short enough to expire within a run.
fn draw_hot_swap(random: &mut Random, handover: bool) -> Migration {
    Migration::HotSwap {
        handover,
        state_query_timeout: Duration::from_millis(random.log_between(50, 1_000)),
        child_migration_timeout: Duration::from_millis(random.log_between(300, 3_000)),
        retention: Duration::from_millis(random.log_between(100, 2_000)),
    }
}

/// Draws the lease duration and the pause bound of a quorum.
fn draw_lease(hub: &mut HubConfig, random: &mut Random) {
    hub.lease = Duration::from_millis(random.log_between(300, 3_000));
    hub.pause_bound = Duration::from_millis(random.log_between(200, 1_000));
}

/// Draws further options of the chosen strategies. They use a separate random stream.
fn draw_extra_options(hub: &mut HubConfig, random: &mut Random, frame: RunFacts) {
    if let Distribution::CentralizedLoadBalancer(options) = &mut hub.distribution {
        options.max_history_size = u32::try_from(random.log_between(1, 60)).unwrap_or(30);
        options.weight_decay_permille = u32::try_from(random.between(1, 1_000)).unwrap_or(900);
    }
    hub.concurrent_moves = [1, 2, 8, 256, 256][random.below(5)];
    // Sometimes make the lease longer than failure detection takes. One side of a partition is then ready to take over
    // long before the other side must stop.
    if hub.partition.is_leased() && random.chance(300_000) {
        hub.lease = Duration::from_millis(random.log_between(3_000, 12_000));
    }
    // Turn `track_max_size` off only if the initial size covers all nodes: without it, no further members are admitted.
    if let Partition::MajorityQuorum { initial_cluster_size, track_max_size } = &mut hub.partition
        && *initial_cluster_size as usize >= frame.nodes
    {
        *track_max_size = random.coin();
    }
}

/// The maximum number of attempts to draw a combination of strategies that the core accepts.
const MAX_TRIES: u64 = 1_000;

/// For each kind of strategy, the name of the strategy that the caller requires, or `None` to draw one.
pub(crate) type Wanted = [Option<&'static str>; AXES.len()];

/// The names of a hub's strategies, one of each kind, in the order of `AXES`.
pub(crate) type Names = [&'static str; AXES.len()];

/// Draws the strategies of a seed and writes them into `hub`. Strategies that `wanted` names are used instead of drawn
/// ones.
///
/// # Errors
/// If the core rejects the `wanted` strategies in every combination that was tried.
pub(crate) fn draw(hub: &mut HubConfig, seed: u64, wanted: &Wanted, frame: RunFacts) -> Result<Names, String> {
    let mut refused = String::new();
    for attempt in 0..MAX_TRIES {
        let mut random = Random::keyed(seed, Purpose::Strategies, [attempt]);
        let mut drawn = hub.clone();
        let mut names = [""; AXES.len()];
        for (at, ((axis, name), wanted)) in AXES.iter().zip(&mut names).zip(wanted).enumerate() {
            let find = |choices: &'static [Choice]| {
                wanted.and_then(|wanted| choices.iter().find(|choice| choice.name == wanted))
            };
            let choice = pick(axis.choices, &mut random);
            let choice = find(axis.choices).unwrap_or(choice);
            *name = choice.name;
            (choice.set)(&mut drawn, &mut random, frame);
            let mut random = Random::keyed(seed, Purpose::Strategies, [attempt, at as u64]);
            let later = match wanted {
                Some(_) => find(axis.extra_choices),
                None if axis.extra_choices.is_empty() || !random.chance(EXTRA_CHOICE_SHARE) => None,
                None => Some(pick(axis.extra_choices, &mut random)),
            };
            if let Some(choice) = later {
                *name = choice.name;
                (choice.set)(&mut drawn, &mut random, frame);
            }
        }
        let mut random = Random::keyed(seed, Purpose::Strategies, [attempt, AXES.len() as u64]);
        draw_extra_options(&mut drawn, &mut random, frame);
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

fn pick(choices: &'static [Choice], random: &mut Random) -> &'static Choice {
    let total: u64 = choices.iter().map(|choice| choice.weight).sum();
    let mut left = random.between(1, total.max(1));
    for choice in choices {
        if left <= choice.weight {
            return choice;
        }
        left -= choice.weight;
    }
    &choices[0]
}

/// Enters the strategy called `name` into `wanted`, in the slot for its kind of strategy.
///
/// # Errors
/// If there is no strategy of that name. The error lists the valid names.
pub(crate) fn require_strategy(wanted: &mut Wanted, name: &str) -> Result<(), String> {
    for (axis, wanted) in AXES.iter().zip(wanted) {
        if let Some(choice) = axis.all().find(|choice| choice.name == name) {
            *wanted = Some(choice.name);
            return Ok(());
        }
    }
    let names: Vec<_> = AXES.iter().flat_map(Axis::all).map(|choice| choice.name).collect();
    Err(format!("there is no strategy `{name}`; there are {}", names.join(", ")))
}

/// Returns `wanted` with the default strategy filled in wherever it names none.
pub(crate) fn with_defaults(wanted: &Wanted) -> Wanted {
    let mut usual = *wanted;
    for (axis, name) in AXES.iter().zip(&mut usual) {
        *name = name.or(Some(axis.choices[0].name));
    }
    usual
}

/// Returns every pair of the given strategies, formatted as `one+other`.
pub(crate) fn pairs_of(names: &[&'static str]) -> impl Iterator<Item = String> {
    let pairs = names.iter().enumerate().flat_map(|(at, one)| names[at + 1..].iter().map(move |other| (one, other)));
    pairs.map(|(one, other)| format!("{one}+{other}"))
}

/// Returns every pair of strategies of different kinds that a hub can have together, formatted as `one+other`.
pub(crate) fn all_pairs() -> Vec<String> {
    let frame = RunFacts { nodes: 5, sync_interval: Duration::from_secs(1) };
    let mut pairs = Vec::new();
    for (at, one) in AXES.iter().enumerate() {
        for (offset, other) in AXES[at + 1..].iter().enumerate() {
            for (first, second) in one.all().flat_map(|a| other.all().map(move |b| (a, b))) {
                let mut wanted = Wanted::default();
                (wanted[at], wanted[at + 1 + offset]) = (Some(first.name), Some(second.name));
                if draw(&mut HubConfig::new(hub_id()), 0, &wanted, frame).is_ok() {
                    pairs.push(format!("{}+{}", first.name, second.name));
                }
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use super::*;

    const FACTS: RunFacts = RunFacts { nodes: 5, sync_interval: Duration::from_secs(1) };

    #[test]
    fn strategy_names_are_unique() {
        let names: Vec<_> = AXES.iter().flat_map(Axis::all).map(|choice| choice.name).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        assert!(AXES.iter().all(|axis| axis.all().all(|choice| choice.weight > 0)));
    }

    #[test]
    fn only_known_strategies_can_be_fixed() {
        for choice in AXES.iter().flat_map(Axis::all) {
            let mut wanted = Wanted::default();
            require_strategy(&mut wanted, choice.name).expect("the strategy exists");
            let names = draw(&mut HubConfig::new(hub_id()), 7, &wanted, FACTS).expect("a single strategy is valid");
            assert!(names.contains(&choice.name));
        }
        assert!(require_strategy(&mut Wanted::default(), "hope").is_err());
    }

    #[test]
    fn a_few_hundred_seeds_see_every_pair() {
        let all: BTreeSet<String> = all_pairs().into_iter().collect();
        let seen: BTreeSet<String> = (0..400)
            .filter_map(|seed| draw(&mut HubConfig::new(hub_id()), seed, &Wanted::default(), FACTS).ok())
            .flat_map(|names| pairs_of(&names).collect::<Vec<_>>())
            .collect();
        assert_eq!(all, seen);
    }

    /// The options of `draw_extra_options` vary between seeds.
    #[test]
    fn extra_options_are_drawn_too() {
        let hubs: Vec<HubConfig> = (0..400)
            .map(|seed| {
                let mut hub = HubConfig::new(hub_id());
                draw(&mut hub, seed, &Wanted::default(), FACTS).expect("some combination is valid");
                hub
            })
            .collect();
        let (mut sizes, mut decays) = (BTreeSet::new(), BTreeSet::new());
        let (mut tracked, mut confirmed) = (BTreeSet::new(), BTreeSet::new());
        for hub in &hubs {
            if let Distribution::CentralizedLoadBalancer(options) = &hub.distribution {
                sizes.insert(options.max_history_size);
                decays.insert(options.weight_decay_permille);
            }
            match hub.partition {
                Partition::MajorityQuorum { initial_cluster_size, track_max_size } => {
                    tracked.insert(track_max_size);
                    assert!(track_max_size || initial_cluster_size >= 5, "some nodes could never join");
                }
                Partition::StaticQuorum { startup_confirm, .. } => drop(confirmed.insert(startup_confirm)),
                _ => {}
            }
        }
        assert!(sizes.len() > 10 && decays.len() > 10, "{sizes:?} {decays:?}");
        assert_eq!((tracked.len(), confirmed.len()), (2, 2));
    }
}
