//! Sequels: a second fault soon after the first. Many bugs leave a wrong state that shows only if the node with the
//! correct state is lost next, or if the cluster has to decide again.

use super::{Chaos, Planned};
use crate::base::HostId;
use crate::base::random::{Purpose, Random};
use crate::plan::Family;
use crate::world::World;

/// The fault families that may follow another fault. The last one needs disks.
const SEQUELS: [Family; 7] = [
    Family::Crash,
    Family::Crash,
    Family::Leave,
    Family::Leave,
    Family::Partition,
    Family::Disconnect,
    Family::Blackout,
];

impl Chaos {
    /// Sometimes schedules a fault on one of `hosts`, soon after the current fault begins or ends.
    pub(super) fn plan_sequel(&mut self, world: &mut World, (now, until): (u64, u64), hosts: [HostId; 2]) {
        let mut random = Random::keyed(self.seed, Purpose::Sequels, [u64::from(self.fault)]);
        let families = &SEQUELS[..SEQUELS.len() - usize::from(!world.disks)];
        let Some(family) = random.pick(families).filter(|_| random.chance(self.sequels)) else { return };
        world.count("sequel");
        let at = if random.coin() { now } else { until } + random.log_between(1_000, 4_000_000);
        self.plan(at, Planned::Fire { family, aimed: random.pick(&hosts) });
    }
}
