//! `doctor` finds the faults that fail no call, and finds none in a healthy cluster.

use std::collections::BTreeSet;
use std::future::pending;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use process_hub_admin::Admin;
use process_hub_typed::{Child, ChildError, Context, HubConfig};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, agreed, cluster_with, meet, sees, settled, start_counters};
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::{http, ports, until, when};

/// The errors and warnings, except those that a busy machine causes.
pub(crate) fn faults(node: &Node) -> BTreeSet<String> {
    let report: Value = serde_json::from_str(client(node, &["doctor", "--json"]).1.lines().next().unwrap()).unwrap();
    let found = report["findings"].as_array().unwrap().iter().filter(|it| it["level"] != "note");
    found
        .map(|it| it["check"].as_str().unwrap().to_owned())
        .filter(|check| check != "overloaded")
        .collect()
}

fn doctor_reports(node: &Node, parts: &[&str]) {
    until(&format!("doctor prints {parts:?}"), || {
        let (status, printed) = client(node, &["doctor"]);
        when(status == 1 && parts.iter().all(|part| printed.contains(part)), printed)
    });
}

fn metrics(node: &Node) -> String {
    http::text(&format!("{}/metrics", node.admin))
}

fn stop(node: Node) -> Vec<String> {
    node.signal(Signal::TERM);
    node.ended().1
}

fn with_disk(dir: &Path, name: &str, join: &str, more: &[&str]) -> Node {
    let data = dir.join(name);
    let flags = ["--data-dir", data.to_str().unwrap(), "--join", join, "--migration", "hot"];
    let node = Node::start(name, &[&flags, more].concat());
    node.ready();
    node
}

#[test]
fn a_node_without_the_peers_on_its_disk_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let wrong = ports::closed().to_string();
    let start = |name, join: &str| with_disk(dir.path(), name, join, &[]);

    // n3 has once been the last node, which must not excuse it later.
    let n3 = start("n3", &wrong);
    stop(start("n1", &n3.listen));
    sees(&n3, &["n3"]);

    let [n1, n2] = ["n1", "n2"].map(|name| start(name, &n3.listen));
    start_counters(&n1, "c", 60);
    agreed(&[&n1, &n2, &n3], 60);
    stop(n3);

    let n3 = start("n3", &wrong);
    assert!(faults(&n3).contains("peers_missing"));

    n3.logs(&["WARN", "peers_missing", "n1, n2"]);
    until("the metric agrees", || when(metrics(&n3).contains("check=\"peers_missing\""), ()));
    for name in ["n1", "n2"] {
        assert_prints(&n3, &["forget", name], "");
    }
    assert!(!faults(&n3).contains("peers_missing"));
}

#[test]
fn the_last_node_expects_its_peers_at_a_new_address() {
    let dir = tempfile::tempdir().unwrap();
    let unused = ports::closed().to_string();
    let n1 = with_disk(dir.path(), "n1", &unused, &[]);
    let n2 = with_disk(dir.path(), "n2", &n1.listen, &[]);

    start_counters(&n1, "c", 12);
    agreed(&[&n1, &n2], 12);
    stop(n1);
    sees(&n2, &["n2"]);
    stop(n2);
    doctor_reports(&with_disk(dir.path(), "n2", &unused, &[]), &["peers_missing"]);
}

