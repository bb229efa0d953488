//! Golden traces: a refactoring must not change how nodes behave.

use process_hub_simtests::{GOLDEN_SEEDS, Profile, golden_traces};

const FIXTURE: &str = include_str!("golden.txt");

/// Checks one seed of each profile, or all seeds with `SIM_LONG=1`.
#[test]
fn traces_match_the_fixture() {
    let traces = golden_traces(if crate::long() { GOLDEN_SEEDS } else { 1 });
    let changed: Vec<_> = traces.lines().filter(|line| !FIXTURE.lines().any(|known| known == *line)).collect();
    assert!(
        changed.is_empty(),
        "these runs have changed:\n{}\nIf the change is intended, write the fixture again:\n\
         cargo run --profile sim --bin process-hub-sim -- golden > simtests/tests/simulator/golden.txt",
        changed.join("\n")
    );
    assert_eq!(FIXTURE.lines().count() as u64, GOLDEN_SEEDS * Profile::ALL.len() as u64);
}
