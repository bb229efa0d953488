//! The types of the protocol: node state and messages.

use crate::declared::Starts;

/// How many nodes and children there are.
pub(crate) const NODES: usize = 3;
pub(crate) const CHILDREN: usize = 2;

/// The number of an incarnation, starting at 1. 0 stands for none.
pub(crate) type Boot = u8;

/// A node's incarnation and its lease term (how often it has lost its lease), as one number. 0 stands for none.
pub(crate) type Member = u8;

/// The exclusive upper bound of incarnation numbers.
const BOOTS: u8 = 8;

/// Combines an incarnation and a lease term (how often the node has lost its lease) into a `Member`. A node that loses
/// its lease ends all its instances, as in a restart, so it counts as a new member in each term.
pub(crate) fn member(boot: Boot, term: u8) -> Member {
    boot + BOOTS * term
}

pub(crate) fn boot_of(member: Member) -> Boot {
    member % BOOTS
}

/// A set of nodes, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Nodes(u8);

impl Nodes {
    pub(crate) fn all() -> Self {
        (0..NODES).collect()
    }

    pub(crate) fn has(self, node: usize) -> bool {
        self.0 & (1 << node) != 0
    }

    pub(crate) fn add(&mut self, node: usize) {
        self.0 |= 1 << node;
    }

    pub(crate) fn remove(&mut self, node: usize) {
        self.0 &= !(1 << node);
    }

    pub(crate) fn keep(&mut self, others: Self) {
        self.0 &= others.0;
    }

    pub(crate) fn has_all(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }
}

impl FromIterator<usize> for Nodes {
    fn from_iter<T: IntoIterator<Item = usize>>(nodes: T) -> Self {
        let mut all = Self::default();
        for node in nodes {
            all.add(node);
        }
        all
    }
}

/// A set of members, numbered by an epoch. The same members may form a view twice, so a node's epoch only grows. Thus a
/// mark of an old view never counts for the current view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct View {
    pub(crate) epoch: u8,
    pub(crate) members: [Member; NODES],
    pub(crate) seats: [MemberSteering; NODES],
    /// How often rebalancing was paused or resumed, as in [`Report`].
    pub(crate) pauses: u8,
}

impl View {
    /// Whether `node` can own children: it is a member and is not draining.
    pub(crate) fn owns(&self, node: usize) -> bool {
        self.has(node) && !self.seats[node].draining
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pauses % 2 == 1
    }

    pub(crate) fn has(&self, node: usize) -> bool {
        self.members[node] != 0
    }

    pub(crate) fn nodes(self) -> impl Iterator<Item = usize> {
        (0..NODES).filter(move |node| self.has(*node))
    }
}

/// The cordon and drain status of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MemberSteering {
    /// Grows with each change.
    version: u8,
    pub(crate) cordoned: bool,
    pub(crate) draining: bool,
}

/// The phase of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    /// The instance may serve.
    Serving,
    /// The instance has failed. It restarts after a back-off, and needs no new order (grant) to do so.
    Waiting,
    /// The instance is up but does not serve yet. It will succeed the instance on another node.
    Standby,
    /// The instance has ended, and its node keeps the state.
    Kept,
    /// The instance begins to serve with a state that its node has kept.
    Inheriting,
    /// The instance is stopping. If it was serving, it may serve until it has stopped.
    Ending { serves: bool },
}

/// A member's published record that it has an instance of a child, or is about to start one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Claim {
    pub(crate) start: u8,
    /// Distinguishes the instances of one member.
    pub(crate) sequence: u8,
    pub(crate) phase: Phase,
    /// Whether this is the active one of several copies.
    pub(crate) active: bool,
    /// The fencing token. The model issues tokens only with handover.
    pub(crate) token: u8,
}

impl Claim {
    /// Whether the child can go on from this claim.
    pub(crate) fn has_state(&self) -> bool {
        matches!(self.phase, Phase::Serving | Phase::Kept)
    }

    pub(crate) fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Ending { .. })
    }
}

