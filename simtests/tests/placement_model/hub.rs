//! The settings that all nodes of a hub share, and the rules that they follow.

use crate::declared::STARTS;
use crate::words::{CHILDREN, NODES, View};

/// A rule that a test can leave out, to show that it is needed. Labels such as V1 are those of
/// `docs/internals/placement.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// V1: a view has an epoch, a number that only grows. Without this rule, a view is identified by its members alone.
    Epochs,
    /// V3: a child's home decides only once all members have marked its view, that is, announced that they have
    /// installed it.
    Barrier,
    /// V1: drains, cordons and pauses are part of the view.
    SteeringInView,
    /// V1: if the message stream between the issuer and the receiver of a grant restarts, the view's epoch rises, which
    /// ends all grants.
    NewStreams,
    /// H2: the node that decides about a child issues no grant (order) for it while the withdrawal of an earlier grant
    /// is unacknowledged.
    AwaitWithdrawals,
    /// H2: an acknowledgement counts only for the withdrawal whose number it carries.
    WithdrawalNumbers,
    /// H4: if a grant that may start an instance is pending when the view changes, the child's home loses continuity
    /// (the right to start the child before all members confirm the view).
    PendingGrants,
    /// H4: until all members have confirmed the view, a node starts a child only if it has been the child's home ever
    /// since the last view that they all confirmed.
    Continuity,
    /// H4: a node that meets a member that has acted without it starts no child until all members have confirmed the
    /// view.
    MergeEndsContinuity,
    /// H4: until all members have confirmed the view, the node that decides about a child may start it only on itself.
    OnItself,
    /// M1: a grant is valid only in the view in which it was issued.
    GrantViews,
    /// M1: a member drops a grant when its claim is no longer the one that the grant was based on.
    NamedClaims,
    /// M1: a restarted instance has a new sequence number, so grants for the previous instance do not apply to it.
    Sequences,
    /// M1: a member carries out a grant only if it knows the grant's start as the winner among the child's concurrent
    /// starts.
    KnownStart,
    /// Pins: if two nodes concurrently pin (assign) a child to nodes, all nodes keep the same one of the two pins.
    HighestPin,
    /// Handover: a committed handover stays in force even after the grant that ordered it has ended.
    LastingCommits,
    /// Handover: the home lets a standby serve if its predecessor is gone.
    Succession,
    /// Handover: the new copy does not end in favour of the old copy that has committed the handover to it.
    KeepSuccessor,
    /// Handover, with leases: if the new copy's node is lost after the commit, the old copy resumes only once all
    /// members have confirmed the view.
    LostHeirs,
    /// Handover: the source keeps its state until it sees the standby serve.
    ServingEndsMove,
    /// Handover: a node keeps the state of an instance that cannot resume.
    WaitingStates,
    /// Handover: a node keeps the snapshot of a failed standby if the sender is gone.
    Orphans,
    /// Handover, with leases: a state that was kept through a lock is used only if no other instance has served.
    ProvenStates,
    /// M2: a failed instance keeps its claim, and so still counts as a copy, during the back-off before its restart.
    LastingClaims,
    /// V2, with leases: a node marks a view only after the leases that it granted to non-members have expired.
    Fence,
    /// V3, with leases: a view is complete, so that decisions may rely on it, only once all members have had it
    /// installed at the same moment.
    Confirmation,
    /// H4, with leases: a lost member's instances may still serve, so they are not replaced at once.
    LostClaims,
    /// With leases: a restarted node counts towards the quorum at once. But it confirms a view only after the leases
    /// that its disk records as granted to non-members have expired.
    SavedGrants,
}

/// The settings that all nodes of a hub share.
#[derive(Clone, Debug)]
pub(crate) struct Hub {
    pub(crate) children: usize,
    /// How many instances of a child serve. Of several, one is active.
    pub(crate) copies: usize,
    /// When a child moves, the new instance is up before the old one ends.
    pub(crate) hot: bool,
    /// Two of three nodes are a quorum, and a node serves only with a lease.
    pub(crate) leases: bool,
    /// Whether the truth tracks the states. That needs leases or no partition, and instances that fail only in their
    /// callbacks.
    pub(crate) judges_states: bool,
    /// For each child, the nodes in the order in which the hash ring prefers them.
    pub(crate) rings: [[usize; NODES]; CHILDREN],
    /// For each start, the node that it is mapped to, if any.
    pub(crate) mapping: [Option<usize>; STARTS],
    pub(crate) without: Option<Rule>,
}

impl Hub {
    pub(crate) fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Whether a child's state moves with it. That is the case only for hot moves of a child that has a single copy.
    pub(crate) fn hands_over(&self) -> bool {
        self.hot && self.copies == 1
    }

    /// The members that can own a child, in the order of its ring.
    pub(crate) fn ring(&self, child: usize, view: &View) -> impl Iterator<Item = usize> {
        self.rings[child].into_iter().filter(|node| view.owns(*node))
    }

    /// **H1.** The child's home: the member that decides about it in a view. This is the first member on the child's
    /// hash ring. So unless the child is pinned (assigned) to another node, its home is also its owner, and starts it
    /// without a message. If all members are draining, the home is the member with the lowest index.
    pub(crate) fn home(&self, child: usize, view: &View) -> Option<usize> {
        self.ring(child, view).chain(view.nodes()).next()
    }
}
