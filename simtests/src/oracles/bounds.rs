//! Derives a hub's time bounds and guarantees from its settings.

use process_hub_core::config::{Distribution, HubConfig, MembershipConfig, Migration, Model, Partition, Redundancy};
use process_hub_core::quorum::majority;

use crate::base::{SECOND, custom, micros};

/// The time bounds (in microseconds) and guarantees that the oracles check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Bounds {
    /// The longest delay of a frame without faults, including relays.
    pub(crate) delay: u64,
    /// The longest time until members whose link was cut communicate through a relay.
    pub(crate) relays: u64,
    /// How long two copies of a child may both run after the sides of a partition agree on one view again.
    pub(crate) overlap: u64,
    /// The longest time from the last fault to convergence.
    pub(crate) converge: u64,
    /// How many children move at a time, and (`turn`) how long one such batch takes.
    pub(crate) at_a_time: u64,
    pub(crate) turn: u64,
    /// The longest time for a request, and (`leaves`) for a node's leave, in a healthy cluster.
    pub(crate) answers: u64,
    pub(crate) leaves: u64,
    /// The longest time that an instance takes to end.
    pub(crate) stop: u64,
    /// The margin by which a deadline may be missed.
    pub(crate) slack: u64,
    /// The maximum number of copies of a child; 0 stands for a single copy.
    pub(crate) copies: usize,
    /// Whether one copy of a child is active and the others are not.
    pub(crate) one_active: bool,
    /// Whether distribution is guided: callers name the nodes for each child, and the child waits for those nodes.
    pub(crate) guided: bool,
    /// Whether owners are computed from a child's spec, so that an undeclared child has none.
    pub(crate) by_spec: bool,
    /// The time window in which restarts count towards `max_restarts`.
    pub(crate) restart_window: u64,
    /// The number of restarts allowed in `restart_window`.
    pub(crate) max_restarts: u32,
    /// How long the second restart in the window waits; each one after it waits for twice as long.
    pub(crate) restart_backoff: u64,
    /// How much too fast a node's clock may run, in millionths.
    pub(crate) drift: u64,
    /// The longest time between two frames that keep a link alive.
    pub(crate) keepalive: u64,
    /// The interval at which the membership protocol probes members to detect failures.
    pub(crate) probe: u64,
    /// The interval of anti-entropy.
    pub(crate) sync: u64,
    /// The interval at which leases are renewed; zero without leases.
    pub(crate) lease: u64,
    /// How long the members wait for the lease of a lost node to end; zero without leases.
    pub(crate) fence: u64,
    /// How many members one side of a partition needs in order to serve; zero if there is no fixed quorum.
    pub(crate) quorum: usize,
    /// Whether the quorum is a majority of the known nodes, and so grows and shrinks with their number.
    pub(crate) majority: bool,
    /// The longest network cut or stall that all children must survive under a quorum; zero if there is no such
    /// promise.
    pub(crate) rides_out: u64,
    /// How long connected nodes that form a quorum may take to start serving again.
    pub(crate) unlocks: u64,
    /// Whether the quorum promises that tokens only grow.
    pub(crate) tokens: bool,
    /// Whether the quorum also guarantees that only one side of a partition serves. This holds only if no stall is
    /// longer than the hub's `pause_bound`.
    pub(crate) mutex: bool,
    /// Whether a moving child's new copy starts only after its old copy has ended (cold swap).
    pub(crate) cold: bool,
    /// Whether a moving child's new copy starts before its old copy has ended (hot swap).
    pub(crate) hot: bool,
    /// Whether a moving child may hand over its state.
    pub(crate) hands_over: bool,
    /// Whether every child hands over its state.
    pub(crate) all_hand_over: bool,
    /// Whether the states of two sides of a partition are merged.
    pub(crate) merges: bool,
    /// Whether two copies briefly serve during a move, as under hot swap without handover or with autonomous nodes.
    pub(crate) overlaps: bool,
    /// Whether the migration strategy is `Autonomous`.
    pub(crate) autonomous: bool,
}

/// How many rounds of anti-entropy it takes until a change has reached all members.
fn anti_entropy_rounds(hub: &HubConfig, nodes: usize) -> u64 {
    let Some(recipients) = hub.synchronization.recipients() else { return 1 };
    let mut reached = 1;
    let mut rounds = 0;
    while reached < nodes {
        reached *= recipients + 1;
        rounds += 1;
    }

    rounds + 3
}

/// For how many fences a node that has crashed repeatedly may wait before it joins.
const MAX_BACK_OFF_FENCES: u64 = 4;

/// The maximum number of children in any simulation profile.
const MAX_CHILDREN: u64 = 100;

