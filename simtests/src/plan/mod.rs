//! The plan of a run: its options, everything that is drawn from the seed, and recorded or scripted decisions.

pub(crate) mod client;
pub mod decisions;
mod draw;
pub(crate) mod expected;
mod family;
pub(crate) mod faults;
pub(crate) mod focus;
mod options;
pub(crate) mod profile;
pub(crate) mod strategies;

use std::collections::BTreeMap;

use process_hub_core::config::{HubConfig, MembershipConfig, NodeConfig};

pub(crate) use self::family::Family;
use self::focus::Focus;
pub use self::options::Options;
use self::strategies::Names;
use crate::base::names::{address, node_name};
use crate::base::{SECOND, micros};
use crate::world::child::ChildFaults;
use crate::world::{NetFaults, WorldConfig};

/// Unusual conditions of the hub, the links and the hosts that last for a whole run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// How many bytes a member can be sent at one time, where that is little.
    pub(crate) window: Option<usize>,
    /// How many children one step looks at, where that is few.
    pub(crate) slice: Option<usize>,
    /// How many starts a part of what is saved has, where disks take time for each.
    pub(crate) part: Option<usize>,
    /// How long after another a frame comes on the same link, in microseconds.
    pub(crate) apart: u64,
    /// How many of the nodes, from the first on, all others look for; 0 where everybody looks for everybody.
    pub(crate) seeds: usize,
    /// How often what is on a disk cannot be read when a process starts, in millionths.
    pub(crate) disk_fails: u32,
    /// Whether wall clocks are far ahead now and then.
    pub(crate) clocks_jump: bool,
    /// Whether processes stand still for longer than a quorum allows for: two sides may serve then, and tokens tell which one counts.
    pub(crate) overlong: bool,
    /// Whether drains, cordons and pauses outlast the faults.
    pub(crate) steered: bool,
    /// Whether what members pass on for others comes in time, so that such others are judged as those with a link are.
    pub(crate) relays: bool,
    /// Whether some incarnations run the previous release.
    pub(crate) two_releases: bool,
}

/// What clients do.
#[derive(Clone, Debug)]
pub(crate) struct ClientPlan {
    /// The mean wait between two requests, in microseconds.
    pub(crate) every: u64,
    /// The most children in one start or stop.
    pub(crate) batch: usize,
    /// Weights of start, stop, call and cast.
    pub(crate) weights: [u64; 4],
    /// How often a request is an operator's, in millionths.
    pub(crate) steering: u32,
    /// How many of those give a child to a node, beside the usual ones, in millionths.
    pub(crate) moves: u32,
    /// Whether operators are at work on nodes, rather than on children.
    pub(crate) operators: bool,
    /// How often a request is followed by others, soon and of the same children, in millionths.
    pub(crate) flurries: u32,
    /// How often a burst of requests comes at once, in millionths of the requests.
    pub(crate) storms: u32,
    /// The longest deadline of a request, in microseconds.
    pub(crate) timeout: u64,
}

