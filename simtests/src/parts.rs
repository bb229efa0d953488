//! Work that is done in several parts: how small these are, and how often somebody is lost after the first.

use crate::focus::Focus;
use crate::plan::{Family, Plan, SECOND};
use crate::sim::random::{Random, Stream};

impl Plan {
    /// In a third of the seeds in which states move, unless they keep to other faults on purpose.
    pub(crate) fn draw_receipts(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::Receipts);
        let fits = matches!(self.focus, None | Some(Focus::Moves | Focus::Sides)) && !self.calm && !self.rarer.overlong;
        if fits && self.world.bounds.hands_over && random.chance(333_333) {
            self.families.insert(Family::Receipts, random.log_between(SECOND / 5, 3 * SECOND));
        }
    }

    /// Draws the sizes of parts, and how often a node is lost between two.
    pub(crate) fn draw_parts(&mut self, hell: bool) {
        let mut random = Random::new(self.world.seed, Stream::Parts);
        self.rarer.part = random.chance(800_000).then(|| random.log_between(1, 4) as usize);
        let (on, every) = (random.chance(250_000), random.log_between(SECOND / 2, 5 * SECOND));
        if !on && !hell {
            return;
        }
        self.families.insert(Family::Midway, every);
        // What fits into one batch, or is done in one look, has no parts.
        let (window, slice) = (random.log_between(4 << 10, 16 << 10), random.log_between(1, 16));
        let which = random.below(3);
        if which != 0 {
            self.rarer.window.get_or_insert(window as usize);
        }
        if which != 1 {
            self.rarer.slice.get_or_insert(slice as usize);
        }
    }
}
