//! How many inputs one pump takes, and from where.

use core::time::Duration;

/// A step counts as one further input for each so many effects, because one message can concern thousands of children.
const EFFECTS_PER_INPUT: usize = 4;
/// The time between two full pumps that a starved node aims at. A vote for a lease needs three pumps in a row.
const TARGET_INTERVAL: Duration = Duration::from_millis(200);
/// The limit shrinks by at most this factor, since the loop's own work may be the cause of the delay.
const MAX_SHRINKING: usize = 16;

/// A pump has no clock, so it counts its work. The time between pumps shows how long that work takes on this machine.
#[derive(Debug)]
pub(crate) struct Slice {
    max_limit: usize,
    limit: usize,
    /// The work of this pump so far, apart from the urgent inputs.
    taken: usize,
}

/// The source that may supply the next input first.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Requests,
    Links,
}

impl Slice {
    pub(crate) fn new(max_limit: usize) -> Self {
        Self { max_limit, limit: max_limit, taken: 0 }
    }

    /// Begins a pump, `interval` after the previous one began.
    pub(crate) fn begin(&mut self, interval: Duration) {
        // After any other pump the loop may have slept, so the interval measures nothing.
        let was_full = self.turn().is_none();
        self.taken = 0;
        if !was_full {
            return;
        }

        let fitting = self.limit as u128 * TARGET_INTERVAL.as_micros() / interval.as_micros().max(1);
        let highest = self.limit.saturating_mul(2).min(self.max_limit);
        let lowest = self.max_limit.div_ceil(MAX_SHRINKING);
        self.limit = usize::try_from(fitting).unwrap_or(usize::MAX).clamp(lowest, highest);
    }

    pub(crate) fn count_input(&mut self) {
        self.taken += 1;
    }

    pub(crate) fn count_effects(&mut self, effects: usize) {
        self.taken += effects / EFFECTS_PER_INPUT;
    }

    /// `None` once the pump is full. The user's requests go first for a quarter of the pump, so that no peer can starve
    /// them. After that the links go first: their messages finish work, and requests add some.
    pub(crate) fn turn(&self) -> Option<Turn> {
        if self.taken >= self.limit {
            None
        } else if self.taken < self.limit.div_ceil(4) {
            Some(Turn::Requests)
        } else {
            Some(Turn::Links)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills a pump that begins `millis` after the previous one, and returns its number of inputs.
    fn fill(slice: &mut Slice, millis: u64) -> usize {
        slice.begin(Duration::from_millis(millis));
        core::iter::from_fn(|| slice.turn().map(|_| slice.count_input())).count()
    }

    #[test]
    fn slow_pumps_shrink_and_recover() {
        let mut slice = Slice::new(1_024);
        let inputs = [0, 200, 800, 200, 9_000, 1, 1, 1, 1, 1].map(|millis| fill(&mut slice, millis));
        assert_eq!(inputs, [1_024, 1_024, 256, 256, 64, 128, 256, 512, 1_024, 1_024]);
    }

    #[test]
    fn sleep_shrinks_nothing() {
        let mut slice = Slice::new(1_024);
        slice.count_input();
        assert_eq!(fill(&mut slice, 9_000), 1_024);
    }
}
