//! Reads of the store on behalf of subscribers. However many there are, they take few of the store's connections, so
//! they cannot crowd out calls.

use std::collections::VecDeque;
use std::sync::Mutex;

use driver::Runtime;
use tokio::sync::{Semaphore, oneshot};

use super::{DurableLayer, lock, one_each};
use crate::store::{Loaded, Read, StateStore, StoreError, StoreTrouble};

/// How many records are read at once. Each may have 1 MiB.
const BATCH: usize = 64;

type Check = (Read, oneshot::Sender<Result<Loaded, StoreError>>);

pub(super) struct Checks {
    /// The reads that have yet to leave. `None` while no task sends them.
    queue: Mutex<Option<VecDeque<Check>>>,
    /// Limits the reads of rows that do not belong to an awake child.
    pub(super) rows: Semaphore,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self { queue: Mutex::default(), rows: Semaphore::new(2) }
    }
}

impl DurableLayer {
    /// Reads a record, in one batch with the other reads that are waiting.
    pub(crate) async fn check(&self, read: Read) -> Result<Loaded, StoreError> {
        let (answer, loaded) = oneshot::channel();
        let is_first = {
            let mut queue = lock(&self.state.checks.queue);
            let is_first = queue.is_none();
            queue.get_or_insert_default().push_back((read, answer));
            is_first
        };
        if is_first {
            self.layer.spawn(self.clone().send_checks());
        }
        loaded.await.unwrap_or_else(|_| Err(StoreError::new(StoreTrouble::Unreachable, "this node has stopped")))
    }

    async fn send_checks(self) {
        loop {
            let (reads, answers): (Vec<_>, Vec<_>) = {
                let mut queue = lock(&self.state.checks.queue);
                queue.iter_mut().for_each(|queue| queue.retain(|(_, answer)| !answer.is_closed()));
                queue.take_if(|queue| queue.is_empty());
                let Some(queue) = queue.as_mut() else { return };
                queue.drain(..queue.len().min(BATCH)).unzip()
            };
            match self.ask_store(self.state.store.load(&reads)).await.and_then(|loaded| one_each(loaded, reads.len())) {
                Ok(loaded) => answers.into_iter().zip(loaded).for_each(|(answer, loaded)| _ = answer.send(Ok(loaded))),
                Err(error) => answers.into_iter().for_each(|answer| _ = answer.send(Err(error.clone()))),
            }
        }
    }
}
