//! A hub's five strategies, with their options and defaults.

use alloc::sync::Arc;
use core::time::Duration;

use super::{ConfigError, check_duration};
use crate::spec::{ChildSpec, Role};
use crate::strategy::{Distribute, Migrate, Replicate, Synchronize, Tolerate};

/// Which node each child belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Distribution {
    /// The node is a pure function of the child's id and the set of members. As few children as possible move when the
    /// members change.
    #[default]
    ConsistentHashing,
    /// The caller that starts a child names its nodes, and the child runs only there. If its node is down, the child
    /// waits and starts again when the node returns.
    Guided,
    /// The member that has been in the hub longest scores the load of all members. It picks a node for each child when
    /// the child is first started, and again when the child loses its node.
    CentralizedLoadBalancer(LoadBalancer),
    /// A custom strategy.
    Custom(Arc<dyn Distribute>),
}

/// The options of [`Distribution::CentralizedLoadBalancer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LoadBalancer {
    /// How many load samples are kept per node. Default 30.
    pub max_history_size: u32,
    /// The weight of a load sample relative to the next newer sample, in thousandths. Default 900.
    pub weight_decay_permille: u32,
    /// How often each node reports its load. Default 10 s.
    ///
    /// On tokio a sample holds the process's CPU time since the last sample, its queued tasks, its memory and the
    /// number of instances. Simulations count instances only.
    pub push_interval: Duration,
}

impl Default for LoadBalancer {
    fn default() -> Self {
        Self {
            max_history_size: 30,
            weight_decay_permille: 900,
            push_interval: Duration::from_secs(10),
        }
    }
}

impl Distribution {
    /// # Errors
    /// Names the first option that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        match self {
            Distribution::ConsistentHashing | Distribution::Guided | Distribution::Custom(_) => Ok(()),
            Distribution::CentralizedLoadBalancer(options) => {
                check_range("distribution.max_history_size", options.max_history_size, 1, 1_000)?;
                check_range("distribution.weight_decay_permille", options.weight_decay_permille, 1, 1_000)?;
                check_duration("distribution.push_interval", options.push_interval)
            }
        }
    }
}

/// How many copies of a child run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Redundancy {
    /// One copy.
    #[default]
    Singularity,
    /// Several copies, each on a different node.
    Replication {
        /// The number of copies. Default 2.
        factor: Factor,
        /// Which copies serve. Default all.
        model: Model,
        /// Which copies are notified of their role (active or passive) when they start. Default none. Role changes are
        /// always reported.
        signal: Signal,
    },
    /// A custom strategy.
    Custom(Arc<dyn Replicate>),
}

/// How many copies of a child [`Redundancy::Replication`] runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Factor {
    /// This many, or one per member if there are fewer members.
    Copies(u32),
    /// One on each member.
    ClusterSize,
}

/// Which copies serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Model {
    /// All copies serve.
    #[default]
    ActiveActive,
    /// One copy serves. The others stand by, and one of them takes over if the active copy is lost.
    ActivePassive,
}

/// Which copies are notified of their role (active or passive) when they start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Signal {
    /// No copies.
    #[default]
    None,
    /// Only active copies.
    Active,
    /// Only passive copies.
    Passive,
    /// All copies.
    All,
}

impl Redundancy {
    /// Replication with this many copies and default options.
    #[must_use]
    pub fn replication(copies: u32) -> Self {
        Redundancy::Replication {
            factor: Factor::Copies(copies),
            model: Model::default(),
            signal: Signal::default(),
        }
    }

    /// How many copies of a child run when `members` members of the hub can own children.
    #[must_use]
    pub fn copies(&self, members: usize) -> usize {
        match self {
            Redundancy::Singularity => 1,
            Redundancy::Replication { factor: Factor::ClusterSize, .. } => members.max(1),
            Redundancy::Replication { factor: Factor::Copies(copies), .. } => *copies as usize,
            Redundancy::Custom(strategy) => strategy.copies(members).clamp(1, members.max(1)),
        }
    }

    /// Whether there may be more than one copy of a child.
    #[must_use]
    pub fn is_several(&self) -> bool {
        *self != Redundancy::Singularity
    }

    /// Which copies serve.
    #[must_use]
    pub fn model(&self) -> Model {
        match self {
            Redundancy::Singularity => Model::ActiveActive,
            Redundancy::Replication { model, .. } => *model,
            Redundancy::Custom(strategy) => strategy.model(),
        }
    }

    /// The role, active or passive, in which a new copy starts.
    #[must_use]
    pub fn first_role(&self) -> Role {
        match self.model() {
            Model::ActiveActive => Role::Active,
            Model::ActivePassive => Role::Passive,
        }
    }

