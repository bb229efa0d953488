//! Keeps sockets and timers working while user code blocks one of tokio's threads.
//!
//! Only one idle worker waits for sockets and timers. If that worker wakes and runs a task that blocks, the others
//! sleep on. A task from outside wakes one of them, which then takes over the waiting.

use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

/// The longest time for which no worker may poll. Each period costs an idle node one wake-up.
const PERIOD: Duration = Duration::from_millis(250);

/// The origin of the clock by which all nodes of the process find blocking callbacks.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A thread that spawns an empty task once per [`PERIOD`] while a worker is busy. It ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Watchdog {
    _keep: mpsc::Sender<()>,
}

impl Watchdog {
    /// Starts the thread. Without a second worker to wake, the thread only advances the clock.
    pub(crate) fn start(handle: Handle) -> Self {
        let (keep, dropped) = mpsc::channel();
        let metrics = handle.metrics();
        let has_second_worker = metrics.num_workers() > 1;
        // The count is odd while a worker sleeps.
        let is_any_busy =
            move || (0..metrics.num_workers()).any(|at| metrics.worker_park_unpark_count(at).is_multiple_of(2));
        let watch = move || {
            while dropped.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                process_hub_typed::__private::advance_coarse_clock(
                    u32::try_from(ORIGIN.elapsed().as_secs()).unwrap_or(u32::MAX),
                );
                if has_second_worker && is_any_busy() {
                    drop(handle.spawn(async {}));
                }
            }
        };

        if let Err(error) = std::thread::Builder::new().name("hub-watchdog".into()).spawn(watch) {
            crate::log::warn!(
                error = error.to_string(),
                "the watchdog's thread cannot start, so one blocking callback can stall this node: raise the limit on threads"
            );
        }

        Self { _keep: keep }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn timers_fire_while_one_worker_is_blocked() {
        for workers in [2, 8] {
            let tokio = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(workers)
                .enable_all()
                .build()
                .unwrap();
            let _runtime = tokio.block_on(async { crate::Tokio::current() });
            let (release, released) = mpsc::channel();

            let (block, blocks) = mpsc::channel();
            let blocker = tokio.spawn(async move {
                // The worker that waits for timers continues this task.
                sleep(Duration::from_millis(50)).await;
                block.send(()).unwrap();
                released.recv_timeout(Duration::from_secs(60))
            });

            blocks.recv().unwrap();
            tokio.block_on(async { sleep(Duration::from_millis(10)).await });
            let _ = release.send(());
            assert_eq!(tokio.block_on(blocker).unwrap(), Ok(()));
        }
    }
}
