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

/// The configuration of a hub. Its [`HubConfig::shared_fields`] are a wish: a node joins under the hub's values, which
/// change once all members wish the same. All other fields are each node's own.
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
    /// What happens during a partition.
    #[serde(with = "as_text")]
    pub partition: Partition,
    /// How many children may be moving away from this node at once, at least 1. A move counts until the child serves
    /// elsewhere. Default 256; lower it if moves are expensive. It does not limit failover or `Autonomous` moves.
    pub concurrent_moves: u32,
    /// How many restarts of one child are allowed within `restart_window`. Default 100.
    pub max_restarts: u32,
    /// The window of the restart intensity. Default 4 s.
    pub restart_window: Duration,
    /// The first restart of a child is immediate; later ones within the window wait this long, doubling. Default 10 ms.
    pub restart_backoff: Duration,
    /// How long an instance may take to stop. Default 5 s.
    pub stop_timeout: Duration,
    /// How long a member may keep a view from completing before it leaves this hub's view until it answers again.
    /// Default 5 s.
    pub barrier_timeout: Duration,
    /// The duration of a quorum's lease, counted from its request. Default 3 s. A third of it must cover a round trip.
    /// A lost member is replaced after `lease` + `stop_timeout` + `pause_bound`.
    pub lease: Duration,
    /// The longest time that a node's process may stand still without two nodes serving one child. Default 1 s.
    pub pause_bound: Duration,
    /// How much faster or slower than another a node's clock may run, in millionths. Default 200.
    pub clock_drift_ppm: u32,
    /// Declares that no node of this name was ever a member of the hub. Default false.
    ///
    /// Without it, the node counts in a quorum only after it has waited out old leases and recovered the quorum's
    /// state. If it has no addresses to join, it also waits for other nodes to find it.
    pub first_start: bool,
    /// For how many earlier incarnations of a node, among those that declared children, the hub tracks single starts
    /// (about 30 bytes each). Older ones are compacted. A start is lost if the only nodes that know it first meet the
    /// others after more incarnations than this. Default 8.
    pub past_lives: u32,
    /// How long a node that has restored children waits for other nodes before it starts them. The wait ends when it
    /// finds an active member. Default 10 s.
    pub recovery_grace: Duration,
    /// Overrides [`limits::WINDOW`] and shrinks batches, so that small simulations reach the limit.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub window: Option<usize>,
    /// Overrides [`limits::SLICE`] and [`limits::PASS`], so that small simulations need several steps.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub slice: Option<usize>,
    /// How many starts a part of what is saved has, in place of some thousand.
    #[cfg(feature = "buggify")]
    #[serde(skip)]
    pub part: Option<usize>,
    /// A deliberate defect.
    #[cfg(feature = "sabotage")]
    #[serde(skip)]
    pub sabotage: Option<Sabotage>,
}

