//! Operators who forget nodes and restore backups in the middle of other faults.

use super::Chaos;
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::plan::{Family, Focus, Plan};
use crate::world::World;
use crate::world::act::Act;

impl Plan {
    /// Whether a family of operators' acts makes sense in this run. A forgotten node is found again only through join
    /// addresses, and only a forget in every hub frees a name.
    pub(in crate::plan) fn allows_family(&self, family: Family) -> bool {
        match family {
            Family::Forget => self.conditions.seed_nodes == 0 && !self.has_second_hub,
            Family::Reset => self.world.bounds.lease > 0,
            Family::Backup => self.has_disks,
            _ => true,
        }
    }

    /// In some seeds operators forget nodes, reset the size or restore backups while the faults last.
    pub(in crate::plan) fn draw_operations(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::Operations);
        let keeps_to_few = self.is_fault_free
            || self.conditions.has_overlong_stalls
            || self.focus.is_some_and(Focus::excludes_other_faults);
        for family in [Family::Forget, Family::Reset, Family::Backup] {
            let (on, every) = (random.chance(150_000), random.log_between(2 * SECOND, 20 * SECOND));
            if on && !keeps_to_few && self.insider.is_none() && self.allows_family(family) {
                self.families.insert(family, every);
            }
        }
    }
}

impl Chaos {
    /// Has `host` forget `gone`, which mostly crashes or is cut off first, and returns some time after that.
    pub(super) fn forget(&mut self, world: &World, now: u64, [gone, host]: [HostId; 2]) {
        // The cluster shrinks only once it has taken over from the node.
        let waits = if self.random.coin() { world.config.bounds.fence } else { 0 };
        let at = now + waits + self.random.log_between(1_000, 4 * SECOND);
        let back = at + self.random.log_between(1_000, 8 * SECOND);
        match self.random.below(4) {
            0 => self.isolate(world, now, gone, back),
            1 => {}
            _ => {
                self.at(now, Act::Crash { host: gone, silent: false });
                self.restart(back, gone);
            }
        }
        self.at(at, Act::Forget { host, gone });
    }

    /// Copies a host's data directory, and restores it at `until`. The host mostly restarts in between.
    pub(super) fn restore_backup(&mut self, now: u64, host: HostId, until: u64) {
        self.at(now, Act::BackUp { host });
        if self.random.chance(700_000) {
            self.at(now, Act::Crash { host, silent: false });
            self.restart(now, host);
        }
        self.at(until, Act::RestoreBackup { host });
    }
}
