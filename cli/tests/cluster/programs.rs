//! Tests external programs that run as children. The test suites `operations` and `hosts` cover their faults.

use serde_json::json;

use crate::support::cluster::{CHILDREN, call, meet};
use crate::support::process::{Node, assert_prints, client, run};
use crate::support::script::Script;
use crate::support::{until, when};

const START: [&str; 6] = ["start", "w", "--kind", "program", "--args", r#"{"program":"worker","args":{"n":1}}"#];

#[test]
fn program_answers_in_lines_and_ends_on_stop() {
    let script = Script::new(
        r#"echo "$PROCESS_HUB_ID $PROCESS_HUB_ARGS ${SECRET-hidden} ${PROCESS_HUB_KEEPER-hidden}" >>"$LOG"
        setsid sleep 600 &
        while read -r line; do echo 'not a reply'; echo "$line" | sed s/message/reply/; done"#,
    );

    let config = script.config("messages = 'lines'");
    let node = Node::start_in(&script.node_name(), &["--config", &config], &[("SECRET", "s")]);
    node.ready();
    assert_prints(&node, &START, "1 started");

    for message in [json!({"a": [1, "b c"]}), json!([null])] {
        assert_eq!(call(&node, "w", &message), (200, message));
    }
    assert_eq!(script.await_lines(1), [r#"w {"n":1} hidden hidden"#]);

    let is_output = |line: &String| line.contains("not a reply") && line.contains("id=w");
    until("the other line is logged", || when(node.log().iter().any(is_output), ()));
    assert_prints(&node, &["stop", "w"], "w stopped");

    let left = script.processes();
    assert!(left.iter().all(|process| process.is_keeper), "{left:?}");
    script.await_gone();
}

#[test]
fn specs_name_only_allowed_programs() {
    let script = Script::new(r#"echo ran >>"$LOG""#);
    let node = Node::start("n1", &["--config", &script.config(""), "--label", "program:other"]);
    node.ready();

    for (args, requires, words) in [
        (json!({"program": "worker", "command": ["true"]}), "program:worker", "unknown field `command`"),
        (json!({"program": "other"}), "program:other", "add [programs.other]"),
        (json!({"program": "worker"}), "program:other", "must require the label `program:worker`"),
    ] {
        let child = json!({"id": "w", "kind": "program", "args": args, "requires": [requires]});
        let answer = node.post(CHILDREN, &json!({"children": [child]})).1.to_string();
        assert!(answer.contains(words), "{answer}");
    }
    assert_eq!(script.log(), [""; 0]);
}

#[test]
fn run_refuses_settings_that_break_its_promise() {
    for (flags, words) in [
        ("w", "--nodes"),
        ("./w --nodes 3", "not a program's name"),
        ("w --nodes 3 --partition divergence", "means majority:3"),
        ("w --nodes 3 --set partition=majority:1", "means majority:3"),
        ("w --nodes 3 --migration hot", "use cold"),
        ("w --nodes 3 --migration autonomous", "use cold"),
        ("w --nodes 3 --redundancy replication:2", "use singularity"),
        ("w --nodes 3 --distribution guided", "waits for its lost node"),
        ("w --nodes 3 --grace 5s", "at most 4.5s"),
    ] {
        let line = format!("run {flags} --listen 127.0.0.1:0 --admin off -- true");
        let output = run(&line.split(' ').collect::<Vec<_>>());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(words), "{flags}: {error}");
    }
}

#[test]
fn start_names_why_a_program_cannot_run() {
    let script = Script::new("");
    let more =
        "[programs.typo]\ncommand = ['no-such-worker']\n[programs.lost]\ncommand = ['true']\ndirectory = '/no/such'";
    std::fs::write(&script.path, "#!/bin/sh\r\n").unwrap();

    let node = Node::start(&script.node_name(), &["--config", &script.config(more)]);
    node.ready();
    let asked = Node::start("asked", &["--join", &node.listen]);
    meet(&[&node, &asked]);

    for (name, words) in [
        ("typo", "`no-such-worker` is missing"),
        ("lost", "directory `/no/such` is missing"),
        ("worker", "Unix line ends"),
        ("other", "[programs.other]"),
    ] {
        let args = json!({"program": name}).to_string();
        until(words, || {
            let (status, printed) = client(&asked, &["start", name, "--kind=program", "--args", &args, "--timeout=1s"]);
            assert_prints(&asked, &["stop", name], "stopped");
            when(status == 1 && printed.contains("0 started") && printed.contains(words), printed)
        });
    }
}

#[test]
fn entry_sets_directory_signal_and_variables() {
    let script = Script::new(
        r#"trap 'echo hup >>log; exit' HUP
        echo "$PORT $DEBUG $DATABASE_URL ${PROCESS_HUB_ADMIN-hidden}" >>log; while :; do sleep 0.1; done"#,
    );
    let dir = script.path.trim_end_matches("/worker");
    let config = script.config(&format!(
        "[programs.web]\ncommand = ['./worker']\ndirectory = '{dir}'\nstop_signal = 'SIGHUP'\ninherit_env = true\n\
         env = {{ PORT = 8080, DEBUG = true }}"
    ));
    let variables = [("DATABASE_URL", "the-value"), ("PROCESS_HUB_ADMIN", "0")];
    let node = Node::start_in(&script.node_name(), &["--config", &config, "--set", "stop_timeout=60s"], &variables);

    node.ready();
    assert!(
        !node
            .logs(&["does not get", "worker", "DATABASE_URL", "inherit_env"])
            .contains("the-value")
    );
    assert_prints(&node, &["start", "w", "--kind", "program", "--args", r#"{"program":"web"}"#], "1 started");

    script.await_lines(1);
    assert_prints(&node, &["stop", "w"], "w stopped");
    assert_eq!(script.log(), ["8080 true the-value hidden", "hup"]);
}