    /// Whether a copy that starts in `role` is notified of that role.
    #[must_use]
    pub fn signals(&self, role: Role) -> bool {
        let signal = match self {
            Redundancy::Singularity => Signal::None,
            Redundancy::Replication { signal, .. } => *signal,
            Redundancy::Custom(strategy) => strategy.signal(),
        };

        match signal {
            Signal::None => false,
            Signal::All => true,
            Signal::Active => role == Role::Active,
            Signal::Passive => role == Role::Passive,
        }
    }

    /// # Errors
    /// Names the first option that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        match self {
            Redundancy::Replication { factor: Factor::Copies(copies), .. } => {
                check_range("redundancy.factor", *copies, 1, 64)
            }
            Redundancy::Singularity
            | Redundancy::Replication { factor: Factor::ClusterSize, .. }
            | Redundancy::Custom(_) => Ok(()),
        }
    }
}

/// How a child moves. The default is cold swap, under which a child never has two instances. Take hot swap if a child
/// is slow to start, and should pause only briefly.
///
/// With *handover*, a child's state moves too, if its kind provides one. Handover is on by default. A hub with replicas
/// has none: see [`HubConfig::hands_over`](super::HubConfig::hands_over).
///
/// ```
/// # use process_hub_core::config::{HubConfig, Migration};
/// let mut config = HubConfig::new("games".parse()?);
/// assert!(config.hands_over());
///
/// config.migration = Migration::hot_swap().without_handover();
/// assert!(!config.hands_over());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Migration {
    /// The old copy has ended before the new one starts.
    ColdSwap {
        /// Whether the old copy's state goes to the new one. Default true.
        handover: bool,
        /// How long the state of an ended copy is kept for a new owner to take it. Default 30 s. The node keeps the
        /// state without a time limit, unless an operator has accepted its loss.
        state_ttl: Duration,
        /// How long a copy may take to provide its state. After that the copy stays on its node, and the move is
        /// retried. Default 5 s.
        state_query_timeout: Duration,
    },
    /// The new copy is up before the old one stops.
    HotSwap {
        /// Whether the old copy's state, and the messages it has not handled, go to the new one. Default true.
        handover: bool,
        /// How long a copy may take to provide its state. After that it resumes serving. Default 5 s.
        state_query_timeout: Duration,
        /// How long a move with handover may take to commit. After that the old copy resumes, and the move is retried.
        /// Default 10 s. Without handover the old copy serves until the new one does.
        child_migration_timeout: Duration,
        /// How long the old copy buffers messages while the outcome of its move is unknown. After that they fail as not
        /// handled. Default 5 s.
        retention: Duration,
    },
    /// Each node starts the children that it owns and stops the others, without coordination. A child may briefly have
    /// no copy, or two.
    Autonomous,
    /// A custom strategy, which chooses cold or hot swap for each child.
    Custom(Arc<dyn Migrate>),
}

/// The resolved migration settings for one child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MoveSettings {
    /// The new copy is up before the old one stops.
    pub(crate) is_hot: bool,
    pub(crate) hands_over: bool,
    /// How long a copy may take to provide a snapshot, or to accept one.
    pub(crate) query_timeout: Duration,
    /// The timeout within which a move must be committed.
    pub(crate) commit_timeout: Option<Duration>,
    /// How long the old copy buffers messages while the outcome of its move is unknown.
    pub(crate) retention: Option<Duration>,
    /// How long the state of an ended copy is kept.
    pub(crate) state_ttl: Duration,
}

impl Default for Migration {
    fn default() -> Self {
        Migration::cold_swap()
    }
}

impl Migration {
    /// Cold swap with handover, all options at their defaults.
    #[must_use]
    pub const fn cold_swap() -> Self {
        Migration::ColdSwap {
            handover: true,
            state_ttl: Duration::from_secs(30),
            state_query_timeout: Duration::from_secs(5),
        }
    }

    /// Hot swap with handover, all options at their defaults.
    #[must_use]
    pub const fn hot_swap() -> Self {
        Migration::HotSwap {
            handover: true,
            state_query_timeout: Duration::from_secs(5),
            child_migration_timeout: Duration::from_secs(10),
            retention: Duration::from_secs(5),
        }
    }

    /// Turns handover on, as it is by default. Has no effect on `Autonomous` and `Custom`.
    #[must_use]
    pub fn with_handover(mut self) -> Self {
        if let Migration::ColdSwap { handover, .. } | Migration::HotSwap { handover, .. } = &mut self {
            *handover = true;
        }
        self
    }

