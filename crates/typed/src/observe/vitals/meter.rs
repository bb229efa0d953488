//! Counts the calls of one kind over the last minutes, in bounded memory.
//!
//! A call costs one atomic addition. Only a sample of the calls takes the lock, to record its child, and the sample
//! thins out as a period fills.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::ChildId;
use serde::{Deserialize, Serialize};

use super::{lock, truncated};

/// Four buckets for each power of two of microseconds, up to a minute.
const BUCKETS: usize = 100;
/// The largest sample of a period.
const MAX_SAMPLES: usize = 512;
/// A child with fewer sampled calls may have been drawn by chance.
const MIN_SAMPLED_CALLS: u64 = 5;
const MAX_BUSIEST: usize = 20;

/// The calls that this node makes to one kind.
#[derive(Debug)]
pub struct Meter {
    is_on: AtomicBool,
    /// The number of the current period.
    period: AtomicU64,
    /// One call in `2^sample_shift` is sampled.
    sample_shift: AtomicU32,
    buckets: [AtomicU32; BUCKETS],
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    /// The errors of the current period, and its sampled calls, each with the highest shift that it survives.
    errors: u32,
    sample: Vec<(u32, ChildId)>,
    last_error: Option<String>,
    /// The past periods, the newest first. The recent ones also have their shift and sample.
    periods: VecDeque<Period>,
    samples: VecDeque<(u32, Vec<(u32, ChildId)>)>,
}

/// The calls that have ended within one [`Traffic::PERIOD`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Period {
    /// Durations in microseconds, rounded up by at most a quarter, each with its number of calls.
    pub durations: Vec<(u32, u32)>,
    /// How many of the calls have failed.
    pub errors: u32,
}

/// A reading of a [`Meter`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Traffic {
    /// The finished periods, the newest first.
    pub periods: Vec<Period>,
    /// The children with the most calls in the recent periods. Above 100 calls a second, the numbers are estimates.
    pub busiest: Vec<(ChildId, u64)>,
    /// One of the latest errors.
    pub last_error: Option<String>,
}

impl Traffic {
    /// The length of a period.
    pub const PERIOD: Duration = Duration::from_secs(5);
    /// How many periods are kept.
    pub const PERIODS: usize = 60;
    /// How many periods count as recent.
    pub const RECENT: usize = 2;
}

impl Meter {
    pub(super) fn new(is_on: bool) -> Self {
        Self {
            is_on: is_on.into(),
            period: AtomicU64::new(0),
            sample_shift: AtomicU32::new(0),
            buckets: [const { AtomicU32::new(0) }; BUCKETS],
            history: Mutex::default(),
        }
    }

    pub(super) fn start(&self) {
        self.is_on.store(true, Relaxed);
    }

    /// Whether calls are counted. If not, a caller need not read the clock.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Counts a call that ends at `now`.
    pub fn count(&self, began: Time, now: Time, id: &ChildId, error: Option<&dyn Display>) {
        if !self.is_on() {
            return;
        }

        self.advance(now);
        let before = self.buckets[bucket(now.since(began))].fetch_add(1, Relaxed);
        let rank = scramble(now.0 ^ u64::from(before).rotate_right(24)).leading_zeros();
        if rank < self.sample_shift.load(Relaxed) && error.is_none() {
            return;
        }

        let history = &mut *lock(&self.history);
        if let Some(error) = error {
            history.errors = history.errors.saturating_add(1);
            if history.errors.is_power_of_two() {
                history.last_error = Some(truncated(&error.to_string()));
            }
        }

        history
            .sample
            .extend((rank >= self.sample_shift.load(Relaxed)).then(|| (rank, id.clone())));

        while history.sample.len() > MAX_SAMPLES {
            let dropped = self.sample_shift.fetch_add(1, Relaxed);
            history.sample.retain(|(rank, _)| *rank > dropped);
        }
    }

    /// Finishes the periods that have passed.
    fn advance(&self, now: Time) {
        let period = now.since(Time(0)).as_secs() / Traffic::PERIOD.as_secs();
        if period <= self.period.load(Relaxed) {
            return;
        }

        let history = &mut *lock(&self.history);
        for _ in (self.period.fetch_max(period, Relaxed)..period).take(Traffic::PERIODS + 1) {
            let counts = self
                .buckets
                .iter()
                .zip(0..)
                .map(|(count, at)| (upper_bound(at), count.swap(0, Relaxed)));
            let durations = counts.filter(|(_, count)| *count > 0).collect();
            history
                .periods
                .push_front(Period { durations, errors: std::mem::take(&mut history.errors) });

            history
                .samples
                .push_front((self.sample_shift.swap(0, Relaxed), std::mem::take(&mut history.sample)));
            history.periods.truncate(Traffic::PERIODS);
            history.samples.truncate(Traffic::RECENT);
        }
    }

    /// `None` if the kept periods have no call.
    pub(super) fn read(&self, now: Time) -> Option<Traffic> {
        self.advance(now);
        let history = lock(&self.history);
        let oldest = history.periods.iter().rposition(|period| !period.durations.is_empty())?;

        let mut children = BTreeMap::<&ChildId, (u64, u64)>::new();
        for (sample_shift, sample) in &history.samples {
            for (_, id) in sample {
                let (sampled, calls) = children.entry(id).or_default();
                *sampled += 1;
                *calls += 1 << sample_shift.min(&u32::BITS);
            }
        }

        children.retain(|_, (sampled, calls)| sampled == calls || *sampled >= MIN_SAMPLED_CALLS);
        let mut busiest = Vec::from_iter(children.into_iter().map(|(id, (_, calls))| (id.clone(), calls)));
        busiest.sort_by_key(|(_, calls)| Reverse(*calls));
        busiest.truncate(MAX_BUSIEST);

        let periods = Vec::from_iter(history.periods.range(..=oldest).cloned());
        let last_error = history
            .last_error
            .clone()
            .filter(|_| periods.iter().any(|period| period.errors > 0));
        Some(Traffic { periods, busiest, last_error })
    }
}

fn bucket(took: Duration) -> usize {
    let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
    let shift = (micros | 4).ilog2() - 2;
    ((4 * shift + (micros >> shift)) as usize).min(BUCKETS - 1)
}

fn upper_bound(bucket: u32) -> u32 {
    let shift = (bucket / 4).saturating_sub(1);
    (bucket - 4 * shift + 1) << shift
}

/// Makes the sample independent of the order of calls. Every eighth call could be for the same child.
fn scramble(value: u64) -> u64 {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    (0..3).fold(value, |value, _| (value ^ value >> 32).wrapping_mul(MULTIPLIER))
}
