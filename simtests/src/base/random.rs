//! Randomness in independent streams, so that a draw for one purpose does not shift the draws for another.

/// The purpose of a stream of random numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub(crate) enum Purpose {
    Config = 1,
    Network = 2,
    Faults = 3,
    Children = 5,
    Nodes = 6,
    Heal = 8,
    Strategies = 9,
    Load = 10,
    Delays = 12,
    Quirks = 13,
    Trial = 14,
    Mail = 30,
}

/// The random streams that exist once per seed; each variant's comment lists the choices that it decides. The
/// discriminant holds the stream's purpose and key, so two streams with the same numbers do not compile. Changing a
/// number changes the run of every seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u128)]
pub(crate) enum Stream {
    /// The clocks, the names, and other details of the setup.
    Cluster = unkeyed(Purpose::Config),
    /// The hub's timeouts.
    Hub = unkeyed(Purpose::Strategies),
    /// The requests and the faults.
    Acts = unkeyed(Purpose::Faults),
    /// How the period of faults ends, such as which hosts stay in the cluster.
    Heal = unkeyed(Purpose::Heal),
    /// Which trial (one more operation or fault, after the cluster has converged) is run, or which setting is changed
    /// instead of a trial.
    Trial = unkeyed(Purpose::Trial),
    /// Which final operation or fault is tried on a converged cluster in which cordons, drains or pauses are still in
    /// effect.
    SteeredTrial = keyed(Purpose::Trial, 1),
    /// Which final operation or fault is tried on a converged cluster in which two nodes reach each other only through
    /// other nodes.
    RelayedTrial = keyed(Purpose::Trial, 2),
    /// The hosts and times of the steps of the drill, the scripted scenario that ends a run.
    DrillSteps = keyed(Purpose::Trial, 4),
}

/// Set in the discriminant of a [`Stream`] that has a key.
const HAS_KEY: u128 = 1 << 64;

const fn unkeyed(purpose: Purpose) -> u128 {
    (purpose as u128) << 65
}

const fn keyed(purpose: Purpose, key: u64) -> u128 {
    unkeyed(purpose) | HAS_KEY | key as u128
}

/// A stream of random numbers (SplitMix64). Creating one is cheap, so each decision can use a separate stream.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

