//! The rare branches, and their counters. These belong to the process, so they are no part of any node's state.

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

macro_rules! branches {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Clone, Copy)]
        pub(crate) enum Branch {
            $($(#[$doc])* $name,)*
        }

        const NAMES: &[&str] = &[$(stringify!($name),)*];
    };
}

branches! {
    // Quorum
    /// Locking the hub must end more instances than one step examines.
    LockInSlices,
    /// A lease expires although the view still holds a quorum.
    LockByLease,
    /// A view is not marked until the lease of an outsider has been waited out.
    MarkAwaitsFence,
    /// A leaver releases its lease while this node waits that lease out.
    ReleaseEndsFence,
    /// A node that counts is asked for a lease from outside its view.
    LeaseRefused,
    /// A restarted node reads its memory from a quorum.
    RecoveredFromQuorum,
    /// No quorum remembers the tokens, so a restarted node begins a lineage.
    LineageBegun,
    /// A newcomer gets no place among a limited number of names.
    PlaceRefused,
    /// A step lowers the size of the cluster.
    SizeLowered,
    /// A vote is repeated once the disk holds its promise.
    AnswerAwaitsDisk,
    // Views
    /// A view changes while more instances start than one step examines.
    ClaimsInSlices,
    /// A member has not marked the view in time.
    SilentMemberDropped,
    /// A view ends while a grant may still lead to a start.
    ViewEndsGrantToRun,
    /// A view gains a member that has acted without this node.
    SidesMeet,
    /// A member has marked a view with the same members under a higher epoch.
    EpochFollowed,
    /// A leave waits for a joiner that needs the declared set.
    LeaveDeferred,
    // Grants
    /// A home withdraws a pending grant.
    GrantWithdrawn,
    /// A grant arrives from another view, or from a former home.
    GrantOfOtherView,
    /// The claim that a grant names has changed meanwhile.
    GrantForOtherClaim,
    /// A granted start waits for the budget of moves.
    GrantAwaitsRoom,
    /// A member runs a start that its home has not seen.
    StartUnseenByHome,
    // Handover
    /// A grant names a standby that may hold an older state.
    StandbyAborted,
    /// A snapshot arrives after its move was given up.
    SnapshotTooLate,
    /// A successor is lost after `Commit`.
    FrozenCopyResumes,
    /// A successor is lost after `Commit`, and a complete view has shown that it has ended.
    ResumedUnderLeases,
    /// A successor's node has left the view, but may still hold a lease.
    SuccessorInDoubt,
    /// A frozen copy returns its buffered messages, since its `Commit` has no outcome yet.
    CommitUnanswered,
    /// No copy has taken a kept state in time.
    KeptStateExpires,
    /// A copy is offered a state that it has merged.
    MergeOfferedAgain,
    /// The view has changed while a copy stood by.
    TokenRenewedToServe,
    /// A state that was kept through a lock is the newest.
    LockedStateProven,
    /// A state that was kept through a lock may be stale.
    LockedStateDropped,
    // Replication
    /// A stop arrives before the start that it removes.
    StopBeforeStart,
    /// An assignment arrives before its start.
    PinBeforeStart,
    /// A new stream repeats rows that rumors have overtaken.
    RowBehindRumor,
    /// A superseded or forgotten incarnation sends a message.
    PastIncarnationRejected,
    /// All names have acknowledged the past incarnations of one name, so these are closed.
    IncarnationsClosed,
    // Restores
    /// A disk was saved under a boot that is not below the node's current boot.
    DiskFromLaterBoot,
    /// A node that was ready at once goes back to joining, to wait for other disks.
    RestoreRejoins,
    // Requests
    /// A child is claimed again before all members know of its stop.
    StopReopened,
    /// A node is lost while a stop waits for its instance.
    StopUnconfirmed,
    /// A start expires before enough members have acknowledged it.
    StartUnrecorded,
    /// A get-or-start reaches a node that no longer decides for its name.
    StarterHasChanged,
    /// The caller of an open get-or-start gives up.
    GetterCancelled,
}

static COUNTS: [AtomicUsize; NAMES.len()] = [const { AtomicUsize::new(0) }; NAMES.len()];

pub(crate) fn count<const N: usize>(branch: Branch, conditions: [bool; N]) {
    if !conditions.contains(&false) {
        COUNTS[branch as usize].fetch_add(1, Relaxed);
    }
}

/// The name of each rare branch, and how often the nodes of this process have taken it.
pub fn rare_branches() -> impl Iterator<Item = (&'static str, usize)> {
    NAMES.iter().copied().zip(COUNTS.iter().map(|count| count.load(Relaxed)))
}
