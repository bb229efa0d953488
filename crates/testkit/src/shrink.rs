//! Shrinking: removes the events that a failure does not need.

use process_hub_history::__private::shrink::remove_needless;

use crate::faults::DrawnEvent;
use crate::seeds::Case;

/// How many values of `Case::timing` are tried before an event counts as necessary for the failure. Removing an event
/// shifts delays, so under a single timing a race may be missed by chance.
const MAX_TIMINGS: u64 = 3;

/// Returns the smallest case for which `fails` is true, using at most `budget` runs. The run of `best`, which has all of
/// `events`, must fail. Before each run, `goes_on` receives the smallest case so far, and can end the search by
/// returning false.
pub(crate) fn shrink(
    mut best: Case,
    mut events: Vec<DrawnEvent>,
    mut budget: usize,
    mut goes_on: impl FnMut(&Case) -> bool,
    mut fails: impl FnMut(&Case) -> bool,
) -> Case {
    let seed = best.seed;
    for timings in [1, MAX_TIMINGS] {
        let finished = remove_needless(&mut events, |rest| {
            for timing in best.timing..best.timing + timings {
                if budget == 0 || !goes_on(&best) {
                    return None;
                }
                budget -= 1;

                let case = Case { seed, timing, kept_events: Some(rest.to_vec()) };
                if fails(&case) {
                    best = case;
                    return Some(true);
                }
            }

            Some(false)
        });

        if !finished {
            break;
        }
    }

    best
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events() -> Vec<DrawnEvent> {
        (0..50).map(DrawnEvent::Operation).collect()
    }

    fn has(case: &Case, number: u64) -> bool {
        case.kept_events.as_ref().unwrap().contains(&DrawnEvent::Operation(number))
    }

    #[test]
    fn events_that_only_shift_timing_are_removed() {
        let fails = |case: &Case| has(case, 3) && has(case, 41) && (has(case, 20) || case.timing == 2);
        assert_eq!(shrink(Case::with_all_events(7), events(), 500, |_| true, fails).to_string(), "7:v4:2:o3,o41");
    }

    #[test]
    fn a_search_that_is_ended_keeps_its_best_case() {
        let best =
            shrink(Case::with_all_events(7), events(), 500, |best| best.kept_events.is_none(), |case| has(case, 3));
        assert_eq!(best.kept_events.unwrap().len(), 25);
    }

    #[test]
    fn the_budget_limits_the_runs() {
        let mut runs = 0;
        let passes = |_: &Case| {
            runs += 1;
            false
        };
        assert_eq!(shrink(Case::with_all_events(7), events(), 10, |_| true, passes), Case::with_all_events(7));
        assert_eq!(runs, 10);
    }
}
