//! Golden traces: a refactoring must not change how nodes behave.

const FIXTURE: &str = include_str!("golden.txt");

#[test]
fn traces_match_the_fixture() {
    let traces = process_hub_simtests::golden_traces();
    let changed: Vec<_> = traces.lines().filter(|line| !FIXTURE.contains(line)).collect();
    assert!(
        traces == FIXTURE,
        "these runs have changed:\n{}\nIf the change is intended, write the fixture again:\n\
         cargo run --profile sim --bin process-hub-sim -- golden > simtests/tests/simulator/golden.txt",
        changed.join("\n")
    );
}
