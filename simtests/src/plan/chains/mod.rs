//! Chains of phases. A phase is one partition of the nodes, held until it has settled, with an act in it. At its end
//! each node calls each child, so that a stale token or state shows.

mod scripts;
mod space;

use std::ops::Range;
use std::time::Duration;

use process_hub_core::config::{HubConfig, MembershipConfig};

use super::branch::Branch;
use super::profile::Profile;
use super::requests::Requests;
use super::small::{CHILDREN, START_ALL_AT};
use super::{Conditions, Family, Options, Plan, strategies};
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::oracles::bounds::bounds;
use crate::world::act::Act;
use crate::world::child::ChildFaults;

/// An act on one node in a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NodeAct {
    /// The node starts or stops the children `CHANGED_CHILDREN`, or fetches all children.
    Start,
    Stop,
    Move,
    /// The node restarts just as the partition changes.
    Restart,
    Leave,
    /// The other nodes forget the node. It crashes first, unless it is cut off from all.
    Forget,
    Crash,
    /// The node crashes, and does not return after the faults.
    Lose,
    Join,
    Reset,
    Defer,
}

impl NodeAct {
    const ENUMERATED_ACTS: [NodeAct; 6] =
        [NodeAct::Start, NodeAct::Stop, NodeAct::Move, NodeAct::Restart, NodeAct::Leave, NodeAct::Forget];
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Phase {
    /// The side that each node is on.
    sides: Vec<usize>,
    acts: Vec<(NodeAct, HostId)>,
}

/// Two of these children run from the opening on.
const CHANGED_CHILDREN: Range<usize> = CHILDREN - 2..CHILDREN + 2;

/// The time in which nodes notice a partition, in microseconds.
const DETECTION_TIME: u64 = 3 * SECOND;

/// Each short chain runs under each of these: the partition rule, the migration, and whether nodes have disks.
const SETTINGS: [(&str, &str, bool); 3] = [
    ("divergence", "cold-swap", false),
    ("majority-quorum", "cold-handover", true),
    ("majority-quorum", "hot-handover", false),
];

/// A prime that does not divide the number of chains. Seeds step through the chains by it, so that any range of seeds
/// is an even sample.
const SEED_STRIDE: u64 = 1_000_003;

/// How many seeds the profile `chain` needs to run every short chain under every setting.
#[must_use]
pub fn short_chains() -> u64 {
    space::chain_count() * SETTINGS.len() as u64
}

impl Plan {
    /// A small run without its steps.
    fn chain_base(options: &Options, nodes: usize, wanted: &[&str]) -> Plan {
        let mut options = Options { profile: Profile::Small, nodes: Some(nodes), ..*options };
        if options.fixed_strategies().next().is_none() && !wanted.is_empty() {
            wanted.iter().for_each(|name| strategies::require_strategy(&mut options.wanted, name).unwrap_or_default());
            options.wanted = strategies::with_defaults(&options.wanted);
        }
        Plan { steps: Vec::new(), ..Plan::small(&options) }
    }

    pub(super) fn short_chain(options: &Options) -> Plan {
        let mut random = Random::new(options.seed, Stream::Chain);
        let (number, setting) = (options.seed / SETTINGS.len() as u64, options.seed % SETTINGS.len() as u64);
        let (partition, migration, disks) = SETTINGS[setting as usize];
        let mut plan = Plan::chain_base(options, 3, &[partition, migration]);
        plan.clear_drawn_acts(options);
        (plan.has_disks, plan.disks_lag) = (disks, false);
        // The hash ring and the order of the members tell the nodes apart, so each chain gets other names.
        let names = space::RENAMINGS[random.below(6)];
        let chain = space::chain(number % space::chain_count() * SEED_STRIDE % space::chain_count());
        plan.write_script(&with_returns(chain.iter().map(|phase| phase.renamed(names)).collect()), 3, || None);
        plan
    }

