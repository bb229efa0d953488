//! Tests that the commands and the admin API either preserve a number exactly or reject it.

use serde_json::{Value, json};

use crate::support::cluster::CHILDREN;
use crate::support::http::with_token;
use crate::support::process::{Node, assert_prints, run};

#[test]
fn numbers_come_back_as_they_were_sent() {
    let node = Node::start("n1", &[]);
    assert_prints(&node, &["start", "e", "--kind", "echo", "--metadata", "tag=x"], "1 started");

    for number in [
        "31.245270191439438",
        "449.49106478873813",
        "-5",
        "-0.1",
        "-1e-7",
        "18446744073709551615",
        "-9223372036854775808",
    ] {
        let output = run(&["call", "e", number, "--admin", &node.admin]);
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{number}\n"), "{output:?}");
    }

    let price = "{\"children\":[{\"id\":\"p\",\"kind\":\"echo\",\"metadata\":{\"price\":449.49106478873813}}]}";
    let headers = [("content-type", "application/json")];
    assert_eq!(with_token("POST", &format!("{}{CHILDREN}", node.admin), &headers, Some(price)).0, 200);
    let (_, child) = node.get(&format!("{CHILDREN}/p"));
    assert_eq!(child["metadata"]["price"].to_string(), "449.49106478873813");
}

#[test]
fn oversized_integers_are_rejected() {
    let node = Node::start("n1", &[]);
    assert_prints(&node, &["start", "e", "--kind", "echo"], "1 started");

    let output = run(&["call", "e", "12345678901234567890123", "--admin", &node.admin]);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && printed.contains("12345678901234567890123 has more than 64 bits"),
        "{printed}"
    );

    let headers = [("content-type", "application/json")];
    let send =
        |path: &str, body: &str| with_token("POST", &format!("{}{CHILDREN}{path}", node.admin), &headers, Some(body));
    let metadata = "{\"children\":[{\"id\":\"p\",\"kind\":\"echo\",\"metadata\":{\"n\":18446744073709551616}}]}";
    for (path, body) in [("/e/call", "[1, {\"n\": -9223372036854775809}]"), ("", metadata)] {
        let (status, error) = send(path, body);
        assert_eq!((status, &error["error"]["code"]), (400, &json!("inexact_number")), "{error}");
    }
    assert_eq!(send("/e/call", "\"12345678901234567890123\""), (200, Value::from("12345678901234567890123")));
}

#[test]
fn negative_numbers_parse_as_values() {
    let node = Node::start("n1", &[]);
    assert_prints(&node, &["start", "c", "--kind", "counter", "--args", "-10"], "1 started");
    assert_prints(&node, &["call", "c", "{\"get\":null}"], "{\"value\":-10}");

    for args in [&["set-weight", "-1"][..], &["ls", "--limit", "-1"], &["stop", "c", "--timeout", "-1"]] {
        let output = run(&[args, &["--admin", &node.admin]].concat());
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && printed.contains("invalid value '-1'"), "{printed}");
    }
}

#[test]
fn durations_take_units() {
    let node = Node::start("n1", &["--leave-timeout", "1.5m", "--leave-delay", "500ms", "--join-timeout", "1d"]);
    assert_prints(&node, &["ready", "--wait", "--timeout", "2m"], "ready");
    assert_prints(&node, &["start", "c", "--kind", "echo", "--timeout", "90s"], "1 started");
    assert_prints(&node, &["call", "c", "7", "--timeout", "0.5h"], "7");
}
