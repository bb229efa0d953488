//! Sequels: a second fault soon after the first. Many bugs leave a wrong state that shows only if the node with the
//! correct state is lost next, or if the cluster has to decide again.

use super::{Chaos, Planned};
use crate::base::HostId;
use crate::base::random::{Purpose, Random};
use crate::plan::Family;
use crate::world::World;
use crate::world::moment::{Joining, Moment, Recovery};

/// The fault families that may follow another fault. The last one needs disks.
const FOLLOW_UPS: [Family; 7] = [
    Family::Crash,
    Family::Crash,
    Family::Leave,
    Family::Leave,
    Family::Partition,
    Family::Disconnect,
    Family::Blackout,
];

/// The share of faults whose recovery is interrupted, in millionths. Only small runs and runs with sequels have any.
const INTERRUPTED_RECOVERY_SHARE: u32 = 300_000;

/// The share of boots after which a joining node leaves, in millionths. Only runs with leaves have any.
const EARLY_LEAVE_SHARE: u32 = 100_000;

impl Chaos {
    /// After a boot, sometimes lets the next node that reaches a drawn phase of joining leave in that phase.
    pub(super) fn plan_early_leave(&mut self, fault: u32) {
        let mut random = Random::keyed(self.seed, Purpose::Joiners, [u64::from(fault)]);
        let leaves = self.families.contains_key(&Family::Leave) && random.chance(EARLY_LEAVE_SHARE);
        if let Some(joining) = random.pick(&Joining::ALL).filter(|_| leaves) {
            self.await_moment(Family::Leave, Moment::Joining(joining));
        }
    }

    /// Strikes one end of an exchange by which the cluster recovers.
    pub(super) fn interrupt_recovery(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        world.count("relapse");
        match self.random.below(6) {
            0 | 1 => self.disconnect(world, now, host),
            2 => self.isolate(world, now, host, until),
            3 => self.leave(world, now, host, until),
            _ => self.fire(world, now, Family::Crash, Some(host)),
        }
    }

    /// Sometimes schedules a fault on one of `hosts`, soon after the current fault begins or ends, or inside its
    /// recovery.
    pub(super) fn plan_follow_up(&mut self, world: &mut World, (now, until): (u64, u64), hosts: [HostId; 2]) {
        let mut random = Random::keyed(self.seed, Purpose::Sequels, [u64::from(self.fault_number)]);
        let relapses =
            (self.follow_up_share > 0 || !self.step_times.is_empty()) && random.chance(INTERRUPTED_RECOVERY_SHARE);
        if let Some(recovery) = random.pick(&Recovery::ALL).filter(|_| relapses) {
            self.await_moment(Family::Relapse, Moment::Recovery(recovery));
        }
        let families = &FOLLOW_UPS[..FOLLOW_UPS.len() - usize::from(!world.has_disks)];
        let Some(family) = random.pick(families).filter(|_| random.chance(self.follow_up_share)) else { return };
        world.count("sequel");
        let at = if random.coin() { now } else { until } + random.log_between(1_000, 4_000_000);
        self.plan(at, Planned::Fire { family, aimed: random.pick(&hosts) });
    }
}
