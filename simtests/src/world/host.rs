//! One simulated host: its clock and its current incarnation, if any.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, NodeConfig, Partition, Redundancy, Synchronization,
};
use process_hub_core::driver::{ChildEvent, DropCause, Request, SearchEvent};
use process_hub_core::id::{Boot, ChildId, HubId, NodeId, RequestId};
use process_hub_core::links::GossipShare;
use process_hub_core::{LoadSample, Node, Queued, Time};

use super::disk::PendingSave;
use super::links::LinkDriver;
use super::net::{InFlight, SocketId};
use super::pulses::Pulses;
use super::sockets::SocketEvent;
use super::state_file::StateFile;
use crate::base::HostId;

/// The clock of a host's process. It runs slightly fast or slow, and starts at an arbitrary offset (near zero after a
/// restart).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Clock {
    /// The true time at which the clock started.
    pub(crate) began_at: u64,
    /// The clock's reading at `began_at`, in microseconds.
    pub(crate) offset: u64,
    /// The clock's drift, in parts per million. Positive is fast.
    pub(crate) ppm: i64,
}

const MILLION: i128 = 1_000_000;

impl Clock {
    /// The clock's reading at the true time `now`.
    pub(crate) fn at(self, now: u64) -> Time {
        let run = i128::from(now.saturating_sub(self.began_at)) * (MILLION + i128::from(self.ppm)) / MILLION;
        Time(self.offset.saturating_add(u64::try_from(run).unwrap_or(0)))
    }

    /// The true time, in microseconds, that the clock takes to advance by `span`.
    pub(crate) fn true_duration(self, span: Duration) -> u64 {
        let span = i128::try_from(span.as_micros()).unwrap_or(i128::MAX >> 32);
        u64::try_from(span * MILLION / (MILLION + i128::from(self.ppm))).unwrap_or(u64::MAX)
    }

    /// The first true time at which the clock shows `time` or more.
    pub(crate) fn true_time_of(self, time: Time) -> u64 {
        let run = i128::from(time.0.saturating_sub(self.offset));
        let rate = MILLION + i128::from(self.ppm);
        self.began_at.saturating_add(u64::try_from((run * MILLION + rate - 1) / rate).unwrap_or(u64::MAX))
    }
}

/// An event that the driver has yet to pass to its node.
#[derive(Clone, Debug)]
pub(crate) enum Arrival {
    Socket(SocketId, SocketEvent),
    LinksTimeout,
    LateFrame {
        from: HostId,
        letter: InFlight,
    },
    Child {
        hub: HubId,
        sequence: u64,
        event: ChildEvent,
    },
    Request {
        id: RequestId,
        request: Request,
    },
    /// The caller of a request no longer waits.
    Cancel {
        id: RequestId,
    },
    Search(SearchEvent),
    /// A mailbox may have the room that the node awaits.
    Room {
        sequence: u64,
    },
    /// The driver has dropped a cast.
    Dropped {
        id: ChildId,
        cause: DropCause,
    },
    /// A sender has its confirmation, and goes on.
    Sender {
        child: usize,
        rest: super::mail::Burst,
    },
    /// Notifies the node that the user has registered alter handlers, which may change a spec before its start.
    Altering,
    /// The node's child types cannot read this child's arguments.
    Unreadable {
        id: ChildId,
    },
    /// An instance asks to defer its move.
    DeferMove {
        sequence: u64,
        limit: Duration,
    },
    /// The host does not meet this child's precondition.
    CannotRun {
        id: ChildId,
    },
    Load {
        hub: HubId,
        sample: LoadSample,
    },
    /// The disk has finished writing the durable state with this number.
    Persisted {
        number: u64,
    },
    Datagram {
        to: NodeId,
    },
}

/// The lifecycle stage of an instance, as its driver sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Starting,
    Up,
    Stopping,
}

