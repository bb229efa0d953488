//! The command line of `process-hub-sim`: its final output and its exit status.

#[path = "../../cli/tests/guide/shell.rs"]
mod shell;

use std::process::Command;

/// Runs the simulator. Returns its exit status, stdout and stderr.
fn sim(args: &str) -> (i32, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_process-hub-sim"))
        .args(args.split_whitespace())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn last(text: &str) -> &str {
    text.lines().last().unwrap_or_default()
}

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn manual_uses_existing_simulator_flags() {
    assert_eq!(sim("run --no-such-flag --help").0, 2, "--help does not hide a mistake before it");
    let uses = shell::uses("process-hub-sim");
    assert!(uses.len() > 5, "{uses:?}");

    // Skip the manual's commands that use `--sabotage`: the flag needs a build with that feature, and the manual gives
    // only a placeholder for its value.
    for (page, args) in uses.into_iter().filter(|(_, args)| !args.iter().any(|arg| arg == "--sabotage")) {
        let (status, _, errors) = sim(&format!("{} --help", args.join(" ")));
        assert_eq!(status, 0, "{}: {args:?}: {errors}", page.display());
    }
}

#[test]
fn a_run_ends_with_its_violations() {
    let (status, stdout, errors) = sim("run --seed 7 --nodes 3 --children 4 --seconds 3");
    assert_eq!((status, last(&stdout), errors.as_str()), (0, "violations: 0", ""), "{stdout}");
    assert!(stdout.starts_with("seed 7: ") && stdout.contains("nodes 3 children 4 faults 3 s"), "{stdout}");

    let hash = stdout.lines().find_map(|line| line.strip_prefix("trace hash ")).unwrap();
    let (status, json_output, errors) = sim("run --seed 7 --nodes 3 --children 4 --seconds 3 --json");
    assert_eq!((status, errors.as_str()), (0, "violations: 0\n"), "stdout has only the JSON");
    assert_eq!(json(&json_output)["trace_hash"], hash, "the same run");
}

#[test]
fn seed_ranges_exclude_their_end() {
    let (status, stdout, _) = sim("sweep --seeds 3..6 --seconds 2 --nodes 2 --jobs 2");
    assert_eq!((status, last(&stdout)), (0, "violations: 0"), "{stdout}");
    assert!(stdout.starts_with("3 seeds, 0 failed, "), "{stdout}");
    let (status, json_output, _) = sim("sweep --seeds 3..6 --seconds 2 --nodes 2 --json");
    assert_eq!((status, json(&json_output)["seeds"].as_u64()), (0, Some(3)));

    for (range, words) in [("6..6", "is empty"), ("7..6", "is empty"), ("5", "write A..B"), ("a..b", "write A..B")] {
        let (status, stdout, errors) = sim(&format!("sweep --seeds {range}"));
        assert!(status == 2 && stdout.is_empty() && errors.contains(words), "{range}: {errors}");
    }
}

/// One-node clusters have no links and no partitions. The sweep must fail and name the faults that never occurred.
#[test]
#[ignore = "long"]
fn a_sweep_fails_when_something_never_happened() {
    let (status, stdout, _) = sim("sweep --seeds 0..600 --nodes 1 --seconds 1");
    let violations: u64 = last(&stdout).strip_prefix("violations: ").unwrap().parse().unwrap();
    let never = stdout
        .lines()
        .find(|line| line.starts_with("VIOLATION never checked, or never happened: "))
        .unwrap();
    assert!(status == 1 && violations > 5 && never.contains("relayed_frame"), "{never}");
}

#[test]
fn bad_arguments_are_rejected_with_a_reason() {
    for (args, words) in [
        ("run", "--seed"),
        ("run --seed 1 --nodes 65", "65"),
        ("run --seed 1 --profile mild", "there is no profile `mild`"),
        ("run --seed 1 --with teleport", "teleport"),
        ("replay /nowhere/at/all", "cannot be read"),
        ("sweep --seeds 0..9 --jobs many", "many"),
    ] {
        let (status, stdout, errors) = sim(args);
        assert!(status == 2 && stdout.is_empty() && errors.contains(words), "{args}: {status} {stdout} {errors}");
    }
}

#[test]
#[ignore = "long"]
fn outdated_golden_file_is_reported() {
    let (status, stdout, _) = sim("golden --check Cargo.toml");
    assert!(status == 1 && stdout.contains("is not what the simulation shows: regenerate it"), "{stdout}");
}

/// A failing seed prints a command line, and running that line reproduces the violation.
#[cfg(feature = "sabotage")]
#[test]
fn printed_command_reproduces_the_failure() {
    let (status, stdout, _) = sim("sweep --seeds 0..30 --seconds 5 --with cold-swap --sabotage IgnoreClaims");
    assert!(status == 1 && last(&stdout) != "violations: 0", "{stdout}");

    let failed = stdout.lines().find(|line| line.contains(": VIOLATION ")).unwrap();
    let line = stdout
        .lines()
        .find_map(|line| line.trim().strip_prefix("repeat: process-hub-sim "))
        .unwrap();
    let (status, again, _) = sim(line);
    assert_eq!(status, 1);

    let violation = failed.split_once("VIOLATION ").unwrap().1;
    assert!(again.contains(&format!("VIOLATION {violation}")), "{failed}\n{again}");
    assert!(again.contains(&format!("repeat: process-hub-sim {line}")), "{again}");
}
