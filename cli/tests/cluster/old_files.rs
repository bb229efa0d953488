//! Tests that this build reads data directories, stores and flight records (a node's recorded steps, kept for replay)
//! from earlier builds. `fixtures/write.sh` generates these files.

use std::fs;
use std::path::{Path, PathBuf};

use process_hub_typed::core::driver::{Input, Request};
use process_hub_typed::core::wire::PROTOCOL;
use process_hub_typed::core::wire::record::RecordedStep;
use process_hub_typed::record::{Recorded, Segment};
use process_hub_typed::saved::{SavedFile, SavedWriter, StateFile};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::backup::{alone, reaches, url};
use crate::health::faults;
use crate::support::cluster::{CHILDREN, add, agreed, meet};
use crate::support::process::{Node, assert_prints, run};
use crate::support::{ports, until, when};

const CASES: [&str; 7] = ["plain", "guided", "moved", "changed", "vouched", "last", "steered"];

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// The fixture directories for `case`, one per file format that has it, oldest first.
fn fixtures(case: &str) -> Vec<PathBuf> {
    let formats = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures"));
    let found: Vec<_> = formats
        .iter()
        .map(|format| format.join(case))
        .filter(|path| path.is_dir())
        .collect();
    assert!(!found.is_empty());

    found
}

/// Starts n1 on a copy of the fixture's data directory.
fn restore_alone(fixture: &Path, flags: &[&str]) -> (TempDir, Node) {
    let dir = tempfile::tempdir().unwrap();
    for file in entries(&fixture.join("data")) {
        fs::copy(&file, dir.path().join(file.file_name().unwrap())).unwrap();
    }

    let own = ["--data-dir", dir.path().to_str().unwrap(), "--label", "ssd", "--set", "recovery_grace=0s"];
    let n1 = Node::start("n1", &[&own, flags].concat());
    (dir, n1)
}

/// Starts n1 on a copy of the fixture's data directory, and n2 without a data directory.
fn restore(fixture: &Path, flags: &[&str]) -> (TempDir, Node, Node) {
    let (dir, n1) = restore_alone(fixture, flags);
    let n2 = Node::start("n2", &[&["--join", &n1.listen], flags].concat());
    meet(&[&n1, &n2]);
    (dir, n1, n2)
}

#[test]
fn old_files_restore_complete_specs() {
    for fixture in fixtures("plain") {
        let (_dir, n1, n2) = restore(&fixture, &[]);
        agreed(&[&n1, &n2], 2);

        let (_, rows) = n2.get("/v1/hubs/demo/registry");
        let spec = json!({"id": "count", "kind": "counter", "args": -300, "restart": "transient", "requires": ["ssd"]});
        assert_eq!((&rows["count"]["spec"], &rows["count"]["metadata"]), (&spec, &json!({"tag": "blue"})));
        assert_eq!(rows["echo/é"]["metadata"], json!({"sizes": [1, 2]}));
        assert_eq!(add(&n2, "count", 0), -300);
    }
}

#[test]
fn guided_children_come_back_on_their_nodes() {
    for fixture in fixtures("guided") {
        let (_dir, n1, n2) = restore(&fixture, &["--distribution", "guided"]);
        let places = agreed(&[&n1, &n2], 3);
        for (id, node, value) in [("a", "n1", 1), ("b", "n2", 2), ("moved", "n2", 3)] {
            assert_eq!((places[id].0.as_str(), add(&n1, id, 0)), (node, value), "{id}");
        }
    }
}

#[test]
fn old_files_restore_operator_moves() {
    for fixture in fixtures("moved") {
        let (_dir, n1, n2) = restore(&fixture, &[]);
        assert_eq!(agreed(&[&n1, &n2], 1)["c1"].0, "n1");

        until("n2 knows that c1 is not its own, as it would be by its hash", || {
            let (_, why) = n2.get(&format!("{CHILDREN}/c1/explain"));
            when(why["rule"]["by"] == "assigned" && why["owners"] == json!(["n1"]), why)
        });
        assert_eq!(add(&n2, "c1", 0), 7);
    }
}

#[test]
fn old_files_restore_changed_metadata() {
    for fixture in fixtures("changed") {
        let (_dir, n1, n2) = restore(&fixture, &[]);
        agreed(&[&n1, &n2], 1);
        until("n2 has the changed metadata", || {
            let (_, child) = n2.get(&format!("{CHILDREN}/tagged"));
            when(child["metadata"] == json!({"tag": "blue"}), child)
        });
    }
}

