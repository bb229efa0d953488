//! Runs seeds on several threads and within a time budget, and sums up the seeds that have passed.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::ops::Range;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_history::checks::Check;

use crate::coverage::{Coverage, Reached};
use crate::faults::Fault;
use crate::log::Log;
use crate::paths::PathCoverage;
use crate::progress::{PRINT_INTERVAL, print};
use crate::seeds::env_number;
use crate::simulation::Ran;
use crate::story::printable;
use crate::world::lock;

/// The processors and the time that a search may use. Environment variables override both.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    /// Zero stands for all cores.
    pub(crate) threads: usize,
    pub(crate) time: Duration,
}

impl Budget {
    /// Begins the seeds in ascending order, and finishes each one that has begun. So the error is that of the lowest
    /// failing seed, for any number of threads.
    pub(crate) fn sweep<T: Send, E: Send>(
        self,
        seeds: Range<u64>,
        run: impl Fn(u64) -> Result<T, E> + Sync,
        mut passed: impl FnMut(T),
    ) -> Result<(), E> {
        let threads = NonZero::new(env_number("SIM_THREADS").unwrap_or(self.threads));
        let threads = threads.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZero::get);
        let time = env_number("SIM_SECONDS").map_or(self.time, Duration::from_secs);
        let began = Instant::now();
        let left = Mutex::new(seeds.clone());
        let (sender, results) = mpsc::channel();
        let work = |sender: mpsc::Sender<_>| loop {
            let Some(seed) = lock(&left).next() else { return };
            let result = run(seed);
            if result.is_err() || began.elapsed() >= time {
                lock(&left).end = 0;
            }
            let _ = sender.send((seed, result));
        };

        thread::scope(|scope| {
            for (sender, _) in std::iter::repeat_n(sender, threads).zip(seeds) {
                scope.spawn(|| work(sender));
            }

            let failures = results
                .iter()
                .filter_map(|(seed, result)| Some((seed, result.map(&mut passed).err()?)));
            failures.min_by_key(|(seed, _)| *seed).map_or(Ok(()), |(_, error)| Err(error))
        })
    }
}

/// The sum of the seeds that have passed.
pub(crate) struct Summary {
    seeds_run: Ran,
    path_coverage: PathCoverage,
    unreached_marks: BTreeSet<&'static str>,
    exercised_checks: BTreeSet<Check>,
    coverage: Coverage,
    /// How many faults of each family have struck.
    strikes: BTreeMap<Fault, u64>,
    uses_store: bool,
    has_tested_children: bool,
    printed_at: Instant,
}

impl Summary {
    pub(crate) fn new(marks: BTreeSet<&'static str>) -> Self {
        Self {
            seeds_run: Ran { seeds: 0, twice: 0 },
            path_coverage: PathCoverage::default(),
            unreached_marks: marks,
            exercised_checks: BTreeSet::new(),
            coverage: Coverage::default(),
            strikes: BTreeMap::new(),
            uses_store: false,
            has_tested_children: false,
            printed_at: Instant::now(),
        }
    }

    pub(crate) fn add(&mut self, log: Log) {
        self.seeds_run.seeds += 1;
        self.seeds_run.twice += u64::from(log.transcript.is_some());
        self.path_coverage.merge(log.path_coverage);
        self.unreached_marks.retain(|mark| !log.reached_marks.contains(mark));
        self.coverage.merge(log.coverage);

        self.uses_store |= log.uses_store;
        for family in log.struck_faults.into_values().chain(log.had_outage.then_some(Fault::Deadline)) {
            *self.strikes.entry(family).or_default() += 1;
        }

        for mark in &log.reached_marks {
            self.coverage.add(Reached::Mark(mark), 1);
        }
        self.has_tested_children |= log.has_tested_children;
        self.exercised_checks.extend(log.exercised_checks);

        if self.printed_at.elapsed() >= 2 * PRINT_INTERVAL {
            self.printed_at = Instant::now();
            print(format_args!("{} seeds have passed", self.seeds_run.seeds));
        }
    }

