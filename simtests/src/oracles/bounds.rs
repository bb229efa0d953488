//! How long a hub may take for what, by `INVARIANTS.md` 1.1: worked out from its settings.

use process_hub_core::config::{Distribution, HubConfig, MembershipConfig, Migration, Model, Partition, Redundancy};
use process_hub_core::quorum::majority;

use super::truth::Bounds;
use crate::base::{SECOND, custom, micros};

/// Intervals until all members have compared with somebody who knows: the `r` of `INVARIANTS.md` 1.1.
fn rounds(hub: &HubConfig, nodes: usize) -> u64 {
    let Some(recipients) = hub.synchronization.recipients() else { return 1 };
    let (mut reached, mut rounds) = (1, 0);
    while reached < nodes {
        reached *= recipients + 1;
        rounds += 1;
    }
    rounds + 3
}

/// The most children that a profile draws.
const MOST_CHILDREN: u64 = 100;

impl Bounds {
    /// The time from the last fault to convergence where there are no more children than so many.
    pub(crate) fn converge_with(&self, children: usize) -> u64 {
        let turns = |children: u64| children.div_ceil(self.at_a_time).saturating_sub(1);
        let children = u64::try_from(children).unwrap_or(MOST_CHILDREN).min(MOST_CHILDREN);
        self.converge - (turns(MOST_CHILDREN) - turns(children)) * self.turn
    }
}

/// The convergence bound and the others, by `INVARIANTS.md` 1.1: `B = F + 2H + r*S + ceil(n_moves/par)*(M + X) + 6D + C`.
pub(crate) fn bounds(
    hub: &HubConfig,
    membership: &MembershipConfig,
    nodes: usize,
    delay: u64,
    dial_timeout: u64,
) -> Bounds {
    let sync = micros(hub.synchronization.sync_interval());
    let repair = sync * rounds(hub, nodes);
    // A relayed frame takes two ways.
    let delay = 2 * delay;
    let keepalive = micros(membership.keepalive);
    let probe = micros(membership.probe_period);
    let stop = micros(hub.stop_timeout);
    let barrier = micros(hub.barrier_timeout);
    let detect = micros(membership.suspicion) + 3 * keepalive + 2 * probe;
    // To find a heal: the longest wait before a dial is tried again, and a dial that was under way in vain. A child
    // that failed too often waits for its window. The rest is for the work itself.
    let constant = micros(membership.redial_max) + dial_timeout + micros(hub.restart_window) + SECOND;
    // A restarted member waits, then reads, then what it was granted before has to be over for the others.
    let leased = matches!(hub.partition, Partition::StaticQuorum { .. } | Partition::MajorityQuorum { .. });
    let fence = micros(hub.lease + hub.pause_bound) + stop;
    let quorum_takes = match hub.partition {
        // A side unlocks at the latest when its losses are forgotten.
        Partition::DynamicQuorum { threshold_time, .. } => micros(threshold_time),
        _ if leased => 3 * fence + 2 * micros(hub.lease),
        _ => 0,
    };
    let ways = custom::ways(hub);
    let moves = ways.iter().map(custom::moving).max().unwrap_or(0);
    // All children of a node at most, so many at a time, each until its old copy has ended and the new one is heard of.
    let at_a_time = u64::from(hub.concurrent_moves);
    let turn = stop + 4 * delay + SECOND / 2;
    let waits = (MOST_CHILDREN.div_ceil(at_a_time) - 1) * turn;
    // Handlers that alter a child take time, and so do rumours, and what a strategy of one's own tells nobody at first.
    let answers = SECOND / 4 + 12 * delay + if hub.synchronization.passes_on() { SECOND } else { 0 };
    let (quorum, mutex) = promises(&hub.partition, nodes);
    // Of several copies that are all to serve, both sides of a cut may have some until the one without a quorum has ended them.
    let mutex = mutex && (hub.redundancy.copies(usize::MAX) == 1 || hub.redundancy.model() == Model::ActivePassive);
    Bounds {
        delay,
        // Each member that has no link to the other one, either, is tried for a second.
        relays: detect + nodes as u64 * SECOND,
        overlap: 2 * delay + keepalive + stop + repair + barrier + moves,
        barrier,
        converge: detect
            + 2 * keepalive
            + repair
            + barrier
            + stop
            + 6 * delay
            + constant
            + quorum_takes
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
        by_recipe: matches!(hub.distribution, Distribution::Custom(_)),
        restart_window: micros(hub.restart_window),
        max_restarts: hub.max_restarts,
        restart_backoff: micros(hub.restart_backoff),
        keepalive,
        probe,
        sync,
        lease: if leased { micros(hub.lease) / 3 } else { 0 },
        quorum,
        tokens: mutex,
        mutex,
        cold: ways.iter().all(|way| matches!(way, Migration::ColdSwap { .. })),
        hot: ways.iter().all(|way| matches!(way, Migration::HotSwap { .. })),
        hands_over: ways.iter().any(Migration::hands_over),
        all_hand_over: ways.iter().all(Migration::hands_over) && hub.redundancy == Redundancy::Singularity,
        merges: hub.partition == Partition::Divergence,
        overlaps: ways.iter().any(|way| match way {
            // Under replication a way of one's own hands nothing over, even where the copies are one.
            Migration::HotSwap { handover, .. } => !handover || hub.redundancy != Redundancy::Singularity,
            way => *way == Migration::Autonomous,
        }),
        keeps: ways.iter().filter_map(custom::kept).min().unwrap_or(0),
        autonomous: hub.migration == Migration::Autonomous,
    }
}

/// How many members a side of a cluster of this size needs, if that is a number, and whether one side alone serves.
fn promises(partition: &Partition, nodes: usize) -> (usize, bool) {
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
    /// These promises, with the time that the slower of two settings takes.
    pub(crate) fn with_times_of(self, other: &Self) -> Self {
        Self {
            overlap: self.overlap.max(other.overlap),
            converge: self.converge.max(other.converge),
            turn: self.turn.max(other.turn),
            answers: self.answers.max(other.answers),
            leaves: self.leaves.max(other.leaves),
            stop: self.stop.max(other.stop),
            sync: self.sync.min(other.sync),
            lease: [self.lease, other.lease].into_iter().filter(|every| *every > 0).min().unwrap_or(0),
            ..self
        }
    }

    /// The promises that hold where some nodes have one of two settings, and some the other.
    pub(crate) fn either(self, other: &Self) -> Self {
        Self {
            copies: self.copies.max(other.copies),
            one_active: self.one_active && other.one_active,
            by_recipe: self.by_recipe || other.by_recipe,
            quorum: self.quorum.min(other.quorum),
            tokens: self.tokens && other.tokens,
            mutex: self.mutex && other.mutex,
            cold: self.cold && other.cold,
            hot: self.hot && other.hot,
            hands_over: self.hands_over && other.hands_over,
            all_hand_over: self.all_hand_over && other.all_hand_over,
            merges: self.merges && other.merges,
            overlaps: self.overlaps || other.overlaps,
            keeps: self.keeps.min(other.keeps),
            autonomous: self.autonomous && other.autonomous,
            ..self.with_times_of(other)
        }
    }
}