#[test]
fn a_roll_a_cold_start_and_a_scale_down_raise_no_false_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let unused = ports::closed().to_string();
    let store = format!("sqlite:{}", dir.path().join("store.db").display());
    let start = |name: &str, join: &str| with_disk(dir.path(), name, join, &["--store", &store]);
    let start_all = || {
        let n1 = start("n1", &unused);
        let [n2, n3] = ["n2", "n3"].map(|name| start(name, &n1.listen));
        vec![n1, n2, n3]
    };
    let is_healthy = |stage: &str, nodes: &[Node]| {
        meet(&Vec::from_iter(nodes));
        until(stage, || Some(faults(&nodes[0])).filter(|found| !found.is_empty()).map_or(Ok(()), Err));
    };
    let has_no_alarm = |log: Vec<String>| {
        let alarms = ["a health check fails", "prepare_handover"];
        assert_eq!(log.iter().find(|line| alarms.iter().any(|alarm| line.contains(alarm))), None);
    };
    let mut nodes = start_all();
    start_counters(&nodes[0], "c", 12);
    is_healthy("in a new cluster", &nodes);
    for name in ["n1", "n2", "n3"] {
        has_no_alarm(stop(nodes.remove(0)));
        nodes.push(start(name, &nodes[0].listen));
    }
    is_healthy("after a roll", &nodes);

    nodes.drain(..).for_each(Node::kill);
    nodes = start_all();
    is_healthy("after a cold start", &nodes);
    for node in nodes.drain(1..) {
        has_no_alarm(stop(node));
    }
    is_healthy("after a scale-down", &nodes);
    stop(nodes.remove(0));
    nodes.push(start("n1", &unused));
    is_healthy("after a cold start of the last node", &nodes);
    has_no_alarm(stop(nodes.remove(0)));
}

#[test]
fn unused_handover_callbacks_are_reported_and_their_losses_counted() {
    let [n1, n2] = cluster_with(["n1", "n2"], &["--migration", "cold:handover=false"]);
    start_counters(&n1, "c", 20);

    let on_n2 = settled(&[&n1, &n2], 20).values().filter(|(at, _)| at == "n2").count();
    doctor_reports(&n1, &["warning handover_unused", "`prepare_handover` of counter"]);
    n2.logs(&["WARN", "never calls", "kind=counter"]);
    assert_prints(&n2, &["drain", "n2"], "");

    let counts = |line: &str| line.starts_with("process_hub_lost_states_total") && line.ends_with(&format!(" {on_n2}"));
    until("the metric counts each move", || when(metrics(&n2).lines().any(counts), on_n2));
    assert_prints(&n2, &["undrain", "n2"], "");

    settled(&[&n1, &n2], 20);
    let before = n2.log().len();
    assert!(stop(n2)[before..].iter().any(|line| line.contains("lost their states")), "a leave loses states too");
}

/// Hangs in `start` if its argument is true. Each message sends the child 1,100 casts, and then hangs.
struct Hanging;

impl Child for Hanging {
    const KIND: &'static str = "hanging";
    type Args = bool;
    type Message = u8;
    type Reply = ();

    async fn start(hangs: bool, _: &mut Context<Self>) -> Result<Self, ChildError> {
        if hangs { pending().await } else { Ok(Self) }
    }

    async fn handle(&mut self, _: u8, ctx: &mut Context<Self>) {
        let own = ctx.hub().child(ctx.id()).typed::<Self>();
        for _ in 0..1_100 {
            own.cast_or_drop(0).await.unwrap();
        }
        pending().await
    }
}

/// Runs a node with the kind [`Hanging`] until it is killed. A node that joins has other options and one more kind.
async fn serve(flags: &str) {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let value = |flag| flags.split(' ').skip_while(|word| *word != flag).nth(1);
    let node = process_hub_tcp::Node::builder(value("--name").unwrap())
        .listen("127.0.0.1:0")
        .join(value("--join"));
    let node = node.start().await.unwrap();
    let mut hub = node.hub(HubConfig::new("demo".parse().unwrap())).child::<Hanging>();
    if value("--join").is_some() {
        hub = hub
            .takeover_delay::<Hanging>(Duration::from_secs(9))
            .child::<process_hub_tcp::kinds::Counter>();
    }

    hub.start().await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admin = listener.local_addr().unwrap();
    let _server = Admin::new(node.clone()).serve(listener).unwrap();
    eprintln!("the node runs listen={} admin=http://{admin}", node.listens_at());
    pending().await
}

#[test]
fn a_wrong_port_to_join_is_named() {
    let node = Node::start("n1", &["--join", "127.0.0.1:1"]);
    node.logs(&["INFO", "no node is found at this address to join", "127.0.0.1:1", "refuses"]);
    node.ready();
    assert_prints(&node, &["doctor"], "has found no other node at 127.0.0.1:1");
}

