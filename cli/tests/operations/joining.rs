//! Tests that a node that cannot find or join its cluster does not report ready, and does not cause any child to lose
//! its state.

use std::fs;
use std::io::{Write, stderr};
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::support::certificates::Certificates;
use crate::support::cluster::{CHILDREN, add, agreed, cluster_with, meet, start_counters};
use crate::support::process::{Node, PROGRAM, assert_prints, client};
use crate::support::{until, when};

const COUNT: usize = 12;
const HOT_SWAP: [&str; 2] = ["--migration", "hot"];

/// A directory for the files of one test.
struct Files(TempDir);

impl Files {
    fn new() -> Files {
        Files(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    /// Replaces a file atomically, and returns its path.
    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path("next"), text).unwrap();
        fs::rename(self.path("next"), self.path(name)).unwrap();
        self.path(name)
    }

    fn cookie(&self, name: &str) -> String {
        self.write(name, &format!("the {name} cookie, which is long enough for any node\n"))
    }

    /// A command that runs its appended arguments with this directory as `/etc`. Only the file `hosts` resolves names
    /// there, so no query leaves the machine.
    fn as_etc(&self) -> Command {
        self.write("nsswitch.conf", "hosts: files\n");
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", "mount --bind \"$0\" /etc && exec \"$@\""]);
        command.arg(self.0.path());
        command
    }
}

/// Starts counters through `node`, and sets each to 100.
fn populate(node: &Node) {
    start_counters(node, "c", COUNT);
    for at in 0..COUNT {
        assert_eq!(add(node, &format!("c{at}"), 100), 100);
    }
}

fn assert_counts_kept(nodes: &[&Node]) {
    agreed(nodes, COUNT);
    for at in 0..COUNT {
        assert_eq!(add(nodes[0], &format!("c{at}"), 0), 100, "c{at}");
    }
}

/// Asserts that a rolling restart stops at `node`: it is still not ready after its search for peers, reports `reason`,
/// and runs nothing.
fn assert_held_up(node: &Node, reason: &str) {
    until(reason, || {
        let answer = node.get("/v1/ready");
        assert_eq!(answer.0, 503, "{answer:?}");
        when(answer.1.to_string().contains(&format!("\"{reason}\"")), answer)
    });

    let (status, printed) = client(node, &["ready", "--wait", "--timeout", "5000"]);
    assert!(status == 1 && printed.contains("first_start=true"), "{status}: {printed}");
    let (status, answer) = node.get("/v1/ready");
    assert!(status == 503 && answer.to_string().contains(&format!("\"{reason}\"")), "{answer}");
    assert_eq!(node.get("/v1/health").0, 200);

    node.logs(&["WARN", "not ready", reason]);
    let start = json!({"children": [{"id": "c0", "kind": "counter"}], "timeout_ms": 100});
    assert_eq!(node.post(CHILDREN, &start).0, 503);
    assert_eq!(client(node, &["export"]).0, 1);
    assert!(!node.log().iter().any(|line| line.contains("children were started")));
}

