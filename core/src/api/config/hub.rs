//! The configuration of a hub.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::strategy::{Distribution, Migration, Partition, Redundancy, Synchronization};
use super::{ConfigError, check_duration, limits, stored};
use crate::id::HubId;
use crate::util::hash::stable_hash;
#[cfg(feature = "sabotage")]
use crate::util::sabotage::Sabotage;

/// The most nodes of a small hub.
const MAX_SMALL_HUB_NODES: usize = 8;

/// The configuration of a hub: its name, its five strategies, and its timeouts. The defaults suit a first program.
///
/// ```
/// # use process_hub_core::config::{HubConfig, Migration};
/// let mut config = HubConfig::new("games".parse()?);
/// config.migration = Migration::hot_swap();
/// // `set` takes the text of a flag or a file.
/// config.set("partition", "majority:3")?;
///
/// config.check()?;
/// assert!(config.set("partition", "most").is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// For the [`HubConfig::shared_fields`], the configuration holds only the values that this node would like
/// (its *wish*). The node joins with the hub's current values, which change once all members want the same new ones.
/// All other fields are local to each node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HubConfig {
    /// Its name.
    pub id: HubId,
    /// Which node each child belongs to.
    #[serde(with = "stored")]
    pub distribution: Distribution,
    /// How many copies run.
    #[serde(with = "stored")]
    pub redundancy: Redundancy,
    /// How a child moves, and whether its state moves too.
    #[serde(with = "stored")]
    pub migration: Migration,
    /// How changes reach the other members.
    #[serde(with = "stored")]
    pub synchronization: Synchronization,
    /// Which side serves during a network partition.
    #[serde(with = "stored")]
    pub partition: Partition,
    /// How many children may be moving away from this node at once, at least 1. A move counts until the child serves
    /// elsewhere. Default 256; lower it if moves are expensive. It does not limit failover or `Autonomous` moves.
    pub concurrent_moves: u32,
    /// How many restarts of one child are allowed within `restart_window`. Default 100.
    pub max_restarts: u32,
    /// The period over which `max_restarts` counts the restarts of a child. Default 4 s.
    pub restart_window: Duration,
    /// The delay before a child's second restart within `restart_window`; it doubles for each further restart. The
    /// first restart is immediate. Default 10 ms.
    pub restart_backoff: Duration,
    /// How long an instance may take to stop. Default 5 s.
    pub stop_timeout: Duration,
    /// How long the hub waits for a member to confirm a new view (the hub's list of members). After that, the member is
    /// left out of the view until it answers again. A large hub waits up to eight times as long while most of its members
    /// answer slowly. Default 5 s.
    pub barrier_timeout: Duration,
    /// How long a lease (a quorum's permission for a node to serve) lasts, counted from when it was requested. Default
    /// 3 s. A network round trip must fit into a third of this time. A lost member's children are taken over after
    /// `lease` + `stop_timeout` + `pause_bound`.
    pub lease: Duration,
    /// The longest pause of a node's process that the hub tolerates. After a longer pause, two nodes may serve the same
    /// child. Default 1 s.
    pub pause_bound: Duration,
    /// The maximum drift between two nodes' clocks, in parts per million. Default 1,000.
    pub clock_drift_ppm: u32,
    /// Declares that no node of this name was ever a member of the hub. Default false.
    ///
    /// If false, the node counts in a quorum only after old leases (time-limited permissions to serve) have expired and
    /// it has recovered the quorum's state. If it has no addresses to join, it also waits for other nodes to find it.
    /// It does not create a new cluster while a running node rejects it, or while a host name to join is unresolved.
    pub first_start: bool,
    /// For how many past incarnations (runs between restarts) of each node the hub remembers the individual child
    /// starts made by that node, at about 30 bytes each. Only incarnations that started children count, and older ones
    /// are compacted to one number. A start is lost if the only nodes that know of it stay cut off for more
    /// incarnations than this. Default 8.
    pub past_lives: u32,
    /// How long a node that has restored children from disk waits for other nodes before it starts those children. The
    /// wait ends early when the node finds an active member, or when all nodes recorded on the disks are back. Default
    /// 10 s.
    ///
    /// After an outage in which all members lost the quorum, children with handover wait equally long for the nodes
    /// that hold their states.
    pub recovery_grace: Duration,
    /// Overrides [`limits::WINDOW`] and shrinks batches, message buffers and the memory budget for states in proportion,
    /// so that small simulations reach these limits.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub window: Option<usize>,
    /// Overrides [`limits::SLICE`] and [`limits::PASS`], so that small simulations need several steps. They then also
    /// merge changes of the view, as large hubs do.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub slice: Option<usize>,
    /// Overrides how many child starts are saved in each part of the on-disk state, normally a few thousand.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub part: Option<usize>,
    /// A defect to inject on purpose, to show that tests catch it.
    #[cfg(feature = "sabotage")]
    #[serde(skip)]
    pub sabotage: Option<Sabotage>,
}

impl HubConfig {
    /// The limit on unacknowledged bytes sent to one member.
    pub(crate) fn send_window(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.window.unwrap_or(limits::WINDOW);
        #[cfg(not(feature = "buggify"))]
        limits::WINDOW
    }

    /// A limit on memory, at least 1. It is `usual` unless a simulation has a small window.
    pub(crate) fn scaled_limit(&self, usual: usize) -> usize {
        (usual / (limits::WINDOW / self.send_window().max(1)).max(1)).max(1)
    }

