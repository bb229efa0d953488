//! Reads of the store for subscribers, searches and operators. However many there are, they take few of the store's
//! connections, so they cannot crowd out calls.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Runtime;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use super::Storage;
use crate::locks::lock;
use crate::store::{Loaded, Read, RowPage, RowRead, StoreError, StoreTrouble};

/// How many records are read at once. Each may have 1 MiB.
const BATCH: usize = 64;

type Check = (Read, oneshot::Sender<Result<Loaded, StoreError>>);

pub(crate) struct SideReads {
    storage: Storage,
    /// The reads of records that have yet to leave. `None` while no task sends them.
    queue: Mutex<Option<VecDeque<Check>>>,
    rows: Semaphore,
    searches: Semaphore,
}

impl SideReads {
    pub(crate) fn new(storage: Storage) -> Arc<Self> {
        Arc::new(Self {
            storage,
            queue: Mutex::default(),
            rows: Semaphore::new(2),
            searches: Semaphore::new(2),
        })
    }

    pub(crate) async fn permit_search(&self) -> Option<SemaphorePermit<'_>> {
        self.searches.acquire().await.ok()
    }

    pub(crate) async fn rows(&self, layer: &Layer, read: RowRead) -> Result<RowPage, StoreError> {
        let _permit = self.rows.acquire().await;
        Ok(self.storage.fetch(layer, &[read]).await?.pop().unwrap_or_default())
    }

    /// Reads a record, in one batch with the other reads that are waiting.
    pub(crate) async fn record(self: &Arc<Self>, layer: &Layer, read: Read) -> Result<Loaded, StoreError> {
        let (answer, loaded) = oneshot::channel();
        let is_first = {
            let mut queue = lock(&self.queue);
            let is_first = queue.is_none();
            queue.get_or_insert_default().push_back((read, answer));
            is_first
        };

        if is_first {
            layer.spawn(self.clone().send_queue(layer.clone()));
        }

        loaded
            .await
            .unwrap_or_else(|_| Err(StoreError::new(StoreTrouble::Unreachable, "this node has stopped")))
    }

    async fn send_queue(self: Arc<Self>, layer: Layer) {
        loop {
            let (reads, answers): (Vec<_>, Vec<_>) = {
                let mut queue = lock(&self.queue);
                if let Some(queue) = queue.as_mut() {
                    queue.retain(|(_, answer)| !answer.is_closed());
                }
                queue.take_if(|queue| queue.is_empty());

                let Some(queue) = queue.as_mut() else { return };
                queue.drain(..queue.len().min(BATCH)).unzip()
            };

            match self.storage.load(&layer, &reads).await {
                Ok(loaded) => {
                    for (answer, loaded) in answers.into_iter().zip(loaded) {
                        _ = answer.send(Ok(loaded));
                    }
                }
                Err(error) => {
                    for answer in answers {
                        _ = answer.send(Err(error.clone()));
                    }
                }
            }
        }
    }
}
