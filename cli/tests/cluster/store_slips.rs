//! Mistakes with the commands that write files, restore children or change the store.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::backup::{HUB, alone, call, fails, reaches, url};
use crate::support::process::{Node, assert_prints, client, run_with};
use crate::support::{until, when};

/// An incomplete backup with settings.
const SETTINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-2-settings.jsonl");

fn path(dir: &Path, name: &str) -> String {
    dir.join(name).display().to_string()
}

/// Returns whether the command has succeeded, and its errors.
fn run_in(dir: &Path, line: &str) -> (bool, String) {
    let output = run_with(&Vec::from_iter(line.split(' ')), |command| _ = command.current_dir(dir));
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_backup_spares_the_store_and_a_node_spares_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let file = |name| path(dir.path(), name);
    call(&node, "a", &json!({"add": 3}));
    std::os::unix::fs::symlink(file("store.db"), file("link")).unwrap();
    for name in ["store.db", "store.db-wal", "store.db-shm", "store.db-journal", "link"] {
        fails(&node, &["backup", &file(name), "--force"], 2, "is not written");
    }
    call(&node, "a", &json!({"add": 1}));
    assert_prints(&node, &["durable", "backup", &file("backup")], "1 children");
    let backup = fs::read_to_string(file("backup")).unwrap();
    fs::write(file("shop"), backup.replace("\"demo\"", "\"shop\"")).unwrap();
    fails(&node, &["backup", &file("shop")], 1, "of another hub");

    // The log keeps the first page, from which SQLite would take the header.
    let application = rusqlite::Connection::open(file("store.db")).unwrap();
    application.execute_batch("CREATE TABLE orders (id)").unwrap();
    fs::copy(file("store.db-wal"), file("backup-wal")).unwrap();
    let (started, log) =
        run_in(dir.path(), "node --name n2 --listen 127.0.0.1:0 --admin 127.0.0.1:0 --store sqlite:backup");
    assert!(!started && log.contains("not a database"), "{log}");
    assert_eq!(fs::read_to_string(file("backup")).unwrap(), backup);
}

#[test]
fn each_command_replaces_only_a_file_of_its_own_sort() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let flags = ["--store", &url(dir, "store.db"), "--set", "first_start=true"];
    let node = Node::start("n1", &[&flags[..], &["--record", &path(dir, "record")]].concat());
    let node = node.restart(&flags);
    node.ready();

    for (line, file) in [
        (format!("durable backup out.jsonl --admin {}", node.admin).as_str(), "out.jsonl"),
        ("replay record --html out.html", "out.html"),
        ("replay record --history out.json", "out.json"),
        ("man --out man", "man/process-hub-durable-backup.1"),
        ("certificate --name a --authority ca --new-authority", "a/node.key"),
        ("certificate --name b --authority ca", "b/node.pem"),
    ] {
        for (succeeded, errors) in [run_in(dir, line), run_in(dir, line)] {
            assert!(succeeded, "{line}: {errors}");
        }

        for other in ["notes", "{\"id\":1}", "<!doctype html>", "SQLite format 3\0\n.TH PRIVATE KEY-----"] {
            fs::write(dir.join(file), other).unwrap();
            let (succeeded, errors) = run_in(dir, line);
            assert!(!succeeded && errors.contains(&format!("{file} is not written")), "{line}: {errors}");
            assert_eq!(fs::read_to_string(dir.join(file)).unwrap(), other);
        }
    }
}

#[test]
fn a_restore_names_its_effects_and_can_hold_them() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let live = alone(dir.path());
    let [file, empty] = ["backup", "empty"].map(|name| path(dir.path(), name));
    let flags = ["--cluster", "drill", "--store", &url(other.path(), "drill.db"), "--set", "first_start=true"];
    let drill = Node::start("drill", &flags);
    drill.ready();
    call(&live, "acme:1", &json!({"later": {"add": 1, "after_ms": 3_600_000}}));
    assert_prints(&live, &["durable", "backup", &file], "1 children");
    assert_prints(&drill, &["durable", "backup", &empty], "0 children");
    fails(&live, &["restore", &empty, "--replace"], 1, "the backup is empty and of another store");
    assert_prints(&live, &["durable", "erase", "--prefix", "acme:", "--yes"], "erased");
    assert_prints(&live, &["durable", "restore", &file, "--replace"], "come back, such as tally `acme:1`");
    assert_prints(
        &drill,
        &["durable", "restore", &file],
        "its 1 alarms, 0 activities or asks, and 0 messages will run here",
    );

    let overdue = SETTINGS.replace("-settings.jsonl", "-sealed.jsonl");
    assert_prints(&drill, &["durable", "restore", &overdue, "--replace", "--hold"], "2 messages wait");
    let drill = drill.restart(&flags);
    drill.ready();
    fails(&drill, &["call", "tally", "s", r#"{"add":1}"#, "--timeout", "1s"], 1, "a restore holds");
    fails(&drill, &["move", "--store", &url(other.path(), "new.db")], 1, "a restore holds");
    assert_prints(&drill, &["durable", "show", "tally", "s"], "unsent messages: 2");
    assert!(client(&drill, &["doctor"]).1.contains("warning maintenance"));
    assert_prints(&drill, &["durable", "maintenance", "--end"], "no maintenance");
    reaches(&drill, "z", 7);
}

#[test]
fn a_backup_keeps_the_settings_of_an_operator() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let file = path(dir.path(), "backup");
    fs::write(&file, fs::read_to_string(SETTINGS).unwrap().replace("\"rate\":120", "\"rate\":0")).unwrap();
    fails(&node, &["restore", &file, "--force"], 2, "`pay` is too low");
    assert_prints(&node, &["durable", "restore", SETTINGS, "--force"], "restored");
    assert_prints(&node, &["durable", "backup", &file, "--force"], "children");

    let [before, after] = [SETTINGS, &file].map(|path| {
        let text = fs::read_to_string(path).unwrap();
        serde_json::from_str::<serde_json::Value>(text.lines().last().unwrap()).unwrap()["settings"].take()
    });
    assert_eq!(after, before);
}

#[test]
fn a_store_that_is_empty_or_was_left_is_used_only_by_force() {
    let dir = tempfile::tempdir().unwrap();
    let [data, file] = ["data", "backup"].map(|name| path(dir.path(), name));
    let node =
        Node::start("n1", &["--data-dir", &data, "--store", &url(dir.path(), "a.db"), "--set", "first_start=true"]);
    node.ready();
    call(&node, "a", &json!({"add": 3}));
    assert_prints(&node, &["durable", "backup", &file], "1 children");
    assert_prints(&node, &["durable", "move", "--store", &url(dir.path(), "b.db")], "1 children have moved");
    fails(&node, &["restore", &file, "--replace"], 1, "have moved from this node's store");

    let node = node.restart(&["--data-dir", &data, "--store", &url(dir.path(), "mistyped.db")]);
    until("the node notices the store", || {
        let (_, answer) = node.get(&format!("{HUB}/durable/tally"));
        when(answer["error"]["code"] == "other_store", answer)
    });
    fails(&node, &["adopt-store"], 1, "it is empty");
    assert_prints(&node, &["durable", "adopt-store", "--force"], "256 shards");
}
