//! Somebody is lost in the middle of what takes several parts: others have the first ones, and nobody will say the rest.

use super::Chaos;
use crate::decisions::Act;
use crate::plan::Family;
use crate::sim::HostId;
use crate::sim::moment::Moment;
use crate::sim::world::World;

impl Chaos {
    /// It waits for somebody to be at such work.
    pub(super) fn await_parts(&mut self) {
        let awaited = (Family::Midway, Moment::Part);
        if !self.armed.contains(&awaited) {
            self.armed.push(awaited);
        }
    }

    /// A host crashes, or its links do.
    pub(super) fn midway(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        world.count("midway");
        if self.random.chance(700_000) {
            let silent = self.random.chance(200_000);
            self.at(now, Act::Crash { host, silent });
            return self.restart(until, host);
        }
        for peer in (0..world.hosts.len()).filter(|peer| *peer != host) {
            self.at(now, Act::Disconnect { from: host, to: peer });
        }
        self.cut_pairs(world, now, until, |one, other| (one == host) != (other == host));
    }
}
