//! Tests backups, restores, moves to another store, and the commands for parked messages.

use std::path::Path;

use serde_json::{Value, json};

use crate::events::Follower;
use crate::support::cluster::cluster_with;
use crate::support::http::refused;
use crate::support::process::{Node, assert_prints, client, eventually_prints};

pub(crate) const HUB: &str = "/v1/hubs/demo";
/// `a` holds 3 and has a log; `s` has two parked messages for `z`, of which only number 1 may have taken effect.
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-2.jsonl");

pub(crate) fn url(dir: &Path, name: &str) -> String {
    format!("sqlite:{}", dir.join(name).display())
}

pub(crate) fn alone(dir: &Path) -> Node {
    let node = Node::start("n1", &["--store", &url(dir, "store.db"), "--set", "first_start=true"]);
    node.ready();
    node
}

pub(crate) fn call(node: &Node, id: &str, message: &Value) {
    assert_prints(node, &["durable", "call", "tally", id, &message.to_string(), "--timeout", "60000"], "value");
}

pub(crate) fn reaches(node: &Node, id: &str, value: i64) {
    eventually_prints(
        node,
        &["durable", "query", "tally", id, r#"{"get":null}"#],
        &json!({ "value": value }).to_string(),
    );
}

pub(crate) fn fails(node: &Node, args: &[&str], status: i32, words: &str) {
    let (ended, printed) = client(node, &[&["durable"], args].concat());
    assert!(
        ended == status && printed.contains(words),
        "{args:?} ended with {ended} and said {printed:?}, not {words:?}"
    );
}

#[test]
fn a_restore_reuses_no_number_and_erases_later_children() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let file = dir.path().join("backup.jsonl").display().to_string();
    let pay = |to: &str, amount: i64| call(&node, "s", &json!({"pay": {"to": to, "amount": amount}}));
    pay("z", 1);
    reaches(&node, "z", 1);
    assert_prints(&node, &["durable", "backup", &file], "2 children are in");
    let follower = Follower::start(&node, &["durable", "subscribe", "tally", "s"]);
    follower.prints("gap");
    for _ in 0..5 {
        pay("z", 1);
    }
    pay("later", 9);
    reaches(&node, "later", 9);
    follower.prints(r#"7 {"value":-15}"#);

    fails(&node, &["restore", &file], 1, "add --replace");
    fails(&node, &["import", &file], 1, "2 children were NOT imported");
    assert_prints(&node, &["durable", "restore", &file, "--replace"], "2 restored, 1 erased");
    assert_prints(&node, &["durable", "import", &file], "0 imported, 2 existed");
    follower.prints_lines(8);
    pay("z", 10);
    assert_eq!(follower.prints("8 ")[7..], ["gap", r#"8 {"value":-11}"#]);
    reaches(&node, "z", 11);
    reaches(&node, "later", 0);

    // The receiver remembers the numbers since the backup if only the sender goes back.
    let text = std::fs::read_to_string(&file)
        .unwrap()
        .replace("\"records\":2", "\"records\":1");
    std::fs::write(&file, String::from_iter(text.split_inclusive('\n').filter(|line| !line.contains(r#""z""#))))
        .unwrap();
    assert_prints(&node, &["durable", "import", &file, "--replace"], "1 imported");
    for _ in 0..7 {
        pay("z", 100);
    }
    reaches(&node, "z", 711);
}

#[test]
fn a_move_loses_nothing_while_alarms_pay() {
    let dir = tempfile::tempdir().unwrap();
    let old = url(dir.path(), "old.db");
    let new = url(dir.path(), "new.db");
    let [n1, n2] = cluster_with(["n1", "n2"], &["--store", &old]);
    call(&n1, "z", &json!({"add": 1_000}));
    for nth in 0..8 {
        call(&n1, "c", &json!({"pay": {"to": "z", "amount": 1, "after_ms": nth * 1_500}}));
    }
    fails(&n1, &["move", "--store", &old], 1, "uses that store");
    assert_prints(&n1, &["durable", "move", "--store", &new], "2 children have moved");
    refused(
        &n2.post(&format!("{HUB}/durable/tally/z/call?timeout_ms=300"), &json!({"add": 1})),
        503,
        "maintenance",
    );
    assert!(client(&n1, &["doctor"]).1.contains("error maintenance"));

    let n2 = n2.restart(&["--store", &new, "--join", &n1.listen]);
    n2.ready();
    reaches(&n2, "z", 1_008);
    assert_eq!(n1.get("/v1/ready").0, 200);
    let n1 = n1.restart(&["--store", &new, "--join", &n2.listen]);
    n1.ready();
    reaches(&n1, "c", -8);
}

#[cfg(feature = "postgres")]
#[test]
fn children_move_to_postgres_are_restored_there_and_move_back() {
    let (dir, Some(postgres)) = (tempfile::tempdir().unwrap(), crate::support::new_database("moves")) else { return };
    let sqlite = url(dir.path(), "store.db");
    let file = dir.path().join("backup.jsonl").display().to_string();
    let restart = |[n1, n2]: [Node; 2], store: &str| {
        let n2 = n2.restart(&["--store", store, "--join", &n1.listen]);
        n2.ready();
        let n1 = n1.restart(&["--store", store, "--join", &n2.listen]);
        n1.ready();
        [n1, n2]
    };
    // So many keys lie in rows. Each repeat must get its first reply.
    let count_to = |node: &Node, last: u32| {
        for key in (1..=last).map(|key| key.to_string()) {
            let args = ["durable", "call", "tally", "k", r#"{"add":1}"#, "--key", &key, "--timeout", "60000"];
            assert_prints(node, &args, &format!(r#"{{"value":{key}}}"#));
        }
    };
    let pay = |node: &Node| {
        for nth in 0..5 {
            call(node, "c", &json!({"pay": {"to": "d", "amount": 1, "after_ms": nth * 2_000}}));
        }
    };
    let nodes = cluster_with(["n1", "n2"], &["--store", &sqlite]);
    assert_prints(&nodes[0], &["durable", "import", FIXTURE], "3 imported");
    count_to(&nodes[0], 30);
    pay(&nodes[0]);
    assert_prints(&nodes[0], &["durable", "move", "--store", &postgres], "children have moved");
    let nodes = restart(nodes, &postgres);
    count_to(&nodes[1], 31);
    reaches(&nodes[1], "d", 5);

    pay(&nodes[0]);
    assert_prints(&nodes[0], &["durable", "backup", &file], "6 children are in");
    count_to(&nodes[0], 60);
    call(&nodes[0], "later", &json!({"add": 1}));
    assert_prints(&nodes[1], &["durable", "restore", &file, "--replace"], "6 restored, 1 erased");
    count_to(&nodes[0], 32);
    reaches(&nodes[0], "k", 32);

    pay(&nodes[1]);
    assert_prints(&nodes[1], &["durable", "move", "--store", &sqlite], "6 children have moved");
    let [n1, n2] = restart(nodes, &sqlite);
    count_to(&n1, 33);
    for (id, value) in [("a", 3), ("c", -15), ("d", 15), ("k", 33)] {
        reaches(&n2, id, value);
    }
    assert_prints(&n1, &["durable", "messages", "tally"], "s: 0 unsent, 2 parked");
}

#[test]
fn a_damaged_record_does_not_keep_the_others_from_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let file = dir.path().join("backup").display().to_string();
    assert_prints(&node, &["durable", "import", FIXTURE], "3 imported");

    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    database
        .execute("UPDATE process_hub_children SET body = x'00', version = zeroblob(16) WHERE id = 's'", [])
        .unwrap();

    for command in [&["backup", &file][..], &["export"], &["move", "--store", &url(dir.path(), "new.db")]] {
        fails(&node, command, 1, "1 children cannot be read: tally `s`");
    }
    assert!(!Path::new(&file).exists());
    assert_prints(&node, &["durable", "maintenance"], "no maintenance");

    std::fs::rename(format!("{file}.incomplete"), &file).unwrap();
    fails(&node, &["restore", &file, "--replace"], 1, "the backup is incomplete");
    assert_prints(&node, &["durable", "restore", &file, "--replace", "--force"], "2 restored, 1 erased");
    reaches(&node, "a", 3);
}

#[test]
fn an_unfinished_restore_lasts_until_it_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let copy = dir.path().join("copy").display().to_string();

    let fixture = std::fs::read_to_string(FIXTURE).unwrap();
    for (text, status, words) in [
        (
            fixture
                .replace(r#""backup_of":"demo","#, "")
                .replace(r#","backup_of":"demo""#, ""),
            2,
            "not one backup",
        ),
        (fixture.repeat(2), 2, "not one backup"),
        (fixture.replace("\"demo\"", "\"shop\""), 2, "a backup of hub shop"),
        (fixture.replacen("\"tally\"", "\"cart\"", 1), 1, "no durable kind `cart`"),
        (fixture.replacen("UEhQAf", "UEhQAe", 1), 1, "tally `a`: its exported record is damaged"),
    ] {
        std::fs::write(&copy, text).unwrap();
        fails(&node, &["restore", &copy], status, words);
    }

    let token = node.post(&format!("{HUB}/maintenance"), &json!({"purpose": "restore"})).1["token"].take();
    assert_eq!(
        node.post(&format!("{HUB}/maintenance/hold"), &json!({"token": token, "reason": "restore"}))
            .0,
        200
    );

    node.kill();
    let node = alone(dir.path());
    assert_prints(&node, &["durable", "maintenance"], "until a restore has finished");

    fails(&node, &["backup", &copy], 1, "repeat a restore");
    std::fs::write(&copy, format!("\u{feff}{}\r\n", fixture.replace('\n', "\r\n"))).unwrap();
    assert_prints(&node, &["durable", "restore", &copy], "3 restored, 0 erased");
    reaches(&node, "a", 3);
}

#[test]
fn parked_messages_are_listed_redelivered_and_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    assert_prints(&node, &["durable", "import", FIXTURE], "3 imported");
    assert_prints(&node, &["durable", "messages", "tally"], "s: 0 unsent, 2 parked");
    assert_prints(&node, &["durable", "show", "tally", "s"], "parked: 2");
    assert_prints(&node, &["durable", "show", "tally", "s"], "message   0 to tally z (parked");
    assert_prints(&node, &["durable", "messages", "tally", "s"], "0 to tally z (parked, has not taken effect");

    call(&node, "s", &json!({"add": 0}));
    assert!(client(&node, &["doctor"]).1.contains("warning messages_parked"));
    fails(&node, &["redeliver", "tally", "s", "--all"], 1, "message 1 may have taken effect");
    assert_prints(&node, &["durable", "redeliver", "tally", "s", "0"], "1 redelivered");

    reaches(&node, "z", 13);
    fails(&node, &["redeliver", "tally", "s", "0"], 1, "no parked message 0");
    assert_prints(&node, &["durable", "drop-message", "tally", "s", "--all", "--force"], "1 dropped");
    eventually_prints(&node, &["durable", "messages", "tally"], "no tally has unsent or parked messages");
}