impl Bounds {
    /// The time from the last fault to convergence with at most `children` children.
    pub(crate) fn convergence_time(&self, children: usize) -> u64 {
        let turns = |children: u64| children.div_ceil(self.at_a_time).saturating_sub(1);
        let children = u64::try_from(children).unwrap_or(MAX_CHILDREN).min(MAX_CHILDREN);
        self.converge - (turns(MAX_CHILDREN) - turns(children)) * self.turn
    }
}

/// Computes all time bounds and guarantees. The time to converge includes failure detection, the periodic repair of
/// registries, regaining a quorum and migrations.
pub(crate) fn bounds(
    hub: &HubConfig,
    membership: &MembershipConfig,
    nodes: usize,
    delay: u64,
    dial_timeout: u64,
) -> Bounds {
    let sync = micros(hub.synchronization.sync_interval());
    let repair = sync * anti_entropy_rounds(hub, nodes);
    // Double the delay, because a frame that is relayed through a third node takes two hops.
    let delay = 2 * delay;
    let keepalive = micros(membership.keepalive);
    let probe = micros(membership.probe_period);
    let stop = micros(hub.stop_timeout);
    let barrier = micros(hub.barrier_timeout);
    let detect = micros(membership.suspicion) + 3 * keepalive + 2 * probe;
    // Noticing that a network cut has ended can take the longest redial back-off plus one failed dial. A child that
    // failed too often waits up to `restart_window` to restart. One more second covers the remaining work.
    let constant = micros(membership.redial_max) + dial_timeout + micros(hub.restart_window) + SECOND;

    // These quorums use leases, which add to `quorum_takes` below: a restarted member waits, consults a quorum, and
    // then waits for the leases from before its restart to expire. One that has crashed repeatedly backs off meanwhile,
    // for longer.
    let leased = matches!(hub.partition, Partition::StaticQuorum { .. } | Partition::MajorityQuorum { .. });
    let fence = micros(hub.lease + hub.pause_bound) + stop;
    let quorum_takes = match hub.partition {
        // Under a dynamic quorum, a side of a partition that has lost its quorum serves again after at most
        // `threshold_time`, when the members that it lost no longer count.
        Partition::DynamicQuorum { threshold_time, .. } => micros(threshold_time),
        _ if leased => (MAX_BACK_OFF_FENCES + 1) * fence + 2 * micros(hub.lease),
        _ => 0,
    };
    let ways = custom::migration_modes(hub);
    let moves = ways.iter().map(custom::max_handover_time).max().unwrap_or(0);

    // After all members have lost the quorum, children with handover wait up to `recovery_grace` for the nodes that
    // hold their states.
    let returns = if leased && ways.iter().any(Migration::hands_over) {
        micros(hub.recovery_grace)
    } else {
        0
    };

    // At worst all children move, in batches. A batch ends when the old copies have ended and the new ones are
    // announced.
    let at_a_time = u64::from(hub.concurrent_moves);
    let turn = stop + 4 * delay + SECOND / 2;
    let waits = (MAX_CHILDREN.div_ceil(at_a_time) - 1) * turn;
    // The time to answer a request includes the hook handlers that alter a spec, gossip between members, and custom
    // strategies that delay a broadcast.
    let answers = SECOND / 4 + 12 * delay + if hub.synchronization.passes_on() { SECOND } else { 0 };
    let (quorum, mutex) = quorum_guarantees(&hub.partition, nodes);

    // Mutual exclusion is not promised if several copies of a child serve at once: both sides of a partition may then
    // serve until the side without a quorum has stopped.
    let mutex = mutex && (hub.redundancy.copies(usize::MAX) == 1 || hub.redundancy.model() == Model::ActivePassive);
    Bounds {
        delay,
        // A node that has lost a link tries the other nodes as relays, and spends a second on each one that cannot
        // reach the target either.
        relays: detect + nodes as u64 * SECOND,
        overlap: 2 * delay + keepalive + stop + repair + barrier + moves,
        converge: detect
            + 2 * keepalive
            + repair
            + barrier
            + stop
            + 6 * delay
            + constant
            + quorum_takes
            + returns
            + 2 * moves
            + waits,
        at_a_time,
        turn,
        answers,
        leaves: answers + stop + moves,
        stop,
        slack: SECOND + delay,
        copies: match hub.redundancy.copies(usize::MAX) {
            1 => 0,
            copies => copies,
        },
        one_active: hub.redundancy.model() == Model::ActivePassive,
        guided: hub.distribution == Distribution::Guided,
        by_spec: matches!(hub.distribution, Distribution::Custom(_)),
        restart_window: micros(hub.restart_window),
        max_restarts: hub.max_restarts,
        restart_backoff: micros(hub.restart_backoff),
        drift: hub.clock_drift_ppm.into(),
        keepalive,
        probe,
        sync,
        lease: if leased { micros(hub.lease) / 8 } else { 0 },
        fence: if leased { fence } else { 0 },
        quorum,
        majority: matches!(hub.partition, Partition::MajorityQuorum { .. }),
        rides_out: if leased { max_tolerated_outage(hub, membership, delay) } else { 0 },
        // A node that restarts with its saved state may wait for the other nodes to return, and for the leases that it
        // had granted to expire.
        unlocks: detect + constant + barrier + fence + 2 * micros(hub.lease) + micros(hub.recovery_grace),
        tokens: mutex,
        mutex,
        cold: ways.iter().all(|way| matches!(way, Migration::ColdSwap { .. })),
        hot: ways.iter().all(|way| matches!(way, Migration::HotSwap { .. })),
        hands_over: ways.iter().any(Migration::hands_over),
        all_hand_over: ways.iter().all(Migration::hands_over) && hub.redundancy == Redundancy::Singularity,
        merges: hub.partition == Partition::Divergence,
        overlaps: ways.iter().any(|way| match way {
            // With replication, a hot swap chosen by a custom strategy hands no state over, even if there is only one
            // copy. The old and the new copy then overlap.
            Migration::HotSwap { handover, .. } => !handover || hub.redundancy != Redundancy::Singularity,
            way => *way == Migration::Autonomous,
        }),
        autonomous: hub.migration == Migration::Autonomous,
    }
}

