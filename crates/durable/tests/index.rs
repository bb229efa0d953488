//! Indexes on real nodes.

use std::ops::Bound::{Excluded, Unbounded};

use process_hub_durable::backup::{Archive, Maintenance};
use process_hub_durable::prelude::*;
use process_hub_durable::{ErrorKind, Index, Search, StateStore};
use process_hub_typed::{Hub, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::tempdir;

use crate::backup::Rowless;
use crate::support::{assert_error, file, node, shop};

/// An order in the release that has this version of the index. Release 3 changes the values, but not the version.
#[derive(Default, Serialize, Deserialize)]
struct Order<const INDEX: u32>(String, i64);

impl<const INDEX: u32> Durable for Order<INDEX> {
    const KIND: &'static str = "order";
    const INDEX_VERSION: u32 = if INDEX == 3 { 2 } else { INDEX };
    const AUTO_REINDEX: bool = false;
    type Message = Self;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, order: Self, ctx: &mut Turn<Self>) {
        *self = order;
        if self.0 == "gone" {
            ctx.delete();
        }
    }

    fn query(&self, (): ()) {}

    fn index(&self, index: &mut Index) {
        assert!(self.0 != "bomb" && self.0 != "gone", "on purpose");
        index.text("status", &self.0);
        if self.1 != 0 {
            index.integer("total", self.1 * i64::from(INDEX));
        }
    }
}

async fn place<const INDEX: u32>(hub: &Hub, (id, status, total): (&str, &str, i64)) -> Result<(), DurableError> {
    hub.durable_ref::<Order<INDEX>>(id)?.call(Order(status.to_owned(), total)).await
}

async fn start<const INDEX: u32>(store: impl StateStore, orders: &[(&str, &str, i64)]) -> (NodeHandle, Hub) {
    let node = node("n1", None).await;
    let hub = shop(&node, store).durable::<Order<INDEX>>().start().await.unwrap();
    hub.ready().await.unwrap();
    for order in orders {
        place::<INDEX>(&hub, *order).await.unwrap();
    }

    (node, hub)
}

/// The ids on all pages, which have one child each.
async fn find(hub: &Hub, search: Search) -> Result<String, DurableError> {
    let mut next = Some(search.limit(1));
    let mut ids = Vec::new();
    while let Some(search) = next {
        let page = hub.durables().search("order", &search).await?;
        ids.extend(page.hits.iter().map(|hit| hit.id.to_string()));
        next = page.next.map(|cursor| search.after(cursor));
    }

    Ok(ids.join(" "))
}

fn open() -> Search {
    Search::equal("status", "open")
}

#[tokio::test]
async fn a_saved_file_with_an_index_opens() {
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store-1-index.sqlite");
    let dir = tempdir().unwrap();
    std::fs::copy(fixture, dir.path().join("store.db")).unwrap();
    let (_node, hub) = start::<1>(file(&dir), &[("c", "open", 1)]).await;
    assert_eq!(find(&hub, open()).await.unwrap(), "a c");
    assert_eq!(find(&hub, Search::range("total", ..10)).await.unwrap(), "b c a");
}

#[tokio::test]
async fn searches_follow_calls_and_refuse_bad_input() {
    let dir = tempdir().unwrap();
    let earlier = [("a1", "new", 1), ("b2", "open", 5), ("x", "open", 1), ("x", "gone", 1)];
    let last = [("a1", "open", 10), ("a2", "opened", -3), ("b1", "open", 9), ("b2", "paid", 0), ("c", "", i64::MAX)];
    let (_node, hub) = start::<1>(file(&dir), &[&earlier[..], &last].concat()).await;
    assert_error(place::<1>(&hub, ("a1", "bomb", 1)).await, ErrorKind::Failed, "on purpose");

    place::<1>(&hub, ("x", &format!("\0{}", "é".repeat(200)), 0)).await.unwrap();
    assert_eq!(
        find(&hub, Search::equal("status", format!("\u{fffd}{}", "é".repeat(126))))
            .await
            .unwrap(),
        "x"
    );

    hub.durables().delete("order", "x").await.unwrap();
    for (search, ids) in [
        (open(), "a1 b1"),
        (open().descending(), "b1 a1"),
        (open().id_prefix("b"), "b1"),
        (open().id_prefix("b").after("1:aopen".to_owned()), "b1"),
        (Search::prefix("status", "open"), "a1 b1 a2"),
        (Search::prefix("status", ""), "c a1 b1 a2 b2"),
        (Search::range::<&str>("status", (Excluded("open"), Unbounded)), "a2 b2"),
        (Search::range("total", ..10), "a2 b1"),
        (Search::range("total", 9..=10), "b1 a1"),
        (Search::range("total", 9..9), ""),
        (Search::range("total", (Excluded(9), Unbounded)), "a1 c"),
        (Search::range("total", (Excluded(i64::MAX), Unbounded)), ""),
        (Search::range("total", -3..).id_prefix("a").descending(), "a1 a2"),
        (Search::equal("total", "9"), ""),
    ] {
        assert_eq!(find(&hub, search.clone()).await.unwrap(), ids, "{search:?}");
    }

    for (search, words) in [
        (Search::equal("a b", 1), "is no name"),
        (Search::equal("status", "\0"), "contains NUL"),
        (open().limit(1_001), "1 to 1000"),
        (open().id_prefix("\0"), "`id_prefix`"),
        (open().after("1:é".to_owned()), "the cursor"),
    ] {
        assert_error(hub.durables().search("order", &search).await, ErrorKind::Invalid, words);
    }
}