    pub(super) fn long_chain(options: &Options) -> Plan {
        let mut random = Random::new(options.seed, Stream::Chain);
        let nodes = if random.chance(400_000) { 5 } else { 3 };
        let mut plan = Plan::chain_base(options, nodes, &[]);
        let phases = (0..random.between(4, 6)).map(|_| {
            let parts = if random.chance(200_000) { 3 } else { 2 };
            let sides = (0..nodes).map(|_| random.below(parts)).collect();
            let act = random.pick(&NodeAct::ENUMERATED_ACTS).map(|deed| (deed, random.below(nodes)));
            Phase { sides, acts: act.filter(|_| random.chance(700_000)).into_iter().collect() }
        });
        let phases = with_returns(phases.collect());
        let cut_short = || random.chance(400_000).then(|| random.log_between(SECOND / 10, 12 * SECOND));
        let (moments, faults) = (plan.write_script(&phases, nodes, cut_short), plan.small_faults());
        let step = |at| (at + random.log_between(1, SECOND), random.pick(&faults).filter(|_| random.chance(200_000)));
        plan.steps = moments.iter().copied().map(step).collect();
        let uneven = moments.into_iter().filter(|_| nodes == 5 && random.coin());
        plan.steps.extend(uneven.map(|at| (at + 1, Some(Family::Uneven))));
        plan.steps.sort_unstable();
        (plan.client.start_all_at, plan.client.mean_interval) = (Some(START_ALL_AT), 3 * plan.client.mean_interval);
        plan
    }

    pub(super) fn script(options: &Options) -> Plan {
        let mut random = Random::new(options.seed, Stream::Chain);
        let (rule, phases) = scripts::script(options.seed);
        let nodes = phases[0].sides.len();
        let kind = ["majority-quorum", "static-quorum", "divergence"].into_iter().find(|kind| kind[..3] == rule[..3]);
        let migration = ["cold-swap", "cold-handover", "hot-handover"][random.below(3)];
        let mut plan = Plan::chain_base(options, nodes, &[kind.unwrap_or_default(), migration]);
        plan.world.hub.set("partition", rule).unwrap_or_default();
        plan.clear_drawn_acts(options);
        let moments = plan.write_script(&phases, if rule == "majority:5" { 5 } else { 3 }, || None);
        let at = random.pick(&moments).unwrap_or(0) + random.log_between(100, DETECTION_TIME);
        let acts = phases.iter().flat_map(|phase| &phase.acts);
        plan.lost_hosts = acts.filter(|(deed, _)| *deed == NodeAct::Lose).map(|(_, host)| *host).collect();
        // The rest of the cluster must serve without the lost nodes, so it cannot spare another.
        let fits = |branch: &Branch| plan.lost_hosts.is_empty() || branch.fault.family() == Family::Disconnect;
        plan.branch = plan.branch.or(random.pick(&Branch::all(at, nodes).filter(fits).collect::<Vec<_>>()));
        plan
    }

    /// Removes all drawn faults and requests, and gives the hub its default timings. Only a quorum's fence is shorter.
    fn clear_drawn_acts(&mut self, options: &Options) {
        let (world, usual) = (&mut self.world, HubConfig::new(crate::base::names::hub_id()));
        let drawn = std::mem::replace(&mut world.hub, usual.clone());
        let hub = &mut world.hub;
        (hub.migration, hub.partition) = (drawn.migration, drawn.partition);
        (hub.distribution, hub.redundancy) = (drawn.distribution, drawn.redundancy);
        if options.fixed_strategies().next().is_some() {
            hub.synchronization = drawn.synchronization;
        }
        if hub.partition.is_leased() {
            let short = Duration::from_millis(250);
            (hub.stop_timeout, hub.pause_bound, hub.recovery_grace) = (short, short, 8 * short);
        }
        #[cfg(feature = "sabotage")]
        {
            hub.sabotage = options.sabotage;
        }
        let delay = world.delay + world.delay * self.net.jitter / SECOND;
        world.bounds = bounds(hub, &MembershipConfig::default(), world.nodes.len(), delay, world.dial_timeout);
        (self.child_faults, self.conditions, self.mailbox_capacity) =
            (ChildFaults::default(), Conditions::default(), None);
        (self.timed_share, self.lower_boot_rate, self.client.start_all_at) = (0, 0, Some(u64::MAX));
        self.families.clear();
    }