/// What one seed is about.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) world: WorldConfig,
    /// The strategies of its hub, one an axis.
    pub(crate) strategies: Names,
    /// What it dwells on.
    pub(crate) focus: Option<Focus>,
    pub(crate) children: usize,
    /// How long the faults last, in microseconds.
    pub(crate) faults_until: u64,
    pub(crate) net: NetFaults,
    pub(crate) child_faults: ChildFaults,
    /// The families that are on, with the mean wait between two faults in microseconds.
    pub(crate) families: BTreeMap<Family, u64>,
    /// How many of the faults wait for an interesting moment, in millionths.
    pub(crate) aim: u32,
    /// Whether what has crashed starts again before the faults are over.
    pub(crate) restarts: bool,
    /// Whether cuts are healed before the faults are over.
    pub(crate) heals: bool,
    /// Nothing ever goes wrong.
    pub(crate) calm: bool,
    /// Whether some nodes are lost for good.
    pub(crate) permanent: bool,
    /// Whether the run goes on after the faults, until all has converged.
    pub(crate) converges: bool,
    /// Whether it is watched for long after that, for nothing to happen any more.
    pub(crate) long_quiet: bool,
    /// Whether the time to converge is cut short where all has agreed for an eighth of it.
    pub(crate) brief: bool,
    /// The nodes that look for another one where it does not say that it listens.
    pub(crate) aliases: Vec<(usize, usize)>,
    /// How often a restart comes with a lower boot, in millionths.
    pub(crate) lower_boots: u32,
    /// Whether what is declared outlives processes.
    pub(crate) disks: bool,
    /// Whether it is saved now and then only.
    pub(crate) disks_lag: bool,
    /// How many messages the mailbox of a child holds, where that is few.
    pub(crate) mailbox: Option<usize>,
    /// Whether each node has a second hub.
    pub(crate) neighbour: bool,
    /// The node that says anything, if there is one.
    pub(crate) insider: Option<usize>,
    /// How many of the nodes come up some time later than the others.
    pub(crate) late: usize,
    pub(crate) conditions: Conditions,
    /// The hub as it is set up until all nodes start with other settings, if they ever do.
    pub(crate) hub_before: Option<HubConfig>,
    pub(crate) client: ClientPlan,
}

/// How long the core waits for alter handlers.
pub(crate) const ALTER_PATIENCE: u64 = 5 * SECOND;

impl Plan {
    /// The longest that a host may stand still in this run, where what a quorum promises depends on it.
    pub(crate) fn pause_bound(&self) -> Option<u64> {
        let before = self.hub_before.as_ref().filter(|hub| hub.partition.is_leased());
        let after = Some(&self.world.hub).filter(|_| self.world.bounds.mutex);
        let bound = before.into_iter().chain(after).map(|hub| micros(hub.pause_bound)).min();
        bound.filter(|_| !self.conditions.overlong)
    }

    /// All of it in one line, for the reader of a failing seed.
    pub(crate) fn describe(&self) -> String {
        let families: Vec<_> =
            self.families.iter().map(|(family, every)| format!("{family:?}/{}ms", every / 1_000)).collect();
        let sync_interval = self.world.hub.synchronization.sync_interval();
        format!(
            "{} focus {:?} nodes {} children {} faults {} s delay {} us jitter {} sync {sync_interval:?} stop {:?} barrier {:?} \
             codec {} before {:?} faults [{}] children {:?} relayed twice {} late {} corrupted {} timers twice {} aim {} lower boots {} steering {} disks {} lag {} mailbox {:?} late {} second hub {} misdelivered {} acknowledged late {} {:?}",
            self.strategies.join(" "),
            self.focus,
            self.world.nodes.len(),
            self.children,
            self.faults_until / SECOND,
            self.world.delay,
            self.net.jitter,
            self.world.hub.stop_timeout,
            self.world.hub.barrier_timeout,
            self.net.codec,
            self.hub_before.as_ref().map(|hub| (&hub.redundancy, &hub.migration, &hub.partition)),
            families.join(" "),
            self.child_faults,
            self.net.relayed_twice,
            self.net.relayed_late,
            self.net.corrupted,
            self.net.timer_twice,
            self.aim,
            self.lower_boots,
            self.client.steering,
            self.disks,
            self.disks_lag,
            self.mailbox,
            self.late,
            self.neighbour,
            self.net.misdelivered,
            self.net.acknowledged_late,
            self.conditions,
        )
    }
}

/// Nodes that all look for each other.
pub(crate) fn node_configs(nodes: usize, membership: &MembershipConfig) -> Vec<NodeConfig> {
    let config = |host: usize| {
        let mut config = NodeConfig::new(node_name(host), address(host));
        config.join = (0..nodes).filter(|other| *other != host).map(|other| address(other).into()).collect();
        config.membership = membership.clone();
        config
    };
    (0..nodes).map(config).collect()
}
