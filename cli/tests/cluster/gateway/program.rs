//! `process-hub node --gateway`.

use std::fs;

use process_hub_client::{Client, Update};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{code, token};
use crate::support::process::{Node, run};

fn file(name: &str) -> String {
    format!(
        r#"listen = "127.0.0.1:0"
        tls = {{ certificate = "tls.pem", key = "tls.pem" }}
        [[token]]
        secret = "{}"
        principal = "ann"
        allow = [{{ kind = "tally", id_prefix = "ann:", verbs = ["call", "query", "subscribe"] }}]"#,
        token(name)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_tls_and_rereads_its_tokens_and_its_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gateway.toml");
    let store = format!("sqlite:{}", dir.path().join("store.db").display());
    let args = ["--gateway", path.to_str().unwrap(), "--store", &store, "--set", "first_start=true"];

    for (text, words) in [
        (file("old").replace("___", ""), "the token of \"ann\" is not 32 or more bytes"),
        (file("old").replace("call", "delete"), "unknown variant `delete`"),
        (file("old").replace("id_prefix", "id = 'ann:1', id_prefix"), "either `id` or `id_prefix`"),
        (file("old").replace("id_prefix = \"ann:\",", ""), "either `id` or `id_prefix`"),
        (file("old").replace("_\"\n", "_\n"), "line 4"),
        (format!("token = {:?}", token("old")), "line 1: invalid type: string, expected"),
        (format!("origins = ['*']\n{}", file("old")), "is no origin"),
        (format!("limits.idle_seconds = 0\n{}", file("old")), "line 1: invalid value: integer `0`"),
        (file("old"), "tls.pem"),
    ] {
        fs::write(&path, text).unwrap();
        let output = run(&[&["node", "--name", "n1", "--listen", "127.0.0.1:0", "--admin", "off"], &args[..]].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(words) && !error.contains("old_"), "{error}");
    }

    let issue = || {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(dir.path().join("tls.pem"), made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        made.cert.pem()
    };
    let first = issue();

    let node = Node::start("n1", &args);
    let line = node.logs(&["the gateway listens"]);
    let url = line.split(['=', '"', ' ']).find(|word| word.starts_with("https://")).unwrap();
    for _ in 0..3 {
        let address = url.trim_start_matches("https://");
        drop(TcpStream::connect(address).await.unwrap());
        let mut plain = TcpStream::connect(address).await.unwrap();
        plain.write_all(b"GET /v1/ready HTTP/1.1\r\n\r\n").await.unwrap();
        let _ = plain.read_to_end(&mut Vec::new()).await;
    }

    let tally = |name, pem: &str| {
        Client::new([url], token(name))
            .unwrap()
            .with_authorities(pem.as_bytes())
            .unwrap()
            .child("tally", "ann:1")
    };

    let mut updates = tally("old", &first).subscribe::<Value>().await.unwrap();
    assert_eq!(tally("old", &first).call("add", &3).await, Ok(json!({"value": 3})));
    assert_eq!(
        [updates.next().await, updates.next().await],
        [Update::Gap, Update::Event(1, json!({"value": 3}))].map(Ok)
    );

    fs::write(&path, file("new").replace("id_prefix = \"ann:", "id = \"ann:1")).unwrap();
    assert_eq!(code(updates.next().await), "unauthorized");
    assert_eq!(tally("new", &issue()).query("get", &()).await, Ok(json!({"value": 3})));

    let warning = node.logs(&["WARN", "TLS handshake"]);
    assert!(warning.contains("from=127.0.0.1:") && warning.contains("corrupt message"), "{warning}");
    assert_eq!(
        node.log()
            .iter()
            .filter(|line| line.contains("WARN") && line.contains("TLS handshake"))
            .count(),
        1
    );

    fs::write(&path, file("new").replace("ann:", "ann")).unwrap();
    node.logs(&["WARN", "the prefix `ann` also covers"]);
}