/// The state that a node publishes to each of its peers, as a stream of updates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Report {
    /// The node's mark: it announces that the node has installed this view and has already published all its `claims`.
    /// Epoch 0 means that no mark was received.
    pub(crate) mark: View,
    /// Whether the node has ever had a complete view, and so may have issued grants.
    pub(crate) acted: bool,
    /// How often the node has lost its lease.
    pub(crate) term: u8,
    pub(crate) claims: [Option<Claim>; CHILDREN],
    pub(crate) seat: MemberSteering,
    /// Whether a successor has failed on the node, which has yet to try again.
    pub(crate) refuses: bool,
    /// How often rebalancing was paused or resumed. The highest count among the members applies, and an odd count means
    /// paused.
    pub(crate) pauses: u8,
}

impl Report {
    /// The report of a node in its first view.
    pub(crate) fn first(mark: View) -> Self {
        Self { mark, acted: true, ..Self::default() }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pauses % 2 == 1
    }

    /// The claim for `child` with its token set to 0, which is the form in which a `Grant` refers to it.
    pub(crate) fn claim_without_token(&self, child: usize) -> Option<Claim> {
        self.claims[child].map(|claim| Claim { token: 0, ..claim })
    }

    /// Whether a cordon, a drain or a pause is in effect.
    pub(crate) fn is_steered(&self) -> bool {
        self.seat.cordoned || self.seat.draining || self.is_paused()
    }

    /// Whether `steer` would change this report.
    pub(crate) fn may_steer(&self, steer: Steer) -> bool {
        let mut steered = *self;
        steered.steer(steer);
        steered != *self
    }

    pub(crate) fn steer(&mut self, steer: Steer) {
        let before = self.seat;
        match steer {
            Steer::Cordon(cordoned) => self.seat.cordoned = cordoned,
            Steer::Drain(draining) => self.seat.draining = draining,
            Steer::Pause(paused) => self.pauses += u8::from(paused != self.is_paused()),
        }
        self.seat.version += u8::from(self.seat != before);
    }
}

/// An operator's request to a node or, for a pause, to the hub. `false` undoes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Steer {
    /// Place nothing new here.
    Cordon(bool),
    /// Move everything away, and place nothing here.
    Drain(bool),
    /// Leave everything where it is.
    Pause(bool),
}

/// The action that a grant orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Act {
    /// Start an instance that serves, with the state that the member has kept, if any.
    Run,
    /// Like `Run`, but alongside an instance that runs on the wrong node and is ended afterwards.
    Replace,
    /// Start a standby, which waits for the state of another instance.
    StandBy,
    /// Transfer the state to the standby instance `sequence` on node `to`, and commit the handover.
    HandOver {
        to: usize,
        sequence: u8,
    },
    /// Let the standby serve, since its predecessor is gone.
    Serve,
    End,
    /// End the instance, because another copy that also has state is serving.
    Yield,
    Promote,
    Demote,
}

/// An order from a child's home to one member. It is valid in one view only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Grant {
    pub(crate) child: usize,
    pub(crate) start: u8,
    pub(crate) to: usize,
    /// The member's claim as the sender of this grant saw it.
    pub(crate) claim: Option<Claim>,
    pub(crate) act: Act,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Body {
    /// Asks the receiver to begin its stream of updates to the sender.
    Hello {
        joining: bool,
        acted: bool,
    },
    /// Begins a stream of updates with the sender's report and all declared children that the sender knows.
    Listing(Report, [Starts; CHILDREN]),
    /// Continues a stream with the sender's new report.
    Update(Report),
    /// The sender has changed the set of declared children. Receivers do not forward this message.
    Declare {
        child: usize,
        change: Starts,
    },
    Grant {
        view: View,
        grant: Grant,
        /// The highest fencing token that the sender has seen.
        token: u8,
    },
    Withdraw {
        view: View,
        child: usize,
        number: u8,
    },
    /// The acknowledgement of a withdrawal.
    Withdrawn {
        view: View,
        number: u8,
    },
}

/// A message, and the incarnation that has sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Message {
    pub(crate) boot: Boot,
    pub(crate) body: Body,
}
