//! Deliberate defects, which simulations switch on to show that their oracles catch them.
//!
//! The code of a defect is guarded by `sabotaged!`. Every build checks its types, and only a build with the feature
//! `sabotage` can run it.

#![cfg_attr(not(feature = "sabotage"), allow(unreachable_pub, reason = "only the feature exports the defects"))]

use crate::config::HubConfig;

/// A hub's defect, for the parts that do not keep its configuration. It has no size without the feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct InjectedDefect(#[cfg(feature = "sabotage")] Option<Sabotage>);

#[cfg(feature = "sabotage")]
impl InjectedDefect {
    pub(crate) fn of(config: &HubConfig) -> Self {
        Self(config.sabotage)
    }

    pub(crate) fn is_sabotaged(self, by: Sabotage) -> bool {
        self.0 == Some(by)
    }
}

#[cfg(not(feature = "sabotage"))]
impl InjectedDefect {
    pub(crate) fn of(_: &HubConfig) -> Self {
        Self()
    }

    pub(crate) fn is_sabotaged(self, _: Sabotage) -> bool {
        false
    }
}

impl HubConfig {
    pub(crate) fn is_sabotaged(&self, by: Sabotage) -> bool {
        InjectedDefect::of(self).is_sabotaged(by)
    }
}

macro_rules! defects {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A deliberate defect of a hub, to show that a test oracle catches it. Each is modelled on a defect of a known
        /// system.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Sabotage {
            $($(#[$doc])* $name,)*
        }

        #[cfg(feature = "sabotage")]
        impl Sabotage {
            /// Every defect.
            pub const ALL: [Sabotage; [$(Sabotage::$name),*].len()] = [$(Sabotage::$name),*];
        }
    };
}

defects! {
    /// When a node merges a peer's registry into its own, it forgets which children were stopped.
    ForgetRemoval,
    /// A child's owner depends on the order in which this node met the members.
    RingInJoinOrder,
    /// Batches of changes that a member sent before it restarted are applied as if it had sent them afterwards.
    AcceptOldBoot,
    /// The registry entries of a member that is considered down are deleted instead of hidden. When the member returns,
    /// its stream of changes resumes at the old position, so the entries are not sent again.
    RetractInsteadOfFilter,
    /// The record of which child starts a node made before it restarted is compacted too early, while other members may
    /// have seen more of those starts.
    CompactEarly,
    /// A copy keeps handling messages after its snapshot was taken.
    SnapshotBeforeFreeze,
    /// The old copy is stopped when its move times out, even if the state of the new copy is unknown.
    EndOnUnknownOutcome,
    /// The standby of an aborted move is kept, and receives the state of the next move.
    ReuseStandby,
    /// The state of a copy that has ended is discarded instead of kept for its successor.
    ForgetState,
    /// Under autonomous migration, a node restarts a copy that it has just stopped and does not own. Affects one child
    /// in eight.
    FlipFlop,
    /// A child is started twice on its node.
    StartTwice,
    /// A child's owner starts a copy even if other members report that they already have one.
    IgnoreClaims,
    /// A copy that belongs on another node is never stopped.
    NeverYield,
    /// A child with `Restart::Temporary`, which must never be restarted, is restarted.
    RestartTemporary,
    /// A side of a partition serves with only half of the members that a quorum requires.
    HalfAQuorum,
    /// A hub that stopped serving when it lost its quorum does not resume after regaining it.
    NeverUnlock,
    /// Each copy gets the same fencing token as its predecessor.
    RepeatTokens,
    /// A child's primary owner makes its passive copy active while another copy is still active.
    PromoteEarly,
    /// No passive copy is ever made active.
    NeverPromote,
    /// A child is placed by consistent hashing even though the caller assigned it to specific nodes.
    IgnoreMapping,
    /// A node does not report that a copy has ended.
    SilentEnd,
    /// Lookups return the registry entries of departed members until those entries are cleaned up.
    ShowGone,
    /// The full list of instances that a member sends at the start of its stream of changes overwrites newer registry
    /// entries.
    OlderRowsWin,
    /// A node broadcasts other members' instances as if they were its own.
    Parrot,
    /// A stop request cancels every start of a child, including starts that the requesting node cannot have seen.
    StopUnseen,
    /// A request is answered twice.
    AnswerTwice,
    /// A start request is answered as soon as the child is about to start, instead of once it runs.
    AnswerEarly,
    /// Emits `PreChildrenStart` after the children were started.
    HookLate,
    /// Emits `ChildRegistered` twice.
    HookTwice,
    /// A stopped child keeps running.
    NeverStop,
    /// A message is handed to its child twice.
    DeliverTwice,
    /// On every tick, a node needlessly broadcasts its record of the quorum.
    Chatter,
    /// A tick reports the same registry change thousands of times.
    Shout,
    /// The hub always reports pending work, so it never goes idle.
    NeverRest,
    /// Every tick scans the whole registry once per member.
    LookAround,
    /// Duplicate batches are applied again.
    ApplyAgain,
    /// A node does not wait for the leases that it granted to departed members to expire.
    ForgetGrants,
    /// A standby is not stopped after its move was aborted.
    KeepStandby,
    /// A standby starts serving with possibly stale data, which it read while the old copy was still running.
    ServeUnread,
    /// Instances keep running after their node's lease has expired.
    NeverLock,
    /// A copy that was paused for a move is not resumed after the move has failed.
    StayFrozen,
    /// A node occasionally restarts a child although nothing has changed.
    Unrest,
    /// A node keeps every message that it receives, which leaks memory.
    Hoard,
    /// A start request is answered before any other member knows of the start.
    AnswerAlone,
    /// The timing of the periodic registry comparison (anti-entropy) depends on global state shared by all nodes in the
    /// process.
    OutsideState,
    /// A member is admitted to the hub although it differs in the settings that all members must agree on.
    LetIn,
    /// Lost chunks of a state transfer are not retransmitted.
    SayOnce,
    /// A call that waits for its child is not retried when the child comes up.
    KeepWaiting,
    /// Some calls are dropped as if they were duplicates.
    Deaf,
    /// Registry entries of departed members are still counted as instances after they have been cleaned up.
    Miscount,
    /// A copy is stopped although no other node can take the child over.
    EndUntaken,
    /// A stop request stays unanswered after the child's copy has ended.
    KeepStopsOpen,
    /// One change in eight is not acknowledged the first time.
    AnswerLate,
    /// A draining node keeps its children instead of moving them to other nodes.
    KeepDrained,
    /// A cordoned node still starts new children.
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
    /// When the caller assigns a child to several nodes, only the first node is used.
    OneOfMapping,
    /// The state saved to disk carries the current causal context, instead of the context from when the save began.
    ClaimLater,
    /// When a member is lost in the middle of a registry comparison, its causal context is merged as if the comparison
    /// had finished.
    CountBrokenOff,
    /// Every node that receives a get-or-start request starts the child itself, instead of forwarding the request to a
    /// single node.
    EveryStarter,
    /// A get-or-start request reports a child as found when the child is in the registry but not running.
    FindEarly,
}
