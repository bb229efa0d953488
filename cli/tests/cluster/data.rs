//! Lists, repairs, deletes and erases many durable children from the command line.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::backup::{alone, call, fails, reaches, url};
use crate::support::process::{Node, PROGRAM, assert_prints, client, run_with};

/// `a` holds 3 and has a log; `s` has two parked messages in rows.
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-2.jsonl");
const ADD: &str = r#"{"add":1}"#;

fn json_lines(node: &Node, args: &[&str]) -> Vec<Value> {
    let (status, printed) = client(node, &[&["durable"], args].concat());
    assert_eq!(status, 0, "{printed}");
    printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn a_job_skips_strangers_and_repeats_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let list = dir.path().join("ids");
    let odd = "t:\"%/\u{202e}é";
    for id in ["t:a", "t:b", odd] {
        call(&node, id, &json!({"add": 1}));
    }
    let list = list.to_str().unwrap();
    let each = |text: &[u8], status: i32, words: &str| {
        fs::write(list, text).unwrap();
        fails(
            &node,
            &["call-each", "tally", ADD, "--key", "fix", "--ids-from", list, "--at-once", "2"],
            status,
            words,
        );
    };
    each(b"\"t:a\"\n\"t:b\"\n\"t:\\nc\"\n", 2, "ids, line 3: a child id must not hold control characters");
    reaches(&node, "t:a", 1);
    each(b"\xef\xbb\xbft:a\r\n\r\nt:typo\r\nt:a\r\n", 1, "2 of 3 done, 0 skipped, 1 failed");
    let (_, states) = client(&node, &["durable", "list", "tally", "--prefix", "t:", "--state"]);
    assert!(!states.contains(['\u{202e}', 'y']), "{states}");
    each(states.as_bytes(), 0, "\\u202eé  {\"value\":2}\nt:a  {\"value\":2}\nt:b  {\"value\":2}\n");
    fails(&node, &["call-each", "tally", r#"{"sub":1}"#, "--key", "k", "--ids-from", list], 1, "does not fit");
    fails(&node, &["delete-each", "tally", "--key", "fix", "--ids-from", list], 1, "used for another message");

    let delete = ["durable", "delete-each", "tally", "--key", "close", "--ids-from", "-", "--admin", &node.admin];
    let delete = || run_with(&delete, |command| _ = command.stdin(File::open(list).unwrap()));
    assert!(delete().status.success());
    call(&node, "t:a", &json!({"add": 5}));
    assert!(String::from_utf8(delete().stderr).unwrap().contains("1 of 3 done, 2 skipped"));
    assert_eq!(
        json_lines(&node, &["list", "tally", "--state"]),
        [json!({"id": "t:a", "state": {"value": 5}, "version": 0})]
    );
}

#[test]
fn a_closed_pipe_ends_a_listing_quietly_and_lets_a_job_finish() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    let list = dir.path().join("ids");

    for id in ["a", "b"] {
        call(&node, id, &json!({"add": 1}));
    }
    fs::write(&list, "a\nb\n").unwrap();

    let job = ["call-each", "tally", ADD, "--key", "k", "--at-once", "1", "--ids-from", list.to_str().unwrap()];
    for args in [&["list", "tally", "--state"][..], &job[..]] {
        let (_, writer) = std::io::pipe().unwrap();
        let mut command = Command::new(PROGRAM);
        let output = command
            .arg("durable")
            .args(args)
            .args(["--admin", &node.admin])
            .stdout(writer)
            .output()
            .unwrap();
        assert!(output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("error"), "{output:?}");
    }
    reaches(&node, "b", 2);
}

#[test]
fn an_erasure_shows_its_children_first_and_spares_their_neighbours() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path());
    assert_prints(&node, &["durable", "import", FIXTURE], "3 imported");
    call(&node, "a2", &json!({"add": 1}));
    let first = json!({"log": "lines", "number": 1, "value": "hello", "version": 0});
    assert_eq!(json_lines(&node, &["rows", "tally", "a", "lines", "--limit", "1"]), [first]);
    fails(&node, &["rows", "tally", "never"], 1, "has no record");

    fails(&node, &["erase", "--prefix", "", "--force", "--yes"], 1, "empty prefix");
    fails(&node, &["erase", "--prefix", "a", "--yes"], 1, "--force");
    fails(
        &node,
        &["erase", "--prefix", "a", "--force"],
        2,
        "tally: 2 children and 0 deleted ones, from a to a2;",
    );
    assert_prints(&node, &["durable", "erase", "--id", "a", "--yes"], "1 erased");
    assert_prints(&node, &["durable", "erase", "--id", "s", "--yes"], "parked: 2");
    assert_prints(&node, &["durable", "erase", "--id", "s"], "0 erased");
    assert_eq!(json_lines(&node, &["list", "tally", "--json"]), [json!("a2"), json!("z")]);
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    assert_eq!(
        database
            .query_row("SELECT count(*) FROM process_hub_rows", [], |row| row.get::<_, i64>(0))
            .unwrap(),
        0
    );
}

