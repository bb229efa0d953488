//! Finds out, in few tries, which pieces (groups of events) are needed to reproduce a failure. Each piece has a
//! probability of being needed. A try removes the set of pieces that is expected to shrink the run most, and its result
//! updates the probabilities. Follows Wang et al., *Probabilistic Delta Debugging* (2021), in integer arithmetic.

/// Probability 1 in fixed point.
const PROBABILITY_ONE: u64 = 1 << 30;

/// The pieces of a run that are not yet known to be either needed for the failure or removable.
#[derive(Debug)]
pub(super) struct UndecidedPieces {
    /// Each piece's index and its probability of being needed.
    open: Vec<(usize, u64)>,
}

impl UndecidedPieces {
    /// Assumes that about five pieces are needed. Those for which `stands_out` is true get a higher probability.
    pub(super) fn new(pieces: usize, stands_out: impl Fn(usize) -> bool) -> Self {
        let few = (5 * PROBABILITY_ONE / (pieces as u64).max(1)).clamp(1 << 10, PROBABILITY_ONE / 3);
        let likelihood = |piece| if stands_out(piece) { (4 * few).min(PROBABILITY_ONE / 2) } else { few };
        Self { open: (0..pieces).map(|piece| (piece, likelihood(piece))).collect() }
    }

    /// The pieces to remove in the next try. Empty once all are decided.
    pub(super) fn next(&mut self) -> Vec<usize> {
        self.open.retain(|(_, likelihood)| *likelihood < PROBABILITY_ONE);
        self.open.sort_by_key(|(_, likelihood)| *likelihood);

        let mut best = 0;
        let mut most = 0;
        let mut none_is = PROBABILITY_ONE;
        for (at, (_, likelihood)) in self.open.iter().enumerate() {
            none_is = none_is * (PROBABILITY_ONE - likelihood) / PROBABILITY_ONE;
            let gain = (at as u64 + 1) * none_is;
            if gain > most {
                best = at + 1;
                most = gain;
            }
        }

        let best = best.max(usize::from(!self.open.is_empty()));
        self.open[..best].iter().map(|(piece, _)| *piece).collect()
    }

    /// Records that the run still fails without the first `count` open pieces.
    pub(super) fn record_removable(&mut self, count: usize) {
        self.open.drain(..count);
    }

    /// Records that at least one of the first `count` open pieces is needed.
    pub(super) fn record_needed(&mut self, count: usize) {
        let none_is = self.open[..count]
            .iter()
            .fold(PROBABILITY_ONE, |none_is, (_, one)| none_is * (PROBABILITY_ONE - one) / PROBABILITY_ONE);
        for (_, likelihood) in &mut self.open[..count] {
            let now = if count == 1 {
                PROBABILITY_ONE
            } else {
                *likelihood * PROBABILITY_ONE / (PROBABILITY_ONE - none_is).max(1)
            };
            *likelihood = now.clamp(*likelihood + 1, PROBABILITY_ONE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shrinks a mock run of `pieces` pieces that fails only if it has all of `needed`. Returns the remaining pieces
    /// and the number of tries.
    fn reduce(pieces: usize, needed: &[usize]) -> (Vec<usize>, usize) {
        let mut left: Vec<usize> = (0..pieces).collect();
        let mut likely = UndecidedPieces::new(pieces, |_| false);
        let mut tries = 0;
        loop {
            let out = likely.next();
            if out.is_empty() {
                return (left, tries);
            }

            tries += 1;
            if out.iter().any(|piece| needed.contains(piece)) {
                likely.record_needed(out.len());
            } else {
                likely.record_removable(out.len());
                left.retain(|piece| !out.contains(piece));
            }
        }
    }

    #[test]
    fn finds_needed_pieces_in_few_tries() {
        for (pieces, needed, most) in [(1_000, &[3, 500, 501][..], 90), (200, &[], 60), (7, &[0, 1, 2, 3, 4, 5, 6], 20)]
        {
            let (left, tries) = reduce(pieces, needed);
            assert_eq!(left, needed);
            assert!(tries <= most, "{tries} tries for {} of {pieces}", needed.len());
        }
        assert_eq!(reduce(0, &[]), (vec![], 0));
    }
}
