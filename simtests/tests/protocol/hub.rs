//! The settings that all nodes of a hub share, and the rules that they follow.

use crate::declared::STARTS;
use crate::words::{CHILDREN, NODES, View};

/// A rule that a test can leave out, to show that it is needed. Labels such as V1 are those of `docs/placement.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// V1: a view has an epoch. Without it, a view is its set of members.
    Epochs,
    /// V3: a home decides once all members have marked its view.
    Barrier,
    /// V1: drains, cordons and pauses are part of the view.
    SteeringInView,
    /// V1: a new stream between the two ends of a grant raises the epoch.
    NewStreams,
    /// H2: a home grants nothing while a withdrawal is under way.
    AwaitWithdrawals,
    /// H2: an acknowledgement counts only for the withdrawal whose number it carries.
    WithdrawalNumbers,
    /// H4: a grant that may add a claim, and is pending as the view changes, ends continuity.
    PendingGrants,
    /// H4: in an incomplete view a home starts a child only if it has been its home since the last complete view.
    Continuity,
    /// H4: continuity ends when the home meets a member that has acted without it.
    Doubt,
    /// H4: in an incomplete view a home starts a child on itself only.
    OnItself,
    /// M1: a grant is valid only in the view in which it was issued.
    GrantViews,
    /// M1: a member drops a grant when the claim that it names changes.
    NamedClaims,
    /// M1: a restarted instance has a new claim.
    Sequences,
    /// M1: a member carries out a grant only for the start that it knows as the winner.
    KnownStart,
    /// Pins: of two concurrent pins, all nodes keep the same one.
    HighestPin,
    /// Handover: a commit outlasts its grant.
    LastingCommits,
    /// Handover: the home lets a standby serve if its predecessor is gone.
    Succession,
    /// Handover: a copy does not yield to the source that has committed to it.
    KeepSuccessor,
    /// Handover: a standby ends when it is offered a second state.
    UsedStandbys,
    /// Handover, with leases: a source whose heir is lost waits for a complete view.
    LostHeirs,
    /// M2: a claim lasts through the back-off before a restart.
    LastingClaims,
    /// V2, with leases: a node marks a view only after the leases of non-members have expired.
    Fence,
    /// V3, with leases: a view is complete once all members were in it at one moment.
    Confirmation,
    /// H4, with leases: a lost member's instances may still serve.
    LostClaims,
    /// With leases: a restarted node counts at once, but first waits until the leases that it has granted, according to
    /// its disk, have expired.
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
    /// The nodes in the order of each child's ring.
    pub(crate) rings: [[usize; NODES]; CHILDREN],
    /// For each start, the node that it is mapped to, if any.
    pub(crate) mapping: [Option<usize>; STARTS],
    pub(crate) without: Option<Rule>,
}

impl Hub {
    pub(crate) fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Whether the state moves with a child. Only a single copy hands it over.
    pub(crate) fn hands_over(&self) -> bool {
        self.hot && self.copies == 1
    }

    /// The members that can own a child, in the order of its ring.
    pub(crate) fn ring(&self, child: usize, view: &View) -> impl Iterator<Item = usize> {
        self.rings[child].into_iter().filter(|node| view.owns(*node))
    }

    /// **H1.** The member that decides about a child in a view: the first on its ring. So the home of a child without a
    /// pin is also its owner, and starts it without a message. If all members drain, the home is the member with the
    /// lowest index.
    pub(crate) fn home(&self, child: usize, view: &View) -> Option<usize> {
        self.ring(child, view).chain(view.nodes()).next()
    }
}
