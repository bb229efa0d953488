//! Golden traces: a refactoring must not change how nodes behave.

use process_hub_simtests::{GOLDEN_SEEDS, Profile, golden_traces};

const FIXTURE: &str = include_str!("golden.txt");

/// Checks one seed of each profile, or all seeds with `SIM_LONG=1`. `UPDATE_GOLDEN=1` rewrites the fixture.
#[test]
fn traces_match_the_fixture() {
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/golden.txt");
        return std::fs::write(path, golden_traces(GOLDEN_SEEDS)).unwrap();
    }

    let traces = golden_traces(if crate::long() { GOLDEN_SEEDS } else { 1 });
    let changed: Vec<_> = traces
        .lines()
        .filter(|line| !FIXTURE.lines().any(|known| known == *line))
        .collect();
    assert!(
        changed.is_empty(),
        "these runs have changed:\n{}\nIf the change is intended, write the fixture again: .ci/run write_traces",
        changed.join("\n")
    );
    assert_eq!(FIXTURE.lines().count() as u64, GOLDEN_SEEDS * Profile::ALL.len() as u64);
}
