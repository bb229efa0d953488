//! A store that has only the methods of the first `StateStore`, and so no rows.

use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::{Due, Listing, Loaded, Read, Scan, Sqlite, StoreError, StoreId, Write, Written};
use process_hub_durable::{ErrorKind, StateStore};
use process_hub_typed::{ChildId, Hub, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::tempdir;

use crate::support::{assert_error, file, node, shop};

struct Plain(Sqlite);

impl StateStore for Plain {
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

/// Counts its calls, with replies so large that ten keys fill its record.
#[derive(Default, Serialize, Deserialize)]
struct Wordy<const ROWS: bool> {
    /// Without a default, a state with no calls cannot be read back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    calls: Vec<()>,
}

impl<const ROWS: bool> Durable for Wordy<ROWS> {
    const KIND: &'static str = "wordy";
    const ROWS: bool = ROWS;
    /// Whether to count the call.
    type Message = bool;
    type Query = ();
    type Reply = (usize, String);

    async fn handle(&mut self, counts: bool, _: &mut Turn<Self>) -> (usize, String) {
        self.calls.extend(counts.then_some(()));
        self.query(())
    }

    fn query(&self, (): ()) -> (usize, String) {
        (self.calls.len(), "x".repeat(100_000))
    }
}

async fn start(store: impl StateStore) -> (NodeHandle, Hub, DurableRef<Wordy<false>>) {
    let node = node("n1", None).await;
    let hub = shop(&node, store).durable::<Wordy<false>>().start().await.unwrap();
    let child = hub.durable_ref("w").unwrap().with_timeout(Duration::from_secs(120));
    (node, hub, child)
}

#[tokio::test]
async fn a_child_that_keys_have_filled_recovers_once_it_has_rows() {
    let dir = tempdir().unwrap();
    let (node, hub, child) = start(Plain(file(&dir))).await;
    for key in 1..=10 {
        assert_eq!(child.call_once(&key.to_string(), true).await.unwrap().0, key);
    }
    assert_error(
        child.call_once("11", true).await,
        ErrorKind::Full,
        "for the keys of its calls and senders: use a store with rows",
    );
    assert_error(
        hub.durables().keep_keys("wordy", Some(Duration::from_secs(59))).await,
        ErrorKind::Invalid,
        "give 60s",
    );
    node.shutdown().await;

    let (_node, hub, child) = start(file(&dir)).await;
    for key in (11..=30).chain(1..=30) {
        assert_eq!(child.call_once(&key.to_string(), true).await.unwrap().0, key);
    }
    assert!(hub.durables().info("wordy", "w").await.unwrap().unwrap().bytes < 2_000);
}

#[tokio::test]
async fn a_kind_with_rows_names_the_stores_that_have_them() {
    let dir = tempdir().unwrap();
    let node = node("n1", None).await;
    let error = shop(&node, Plain(file(&dir)))
        .durable::<Wordy<true>>()
        .start()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("the store has no rows: use SQLite or PostgreSQL"), "{error}");
}

#[tokio::test]
async fn a_state_that_cannot_be_read_back_is_not_stored() {
    let dir = tempdir().unwrap();
    let (_node, _, child) = start(Plain(file(&dir))).await;
    assert_error(child.call(false).await, ErrorKind::Failed, "its state could not be read back");
    assert_eq!(child.call(true).await.unwrap().0, 1);
}
