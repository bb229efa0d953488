//! Finds the part of a cluster that holds the quorum, so that enough of its hosts are kept alive when the faults end.

use process_hub_core::Phase;
use process_hub_core::quorum::grants;

use crate::base::HostId;
use crate::world::World;

/// Under a quorum with leases, returns the hosts of a part of the cluster that serves now and has no leaving member,
/// together with the number of hosts in a quorum. Any such number of these hosts hold all the quorum's state, so the
/// remaining hosts may be lost for good.
pub(crate) fn serving_part(world: &World) -> Option<(Vec<HostId>, usize)> {
    let serves = |host: &HostId| {
        let goes_on = world.hosts[*host].process.as_ref().is_some_and(|process| process.leaving.is_none());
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
