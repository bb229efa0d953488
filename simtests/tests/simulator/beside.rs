//! `--beside`: finding the passing run that is most similar to a failing one.

use std::process::Command;

use process_hub_history::viewer::Beside;
use process_hub_simtests::decisions::{Decisions, Script};
use process_hub_simtests::{History, beside, replay, replay_with_history};

/// A run that violates the check COLD (`simtests/README.md`): three nodes under a quorum have far too much clock drift.
/// n1 is cut off and its children hang when stopped, so both sides serve them. Each boot and cut is scripted `times`
/// times.
fn two_sides_serve(children: &[&str], times: usize) -> Decisions {
    let mut script = Script::new(1, 3);
    script.set("partition", "static:quorum_size=2:startup_confirm=true");
    script.set("lease", "3s").set("pause_bound", "100ms").set("stop_timeout", "5s");
    script.setup(|setup| {
        for (clock, ppm) in setup.clocks.iter_mut().zip([-100_000, 100_000, 100_000]) {
            clock.ppm = ppm;
        }
    });

    for _ in 0..times {
        script.at(0).boot("n1").boot("n2").boot("n3");
    }
    script.at(10_000_000);

    for child in children {
        script.start("n1", &[child]).quirk("hangs_on_stop", "n1", child, 0);
    }

    for _ in 0..times {
        script
            .at(20_000_000)
            .cut("n1", "n2")
            .cut("n2", "n1")
            .cut("n1", "n3")
            .cut("n3", "n1");
    }

    script.until(45_000_000);
    script.decisions().clone()
}

const EIGHT: [&str; 8] = ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7"];

fn history(decisions: &Decisions) -> History {
    let (report, history) = replay_with_history(decisions, "again", 1_000_000).unwrap();
    assert_eq!(report.trace_hash, replay(decisions, false).unwrap().trace_hash, "recording does not change the run");
    history
}

/// Finds the passing run that is most similar to a failing one, and checks that the two are equal until they diverge.
fn compared(decisions: &Decisions) -> Beside {
    let history = history(decisions);
    let mut rules: Vec<_> = history.violations.iter().map(|pin| pin.rule.as_str()).collect();
    rules.dedup();
    assert_eq!(rules, ["COLD"]);

    let found = beside(decisions, &history, 1_000_000).unwrap().unwrap();
    let other = &found.history;
    let parts = usize::try_from(found.parts).unwrap();
    assert_eq!(other.violations, []);
    assert!(other.end > history.end, "it goes on after the moment of the violation");
    assert_eq!(history.steps[..parts], other.steps[..parts]);
    assert!(parts < history.steps.len() && history.steps[parts] != other.steps[parts]);

    found
}

/// The latest cause of the failure is that the child hangs. The passing run omits only that cause, so the two runs are
/// equal until the child is stopped.
#[test]
#[ignore = "long"]
fn passing_run_omits_one_cause() {
    let found = compared(&two_sides_serve(&["c0"], 1));
    assert_eq!(found.without, ["c0 hangs at n1 in stop 1"]);
    assert!(found.history.steps[usize::try_from(found.parts).unwrap()].t > 20_000_000);
    // With eight children several hang, so the smallest change is to omit the cut.
    assert_eq!(compared(&two_sides_serve(&EIGHT, 1)).without, ["n3 is cut from n1 (20.000000 s)"]);
}

/// A cause that is scripted twice must be omitted twice, and nothing else may be omitted.
#[test]
#[ignore = "long"]
fn passing_run_omits_minimal_causes() {
    assert_eq!(compared(&two_sides_serve(&EIGHT, 2)).without, ["n3 is cut from n1 (20.000000 s)"; 2]);
}

#[test]
fn passing_run_has_no_counterpart() {
    let mut decisions = two_sides_serve(&["c0"], 1);
    for clock in &mut decisions.setup.clocks {
        clock.ppm = 0;
    }
    assert_eq!(beside(&decisions, &history(&decisions), 1_000).unwrap(), None);
}

#[test]
#[ignore = "long"]
fn the_program_writes_both_runs() {
    let file = |name: &str| std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let made = file("beside.json");
    let kept = file("beside-history.json");
    let page = file("beside.html");
    std::fs::write(&made, two_sides_serve(&["c0"], 1).to_json()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_process-hub-sim"));
    let output = command
        .arg("replay")
        .arg(&made)
        .arg("--history")
        .arg(&kept)
        .arg("--html")
        .arg(&page)
        .arg("--beside");
    let stdout = String::from_utf8(output.output().unwrap().stdout).unwrap();
    assert!(
        stdout.ends_with("beside it: the same run without c0 hangs at n1 in stop 1\nviolations: 1\n"),
        "{stdout}"
    );
    let history = History::read(&std::fs::read_to_string(&kept).unwrap()).unwrap();
    assert_eq!(history.beside.as_ref().unwrap().without, ["c0 hangs at n1 in stop 1"]);
    assert_eq!(std::fs::read_to_string(&page).unwrap(), history.page().unwrap());

    let refused = Command::new(env!("CARGO_BIN_EXE_process-hub-sim"))
        .args(["run", "--seed", "1", "--beside"])
        .output();
    let refused = refused.unwrap();
    assert_eq!(refused.status.code(), Some(2), "--beside needs an output file");
}
