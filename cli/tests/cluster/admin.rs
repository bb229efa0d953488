//! Tests the admin API: response formats, errors and access control.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, start_counters};
use crate::support::http::{Answer, raw, with_token};
use crate::support::process::{Node, run};

/// Asserts that the body has the API's error format, and returns the status and error code.
fn code((status, body): &Answer) -> (u16, String) {
    let error = &body["error"];
    let texts = ["code", "message", "hint"].map(|key| error[key].as_str());
    assert!(texts.iter().all(Option::is_some), "{status}: {body} is no error of the API");
    assert_eq!(body.as_object().map(serde_json::Map::len), Some(1), "{body}");
    (*status, texts[0].unwrap_or_default().to_owned())
}

fn is(answer: &Answer, status: u16, name: &str) {
    assert_eq!(code(answer), (status, name.to_owned()), "{answer:?}");
}

#[test]
fn response_formats_match_the_manual() {
    let node = Node::start("n1", &["--cluster", "blue"]);
    let (status, health) = node.get("/v1/health");
    let boot = health["boot"].as_str().unwrap();
    assert!(boot.parse::<u64>().is_ok());
    let wanted = json!({"status": "ok", "node": "n1", "boot": boot, "cluster": "blue", "hubs": ["demo"]});
    assert_eq!((status, &health), (200, &wanted));
    let member = json!({"name": "n1", "boot": boot, "state": "up", "protocol": process_hub_core::wire::PROTOCOL});
    assert_eq!(node.get("/v1/members"), (200, json!([member])));
    assert_eq!(
        node.get("/v1/hubs"),
        (200, json!([{"name": "demo", "nodes": ["n1"], "children": 0, "running": {}}]))
    );

    let child =
        json!({"id": "c1", "kind": "counter", "args": 5, "restart": "transient", "metadata": {"tag": "x", "n": [1]}});
    let body = json!({"children": [child], "on_failure": "continue", "check_existing": true, "timeout_ms": 5000, "await": true});
    let (status, result) = node.post(CHILDREN, &body);
    let pid = result["started"][0]["placements"][0]["pid"].as_str().unwrap();
    assert!(pid.starts_with(&format!("n1/{boot}/")), "{pid}");
    let started = json!([{"id": "c1", "placements": [{"node": "n1", "pid": pid}]}]);
    assert_eq!(
        (status, &result),
        (200, &json!({"status": "ok", "started": started, "errors": [], "rollback": false}))
    );

    let (status, row) = node.get(&format!("{CHILDREN}/c1"));
    let token = row["placements"][0]["token"].as_str().unwrap();
    let wanted = json!({
        "spec": {"id": "c1", "kind": "counter", "args": 5, "restart": "transient"},
        "metadata": {"tag": "x", "n": [1]},
        "placements": [{"node": "n1", "pid": pid, "role": "active", "token": token}],
    });
    assert_eq!((status, &row), (200, &wanted));
    assert_eq!(node.get("/v1/hubs/demo/registry"), (200, json!({ "c1": row })));
    assert_eq!(node.post(&format!("{CHILDREN}/c1/call"), &json!({"add": 2})), (200, json!({"value": 7})));
    let stopped = json!({"status": "ok", "stopped": [{"id": "c1", "nodes": ["n1"]}], "errors": []});
    assert_eq!(node.delete(&format!("{CHILDREN}/c1"), &Value::Null), (200, stopped));
}

