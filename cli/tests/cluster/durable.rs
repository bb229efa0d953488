//! Tests durable children through the program's flags, its commands and the routes of its admin API.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::http::{self, refused};
use crate::support::process::{Node, assert_prints, client, run};
use crate::support::{until, when};

const TALLY: &str = "/v1/hubs/demo/durable/tally";
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-1.jsonl");

fn on(dir: &Path) -> Node {
    Node::start(
        "n1",
        &["--store", &format!("sqlite:{}", dir.join("store.db").display()), "--set", "first_start=true"],
    )
}

#[test]
fn a_key_makes_a_call_take_effect_once_across_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let call = |node: &Node, keys: &[&str], body: &str| {
        let headers: Vec<_> = keys
            .iter()
            .map(|key| ("idempotency-key", *key))
            .chain([("content-type", "application/json")])
            .collect();
        http::with_token("POST", &format!("{}{TALLY}/a%2Fb/call", node.admin), &headers, Some(body))
    };

    let node = on(dir.path());
    assert_eq!(call(&node, &["k"], r#"{"add":3}"#), (200, json!({"value": 3})));
    assert_eq!(call(&node, &[], r#"{"add":4}"#), (200, json!({"value": 7})));

    node.kill();
    let node = on(dir.path());
    assert_eq!(call(&node, &["\"k\""], r#"{"add":3}"#), (200, json!({"value": 3})));
    assert_prints(&node, &["durable", "call", "tally", "a/b", r#"{"add":3}"#, "--key", "k"], r#"{"value":3}"#);
    assert_prints(&node, &["durable", "query", "tally", "a/b", r#"{"get":null}"#], r#"{"value":7}"#);

    refused(&call(&node, &["k"], r#"{"add":500}"#), 422, "key_reused");
    assert_prints(&node, &["durable", "keep-keys", "tally", "10m"], "tally keeps keys for 600 s");
    assert!(
        client(&node, &["durable", "keep-keys", "tally", "2d"])
            .1
            .contains("cannot be kept")
    );
    assert_prints(&node, &["export"], "omits the durable children (tally)");

    refused(&call(&node, &["k", "l"], r#"{"add":3}"#), 400, "bad_key");
    refused(&call(&node, &[], r#"{"subtract":3}"#), 400, "bad_message");
    refused(&node.post("/v1/hubs/demo/durable/cart/a/call", &json!(1)), 404, "unknown_kind");
    refused(&node.get(&format!("{TALLY}/never")), 404, "no_record");

    until("the metrics show the child", || {
        let metrics = http::text(&format!("{}/metrics", node.admin));
        let has = |name: &str, value: &str| {
            metrics
                .lines()
                .any(|line| line.starts_with(name) && line.ends_with(&format!("kind=\"tally\"}} {value}")))
        };
        let names = [("awake", "1"), ("wakes_total", "1"), ("conflicts_total", "0"), ("overdue_seconds", "0")];
        when(
            names
                .iter()
                .all(|(name, value)| has(&format!("process_hub_durable_{name}{{"), value)),
            metrics.len(),
        )
    });
    assert!(!client(&node, &["export"]).1.contains("shard"), "nodes declare shards themselves");

    node.signal(rustix::process::Signal::TERM);
    let (_, log) = node.ended();
    assert!(!log.iter().any(|line| line.contains("have ended with this node")), "nothing was lost: {log:#?}");
    assert!(!dir.path().join("store.db-wal").exists(), "after a stop, the file alone holds everything");
}

/// Each store has 30 keys, such as `"a\\1"`, under the literal text of their headers. The first has them in a record of
/// format 2, and the second partly in rows. They do not expire, since a store's clock follows a jump only after a day.
#[test]
fn stores_with_a_lower_mark_keep_their_keys_and_get_the_mark() {
    let add = |node: &Node, key: &str| {
        let headers = [("idempotency-key", key), ("content-type", "application/json")];
        let url = format!("{}{TALLY}/a/call?timeout_ms=60000", node.admin);
        http::with_token("POST", &url, &headers, Some(r#"{"add":1}"#)).1["value"].clone()
    };

    for fixture in ["store-1-mark-0.sqlite", "store-1-mark-3.sqlite"] {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store.db");
        std::fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(fixture), &store).unwrap();

        let node = on(dir.path());
        assert_eq!(add(&node, "first"), 31, "{fixture}");
        for number in 1..=30 {
            assert_eq!(add(&node, &format!(r#""a\\{number}""#)), number, "{fixture}");
        }

        // The literal text of the second key is the name of the first.
        assert_eq!([r"b\\c", r#""b\\c""#, r"b\c"].map(|key| add(&node, key)), [32, 33, 33]);

        node.kill();
        let (control, at) = control_record(&store);
        assert_eq!(control[at], 4, "{fixture}");
    }
}

/// The body of the hub's control record, and the position of the store's mark in it.
fn control_record(store: &Path) -> (Vec<u8>, usize) {
    let database = rusqlite::Connection::open(store).unwrap();
    let select = "SELECT body FROM process_hub_children WHERE id = 'control'";
    let body: Vec<u8> = database.query_row(select, [], |row| row.get(0)).unwrap();
    let field = b"format";
    let at = body.windows(field.len()).position(|name| name == field).unwrap();
    (body, at + field.len())
}

#[test]
fn a_store_with_a_later_mark_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store.db");
    let node = on(dir.path());
    node.ready();
    node.kill();

    let (mut control, at) = control_record(&store);
    control[at] += 1;
    let update = "UPDATE process_hub_children SET body = ? WHERE id = 'control'";
    rusqlite::Connection::open(&store).unwrap().execute(update, [control]).unwrap();

    let node = on(dir.path());
    node.logs(&["WARN", "node_too_old"]);
    assert!(crate::health::faults(&node).contains("node_too_old"));
}

#[test]
fn an_export_of_format_1_is_imported_whole() {
    let dir = tempfile::tempdir().unwrap();
    let node = on(dir.path());
    let fixture = std::fs::read_to_string(FIXTURE).unwrap();
    let copy = dir.path().join("copy.jsonl");
    let import = |text: &[u8]| {
        std::fs::write(&copy, text).unwrap();
        client(&node, &["durable", "import", copy.to_str().unwrap()])
    };

    let cut = fixture.trim_end().rsplit_once('\n').unwrap().0;
    let utf_16: Vec<u8> = fixture.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (text, words) in [
        (cut.as_bytes(), "ends too early"),
        (b"", "ends too early"),
        (&utf_16, "not UTF-8"),
        (b"{\"id\":\"c\"}", "line 1"),
    ] {
        let (status, printed) = import(text);
        assert!(status == 2 && printed.contains(words) && printed.contains("nothing was imported"), "{printed}");
    }

    assert_eq!(
        import(format!("\u{feff}{}\r\n", fixture.replace('\n', "\r\n")).as_bytes()),
        (0, "2 imported, 0 existed\n".to_owned())
    );
    assert_prints(&node, &["durable", "import", FIXTURE], "0 imported, 2 existed");

    // An export has today's formats, so compare its children in a second store, and not its bytes.
    let (status, exported) = client(&node, &["durable", "export"]);
    assert!(status == 0 && exported.starts_with(r#"{"durable_export":2}"#), "{exported}");
    let second_dir = tempfile::tempdir().unwrap();
    let second = on(second_dir.path());
    std::fs::write(&copy, exported).unwrap();
    assert_prints(&second, &["durable", "import", copy.to_str().unwrap()], "2 imported");
    assert_eq!(client(&second, &["durable", "import", FIXTURE]), (0, "0 imported, 2 existed\n".to_owned()));
    assert_prints(&second, &["durable", "show", "tally", "b"], "alarm     later-1: in ");

    assert_eq!(client(&node, &["durable", "list", "tally"]), (0, "a\nb\n".to_owned()));
    assert_eq!(client(&node, &["durable", "list", "tally", "--after", "a", "--json"]), (0, "\"b\"\n".to_owned()));
    assert_prints(&node, &["durable", "show", "tally", "b"], "alarm     later-1: in ");

    let shown: Value = serde_json::from_str(&client(&node, &["durable", "show", "tally", "a", "--json"]).1).unwrap();
    assert_eq!(shown["state"], json!({"value": 3}));
    assert_prints(&node, &["durable", "delete", "tally", "a"], "tally a is deleted");
    assert_prints(&node, &["durable", "list", "tally", "--limit", "1"], "b\n");
}

/// Asserts that a node refuses the store `url` for this `reason`, and does not print the password `secret`.
fn assert_refused(url: &str, reason: &str) {
    let output = run(&["node", "--name", "n1", "--admin", "off", "--listen", "127.0.0.1:0", "--store", url]);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && printed.contains(reason) && !printed.contains("secret"),
        "{printed}"
    );
}

#[test]
fn a_missing_or_bad_store_is_explained_without_its_password() {
    let (status, printed) = client(&Node::start("n1", &[]), &["durable", "list"]);
    assert!(status == 1 && printed.contains("--store URL"), "{printed}");
    assert_refused("postgress://u:secret@h/d", "--store: ");
}

#[cfg(not(feature = "postgres"))]
#[test]
fn a_store_that_was_not_built_in_names_its_feature() {
    assert_refused("postgres://u:secret@h/d", "feature `postgres`");
}

#[cfg(feature = "postgres")]
#[test]
fn unreachable_postgres_is_explained_without_its_password() {
    let dir = tempfile::tempdir().unwrap();
    let closed = crate::support::ports::closed();
    std::fs::write(dir.path().join("url"), format!("\u{feff}postgres://u:secret@{closed}/d\r\n")).unwrap();

    let node = Node::start("n1", &["--store-file", dir.path().join("url").to_str().unwrap()]);
    let answer = until("the node has tried its store", || {
        let answer = node.post(&format!("{TALLY}/a/query?timeout_ms=200"), &json!({"get": null}));
        when(answer.1["error"]["code"] == "store_failed", answer)
    });
    refused(&answer, 503, "store_failed");

    let printed = format!("{answer:?} {:?}", node.log());
    assert!(printed.contains(&format!("PostgreSQL at {closed}")) && !printed.contains("u:secret"), "{printed}");

    std::fs::write(dir.path().join("url"), format!("postgres://u:secret@{closed}/rotated")).unwrap();
    until("the node has read the file again", || {
        let answer = node.post(&format!("{TALLY}/a/query?timeout_ms=200"), &json!({"get": null}));
        when(format!("{answer:?}").contains("database rotated"), ())
    });
}
