//! Replays the shrunk runs in `tests/regressions`. Each once violated an invariant, and must not do so again.

use process_hub_simtests::decisions::Decisions;
use process_hub_simtests::replay;

#[test]
fn shrunk_runs_violate_nothing() {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/regressions")).unwrap();
    let mut files: Vec<_> = folder.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty());

    let mut failures = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let file = file.display();
        let run = Decisions::from_json(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
        assert!(!run.guards.is_empty(), "{file}: describe the case in the field `guards`");

        let report = replay(&run, false).unwrap_or_else(|error| panic!("{file}: {error}"));
        if let Some(violation) = report.violations.first() {
            failures.push(format!("{}\n  {violation}\n  repeat: process-hub-sim replay {file}", run.guards));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
