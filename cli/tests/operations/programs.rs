//! Tests external programs that misbehave, and failures of their nodes and keepers (the helper processes that watch
//! them).

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::cluster::{call, cluster_with};
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::script::Script;
use crate::support::{until, when};

/// A script that logs its process id and ignores SIGTERM. Its subprocess ignores SIGTERM too.
const STUBBORN: &str = r#"trap '' TERM; sleep 600 & echo $$ >>"$LOG"; wait"#;

/// Runs the script with `process-hub run` on a single-node cluster.
fn run(script: &Script, flags: &[&str]) -> Node {
    let own = ["worker", "--nodes", "1", "--set", "first_start=true", "--env", &script.variable];
    Node::run(&script.node_name(), &[&own, flags, &["--", &script.path]].concat())
}

/// Starts a node that uses no quorum and hence no leases, and runs the script on it as the child `id`.
fn allowing(script: &Script, more: &str, id: &str, restart: &str) -> Node {
    let node = Node::start(&script.node_name(), &["--config", &script.config(more)]);
    node.ready();
    let args = r#"{"program":"worker"}"#;
    assert_prints(&node, &["start", id, "--kind", "program", "--args", args, "--restart", restart], "1 started");
    node
}

fn await_log(node: &Node, words: &str) -> String {
    until(words, || node.log().into_iter().find(|line| line.contains(words)).ok_or("not logged"))
}

fn keeper(script: &Script) -> Pid {
    script.processes().iter().find(|process| process.is_keeper).unwrap().pid
}

/// The process id of the script's main process in its first run. The script must log that id as its first line.
fn first_main(script: &Script) -> Pid {
    Pid::from_raw(script.await_lines(1)[0].parse().unwrap()).unwrap()
}

fn await_end(script: &Script, pid: Pid) {
    until("the process ends", || when(script.processes().iter().all(|process| process.pid != pid), ()));
}