    /// Turns handover off, so that a child starts afresh whenever it moves. Has no effect on `Autonomous` and `Custom`.
    #[must_use]
    pub const fn without_handover(mut self) -> Self {
        if let Migration::ColdSwap { handover, .. } | Migration::HotSwap { handover, .. } = &mut self {
            *handover = false;
        }
        self
    }

    /// Whether this strategy has handover. False for a custom strategy, which decides for each child.
    #[must_use]
    pub fn hands_over(&self) -> bool {
        matches!(self, Migration::ColdSwap { handover: true, .. } | Migration::HotSwap { handover: true, .. })
    }

    /// # Errors
    /// Names the first option that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        match self {
            Migration::ColdSwap { state_ttl, state_query_timeout, .. } => {
                check_duration("migration.state_ttl", *state_ttl)?;
                check_duration("migration.state_query_timeout", *state_query_timeout)
            }
            Migration::HotSwap { state_query_timeout, child_migration_timeout, retention, .. } => {
                check_duration("migration.state_query_timeout", *state_query_timeout)?;
                check_duration("migration.child_migration_timeout", *child_migration_timeout)?;
                check_duration("migration.retention", *retention)
            }
            Migration::Autonomous | Migration::Custom(_) => Ok(()),
        }
    }

    /// Resolves the migration settings for one child. Only a custom strategy calls `child` to get the spec.
    pub(crate) fn move_settings<'a>(&self, child: impl FnOnce() -> Option<&'a ChildSpec>) -> MoveSettings {
        let Migration::Custom(own) = self else { return self.builtin_settings() };
        match child().map(|child| own.way(child)) {
            Some(builtin @ (Migration::ColdSwap { .. } | Migration::HotSwap { .. })) => {
                builtin.builtin_settings().with_min_timeouts(MIN_MIGRATION_TIMEOUT)
            }
            _ => COLD_SWAP,
        }
    }

    fn builtin_settings(&self) -> MoveSettings {
        match *self {
            Migration::ColdSwap { handover, state_ttl, state_query_timeout } => {
                MoveSettings { hands_over: handover, query_timeout: state_query_timeout, state_ttl, ..COLD_SWAP }
            }
            Migration::HotSwap { handover, state_query_timeout, child_migration_timeout, retention } => MoveSettings {
                is_hot: true,
                hands_over: handover,
                query_timeout: state_query_timeout,
                commit_timeout: Some(child_migration_timeout),
                retention: Some(retention),
                state_ttl: child_migration_timeout,
            },
            Migration::Autonomous => {
                MoveSettings { query_timeout: Duration::ZERO, state_ttl: Duration::ZERO, ..COLD_SWAP }
            }
            Migration::Custom(_) => COLD_SWAP,
        }
    }
}

/// The lower bound for every timeout that a custom migration strategy returns.
const MIN_MIGRATION_TIMEOUT: Duration = Duration::from_millis(1);

/// Cold swap without handover.
const COLD_SWAP: MoveSettings = MoveSettings {
    is_hot: false,
    hands_over: false,
    query_timeout: Duration::from_secs(5),
    commit_timeout: None,
    retention: None,
    state_ttl: Duration::from_secs(30),
};

impl MoveSettings {
    fn with_min_timeouts(self, span: Duration) -> Self {
        Self {
            query_timeout: self.query_timeout.max(span),
            commit_timeout: self.commit_timeout.map(|limit| limit.max(span)),
            retention: self.retention.map(|retention| retention.max(span)),
            state_ttl: self.state_ttl.max(span),
            ..self
        }
    }
}

/// How changes reach the other members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Synchronization {
    /// Every change is broadcast. Members periodically compare their registries (anti-entropy) to recover lost changes.
    PubSub {
        /// How often members compare and repair their registries (anti-entropy). Default 15 s.
        sync_interval: Duration,
    },
    /// A change goes to some members, which forward it. Each member periodically compares its registry with those of a
    /// few other members to recover lost changes.
    Gossip {
        /// How often members compare and repair their registries (anti-entropy). Default 15 s.
        sync_interval: Duration,
        /// To how many members each member sends a change. Default 3.
        recipients: u32,
    },
    /// A custom strategy chooses the recipients of each change. Each member periodically compares its registry with
    /// those of all other members.
    Custom(Arc<dyn Synchronize>),
}

impl Default for Synchronization {
    fn default() -> Self {
        Synchronization::PubSub { sync_interval: Duration::from_secs(15) }
    }
}

