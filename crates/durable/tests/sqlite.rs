//! The files of an SQLite store.

use std::fs;

use process_hub_durable::DurableHub;
use process_hub_durable::store::{AnyStore, Sqlite};
use rusqlite::Connection;
use tempfile::tempdir;

use crate::support::{add, assert_store_fails, cart, file, refusal, start, until};

#[tokio::test]
#[cfg_attr(windows, ignore = "Windows deletes no file that SQLite has open")]
async fn a_deleted_log_is_not_taken_for_a_store() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    fs::remove_file(dir.path().join("store.db-wal")).unwrap();
    assert_store_fails(&hub, "c", "its -wal file was moved or deleted").await;
}

#[cfg(unix)]
#[tokio::test]
async fn new_files_are_private() {
    use std::os::unix::fs::MetadataExt;

    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    let modes = fs::read_dir(&dir)
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o600; 3]);
}

#[tokio::test]
async fn a_copy_of_an_idle_file_is_complete() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    until("the copy has the child", async || {
        let elsewhere = tempdir().unwrap();
        let copy = elsewhere.path().join("copy.db");
        fs::copy(dir.path().join("store.db"), &copy).unwrap();
        let child = "SELECT 1 FROM process_hub_children WHERE id = 'c'";
        Connection::open(copy).unwrap().query_row(child, [], |_| Ok(())).is_ok()
    })
    .await;
}

#[test]
fn a_similar_scheme_is_not_taken_for_a_missing_feature() {
    let error = AnyStore::from_url("sqlite3:store.db").unwrap_err().to_string();
    assert!(error.contains("its scheme is unknown"), "{error}");
}

#[tokio::test]
async fn a_path_that_cannot_be_a_file_names_its_cause() {
    let dir = tempdir().unwrap();
    for (path, words) in
        [(dir.path().join("~/store.db"), "its directory does not exist"), (dir.path().into(), "it is a directory")]
    {
        let text = refusal(Sqlite::open(path)).await;
        assert!(text.contains(words), "{text}");
    }
}

#[tokio::test]
async fn a_log_that_a_reader_has_held_shrinks_without_another_write() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    let [reader, writer] = [(); 2].map(|()| Connection::open(dir.path().join("store.db")).unwrap());
    reader.execute_batch("BEGIN").unwrap();
    reader.query_row("SELECT 1 FROM process_hub_store", [], |_| Ok(())).unwrap();
    writer
        .execute_batch("CREATE TABLE filler AS SELECT zeroblob(24000000)")
        .unwrap();
    assert_eq!(cart(&hub, "c").ask(add("tea")).await, Ok(1));

    let size = || fs::metadata(dir.path().join("store.db-wal")).unwrap().len();
    assert!(size() > 24_000_000 && hub.durables().store_bloat().is_none());

    drop(reader);
    until("the log shrinks", async || size() <= 20 << 20).await;
    assert_eq!(cart(&hub, "c").ask(add("jam")).await, Ok(2));
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn the_copy_in_the_manual_ends_under_load_and_is_private() {
    use std::os::unix::fs::MetadataExt;
    use std::process::Command;

    use crate::support::Items;

    if Command::new("sqlite3").arg("-version").output().is_err() {
        return println!("skipped: there is no sqlite3");
    }
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/durable/stores.md")).unwrap();
    let script = page
        .split("```")
        .find_map(|block| block.strip_prefix("sh").filter(|it| it.contains("sqlite3")));
    let dir = tempdir().unwrap();
    let (_node, hub) = start(Sqlite::open(dir.path().join("tallies.db"))).await;
    // A backup that starts over after each write would not get through a file of this size.
    let filler = "CREATE TABLE filler AS SELECT zeroblob(20000000)";
    Connection::open(dir.path().join("tallies.db"))
        .unwrap()
        .execute_batch(filler)
        .unwrap();
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    let mut copying = Command::new("sh")
        .args(["-c", script.unwrap()])
        .current_dir(&dir)
        .spawn()
        .unwrap();
    until("the copy ends", async || {
        for _ in 0..20 {
            cart(&hub, "busy").ask(add("jam")).await.unwrap();
        }
        copying.try_wait().unwrap().is_some()
    })
    .await;
    assert!(copying.wait().unwrap().success());
    let copy = dir.path().join("backup.db");
    assert_eq!(fs::metadata(&copy).unwrap().mode() & 0o777, 0o600);
    let (_other, restored) = start(Sqlite::open(copy)).await;
    assert_eq!(cart(&restored, "c").read(Items).await.unwrap(), ["tea"]);
}
