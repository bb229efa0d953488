//! The plan of a run: its options, everything that is drawn from the seed, and recorded or scripted decisions.

pub(crate) mod branch;
pub(crate) mod chains;
pub(crate) mod client;
mod contract;
pub mod decisions;
mod draw;
pub(crate) mod drill;
pub(crate) mod expected;
mod family;
pub(crate) mod faults;
pub(crate) mod focus;
mod get_or_start;
pub(crate) mod mail;
mod metadata;
mod options;
mod planned;
mod presets;
pub(crate) mod profile;
mod requests;
pub(crate) mod small;
pub(crate) mod strategies;

use std::collections::BTreeMap;

use process_hub_core::config::{HubConfig, MembershipConfig, NodeConfig};

use self::branch::Branch;
use self::drill::Drill;
pub(crate) use self::family::Family;
use self::focus::Focus;
pub use self::options::{Options, repeat};
use self::strategies::Names;
use crate::base::names::{address, node_name};
use crate::base::{HostId, SECOND, micros};
use crate::world::act::Act;
use crate::world::child::ChildFaults;
use crate::world::contract::Contract;
use crate::world::moment::Moment;
use crate::world::{NetFaults, WorldConfig};

/// Unusual conditions of the hub, the links and the hosts that last for a whole run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// A small send window per member, in bytes; `None` for the default.
    pub(crate) send_window: Option<usize>,
    /// A small limit on the children that one step examines; `None` for the default.
    pub(crate) max_slice: Option<usize>,
    /// How many child starts each part of a save holds, if disks are slow and write a save part by part.
    pub(crate) starts_per_part: Option<usize>,
    /// The gap between two frames on the same link, in microseconds.
    pub(crate) frame_gap: u64,
    /// How many nodes, counted from the first, are seed nodes that the others join through; 0 means all.
    pub(crate) seed_nodes: usize,
    /// How often a disk is unreadable when its process starts, in millionths.
    pub(crate) disk_failure_rate: u32,
    /// Whether wall clocks are far ahead now and then.
    pub(crate) clocks_jump: bool,
    /// Whether processes stall for longer than the hub's `pause_bound`. Two copies of a child may then serve despite a
    /// quorum, and their fencing tokens decide which copy is valid.
    pub(crate) has_overlong_stalls: bool,
    /// Whether operators' commands (drain, cordon, pause) stay in effect after the faults end.
    pub(crate) has_lasting_steering: bool,
    /// Whether relayed messages arrive on time, so that the oracles treat relayed peers like directly linked ones.
    pub(crate) has_timely_relays: bool,
    /// Whether some incarnations run the previous release.
    pub(crate) two_releases: bool,
}

/// The rates and the mix of the callers' requests.
#[derive(Clone, Debug)]
pub(crate) struct ClientPlan {
    /// The time of a first request that starts all children, if there is one. With `u64::MAX` no request is drawn.
    pub(crate) start_all_at: Option<u64>,
    /// The mean wait between two requests, in microseconds.
    pub(crate) mean_interval: u64,
    /// The most children in one start or stop.
    pub(crate) max_batch: usize,
    /// The relative frequencies of start, stop, call and cast requests, in that order.
    pub(crate) request_weights: [u64; 4],
    /// How often a request is an operator's, in millionths.
    pub(crate) steering_share: u32,
    /// The probability, in millionths, that an operator's request is made a migration outright. The remaining requests
    /// are drawn from the usual mix, which also includes migrations.
    pub(crate) migration_share: u32,
    /// Whether operators mostly act on nodes (cordon, drain, weight) instead of migrating children.
    pub(crate) steers_nodes: bool,
    /// How often a request starts a flurry, a quick series of requests for the same children, in millionths.
    pub(crate) flurry_share: u32,
    /// The probability, in millionths, that a burst of simultaneous requests is sent instead of a single request.
    pub(crate) burst_share: u32,
    /// The shortest and the longest deadline of a request, in microseconds.
    pub(crate) min_timeout: u64,
    pub(crate) max_timeout: u64,
}