#[test]
fn old_files_restore_appended_changes() {
    for fixture in fixtures("appended") {
        let (_dir, n1) = restore_alone(&fixture, &[]);
        let places = agreed(&[&n1], 2_100);
        assert!(!places.contains_key("c7"));
        assert_eq!(add(&n1, "late", 0), 5);
        assert_eq!(n1.get(&format!("{CHILDREN}/c8")).1["metadata"], json!({"tag": "blue"}));
    }
}

#[test]
fn old_files_allow_a_change_of_metadata_while_a_node_is_down() {
    let with_mark = fixtures("vouched").into_iter().map(|fixture| (fixture, "count"));
    for (fixture, child) in with_mark.chain([(fixtures("moved").remove(0), "c1")]) {
        let (_dir, n1) = restore_alone(&fixture, &[]);
        agreed(&[&n1], 1);
        let (status, answer) = n1.post(&format!("{CHILDREN}/{child}/metadata"), &json!({"set": {"tag": "blue"}}));
        assert_eq!(status, 200, "{answer}");
    }
}

#[test]
fn old_last_nodes_expect_peers_only_at_a_new_address() {
    for fixture in fixtures("last") {
        let (_dir, unchanged) = restore_alone(&fixture, &[]);
        agreed(&[&unchanged], 1);
        assert!(!faults(&unchanged).contains("peers_missing"));

        let new_address = ports::closed().to_string();
        let (_dir, redirected) = restore_alone(&fixture, &["--join", &new_address]);
        until("n1 misses n2", || {
            let found = faults(&redirected);
            when(found.contains("peers_missing"), found)
        });
    }
}

#[test]
fn old_state_files_restore_operators_decisions() {
    for fixture in fixtures("steered") {
        let (_dir, _n1, n2) = restore(&fixture, &["--partition", "majority:2"]);
        until("n2 has the decisions that n1 has restored", || {
            let [steering, settings] = ["steering", "settings"].map(|path| n2.get(&format!("/v1/hubs/demo/{path}")).1);
            let found = json!([steering["nodes"]["n1"], steering["paused"], settings["effective"]["synchronization"]]);
            let n1 = json!({"weight": 3, "labels": ["gpu"], "cordoned": true, "draining": true});
            when(found == json!([n1, true, "gossip"]), found)
        });
    }
}

/// The fixture's hub remembers n2, which stays down.
#[test]
fn a_new_store_has_rows_and_maintenance_while_a_node_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let store = url(dir.path(), "store.db");
    let (_dir, n1) = restore_alone(&fixtures("moved")[0], &["--store", &store]);
    n1.ready();

    let with_rows = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/durable-export-2.jsonl");
    assert_prints(&n1, &["durable", "restore", with_rows], "3 restored");
}