/// The longest network cut or process stall that must not end any child, as promised in
/// `docs/strategies/membership.md`.
fn max_tolerated_outage(hub: &HubConfig, membership: &MembershipConfig, delay: u64) -> u64 {
    let limit = micros((hub.lease * 7 / 8).min(membership.suspicion + 2 * membership.probe_period));
    let keepalive = micros(membership.keepalive);
    // Subtract the time to recover from the cut. If the link stayed open, that is only the round trips to renew a
    // lease. If it has closed, recovery waits for the next dial and its retransmission, and then for the handshake and
    // the hello messages.
    let stays_open = limit
        .saturating_sub(3 * delay + 1_000)
        .min((2 * keepalive).saturating_sub(3 * delay));
    stays_open.max(limit.saturating_sub(keepalive / 4 + SECOND / 5 + 6 * delay))
}

/// The quorum size for a cluster of `nodes` (zero if it is not fixed), and whether at most one side serves.
fn quorum_guarantees(partition: &Partition, nodes: usize) -> (usize, bool) {
    match partition {
        Partition::StaticQuorum { quorum_size, startup_confirm: true } => {
            let quorum = *quorum_size as usize;
            (quorum, 2 * quorum > nodes)
        }
        Partition::MajorityQuorum { initial_cluster_size, .. } if *initial_cluster_size as usize >= nodes => {
            (majority(*initial_cluster_size) as usize, true)
        }
        _ => (0, false),
    }
}

impl Bounds {
    /// Keeps the guarantees of `self`, but takes the more lenient time bounds of the two.
    pub(crate) fn with_times_of(self, other: &Self) -> Self {
        Self {
            overlap: self.overlap.max(other.overlap),
            converge: self.converge.max(other.converge),
            turn: self.turn.max(other.turn),
            answers: self.answers.max(other.answers),
            leaves: self.leaves.max(other.leaves),
            stop: self.stop.max(other.stop),
            fence: self.fence.max(other.fence),
            rides_out: self.rides_out.min(other.rides_out),
            unlocks: self.unlocks.max(other.unlocks),
            sync: self.sync.min(other.sync),
            lease: [self.lease, other.lease]
                .into_iter()
                .filter(|every| *every > 0)
                .min()
                .unwrap_or(0),
            ..self
        }
    }

    /// The guarantees that hold while the nodes run a mix of two settings.
    pub(crate) fn mixed_with(self, other: &Self) -> Self {
        Self {
            copies: self.copies.max(other.copies),
            one_active: self.one_active && other.one_active,
            by_spec: self.by_spec || other.by_spec,
            quorum: self.quorum.min(other.quorum),
            tokens: self.tokens && other.tokens,
            mutex: self.mutex && other.mutex,
            cold: self.cold && other.cold,
            hot: self.hot && other.hot,
            hands_over: self.hands_over && other.hands_over,
            all_hand_over: self.all_hand_over && other.all_hand_over,
            merges: self.merges && other.merges,
            overlaps: self.overlaps || other.overlaps,
            autonomous: self.autonomous && other.autonomous,
            ..self.with_times_of(other)
        }
    }
}
