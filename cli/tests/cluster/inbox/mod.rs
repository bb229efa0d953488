//! Tests the inbox through the program's commands, and its stored forms.

#[cfg(feature = "postgres")]
mod postgres;

use crate::backup::{alone, fails, reaches};
use crate::metrics::Metrics;
use crate::support::process::{assert_prints, client, eventually_prints};
use crate::support::{until, when};

/// Both have `{"add":3}` for the tally `c`, and a parked `{"add":4}`. The store also has a message that fits no tally.
const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store-1-inbox.sqlite");
const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-2-inbox.jsonl");

#[test]
fn an_operator_sees_retries_and_drops_parked_messages() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::copy(STORE, dir.path().join("store.db")).unwrap();

    let node = alone(dir.path());
    reaches(&node, "c", 3);
    eventually_prints(&node, &["durable", "inbox", "tally", "--parked"], "unknown variant `subtract`");
    until("`doctor` reports the parked messages", || {
        let (_, printed) = client(&node, &["doctor", "--json"]);
        when(printed.contains("inbox_parked"), printed)
    });
    assert_prints(&node, &["durable", "inbox", "--json"], r#""parked":2"#);

    fails(&node, &["inbox", "tally", "--drop"], 2, "--parked");
    fails(&node, &["inbox", "tally", "--retry", "--number", "9"], 1, "has no message 9");
    assert_prints(&node, &["durable", "inbox", "tally", "--retry", "--number", "2"], "1 retried");

    reaches(&node, "c", 7);
    assert_prints(&node, &["durable", "inbox", "tally", "--drop", "--parked"], "1 dropped");
    assert_prints(&node, &["durable", "inbox"], "the inbox is empty");
}

#[test]
fn a_restore_brings_messages_back_and_keeps_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let copy = dir.path().join("copy.jsonl").display().to_string();

    let send = "INSERT INTO process_hub_send VALUES ('demo', 'unknown', 'x', NULL, '\"later\"')";
    rusqlite::Connection::open(dir.path().join("store.db"))
        .unwrap()
        .execute_batch(send)
        .unwrap();
    fails(&node, &["import", BACKUP], 1, "NOT imported");
    assert_prints(&node, &["durable", "restore", BACKUP], "2 restored, 0 erased");

    reaches(&node, "c", 3);
    assert_prints(&node, &["durable", "inbox", "tally"], "attempt 5 has failed: on purpose");
    assert_prints(&node, &["durable", "inbox", "unknown"], "\"later\"");
    assert_prints(&node, &["durable", "backup", &copy], "3 children are in");
}

#[test]
fn an_old_store_parks_its_binary_ids_and_refuses_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::copy(STORE, dir.path().join("store.db")).unwrap();

    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    let send = |id_and_key: &str| {
        let values = format!(r#"'demo', 'tally', {id_and_key}, '{{"add":1}}'"#);
        database.execute_batch(&format!("INSERT INTO process_hub_send VALUES ({values})"))
    };
    send("x'ff41fe', NULL").unwrap();

    let node = alone(dir.path());
    eventually_prints(&node, &["durable", "inbox", "tally", "--parked"], "its id is not UTF-8");
    for bad in ["42.0, NULL", "x'ff41fe', NULL", "'a' || char(0) || 'b', NULL", "'a', x'ff'"] {
        assert!(send(bad).unwrap_err().to_string().contains("bind it as text"), "{bad}");
    }

    for good in ["42, NULL", "'42', 7.0", "CAST('42' AS BLOB), 'é'", "CAST('zoë' AS BLOB), CAST('é' AS BLOB)"] {
        send(good).unwrap();
    }

    reaches(&node, "42", 3);
    until("the metrics count parked messages", || {
        let parked = Metrics::of(&node).get("process_hub_durable_inbox_parked", &["tally"]);
        when(parked >= 2.0, parked)
    });
    database.execute_batch("DROP VIEW process_hub_send").unwrap();
    database
        .execute_batch(&client(&node, &["durable", "inbox", "--sql"]).1)
        .unwrap();
    assert_prints(&node, &["durable", "inbox", "--sql"], "needs no repair");
}

#[test]
fn an_erasure_drops_the_messages_to_its_children() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    for (kind, id) in [("tally", "a"), ("tally", "a:1"), ("tally", "b"), ("unknown", "a:1"), ("unknown", "c")] {
        // A tally cannot decode this message, so the message stays in the inbox.
        database
            .execute("INSERT INTO process_hub_send VALUES ('demo', ?, ?, NULL, '1')", [kind, id])
            .unwrap();
    }

    let left = || {
        let ids = "SELECT group_concat(id, ' ') FROM (SELECT id FROM process_hub_inbox ORDER BY number)";
        database.query_row(ids, [], |row| row.get::<_, String>(0)).unwrap()
    };

    fails(&node, &["erase", "--prefix", "a:"], 2, "tally: 1 messages in the inbox");
    assert_eq!(left(), "a a:1 b a:1 c");
    assert_prints(&node, &["durable", "erase", "--id", "a", "--yes"], "0 erased");
    assert_eq!(left(), "a:1 b a:1 c");
    assert_prints(&node, &["durable", "erase", "--prefix", "a:", "--yes"], "~inbox: 1 messages in the inbox");
    assert_eq!(left(), "b c");
    assert_prints(&node, &["durable", "retire", "unknown", "--erase"], "are erased");
    assert_eq!(left(), "b");
}
