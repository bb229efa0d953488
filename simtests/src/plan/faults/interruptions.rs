//! Faults in the middle of an exchange: a node is lost between two parts of a transfer, or a link breaks and loses an
//! answer.

use super::{Chaos, around_a_timeout};
use crate::base::HostId;
use crate::plan::Family;
use crate::world::World;
use crate::world::act::Act;
use crate::world::moment::Moment;

impl Chaos {
    /// Arms a fault of `family` to fire at the next `moment`, unless one is already armed.
    pub(super) fn await_moment(&mut self, family: Family, moment: Moment) {
        if !self.armed_faults.contains(&(family, moment)) {
            self.armed_faults.push((family, moment));
        }
    }

    /// Breaks a host's links just after a handover step that must not take effect twice, so that its answer may be
    /// lost. The links open again at once or later, or the host crashes.
    pub(super) fn lose_handover_ack(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        world.count("receipt_lost");
        self.disconnect(world, now, host);
        match self.random.below(4) {
            0 => self.isolate(world, now, host, until),
            1 => {
                self.at(now, Act::Crash { host, silent: false });
                self.restart(until, host);
            }
            _ => {}
        }
    }

    /// Cuts off or crashes the target node of a handover before it receives `Commit`. The source node then cannot know
    /// whether the target has begun to serve the child.
    pub(super) fn lose_successor(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        world.count("successor_lost");
        if self.random.coin() {
            let silent = self.random.coin();
            self.at(now, Act::Crash { host, silent });
            return self.restart(until, host);
        }
        let until = now + around_a_timeout(world, &mut self.random) * self.random.between(1, 2);
        self.isolate(world, now, host, until);
    }

    pub(super) fn disconnect(&mut self, world: &World, now: u64, host: HostId) {
        for peer in (0..world.hosts.len()).filter(|peer| *peer != host) {
            self.at(now, Act::Disconnect { from: host, to: peer });
        }
    }

    /// Crashes a host or cuts its links in the middle of a multi-part exchange.
    pub(super) fn interrupt_transfer(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        world.count("midway");
        if self.random.chance(700_000) {
            let silent = self.random.chance(200_000);
            self.at(now, Act::Crash { host, silent });
            return self.restart(until, host);
        }
        self.disconnect(world, now, host);
        self.isolate(world, now, host, until);
    }
}
