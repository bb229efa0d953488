//! Which of many pieces a failure needs, found in few tries: each piece has a likelihood of being needed, those are left out
//! together that promise most, and what comes of it says more about each. After Wang et al., *Probabilistic Delta
//! Debugging* (2021), in whole numbers.

/// The likelihood of what is needed for sure.
const SURE: u64 = 1 << 30;

/// The pieces of which it is not known yet whether they are needed.
#[derive(Debug)]
pub(super) struct Likely {
    /// Each by its number, with how likely it is to be needed.
    open: Vec<(usize, u64)>,
}

impl Likely {
    /// Pieces of which some few are needed: by number, those that `stands_out` says rather than the others.
    pub(super) fn new(pieces: usize, stands_out: impl Fn(usize) -> bool) -> Self {
        let few = (5 * SURE / (pieces as u64).max(1)).clamp(1 << 10, SURE / 3);
        let likelihood = |piece| if stands_out(piece) { (4 * few).min(SURE / 2) } else { few };
        Self { open: (0..pieces).map(|piece| (piece, likelihood(piece))).collect() }
    }

    /// What to leave out next; nothing once all is known.
    pub(super) fn next(&mut self) -> Vec<usize> {
        self.open.retain(|(_, likelihood)| *likelihood < SURE);
        self.open.sort_by_key(|(_, likelihood)| *likelihood);
        let (mut best, mut most, mut none_is) = (0, 0, SURE);
        for (at, (_, likelihood)) in self.open.iter().enumerate() {
            none_is = none_is * (SURE - likelihood) / SURE;
            let gain = (at as u64 + 1) * none_is;
            if gain > most {
                (best, most) = (at + 1, gain);
            }
        }
        let best = best.max(usize::from(!self.open.is_empty()));
        self.open[..best].iter().map(|(piece, _)| *piece).collect()
    }

    /// It does without the first so many of what there is.
    pub(super) fn are_not_needed(&mut self, count: usize) {
        self.open.drain(..count);
    }

    /// Some of the first so many is needed.
    pub(super) fn are_needed(&mut self, count: usize) {
        let none_is = self.open[..count].iter().fold(SURE, |none_is, (_, one)| none_is * (SURE - one) / SURE);
        for (_, likelihood) in &mut self.open[..count] {
            let now = if count == 1 { SURE } else { *likelihood * SURE / (SURE - none_is).max(1) };
            *likelihood = now.clamp(*likelihood + 1, SURE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is left, and after how many tries.
    fn reduce(pieces: usize, needed: &[usize]) -> (Vec<usize>, usize) {
        let mut left: Vec<usize> = (0..pieces).collect();
        let (mut likely, mut tries) = (Likely::new(pieces, |_| false), 0);
        loop {
            let out = likely.next();
            if out.is_empty() {
                return (left, tries);
            }
            tries += 1;
            if out.iter().any(|piece| needed.contains(piece)) {
                likely.are_needed(out.len());
            } else {
                likely.are_not_needed(out.len());
                left.retain(|piece| !out.contains(piece));
            }
        }
    }

    #[test]
    fn what_is_needed_is_left_after_few_tries() {
        for (pieces, needed, most) in [(1_000, &[3, 500, 501][..], 90), (200, &[], 60), (7, &[0, 1, 2, 3, 4, 5, 6], 20)]
        {
            let (left, tries) = reduce(pieces, needed);
            assert_eq!(left, needed);
            assert!(tries <= most, "{tries} tries for {} of {pieces}", needed.len());
        }
        assert_eq!(reduce(0, &[]), (vec![], 0));
    }
}