/// The counter's increment: an odd number derived from the golden ratio.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// SplitMix64's mixing function: every bit of the result depends on every bit of `word`.
fn mixed(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

impl Random {
    /// Creates the random stream `stream` for the run with this `seed`.
    pub(crate) fn new(seed: u64, stream: Stream) -> Self {
        let number = stream as u128;
        Self::begin(seed, (number >> 65) as u64, (number & HAS_KEY != 0).then_some(number as u64))
    }

    /// Creates one of many streams for `purpose`, such as one per host or per frame, selected by `key`. If the key is a
    /// constant, add a variant to [`Stream`] instead.
    pub(crate) fn keyed<const N: usize>(seed: u64, purpose: Purpose, key: [u64; N]) -> Self {
        Self::begin(seed, purpose as u64, key)
    }

    fn begin(seed: u64, purpose: u64, key: impl IntoIterator<Item = u64>) -> Self {
        let begin = mixed(seed.wrapping_add(STEP)) ^ purpose.wrapping_mul(STEP);
        let fold = |state: u64, word: u64| mixed(state.wrapping_add(STEP)) ^ word.wrapping_mul(STEP);
        Self(mixed(key.into_iter().fold(begin, fold)))
    }

    /// A uniformly distributed `u64`.
    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mixed(self.0)
    }

    /// A number below `end`, obtained by scaling a random `u64`. Zero if `end` is zero.
    fn scaled_below(&mut self, end: u64) -> u64 {
        let share = (u128::from(self.next_u64()) * u128::from(end)) >> 64;
        u64::try_from(share).unwrap_or(0)
    }

    /// A number from `0` to below `end`; zero when `end` is zero.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.scaled_below(end as u64)).unwrap_or(0)
    }

    /// A number from `low` to `high`, both included.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        if low >= high {
            return low;
        }

        match (high - low).checked_add(1) {
            Some(span) => low + self.scaled_below(span),
            None => self.next_u64(),
        }
    }

    /// A log-uniform number from `low` to `high`: each order of magnitude is equally likely.
    pub(crate) fn log_between(&mut self, low: u64, high: u64) -> u64 {
        let low = low.max(1);
        let high = high.max(1);
        if low >= high {
            return low;
        }

        // To avoid floating point, pick a random power of two in the range, then a uniform number between that power
        // and the next.
        let from = low.ilog2();
        let to = high.ilog2();
        let power = self.between(u64::from(from), u64::from(to));
        let first = (1u64 << power).max(low);
        let last = ((1u64 << power) - 1).saturating_mul(2).saturating_add(1).min(high);
        self.between(first, last)
    }

    /// True with a probability of `millionths` / 1,000,000.
    pub(crate) fn chance(&mut self, millionths: u32) -> bool {
        millionths > 0 && self.scaled_below(1_000_000) < u64::from(millionths)
    }

    /// True in half of the cases.
    pub(crate) fn coin(&mut self) -> bool {
        self.next_u64() >> 63 == 1
    }

    /// A random element of `from`, or `None` if it is empty.
    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        from.get(self.below(from.len())).copied()
    }

    /// One of the choices, each as likely as its weight; `None` if there is none.
    pub(crate) fn weighted<T>(&mut self, mut choices: impl Iterator<Item = (T, u64)> + Clone) -> Option<T> {
        let mut left = self.scaled_below(choices.clone().map(|(_, weight)| weight).sum());
        choices
            .find(|(_, weight)| left.checked_sub(*weight).map(|rest| left = rest).is_none())
            .map(|(it, _)| it)
    }

    /// A log-uniform time from `low` to `high` milliseconds.
    pub(crate) fn millis(&mut self, low: u64, high: u64) -> std::time::Duration {
        std::time::Duration::from_millis(self.log_between(low, high))
    }

    /// Shuffles `list` in place.
    pub(crate) fn shuffle<T>(&mut self, list: &mut [T]) {
        for at in (1..list.len()).rev() {
            let other = self.below(at + 1);
            list.swap(at, other);
        }
    }

    /// A random wait, uniform between a tenth of `mean` and twice `mean`.
    pub(crate) fn draw_wait(&mut self, mean: u64) -> u64 {
        self.between((mean / 10).max(1), mean.saturating_mul(2).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_streams_follow_purpose_and_key() {
        assert_eq!(Random::new(7, Stream::Acts).next_u64(), Random::keyed(7, Purpose::Faults, []).next_u64());
        assert_eq!(Random::new(7, Stream::DrillSteps).next_u64(), Random::keyed(7, Purpose::Trial, [4]).next_u64());
    }

    #[test]
    fn streams_are_independent_and_repeat() {
        let draw = |purpose| {
            let mut random = Random::keyed(7, purpose, []);
            [random.next_u64(), random.next_u64()]
        };
        assert_eq!(draw(Purpose::Network), draw(Purpose::Network));
        assert_ne!(draw(Purpose::Network), draw(Purpose::Faults));

        let keyed = |key| Random::keyed(7, Purpose::Network, key).next_u64();
        assert_eq!(keyed([1, 2]), keyed([1, 2]));
        assert!(keyed([1, 2]) != keyed([2, 1]) && keyed([0, 0]) != keyed([0, 1]));
    }

    #[test]
    fn draws_are_uniformly_distributed() {
        let mut counts = [0u32; 10];
        for key in 0..10_000 {
            counts[Random::keyed(3, Purpose::Quirks, [key]).below(10)] += 1;
        }
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
        assert_eq!(Random::new(1, Stream::Heal).between(5, 5), 5);
        assert!(Random::new(1, Stream::Heal).between(0, u64::MAX) > 0);
    }

    #[test]
    fn log_between_stays_in_range_and_reaches_both_ends() {
        let mut random = Random::new(1, Stream::Cluster);
        let drawn: Vec<u64> = (0..2_000).map(|_| random.log_between(10, 100_000)).collect();
        assert!(drawn.iter().all(|n| (10..=100_000).contains(n)));
        assert!(drawn.iter().any(|n| *n < 20) && drawn.iter().any(|n| *n > 50_000));
    }
}