/// An instance that the driver of a host runs.
#[derive(Clone, Debug)]
pub(crate) struct RunningInstance {
    pub(crate) hub: HubId,
    pub(crate) id: ChildId,
    pub(crate) stage: Stage,
    /// The instance takes seconds to start.
    pub(crate) hangs_on_start: bool,
    /// The instance has asked to defer its move.
    pub(crate) defers_move: bool,
    /// The instance was asked to stop while it was still starting.
    pub(crate) is_stop_requested: bool,
    /// The child's state: a counter of handled messages.
    pub(crate) handled_count: u64,
    /// The operations that went into the state.
    pub(crate) operations: Vec<u64>,
    pub(crate) mailbox: VecDeque<Queued>,
    /// The node waits until the mailbox holds fewer messages than this.
    pub(crate) awaited_share: Option<usize>,
    /// The instance is handling the first message of its mailbox.
    pub(crate) is_handling: bool,
    /// The instance is a standby and does not serve yet.
    pub(crate) standby: bool,
    /// The instance has delivered a snapshot and handles no messages.
    pub(crate) frozen: bool,
    /// The attempt number of a pending snapshot request.
    pub(crate) snapshot_attempt: Option<u32>,
    /// A received state that is not yet adopted, and whether to merge it.
    pub(crate) incoming_state: Option<(bytes::Bytes, bool)>,
}

impl RunningInstance {
    pub(crate) fn starting(hub: HubId, id: ChildId, standby: bool) -> Self {
        Self {
            hub,
            id,
            hangs_on_start: false,
            defers_move: false,
            stage: Stage::Starting,
            is_stop_requested: false,
            handled_count: 0,
            operations: Vec::new(),
            mailbox: VecDeque::new(),
            awaited_share: None,
            is_handling: false,
            standby,
            frozen: false,
            snapshot_attempt: None,
            incoming_state: None,
        }
    }
}

/// One incarnation of a node.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) number: u32,
    pub(crate) node: Node,
    pub(crate) shortcuts: super::shortcuts::Shortcuts,
    pub(crate) instances: BTreeMap<u64, RunningInstance>,
    /// The cluster size that the hub last reported.
    pub(crate) cluster_size: u32,
    /// The end of the lease, and the lineage and ballot, that the hub last reported.
    pub(crate) lease: Option<Time>,
    pub(crate) ballot: Option<(u32, u64)>,
    /// For each instance whose alter handler is still running, the spec that the handler will return.
    pub(crate) pending_altered_specs: BTreeMap<u64, std::sync::Arc<process_hub_core::spec::ChildSpec>>,
    /// The view hash that was last seen, so that a change is noticed cheaply.
    pub(crate) view_hash: u64,
    pub(crate) phase: Option<process_hub_core::Phase>,
    pub(crate) leaving: Option<RequestId>,
    /// Delayed child events. The last one is delivered at `delayed_until`.
    pub(crate) delayed_events: VecDeque<Arrival>,
    pub(crate) delayed_until: u64,
    /// The parts of an earlier incarnation's saved data that this incarnation has yet to restore.
    pub(crate) to_restore: VecDeque<Vec<u8>>,
}

/// One simulated host.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) config: NodeConfig,
    pub(crate) clock: Clock,
    pub(crate) process: Option<Process>,
    /// The links of `process`.
    pub(crate) link_driver: Option<Box<LinkDriver>>,
    pub(crate) incarnation: u32,
    /// Whether the last incarnation left gracefully.
    pub(crate) has_left: bool,
    /// Whether the incarnation before this one left gracefully. Its leave message may arrive late.
    pub(crate) left_before: bool,
    /// Whether the machine is switched on. If so, it refuses connections while its process is down; otherwise it does
    /// not answer at all.
    pub(crate) powered: bool,
    /// Whether this host's hub has different settings from the other hosts.
    pub(crate) has_skewed_settings: bool,
    /// Which per-node setting is changed on this host, if any.
    pub(crate) changed_local_setting: Option<u8>,
    /// The version of the wire encoding that this host uses, relative to the version that all hosts start with.
    pub(crate) encoding: i8,
    /// The highest protocol version of each of the host's incarnations.
    pub(crate) protocols: Vec<u16>,
    /// The last incarnation whose child types cannot read some children's arguments. The map holds each child that it
    /// has reported as unreadable, with the version of that child's start.
    pub(crate) retyped: Option<(u32, BTreeMap<ChildId, u64>)>,
    /// The time at which the host's name server works again, if it has failed during this incarnation.
    pub(crate) resolves_from: Option<u64>,
    /// Whether every child start fails on this host.
    pub(crate) starts_fail: bool,
    /// The boot numbers of all incarnations so far, so that none is reused.
    pub(crate) boots: Vec<Boot>,
    /// The contents of the disk: the encoded parts of the last save that was completed.
    pub(crate) disk: Vec<Vec<u8>>,
    /// The incarnation that saved last, and the fingerprint of that save.
    pub(crate) last_save: Option<(u32, u64)>,
    /// The save in progress.
    pub(crate) pending_save: Option<PendingSave>,
    pub(crate) state: StateFile,
    pub(crate) backup: Option<super::backup::Backup>,
    /// The last incarnation that an operator has tried to forget.
    pub(crate) forgotten_incarnation: Option<u32>,
    pub(crate) inbox: VecDeque<Arrival>,
    /// The host handles nothing until this time, because it is paused or slow.
    pub(crate) busy_until: u64,
    pub(crate) pulses: Option<Pulses>,
    /// The time that the host takes for one input, in microseconds. A step that does much costs a multiple of it.
    pub(crate) service_time: u64,
    /// When a slow host finished its last tick.
    pub(crate) ticked_at: u64,
    pub(crate) gossip_share: GossipShare,
    pub(crate) wake_at: Option<u64>,
    pub(crate) tick_at: Option<u64>,
    /// The true time of the last step, and how many consecutive steps came at that time.
    pub(crate) spins: (u64, u32),
}

