//! Maps, logs and keys in rows, on a real node and SQLite.

use std::collections::HashMap;
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::{ErrorKind, Log, Map, Rows};
use process_hub_typed::{ChildError, Hub, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::{TempDir, tempdir};

use crate::support::{add, assert_error, cart, file, node, shop, start, until};

const SEATS: Map<String, i64> = Map::new("seats");
const HEIGHTS: Map<i64, String> = Map::new("heights");
const LINES: Log<String> = Log::new("lines");

/// A kind with rows, in the release with this `VERSION`.
#[derive(Default, Serialize, Deserialize)]
struct Hall<const VERSION: u32>;

#[derive(Serialize, Deserialize)]
enum Change {
    Book(HashMap<String, i64>),
    /// Removes a seat, adds another, and lists the seats as this turn sees them.
    Swap(String, String),
    Measure(Vec<i64>),
    Say(usize, usize),
    Trim(u64),
    SayAndPanic,
}

#[derive(Serialize, Deserialize)]
enum Question {
    Seats(Vec<String>),
    SeatsAsText,
    HeightsDownFrom(i64),
    Lines(u64, usize),
    LastLines(usize),
}

impl<const VERSION: u32> Durable for Hall<VERSION> {
    const KIND: &'static str = "hall";
    const ROWS: bool = true;
    const VERSION: u32 = VERSION;
    type Message = Change;
    type Query = Question;
    type Reply = String;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> String {
        let result = async {
            match change {
                Change::Book(seats) => seats.iter().try_for_each(|(seat, price)| ctx.map(SEATS).put(seat, price))?,
                Change::Swap(old, new) => {
                    let mut seats = ctx.map(SEATS);
                    let price = seats.get(&old).await.unwrap();
                    seats.remove(&old)?;
                    seats.put(&new, &price)?;
                    return Ok(format!("{:?} {:?}", seats.get(&old).await, seats.range(.., 2).await));
                }
                Change::Measure(heights) => {
                    heights.iter().try_for_each(|it| ctx.map(HEIGHTS).put(it, &String::new()))?
                }
                Change::Say(lines, bytes) => {
                    (0..lines).try_for_each(|_| ctx.log(LINES).append(&"x".repeat(bytes)).map(drop))?
                }
                Change::Trim(first) => ctx.log(LINES).trim(first),
                Change::SayAndPanic => panic!("after line {}", ctx.log(LINES).append(&String::new())?),
            }

            Ok::<_, DurableError>(format!("{:?}", ctx.log(LINES).numbers()))
        };

        result.await.unwrap_or_else(|error| error.to_string())
    }

    fn query(&self, _: Question) -> String {
        String::new()
    }

    async fn query_rows(self, question: Question, rows: &Rows) -> String {
        const AS_TEXT: Map<String, String> =
            Map::new("seats").migrate(|old| Ok::<_, ChildError>(format!("{} EUR", old.read::<i64>()?)));

        fn keys<K: std::fmt::Debug>(entries: Vec<(K, String)>) -> String {
            format!("{:?}", entries.into_iter().map(|(key, _)| key).collect::<Vec<_>>())
        }

        match question {
            Question::Seats(seats) => format!("{:?}", rows.map(SEATS).get_many(&seats).await),
            Question::SeatsAsText => format!("{:?}", rows.map(AS_TEXT).range(.., 9).await),
            Question::HeightsDownFrom(height) => keys(rows.map(HEIGHTS).range_rev(..=height, 3).await),
            Question::Lines(from, limit) => keys(rows.log(LINES).range(from.., limit).await),
            Question::LastLines(limit) => keys(rows.log(LINES).last(limit).await),
        }
    }
}

async fn hall<const VERSION: u32>(dir: &TempDir) -> (NodeHandle, Hub, DurableRef<Hall<VERSION>>) {
    let node = node("n1", None).await;
    let hub = shop(&node, file(dir)).durable::<Hall<VERSION>>().start().await.unwrap();
    let hall = hub.durable_ref("h").unwrap().with_timeout(Duration::from_secs(120));
    (node, hub, hall)
}

fn book<const N: usize>(seats: [(&str, i64); N]) -> Change {
    Change::Book(seats.map(|(seat, price)| (seat.to_owned(), price)).into())
}

fn stored_rows(dir: &TempDir) -> i64 {
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    database
        .query_row("SELECT count(*) FROM process_hub_rows", [], |row| row.get(0))
        .unwrap()
}

#[tokio::test]
async fn a_map_merges_the_turn_with_the_store_and_outlives_its_node() {
    let dir = tempdir().unwrap();
    let (node, _, first) = hall::<0>(&dir).await;
    first.call(book([("a", 1), ("b", 2), ("d", 4)])).await.unwrap();
    first.call(Change::Measure(vec![i64::MIN, -2, -1, 0, 1, 300])).await.unwrap();
    node.shutdown().await;

    let (_node, _, hall) = hall::<0>(&dir).await;
    assert_eq!(hall.call(Change::Swap("a".into(), "c".into())).await.unwrap(), r#"None [("b", 2), ("c", 1)]"#);
    let seats = ["d", "a", &"k".repeat(2_000), "c", "d"].map(String::from).into();
    assert_eq!(hall.query(Question::Seats(seats)).await.unwrap(), "[Some(4), None, None, Some(1), Some(4)]");
    assert_eq!(hall.query(Question::HeightsDownFrom(0)).await.unwrap(), "[0, -1, -2]");
}

#[tokio::test]
async fn a_log_outgrows_a_record_and_is_read_in_pages() {
    let dir = tempdir().unwrap();
    let (_node, hub, hall) = hall::<0>(&dir).await;
    for _ in 0..4 {
        hall.call(Change::Say(8, 100_000)).await.unwrap();
    }

    assert_error(hall.call(Change::SayAndPanic).await, ErrorKind::Failed, "after line 33");
    assert_eq!(hall.call(Change::Trim(3)).await.unwrap(), "3..33");
    assert_eq!(hall.query(Question::Lines(0, 99)).await.unwrap(), "[3, 4, 5]");
    assert_eq!(hall.query(Question::LastLines(2)).await.unwrap(), "[31, 32]");
    assert_eq!(hall.query(Question::Lines(33, 99)).await.unwrap(), "[]");
    assert!(hub.durables().info("hall", "h").await.unwrap().unwrap().bytes < 2_000);
}

#[tokio::test]
async fn changes_over_a_limit_are_refused_by_name() {
    let dir = tempdir().unwrap();
    let (_node, _, hall) = hall::<0>(&dir).await;
    assert!(
        hall.call(Change::Say(1, 300_000))
            .await
            .unwrap()
            .contains("the limit is 262144")
    );

    assert!(
        hall.call(Change::Say(1_001, 1))
            .await
            .unwrap()
            .contains("a turn can change 1000 rows")
    );

    assert!(
        hall.call(book([(&"k".repeat(1_025), 1)]))
            .await
            .unwrap()
            .contains("the key has 1025 bytes")
    );
}

#[tokio::test]
async fn trimmed_and_deleted_rows_leave_the_store() {
    let dir = tempdir().unwrap();
    let (_node, _, hall) = hall::<0>(&dir).await;
    for _ in 0..5 {
        hall.call(Change::Say(1_000, 1)).await.unwrap();
    }

    hall.call(Change::Trim(2_501)).await.unwrap();
    until("the trimmed rows are gone", async || stored_rows(&dir) == 2_500).await;
    hall.delete().await.unwrap();
    assert_eq!(hall.call(Change::Say(2, 1)).await.unwrap(), "1..3");

    until("the deleted rows are gone", async || stored_rows(&dir) == 2).await;
    assert_eq!(hall.query(Question::Lines(0, 9)).await.unwrap(), "[1, 2]");
}

#[tokio::test]
async fn an_old_value_is_converted_and_a_misfit_refuses_the_call() {
    let dir = tempdir().unwrap();
    let (node, _, old) = hall::<0>(&dir).await;
    old.call(book([("a", 7)])).await.unwrap();
    assert_error(old.query(Question::SeatsAsText).await, ErrorKind::Unreadable, "a row in `seats` of version 0");

    node.shutdown().await;
    let (_node, _, new) = hall::<1>(&dir).await;
    assert_eq!(new.query(Question::SeatsAsText).await.unwrap(), r#"[("a", "7 EUR")]"#);
}

#[tokio::test]
async fn keys_move_to_rows_and_are_still_found() {
    let dir = tempdir().unwrap();
    let (node, hub) = start(file(&dir)).await;
    for call in 1..=100 {
        assert_eq!(cart(&hub, "c").ask_once(&format!("key {call}"), add("")).await, Ok(call));
    }
    assert!(hub.durables().info("cart", "c").await.unwrap().unwrap().keys < 20);

    node.shutdown().await;
    let (_node, hub) = start(file(&dir)).await;
    cart(&hub, "c").delete().await.unwrap();

    for call in 1..=100 {
        assert_eq!(cart(&hub, "c").ask_once(&format!("key {call}"), add("")).await, Ok(call));
    }
    assert_eq!(cart(&hub, "c").ask(add("")).await, Ok(1));
}

#[tokio::test]
async fn a_key_of_another_message_is_refused() {
    let dir = tempdir().unwrap();
    let (_node, _, hall) = hall::<0>(&dir).await;
    let seats = |last| book([("a", 1), ("b", 2), ("c", 3), ("d", 4), ("e", last)]);
    for round in 0..40 {
        hall.call_once("first", seats(5)).await.unwrap();
        assert_error(hall.call_once("first", seats(6)).await, ErrorKind::KeyReused, "another message");
        hall.call_once(&format!("pushes the first key out {round}"), Change::Trim(0))
            .await
            .unwrap();
    }

    assert_eq!(hall.query(Question::Seats(vec!["e".into()])).await.unwrap(), "[Some(5)]");
}
