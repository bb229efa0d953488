//! Tests that proxies, unauthenticated clients, disconnected clients and large inputs can neither bypass the admin
//! API's access checks nor block the API.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::support::WAIT_TIMEOUT;
use crate::support::cluster::{CHILDREN, start_counters};
use crate::support::http::{ask_within, bearer, raw, refused, with_token};
use crate::support::process::{Node, assert_prints};

const JSON: (&str, &str) = ("content-type", "application/json");

fn send(addr: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(addr.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    // Ignore write errors, because the node may close the connection at once.
    let _ = stream.write_all(request.as_bytes());
    stream
}

#[cfg(target_os = "linux")]
fn first_line(stream: &TcpStream) -> String {
    BufReader::new(stream).lines().next().and_then(Result::ok).unwrap_or_default()
}

#[cfg(target_os = "linux")]
fn token_file() -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bearer().trim_start_matches("Bearer ").as_bytes()).unwrap();
    file
}

#[test]
fn a_proxy_needs_a_token() {
    let node = Node::start("n1", &[]);
    let forwarded = [("x-forwarded-for", "192.0.2.1")];
    let url = |path: &str| format!("{}{path}", node.admin);
    refused(&raw("GET", &url("/v1/members"), &forwarded, None), 401, "unauthorized");
    assert_eq!(raw("GET", &url("/v1/health"), &forwarded, None), (200, json!({"status": "ok"})));
    assert_eq!(with_token("GET", &url("/v1/members"), &forwarded, None).0, 200);
}

fn get_request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: {}\r\n\r\n", bearer())
}

/// Starts a child that no node can run. Returns the text of an HTTP request that calls this child, and so stays pending
/// for `timeout_ms`.
fn waiting_call(node: &Node, timeout_ms: u32) -> String {
    node.ready();
    let child = json!({"id": "w", "kind": "echo", "requires": ["gpu"]});
    assert_eq!(node.post(CHILDREN, &json!({"children": [child], "await": false})).0, 200);
    let head = "host: localhost\r\ncontent-type: application/json\r\ncontent-length: 1";
    format!(
        "POST {CHILDREN}/w/call?timeout_ms={timeout_ms} HTTP/1.1\r\n{head}\r\nauthorization: {}\r\n\r\n1",
        bearer()
    )
}

#[test]
fn waiting_calls_block_no_probe_and_end_with_their_clients() {
    let node = Node::start("n1", &[]);
    let call = waiting_call(&node, 600_000);
    let get = |path: &str| ask_within(WAIT_TIMEOUT / 2, "GET", &format!("{}{path}", node.admin), &Value::Null).0;
    let clients = Vec::from_iter((0..300).map(|_| send(&node.admin, &call)));
    assert_eq!(get("/v1/health"), 200);

    drop(clients);
    assert_eq!(get("/v1/members"), 200);
}

#[test]
fn closed_event_streams_make_room_at_once() {
    let node = Node::start("n1", &[]);
    node.ready();
    for round in 0..200 {
        let stream = send(&node.admin, &get_request("/v1/hubs/demo/events"));
        // Read everything that has arrived, because closing a socket with unread data would send a TCP reset.
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        assert_eq!(lines.next().unwrap(), "HTTP/1.1 200 OK", "round {round}");
        assert!(lines.any(|line| line.starts_with("data: ")));
    }
    assert_prints(&node, &["events", "--limit", "1"], "view");
}

#[test]
fn limits_apply_before_parsing() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 1);

    let post = |path: &str, body: &str| {
        let url = format!("{}/v1/hubs/demo{path}", node.admin);
        with_token("POST", &url, &[JSON, ("expect", "100-continue")], Some(body))
    };
    let objects = |count: usize| format!("[{}0]", "{\"\":0},".repeat(count));
    refused(&post("/children/c0/call", &objects(300_000)), 413, "too_large");
    refused(&post("/children/c0/call", &" ".repeat(9 << 20)), 413, "unreadable_body");

    let start = format!("{{\"children\":[{{\"id\":\"x\",\"kind\":\"echo\",\"args\":{}}}]}}", objects(1_600_000));
    refused(&post("/children", &start), 413, "too_large");
    for path in ["/settings", "/plan", "/weight", "/labels", "/forget", "/cluster-size", "/children/c0/migrate"] {
        refused(&post(path, &" ".repeat(2 << 20)), 413, "unreadable_body");
    }

    for body in ["9".repeat(500_000), format!("\"{}\"", "x".repeat(500_000))] {
        let (status, error) = post("/children/c0/call", &body);
        assert!(status == 400 && error.to_string().len() < 5_000, "{status}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn unauthenticated_connections_cannot_block_a_probe() {
    let Some(network) = crate::support::namespaces::Namespaces::or_skipped(&["n1"]) else { return };
    network.hosts[0].within(|| {
        let script = "ip link set lo up && for n in 1 2 3 4 5; do ip addr add 192.0.2.$n/32 dev lo; done";
        assert!(
            std::process::Command::new("sh")
                .args(["-c", script])
                .status()
                .unwrap()
                .success()
        );

        let token = token_file();
        let node = Node::start("n1", &["--admin", "0.0.0.0:0", "--admin-token-file", token.path().to_str().unwrap()]);
        // A connection to a local address also has that address as its source, so `host` selects the client address
        // that the node sees.
        let from =
            |host: usize, request: &str| send(&node.admin.replace("0.0.0.0", &format!("192.0.2.{host}")), request);
        let probe = "GET /v1/health HTTP/1.1\r\nhost: localhost\r\n\r\n";
        let command = get_request("/v1/hubs");
        for request in [probe, "", "GET /v1/hea"] {
            let _strangers = Vec::from_iter((0..400).map(|n| from(1 + n % 4, request)));
            assert_eq!(first_line(&from(5, probe)), "HTTP/1.1 200 OK", "{request:?}");
            assert_eq!(first_line(&from(1, &command)), "HTTP/1.1 200 OK", "{request:?}");
        }
    });
}
