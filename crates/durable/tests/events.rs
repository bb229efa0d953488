//! Stored events, on a real node and SQLite.

use std::time::Duration;

use process_hub_durable::backup::Maintenance;
use process_hub_durable::prelude::*;
use process_hub_typed::{EventId, NodeHandle, Publisher, Subscription, Update};
use serde::{Deserialize, Serialize};
use tempfile::{TempDir, tempdir};

use crate::support::{file, node, shop, until};

/// Publishes as many numbers as it is asked to, and stores them for this many seconds.
#[derive(Default, Serialize, Deserialize)]
struct Ticker<const KEEP: u64>(u64);

impl<const KEEP: u64> Publisher for Ticker<KEEP> {
    type Event = u64;
}

impl<const KEEP: u64> Durable for Ticker<KEEP> {
    const KIND: &'static str = "ticker";
    const KEEP_EVENTS: Duration = Duration::from_secs(KEEP);
    type Message = u64;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, count: u64, ctx: &mut Turn<Self>) {
        for _ in 0..count {
            self.0 += 1;
            ctx.publish(&self.0).unwrap();
        }
    }

    fn query(&self, (): ()) {}
}

async fn ticker<const KEEP: u64>(dir: &TempDir) -> (NodeHandle, DurableRef<Ticker<KEEP>>) {
    let node = node("n1", None).await;
    let hub = shop(&node, file(dir)).durable::<Ticker<KEEP>>().start().await.unwrap();
    (node, hub.durable_ref("t").unwrap().with_timeout(Duration::from_secs(120)))
}

/// The next updates, with 0 for a gap.
async fn next(updates: &mut Subscription<u64>, count: usize) -> Vec<u64> {
    let mut values = Vec::new();
    while values.len() < count {
        values.push(
            match tokio::time::timeout(Duration::from_secs(120), updates.next())
                .await
                .unwrap()
                .unwrap()
            {
                Update::Event(_, value) => *value,
                Update::Gap => 0,
            },
        );
    }

    values
}

#[tokio::test]
async fn a_subscriber_resumes_after_a_move() {
    let old = tempdir().unwrap();
    let new = tempdir().unwrap();
    let node = node("n1", None).await;
    let hub = shop(&node, file(&old)).durable::<Ticker<3_600>>().start().await.unwrap();
    let first = hub
        .durable_ref::<Ticker<3_600>>("t")
        .unwrap()
        .with_timeout(Duration::from_secs(120));
    let mut updates = first.subscribe().await.unwrap();
    for _ in 0..3 {
        first.call(100).await.unwrap();
    }
    assert_eq!(next(&mut updates, 2).await, [1, 2]);
    let last = updates.last_event_id().unwrap();
    crate::backup::move_to(&new, &hub, &hub.durables().begin_maintenance(Maintenance::Moved).await.unwrap()).await;
    node.shutdown().await;

    let (_node, ticker) = ticker::<3_600>(&new).await;
    ticker.call(1).await.unwrap();
    assert_eq!(next(&mut ticker.subscribe_after(last).await.unwrap(), 299).await, Vec::from_iter(3..=301));
}

#[tokio::test]
async fn a_subscriber_resumes_after_a_restart() {
    let dir = tempdir().unwrap();
    let (node, first) = ticker::<3_600>(&dir).await;
    let mut updates = first.subscribe().await.unwrap();
    first.call(5).await.unwrap();
    assert_eq!(next(&mut updates, 2).await, [1, 2]);
    let last: EventId = updates.last_event_id().unwrap().to_string().parse().unwrap();
    node.shutdown().await;

    let (_node, ticker) = ticker::<3_600>(&dir).await;
    let mut updates = ticker.subscribe_after(last).await.unwrap();
    ticker.call(1).await.unwrap();
    assert_eq!(next(&mut updates, 4).await, [3, 4, 5, 6]);
    assert_eq!(next(&mut ticker.subscribe_after(0).await.unwrap(), 2).await, [1, 2]);
    let mut other_epoch = ticker.subscribe_after("1-2".parse::<EventId>().unwrap()).await.unwrap();
    assert_eq!(next(&mut other_epoch, 1).await, [0]);
    assert_eq!(other_epoch.last_event_id().map(EventId::number), Some(6));
}

#[tokio::test]
async fn a_slow_subscriber_catches_up_from_the_store() {
    let dir = tempdir().unwrap();
    let (_node, ticker) = ticker::<3_600>(&dir).await;
    ticker.call(1).await.unwrap();

    let mut slow = ticker.subscribe().await.unwrap();
    let mut prompt = ticker.subscribe().await.unwrap();
    for _ in 0..6 {
        ticker.call(1_000).await.unwrap();
        next(&mut prompt, 1_000).await;
    }
    assert_eq!(next(&mut slow, 6_000).await, Vec::from_iter(2..=6_001));
}

#[tokio::test]
async fn events_that_were_not_stored_are_a_gap() {
    let dir = tempdir().unwrap();
    let (node, unstored) = ticker::<0>(&dir).await;
    unstored.call(3).await.unwrap();
    assert_eq!(next(&mut unstored.subscribe_after(1).await.unwrap(), 1).await, [0]);

    node.shutdown().await;
    let (_node, ticker) = ticker::<3_600>(&dir).await;
    ticker.call(2).await.unwrap();
    assert_eq!(next(&mut ticker.subscribe_after(1).await.unwrap(), 3).await, [0, 4, 5]);
}

#[tokio::test]
async fn a_deletion_is_a_gap() {
    let dir = tempdir().unwrap();
    let (_node, ticker) = ticker::<0>(&dir).await;
    let mut updates = ticker.subscribe().await.unwrap();
    ticker.call(2).await.unwrap();
    assert_eq!(next(&mut updates, 2).await, [1, 2]);

    ticker.delete().await.unwrap();
    assert_eq!(next(&mut updates, 1).await, [0]);
    ticker.call(1).await.unwrap();
    assert_eq!(next(&mut updates, 1).await, [1]);
}

#[tokio::test]
async fn a_deletion_ends_the_stored_events() {
    let dir = tempdir().unwrap();
    let (_node, ticker) = ticker::<3_600>(&dir).await;
    ticker.call(2_500).await.unwrap();
    ticker.delete().await.unwrap();
    ticker.call(1).await.unwrap();
    assert_eq!(next(&mut ticker.subscribe_after(0).await.unwrap(), 2).await, [0, 1]);

    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    let rows = || {
        database
            .query_row("SELECT count(*) FROM process_hub_rows", [], |row| row.get::<_, i64>(0))
            .unwrap()
    };
    until("only the new event remains", async || rows() == 1).await;
}

#[cfg(feature = "json")]
#[tokio::test]
async fn the_last_stored_events_are_listed() {
    let dir = tempdir().unwrap();
    let (node, child) = ticker::<3_600>(&dir).await;
    for (more, numbers) in [(0, 0..0), (2, 1..3), (5, 5..8_u64)] {
        child.call(more).await.unwrap();
        let found = node.hubs()[0].durables().recent_events("ticker", "t", 3).await.unwrap();
        assert_eq!(found, Vec::from_iter(numbers.map(|number| (number, number.into()))));
    }
}
