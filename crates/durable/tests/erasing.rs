//! Erasures, and an operator's view of rows, on a real node and SQLite.

use std::time::Duration;

use process_hub_durable::__private::rows;
use process_hub_durable::prelude::*;
use process_hub_durable::{Erasure, ErrorKind, Log, Map};
use process_hub_typed::{Hub, NodeHandle, Publisher};
use rusqlite::types::ValueRef;
use serde::{Deserialize, Serialize};
use tempfile::{TempDir, tempdir};

use crate::support::{assert_error, file, node, shop, until};

const PAGES: Map<i64, String> = Map::new("pages");
const LINES: Log<String> = Log::new("lines");

/// Fails on each message, which therefore stays unsent.
#[derive(Default, Serialize, Deserialize)]
struct Wall;

impl Durable for Wall {
    const KIND: &'static str = "wall";
    const MESSAGE_ATTEMPTS: Option<u32> = None;
    type Message = String;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, _: String, _: &mut Turn<Self>) {
        panic!("on purpose");
    }

    fn query(&self, (): ()) {}
}

/// Puts a text wherever a child can store one.
#[derive(Default, Serialize, Deserialize)]
struct Diary(String);

impl Publisher for Diary {
    type Event = String;
}

impl Durable for Diary {
    const KIND: &'static str = "diary";
    const ROWS: bool = true;
    const KEEP_EVENTS: Duration = Duration::from_secs(3_600);
    type Message = (String, usize);
    type Query = ();
    type Reply = String;

    async fn handle(&mut self, (text, messages): (String, usize), ctx: &mut Turn<Self>) -> String {
        ctx.map(PAGES).put(&-7_i64, &text).unwrap();
        ctx.log(LINES).append(&text).unwrap();
        ctx.publish(&text).unwrap();
        ctx.set_alarm(&text, Duration::from_secs(3_600));

        for _ in 0..messages {
            ctx.send::<Wall>("w", text.repeat(200)).unwrap();
        }

        std::mem::replace(&mut self.0, text)
    }

    fn query(&self, (): ()) -> String {
        self.0.clone()
    }
}

async fn start(dir: &TempDir) -> (NodeHandle, Hub) {
    let node = node("n1", None).await;
    let hub = shop(&node, file(dir))
        .durable::<Diary>()
        .durable::<Wall>()
        .start()
        .await
        .unwrap();

    (node, hub)
}

fn diary(hub: &Hub, id: &str) -> DurableRef<Diary> {
    hub.durable_ref(id).unwrap().with_timeout(Duration::from_secs(120))
}

/// How many values in a table contain the word.
fn mentions(dir: &TempDir, table: &str, word: &str) -> usize {
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    let mut statement = database.prepare(&format!("SELECT * FROM {table}")).unwrap();
    let columns = statement.column_count();
    let mut count = 0;
    let mut rows = statement.query([]).unwrap();
    while let Some(row) = rows.next().unwrap() {
        for column in 0..columns {
            if let ValueRef::Blob(bytes) | ValueRef::Text(bytes) = row.get_ref(column).unwrap() {
                count += usize::from(String::from_utf8_lossy(bytes).contains(word));
            }
        }
    }

    count
}

#[tokio::test]
async fn an_erasure_leaves_no_text_of_its_children_in_the_store() {
    let dir = tempdir().unwrap();
    // The first node's entry as a caller later moves to a row, with its reply.
    let (node, hub) = start(&dir).await;
    for _ in 0..2 {
        diary(&hub, "acme:1").call(("secret".into(), 0)).await.unwrap();
    }
    node.shutdown().await;
    let (_node, hub) = start(&dir).await;
    for number in 0..30 {
        diary(&hub, "acme:1")
            .call_once(&format!("secret {number}"), ("secret".into(), 2))
            .await
            .unwrap();
    }
    diary(&hub, "acme:").call_once("secret", ("secret".into(), 1)).await.unwrap();
    diary(&hub, "acme:").delete().await.unwrap();
    diary(&hub, "acme2:1").call(("neighbour".into(), 0)).await.unwrap();

    let durables = hub.durables();
    let mut erasure = Erasure::under("acme:");
    assert_error(durables.erase("diary", &Erasure::under("")).await, ErrorKind::Invalid, "empty");
    assert_error(durables.erase("diary", &Erasure::under("acme")).await, ErrorKind::Invalid, "`acme2`");
    let counted = durables.erase("diary", &erasure).await.unwrap();
    assert_eq!((counted.live, counted.deleted, counted.unsent, counted.next), (1, 1, 61, None));
    assert!(mentions(&dir, "process_hub_rows", "secret") > 60);

    erasure.confirmed = true;
    until("a pass finds no child", async || {
        let page = durables.erase("diary", &erasure).await;
        page.is_ok_and(|page| page.range.is_none() && page.failed.is_empty())
    })
    .await;
    assert_eq!(["process_hub_children", "process_hub_rows"].map(|table| mentions(&dir, table, "secret")), [0, 0]);
    assert_eq!(diary(&hub, "acme2:1").query(()).await.unwrap(), "neighbour");
    assert_eq!(diary(&hub, "acme:1").call_once("secret 29", ("new".into(), 0)).await.unwrap(), "");
}

#[cfg(feature = "json")]
#[tokio::test]
async fn maps_and_logs_are_listed_with_their_keys() {
    use serde_json::json;

    let dir = tempdir().unwrap();
    let (_node, hub) = start(&dir).await;
    diary(&hub, "d").call(("tea".into(), 0)).await.unwrap();
    let log = json!({"log": "lines", "number": 1, "value": "tea", "version": 0});
    let map = json!({"map": "pages", "key": -7, "value": "tea", "version": 0});
    for (name, expected) in [(None, vec![log, map.clone()]), (Some("pages"), vec![map]), (Some("page"), vec![])] {
        let mut lines = Vec::new();
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let page = rows(&hub.durables(), "diary", "d", name, &from).await.unwrap().unwrap();
            lines.extend(page.0);
            next = page.1;
        }
        assert_eq!(lines, expected, "{name:?}");
    }
}
