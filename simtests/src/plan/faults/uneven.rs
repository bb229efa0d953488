//! Uneven links: each direction has its own speed, so a change reaches the members in any order, and news from a third
//! node overtakes the change.

use super::Chaos;
use crate::base::{HostId, SECOND};
use crate::plan::requests::Requests;
use crate::plan::small::CHILDREN;
use crate::world::World;
use crate::world::act::Act;

/// The longest delay of a frame, in microseconds. The failure detector bears that much.
const MAX_DELAY: u64 = 2 * SECOND / 5;

impl Chaos {
    /// Slows half of all directions down, and cuts or congests a few. Requests then build up backlogs.
    pub(super) fn slow_links_unevenly(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        world.count("uneven_links");
        let hosts = world.hosts.len();
        for (from, to) in (0..hosts * hosts).map(|link| (link / hosts, link % hosts)).filter(|(from, to)| from != to) {
            let span = self.random.log_between(MAX_DELAY / 40, MAX_DELAY);
            match self.random.below(20) {
                0 => self.cut_both(now, from, to, until),
                1 => self.at(now, Act::Congest { from, to, span: 4 * span }),
                2..12 => {
                    self.at(now, Act::SlowLink { from, to, factor: span.div_ceil(self.delay.max(1)) });
                    self.at(until, Act::SlowLink { from, to, factor: 1 });
                }
                _ => {}
            }
        }
        for _ in 0..self.random.between(4, 16) {
            let (asked, child) = (self.random.below(hosts), self.random.below(CHILDREN));
            let act = match self.random.below(5) {
                0 => self.requests.start(asked, child..CHILDREN),
                1 => Requests::stop(asked, child..=child),
                2 => Requests::migrate(asked, child),
                _ => self.requests.call(host, child % 2),
            };
            let at = now + self.random.between(0, 4 * MAX_DELAY);
            self.at(at, act);
        }
    }
}
