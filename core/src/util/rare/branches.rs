//! The rarely taken branches of the protocol. The record of those taken belongs to the thread, so it is not part of any
//! node's state.

extern crate std;

use core::cell::Cell;

macro_rules! branches {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Clone, Copy)]
        pub(crate) enum Branch {
            $($(#[$doc])* $name,)*
        }

        /// The names of all rare branches.
        pub const RARE_BRANCHES: &[&str] = &[$(stringify!($name),)*];
    };
}

branches! {
    // Quorum
    /// The hub loses its quorum.
    Locked,
    /// Locking the hub takes several steps, because there are more instances to end than one step handles.
    LockInSlices,
    /// A lease expires although the view still holds a quorum.
    LockByLease,
    /// A node delays announcing a view until it has waited out a lease that it granted to a node outside that view.
    MarkAwaitsFence,
    /// A leaver releases its lease while this node waits that lease out.
    ReleaseEndsFence,
    /// A node that counts towards the quorum refuses a lease to a node outside its view.
    LeaseRefused,
    /// A restarted node recovers the cluster's history from a quorum.
    RecoveredFromQuorum,
    /// No quorum remembers the latest fencing tokens, so a restarted node begins a new lineage (series) of tokens.
    LineageBegun,
    /// A newcomer is refused because the limit on node names leaves no place for it.
    PlaceRefused,
    /// A step lowers the size of the cluster.
    SizeLowered,
    /// An answer to a lease request must be sent again once the state that it depends on is saved to disk.
    AnswerAwaitsDisk,
    // Views
    /// A view changes while so many instances are starting that reporting them takes several steps.
    ClaimsInSlices,
    /// A member is dropped from the view because it did not announce in time that it has installed the view.
    SilentMemberDropped,
    /// A view ends while an order to start a child (a grant) is still pending, and may have been carried out.
    ViewEndsGrantToRun,
    /// A view gains a member that was already active before it knew of this node, as when a partition heals.
    SidesMeet,
    /// A member has announced a view with the same members under a higher epoch, so this node adopts that epoch.
    EpochFollowed,
    /// A node marks a view after it has held its mark, because changes came close together.
    HeldMarkReleased,
    /// A node delays leaving because a joining node still needs the set of declared children from it.
    LeaveDeferred,
    // Grants
    /// A child's home withdraws a pending order, or grant.
    GrantWithdrawn,
    /// A grant arrives from another view, or from a member that no longer decides where the child runs.
    GrantOfOtherView,
    /// A grant is dropped because the receiver's instance of the child has changed since the grant was issued.
    GrantForOtherClaim,
    /// An order to start a child has to wait because the limit on concurrent moves is reached.
    GrantAwaitsRoom,
    /// A member runs a child whose start has not yet reached the child's home.
    StartUnseenByHome,
    // Handover
    /// A standby has taken a state, and its source sends `Commit`.
    CommitSent,
    /// A node that kept states through a lock asks the members what they started meanwhile.
    HistoryAsked,
    /// A handover is aborted because the standby copy chosen to take over may hold an older state.
    StandbyAborted,
    /// A snapshot arrives after its move was given up.
    SnapshotTooLate,
    /// The copy that was to take over is lost after the handover's `Commit`, so the old, frozen copy resumes.
    FrozenCopyResumes,
    /// Like `FrozenCopyResumes`, but under leases, where a complete view must first show that the new copy has ended.
    ResumedUnderLeases,
    /// The node that was to take over a child has left the view, but may still hold a lease.
    SuccessorInDoubt,
    /// A copy that is frozen for a handover returns its buffered messages to their senders, since its `Commit` is still
    /// unanswered.
    CommitUnanswered,
    /// A state that was kept for a handover is dropped because no copy took it over in time.
    KeptStateExpires,
    /// A successor has failed, so its node refuses the child.
    SuccessorRefused,
    /// An instance has failed with a state that is kept on its own node, so the state waits there.
    StateWaits,
    /// A node takes the state of a leaving member as a deposit.
    StateDeposited,
    /// A successor has begun to serve, and is aborted because another copy serves by now.
    SuccessorOvertaken,
    /// A copy is offered a state that it has already merged.
    MergeOfferedAgain,
    /// A standby copy needs a new fencing token before it serves, because the view changed while it waited.
    TokenRenewedToServe,
    /// A child's state that was kept while the hub was locked proves to be the newest.
    LockedStateProven,
    /// A child's state that was kept while the hub was locked is dropped, because it may be stale.
    LockedStateDropped,
    // Synchronization
    /// A stop arrives before the start that it removes.
    StopBeforeStart,
    /// A child's assignment to nodes (its pin) arrives before the start that it belongs to.
    PinBeforeStart,
    /// A member's new stream of changes repeats instance records for which gossip has already delivered newer versions.
    RowBehindRumor,
    /// A superseded or forgotten incarnation sends a message.
    PastIncarnationRejected,
    /// All nodes have acknowledged one node's past incarnations, so those incarnations are closed (no longer tracked
    /// individually).
    IncarnationsClosed,
    // Restores
    /// The data restored from disk was saved under a boot number at least as high as the node's current one.
    DiskFromLaterBoot,
    /// A node that was ready as soon as it started goes back to joining after a restore, to wait for other nodes to
    /// restore from their disks.
    RestoreRejoins,
    // Requests
    /// A member reports an instance of a stopped child before all members know of the stop, so the stop request waits
    /// again.
    StopReopened,
    /// A node is lost while a stop request waits for an instance on that node to end.
    StopUnconfirmed,
    /// A start request times out before enough members have acknowledged it.
    StartUnrecorded,
    /// A get-or-start request reaches a node that is no longer responsible for starting that child.
    StarterHasChanged,
    /// The caller of an open get-or-start gives up.
    GetterCancelled,
}

const _: () = assert!(RARE_BRANCHES.len() <= u128::BITS as usize);

std::thread_local! {
    /// One bit for each branch.
    static TAKEN: Cell<u128> = const { Cell::new(0) };
}

pub(crate) fn record<const N: usize>(branch: Branch, conditions: [bool; N]) {
    if !conditions.contains(&false) {
        TAKEN.set(TAKEN.get() | 1 << branch as u32);
    }
}

/// The rare branches that nodes on this thread have taken since the last call.
pub fn take_rare_branches() -> impl Iterator<Item = &'static str> {
    let mut taken = TAKEN.take();
    core::iter::from_fn(move || {
        let name = RARE_BRANCHES.get(taken.trailing_zeros() as usize)?;
        taken &= taken - 1;
        Some(*name)
    })
}
