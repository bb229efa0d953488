//! Tests health and readiness probes and systemd notifications.

use std::os::unix::net::UnixDatagram;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::{add, cluster_with, start_counters};
use crate::support::http::{raw, refused};
use crate::support::process::{Node, assert_prints, client, run};
use crate::support::{WAIT_TIMEOUT, ports, until, when};

/// How long a starting node looks for its peers.
const SEARCH: Duration = Duration::from_secs(3);

#[test]
fn probes_need_no_token_or_known_host() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "0123456789abcdef0123456789abcdef\n").unwrap();

    let node = Node::start("n1", &["--admin-token-file", file.to_str().unwrap()]);
    node.ready();
    for path in ["/v1/health", "/v1/ready"] {
        let get = |headers: &[(&str, &str)]| raw("GET", &format!("{}{path}", node.admin), headers, None);
        let brief = (200, json!({"status": "ok"}));
        assert_eq!(get(&[]), brief);
        assert_eq!(get(&[("host", "n1.pods.example:7501")]), brief);

        refused(&get(&[("authorization", "Bearer wrong")]), 401, "unauthorized");
        refused(&get(&[("origin", "http://evil.example")]), 403, "foreign_origin");
        let (status, whole) = get(&[("authorization", "Bearer 0123456789abcdef0123456789abcdef")]);
        assert_eq!((status, &whole["node"], &whole["hubs"]), (200, &json!("n1"), &json!(["demo"])));
        refused(&raw("POST", &format!("{}{path}", node.admin), &[], None), 401, "unauthorized");
    }

    let refused = run(&["ls", "--admin", &node.admin]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--token-file"), "{refused:?}");
}

/// A running cluster may already know the address of a node on a fixed port, so such a node waits for peers to connect
/// before it reports ready.
#[test]
fn readiness_waits_for_possible_peers() {
    let listen = ports::closed().to_string();
    // On a busy machine the search may be over before the probes arrive. The test then starts another node.
    let (node, began) = until("a node is probed during its search", || {
        let began = Instant::now();
        let node = Node::start("n0", &["--listen", &listen]);
        let ready = node.get("/v1/ready");
        let health = node.get("/v1/health");
        let (status, text) = client(&node, &["ready"]);
        if status == 0 && began.elapsed() >= SEARCH {
            return Err(text);
        }

        refused(&ready, 503, "joining");
        assert_eq!(health.0, 200, "it is alive");
        assert!(status == 1 && text.contains("the node looks for the others"), "{status}: {text}");

        Ok((node, began))
    });
    // This request blocks until the node has finished looking for peers, and so knows that no other node runs these
    // children.
    start_counters(&node, "c", 3);
    assert!(began.elapsed() >= SEARCH);
    assert_prints(&node, &["ready", "--wait"], "ready");
    node.ready();

    let node = node.restart(&["--set", "first_start=true"]);
    assert_eq!(node.get("/v1/ready").0, 200, "a first start does not wait");
}

#[test]
fn ready_wait_retries_an_unreachable_node() {
    let free = Node::start("n0", &[]);
    let admin = free.admin.clone();
    free.kill();

    let args = ["ready", "--admin", &admin, "--wait", "--timeout", "300"];
    let began = Instant::now();
    assert_eq!(run(&args).status.code(), Some(3));
    assert!(began.elapsed() >= Duration::from_millis(300));
}

/// A node prints its ready line even without a quorum. Otherwise a script that waits for that line before it starts the
/// next node would hang.
#[test]
fn quorum_nodes_can_start_sequentially() {
    let flags = ["--partition", "static:2:startup-confirm", "--set", "first_start=true"];
    let n1 = Node::start("n1", &flags);
    assert!(n1.ready().ends_with(" locked=demo"), "{}", n1.ready());

    refused(&n1.get("/v1/ready"), 503, "locked");
    let began = Instant::now();
    let n2 = Node::start("n2", &[&flags[..], &["--join", &n1.listen]].concat());
    assert!(!n2.ready().contains("locked") || began.elapsed() >= SEARCH, "{}", n2.ready());

    until("n1 is ready", || when(n1.get("/v1/ready").0 == 200, n1.get("/v1/ready")));
    n2.kill();
    until("n1 is locked", || {
        let answer = n1.get("/v1/ready");
        when(answer.1["error"]["code"] == "locked", answer)
    });
}

/// A leaving node reports that it is not ready, but keeps serving for a short delay. That gives callers that poll its
/// readiness time to switch to other nodes.
#[test]
fn leaving_node_serves_while_not_ready() {
    let [n1, n2] = cluster_with(["n1", "n2"], &["--leave-delay", "600"]);
    start_counters(&n1, "c", 20);
    until("n2 is ready", || when(n2.get("/v1/ready").0 == 200, ()));
    n2.signal(Signal::TERM);
    until("n2 says that it leaves", || {
        let answer = n2.get("/v1/ready");
        when(answer.1["error"]["code"] == "leaving", answer)
    });

    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(1_000) {
        add(&n2, "c7", 1);
    }

    // A second signal ends the delay.
    n2.signal_again();
    let (status, log) = n2.ended();
    assert!(status.success(), "{log:#?}");
}

#[test]
fn systemd_receives_ready_and_stopping() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

    let receive = || {
        let mut bytes = [0; 1_024];
        let len = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..len].to_vec()).unwrap()
    };

    let node = Node::start_in("n1", &[], &[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    let notification = std::iter::repeat_with(receive)
        .find(|text| !text.starts_with("STATUS=not ready"))
        .unwrap();
    assert!(notification.lines().any(|line| line == "READY=1"), "{notification}");
    assert_eq!(node.get("/v1/ready"), (200, node.get("/v1/health").1));

    node.signal(Signal::TERM);
    assert!(receive().lines().any(|line| line == "STOPPING=1"));
    assert!(node.ended().0.success());
}
