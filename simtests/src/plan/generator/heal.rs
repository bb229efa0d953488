//! Chooses the hosts that must converge after the faults.

use process_hub_core::config::Partition;
use process_hub_core::quorum::grants;
use process_hub_core::status::Phase;

use super::Generator;
use crate::base::random::{Random, Stream};
use crate::base::{HostId, percent};
use crate::plan::space::Feature;
use crate::world::World;
use crate::world::act::Act;

impl Generator {
    /// Ends all faults. A random set of hosts, the core, is up and connected from then on. The other hosts stay dead or
    /// cut off for good.
    pub(crate) fn heal(&self, world: &World) -> Act {
        let mut random = Random::new(self.plan.setup.seed, Stream::Heal);
        let hosts = world.hosts.len();

        // Two cases need all hosts in the core. Under leases, a node that lost its quorum state is readmitted only if
        // all nodes are present. The custom partition rule never forgets a lost node.
        let needs_all = world.config.bounds.lease > 0 || matches!(world.config.hub.partition, Partition::Custom(_));
        let loses_none = !self.has(Feature::Permanent);
        let mut survivors: Vec<_> = (0..hosts).collect();
        if !loses_none && !needs_all {
            survivors.remove(random.below(hosts));
            survivors.retain(|_| random.chance(percent(85)));
        }

        if let Some((mut part, needed)) = serving_part(world).filter(|_| !loses_none) {
            let stay = random.between(needed as u64, part.len() as u64);
            while part.len() as u64 > stay {
                part.remove(random.below(part.len()));
            }
            survivors = part;
        }

        // The malicious member is not among the hosts that must converge.
        survivors.retain(|host| Some(*host) != world.insider);
        if survivors.is_empty() {
            let one = random.below(hosts);
            survivors = vec![if Some(one) == world.insider { (one + 1) % hosts } else { one }];
        }
        self.keep_seed_nodes(world, &mut survivors, needs_all || loses_none, &mut random);

        let mut crashed = Vec::new();
        let mut silenced = Vec::new();
        for host in (0..hosts).filter(|host| !survivors.contains(host)) {
            if random.coin() {
                if random.coin() { silenced.push(host) } else { crashed.push(host) }
            }
        }

        Act::Heal { core: survivors, crashed, silenced }
    }

    /// Adjusts `survivors` so that its hosts can find each other. A starting host needs a seed node, but hosts that
    /// already know each other do not.
    fn keep_seed_nodes(&self, world: &World, survivors: &mut Vec<HostId>, needs_all: bool, random: &mut Random) {
        if self.plan.setup.seeds == 0 {
            return;
        }

        let others: Vec<_> = survivors
            .iter()
            .copied()
            .filter(|host| *host >= self.plan.setup.seeds)
            .collect();

        if others.len() > 1 && !needs_all && random.coin() && world.can_meet(&others) {
            *survivors = others;
        } else if !world.can_meet(survivors) {
            survivors.insert(0, 0);
        }
    }
}

/// Under a quorum with leases, returns the hosts of a part of the cluster that serves now and has no leaving member,
/// together with the number of hosts in a quorum. Any such number of these hosts hold all the quorum's state, so the
/// remaining hosts may be lost for good.
pub(crate) fn serving_part(world: &World) -> Option<(Vec<HostId>, usize)> {
    let serves = |host: &HostId| {
        let goes_on = world.hosts[*host]
            .process
            .as_ref()
            .is_some_and(|process| process.leaving.is_none());
        // Exclude a stalled host: it may have unread messages which show that the cluster has grown.
        let reads = !world.observer.truth.hosts[*host].stalled;
        let hub = world.hub(*host).filter(|_| goes_on && reads && !world.needs_restart(*host))?;
        (hub.phase() == Phase::Ready && !hub.is_locked()).then_some(hub)
    };

    (0..world.hosts.len()).find_map(|host| {
        let hub = serves(&host)?;
        let needed = grants(&hub.config().partition, hub.cluster_size())?;
        let view = hub.view();
        let part = view.iter().map(|member| {
            let host = world.host_named(&member.node)?;
            serves(&host).filter(|theirs| theirs.view() == view).map(|_| host)
        });
        let part: Vec<HostId> = part.collect::<Option<_>>()?;
        (part.len() >= needed as usize).then_some((part, needed as usize))
    })
}