impl Host {
    pub(crate) fn new(config: NodeConfig, clock: Clock) -> Self {
        Self {
            config,
            clock,
            process: None,
            link_driver: None,
            incarnation: 0,
            has_left: false,
            left_before: false,
            powered: true,
            has_skewed_settings: false,
            changed_local_setting: None,
            encoding: 0,
            protocols: Vec::new(),
            retyped: None,
            backup: None,
            forgotten_incarnation: None,
            resolves_from: None,
            starts_fail: false,
            boots: Vec::new(),
            disk: Vec::new(),
            last_save: None,
            pending_save: None,
            state: StateFile::default(),
            inbox: VecDeque::new(),
            busy_until: 0,
            pulses: None,
            service_time: 0,
            ticked_at: 0,
            gossip_share: GossipShare::default(),
            wake_at: None,
            tick_at: None,
            spins: (0, 0),
        }
    }
}

/// Changes a hub's shared settings slightly, in a way that is unique to `host`.
pub(crate) fn change_shared_settings(hub: &mut HubConfig, which: u64, host: HostId) {
    let tick = Duration::from_micros(1);
    let own = 1 + u32::try_from(host).unwrap_or(0);
    match &mut hub.partition {
        Partition::DynamicQuorum { quorum_size, .. } if *quorum_size > 50 => *quorum_size -= own.min(50),
        Partition::DynamicQuorum { quorum_size, .. } => *quorum_size += own.min(50),
        // With leases, all nodes must agree on these timing settings, so changing any one of them makes this host
        // differ.
        partition if partition.is_leased() => match which / 8 % 4 {
            0 => hub.stop_timeout += tick * own,
            1 => hub.pause_bound += tick * own,
            2 => hub.clock_drift_ppm += own,
            _ => hub.lease += tick * own,
        },
        partition => *partition = Partition::DynamicQuorum { quorum_size: own.min(100), threshold_time: tick },
    }
    match which % 8 {
        0 if hub.distribution == Distribution::ConsistentHashing => {
            hub.distribution = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
        }
        // Do not change the number of copies under the guided distribution, because callers there name one node for
        // each copy.
        1 if hub.distribution != Distribution::Guided => match &mut hub.redundancy {
            Redundancy::Replication { factor: Factor::Copies(copies), .. } => *copies += own,
            Redundancy::Singularity if !hub.migration.hands_over() => hub.redundancy = Redundancy::replication(1 + own),
            _ => {}
        },
        2 => {
            hub.synchronization = match hub.synchronization {
                Synchronization::PubSub { .. } => Synchronization::gossip(),
                _ => Synchronization::default(),
            }
        }
        3 => {
            hub.migration = match hub.migration {
                Migration::ColdSwap { .. } => Migration::hot_swap(),
                _ => Migration::cold_swap(),
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn true_time_is_the_earliest_match() {
        for ppm in [-200, -1, 0, 1, 200] {
            let clock = Clock { began_at: 55_555, offset: 12_345_678, ppm };
            for wait in [0, 1, 999, 1_000_000, 77_777_777] {
                let wanted = Time(clock.offset + wait);
                let when = clock.true_time_of(wanted);
                assert!(clock.at(when) >= wanted, "{ppm} {wait}");
                assert!(
                    when == clock.began_at || clock.at(when - 1) < wanted,
                    "{ppm} {wait}: not a moment later than needed"
                );
            }
        }
    }
}
