//! Exports, imports and maintenance, on real nodes and SQLite.

use std::time::Duration;

use bytes::Bytes;
use process_hub_durable::backup::{Archive, Maintenance, Pause, retire};
use process_hub_durable::prelude::*;
use process_hub_durable::store::{Due, Listing, Loaded, Read, Scan, Sqlite, StoreError, StoreId, Write, Written};
use process_hub_durable::{ErrorKind, Log, Map, Rows, StateStore};
use process_hub_typed::{ChildId, Hub, HubConfig, HubId, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::{TempDir, tempdir};

use crate::support::{Cart, Items, add, assert_error, cart, file, node, shop, start, until};

const LINES: Log<String> = Log::new("lines");
const MARKS: Map<u32, ()> = Map::new("marks");

#[derive(Default, Serialize, Deserialize)]
struct Book;

#[derive(Serialize, Deserialize)]
enum Change {
    Write(usize, usize),
    Mark(u32),
    Trim(u64),
}

impl Durable for Book {
    const KIND: &'static str = "book";
    const ROWS: bool = true;
    type Message = Change;
    type Query = ();
    type Reply = String;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> String {
        match change {
            Change::Write(lines, bytes) => {
                for _ in 0..lines {
                    _ = ctx.log(LINES).append(&"x".repeat(bytes));
                }
            }
            Change::Mark(mark) => ctx.map(MARKS).put(&mark, &()).unwrap(),
            Change::Trim(first) => ctx.log(LINES).trim(first),
        }

        format!("{:?}", ctx.log(LINES).numbers())
    }

    fn query(&self, (): ()) -> String {
        String::new()
    }

    async fn query_rows(self, (): (), rows: &Rows) -> String {
        let first = rows.log(LINES).range(.., 1).await;
        let last = rows.log(LINES).last(1).await;
        let marks = rows.map(MARKS).range(.., 9).await.into_iter().map(|(mark, ())| mark);
        let ends = first.into_iter().chain(last).map(|(number, line)| (number, line.len()));
        format!("{:?} {:?}", Vec::from_iter(ends), Vec::from_iter(marks))
    }
}

/// A store that has no rows.
pub(crate) struct Rowless(pub(crate) Sqlite);

impl StateStore for Rowless {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        self.0.open(cluster, fresh).await
    }
    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        self.0.load(reads).await
    }
    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        self.0.write(writes).await
    }
    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        self.0.due(scan).await
    }
    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        self.0.list(listing).await
    }
}

/// A hub with a book that takes several records of an export.
async fn library(dir: &TempDir) -> (NodeHandle, Hub, DurableRef<Book>) {
    let node = node("n1", None).await;
    let hub = shop(&node, file(dir))
        .durable::<Book>()
        .durable::<Cart>()
        .start()
        .await
        .unwrap();

    let book = hub.durable_ref("b").unwrap().with_timeout(Duration::from_secs(120));
    let large = (0..6).map(|_| Change::Write(4, 200_000));
    for change in [Change::Write(900, 1), Change::Write(900, 2), Change::Trim(3), Change::Mark(7)]
        .into_iter()
        .chain(large)
    {
        book.call(change).await.unwrap();
    }

    (node, hub, book)
}

const BOOK: &str = "[(3, 1), (1824, 200000)] [7]";

async fn export(archive: &Archive, kind: &str) -> (Vec<(ChildId, Bytes)>, u64) {
    let mut page = archive.export(kind, None).await.unwrap();
    while let Some(next) = page.next.take() {
        let more = archive.export(kind, Some(&next)).await.unwrap();
        page.records.extend(more.records);
        page.digest = page.digest.wrapping_add(more.digest);
        page.next = more.next;
    }

    (page.records, page.digest)
}

/// Moves the children of a paused hub to the store in `dir`.
pub(crate) async fn move_to(dir: &TempDir, hub: &Hub, pause: &Pause) {
    let source = hub.durables().archive().unwrap().with_events();
    let target = Archive::open(file(dir), &pause.origin, &pause.kinds)
        .await
        .unwrap()
        .with_events();
    hub.durables().hold_maintenance(pause.token, Maintenance::Moved).await.unwrap();

    for kind in &pause.kinds {
        target.import(kind, &export(&source, kind).await.0, true).await.unwrap();
    }
    target.finish_move().await.unwrap();
}

fn stored_rows(dir: &TempDir) -> i64 {
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    database
        .query_row("SELECT count(*) FROM process_hub_rows", [], |row| row.get(0))
        .unwrap()
}