/// A command's time, and the peak memory of the command and of the node in MB. Only Linux reports the memory.
struct Cost {
    took: Duration,
    peaks: [u64; 2],
}

fn peak_mb(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? / 1_000)
}

fn program() -> Command {
    Command::new(std::env::var_os("DATA_PROGRAM").unwrap_or(PROGRAM.into()))
}

/// Runs a command for as long as it takes, with its standard output in a file.
fn measure(node: &Node, args: &[&str], output: &Path) -> Cost {
    // This resets the node's peak.
    let _ = fs::write(format!("/proc/{}/clear_refs", node.os_pid()), "5");
    let mut command = program();
    let began = Instant::now();
    let mut peak = 0;

    command
        .arg("durable")
        .args(args)
        .args(["--admin", &node.admin])
        .stdin(Stdio::null());

    let errors = output.with_extension("errors");
    let mut child = command
        .stdout(File::create(output).unwrap())
        .stderr(File::create(&errors).unwrap())
        .spawn()
        .unwrap();

    while child.try_wait().unwrap().is_none() {
        peak = peak_mb(child.id()).unwrap_or(peak);
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(child.wait().unwrap().success(), "{args:?}: {}", fs::read_to_string(errors).unwrap());

    Cost { took: began.elapsed(), peaks: [peak, peak_mb(node.os_pid()).unwrap_or(0)] }
}

/// Lists, repairs and erases this many children beside one of another tenant.
fn list_repair_and_erase(count: usize) -> [Cost; 3] {
    let dir = tempfile::tempdir().unwrap();
    let [export, states, printed] = ["export", "states", "printed"].map(|name| dir.path().join(name));
    // The fixture's child `z` holds 10.
    let z = fs::read_to_string(FIXTURE)
        .unwrap()
        .lines()
        .find(|line| line.contains(r#""id":"z""#))
        .unwrap()
        .to_owned();
    let ids = (0..count).map(|number| format!("acme:{number}")).chain(["acme2:0".to_owned()]);
    let records: String = ids
        .map(|id| z.replace(r#""id":"z""#, &format!(r#""id":"{id}""#)) + "\n")
        .collect();
    fs::write(&export, format!("{{\"durable_export\":2}}\n{records}{{\"records\":{}}}\n", count + 1)).unwrap();
    let start = || {
        let node =
            Node::start_by(program(), "n1", &["--store", &url(dir.path(), "store.db"), "--set", "first_start=true"]);
        node.ready();
        node
    };
    // Another process does the import, so that its memory does not count.
    measure(&start(), &["import", export.to_str().unwrap()], &printed);
    let node = start();
    reaches(&node, "acme2:0", 10);
    let matches = |file: &Path, words: &str| fs::read_to_string(file).unwrap().matches(words).count();

    let listed = measure(&node, &["list", "tally", "--prefix", "acme:", "--state"], &states);
    assert_eq!(matches(&states, r#""state":{"value":10}"#), count);
    let repair = ["call-each", "tally", ADD, "--key", "fix", "--timeout", "2m", "--ids-from", states.to_str().unwrap()];
    let repaired = measure(&node, &repair, &printed);
    assert_eq!(matches(&printed, r#"{"value":11}"#), count);
    let erased = measure(&node, &["erase", "--prefix", "acme:", "--yes"], &printed);
    assert_eq!(matches(&printed, &format!("\n{count} erased\n")), 1);
    let left = json!({"id": "acme2:0", "state": {"value": 10}, "version": 0});
    assert_eq!(json_lines(&node, &["list", "tally", "--state"]), [left]);
    [listed, repaired, erased]
}

#[test]
fn more_than_a_page_of_children_is_listed_repaired_and_erased() {
    list_repair_and_erase(1_100);
}

/// `DATA_CHILDREN` sets the size. `DATA_PROGRAM` names a release build of the program, so that this test needs none.
#[test]
#[ignore = "long"]
fn many_children_take_flat_memory() {
    let count = std::env::var("DATA_CHILDREN").map_or(10_000, |count| count.parse::<usize>().unwrap());
    let [few, many] = [count / 10, count].map(list_repair_and_erase);
    let rows: Vec<_> = ["list", "call-each", "erase"].into_iter().zip(few.iter().zip(&many)).collect();
    for (name, (few, many)) in &rows {
        for (count, Cost { took, peaks: [command, node] }) in [(count / 10, *few), (count, *many)] {
            println!("{name} of {count} children: {took:.1?}; peak of the command {command} MB, of the node {node} MB");
        }
    }

    // The node's allowance is for SQLite's cache and log, which fill up to fixed sizes.
    for (name, (few, many)) in rows {
        assert!(many.peaks[0] <= few.peaks[0] + 16 && many.peaks[1] <= few.peaks[1] + 64, "{name} grows");
    }
}
