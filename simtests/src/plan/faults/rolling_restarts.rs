//! Hosts that start anew one after the other, and those that speak another encoding from then on.

use super::Chaos;
use crate::base::HostId;
use crate::world::World;
use crate::world::act::Act;

impl Chaos {
    /// One host after the other leaves in peace, and is back soon after: the next one goes when the one before says that it is ready,
    /// or after some time, ready or not.
    pub(super) fn restart_all(&mut self, world: &mut World, now: u64) {
        let order = self.in_any_order(world);
        if self.random.coin() {
            let deadline = self.random.between(1_000_000, 15_000_000);
            let setting = self.random.coin().then(|| self.random.below(5) as u8);
            self.busy = now + order.len() as u64 * 4_000_000;
            return self.at(now, Act::RollOut { order, deadline, setting });
        }
        world.count("rolling_restart");
        self.busy = self.roll(now, &order, |host| Act::Boot { host, lower: false });
    }

    /// One host comes back with another encoding and later with the former one, or one after the other does: until all have it,
    /// or those that do are taken back.
    pub(super) fn upgrade(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        if self.random.coin() {
            return self.other_version(now, host, until);
        }
        world.count("rolling_upgrade");
        let (former, next) = (self.encoding, self.other_encoding());
        let mut order = self.in_any_order(world);
        if self.random.coin() {
            order.truncate(self.random.between(1, order.len() as u64) as usize);
        }
        self.busy = self.roll(now, &order, |host| Act::Upgrade { host, encoding: next });
        if order.len() == world.hosts.len() {
            self.encoding = next;
        } else {
            self.busy = self.roll(self.busy, &order, |host| Act::Upgrade { host, encoding: former });
        }
    }

    /// A host has another encoding for a while.
    pub(super) fn other_version(&mut self, now: u64, host: HostId, until: u64) {
        let encoding = self.other_encoding();
        self.at(now, Act::Upgrade { host, encoding });
        if self.restarts {
            self.at(until, Act::Upgrade { host, encoding: self.encoding });
        }
    }

    /// A newer encoding than the present one, or an older one.
    fn other_encoding(&mut self) -> i8 {
        let step = if self.random.coin() { 1 } else { -1 };
        self.encoding.wrapping_add(step)
    }

    pub(super) fn in_any_order(&mut self, world: &World) -> Vec<HostId> {
        let mut order: Vec<_> = (0..world.hosts.len()).collect();
        self.random.shuffle(&mut order);
        order
    }

    /// Has these leave one after the other, each to be back by what `back` says before the next one goes. Gives when that is over.
    fn roll(&mut self, now: u64, order: &[HostId], back: impl Fn(HostId) -> Act) -> u64 {
        let mut at = now;
        for host in order.iter().copied() {
            let deadline = self.random.between(1_000_000, 6_000_000);
            self.at(at, Act::Leave { host, deadline, hub_only: false });
            at += deadline + self.random.log_between(1_000, 500_000);
            self.at(at, back(host));
            at += self.random.log_between(1_000, 3_000_000);
        }
        at
    }
}