#[tokio::test]
async fn rows_are_imported_whole_or_the_child_refuses_calls() {
    let dir = tempdir().unwrap();
    let (_node, hub, book) = library(&dir).await;
    let archive = hub.durables().archive().unwrap();
    let (records, digest) = export(&archive, "book").await;
    assert_eq!((records.len(), archive.versions("book", None).await.unwrap().digest), (3, digest));
    let same = archive.import("book", &records, false).await.unwrap();
    assert_eq!((same.written, same.kept.len(), same.differing.len()), (0, 1, 0));

    let next = archive.export("book", None).await.unwrap().next;
    book.call(Change::Mark(8)).await.unwrap();
    assert_error(archive.export("book", next.as_deref()).await, ErrorKind::Overloaded, "changed during its export");
    assert_ne!(archive.versions("book", None).await.unwrap().digest, digest);
    assert_eq!(archive.import("book", &records, false).await.unwrap().differing.len(), 1);
    assert_error(archive.import("book", &records[1..], true).await, ErrorKind::Invalid, "earlier records are missing");

    assert_eq!(archive.import("book", &records[..1], true).await.unwrap().written, 0);
    assert_error(archive.import("book", &records[2..], true).await, ErrorKind::Invalid, "earlier records are missing");
    assert_eq!(archive.export("book", None).await.unwrap().unreadable, [book.id().clone()]);
    let hasty = book.clone().with_timeout(Duration::from_secs(3));
    assert_error(hasty.query(()).await, ErrorKind::Store, "its import has not finished");

    assert_eq!(archive.import("book", &records, false).await.unwrap().written, 1);
    assert_eq!(book.query(()).await.unwrap(), BOOK);
    until("the replaced rows are gone", async || stored_rows(&dir) == 1_823).await;
    assert_eq!(book.call(Change::Write(1, 1)).await.unwrap(), "3..1826");

    archive.import("book", &records[..1], true).await.unwrap();
    book.delete().await.unwrap();
    assert_error(archive.import("book", &records[1..], true).await, ErrorKind::Invalid, "earlier records are missing");
    until("the half-imported rows are gone", async || stored_rows(&dir) == 0).await;
    assert_eq!(book.call(Change::Write(1, 1)).await.unwrap(), "1..2");
}

#[tokio::test]
async fn children_of_all_sizes_keep_their_rows_in_shared_reads() {
    let dir = tempdir().unwrap();
    let other = tempdir().unwrap();
    let (_node, hub, _) = library(&dir).await;
    for (at, (lines, bytes)) in [(0, 0), (1, 1), (256, 1), (700, 1), (3, 40_000), (2, 1)]
        .into_iter()
        .enumerate()
    {
        for id in [format!("a{at}"), format!("c{at}")] {
            hub.durable_ref::<Book>(&id)
                .unwrap()
                .call(Change::Write(lines, bytes))
                .await
                .unwrap();
        }
    }

    move_to(&other, &hub, &hub.durables().begin_maintenance(Maintenance::Moved).await.unwrap()).await;
    assert_eq!(stored_rows(&other), 1_823 + 2 * 962);
}

#[tokio::test]
async fn keys_fold_into_one_record_and_other_rows_are_refused_by_name() {
    let dir = tempdir().unwrap();
    let other = tempdir().unwrap();
    let (_node, hub, _) = library(&dir).await;
    for call in 1..=60 {
        assert_eq!(cart(&hub, "c").ask_once(&format!("key {call}"), add("")).await, Ok(call));
    }
    assert_error(hub.durables().export("book", None).await, ErrorKind::Full, "book `b`: it has maps, logs");
    let archive = hub.durables().archive().unwrap();
    let plain = hub.durables().export("cart", None).await.unwrap();
    assert_eq!(plain.records[0].1[..4], *b"PHD\x03");

    let (_node, rowless) = start(Rowless(file(&other))).await;
    rowless.ready().await.unwrap();
    for records in [plain.records, export(&archive, "cart").await.0] {
        assert_eq!(rowless.durables().import("cart", &records, true).await.unwrap().written, 1);
        assert_eq!(cart(&rowless, "c").ask_once("key 1", add("")).await, Ok(1));
        assert_eq!(cart(&rowless, "c").ask(add("")).await, Ok(61));
    }
    let books = export(&archive, "book").await.0;
    let lenient = rowless.durables().archive().unwrap().with_any_kind();
    assert_error(lenient.import("book", &books, true).await, ErrorKind::Invalid, "the store has no rows");
    assert_error(lenient.import("cart", &books, true).await, ErrorKind::Invalid, "under another kind or id");
    assert_error(lenient.import("$hub", &books, true).await, ErrorKind::UnknownKind, "no durable kind");

    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    let head: Vec<u8> = database
        .query_row("SELECT body FROM process_hub_children WHERE id = 'c'", [], |row| row.get(0))
        .unwrap();
    let bare = [("c".parse().unwrap(), head.into())];
    assert_error(hub.durables().import("cart", &bare, true).await, ErrorKind::Invalid, "lacks its rows");
}

