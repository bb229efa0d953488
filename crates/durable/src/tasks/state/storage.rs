//! The hub's store. Each request has a timeout, and each batch must get one result for each of its requests.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Runtime;

use crate::machine::{Config, Control, Controller};
use crate::record::decode_value;
use crate::store::inbox::InboxChange;
use crate::store::{
    AnyStore, InboxStore, IndexStore, Loaded, Read, RowPage, RowRead, RowStore, RowWrite, StateStore, StoreError,
    StoreTrouble, Written,
};

/// How long one request to the store may take.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Storage {
    heads: AnyStore,
    rows: Option<Arc<dyn RowStore>>,
}

/// Awaits a request to the store. A timeout or a panic counts as a failure of the store.
pub(crate) async fn ask<T>(
    layer: &Layer,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    // A handle asks on its caller's thread. A connection that the store opens there must outlive the caller's runtime.
    let mut request = pin!(request);
    let on_node = poll_fn(|cx| {
        let mut polled = Poll::Pending;
        layer.enter(&mut || polled = request.as_mut().poll(cx));
        polled
    });

    let result = layer.guard(STORE_TIMEOUT, on_node).await;
    result.unwrap_or_else(|error| Err(StoreError::new(StoreTrouble::Unreachable, error)))
}

/// Rejects the answer of a faulty store unless it has exactly one result for each request.
pub(crate) fn one_each<T>(results: Vec<T>, requests: usize) -> Result<Vec<T>, StoreError> {
    match results.len() {
        len if len == requests => Ok(results),
        len => Err(StoreError::new(StoreTrouble::Damaged, format!("it gave {len} results for {requests} requests"))),
    }
}

/// Reads a hub's control record. `None` if it is absent or damaged.
pub(crate) async fn stored_control(store: &impl StateStore, hub: &str) -> Result<Option<Control>, StoreError> {
    let Ok(read) = Controller::new(hub, String::new()).map(|it| it.read()) else { return Ok(None) };
    Ok(match store.load(&[read]).await?.pop() {
        Some(Loaded::Found(_, body)) => decode_value(&body).ok(),
        _ => None,
    })
}

fn required<T>(feature: Option<T>, problem: &str) -> Result<T, StoreError> {
    feature.ok_or_else(|| StoreError::new(StoreTrouble::Misconfigured, problem))
}

impl Storage {
    pub(crate) fn new(store: AnyStore) -> Self {
        Self { rows: store.rows(), heads: store }
    }

    pub(crate) fn heads(&self) -> &AnyStore {
        &self.heads
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.rows.is_some()
    }

    fn rows(&self) -> Result<&dyn RowStore, StoreError> {
        required(self.rows.as_deref(), "a child has rows, but `StateStore::rows` gives none")
    }

    pub(crate) fn index(&self) -> Result<&dyn IndexStore, StoreError> {
        required(self.rows.as_deref().and_then(|rows| rows.index()), "`RowStore::index` gives no index")
    }

    pub(crate) fn inbox(&self) -> Result<&dyn InboxStore, StoreError> {
        required(self.rows.as_deref().and_then(|rows| rows.inbox()), "it has no inbox, unlike SQLite and PostgreSQL")
    }

    /// Prepares the rows, and the indexes of the kinds that have one.
    pub(crate) async fn prepare(&self, layer: &Layer, config: &Config) -> Result<(), StoreError> {
        ask(layer, self.rows()?.prepare()).await?;
        for kind in config.kinds.iter().filter(|kind| kind.index_version > 0) {
            ask(layer, self.index()?.prepare(&kind.space)).await?;
        }
        Ok(())
    }

    pub(crate) async fn load(&self, layer: &Layer, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        one_each(ask(layer, self.heads.load(reads)).await?, reads.len())
    }

    pub(crate) async fn fetch(&self, layer: &Layer, reads: &[RowRead]) -> Result<Vec<RowPage>, StoreError> {
        one_each(ask(layer, self.rows()?.read(reads)).await?, reads.len())
    }

    /// Sends a batch of writes to the store, and returns one result for each.
    pub(crate) async fn write(&self, layer: &Layer, writes: Vec<RowWrite>) -> Vec<Written> {
        let len = writes.len();
        let written = ask(layer, async {
            if writes.iter().all(RowWrite::is_plain) {
                let heads: Vec<_> = writes.into_iter().map(|write| write.head).collect();
                return one_each(self.heads.write(&heads).await, len);
            }
            one_each(self.rows()?.write(&writes).await, len)
        });

        written.await.unwrap_or_else(|error| vec![Written::Unknown(error); len])
    }

    pub(crate) async fn control(&self, layer: &Layer) -> Result<Option<Control>, StoreError> {
        ask(layer, stored_control(&self.heads, layer.hub().id().as_str())).await
    }

    pub(crate) async fn change_inbox(&self, layer: &Layer, change: &InboxChange) -> Result<usize, StoreError> {
        ask(layer, self.inbox()?.change_inbox(layer.hub().id().as_str(), change)).await
    }
}