    /// The most children that one step processes for start and stop requests, or includes when it sends the list of
    /// this node's instances to a member.
    pub(crate) fn children_per_slice(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::SLICE);
        #[cfg(not(feature = "buggify"))]
        limits::SLICE
    }

    /// How many child starts are saved in each part of the on-disk state.
    pub(crate) fn saved_part_len(&self) -> usize {
        let usual = self.children_per_slice().div_ceil(2);
        #[cfg(feature = "buggify")]
        return self.part.unwrap_or(usual);
        #[cfg(not(feature = "buggify"))]
        usual
    }

    /// Up to this number of children, a change of members checks each child's placement instead of comparing the old
    /// and new hash rings.
    pub(crate) fn full_scan_limit(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::FEW);
        #[cfg(not(feature = "buggify"))]
        limits::FEW
    }

    /// The most children whose placement one step rechecks after a change of members.
    pub(crate) fn rechecks_per_step(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::PASS);
        #[cfg(not(feature = "buggify"))]
        limits::PASS
    }

    /// The size of a hub of `nodes` nodes, if that is so large that a message from each node to each other is costly.
    /// A simulation with a small slice counts each node four times.
    pub(crate) fn size_if_large(&self, nodes: usize) -> Option<usize> {
        #[cfg(feature = "buggify")]
        let nodes = if self.slice.is_some() { nodes * 4 } else { nodes };
        (nodes > MAX_SMALL_HUB_NODES).then_some(nodes)
    }

    /// A configuration with default settings for the hub `id`.
    #[must_use]
    pub fn new(id: HubId) -> Self {
        Self {
            id,
            distribution: Distribution::default(),
            redundancy: Redundancy::default(),
            migration: Migration::default(),
            synchronization: Synchronization::default(),
            partition: Partition::default(),
            concurrent_moves: 256,
            max_restarts: 100,
            restart_window: Duration::from_secs(4),
            restart_backoff: Duration::from_millis(10),
            stop_timeout: Duration::from_secs(5),
            barrier_timeout: Duration::from_secs(5),
            lease: Duration::from_secs(3),
            pause_bound: Duration::from_secs(1),
            clock_drift_ppm: 1_000,
            first_start: false,
            past_lives: 8,
            recovery_grace: Duration::from_secs(10),
            #[cfg(feature = "buggify")]
            window: None,
            #[cfg(feature = "buggify")]
            slice: None,
            #[cfg(feature = "buggify")]
            part: None,
            #[cfg(feature = "sabotage")]
            sabotage: None,
        }
    }

    /// Whether the states of this hub's children move with them. That is so by default, but never with replicas, since
    /// handover moves the state of one copy. False for a custom migration, which decides for each child.
    #[must_use]
    pub fn hands_over(&self) -> bool {
        self.migration.hands_over() && !self.redundancy.is_several()
    }

    /// The migration that a hub with this configuration uses.
    pub(crate) fn migration_in_effect(&self) -> Migration {
        let migration = self.migration.clone();
        if self.hands_over() { migration } else { migration.without_handover() }
    }

    /// # Errors
    /// Names the first field that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.distribution.check()?;
        self.redundancy.check()?;
        self.migration.check()?;
        self.synchronization.check()?;
        self.partition.check()?;

        if self.concurrent_moves == 0 {
            return Err(ConfigError::new("concurrent_moves", 0, "must be at least 1: nothing could ever move"));
        }

        check_duration("restart_window", self.restart_window)?;
        check_duration("restart_backoff", self.restart_backoff)?;
        check_duration("stop_timeout", self.stop_timeout)?;
        check_duration("barrier_timeout", self.barrier_timeout)?;
        check_duration("lease", self.lease)?;
        check_duration("pause_bound", self.pause_bound)?;

        if self.clock_drift_ppm > 100_000 {
            let problem = "must be at most 100000: no clock is off by more than a tenth";
            return Err(ConfigError::new("clock_drift_ppm", self.clock_drift_ppm, problem));
        }

        Ok(())
    }

    /// The settings that nodes send to each other, as (field name, text for [`HubConfig::set`]). Only the
    /// [`HubConfig::shared_fields`] must be equal on all nodes.
    #[must_use]
    pub fn fields(&self) -> Vec<(SmolStr, SmolStr)> {
        let field = |name: &str, value: alloc::string::String| (SmolStr::new(name), SmolStr::new(value));
        alloc::vec![
            field("distribution", self.distribution.to_string()),
            field("redundancy", self.redundancy.to_string()),
            field("migration", self.migration_in_effect().to_string()),
            field("synchronization", self.synchronization.to_string()),
            field("partition", self.partition.to_string()),
            field("concurrent_moves", self.concurrent_moves.to_string()),
            field("max_restarts", self.max_restarts.to_string()),
            field("restart_window", format!("{:?}", self.restart_window)),
            field("restart_backoff", format!("{:?}", self.restart_backoff)),
            field("stop_timeout", format!("{:?}", self.stop_timeout)),
            field("barrier_timeout", format!("{:?}", self.barrier_timeout)),
            field("lease", format!("{:?}", self.lease)),
            field("pause_bound", format!("{:?}", self.pause_bound)),
            field("clock_drift_ppm", self.clock_drift_ppm.to_string()),
        ]
    }

    /// A hash of [`HubConfig::fields`].
    #[must_use]
    pub fn digest(&self) -> u64 {
        stored::shorten_all(self.fields()).iter().fold(0, |digest, (name, value)| {
            let text = format!("{digest:016x}{name}={value}");
            stable_hash(text.as_bytes())
        })
    }
}
