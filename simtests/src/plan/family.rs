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
    /// A host saves its declared children to disk.
    Save,
    /// A host restarts with other settings, and later with its original ones.
    Skew,
    /// All hosts lose power.
    Blackout,
    /// The hosts form three groups, which are cut off in turn. At the moment when one group returns and the next is cut
    /// off, the third group may restart.
    Rotate,
    /// Partitions produce two successive majorities that have only one host in common.
    Hinge,
    /// Hosts leave and restart one by one, as in an upgrade.
    Rolling,
    /// Hosts restart with another encoding. They are rolled back unless the upgrade reaches all hosts.
    Version,
    /// A host is cut off. Just as its lease expires, it stalls for the longest time that the quorum tolerates.
    Lease,
    /// For a long time, a host has links to only a few of the others.
    Detour,
    /// The load balancer's leader crashes while children wait for it to assign their nodes.
    Leader,
    /// A host is lost after the first part of a multi-part transfer or save.
    Midway,
    /// A host restarts with other child types, and later with its original ones.
    Types,
    /// Shared settings change while the hub runs.
    Settings,
    /// A link breaks during a handover, so the answer to one of the handover's steps is lost.
    Receipts,
    /// A cut or stall ends just before or after a timeout.
    Timed,
    /// A host restarts while its name server is down.
    LookUps,
    /// The target of a handover is lost while the `Commit` message is in transit.
    Successor,
    /// A host is cut off from all others.
    Isolate,
    /// An operator forgets a node that is down, cut off or healthy. The node returns later.
    Forget,
    /// An operator resets the cluster to its true size.
    Reset,
    /// A host's data directory is copied, and the host later restarts from that copy.
    Backup,
    /// Some hosts leave in order with an ample deadline, and return.
    Restart,
    /// A host's links slow down until a frame takes about as long as a timeout. Then they are cut.
    Lag,
    /// A hazard, such as a change of identity or a stalled disk, strikes amid the requests that it endangers.
    Hazard,
    /// Each direction of each link gets its own speed.
    Uneven,
    /// A second fault inside the recovery from the first.
    Relapse,
}

impl Family {
    /// Faults that consist of several steps. Fewer seeds have them than the families in [`Family::ALL`].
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