impl Synchronization {
    /// Gossip with default options.
    #[must_use]
    pub const fn gossip() -> Self {
        Synchronization::Gossip { sync_interval: Duration::from_secs(15), recipients: 3 }
    }

    /// The gossip fan-out: how many members each member sends changes to and compares registries with. `None` for
    /// [`Synchronization::PubSub`] and custom strategies.
    #[must_use]
    pub fn recipients(&self) -> Option<usize> {
        match self {
            Synchronization::PubSub { .. } | Synchronization::Custom(_) => None,
            Synchronization::Gossip { recipients, .. } => Some(*recipients as usize),
        }
    }

    /// Whether recipients forward changes.
    #[must_use]
    pub fn passes_on(&self) -> bool {
        !matches!(self, Synchronization::PubSub { .. })
    }

    /// How often members compare and repair their registries (anti-entropy).
    #[must_use]
    pub fn sync_interval(&self) -> Duration {
        match self {
            Synchronization::PubSub { sync_interval } | Synchronization::Gossip { sync_interval, .. } => *sync_interval,
            Synchronization::Custom(strategy) => strategy.sync_interval(),
        }
    }

    /// # Errors
    /// Names the first option that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        check_duration("synchronization.sync_interval", self.sync_interval())?;
        match self {
            Synchronization::PubSub { .. } | Synchronization::Custom(_) => Ok(()),
            Synchronization::Gossip { recipients, .. } => {
                check_range("synchronization.recipients", *recipients, 1, 1_024)
            }
        }
    }
}

/// The behaviour of a hub during a network partition.
///
/// # Example
///
/// By default both sides of a partition serve, so a child can run twice. In this hub of three nodes, only a side with
/// two of them serves.
///
/// ```
/// # use process_hub_core::config::{HubConfig, Partition};
/// let mut config = HubConfig::new("games".parse()?);
/// assert_eq!(config.partition, Partition::Divergence);
///
/// config.set("partition", "majority:3")?;
/// assert_eq!(config.partition, Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true });
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Partition {
    /// Each side of a partition keeps serving independently.
    #[default]
    Divergence,
    /// A side with fewer than `quorum_size` members stops serving.
    StaticQuorum {
        /// How many members a side needs. The hub admits at most `2 * quorum_size - 1` node names, because with more,
        /// two sides could both have a quorum.
        quorum_size: u32,
        /// Whether the quorum is required from startup. If false, a node serves even before it has first seen a quorum,
        /// so a child can run twice. Default true.
        startup_confirm: bool,
    },
    /// A side stops serving if it loses too many of its members within `threshold_time`. Not safe against split brain:
    /// a slow enough loss looks like a smaller cluster.
    DynamicQuorum {
        /// The share of members, in percent, that must be connected.
        quorum_size: u32,
        /// How long a lost member still counts toward the cluster's size. Default 30 s.
        threshold_time: Duration,
    },
    /// A side stops serving unless it has a majority of the largest cluster size ever seen.
    MajorityQuorum {
        /// The minimum assumed cluster size. Safe only if it is the true size, so it has no default.
        initial_cluster_size: u32,
        /// Whether the assumed cluster size grows as members join. If false, members beyond that size are not admitted.
        /// Default true.
        track_max_size: bool,
    },
    /// A custom rule.
    Custom(Arc<dyn Tolerate>),
}

impl Partition {
    /// The default `threshold_time` of [`Partition::DynamicQuorum`].
    pub(super) const DEFAULT_THRESHOLD_TIME: Duration = Duration::from_secs(30);

    /// Whether this strategy uses leases (time-limited permissions to serve) to ensure that only one side of a
    /// partition serves.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        matches!(self, Partition::StaticQuorum { .. } | Partition::MajorityQuorum { .. })
    }

    /// # Errors
    /// Names the first option that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        match self {
            Partition::Divergence | Partition::Custom(_) => Ok(()),
            Partition::StaticQuorum { quorum_size, .. } => check_range("partition.quorum_size", *quorum_size, 1, 1_024),
            Partition::DynamicQuorum { quorum_size, threshold_time } => {
                check_range("partition.quorum_size", *quorum_size, 1, 100)?;
                check_duration("partition.threshold_time", *threshold_time)
            }
            Partition::MajorityQuorum { initial_cluster_size, .. } => {
                check_range("partition.initial_cluster_size", *initial_cluster_size, 1, 1_024)
            }
        }
    }
}

fn check_range(field: &'static str, value: u32, least: u32, most: u32) -> Result<(), ConfigError> {
    if (least..=most).contains(&value) {
        return Ok(());
    }
    Err(ConfigError::new(field, value, &alloc::format!("must be from {least} to {most}")))
}
