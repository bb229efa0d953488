//! Measures backups under load: of a tenth of `BACKUP_MB` megabytes, and of the full size. `BACKUP_PROGRAM` names a
//! release build of the program, so that this test needs none. The default size suits an unoptimised build.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::backup::{HUB, url};
use crate::support::process::{Node, PROGRAM};
use crate::support::{WAIT_TIMEOUT, new_database, until, when};

/// The caller's pause, without which it would take a core from the backup.
const PAUSE: Duration = Duration::from_millis(5);
const UNDISTURBED: Duration = Duration::from_secs(3);

fn program() -> Command {
    Command::new(std::env::var_os("BACKUP_PROGRAM").unwrap_or(PROGRAM.into()))
}

fn start(store: &str) -> Node {
    let node = Node::start_by(program(), "n1", &["--store", store, "--set", "first_start=true"]);
    node.ready();
    until("the node answers", || {
        let answer = node.post(&format!("{HUB}/durable/tally/load/call"), &json!({"add": 1}));
        when(answer.0 == 200, answer)
    });
    node
}

/// The highest resident memory of a process so far, in MB.
fn peak_mb(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? / 1_000)
}

/// Calls a tally over one connection while `work` runs, and describes the waits.
fn latencies(node: &Node, work: impl FnOnce()) -> String {
    let is_done = AtomicBool::new(false);
    let url = format!("{}{HUB}/durable/tally/load/call", node.admin);
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(WAIT_TIMEOUT))
        .proxy(None)
        .build()
        .new_agent();

    thread::scope(|scope| {
        let caller = scope.spawn(|| {
            let mut waits = Vec::new();
            while waits.is_empty() || !is_done.load(SeqCst) {
                let began = Instant::now();
                let mut answer = agent
                    .post(&url)
                    .header("authorization", crate::support::http::bearer())
                    .header("content-type", "application/json")
                    .send(r#"{"add":1}"#)
                    .unwrap();
                answer.body_mut().read_to_string().unwrap();
                waits.push(began.elapsed());
                thread::sleep(PAUSE);
            }

            waits.sort();
            let [median, p99, longest] = [50, 99, 100].map(|percent| waits[(waits.len() - 1) * percent / 100]);
            format!("median {median:.1?}, p99 {p99:.1?}, longest {longest:.1?} of {} calls", waits.len())
        });

        work();
        is_done.store(true, SeqCst);
        caller.join().unwrap()
    })
}

/// Stores the child `seed`, whose pending alarms give its record some kilobytes. Returns the record's size.
fn seed(store: &str) -> u64 {
    let node = start(store);
    let later = json!({"later": {"add": 1, "after_ms": 86_400_000}});
    for _ in 0..100 {
        assert_eq!(node.post(&format!("{HUB}/durable/tally/seed/call"), &later).0, 200);
    }

    let (_, page) = node.get(&format!("{HUB}/durable/tally?records=true&after=load"));
    page["records"][0]["record"].as_str().unwrap().len() as u64 * 3 / 4
}

/// `execute` runs SQL in the store, while no node runs.
fn measure(store: &str, execute: impl Fn(&str)) {
    let dir = tempfile::tempdir().unwrap();
    let bytes = seed(store);
    let mut children = 0;
    let megabytes: u64 = std::env::var("BACKUP_MB").map_or(5, |size| size.parse().unwrap());
    for size in [megabytes * 100_000, megabytes * 1_000_000] {
        let wanted = size / bytes;
        let began = Instant::now();
        // SQLite would first copy all new rows to a temporary file if the statement read the table that it fills.
        execute(&format!(
            "CREATE TEMPORARY TABLE seed AS SELECT * FROM process_hub_children WHERE space = 'demo/tally' AND id = 'seed';
             WITH RECURSIVE copies (n) AS (SELECT {children} UNION ALL SELECT n + 1 FROM copies WHERE n + 1 < {wanted})
             INSERT INTO process_hub_children SELECT space, 'c' || n, shard, version, due, deleted, body
             FROM copies CROSS JOIN seed;
             DROP TABLE seed"
        ));
        children = wanted;
        println!("\n{} MB in {children} children, stored in {:.1?}", size as f64 / 1e6, began.elapsed());

        let node = start(store);
        let file = dir.path().join("backup");
        let mut command_mb = 0;
        let undisturbed = latencies(&node, || thread::sleep(UNDISTURBED));
        let before_mb = peak_mb(node.os_pid()).unwrap_or(0);
        let began = Instant::now();
        let mut backup = program()
            .args(["durable", "backup", "--admin", &node.admin])
            .arg(&file)
            .spawn()
            .unwrap();
        let disturbed = latencies(&node, || {
            while backup.try_wait().unwrap().is_none() {
                command_mb = peak_mb(backup.id()).unwrap_or(command_mb);
                thread::sleep(Duration::from_millis(10));
            }
        });
        let took = began.elapsed();
        let node_mb = peak_mb(node.os_pid()).unwrap_or(0);
        assert!(backup.wait().unwrap().success());
        assert!(fs::metadata(&file).unwrap().len() >= size);
        fs::remove_file(file).unwrap();
        println!("  the backup takes {took:.1?}");
        println!("  peak memory: {command_mb} MB of the command, and {node_mb} MB of the node ({before_mb} MB before)");
        println!("  during the backup: {disturbed}\n  undisturbed: {undisturbed}");
    }
}

#[test]
#[ignore = "long"]
fn a_backup_of_sqlite_under_load_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    measure(&url(dir.path(), "store.db"), |sql| {
        let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
        // Without a log each page is written once. The next node turns the log on again.
        database.execute_batch(&format!("PRAGMA journal_mode = OFF; {sql}")).unwrap();
    });
}

#[test]
#[ignore = "long"]
fn a_backup_of_postgres_under_load_is_measured() {
    let Some(url) = new_database("measured") else { return };
    measure(&url, |sql| {
        // The server would otherwise write the new rows out during the measurement.
        let statements = ["-qX", "-v", "ON_ERROR_STOP=1", "-c", sql, "-c", "VACUUM ANALYZE", "-c", "CHECKPOINT"];
        assert!(Command::new("psql").arg(&url).args(statements).status().unwrap().success());
    });
}