#[tokio::test]
async fn maintenance_stops_calls_and_only_a_restore_erases() {
    let dir = tempdir().unwrap();
    let (_node, hub, book) = library(&dir).await;
    let durables = hub.durables();
    let ids = ["b".parse().unwrap()];
    let archive = durables.archive().unwrap();
    let first = durables.begin_maintenance(Maintenance::Backup).await.unwrap();
    assert_eq!(first.kinds, ["book", "cart"]);
    let error = book
        .clone()
        .with_timeout(Duration::from_secs(1))
        .call(Change::Mark(8))
        .await
        .unwrap_err();
    assert_eq!((error.kind(), error.may_have_taken_effect()), (ErrorKind::Maintenance, false));
    assert_error(archive.erase("book", &ids).await, ErrorKind::Invalid, "only a restore");

    let second = durables.begin_maintenance(Maintenance::Restore).await.unwrap();
    assert_error(
        durables.hold_maintenance(first.token, Maintenance::Backup).await,
        ErrorKind::Maintenance,
        "taken it over",
    );
    durables.hold_maintenance(second.token, Maintenance::Restore).await.unwrap();
    assert_error(durables.begin_maintenance(Maintenance::Backup).await, ErrorKind::Maintenance, "repeat a restore");
    archive.erase("book", &ids).await.unwrap();
    durables.end_maintenance(Some(first.token)).await.unwrap();
    assert_eq!(durables.maintenance(), Some(Maintenance::Restore));
    durables.end_maintenance(Some(second.token)).await.unwrap();
    assert_eq!(book.query(()).await.unwrap(), "[] []");
    until("the erased child is gone", async || archive.versions("book", None).await.unwrap().ids.is_empty()).await;
    assert_eq!(stored_rows(&dir), 0);
}

#[tokio::test]
async fn a_snapshot_keeps_the_rows_of_a_child_that_changes() {
    let dir = tempdir().unwrap();
    let (_node, hub, book) = library(&dir).await;
    let archive = hub.durables().archive().unwrap();
    let before = export(&archive, "book").await.0;
    let snapshot = archive.snapshot().await.unwrap().unwrap();
    let mut records = Vec::new();
    let mut next = None::<Bytes>;
    for mark in 0..3 {
        book.call(Change::Mark(mark)).await.unwrap();
        let page = snapshot.export("book", next.as_deref()).await.unwrap();
        records.extend(page.records);
        next = page.next;
    }
    assert!(records == before);
    assert_eq!(snapshot.kinds(), ["book", "cart"]);
}

#[tokio::test]
async fn a_kind_that_no_node_has_is_found_until_it_is_purged() {
    let dir = tempdir().unwrap();
    let (node, hub, _) = library(&dir).await;
    assert_error(retire(&hub, "book").await, ErrorKind::Invalid, "node n1 has the kind");
    node.shutdown().await;

    let (node, hub) = start(Rowless(file(&dir))).await;
    hub.joined().await.unwrap();
    let archive = hub.durables().archive().unwrap();
    assert!(archive.snapshot().await.unwrap().is_none());
    assert_eq!(archive.kinds().await.unwrap(), ["book", "cart"]);
    node.shutdown().await;

    let (_node, hub) = start(file(&dir)).await;
    let archive = hub.durables().archive().unwrap();
    assert_eq!(export(&archive, "book").await.0.len(), 3);
    assert_eq!(archive.purge("book", Some(&"b".parse().unwrap())).await.unwrap(), None);
    assert_ne!(stored_rows(&dir), 0);
    let mut after = None;
    while let Some(next) = archive.purge("book", after.as_ref()).await.unwrap() {
        after = Some(next);
    }
    assert_eq!((archive.kinds().await.unwrap(), stored_rows(&dir)), (vec!["cart".to_owned()], 0));
}

#[tokio::test]
async fn a_node_with_other_kinds_and_another_store_takes_no_snapshot() {
    let dir = tempdir().unwrap();
    let other = tempdir().unwrap();
    let (n1, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();

    let n2 = node("n2", Some(&n1)).await;
    let stray = shop(&n2, file(&other)).durable::<Book>().start().await.unwrap();
    let archive = stray.durables().archive().unwrap();
    until("the snapshot is refused", async || {
        archive
            .snapshot()
            .await
            .is_err_and(|error| error.to_string().contains("kind `cart` belong to another store"))
    })
    .await;
}

#[tokio::test]
async fn a_member_without_store_labels_prevents_a_purge() {
    let dir = tempdir().unwrap();
    let (n1, hub) = start(file(&dir)).await;
    let n2 = node("n2", Some(&n1)).await;
    let _storeless = n2.hub(HubConfig::new(HubId::new("shop").unwrap())).start().await.unwrap();

    let archive = hub.durables().archive().unwrap();
    until("the purge is refused", async || {
        archive
            .purge("book", None)
            .await
            .is_err_and(|error| error.to_string().contains("node n2 hosts no durable"))
    })
    .await;
}

#[tokio::test]
async fn a_copy_without_a_seal_does_not_silence_its_original() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    let durables = hub.durables();
    let has_sent = async |id: &str, count: usize| {
        cart(&hub, id).ask(add("milk")).await.unwrap();
        until("the message arrives", async || cart(&hub, "bin").read(Items).await.unwrap().len() == count).await;
        until("the outbox is empty", async || durables.info("cart", id).await.unwrap().unwrap().unsent == 0).await;
    };
    has_sent("p", 1).await;

    let record = durables.export("cart", None).await.unwrap().records.pop().unwrap().1;
    durables
        .import("cart", &[("copy".parse().unwrap(), record)], false)
        .await
        .unwrap();
    has_sent("copy", 2).await;
    has_sent("p", 3).await;
}
