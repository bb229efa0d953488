//! Vocabulary that all other parts of the simulator share: names, units, random streams and custom strategies.

pub(crate) mod custom;
pub(crate) mod host_name;
pub(crate) mod names;
pub(crate) mod random;

use std::time::Duration;

/// The index of a host. It stays the same across restarts.
pub type HostId = usize;

/// One second in microseconds, the simulator's unit of time.
pub(crate) const SECOND: u64 = 1_000_000;

/// One millisecond in microseconds.
pub(crate) const MILLISECOND: u64 = 1_000;

/// Converts a percentage to millionths, the simulator's unit of probability.
pub(crate) const fn percent(share: u32) -> u32 {
    share * 10_000
}

pub(crate) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// Grows a row-major `hosts` × `hosts` matrix by one row and one column of `fill`.
pub(crate) fn grown_matrix<T: Clone>(matrix: &[T], hosts: usize, fill: &T) -> Vec<T> {
    let wide = hosts + 1;
    let cell = |at: usize| {
        let from = at / wide;
        let to = at % wide;
        if from < hosts && to < hosts {
            &matrix[from * hosts + to]
        } else {
            fill
        }
    };

    (0..wide * wide).map(|at| cell(at).clone()).collect()
}
