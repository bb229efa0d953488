//! Spawns the tasks of many new instances a few at a time.
//!
//! A runtime runs its ready tasks in turn. If a takeover spawned tens of thousands at once, the driver and the links
//! would wait behind all of them, and on a slow machine the node's lease would run out meanwhile.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::runtime::wait::yield_now;
use crate::runtime::{AnyRuntime, BoxFuture};

/// The most tasks that are spawned before the runtime's other tasks get a turn.
pub(super) const MAX_BURST: usize = 32;

/// The tasks that wait to be spawned, at most one for each instance. `None` while no task is spawning them.
#[derive(Clone, Default)]
pub(super) struct Launcher(Arc<Mutex<Option<VecDeque<BoxFuture<()>>>>>);

impl Launcher {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting().is_none()
    }

    /// Queues a task. If the launcher was idle, returns the task that empties the queue, which the caller must spawn.
    #[must_use]
    pub(super) fn push(&self, runtime: &AnyRuntime, task: BoxFuture<()>) -> Option<BoxFuture<()>> {
        let mut waiting = self.waiting();
        let was_idle = waiting.is_none();
        waiting.get_or_insert_default().push_back(task);
        was_idle.then(|| Box::pin(self.clone().run(runtime.clone())) as _)
    }

    /// Drops the tasks that have not been spawned.
    pub(super) fn clear(&self) {
        let waiting = self.waiting().take();
        drop(waiting);
    }

    async fn run(self, runtime: AnyRuntime) {
        while let Some(burst) = self.next_burst() {
            for task in burst {
                runtime.spawn(task);
            }
            yield_now().await;
        }
    }

    fn next_burst(&self) -> Option<Vec<BoxFuture<()>>> {
        let mut waiting = self.waiting();
        waiting.take_if(|tasks| tasks.is_empty());
        waiting
            .as_mut()
            .map(|tasks| tasks.drain(..MAX_BURST.min(tasks.len())).collect())
    }

    fn waiting(&self) -> MutexGuard<'_, Option<VecDeque<BoxFuture<()>>>> {
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
