//! Tests backups that pause nothing, backups through pipes, and kinds that no node has.

mod measured;

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::json;

use crate::backup::{HUB, alone, call, fails, reaches, url};
use crate::support::cluster::cluster_with;
use crate::support::process::{Node, PROGRAM, assert_prints, client, run, run_with};
use crate::support::{until, when};

/// Sealed records. `s` has paid `z` 3 and 4. Both messages are unsent and long overdue, but `z` has applied the first.
const OLD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-2-sealed.jsonl");

fn restore_from_pipe(node: &Node, dir: &Path, backup: &[u8], flags: &[&str]) -> Output {
    fs::write(dir.join("input"), backup).unwrap();
    let args = [&["durable", "restore", "-", "--admin", &node.admin], flags].concat();
    run_with(&args, |command| _ = command.stdin(File::open(dir.join("input")).unwrap()))
}

#[test]
fn a_backup_passes_through_pipes_whole_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    call(&node, "a", &json!({"add": 3}));
    let backup = run(&["durable", "backup", "-", "--admin", &node.admin]);
    assert!(backup.status.success(), "{backup:?}");
    assert_eq!(node.log().into_iter().find(|line| line.contains("in maintenance")), None);
    call(&node, "a", &json!({"add": 1}));

    let text = String::from_utf8(backup.stdout).unwrap();
    let without_end = &text[..text.trim_end().rfind('\n').unwrap()];
    for broken in ["", without_end, &text[..text.len() / 2], &text.replace(r#""id":"a""#, r#""id":"b""#)] {
        let refused = restore_from_pipe(&node, dir.path(), broken.as_bytes(), &["--replace"]);
        assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("nothing was restored"));
    }
    reaches(&node, "a", 4);
    let restored = restore_from_pipe(&node, dir.path(), text.as_bytes(), &["--replace"]);
    assert!(restored.status.success(), "{restored:?}");
    reaches(&node, "a", 3);

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut unread = Command::new(PROGRAM);
    unread
        .args(["durable", "backup", "-", "--admin", &node.admin])
        .stdout(writer)
        .stderr(Stdio::null());
    assert_eq!(unread.status().unwrap().code(), Some(1));
}

#[test]
fn the_messages_of_an_old_backup_arrive_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    assert_prints(&node, &["durable", "restore", OLD], "2 restored");

    until("no message is left", || {
        let (_, sender) = node.get(&format!("{HUB}/durable/tally/s"));
        when(sender["unsent"] == 0 && sender["parked"] == 0, sender)
    });
    reaches(&node, "z", 7);
}

#[test]
fn a_kind_that_no_node_has_is_backed_up_restored_moved_and_erased() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let file = dir.path().join("backup").display().to_string();
    call(&node, "a", &json!({"add": 3}));
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    let copy = "INSERT INTO process_hub_children SELECT 'demo/cart', id, shard, version, due, deleted, body \
                FROM process_hub_children WHERE space = 'demo/tally'";
    database.execute(copy, []).unwrap();
    assert_prints(&node, &["durable", "backup", &file], "2 children are in");
    assert_prints(&node, &["durable", "move", "--store", &url(dir.path(), "new.db")], "2 children have moved");
    fails(&node, &["backup", &file], 1, "have moved to another store");

    let node = alone(other.path());
    fails(&node, &["backup", &file], 1, "it has children, and the new backup has none");
    fails(&node, &["restore", &file], 1, "add --any-kind");
    assert_prints(&node, &["durable", "restore", &file, "--any-kind"], "2 restored");
    fails(&node, &["retire", "tally", "--erase"], 1, "node n1 has the kind");
    assert_prints(&node, &["durable", "retire", "cart"], "stay in the store");
    let (status, exported) = client(&node, &["durable", "export"]);
    assert!(
        status == 0 && exported.contains("omits the kind `cart`") && !exported.contains(r#""cart""#),
        "{exported}"
    );
    assert_prints(&node, &["durable", "restore", OLD, "--replace"], "children of kind `cart` are kept");
    fails(&node, &["backup", &file], 1, "the new backup is of another store");
    assert_prints(&node, &["durable", "backup", &file, "--force"], "3 children are in");
    assert_prints(&node, &["durable", "retire", "crat", "--erase"], "has no such children");
    assert_prints(&node, &["durable", "retire", "cart", "--erase"], "are erased");
    assert_prints(&node, &["durable", "backup", &file], "2 children are in");
}

#[test]
fn retiring_a_kind_ends_the_error_of_its_shards() {
    let dir = tempfile::tempdir().unwrap();
    let [n1, n2] = cluster_with(["n1", "n2"], &["--store", &url(dir.path(), "store.db")]);
    until("all shards are declared", || when(n2.get("/v1/ready/durable").0 == 200, ()));

    let n1 = n1.restart(&["--join", &n2.listen]);
    n1.ready();
    fails(&n1, &["retire", "tally"], 1, "node n2 has the kind");
    let n2 = n2.restart(&["--join", &n1.listen]);
    n2.ready();

    let doctor_has = |words: &str, wanted: bool| {
        until(words, || {
            let (_, findings) = client(&n1, &["doctor"]);
            when(findings.contains(words) == wanted, findings)
        })
    };

    doctor_has("durable retire KIND", true);
    assert_prints(&n1, &["durable", "retire", "tally"], "256 shards of tally have stopped");
    doctor_has("run nowhere", false);
}