/// Everything that is drawn from a seed before the run starts.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) world: WorldConfig,
    /// The names of the hub's strategies, one of each kind (distribution, migration and so on).
    pub(crate) strategies: Names,
    /// The part of the protocol that the run exercises most.
    pub(crate) focus: Option<Focus>,
    pub(crate) contract: Contract,
    /// The times of the quiet phases during the faults.
    pub(crate) quiet_phases: Vec<u64>,
    pub(crate) children: usize,
    /// How long the faults last, in microseconds.
    pub(crate) faults_until: u64,
    pub(crate) net: NetFaults,
    pub(crate) child_faults: ChildFaults,
    /// The families that are on, with the mean wait between two faults in microseconds.
    pub(crate) families: BTreeMap<Family, u64>,
    /// The steps of a small run: their times, and the fault that each begins, if any.
    pub(crate) steps: Vec<(u64, Option<Family>)>,
    /// The acts of a chain, each with its time and the number of its fault. Such a run signs no contract, so that
    /// none of its acts is left out.
    pub(crate) script: Vec<(u64, u32, Act)>,
    /// The hosts that the script loses for good.
    pub(crate) lost_hosts: Vec<HostId>,
    pub(crate) branch: Option<Branch>,
    /// The share of faults that are timed to hit a protocol step, such as a handover, in millionths.
    pub(crate) timed_share: u32,
    /// The protocol step that all faults are timed to hit, if the run concentrates on a single step.
    pub(crate) target_moment: Option<Moment>,
    /// The share of faults that are followed by a second fault, in millionths.
    pub(crate) follow_up_share: u32,
    /// The drill that the run ends with. It replaces the usual final checks, in which a new node joins and one more
    /// operation or fault is tried.
    pub(crate) drill: Option<Drill>,
    /// Whether crashed hosts restart before the faults are over.
    pub(crate) restarts_during_faults: bool,
    /// Whether cuts are healed before the faults are over.
    pub(crate) heals_during_faults: bool,
    /// Whether the run has no faults.
    pub(crate) is_fault_free: bool,
    /// Whether some nodes are lost for good.
    pub(crate) has_permanent_losses: bool,
    /// Whether the run continues after the faults, until the cluster has converged.
    pub(crate) converges: bool,
    /// Whether a long quiet stage follows convergence, to check that nothing more happens.
    pub(crate) long_quiet: bool,
    /// Whether the convergence stage ends early once the nodes have agreed for an eighth of the time allowed for it.
    pub(crate) ends_early: bool,
    /// Pairs of nodes in which the first dials the second at an address other than its advertised one.
    pub(crate) aliases: Vec<(usize, usize)>,
    /// How often a node restarts with a lower boot number than before, in millionths.
    pub(crate) lower_boot_rate: u32,
    /// Whether declared children are saved to disk and survive restarts.
    pub(crate) has_disks: bool,
    /// Whether saves happen only occasionally, so that a disk may be out of date.
    pub(crate) disks_lag: bool,
    /// The capacity of a child's mailbox, in messages; `None` for no limit.
    pub(crate) mailbox_capacity: Option<usize>,
    pub(crate) mail: crate::world::mail::MailSetup,
    /// Whether each node has a second hub.
    pub(crate) has_second_hub: bool,
    /// The node that forges messages, if any.
    pub(crate) insider: Option<usize>,
    /// How many of the nodes come up some time later than the others.
    pub(crate) late_nodes: usize,
    pub(crate) conditions: Conditions,
    /// The hub's initial settings, if all nodes later restart with those of `world.hub`.
    pub(crate) initial_hub: Option<HubConfig>,
    pub(crate) client: ClientPlan,
}

/// How long a node waits for alter handlers, in microseconds.
pub(crate) const ALTER_HANDLER_TIMEOUT: u64 = 5 * SECOND;

impl Plan {
    /// The longest that a host may stall in this run, if the quorum's guarantees depend on such a bound.
    pub(crate) fn pause_bound(&self) -> Option<u64> {
        let before = self.initial_hub.as_ref().filter(|hub| hub.partition.is_leased());
        let after = Some(&self.world.hub).filter(|_| self.world.bounds.mutex);
        let bound = before.into_iter().chain(after).map(|hub| micros(hub.pause_bound)).min();
        bound.filter(|_| !self.conditions.has_overlong_stalls)
    }

    /// Summarises the plan in one line, for the report of a failing seed.
    pub(crate) fn describe(&self) -> String {
        let families: Vec<_> =
            self.families.iter().map(|(family, every)| format!("{family:?}/{}ms", every / 1_000)).collect();
        let sync_interval = self.world.hub.synchronization.sync_interval();
        format!(
            "{} {:?} focus {:?} drill {:?} nodes {} children {} faults {} s delay {} us jitter {} sync {sync_interval:?} stop {:?} barrier {:?} \
             codec {} before {:?} faults [{}] children {:?} relayed twice {} late {} corrupted {} timers twice {} aim {} lower boots {} steering {} disks {} lag {} mailbox {:?} {:?} late {} second hub {} misdelivered {} acknowledged late {} {:?}",
            self.strategies.join(" "),
            self.contract,
            self.focus,
            self.drill,
            self.world.nodes.len(),
            self.children,
            self.faults_until / SECOND,
            self.world.delay,
            self.net.jitter,
            self.world.hub.stop_timeout,
            self.world.hub.barrier_timeout,
            self.net.uses_codec,
            self.initial_hub.as_ref().map(|hub| (&hub.redundancy, &hub.migration, &hub.partition)),
            families.join(" "),
            self.child_faults,
            self.net.relayed_twice,
            self.net.relayed_late,
            self.net.corrupted,
            self.net.timer_twice,
            self.timed_share,
            self.lower_boot_rate,
            self.client.steering_share,
            self.has_disks,
            self.disks_lag,
            self.mailbox_capacity,
            self.mail,
            self.late_nodes,
            self.has_second_hub,
            self.net.misdelivered,
            self.net.acknowledged_late,
            self.conditions,
        )
    }
}

/// Returns the configurations of `nodes` nodes, each with all others in its join list.
pub(crate) fn node_configs(nodes: usize, membership: &MembershipConfig) -> Vec<NodeConfig> {
    let config = |host: usize| {
        let mut config = NodeConfig::new(node_name(host), address(host));
        config.join = (0..nodes).filter(|other| *other != host).map(|other| address(other).into()).collect();
        config.membership = membership.clone();
        config
    };
    (0..nodes).map(config).collect()
}