#[test]
fn unequal_barrier_timeouts_are_reported() {
    let n1 = Node::start("n1", &[]);
    let n2 = Node::start("n2", &["--join", &n1.listen, "--set", "barrier_timeout=20s"]);
    meet(&[&n1, &n2]);
    doctor_reports(&n1, &["warning options_differ", "barrier_timeout: 20s on n2; 5s on n1"]);
}

#[test]
fn hanging_children_full_mailboxes_and_unequal_options_are_reported() {
    if let Ok(flags) = std::env::var("NODE_FLAGS") {
        tokio::runtime::Runtime::new().unwrap().block_on(serve(&flags));
    }

    let start = |name, args: &[&str]| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"NODE_FLAGS="$*" exec "$0" --exact "$TEST" --nocapture"#]);
        shell
            .arg(std::env::current_exe().unwrap())
            .env("TEST", std::thread::current().name().unwrap());
        Node::start_by(shell, name, args)
    };

    let n1 = start("n1", &[]);
    let n2 = start("n2", &["--join", &n1.listen]);
    meet(&[&n1, &n2]);
    eventually_prints(&n2, &["ready"], "");

    let child = |id, hangs, ms| json!({"children": [{"id": id, "kind": "hanging", "args": hangs}], "timeout_ms": ms});
    n1.post(CHILDREN, &child("stuck", false, 90_000));

    let host = if settled(&[&n1, &n2], 1)["stuck"].0 == "n1" { &n1 } else { &n2 };
    host.post(&format!("{CHILDREN}/stuck/call?timeout_ms=2000"), &json!(0));
    n1.post(CHILDREN, &child("unborn", true, 2_000));
    doctor_reports(&n1, &["warning mailbox_full", "of stuck (hanging) was full", "note kinds_differ"]);
    doctor_reports(&n1, &["warning options_differ", "takeover_delay of hanging: 9s on n2; unset on n1"]);
    host.logs(&["WARN", "callback_hanging", "a callback of stuck"]);
    doctor_reports(&n1, &["warning callback_hanging", "warning start_hanging", "the start of unborn"]);
    assert!(!faults(&n1).contains("handover_unused"), "no running kind has handover callbacks");

    for node in [&n1, &n2] {
        eventually_prints(node, &["explain", "stuck"], "a callback hangs: it has run for ");
        eventually_prints(node, &["explain", "stuck"], "messages in the mailbox: 1024");
        eventually_prints(node, &["explain", "unborn"], "has not returned");
    }

    client(&n1, &["stop", "stuck", "unborn"]);
    until("the findings end", || when(faults(&n1).iter().all(|check| !check.ends_with("hanging")), ()));
}

#[test]
fn a_build_with_test_features_is_reported() {
    let version = String::from_utf8(crate::support::process::run(&["--version"]).stdout).unwrap();
    assert!(version.contains("with test features"), "{version}");
    Node::start("n1", &[]).logs(&["with test features"]);
}

/// The fixture of the format: the addresses to join, one in a line.
#[test]
fn the_marker_of_a_last_node_keeps_its_format() {
    let dir = tempfile::tempdir().unwrap();
    let unused = ports::closed().to_string();
    let n1 = with_disk(dir.path(), "n1", &unused, &[]);
    let n2 = with_disk(dir.path(), "n2", &n1.listen, &[]);

    start_counters(&n1, "c", 12);
    agreed(&[&n1, &n2], 12);
    stop(n1);
    n2.kill();
    std::fs::write(dir.path().join("n1/demo-07f72fb3af456330.phlast"), format!("seed:7000\n{unused}")).unwrap();

    let [n1, n2] = ["n1", "n2"].map(|name| with_disk(dir.path(), name, &unused, &[]));
    doctor_reports(&n2, &["peers_missing"]);
    assert!(!faults(&n1).contains("peers_missing"));
}