/// `sql` runs a statement on the store, and returns its one text, if it has any.
pub(crate) async fn follows_releases<S: StateStore>(connect: impl Fn() -> S, sql: impl Fn(&str) -> String) {
    let (node, hub) = start::<0>(connect(), &[("a", "open", 1), ("b", "open", 2), ("z", "bomb", 0)]).await;
    assert_error(find(&hub, open()).await, ErrorKind::Invalid, "has no index");
    node.shutdown().await;

    let (node, hub) = start::<1>(connect(), &[("c", "open", 3), ("d", "open", 4), ("e", "open", 5)]).await;
    assert_error(find(&hub, open()).await, ErrorKind::IndexOutdated, "durable reindex order");
    assert_eq!(find(&hub, open().partial()).await.unwrap(), "c d e");
    hub.durable_ref::<Order<1>>("b").unwrap().query(()).await.unwrap();
    let step = hub.durables().reindex("order", None).await.unwrap();
    assert_eq!((step.written, step.failed.len(), step.failed[0].0.as_str()), (2, 1, "z"));
    assert_eq!(find(&hub, open().partial()).await.unwrap(), "a b c d e");
    assert!(process_hub_durable::__private::simulation::awake(&hub) <= 4, "only `b` to `e` were asked");
    hub.durables().delete("order", "z").await.unwrap();
    // The reindex has written this child while it was awake.
    place::<1>(&hub, ("b", "paid", 2)).await.unwrap();
    assert_eq!(find(&hub, open()).await.unwrap(), "a c d e");
    let paid =
        "SELECT id FROM process_hub_index WHERE space = 'shop/order' AND name = 'status' AND text_value = 'paid'";
    assert_eq!(sql(paid), "b");
    node.shutdown().await;

    sql("UPDATE process_hub_children SET body = version WHERE id = 'e'");
    let (node, hub) = start::<0>(connect(), &[("a", "paid", 1), ("d", "gone", 0), ("z", "open", 9)]).await;
    hub.durables().delete("order", "e").await.unwrap();
    node.shutdown().await;

    let (node, hub) = start::<2>(connect(), &[]).await;
    assert_eq!(find(&hub, open().partial()).await.unwrap(), "c");
    assert_eq!(hub.durables().reindex("order", None).await.unwrap().written, 4);
    assert_eq!(find(&hub, Search::range("total", 4..)).await.unwrap(), "b c z");
    node.shutdown().await;

    let (_node, hub) = start::<3>(connect(), &[("a", "paid", 1)]).await;
    assert_eq!(hub.durables().reindex("order", None).await.unwrap().written, 3);
}

#[tokio::test]
async fn the_index_follows_releases() {
    let dir = tempdir().unwrap();
    let sql = |sql: &str| {
        let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
        rusqlite::OptionalExtension::optional(database.query_row(sql, [], |row| row.get(0)))
            .unwrap()
            .unwrap_or_default()
    };
    follows_releases(|| file(&dir), sql).await;
}

pub(crate) async fn follows_imports_and_a_move<S: StateStore>(target: impl Fn() -> S) {
    let dir = tempdir().unwrap();
    let (node, hub) = start::<1>(file(&dir), &[("a", "open", 1), ("b", "paid", 2)]).await;
    let pause = hub.durables().begin_maintenance(Maintenance::Backup).await.unwrap();
    let whole = hub.durables().archive().unwrap().export("order", None).await.unwrap().records;
    let plain = hub.durables().export("order", None).await.unwrap().records;
    let moved = Archive::open(target(), &pause.origin, &pause.kinds).await.unwrap();
    moved.import("order", &whole, true).await.unwrap();
    moved.finish_move().await.unwrap();
    node.shutdown().await;

    let (_node, hub) = start::<1>(target(), &[("c", "open", 3)]).await;
    assert_eq!(find(&hub, open()).await.unwrap(), "a c");
    let durables = hub.durables();
    for records in [whole, plain] {
        place::<1>(&hub, ("a", "gone", 0)).await.unwrap();
        place::<1>(&hub, ("b", "open", 0)).await.unwrap();
        assert_eq!(durables.import("order", &records, true).await.unwrap().written, 2);
        assert_eq!(find(&hub, open()).await.unwrap(), "a c");
    }
    let token = durables.begin_maintenance(Maintenance::Restore).await.unwrap().token;
    durables.hold_maintenance(token, Maintenance::Restore).await.unwrap();
    durables
        .archive()
        .unwrap()
        .erase("order", &["c".parse().unwrap()])
        .await
        .unwrap();
    assert_error(find(&hub, open()).await, ErrorKind::Maintenance, "restore");
    durables.end_maintenance(Some(token)).await.unwrap();
    assert_eq!(find(&hub, open()).await.unwrap(), "a");
}

#[tokio::test]
async fn the_index_follows_imports_and_a_move() {
    let dir = tempdir().unwrap();
    follows_imports_and_a_move(|| file(&dir)).await;
}

#[tokio::test]
async fn a_store_without_an_index_fails_the_start() {
    let dir = tempdir().unwrap();
    let node = node("n1", None).await;
    let error = shop(&node, Rowless(file(&dir)))
        .durable::<Order<1>>()
        .start()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("kind `order` has an index, but the store has none"), "{error}");
}