#[test]
fn every_error_is_json_with_a_code() {
    let node = Node::start("n1", &[]);
    let none = Value::Null;
    is(&node.get("/nothing"), 404, "unknown_route");
    is(&node.post("/", &none), 405, "wrong_method");
    is(&node.get(&format!("{CHILDREN}?sort=id")), 400, "malformed_query");
    is(&node.get(&format!("{CHILDREN}?durable=tally&node=n1")), 400, "malformed_query");
    is(&node.get(&format!("{CHILDREN}?durable=tally")), 404, "no_store");

    is(
        &with_token("POST", &format!("{}/v1/hubs/demo/drain", node.admin), &[("process-hub-boot", "1")], None),
        409,
        "other_node",
    );

    is(&node.get("/v1/hubs/demo/nothing"), 404, "unknown_route");
    is(&node.get("/v1/hubs/other/registry"), 404, "unknown_hub");
    is(&node.get(&format!("{CHILDREN}/nobody")), 404, "unknown_child");
    is(&node.delete(&format!("{CHILDREN}/nobody"), &none), 404, "unknown_child");
    is(&node.post(&format!("{CHILDREN}/nobody/call"), &json!({"get": null})), 404, "unknown_child");
    is(&node.get(&format!("{CHILDREN}/%ff")), 400, "malformed_path");
    is(&node.get(&format!("{CHILDREN}/{}", "x".repeat(257))), 400, "bad_id");
    is(&node.get("/v1/hubs/demo/registry?limit=many"), 400, "malformed_query");

    is(&node.post("/v1/health", &json!({})), 405, "wrong_method");
    is(&node.delete("/v1/members", &none), 405, "wrong_method");
    is(&node.post(CHILDREN, &json!({"childs": []})), 400, "malformed_request");
    is(&node.post(CHILDREN, &json!([1, 2])), 400, "malformed_request");
    is(&node.get("/v1/hubs/other/steering"), 404, "unknown_hub");

    is(&node.post("/v1/hubs/other/drain", &json!({})), 404, "unknown_hub");
    is(&node.post("/v1/hubs/demo/drain?timeout_ms=soon", &json!({})), 400, "malformed_query");
    is(&node.get("/v1/hubs/demo/cordon"), 405, "wrong_method");
    is(&node.post("/v1/hubs/demo/weight", &json!({"weight": -1})), 400, "malformed_request");
    is(&node.post("/v1/hubs/demo/plan", &json!({"explode": {}})), 400, "malformed_request");
    is(&node.post("/v1/hubs/demo/plan", &json!({"leave": {"node": "n9"}})), 409, "not_a_member");
    is(&node.delete(CHILDREN, &json!({"ids": ["a", "a"]})), 400, "duplicate_id");

    let url = format!("{}{CHILDREN}", node.admin);
    let as_json = [("content-type", "application/json")];
    is(&with_token("POST", &url, &as_json, Some("{")), 400, "malformed_json");
    is(&with_token("POST", &url, &as_json, Some("")), 400, "malformed_json");
    is(&with_token("POST", &url, &[("content-type", "text/plain")], Some("{}")), 415, "wrong_content_type");
    assert_eq!(node.get("/v1/hubs/demo/registry"), (200, json!({})), "nothing of this has started anything");
}

#[test]
fn invalid_messages_are_rejected_before_sending() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 1);

    let path = format!("{CHILDREN}/c0/call");
    for message in
        [json!({"subtract": 1}), json!("add"), json!({"add": "one"}), json!(7), json!({"add": 1, "get": null})]
    {
        is(&node.post(&path, &message), 400, "bad_message");
    }
    assert_eq!(node.post(&path, &json!({"get": null})), (200, json!({"value": 0})));
}

#[test]
fn foreign_hosts_and_origins_are_rejected() {
    let node = Node::start("n1", &["--admin-host", "hub.example"]);
    let url = format!("{}/v1/members", node.admin);
    let host = node.admin.strip_prefix("http://").unwrap();
    let get = |headers: &[(&str, &str)]| with_token("GET", &url, headers, None);
    is(&get(&[("host", "evil.example")]), 403, "foreign_host");
    is(&get(&[("origin", "http://evil.example")]), 403, "foreign_origin");
    is(&get(&[("origin", "null")]), 403, "foreign_origin");
    assert_eq!(get(&[("host", "hub.example")]).0, 200);
    assert_eq!(get(&[("host", "localhost:1")]).0, 200);
    assert_eq!(get(&[("origin", &format!("http://{host}"))]).0, 200);
}

#[test]
fn configured_token_is_required() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "a token is 32 visible characters\n").unwrap();

    let path = file.to_str().unwrap();
    let output = run(&["node", "--name", "n1", "--listen", "127.0.0.1:0", "--admin", ":0", "--admin-token-file", path]);
    assert_eq!(output.status.code(), Some(2), "a token with spaces cannot be sent");

    std::fs::write(&file, "0123456789abcdef0123456789abcdef\n").unwrap();
    let node = Node::start("n1", &["--admin-token-file", path]);
    is(&raw("GET", &format!("{}/v1/members", node.admin), &[], None), 401, "unauthorized");
    is(&node.get("/nothing"), 401, "unauthorized");
    is(
        &raw("GET", &format!("{}/v1/members", node.admin), &[("authorization", "Bearer wrong")], None),
        401,
        "unauthorized",
    );

    let url = format!("{}/v1/members", node.admin);
    let right = "Bearer 0123456789abcdef0123456789abcdef";
    assert_eq!(raw("GET", &url, &[("authorization", right)], None).0, 200);
    assert!(run(&["members", "--admin", &node.admin, "--token-file", path]).status.success());

    let refused = run(&["members", "--admin", &node.admin]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--token-file"));
}

/// Sends `request` as raw bytes and returns the whole response, including the headers.
fn answer(node: &Node, request: &str) -> String {
    let mut stream = TcpStream::connect(node.admin.strip_prefix("http://").unwrap()).unwrap();
    let request = request.replacen("\r\n", "\r\nconnection: close\r\n", 1);
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Some clients send a token only after a `WWW-Authenticate` challenge, which RFC 9110 requires with a 401.
#[test]
fn missing_token_gets_a_bearer_challenge() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "0123456789abcdef0123456789abcdef\n").unwrap();

    let node = Node::start("n1", &["--admin-token-file", file.to_str().unwrap()]);
    let response = answer(&node, "GET /v1/members HTTP/1.1\r\nhost: localhost\r\n\r\n");
    assert!(
        response.starts_with("HTTP/1.1 401") && response.contains("\r\nwww-authenticate: Bearer"),
        "{response}"
    );
}

