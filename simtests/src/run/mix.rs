//! The runs that a sweep makes of one seed. The kinds find different bugs: only a `Swarm` run has every fault and drill,
//! small runs find unlucky orders, chains reach what needs several takeovers in a row, and branches reach faults inside
//! rare states.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::sweep::run_seed;
use super::{Report, run_unhashed};
use crate::plan::branch::Branch;
use crate::plan::profile::Profile;
use crate::plan::{Options, small};

/// One seed in this many branches from its small run. All branches together take as long as four `Swarm` runs.
const BRANCH_ONE_IN: u64 = 47;

/// The reports of a seed's runs, up to the first that fails. If `options` fix anything, there is only that one run.
pub(super) fn runs_of(options: &Options) -> Vec<Report> {
    let mut reports = vec![run_seed(options)];
    if !options.are_all_drawn() {
        return reports;
    }
    let passes = |reports: &[Report]| reports.iter().all(|report| report.violations.is_empty());
    let small = Options { profile: Profile::Small, ..*options };
    if passes(&reports) {
        reports.push(run_seed(&small));
    }
    let rarest = rarest_state(&reports).filter(|_| options.seed.is_multiple_of(BRANCH_ONE_IN));
    for (profile, seed) in rotating_profiles(options.seed) {
        if passes(&reports) {
            reports.push(run_seed(&Options { seed, profile, ..*options }));
        }
    }
    let Some((seed, at)) = rarest else { return reports };
    for branch in Branch::all(at, small::NODES) {
        if passes(&reports) {
            reports.push(run_unhashed(&Options { seed, branch: Some(branch), ..small }));
        }
    }
    reports
}

/// The profiles that take turns, each with its own seed. Consecutive seeds of a sweep leave out no seed of a chain.
fn rotating_profiles(seed: u64) -> Vec<(Profile, u64)> {
    match seed % 4 {
        1 => vec![(Profile::LongChain, seed / 4), (Profile::Crashes, seed)],
        3 => vec![(Profile::Script, seed / 4)],
        _ => vec![(Profile::Chain, seed / 2), (Profile::Planned, seed)],
    }
}

/// The seed of a small run, and the time at which it last took the branch of the core that all `reports` took least
/// often. The first report is of the `Swarm` run.
fn rarest_state(reports: &[Report]) -> Option<(u64, u64)> {
    let mut steps = BTreeMap::<&str, u64>::new();
    for (branch, reached) in reports.iter().flat_map(|report| &report.branches) {
        *steps.entry(branch).or_default() += reached.steps;
    }
    let states = reports.iter().skip(1).flat_map(|report| {
        report.branches.iter().filter_map(|(branch, reached)| Some((*branch, report.seed, reached.last?)))
    });
    states.min_by_key(|(branch, _, at)| (steps[branch], Reverse(*at))).map(|(_, seed, at)| (seed, at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reached;

    fn report(seed: u64, branches: &[(&'static str, u64, Option<u64>)]) -> Report {
        let branches = branches.iter().map(|&(name, steps, last)| (name, Reached { steps, last })).collect();
        Report { seed, branches, ..Report::default() }
    }

    #[test]
    fn branches_begin_at_the_rarest_state_of_a_small_run() {
        let swarm = report(1, &[("common", 90, Some(5)), ("only in swarm", 1, Some(6))]);
        let first = report(2, &[("common", 1, Some(10)), ("after the faults", 1, None)]);
        let second = report(3, &[("rare", 4, Some(20))]);
        assert_eq!(rarest_state(&[swarm.clone(), first, second]), Some((3, 20)));
        assert_eq!(rarest_state(&[swarm]), None);
    }
}
