//! Lets a signal end the process after `run` has returned.
//!
//! tokio never removes a signal handler, and its runtime waits for blocking tasks as `main` returns. Such a process would
//! ignore every signal. The runtime has stopped by then, so a thread with a runtime of its own listens.

use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use process_hub_typed::NodeHandle;
use process_hub_typed::leaving::Signals;

static PROCESS: Mutex<Process> = Mutex::new(Process { presences: 0, last_run: None });
static LISTENER: Once = Once::new();

struct Process {
    presences: usize,
    /// The `run` that has returned last, unless a node has begun since.
    last_run: Option<EndedRun>,
}

#[derive(Clone, Copy)]
struct EndedRun {
    status: i32,
    /// Until when a signal only repeats the one that has stopped the node.
    duplicates_until: Instant,
}

impl Process {
    fn lock() -> MutexGuard<'static, Self> {
        PROCESS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter(&mut self) {
        self.presences += 1;
        self.last_run = None;
    }

    fn note_end(&mut self, run: EndedRun) {
        // Of several nodes that ran side by side, a clean one must not hide another's loss.
        let status = self.last_run.map_or(run.status, |earlier| earlier.status.max(run.status));
        self.last_run = Some(EndedRun { status, ..run });
    }

    /// The status with which a signal at `now` ends the process, if it does.
    fn status_at_signal(&self, now: Instant) -> Option<i32> {
        // An exit would be a crash for the other node.
        if self.presences > 0 {
            return None;
        }

        let run = self.last_run?;
        let is_duplicate = now < run.duplicates_until;
        if is_duplicate { None } else { Some(run.status) }
    }
}

/// A node or a call of `run`. While one exists, no signal ends the process.
pub(super) struct Presence(());

impl Presence {
    pub(super) fn begin() -> Self {
        Process::lock().enter();
        Self(())
    }

    pub(super) fn end_process_at_next_signal(self, status: i32, time_for_duplicates: Duration) {
        Process::lock().note_end(EndedRun { status, duplicates_until: Instant::now() + time_for_duplicates });

        // If the system has no thread to spare, the process still ends once its tasks have.
        LISTENER.call_once(|| drop(std::thread::Builder::new().name("last-signal".into()).spawn(listen)));
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        Process::lock().presences -= 1;
    }
}

/// Keeps a signal from ending the process while `node` runs.
pub(in crate::node) fn keep_process_for(node: NodeHandle) {
    let presence = Presence::begin();
    tokio::spawn(async move {
        node.closed().await;
        drop(presence);
    });
}

fn listen() {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else { return };
    runtime.block_on(async {
        let mut signals = Signals::new();
        loop {
            signals.next().await;

            let status = Process::lock().status_at_signal(Instant::now());
            if let Some(status) = status {
                std::process::exit(status);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_ends_the_process_only_after_its_last_node_and_not_as_a_duplicate() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let last_run = Some(EndedRun { status: 1, duplicates_until: later });

        let mut process = Process { presences: 0, last_run };
        assert_eq!(process.status_at_signal(now), None);
        assert_eq!(process.status_at_signal(later), Some(1));
        assert_eq!(Process { presences: 1, last_run }.status_at_signal(later), None);

        process.note_end(EndedRun { status: 0, duplicates_until: now });
        assert_eq!(process.status_at_signal(now), Some(1));

        // A later node has come and gone, under `leave_on_signal`.
        process.enter();
        process.presences -= 1;
        assert_eq!(process.status_at_signal(later), None);
    }
}
