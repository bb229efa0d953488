//! Runs `process-hub demo` as a new user would. `.ci/run demonstration` runs all its scenarios.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::support::process::{PROGRAM, run};
use crate::support::until;

/// Runs the demo and asserts that all its checks pass, and that it forces no node to leave.
fn holds(args: &[&str]) {
    let output = run(&[&["demo", "--verbose"], args].concat());
    let text = String::from_utf8_lossy(&output.stdout);
    let logs = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{logs}");
    assert!(text.contains("checks held"), "{text}");
    assert!(!text.contains("FAILED"), "{text}");
    assert!(!logs.contains("standard input was closed"), "{logs}");
}

#[test]
fn every_check_of_the_demonstration_holds() {
    holds(&[]);
}

#[test]
fn guided_demo_scenario_passes() {
    holds(&["--scenario", "guided"]);
}

#[test]
fn interrupted_demo_leaves_no_processes() {
    let mut demo = Command::new(PROGRAM)
        .args(["demo"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines().map_while(Result::ok);
    lines.find(|line| line.contains("PROCESS")).unwrap();

    let pids: Vec<Pid> = lines
        .by_ref()
        .take_while(|line| line.contains("127.0.0.1"))
        .map(|line| Pid::from_raw(line.split_whitespace().nth(1).unwrap().parse().unwrap()).unwrap())
        .collect();
    assert_eq!(pids.len(), 3);

    kill_process(Pid::from_child(&demo), Signal::TERM).unwrap();
    assert_eq!(demo.wait().unwrap().code(), Some(128 + Signal::TERM.as_raw()));

    for pid in pids {
        until("the node is gone", || test_kill_process(pid).map_or(Ok(()), |()| Err(pid)));
    }
}
