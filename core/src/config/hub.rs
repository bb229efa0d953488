//! The configuration of a hub.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::strategy::{Distribution, Migration, Partition, Redundancy, Synchronization};
use super::{ConfigError, as_text, limits, positive};
use crate::hashing::stable_hash;
use crate::id::HubId;

/// The configuration of a hub. The [`HubConfig::shared_fields`] are only this node's desired values, its *wish*: the
/// node joins under the hub's current values, which change once all members want the same. All other fields are local
/// to each node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HubConfig {
    /// Its name.
    pub id: HubId,
    /// Which node each child belongs to.
    #[serde(with = "as_text")]
    pub distribution: Distribution,
    /// How many copies run.
    #[serde(with = "as_text")]
    pub redundancy: Redundancy,
    /// How a child moves.
    #[serde(with = "as_text")]
    pub migration: Migration,
    /// How changes reach the other members.
    #[serde(with = "as_text")]
    pub synchronization: Synchronization,
    /// Which side serves during a network partition.
    #[serde(with = "as_text")]
    pub partition: Partition,
    /// How many children may be moving away from this node at once, at least 1. A move counts until the child serves
    /// elsewhere. Default 256; lower it if moves are expensive. It does not limit failover or `Autonomous` moves.
    pub concurrent_moves: u32,
    /// How many restarts of one child are allowed within `restart_window`. Default 100.
    pub max_restarts: u32,
    /// The period over which `max_restarts` counts the restarts of a child. Default 4 s.
    pub restart_window: Duration,
    /// The first restart of a child is immediate; later ones within the window wait this long, doubling. Default 10 ms.
    pub restart_backoff: Duration,
    /// How long an instance may take to stop. Default 5 s.
    pub stop_timeout: Duration,
    /// How long the hub waits for a member to confirm a new view. After that, the member is left out of this hub's view
    /// until it answers again. Default 5 s.
    pub barrier_timeout: Duration,
    /// The duration of a quorum's lease, counted from when it was requested. Default 3 s. A network round trip must fit
    /// into a third of it. A lost member is replaced after `lease` + `stop_timeout` + `pause_bound`.
    pub lease: Duration,
    /// The longest pause of a node's process that the hub tolerates. After a longer pause, two nodes may serve the same
    /// child. Default 1 s.
    pub pause_bound: Duration,
    /// The maximum drift between two nodes' clocks, in parts per million. Default 200.
    pub clock_drift_ppm: u32,
    /// Declares that no node of this name was ever a member of the hub. Default false.
    ///
    /// If false, the node counts in a quorum only after old leases have expired and it has recovered the quorum's
    /// state. If it has no addresses to join, it also waits for other nodes to find it. Nor does it create a new
    /// cluster while a running node rejects it, or while a host name to join is unresolved.
    pub first_start: bool,
    /// For how many past incarnations of each node the hub remembers individual starts (about 30 bytes each). Only
    /// incarnations that declared children count, and older ones are compacted to one number. If the only nodes that
    /// know a start are cut off from the others for more incarnations than this, that start is lost. Default 8.
    pub past_lives: u32,
    /// How long a node that has restored children waits for other nodes before it starts those children. The wait ends
    /// when it finds an active member, or when all nodes recorded on the disks are back. Default 10 s.
    ///
    /// After an outage that locked all members, children with handover wait equally long for the nodes that hold their
    /// states.
    pub recovery_grace: Duration,
    /// Overrides [`limits::WINDOW`] and shrinks batches, so that small simulations reach the limit.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub window: Option<usize>,
    /// Overrides [`limits::SLICE`] and [`limits::PASS`], so that small simulations need several steps.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub slice: Option<usize>,
    /// Overrides how many starts go into each part of the state that is saved to disk, normally a few thousand.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub part: Option<usize>,
    /// A deliberate defect.
    #[cfg(feature = "sabotage")]
    #[serde(skip)]
    pub sabotage: Option<Sabotage>,
}