    /// Describes the required situations that no seed has reached.
    pub(crate) fn unmet(&self, required: &BTreeSet<Reached>) -> Option<String> {
        let unmet = required.iter().filter(|it| self.coverage.count(**it) == 0);
        let texts = unmet.map(|it| format!("{} seeds had no {it}: {}", self.seeds_run.seeds, it.advice()));
        texts.reduce(|all, next| format!("{all}; {next}"))
    }

    /// Counts the faults of each family, and names the `possible` families that have never struck.
    fn report_strikes(&self, possible: &[Fault]) {
        let seeds = self.seeds_run.seeds;
        let counts = Vec::from_iter(self.strikes.iter().map(|(family, count)| format!("{count} {family:?}")));
        if !counts.is_empty() {
            print(format_args!("{seeds} seeds have injected {}", counts.join(", ")));
        }

        let possible = possible.iter().filter(|family| self.uses_store || !family.needs_store());
        let missed = possible.filter(|family| !self.strikes.contains_key(family));
        let missed = Vec::from_iter(missed.map(|family| format!("{family:?}")));
        if !missed.is_empty() {
            print(format_args!("{seeds} seeds have passed, but these faults never struck: {}", missed.join(", ")));
        }
    }

    pub(crate) fn report(self, has_faults: bool, possible: &[Fault]) -> Ran {
        let seeds = self.seeds_run.seeds;
        if has_faults && !self.exercised_checks.is_empty() {
            let count = self.exercised_checks.len();
            print(format_args!("{seeds} seeds have passed, and have checked {count} of the hub's guarantees"));
        }

        if has_faults {
            print(format_args!("{seeds} seeds have tested {}", self.coverage));
            self.report_strikes(possible);
            print(format_args!("{}", rarest_bug(seeds)));
        }

        if has_faults && !self.has_tested_children {
            print(format_args!(
                "warning: no fault has reached a child: start children earlier, or set `Faults::between`"
            ));
        }

        if let Some(missed) = self.path_coverage.missed() {
            print(format_args!("{seeds} seeds have passed, but none has run {}", printable(&missed)));
        }
        for mark in self.unreached_marks {
            print(format_args!("{seeds} seeds have passed, but none has reached the mark \"{}\"", printable(mark)));
        }

        self.seeds_run
    }
}

/// Says how rare a bug must be to have a chance of one in twenty that so many seeds miss it.
fn rarest_bug(seeds: u64) -> String {
    let share = 1.0 - 0.05_f64.powf(1.0 / seeds as f64);
    format!(
        "{seeds} seeds may have missed a bug that shows in under {:.1} % of all seeds: run more with SIM_SEEDS=0..{}",
        100.0 * share,
        seeds.saturating_mul(10)
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn the_lowest_failing_seed_wins_over_a_later_seed_that_runs_beside_it() {
        let both = Barrier::new(2);
        let mut passed = Vec::new();
        let run = |seed| {
            if seed == 2 || seed == 5 {
                Err((both.wait(), seed).1)
            } else {
                Ok(seed)
            }
        };

        let budget = Budget { threads: 2, time: Duration::MAX };
        assert_eq!(budget.sweep(0..u64::MAX, run, |seed| passed.push(seed)), Err(2));
        passed.sort_unstable();
        assert_eq!(passed, [0, 1, 3, 4]);
    }

    #[test]
    fn more_seeds_leave_only_rarer_bugs() {
        for (seeds, share) in [(1, "95.0 %"), (20, "13.9 %"), (100, "3.0 %"), (3_000, "0.1 %")] {
            assert!(rarest_bug(seeds).contains(share), "{}", rarest_bug(seeds));
        }
    }

    #[test]
    fn a_spent_budget_still_runs_one_seed() {
        let budget = Budget { threads: 1, time: Duration::ZERO };
        let mut passed = Vec::new();
        assert_eq!(budget.sweep(7..u64::MAX, Ok::<_, ()>, |seed| passed.push(seed)), Ok(()));
        assert_eq!(passed, [7]);
    }
}