/// A deliberate defect of a hub, to show that an oracle catches it. Each has been the defect of a known system.
#[cfg(feature = "sabotage")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sabotage {
    /// Merging with a peer forgets that a start was removed.
    ForgetRemoval,
    /// Who owns a child depends on the order in which this node met the members.
    RingInJoinOrder,
    /// Batches of an earlier incarnation of a member are applied as if the present one had sent them.
    AcceptOldBoot,
    /// A member that is taken to be down has its rows removed for good: its stream goes on where it was when it is back,
    /// as if they had only been hidden.
    RetractInsteadOfFilter,
    /// The context of an incarnation that has ended is compacted although others may have seen more of it.
    CompactEarly,
    /// A copy whose state was taken goes on handling messages.
    SnapshotBeforeFreeze,
    /// The old copy is ended when the time of its move is up, whatever has become of the new one.
    EndOnUnknownOutcome,
    /// A copy that stood by in a move that was given up stays, and is given the state of the next.
    ReuseStandby,
    /// A copy that has ended takes its state with it.
    ForgetState,
    /// A node that acts by itself starts a copy that it has just ended, and does not own: of one child in eight.
    FlipFlop,
    /// A child is started twice on its node.
    StartTwice,
    /// An owner starts its copy whatever copies others have.
    IgnoreClaims,
    /// A copy that belongs elsewhere is never ended.
    NeverYield,
    /// A temporary child is restarted.
    RestartTemporary,
    /// Half of a quorum is enough.
    HalfAQuorum,
    /// A hub that has its quorum back stays locked.
    NeverUnlock,
    /// Each copy is given the token of the one before.
    RepeatTokens,
    /// A first owner promotes its copy while another one is active.
    PromoteEarly,
    /// No copy is ever promoted.
    NeverPromote,
    /// A child whose nodes were named goes where the ring says.
    IgnoreMapping,
    /// The end of a copy is not told.
    SilentEnd,
    /// Rows of members that are gone are shown until they are swept.
    ShowGone,
    /// What opens a stream replaces what is newer.
    OlderRowsWin,
    /// A node tells rows of others as its own.
    Parrot,
    /// A stop removes all starts of a name, those too that it cannot have seen.
    StopUnseen,
    /// A request is answered twice.
    AnswerTwice,
    /// A start is answered as soon as the child is about to start.
    AnswerEarly,
    /// That children are about to start is told after they were started.
    HookLate,
    /// A child that is up is told of twice.
    HookTwice,
    /// A child that was stopped goes on where it runs.
    NeverStop,
    /// A message is handed to its child twice.
    DeliverTwice,
    /// A node tells everybody what it remembers whenever it looks at its clock.
    Chatter,
    /// A tick tells of the same change thousands of times.
    Shout,
    /// There is always something left to do.
    NeverRest,
    /// A look at the clock has the whole registry gone through for each member.
    LookAround,
    /// What has come already is applied again.
    ApplyAgain,
    /// What a node has granted to members that are gone is forgotten at once.
    ForgetGrants,
    /// A copy that stands by goes on doing so although its move was given up.
    KeepStandby,
    /// A copy that stood by serves with what it had read while its predecessor went on.
    ServeUnread,
    /// What runs where the lease has run out is let run.
    NeverLock,
    /// A copy whose move has failed is not let go on.
    StayFrozen,
    /// A node ends and starts a child now and then although nothing has changed.
    Unrest,
    /// A node keeps all that it was ever told.
    Hoard,
    /// A start is answered before another member knows of it.
    AnswerAlone,
    /// When a node compares depends on what other nodes of the same process have done.
    OutsideState,
    /// A member with other settings counts in a complete view.
    LetIn,
    /// What was lost of a state on its way is not said again.
    SayOnce,
    /// A call that waits for its child is not tried again when the child is there.
    KeepWaiting,
    /// Now and then a message is dropped as if it had come before.
    Deaf,
    /// Rows that are swept out go on counting for the starts that they carried out.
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
    /// What a node has granted is over sooner than it may be: a fifth of the lease is missing.
    ShortLease,
    /// A fifth of the time that a child may take to end is missing there.
    ShortStop,
    /// A fifth of the time that a node may stand still is missing there.
    ShortPause,
    /// Clocks are taken to be right there.
    IgnoreDrift,
    /// Answers of children are not passed on for others.
    KeepAnswers,
    /// Where the load balancer's leader is gone there is none until the next change of the members.
    MissLeader,
    /// A node takes no note of the tokens that others hand out.
    IgnoreTokens,
    /// Of the nodes that were named for a child only the first counts.
    OneOfMapping,
    /// The last part of what is saved claims all that was seen by then, and not only what was seen as the first was made.
    ClaimLater,
    /// What a member had seen that was lost in the middle of a comparison counts as compared.
    CountBrokenOff,
}

#[cfg(feature = "sabotage")]
impl Sabotage {
    /// All of them.
    pub const ALL: [Sabotage; 65] = [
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
    ];
}

impl HubConfig {
    /// How many bytes a member can be sent at one time, and not acknowledge.
    pub(crate) fn window(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.window.unwrap_or(limits::WINDOW);
        #[cfg(not(feature = "buggify"))]
        limits::WINDOW
    }

    /// How many children of requests one step looks at, and how many it lists for a member.
    pub(crate) fn slice(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::SLICE);
        #[cfg(not(feature = "buggify"))]
        limits::SLICE
    }

    /// How many starts a part of what is saved has.
    pub(crate) fn part(&self) -> usize {
        let usual = self.slice().div_ceil(2);
        #[cfg(feature = "buggify")]
        return self.part.unwrap_or(usual);
        #[cfg(not(feature = "buggify"))]
        usual
    }

    /// How many children a change of the view is worked out for one by one.
    pub(crate) fn few(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::FEW);
        #[cfg(not(feature = "buggify"))]
        limits::FEW
    }

    /// How many children one step looks at because the view has changed.
    pub(crate) fn pass(&self) -> usize {
        #[cfg(feature = "buggify")]
        return self.slice.unwrap_or(limits::PASS);
        #[cfg(not(feature = "buggify"))]
        limits::PASS
    }

    /// The defaults.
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