/// A deliberate defect of a hub, to show that a test oracle catches it. Each is modelled on a defect of a known system.
#[cfg(feature = "sabotage")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sabotage {
    /// Merging with a peer forgets that a start was removed.
    ForgetRemoval,
    /// A child's owner depends on the order in which this node met the members.
    RingInJoinOrder,
    /// Batches from a member's earlier incarnation are applied as if its current one had sent them.
    AcceptOldBoot,
    /// The rows of a member that is considered down are deleted instead of hidden, yet its stream resumes at the old
    /// position when it returns.
    RetractInsteadOfFilter,
    /// The context of an incarnation that has ended is compacted although others may have seen more of it.
    CompactEarly,
    /// A copy keeps handling messages after its snapshot was taken.
    SnapshotBeforeFreeze,
    /// The old copy is stopped when its move times out, even if the state of the new copy is unknown.
    EndOnUnknownOutcome,
    /// The standby of an aborted move is kept and receives the state of the next move.
    ReuseStandby,
    /// The state of a copy that has ended is discarded instead of kept for its successor.
    ForgetState,
    /// Under autonomous migration, a node restarts a copy that it has just stopped and does not own. Affects one child
    /// in eight.
    FlipFlop,
    /// A child is started twice on its node.
    StartTwice,
    /// An owner starts its copy without regard to other members' claims.
    IgnoreClaims,
    /// A copy that belongs elsewhere is never ended.
    NeverYield,
    /// A temporary child is restarted.
    RestartTemporary,
    /// Half of a quorum is enough.
    HalfAQuorum,
    /// A hub stays locked after it regains its quorum.
    NeverUnlock,
    /// Each copy gets the same fencing token as its predecessor.
    RepeatTokens,
    /// A child's first owner promotes its copy while another copy is still active.
    PromoteEarly,
    /// No copy is ever promoted.
    NeverPromote,
    /// The hash ring places a child even though the caller mapped it to nodes.
    IgnoreMapping,
    /// A node does not report that a copy has ended.
    SilentEnd,
    /// Lookups return rows of departed members until those rows are swept.
    ShowGone,
    /// The initial listing of a stream overwrites newer rows.
    OlderRowsWin,
    /// A node broadcasts other members' rows as if they were its own.
    Parrot,
    /// A stop removes all starts of a child, including starts that its node cannot have seen.
    StopUnseen,
    /// A request is answered twice.
    AnswerTwice,
    /// A start is answered as soon as the child is about to start.
    AnswerEarly,
    /// Emits `PreChildrenStart` after the children were started.
    HookLate,
    /// Emits `ChildRegistered` twice.
    HookTwice,
    /// A stopped child keeps running.
    NeverStop,
    /// A message is handed to its child twice.
    DeliverTwice,
    /// On every tick, a node broadcasts what it remembers about the quorum.
    Chatter,
    /// A tick reports the same registry change thousands of times.
    Shout,
    /// The hub always reports pending work, so it never goes idle.
    NeverRest,
    /// Every tick scans the whole registry once per member.
    LookAround,
    /// Duplicate batches are applied again.
    ApplyAgain,
    /// A node does not wait out the leases that it granted to departed members.
    ForgetGrants,
    /// A standby keeps standing by after its move was aborted.
    KeepStandby,
    /// A standby starts serving with data that it read while its predecessor was still running.
    ServeUnread,
    /// Instances keep running after the lease has expired.
    NeverLock,
    /// A frozen copy is not resumed after its move has failed.
    StayFrozen,
    /// A node occasionally restarts a child although nothing has changed.
    Unrest,
    /// A node keeps every message that it receives, which leaks memory.
    Hoard,
    /// A start is answered before another member knows of it.
    AnswerAlone,
    /// The timing of anti-entropy depends on global state shared by all nodes in the process.
    OutsideState,
    /// A member whose shared settings differ from the hub's is counted in a complete view.
    LetIn,
    /// Lost chunks of a state transfer are not retransmitted.
    SayOnce,
    /// A call that waits for its child is not retried when the child comes up.
    KeepWaiting,
    /// Some calls are dropped as if they were duplicates.
    Deaf,
    /// Swept rows still count as instances of their starts.
    Miscount,
    /// A copy is ended although no node can take it.
    EndUntaken,
    /// A stop is not answered when its copy has ended.
    KeepStopsOpen,
    /// One change in eight is not acknowledged the first time.
    AnswerLate,
    /// A node that drains keeps its children.
    KeepDrained,
    /// A cordoned node starts new children.
    IgnoreCordon,
    /// A node waits a fifth of `lease` too little before it considers a granted lease expired.
    ShortLease,
    /// The wait for a granted lease to expire omits a fifth of `stop_timeout`.
    ShortStop,
    /// The wait for a granted lease to expire omits a fifth of `pause_bound`.
    ShortPause,
    /// The wait for a granted lease to expire ignores clock drift.
    IgnoreDrift,
    /// A relay drops call replies instead of forwarding them.
    KeepAnswers,
    /// When the load balancer's leader is gone, no new one is chosen until the next membership change.
    MissLeader,
    /// A node ignores the fencing tokens that other nodes issue.
    IgnoreTokens,
    /// Only the first of the nodes mapped to a child counts.
    OneOfMapping,
    /// Saved parts carry the current causal context instead of the context from when the save began.
    ClaimLater,
    /// The causal context of a member that is lost during anti-entropy is merged as if the round had finished.
    CountBrokenOff,
    /// Every node declares the child of a get-or-start itself, instead of forwarding the start to one node.
    EveryStarter,
    /// A get-or-start reports a child as found when it is declared but not running.
    FindEarly,
}