#[test]
fn a_roll_stops_at_a_replaced_cookie() {
    let files = Files::new();
    let old = files.cookie("old");
    let new = files.cookie("new");
    let data = files.path("data");
    let manifest = files.write("children.json", r#"{"id": "c0", "kind": "counter"}"#);
    let usual = [&HOT_SWAP[..], &["--cookie-file", &old]].concat();
    let [n1, n2] = cluster_with(["n1", "n2"], &usual);
    let own = ["--join", &n1.listen, "--data-dir", &data, "--set", "recovery_grace=0s"];
    let n3 = Node::start("n3", &[&usual[..], &own].concat());
    meet(&[&n1, &n2, &n3]);
    populate(&n1);

    let changed = ["--cookie-file", &new, "--children", &manifest, "--join-timeout", "1"];
    let n3 = n3.restart(&[&HOT_SWAP[..], &own, &changed].concat());
    assert_held_up(&n3, "rejected");
    assert_eq!(n3.get("/v1/hubs").1[0]["running"]["n3"].as_u64().unwrap_or(0), 0, "restored children wait too");
    assert_counts_kept(&[&n1, &n2]);

    // Restart n3 with the old cookie. The restart also checks that a node that is not ready exits on SIGTERM.
    let n3 = n3.restart(&[&usual[..], &own].concat());
    n3.ready();
    assert_counts_kept(&[&n1, &n2, &n3]);
}

/// n1 has no `--join`, so it learns that its cluster exists only when its peers dial it.
#[test]
fn a_roll_stops_at_a_replaced_cookie_without_join() {
    let files = Files::new();
    let old = files.cookie("old");
    let new = files.cookie("new");
    let [n1, n2] = cluster_with(["n1", "n2"], &[&HOT_SWAP[..], &["--cookie-file", &old]].concat());
    populate(&n1);

    let n1 = n1.restart(&[&HOT_SWAP[..], &["--cookie-file", &new]].concat());
    assert_held_up(&n1, "rejected");
    assert_counts_kept(&[&n2]);
}

#[test]
fn a_roll_stops_at_another_authority() {
    let certificates = Certificates::new();
    let n1 = Node::start("n1", &[&HOT_SWAP[..], &["--tls", &certificates.make("n1")]].concat());
    let flags = [&HOT_SWAP[..], &["--join", &n1.listen, "--tls"]].concat();
    let n2 = Node::start("n2", &[&flags[..], &[&certificates.make("n2")]].concat());
    meet(&[&n1, &n2]);
    populate(&n1);

    let others = Certificates::new();
    let n2 = n2.restart(&[&flags[..], &[&others.make("n2")]].concat());
    assert_held_up(&n2, "rejected");
    assert_counts_kept(&[&n1]);
}

#[test]
fn first_start_founds_a_cluster_beside_another() {
    let blue = Node::start("n1", &["--cluster", "blue"]);
    let flags = ["--cluster", "green", "--join", &blue.listen];
    let green = Node::start("n2", &flags);
    assert_held_up(&green, "rejected");

    let green = green.restart(&[&flags[..], &["--set", "first_start=true"]].concat());
    green.ready();
    start_counters(&green, "c", 1);
}

#[test]
fn a_restart_waits_for_its_look_up() {
    let etc = Files::new();
    if !etc.as_etc().arg("true").output().is_ok_and(|output| output.status.success()) {
        // Avoid `eprintln!`: the test harness hides its output when the test passes.
        let _ = writeln!(stderr(), "SKIPPED: no mounts of a process's own here");
        return;
    }
    let n1 = Node::start("n1", &HOT_SWAP);
    populate(&n1);
    // With a pipe as the hosts file, a look-up hangs as it does on a lost DNS query.
    assert!(Command::new("mkfifo").arg(etc.path("pipe")).status().unwrap().success());
    fs::hard_link(etc.path("pipe"), etc.path("hosts")).unwrap();
    let mut command = etc.as_etc();
    command.arg(PROGRAM);
    let join = n1.listen.replace("127.0.0.1", "hubs.test");
    let n2 = Node::start_by(command, "n2", &[&HOT_SWAP[..], &["--join", &join]].concat());
    assert_held_up(&n2, "looking_up");

    etc.write("hosts", "");
    drop(fs::File::options().read(true).write(true).open(etc.path("pipe")).unwrap());
    assert_held_up(&n2, "look_up_failed");

    etc.write("hosts", "127.0.0.1 hubs.test\n");
    n2.ready();
    assert_counts_kept(&[&n1, &n2]);
}

#[test]
fn running_children_survive_a_lone_nodes_starts() {
    let [n1, n2] = cluster_with(["n1", "n2"], &HOT_SWAP);
    // First start and stop the children once, so that those that keep running are on their second start. If conflicts
    // were decided by a simple start count, the first starts on the isolated node n3 would then win.
    start_counters(&n1, "c", COUNT);
    let ids: Vec<String> = (0..COUNT).map(|at| format!("c{at}")).collect();
    assert_prints(&n1, &[vec!["stop"], ids.iter().map(String::as_str).collect()].concat(), "stopped");
    populate(&n1);
    let lone = Node::start("n3", &HOT_SWAP);
    start_counters(&lone, "c", COUNT);

    let bridge = Node::start("n4", &[&HOT_SWAP[..], &["--join", &n1.listen, "--join", &lone.listen]].concat());
    let all = [&n1, &n2, &lone, &bridge];
    meet(&all);
    assert_counts_kept(&all);
}

/// n1 restarts without `--join`, and the rolling restart finishes before the old nodes have found it again. The last
/// old node must warn that the children end with it.
#[test]
fn a_roll_by_health_warns_of_the_children_that_it_ends() {
    let [n1, n2, n3] = cluster_with(["n1", "n2", "n3"], &HOT_SWAP);
    populate(&n1);
    n1.signal(Signal::TERM);
    n1.ended();

    // Restart the nodes on new ports, so that n3 cannot find them, however slowly this test runs.
    let n1 = Node::start("n1", &HOT_SWAP);
    n2.signal(Signal::TERM);
    n2.ended();

    let _n2 = Node::start("n2", &[&HOT_SWAP[..], &["--join", &n1.listen]].concat());
    n3.signal(Signal::TERM);
    let (_, log) = n3.ended();
    let warns = |line: &String| line.contains("WARN") && line.contains(&format!("children={COUNT}"));
    assert!(log.iter().any(warns), "{log:#?}");
}

#[test]
fn an_export_from_a_lone_node_warns() {
    let [n1, n2] = cluster_with(["n1", "n2"], &[]);
    n1.ready();
    assert_eq!(client(&n1, &["export"]), (0, String::new()));
    n2.kill();
    meet(&[&n1]);
    assert_prints(&n1, &["export"], "this node is alone in hub demo");
}

#[test]
fn a_full_restart_skips_the_recovery_grace() {
    let files = Files::new();
    let start = |name: &str, join: &[&str]| {
        Node::start(name, &[&["--data-dir", &files.path(name), "--set", "recovery_grace=600s"], join].concat())
    };
    let start_all = || {
        let n1 = start("n1", &[]);
        let [n2, n3] = ["n2", "n3"].map(|name| start(name, &["--join", &n1.listen]));
        meet(&[&n1, &n2, &n3]);
        [n1, n2, n3]
    };

    let nodes = start_all();
    start_counters(&nodes[0], "survivor", 1);
    for node in &nodes {
        let has_child = |file: fs::DirEntry| {
            let is_saved = file.path().extension().is_some_and(|extension| extension == "phsaved");
            is_saved && String::from_utf8_lossy(&fs::read(file.path()).unwrap()).contains("survivor")
        };
        until("the child is saved", || {
            when(fs::read_dir(files.path(&node.name)).unwrap().flatten().any(has_child), ())
        });
    }

    nodes.into_iter().for_each(Node::kill);
    let nodes = start_all();
    agreed(&nodes.each_ref(), 1);
}