#[test]
fn crashing_program_backs_off_with_its_cause() {
    let script = Script::new(r#"setsid sleep 600 & echo ran >>"$LOG"; echo 'no database' >&2; exit 3"#);
    let began = Instant::now();
    let node = run(&script, &[]);
    await_log(&node, "seconds=4");
    assert!(began.elapsed() >= Duration::from_secs(3));

    // The pauses double from one second, so run N begins after 2^(N-1) - 1 seconds at the earliest.
    let runs = script.log().len();
    assert!((3..=(began.elapsed().as_secs() + 1).ilog2() as usize + 1).contains(&runs), "{runs}");

    script.await_gone();
    until("the cause is shown", || {
        let (_, explained) = client(&node, &["explain", "worker"]);
        when(explained.contains("exited with status 3; its last error line: no database"), explained)
    });
}

#[test]
fn stop_ends_a_back_off() {
    // No attempt is quick enough if the stop waits for the back-off. One that a busy machine delays is repeated.
    until("the program restarts before its back-off is over", || {
        let script = Script::new(r#"echo ran >>"$LOG"; exit 1"#);
        let node = run(&script, &["--set", "stop_timeout=60s"]);
        await_log(&node, "seconds=8");
        let began = Instant::now();
        assert_prints(&node, &["stop", "worker"], "worker stopped");

        script.await_lines(5);
        when(began.elapsed() < Duration::from_secs(6), began.elapsed())
    });
}

#[test]
fn missing_program_starts_once_it_exists() {
    let script = Script::new(STUBBORN);
    let aside = format!("{}.aside", script.path);
    std::fs::rename(&script.path, &aside).unwrap();

    let node = run(&script, &[]);
    await_log(&node, "is missing or not executable");
    assert!(await_log(&node, "exited with status 127").contains("No such file"));

    std::fs::rename(&aside, &script.path).unwrap();
    script.await_lines(1);
}

#[test]
fn finished_job_is_removed() {
    let script = Script::new(r#"echo ran >>"$LOG""#);
    let node = allowing(&script, "", "job", "transient");
    until("the job is removed", || when(client(&node, &["get", "job"]).0 == 1, ()));
    assert_eq!(script.log(), ["ran"]);
}

#[test]
fn flood_is_drained_and_counted() {
    let script = Script::new(r#"head -c 3000000 /dev/zero; seq 200000; echo drained >>"$LOG""#);
    let began = Instant::now();
    let node = allowing(&script, "", "flood", "temporary");
    script.await_lines(1);
    await_log(&node, "the program exited with status 0");

    let count = |line: &String| line.split_once(" lines=").map(|(_, count)| count.parse::<usize>().unwrap());
    let log = node.log();
    let logged = log.iter().filter(|line| line.contains(" program: ")).count();
    assert_eq!(logged + log.iter().filter_map(count).sum::<usize>(), 200_000);

    // The node logs 5,000 lines in five seconds.
    let most = 5_000 * (1 + began.elapsed().as_secs() as usize / 5);
    assert!(logged <= most && log.iter().any(|line| line.ends_with("cut=true")), "{logged}");
}

#[test]
fn interrupt_stops_the_program_with_its_signal() {
    let script = Script::new(r#"trap 'echo usr1 >>"$LOG"; exit' USR1; echo ran >>"$LOG"; sleep 600 & wait"#);
    let node = run(&script, &["--stop-signal", "USR1"]);
    script.await_lines(1);
    assert!(call(&node, "worker", &json!(1)).1.to_string().contains("takes no messages"));

    node.signal(Signal::INT);
    let (status, log) = node.ended();
    assert!(status.success(), "{log:#?}");
    assert_eq!(script.log(), ["ran", "usr1"]);
    script.await_gone();
}

#[test]
fn stubborn_program_is_killed_and_declared_again() {
    let script = Script::new(STUBBORN);
    let node = run(&script, &["--grace", "1s"]);
    let main = first_main(&script);
    let began = Instant::now();
    assert_prints(&node, &["stop", "worker"], "worker stopped");
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert!(script.processes().iter().all(|process| process.pid != main));

    await_log(&node, "outlasted its grace");
    script.await_lines(2);
}

#[test]
fn node_cleans_up_after_a_dead_keeper() {
    let script = Script::new(STUBBORN);
    let node = allowing(&script, "", "orphan", "temporary");
    script.await_lines(1);
    kill_process(keeper(&script), Signal::KILL).unwrap();
    await_log(&node, "its keeper has ended");
    script.await_gone();
}

#[test]
fn main_process_dies_with_node_and_keeper() {
    let script = Script::new(STUBBORN);
    let node = allowing(&script, "", "both", "permanent");
    let main = first_main(&script);

    node.signal(Signal::STOP);
    kill_process(keeper(&script), Signal::KILL).unwrap();
    node.kill();
    await_end(&script, main);
}

#[test]
fn restarted_node_waits_for_its_old_keeper() {
    let script = Script::new(STUBBORN);
    let node = allowing(&script, "", "restarted", "permanent");
    let main = first_main(&script);
    let old = keeper(&script);
    kill_process(old, Signal::STOP).unwrap();
    node.kill();

    let node = allowing(&script, "", "restarted", "permanent");
    await_log(&node, "waits until its previous run");
    assert_eq!(script.log().len(), 1);

    kill_process(old, Signal::CONT).unwrap();
    script.await_lines(2);
    assert!(script.processes().iter().all(|process| process.pid != main));
}

#[test]
fn silence_stops_a_program_without_ending_its_child() {
    let script = Script::new(r#"echo $$ >>"$LOG"; exec sleep 600"#);
    let node = allowing(&script, "", "silent", "temporary");
    let main = first_main(&script);
    node.signal(Signal::STOP);
    await_end(&script, main);
    node.signal(Signal::CONT);
    await_log(&node, "the node stalled or lost its lease");
    script.await_lines(2);
}

#[test]
fn workers_of_a_wrapper_get_one_signal_and_the_grace() {
    let script = Script::new(
        r#"[ "$1" ] || { setsid "$0" daemon & "$0" plain; exit; }
        trap 'echo "$1 asked" >>"$LOG"; asked=1' TERM; echo up >>"$LOG"
        until [ "$asked" ]; do sleep 0.1; done; sleep 1; echo "$1 saved" >>"$LOG""#,
    );
    let node = run(&script, &["--grace", "30s", "--set", "stop_timeout=31s", "--stop-signal", "sigterm"]);

    script.await_lines(2);
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success() && !log.concat().contains("outlasted"), "{log:#?}");

    let mut lines = script.log();
    lines.sort();
    assert_eq!(lines, ["daemon asked", "daemon saved", "plain asked", "plain saved", "up", "up"]);
}

fn await_finish(node: &Node) {
    await_log(node, "it has finished");
    until("the child is removed", || when(client(node, &["get", "worker"]).0 == 1, ()));
}

#[test]
fn restart_rule_decides_when_a_program_has_finished() {
    for (rule, runs) in [("on-failure", 2), ("never", 1)] {
        let script = Script::new(r#"echo ran >>"$LOG"; [ "$(wc -l <"$LOG")" -gt 1 ]"#);
        let node = run(&script, &["--restart", rule]);
        await_finish(&node);
        assert_eq!(script.log().len(), runs, "{rule}");
        assert_prints(&node, &["stop", "worker:finished"], "stopped");
        script.await_lines(runs + 1);
    }
}

#[test]
fn finished_program_stays_finished_while_all_nodes_are_restarted_in_turn() {
    let script = Script::new(r#"echo billed >>"$LOG""#);
    let start = |n: usize, more: &[&str]| {
        let own = ["worker", "--nodes=3", "--restart=on-failure", "--set=stop_timeout=1s", "--env", &script.variable];
        Node::run(&format!("{}{n}", script.node_name()), &[&own, more, &["--", &script.path]].concat())
    };
    let mut nodes = vec![start(0, &[])];

    for n in 1..3 {
        nodes.push(start(n, &["--join", &nodes[0].listen]));
    }
    nodes.iter().for_each(await_finish);

    let runs = script.log();
    for n in 0..3 {
        nodes.remove(0).kill();
        nodes.push(start(n, &["--join", &nodes[0].listen]));
        await_finish(&nodes[2]);
    }
    assert!(!runs.is_empty() && script.log() == runs, "{:?}", script.log());
}

#[test]
fn run_reads_its_flags_from_a_file() {
    let script = Script::new(r#"echo "$PORT $MODE $CARGO_PKG_NAME" >>log; exec sleep 600"#);
    let config = format!("{}.toml", script.path);
    let dir = script.path.trim_end_matches("/worker");
    let text = format!("nodes = 1\ndirectory = '{dir}'\ninherit_env = true\n[env]\nPORT = 8080\nMODE = 'file'");
    std::fs::write(&config, text).unwrap();

    let args = ["worker", "--config", &config, "--set=first_start=true", "--env=MODE=flag", "--", "./worker"];
    let _node = Node::run(&script.node_name(), &args);
    assert_eq!(
        script.await_lines(1),
        [format!("8080 flag {}", std::env::var("CARGO_PKG_NAME").unwrap_or_default())]
    );
}

#[test]
fn doctor_reports_a_later_setting_that_conflicts_with_a_program() {
    let script = Script::new("exec sleep 600");
    let config = script.config("grace = '4s'");
    let flags = ["--config", &config, "--partition", "majority:1"];
    let [node, _other] = cluster_with(["n1", "n2"], &flags);

    for (setting, check) in [("stop_timeout=2s", "grace_shortened"), ("migration=hot", "program_ruled_out")] {
        eventually_prints(&node, &["settings", "--set", setting], "");
        until(check, || {
            let (_, findings) = client(&node, &["doctor", "--json"]);
            when(findings.contains(check), findings)
        });
    }
}

#[test]
fn settings_that_rule_out_a_declared_program_are_refused() {
    let [job, listed] = [(); 2].map(|()| Script::new(STUBBORN));
    let nodes = [run(&job, &[]), allowing(&listed, "", "w", "permanent")];
    job.await_lines(1);

    for (node, setting, words) in [
        (0, "migration=hot", "use cold"),
        (0, "redundancy=replication:2", "use singularity"),
        (0, "partition=divergence", "use majority"),
        (1, "migration=hot:handover", "use cold"),
    ] {
        let (status, printed) = client(&nodes[node], &["settings", "--set", setting]);
        assert!(status == 1 && printed.contains(words), "{setting}: {printed}");
    }
    eventually_prints(&nodes[1], &["settings", "--set", "migration=cold:handover=false"], "changed");
    eventually_prints(&nodes[1], &["settings", "--set", "redundancy=replication:2"], "replication");
}

#[test]
fn child_of_a_manifest_waits_for_its_file() {
    let script = Script::new(r#"echo ran >>"$LOG""#);
    let aside = format!("{}.aside", script.path);
    let manifest = format!("{}.children.toml", script.path);
    std::fs::rename(&script.path, &aside).unwrap();

    let child = |id| format!("[[child]]\nid = '{id}'\nkind = 'program'\nargs = {{ program = '{id}' }}\n");
    std::fs::write(&manifest, child("typo") + &child("worker") + "restart = 'temporary'").unwrap();

    let config = script.config("[programs.typo]\ncommand = ['no-such-worker']");
    let node = Node::start(&script.node_name(), &["--config", &config, "--children", &manifest]);
    node.logs(&["waits for its files", &script.path]);
    eventually_prints(&node, &["ready"], "");
    std::fs::rename(&aside, &script.path).unwrap();
    script.await_lines(1);
    node.signal(Signal::TERM);

    let (status, log) = node.ended();
    assert!(status.success(), "{log:#?}");
}

#[test]
fn missing_or_interrupted_program_has_not_finished() {
    let script = Script::new(r#"echo ran >>"$LOG"; exec sleep 600"#);
    let directory = format!("{}.mount", script.path);
    let node = run(&script, &["--restart=never", "--directory", &directory]);
    await_log(&node, "exited with status 126");
    std::fs::create_dir(directory).unwrap();
    script.await_lines(1);
    kill_process(keeper(&script), Signal::TERM).unwrap();
    script.await_lines(2);
}

#[test]
fn flags_that_overlap_still_run_the_program() {
    let script = Script::new(r#"echo "$PATH" >>"$LOG""#);
    let node = run(
        &script,
        &["--grace=4s", "--leave-timeout", "2", "--stop-signal=KILL", "--env=PATH=/a", "--env=PATH"],
    );
    await_log(&node, "raise it to 12s");
    await_log(&node, "leaves no grace");
    assert_eq!(script.await_lines(1)[0], "/a");
}