/// The test repeats no key, because the fixture's keys expire.
#[test]
fn old_stores_keep_states_alarms_and_rows() {
    for fixture in fixtures("durable") {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store.db");
        fs::copy(fixture.join("store.db"), &store).unwrap();

        let node = Node::start("n1", &["--store", &format!("sqlite:{}", store.display()), "--set", "first_start=true"]);
        node.ready();
        for (id, value) in [("keyed", 41), ("payer", -4), ("payee", 6), ("a", 4)] {
            let call = ["durable", "call", "tally", id, r#"{"add":1}"#, "--key", "new", "--timeout", "60s"];
            assert_prints(&node, &call, &json!({ "value": value }).to_string());
        }
        assert_prints(&node, &["durable", "show", "tally", "payer"], "later-1");
        assert_prints(&node, &["durable", "messages", "tally", "s"], "0 to tally z (parked");
    }
}

#[test]
fn old_stores_and_backups_keep_long_queues_and_the_inbox() {
    for (fixture, is_backup) in fixtures("queues")
        .iter()
        .flat_map(|fixture| [(fixture, false), (fixture, true)])
    {
        let dir = tempfile::tempdir().unwrap();
        if !is_backup {
            fs::copy(fixture.join("store.db"), dir.path().join("store.db")).unwrap();
        }

        let node = alone(dir.path());
        if is_backup {
            assert_prints(&node, &["durable", "restore", fixture.join("backup.jsonl").to_str().unwrap()], "restored");
        }

        let (_, busy) = node.get("/v1/hubs/demo/durable/tally/busy");
        let busy: process_hub_admin::__private::api::durable::StoredRow = serde_json::from_value(busy).unwrap();
        assert_eq!(busy.alarms.len() as u64 + busy.unlisted_alarms.unwrap_or(0), 800);
        assert_prints(&node, &["durable", "fire", "tally", "busy", "later-800"], "later-800");

        reaches(&node, "busy", 1);
        assert_prints(&node, &["durable", "messages", "tally", "s"], "0 to tally z (parked");
        assert_prints(&node, &["durable", "inbox", "tally", "--retry", "--parked"], "1 retried");
        reaches(&node, "c", if is_backup { 7 } else { 17 });
    }
}

#[test]
fn old_exports_are_imported() {
    for fixture in fixtures("exports") {
        let dir = tempfile::tempdir().unwrap();
        let node = alone(dir.path());

        assert_prints(&node, &["import", fixture.join("children.jsonl").to_str().unwrap()], "");
        let (_, child) = node.get(&format!("{CHILDREN}/count"));
        assert_eq!(child["metadata"], json!({"tag": "blue"}));
        assert_eq!(add(&node, "count", 0), -300);

        assert_prints(&node, &["durable", "import", fixture.join("durable.jsonl").to_str().unwrap()], "");
        reaches(&node, "keyed", 7);
    }
}

/// A file omits the sections that have their default value, so only a fixture with a value pins a section's format.
#[test]
fn newest_state_fixture_has_every_section() {
    let file = fixtures("steered").pop().unwrap().join("data/demo-07f72fb3af456330.phstate");
    let bytes = fs::read(file).unwrap();
    // The sections are private, and named after their fields.
    let state = format!("{:#?}", StateFile::read(&bytes).unwrap().state);
    let fields = state
        .split_once("sections:")
        .unwrap()
        .1
        .lines()
        .filter_map(|line| line.strip_prefix("        "));

    let names: Vec<_> = fields
        .filter_map(|line| line.split_once(':'))
        .filter(|it| !it.0.starts_with(' '))
        .collect();
    assert!(names.len() >= 7, "{state}");

    for (name, _) in names {
        assert!(String::from_utf8_lossy(&bytes).contains(name), "give `{name}` a value in write.sh, and run it");
    }
}

/// This build must write exactly the bytes of the newest fixture. That keeps rollbacks possible, and forces a new
/// fixture whenever the format changes.
#[test]
fn data_files_match_the_newest_fixture() {
    for file in CASES
        .into_iter()
        .flat_map(|case| entries(&fixtures(case).pop().unwrap().join("data")))
    {
        // `health.rs` pins the format of this text file.
        if file.extension().unwrap() == "phlast" {
            continue;
        }

        let bytes = fs::read(&file).unwrap();
        let mut written = Vec::new();
        if file.extension().unwrap() == "phstate" {
            let saved = StateFile::read(&bytes).unwrap();
            StateFile::write(&mut written, &saved.cluster, &saved.state).unwrap();
        } else {
            let saved = SavedFile::read(&bytes).unwrap();
            let mut writer = SavedWriter::begin(&mut written, &saved.cluster).unwrap();
            for part in &saved.parts {
                writer.part(part).unwrap();
            }
        }
        assert_eq!(written, bytes, "{}", file.display());
    }
}

/// Whether a step of format 1.3 is still in its wrapper, which looks like a cast or like a membership datagram.
fn is_envelope(item: &Recorded) -> bool {
    let mut bytes = Vec::new();
    match item {
        Recorded::Step(_, RecordedStep { input: Input::Request { request: Request::Cast { hub, .. }, .. }, .. }) => {
            hub.as_str() == "envelope"
        }
        Recorded::Step(_, RecordedStep { input: Input::Message { message, .. }, .. }) => {
            message.encode(PROTOCOL, &mut bytes).unwrap();
            bytes.windows(9).any(|window| window == b"\0envelope")
        }
        _ => false,
    }
}

/// This build may make different decisions than the build that wrote the record, so the replay may diverge. This build
/// must still be able to read every recorded step.
#[test]
fn flight_records_are_read_to_their_last_step() {
    for fixture in CASES.into_iter().flat_map(fixtures) {
        let then: Value = serde_json::from_slice(&fs::read(fixture.join("replay.json")).unwrap()).unwrap();
        let record = fixture.join("record");
        let mut steps = 0;
        for file in entries(&record) {
            for item in Segment::open(&fs::read(&file).unwrap()).unwrap().items() {
                assert!(
                    matches!(item, Ok(Recorded::Step(number, _)) if number == steps),
                    "{}: {item:?}",
                    file.display()
                );
                assert!(!is_envelope(&item.unwrap()), "{}: step {steps}", file.display());
                steps += 1;
            }
        }
        assert_eq!(then["replayed"], steps);

        let page = tempfile::NamedTempFile::new().unwrap();
        let output = run(&["replay", record.to_str().unwrap(), "--json", "--html", page.path().to_str().unwrap()]);
        let now: Value = serde_json::from_slice(&output.stdout).unwrap();
        let count = |key: &str| now[key].as_u64().unwrap();
        let read = count("replayed") + u64::from(now["equal"] == false) + count("not_replayed");
        assert_eq!((read, count("missing")), (steps, 0), "{now}");
        assert!(fs::read_to_string(&page).unwrap().contains("flight record of n1"));
    }
}