#[cfg(feature = "sabotage")]
impl Sabotage {
    /// Every defect.
    pub const ALL: [Sabotage; 67] = [
        Sabotage::ForgetRemoval,
        Sabotage::RingInJoinOrder,
        Sabotage::AcceptOldBoot,
        Sabotage::RetractInsteadOfFilter,
        Sabotage::CompactEarly,
        Sabotage::SnapshotBeforeFreeze,
        Sabotage::EndOnUnknownOutcome,
        Sabotage::ReuseStandby,
        Sabotage::ForgetState,
        Sabotage::FlipFlop,
        Sabotage::StartTwice,
        Sabotage::IgnoreClaims,
        Sabotage::NeverYield,
        Sabotage::RestartTemporary,
        Sabotage::HalfAQuorum,
        Sabotage::NeverUnlock,
        Sabotage::RepeatTokens,
        Sabotage::PromoteEarly,
        Sabotage::NeverPromote,
        Sabotage::IgnoreMapping,
        Sabotage::SilentEnd,
        Sabotage::ShowGone,
        Sabotage::OlderRowsWin,
        Sabotage::Parrot,
        Sabotage::StopUnseen,
        Sabotage::AnswerTwice,
        Sabotage::AnswerEarly,
        Sabotage::HookLate,
        Sabotage::HookTwice,
        Sabotage::NeverStop,
        Sabotage::DeliverTwice,
        Sabotage::Chatter,
        Sabotage::Shout,
        Sabotage::NeverRest,
        Sabotage::LookAround,
        Sabotage::ApplyAgain,
        Sabotage::ForgetGrants,
        Sabotage::KeepStandby,
        Sabotage::ServeUnread,
        Sabotage::NeverLock,
        Sabotage::StayFrozen,
        Sabotage::Unrest,
        Sabotage::Hoard,
        Sabotage::AnswerAlone,
        Sabotage::OutsideState,
        Sabotage::LetIn,
        Sabotage::SayOnce,
        Sabotage::KeepWaiting,
        Sabotage::Deaf,
        Sabotage::Miscount,
        Sabotage::EndUntaken,
        Sabotage::KeepStopsOpen,
        Sabotage::AnswerLate,
        Sabotage::KeepDrained,
        Sabotage::IgnoreCordon,
        Sabotage::ShortLease,
        Sabotage::ShortStop,
        Sabotage::ShortPause,
        Sabotage::IgnoreDrift,
        Sabotage::KeepAnswers,
        Sabotage::MissLeader,
        Sabotage::IgnoreTokens,
        Sabotage::OneOfMapping,
        Sabotage::ClaimLater,
        Sabotage::CountBrokenOff,
        Sabotage::EveryStarter,
        Sabotage::FindEarly,
    ];
}

impl HubConfig {
    /// The limit on unacknowledged bytes sent to one member.
    pub(crate) fn window(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.window.unwrap_or(limits::WINDOW);
        #[cfg(not(feature = "buggify"))]
        limits::WINDOW
    }

    /// How many children one step processes for requests, and how many it lists when it sends its rows to a member.
    pub(crate) fn slice(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::SLICE);
        #[cfg(not(feature = "buggify"))]
        limits::SLICE
    }

    /// How many starts go into each part of the state that is saved to disk.
    pub(crate) fn part(&self) -> usize {
        let usual = self.slice().div_ceil(2);
        #[cfg(feature = "buggify")]
        return self.part.unwrap_or(usual);
        #[cfg(not(feature = "buggify"))]
        usual
    }

    /// Up to this number of children, a view change checks each child instead of comparing rings.
    pub(crate) fn few(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::FEW);
        #[cfg(not(feature = "buggify"))]
        limits::FEW
    }

    /// How many children one step reconciles after a view change.
    pub(crate) fn pass(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::PASS);
        #[cfg(not(feature = "buggify"))]
        limits::PASS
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
            clock_drift_ppm: 200,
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

    /// # Errors
    /// Names the first field that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.distribution.check()?;
        self.redundancy.check()?;
        self.migration.check()?;
        self.synchronization.check()?;
        self.partition.check()?;
        if self.migration.hands_over() && self.redundancy != Redundancy::Singularity {
            let value = format!("{:?}", self.redundancy);
            let problem = "handover moves the state of one copy: use Singularity, or a migration without handover";
            return Err(ConfigError::new("redundancy", value, problem));
        }
        if self.concurrent_moves == 0 {
            return Err(ConfigError::new("concurrent_moves", 0, "must be at least 1: nothing could ever move"));
        }
        positive("restart_window", self.restart_window)?;
        positive("restart_backoff", self.restart_backoff)?;
        positive("stop_timeout", self.stop_timeout)?;
        positive("barrier_timeout", self.barrier_timeout)?;
        positive("lease", self.lease)?;
        positive("pause_bound", self.pause_bound)?;
        if self.clock_drift_ppm > 100_000 {
            let problem = "must be at most 100000: no clock is off by more than a tenth";
            return Err(ConfigError::new("clock_drift_ppm", self.clock_drift_ppm, problem));
        }
        Ok(())
    }

    /// The fields that nodes exchange, as names and text. Only the [`HubConfig::shared_fields`] must be equal.
    #[must_use]
    pub fn fields(&self) -> Vec<(SmolStr, SmolStr)> {
        let field = |name: &str, value: alloc::string::String| (SmolStr::new(name), SmolStr::new(value));
        alloc::vec![
            field("distribution", self.distribution.to_string()),
            field("redundancy", self.redundancy.to_string()),
            field("migration", self.migration.to_string()),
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
        self.fields().iter().fold(0, |digest, (name, value)| {
            let text = format!("{digest:016x}{name}={value}");
            stable_hash(text.as_bytes())
        })
    }
}
