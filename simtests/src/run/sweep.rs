//! Runs many seeds on several threads, and sums up their reports.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use process_hub_core::internals::RARE_BRANCHES;

use super::{Report, run, run_unhashed};
use crate::oracles::Observer;
use crate::plan::{Options, strategies};

/// One seed in this many is run twice, and the two traces are compared.
const RERUN_ONE_IN: u64 = 64;

/// The combined results of a sweep.
#[derive(Debug, Default, serde::Serialize)]
pub struct Summary {
    /// How many seeds ran.
    pub seeds: u64,
    /// How many runs they made: one for each seed.
    pub runs: u64,
    /// The total number of inputs that nodes handled.
    pub inputs: u64,
    /// The total simulated time, in microseconds.
    pub simulated: u64,
    /// For each oracle, how often a case arose that it applies to.
    pub checked: BTreeMap<&'static str, u64>,
    /// For each oracle, how many runs it has judged.
    pub judged: BTreeMap<&'static str, u64>,
    /// How often each fault really happened.
    pub faults: BTreeMap<&'static str, u64>,
    /// How many steps of the core took each of its rare branches.
    pub branches: BTreeMap<&'static str, u64>,
    /// How often each pair of strategies was drawn.
    pub pairs: BTreeMap<String, u64>,
    /// For each pair of a feature and a healed partition, a crash or a leave, in how many runs they met.
    pub meetings: BTreeMap<String, u64>,
    /// The slowest convergence, as a percentage of the time allowed for it, and the seed in which it occurred.
    pub worst_convergence: (u64, u64),
    /// The oracles, faults, branches and pairs of strategies that never came up, although the sweep was large enough to
    /// require them.
    pub never: Vec<String>,
    /// The reports of the seeds that failed.
    pub failed: Vec<Report>,
    /// How many violations there are in all: those of the seeds, and one for each entry of `never`.
    pub violations: u64,
}

/// The ids of all oracles, sorted.
#[must_use]
pub fn oracles() -> Vec<&'static str> {
    let mut oracles = Observer::ids();
    oracles.push("REPLAY");
    oracles.extend(crate::proofs::STEPS);
    oracles.sort_unstable();
    oracles
}

/// Runs `seeds` with the given options on `jobs` threads. Calls `done` with each report, in no particular order.
pub fn sweep(seeds: Range<u64>, options: &Options, jobs: usize, done: impl Fn(&Report) + Sync) -> Summary {
    let next = AtomicU64::new(seeds.start);
    let branches = RARE_BRANCHES.iter().map(|branch| (*branch, 0)).collect();
    let summary = Mutex::new(Summary { branches, ..Summary::default() });
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }

                    let report = run_seed(&Options { seed, ..*options });
                    done(&report);
                    summary.lock().unwrap_or_else(std::sync::PoisonError::into_inner).add(report);
                }
            });
        }
    });

    let mut summary = summary.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    summary.finish(options);
    summary
}

/// Runs one seed, and for some seeds checks that a second run gives the same trace.
fn run_seed(options: &Options) -> Report {
    if !options.seed.is_multiple_of(RERUN_ONE_IN) {
        return run_unhashed(options);
    }
    let mut report = run(options, false);
    check_same_trace(&mut report, &run(options, false));
    report
}

/// Checks that the same seed gives the same trace: invariant REPLAY of `simtests/README.md`.
fn check_same_trace(report: &mut Report, again: &Report) {
    *report.checked.entry("REPLAY").or_default() += 1;
    if again.trace_hash != report.trace_hash {
        let text = format!("trace hash {} at first, then {}", report.trace_hash, again.trace_hash);
        let time = report.simulated;
        report.violations.push(crate::oracles::seen::Violation {
            oracle: "REPLAY",
            time,
            host: None,
            child: None,
            text,
        });
    }
}

impl Summary {
    fn add(&mut self, report: Report) {
        self.seeds += 1;
        self.runs += 1;
        for (branch, reached) in &report.branches {
            *self.branches.entry(branch).or_default() += reached.steps;
        }
        self.inputs += report.inputs;
        self.simulated += report.simulated;

        for (oracle, checked) in &report.checked {
            *self.checked.entry(oracle).or_default() += checked;
            *self.judged.entry(oracle).or_default() += u64::from(*checked > 0);
        }
        for (fault, times) in &report.faults {
            *self.faults.entry(fault).or_default() += times;
        }

        for pair in strategies::pairs_of(&report.strategies) {
            *self.pairs.entry(pair).or_default() += 1;
        }
        for pair in &report.meetings {
            *self.meetings.entry(pair.clone()).or_default() += 1;
        }

        if let Some(after) = report.converged_after {
            let ratio = after * 100 / report.bound.max(1);
            if ratio > self.worst_convergence.0 {
                self.worst_convergence = (ratio, report.seed);
            }
        }

        if !report.violations.is_empty() {
            self.failed.push(report);
        }
    }

    fn finish(&mut self, options: &Options) {
        self.failed.sort_by_key(|report| report.seed);
        self.never = self.gaps(options);
        let found: usize = self.failed.iter().map(|report| report.violations.len()).sum();
        self.violations = found as u64 + self.never.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_catches_a_differing_second_trace() {
        // Use a hand-made report, because a real run would compile the whole simulator into the unit tests.
        let first = Report { trace_hash: "one".to_owned(), ..Report::default() };
        for (hash, found) in [(first.trace_hash.clone(), 0), ("another".to_owned(), 1)] {
            let mut report = first.clone();
            check_same_trace(&mut report, &Report { trace_hash: hash, ..first.clone() });
            assert_eq!(
                report
                    .violations
                    .iter()
                    .filter(|violation| violation.oracle == "REPLAY")
                    .count(),
                found
            );
        }
    }
}