    /// Writes the script: the first `founders` nodes boot and start the children, and the phases follow. Each partition
    /// settles in a quiet phase, unless `cut_short` gives it a time. Returns the times of the changes.
    fn write_script(
        &mut self,
        phases: &[Phase],
        founders: usize,
        mut cut_short: impl FnMut() -> Option<u64>,
    ) -> Vec<u64> {
        let nodes = self.world.nodes.len();
        let mut requests = Requests::new(self, Requests::FIRST_CHAIN_NUMBER);
        let (mut script, mut fault, mut moments) = (Vec::new(), 0, Vec::new());
        let mut add = |at: u64, acts: Vec<Act>| {
            fault += 1;
            script.extend(acts.into_iter().map(|act| (at, fault, act)));
        };
        let calls = |requests: &mut Requests| {
            (0..nodes * CHANGED_CHILDREN.end).map(|call| requests.call(call % nodes, call / nodes)).collect()
        };
        let (boot, crash) = (|host| Act::Boot { host, lower: false }, |host| Act::Crash { host, silent: false });
        (0..founders).for_each(|host| add(1 + 1_000 * host as u64, vec![boot(host)]));
        add(START_ALL_AT, vec![requests.start(0, 0..CHILDREN)]);
        add(START_ALL_AT + SECOND / 2, calls(&mut requests));
        let (mut now, mut before) = (START_ALL_AT + 3 * SECOND / 2, &vec![0; nodes]);
        for Phase { sides, acts } in phases {
            let links = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
            let changes = links.filter_map(|(from, to)| match (before[from] == before[to], sides[from] == sides[to]) {
                (true, false) => Some(Act::Cut { from, to }),
                (false, true) => Some(Act::Uncut { from, to }),
                _ => None,
            });
            add(now, changes.collect());
            let brief = cut_short();
            let settled = now + brief.unwrap_or(DETECTION_TIME);
            add(settled, Vec::from_iter(brief.is_none().then_some(Act::Quiet)));
            let mut ends = settled;
            for &(deed, host) in acts {
                let others = (0..nodes).filter(|other| *other != host);
                let (first, then) = match deed {
                    NodeAct::Start => (vec![], vec![requests.start(host, CHANGED_CHILDREN)]),
                    NodeAct::Stop => (vec![], vec![Requests::stop(host, CHANGED_CHILDREN)]),
                    NodeAct::Move => (vec![], (0..CHILDREN).map(|child| Requests::migrate(host, child)).collect()),
                    NodeAct::Restart => (vec![crash(host), boot(host)], vec![]),
                    NodeAct::Leave => (vec![], vec![Act::Leave { host, deadline: SECOND, hub_only: false }]),
                    NodeAct::Forget => {
                        let is_seen = others.clone().any(|other| sides[other] == sides[host]);
                        let forgets = others.map(|other| Act::Forget { host: other, gone: host });
                        (Vec::from_iter(is_seen.then(|| crash(host))), forgets.collect())
                    }
                    NodeAct::Crash | NodeAct::Lose => (vec![crash(host)], vec![]),
                    NodeAct::Join => (vec![boot(host)], vec![]),
                    NodeAct::Reset => (vec![], vec![Act::ResetSize { host, size: u32::try_from(nodes).unwrap_or(1) }]),
                    NodeAct::Defer => (vec![], vec![Act::DeferMoves { host, limit: SECOND / 2 }]),
                };
                if !then.is_empty() {
                    ends = settled + 3 * SECOND / 2;
                }
                add(now, first);
                add(settled, then);
            }
            add(ends, calls(&mut requests));
            moments.extend([now, settled]);
            (now, before) = (ends + SECOND / 5, sides);
        }
        add(now, vec![Act::Quiet]);
        (self.script, self.faults_until) = (script, now);
        moments
    }
}

/// Lets each node that has left or was forgotten start again in the next phase.
fn with_returns(mut phases: Vec<Phase>) -> Vec<Phase> {
    for next in 1..phases.len() {
        let gone = phases[next - 1].acts.iter().filter(|(deed, _)| matches!(deed, NodeAct::Leave | NodeAct::Forget));
        // A restart starts the node anyway.
        let gone = gone.filter(|(_, host)| !phases[next].acts.contains(&(NodeAct::Restart, *host)));
        let returns: Vec<_> = gone.map(|(_, host)| (NodeAct::Join, *host)).collect();
        phases[next].acts.splice(..0, returns);
    }
    phases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stride_reaches_every_chain() {
        assert!((2..=SEED_STRIDE.isqrt()).all(|factor| !SEED_STRIDE.is_multiple_of(factor)));
        assert!(!space::chain_count().is_multiple_of(SEED_STRIDE));
    }
}
