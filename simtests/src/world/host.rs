//! One simulated host: its parts and its current incarnation, if any.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, NodeConfig, Partition, Redundancy, Synchronization,
};
use process_hub_core::driver::{ChildEvent, DropCause, Input, LoadSample, Request, SearchEvent};
use process_hub_core::id::{ChildId, HubId, NodeId, RequestId};
use process_hub_core::{Node, Time};

use super::child::Children;
use super::clock::HostClock;
use super::disk::Disk;
use super::event::Timer;
use super::links::LinkDriver;
use super::net::{InFlight, SocketId};
use super::pulses::Pulses;
use super::sockets::SocketEvent;
use crate::base::HostId;

/// How a host's clock is set at the beginning of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Clock {
    /// The clock's first reading, in microseconds.
    pub(crate) offset: u64,
    /// The clock's drift, in parts per million. Positive is fast.
    pub(crate) ppm: i64,
}

/// An event that the driver has yet to pass to its node.
#[derive(Clone, Debug)]
pub(crate) enum Arrival {
    Socket(SocketId, SocketEvent),
    LinksTimeout,
    /// Any other input of the node.
    Input(Input),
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

/// One incarnation of a node.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) number: u32,
    pub(crate) node: Node,
    pub(crate) shortcuts: super::shortcuts::Shortcuts,
    /// The cluster size that the hub last reported.
    pub(crate) cluster_size: u32,
    /// The end of the lease, and the lineage and ballot, that the hub last reported.
    pub(crate) lease: Option<Time>,
    pub(crate) ballot: Option<(u32, u64)>,
    /// The view hash that was last seen, so that a change is noticed cheaply.
    pub(crate) view_hash: u64,
    pub(crate) phase: Option<process_hub_core::status::Phase>,
    pub(crate) leaving: Option<RequestId>,
}

/// One simulated host.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) config: NodeConfig,
    pub(crate) clock: HostClock,
    pub(super) disk: Disk,
    pub(crate) children: Children,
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
    pub(crate) inbox: VecDeque<Arrival>,
    /// The host handles nothing until this time, because it is paused or slow.
    pub(crate) busy_until: u64,
    pub(crate) pulses: Option<Pulses>,
    /// The time that the host takes for one input, in microseconds. A step that does much costs a multiple of it.
    pub(crate) service_time: u64,
    /// When a slow host finished its last tick.
    pub(crate) ticked_at: u64,
    pub(super) wake: Timer,
    pub(super) tick: Timer,
}

impl Host {
    pub(crate) fn new(host: HostId, config: NodeConfig, clock: Clock) -> Self {
        Self {
            config,
            clock: HostClock::new(clock),
            disk: Disk::new(host),
            children: Children::default(),
            process: None,
            link_driver: None,
            incarnation: 0,
            has_left: false,
            left_before: false,
            powered: true,
            has_skewed_settings: false,
            encoding: 0,
            protocols: Vec::new(),
            retyped: None,
            resolves_from: None,
            starts_fail: false,
            inbox: VecDeque::new(),
            busy_until: 0,
            pulses: None,
            service_time: 0,
            ticked_at: 0,
            wake: Timer::default(),
            tick: Timer::default(),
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
                Migration::ColdSwap { .. } => Migration::hot_swap().without_handover(),
                _ => Migration::cold_swap().without_handover(),
            }
        }
        _ => {}
    }
}
