//! Cuts of any shape, and slow links.

use super::{Generator, around_a_timeout};
use crate::base::{HostId, SECOND, percent};
use crate::plan::space::Feature;
use crate::world::World;
use crate::world::act::Act;

/// The longest delay of an uneven link, in microseconds. The failure detector bears that much.
const MAX_DELAY: u64 = 2 * SECOND / 5;

/// All ordered pairs of different hosts.
pub(super) fn links(hosts: usize) -> impl Iterator<Item = (HostId, HostId)> {
    (0..hosts)
        .flat_map(move |from| (0..hosts).map(move |to| (from, to)))
        .filter(|(from, to)| from != to)
}

impl Generator {
    pub(super) fn cut(&mut self, now: u64, until: u64, is_cut: impl Fn(HostId, HostId) -> bool) {
        for (from, to) in links(self.plan.setup.nodes).filter(|(from, to)| is_cut(*from, *to)) {
            self.at(now, Act::Cut { from, to });
            if !self.has(Feature::NoHeals) {
                self.at(until, Act::Uncut { from, to });
            }
        }
    }

    pub(super) fn isolate(&mut self, now: u64, host: HostId, until: u64) {
        self.cut(now, until, |from, to| from == host || to == host);
    }

    /// The side of a partition that each host is on.
    pub(super) fn draw_sides(&mut self) -> Vec<usize> {
        let sides = if self.random.chance(percent(30)) { 3 } else { 2 };
        self.hosts().map(|_| self.random.below(sides)).collect()
    }

    /// Cuts one direction of a link or both, once or several times.
    pub(super) fn cut_link(&mut self, now: u64, link: [HostId; 2], until: u64) {
        let both = self.random.coin();
        let span = until - now;
        for nth in 0..self.random.log_between(1, 7) {
            let at = now + 2 * nth * span;
            self.cut(at, at + span, |from, to| [from, to] == link || both && [to, from] == link);
        }
    }

    /// Leaves a bridge, a ring or a star, so that nodes must relay. Or cuts half of all directions, each at its own time.
    pub(super) fn cut_to_mesh(&mut self, now: u64, until: u64) {
        let place = self.shuffled_hosts();
        let hosts = self.plan.setup.nodes;
        let avoids_centre = |from: HostId, to: HostId| place[from] != 0 && place[to] != 0;
        match self.random.below(4) {
            0 => self.cut(now, until, |from, to| avoids_centre(from, to) && place[from] % 2 != place[to] % 2),
            1 => self.cut(now, until, |from, to| ![1, hosts - 1].contains(&place[from].abs_diff(place[to]))),
            2 => self.cut(now, until, avoids_centre),
            _ => {
                for link in links(hosts) {
                    let at = self.random.between(now, until);
                    let back = until + self.random.between(0, 3 * SECOND);
                    let is_cut = self.random.coin();
                    self.cut(at, back, |from, to| is_cut && (from, to) == link);
                }
            }
        }
    }

    /// Slows half of all directions down, so that news from a third node overtakes a change.
    pub(super) fn slow_links_unevenly(&mut self, now: u64, until: u64) {
        for (from, to) in links(self.plan.setup.nodes) {
            let factor = self
                .random
                .log_between(MAX_DELAY / 40, MAX_DELAY)
                .div_ceil(self.plan.setup.delay);
            if self.random.coin() {
                self.at(now, Act::SlowLink { from, to, factor });
                self.at(until, Act::SlowLink { from, to, factor: 1 });
            }
        }
    }

    /// Slows a host's links down until a frame takes about as long as a timeout, or a part of one, and then cuts them.
    /// The delay grows in steps, so that no link falls silent for long enough to close.
    pub(super) fn lag_then_cut(&mut self, world: &World, now: u64, [host, peer]: [HostId; 2], span: u64) {
        let longest = (around_a_timeout(world, &mut self.random) >> self.random.below(3)).min(4 * SECOND);
        let step = longest.min(self.random.between(SECOND / 10, SECOND));
        let steps = longest.div_ceil(step);
        let cut = now + longest + self.random.between(0, 2 * longest);
        let all = self.random.chance(percent(70));
        let ways = self.random.below(3);
        let back = cut + span;
        for other in (0..world.hosts.len()).filter(|other| *other != host && (all || *other == peer)) {
            for (from, to) in [(other, host), (host, other)].into_iter().skip(ways / 2).take(1 + ways % 2) {
                let usual = world.net.delay(from, to).max(1);
                for nth in 1..=steps {
                    self.at(now + (nth - 1) * step, Act::SlowLink { from, to, factor: longest * nth / steps / usual });
                }
                self.at(cut, Act::SlowLink { from, to, factor: 1 });
            }
            self.cut(cut, back, |from, to| [from, to] == [host, other] || [to, from] == [host, other]);
        }
    }
}
