//! Long queues that an earlier release has stored and backed up under `OLD_PROTOCOL`, by default 5. Without
//! `OLD_PROGRAM`, today's programs write the queues.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use process_hub_admin::shared::api::durable::StoredRow;
use rustix::process::Signal;
use serde_json::json;

use super::previous;
use crate::support::process::{Node, assert_prints};
use crate::support::{until, when};

const HOARD: &str = env!("CARGO_BIN_EXE_hoard");
const CHILDREN: &str = "/v1/hubs/demo/durable/hoard";
const COUNT: u32 = 100;

fn start(program: &str, dir: &Path, store: &str, args: &[&str]) -> Node {
    let mut command = Command::new(program);
    command.env("PROCESS_HUB_STORE", format!("sqlite:{}", dir.join(store).display()));
    command.env("HOLD_FILE", dir.join("hold"));
    let node = Node::start_by(command, "n1", &[&["--awake-children", "200"], args].concat());
    done(&node, "h");
    node
}

/// The sorted numbers of the work that has taken effect in a child, by its sort.
fn done(node: &Node, id: &str) -> BTreeMap<String, Vec<u32>> {
    let (_, reply) = until("the child answers", || {
        let answer = node.post(&format!("{CHILDREN}/{id}/query"), &json!({"get": null}));
        when(answer.0 == 200, answer)
    });
    let mut done: BTreeMap<String, Vec<u32>> = serde_json::from_value(reply).unwrap();
    for numbers in done.values_mut() {
        numbers.sort_unstable();
    }

    done
}

fn fill(node: &Node, count: u32) {
    let answer = node.post(&format!("{CHILDREN}/h/call?timeout_ms=60000"), &json!({ "fill": count }));
    assert_eq!(answer.0, 200, "{answer:?}");
}

/// The size of the stored head of `h`, and how many alarms, requests and messages that child has.
fn stored(node: &Node) -> (usize, [u64; 3]) {
    let row: StoredRow = serde_json::from_value(node.get(&format!("{CHILDREN}/h")).1).unwrap();
    let alarms = row.alarms.len() as u64 + row.unlisted_alarms.unwrap_or(0);
    let requests = row.pending.len() as u64 + row.unlisted_pending.unwrap_or(0);
    (row.bytes, [alarms, requests, row.unsent as u64 + row.parked])
}

/// Like [`stored`], once the queues lie in rows.
fn spilled(node: &Node) -> (usize, [u64; 3]) {
    until("the queues spill", || {
        fill(node, 0);
        let found = stored(node);
        when(found.0 < 8 << 10, found)
    })
}

#[test]
#[ignore = "long"]
fn the_queues_in_an_old_store_and_its_backup_spill_and_take_effect_once() {
    let dir = tempfile::tempdir().unwrap();
    let hold = dir.path().join("hold");
    let backup = dir.path().join("backup.jsonl").display().to_string();
    let whole = [COUNT, 2 * COUNT, 2 * COUNT].map(u64::from);
    std::fs::write(&hold, "").unwrap();

    let program = std::env::var("OLD_PROGRAM").map_or(HOARD.to_owned(), |program| program + "-hoard");
    let protocol = std::env::var("OLD_PROTOCOL").unwrap_or("5".to_owned());
    let old = start(&program, dir.path(), "old.db", &["--max-protocol", &protocol]);
    fill(&old, COUNT);
    let has_rows = protocol != "5";
    let (bytes, queued) = if has_rows { spilled(&old) } else { stored(&old) };
    assert!(
        (has_rows || bytes > 32 << 10) && queued == whole,
        "{program} has stored {queued:?} in {bytes} bytes"
    );
    let output = Command::new(previous())
        .args(["durable", "backup", &backup, "--admin", &old.admin])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    old.signal(Signal::TERM);
    let (status, log) = old.ended();
    assert!(status.success(), "{log:#?}");

    let nodes = ["old.db", "restored.db"].map(|store| start(HOARD, dir.path(), store, &[]));
    assert_prints(&nodes[1], &["durable", "restore", &backup], "restored");
    for node in &nodes {
        let (head, queued) = spilled(node);
        assert_eq!(queued, whole);
        println!("{queued:?} alarms, requests and messages: the head has shrunk from {bytes} to {head} bytes");
    }

    std::fs::remove_file(&hold).unwrap();
    let once = |sorts: &[&str]| -> BTreeMap<String, Vec<u32>> {
        sorts.iter().map(|sort| ((*sort).to_owned(), (0..COUNT).collect())).collect()
    };
    for node in &nodes {
        until("the queues drain", || {
            let (_, queued) = stored(node);
            when(queued == [0; 3], queued)
        });
        assert_eq!(done(node, "h"), once(&["activity", "alarm", "reply"]));
        assert_eq!(done(node, "sink"), once(&["ask", "message"]));
    }
}
