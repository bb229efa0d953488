//! Tests how a node interacts with its environment: terminals, logs, Prometheus, systemd and memory.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::cluster::CHILDREN;
use crate::support::process::{Node, PROGRAM, client};
use crate::support::{WAIT_TIMEOUT, http};

const FORGERY: &str = "a\u{1b}[2J\u{9b}\u{202e}\nforged";

#[track_caller]
fn is_harmless(text: &str) {
    assert!(text.contains("forged"), "{text:?}");
    assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{202e}']) && !text.contains("\nforged"), "{text:?}");
}

#[test]
fn commands_escape_control_characters() {
    let node = Node::start("n1", &["--label", FORGERY]);
    let child = json!({"id": "c", "kind": "counter", "metadata": {"note": FORGERY}, "requires": [FORGERY]});
    assert_eq!(node.post(CHILDREN, &json!({"children": [child]})).0, 200);

    let message = json!(FORGERY).to_string();
    for args in [&["ls"][..], &["get", "c"], &["hubs"], &["call", "c", &message], &["export"], &["ls", FORGERY]] {
        is_harmless(&client(&node, args).1);
    }
    assert_eq!(client(&node, &["ls"]).1.lines().count(), 3, "a head, a row and a sum");

    let (_, json) = client(&node, &["get", "c", "--json"]);
    is_harmless(&json);
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["metadata"]["note"], FORGERY);
}

#[test]
fn logs_keep_text_on_its_line() {
    // `TMPDIR` may be closed to other users, as on macOS.
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    // To get the forged text into the log, use it as the name of a world-readable cookie (shared secret) file. The node
    // logs a warning that names such a file.
    let cookie = dir.path().join(FORGERY);
    std::fs::write(&cookie, "0123456789abcdef0123456789abcdef").unwrap();
    std::fs::set_permissions(&cookie, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();

    for format in ["text", "json"] {
        let mut command = Command::new(PROGRAM);
        command.args(["node", "--name", "n1", "--log-format", format, "--admin", "off", "--listen", "no port"]);
        let log = String::from_utf8(command.arg("--cookie-file").arg(&cookie).output().unwrap().stderr).unwrap();
        is_harmless(&log);
        let line = log.lines().find(|line| line.contains("forged")).unwrap();
        assert!(format == "text" || serde_json::from_str::<Value>(line).is_ok(), "{line}");
    }
}

#[test]
fn backslashes_in_names_make_distinct_series() {
    let node = Node::start("n1", &["--hub", r"h\x", "--hub", r"h\\x", "--hub", r#"h\"x"#]);
    node.ready();

    let metrics = http::text(&format!("{}/metrics", node.admin));
    for metric in ["process_hub_nodes{", "process_hub_call_duration_seconds_count{"] {
        for label in [r#"hub="h\\x""#, r#"hub="h\\\\x""#, r#"hub="h\\\"x""#] {
            let series = metrics.lines().filter(|line| line.starts_with(metric) && line.contains(label));
            let series = series.filter(|line| !line.contains("kind=") || line.contains("kind=\"counter\""));
            assert_eq!(series.count(), 1, "{metric}{label}: {metrics}");
        }
    }
}

#[test]
fn oversized_manifests_are_refused_before_they_take_memory() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let entry = format!(
        "[[child]]\nid = \"c{{n}}\"\nkind = \"echo\"\ncount = 1000000\nmetadata.a = \"{}\"",
        "x".repeat(8_000)
    );
    std::fs::write(file.path(), entry).unwrap();

    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -v 1500000; exec \"$0\" \"$@\"", PROGRAM, "node", "--name", "n1"]);

    let output = command
        .args(["--listen", "127.0.0.1:0", "--admin", "off", "--children"])
        .arg(file.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && printed.contains("line 4: the counts"),
        "{}: {printed}",
        output.status
    );
}

/// Waits for a systemd notification that contains a line for which `wanted` returns true.
fn notified(socket: &UnixDatagram, wanted: impl Fn(&str) -> bool) {
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut bytes = [0; 1_024];
    loop {
        let len = socket.recv(&mut bytes).unwrap();
        if str::from_utf8(&bytes[..len]).unwrap().lines().any(&wanted) {
            return;
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn systemd_may_listen_at_an_abstract_name() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;

    let name = format!("process-hub-test-{}", std::process::id());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let _node = Node::start_in("n1", &[], &[("NOTIFY_SOCKET", &format!("@{name}"))]);
    notified(&socket, |line| line == "READY=1");
}

#[test]
fn systemd_learns_why_a_node_is_not_ready_and_waits() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let other = Node::start("n1", &["--cluster", "other"]);

    let _node = Node::start_in("n2", &["--join", &other.listen], &[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    notified(&socket, |line| line == format!("STATUS=not ready: {}", process_hub_typed::NotReady::Rejected));
    notified(&socket, |line| line.starts_with("EXTEND_TIMEOUT_USEC="));
}

#[test]
fn the_status_for_systemd_follows_the_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let quorum = ["--partition", "static:2:startup-confirm", "--set", "first_start=true"];
    let n1 = Node::start_in("n1", &quorum, &[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    notified(&socket, |line| line == "READY=1");

    let n2 = Node::start("n2", &[&quorum[..], &["--join", &n1.listen]].concat());
    notified(&socket, |line| line == "STATUS=ready");
    n2.kill();
    notified(&socket, |line| line.starts_with("STATUS=not ready: "));
}

/// Only `/proc` shows whether a process runs under `nohup`, and macOS lacks it. The test imitates that by hiding `/proc`
/// from the node with a mount namespace.
#[cfg(target_os = "linux")]
#[test]
fn nohup_needs_no_proc() {
    use rustix::process::Signal;

    use crate::support::{until, when};

    let without_proc = |signal: &str| {
        let mut command = Command::new("unshare");
        let script = format!("mount -t tmpfs none /proc && exec env {signal}=HUP \"$0\" \"$@\"");
        command.args(["--mount", "--propagation", "private", "sh", "-c", &script, PROGRAM]);
        command
    };
    if !without_proc("--default-signal")
        .arg("--version")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        // Avoid `eprintln!`: the test harness hides its output when the test passes.
        let _ = std::io::Write::write_all(&mut std::io::stderr(), b"SKIPPED: no mount namespaces here\n");
        return;
    }

    let under_nohup = Node::start_by(without_proc("--ignore-signal"), "n2", &[]);
    under_nohup.signal(Signal::HUP);
    under_nohup.ready();
    assert_eq!(under_nohup.get("/v1/health").0, 200);
    under_nohup.signal(Signal::TERM);
    until("it leaves for SIGTERM", || {
        let log = under_nohup.log();
        when(log.iter().any(|line| line.contains("SIGTERM")), log)
    });
}

#[test]
fn a_name_that_does_not_resolve_does_not_extend_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

    // No resolver takes so long a label, so no name server is asked.
    let name = format!("{}.invalid:7401", "x".repeat(70));
    let _node = Node::start_in("n1", &["--join", &name], &[("NOTIFY_SOCKET", path.to_str().unwrap())]);

    let mut bytes = [0; 1_024];
    let status = format!("STATUS=not ready: {}\n", process_hub_typed::NotReady::LookUpFailed);
    loop {
        let len = socket.recv(&mut bytes).unwrap();
        let text = str::from_utf8(&bytes[..len]).unwrap();
        assert!(!text.contains("READY=1"), "{text}");
        if text.contains(&status) {
            return assert_eq!(text, status);
        }
    }
}
