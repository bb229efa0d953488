//! The families of faults that a seed switches on or off.

/// One sort of fault. Each is off in about half of the seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    Crash,
    Silence,
    Pause,
    CutOneWay,
    CutBothWays,
    Partition,
    Graph,
    Flap,
    Swizzle,
    SlowLink,
    Disconnect,
    Leave,
    SlowNode,
    Congest,
    /// A host saves what is declared.
    Save,
    /// A host comes back with other settings, and later with its own.
    Skew,
    /// All hosts lose their power.
    Blackout,
    /// One part after the other is cut off, and those that are always there may restart in between.
    Rotate,
    /// Two majorities, one after the other, that share one host only.
    Hinge,
    /// One host after the other leaves and starts anew, as in an upgrade.
    Rolling,
    /// Hosts come back with another encoding, and later with the former one, unless all have the new one.
    Version,
    /// A host is cut off, and all that its lease allows for happens to it.
    Lease,
    /// For long, a host has links to a few of the others only.
    Detour,
    /// The load balancer's leader is lost while children wait for it.
    Leader,
    /// A host is lost after the first of several parts of what it says, or saves.
    Midway,
    /// A host comes back with other types of children, and later with its own.
    Types,
    /// Shared settings change while the hub runs.
    Settings,
    /// The answer to a step of a handover is lost with its link.
    Receipts,
}

impl Family {
    /// Faults of several steps, which fewer seeds have than those of [`Family::ALL`].
    pub(super) const COMPOUND: [Family; 4] = [Family::Skew, Family::Rotate, Family::Hinge, Family::Rolling];

    pub(crate) const ALL: [Family; 14] = [
        Family::Crash,
        Family::Silence,
        Family::Pause,
        Family::CutOneWay,
        Family::CutBothWays,
        Family::Partition,
        Family::Graph,
        Family::Flap,
        Family::Swizzle,
        Family::SlowLink,
        Family::Disconnect,
        Family::Leave,
        Family::SlowNode,
        Family::Congest,
    ];
}