#[test]
fn the_page_needs_no_token_but_passes_the_other_checks() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "0123456789abcdef0123456789abcdef\n").unwrap();

    let node = Node::start("n1", &["--admin-token-file", file.to_str().unwrap()]);
    // Expect `connection: close` for the page: it needs no token, so its requests must not keep connections open and
    // use up the slots that operators need.
    let page = "200 OK|content-security-policy: default-src 'none';|frame-ancestors 'none'|nosniff|connection: close";
    for (request, headers, wanted) in [
        ("GET /", "localhost", "307 |location: v1/page/"),
        ("GET /v1/page", "localhost", "307 |location: page/"),
        ("GET /v1/page/", "localhost", page),
        ("GET /v1/page/main.js", "localhost", page),
        ("GET /v1/page/", "evil.example", "foreign_host"),
        ("GET /v1/page/", "localhost\r\norigin: http://evil.example", "foreign_origin"),
        ("POST /v1/page/", "localhost", "unauthorized"),
        ("GET /v1/page/../hubs", "localhost", "unauthorized"),
        ("GET /v1/hubs/demo/children", "localhost", "unauthorized"),
        ("GET /v1/hubs/demo/counts", "localhost", "unauthorized"),
    ] {
        let response = answer(&node, &format!("{request} HTTP/1.1\r\nhost: {headers}\r\n\r\n"));
        assert!(wanted.split('|').all(|part| response.contains(part)), "{request} {headers}: {response}");
    }
}

#[test]
fn children_are_searched_and_counted() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 12);
    let row = |id| json!({"id": id, "kind": "counter", "copies": [{"node": "n1", "role": "active"}]});
    let page = json!({"children": [row("c10")], "next": "c10", "before": 1, "total": 3});
    assert_eq!(node.get(&format!("{CHILDREN}?search=C1&after=c1&limit=1")), (200, page));

    for (query, total) in [("search=count&node=n1", 12), ("node=n2", 0), ("running=false", 0), ("shards=true", 0)] {
        let (_, page) = node.get(&format!("{CHILDREN}?{query}"));
        assert_eq!((&page["total"], &page["next"]), (&json!(total), &Value::Null), "{query}");
    }

    let counts = json!({"children": {"total": 12, "running": 12}, "shards": {"total": 0, "running": 0}});
    assert_eq!(node.get("/v1/hubs/demo/counts"), (200, counts));
}

/// The HTTP server rejects these requests before routing, so the responses have no JSON body.
#[test]
fn malformed_http_gets_a_bare_status() {
    let node = Node::start("n1", &[]);
    let headers: String = (0..101).map(|n| format!("x-{n}: 1\r\n")).collect();
    for (request, status) in [
        ("nonsense\r\n\r\n".to_owned(), 400),
        (format!("GET /{} HTTP/1.1\r\nhost: localhost\r\n\r\n", "x".repeat(70_000)), 414),
        (format!("GET / HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n"), 431),
    ] {
        let response = answer(&node, &request);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && response.ends_with("\r\n\r\n"), "{response}");
    }
}

#[test]
#[ignore = "long"]
fn large_registry_lists_whole_or_paged() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 5_000);
    let (status, whole) = node.get("/v1/hubs/demo/registry");
    let whole: BTreeSet<String> = whole.as_object().unwrap().keys().cloned().collect();
    assert_eq!((status, whole.len()), (200, 5_000));

    let mut paged = BTreeSet::new();
    let mut after = String::new();
    loop {
        let from = if after.is_empty() { String::new() } else { format!("&after={after}") };
        let (_, page) = node.get(&format!("/v1/hubs/demo/registry?limit=1111{from}"));
        let page = page.as_object().cloned().unwrap();
        let Some(last) = page.keys().max() else { break };
        after.clone_from(last);
        assert!(page.len() <= 1_111);
        paged.extend(page.into_iter().map(|(id, _)| id));
    }
    assert_eq!(paged, whole);
}

#[test]
fn an_empty_batch_gets_an_empty_result() {
    let node = Node::start("n1", &[]);
    let started = node.post(CHILDREN, &json!({"children": []}));
    let stopped = node.delete(CHILDREN, &json!({"ids": []}));
    for ((status, body), list) in [(started, "started"), (stopped, "stopped")] {
        assert_eq!(
            (status, &body["status"], &body[list], &body["errors"]),
            (200, &json!("ok"), &json!([]), &json!([]))
        );
    }
}
