//! Passes each hub's saved state (a small record of operators' decisions and the like) to the store. Repeats failed
//! writes, and confirms successful ones to the core.

use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::__private::host::saves::{Due, File, Write};
use process_hub_core::Time;
use process_hub_core::driver::Input;
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::saved::SavedState;
use tokio::sync::mpsc;

use crate::event_loop::inbox::Inbox;
use crate::observe::log_backoff::Trouble;
use crate::runtime::AnyRuntime;
use crate::saved::{SavedStateStore, StateWrite, Store, WriteResult};

/// How long a node that is shutting down waits for a write that is still in progress and has not failed.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes the small state that one node keeps on disk for each hub, such as operators' decisions.
pub(crate) struct Persister {
    store: Store,
    results: mpsc::UnboundedSender<WriteResult>,
    /// The latest write of each hub, until the store confirms it. An entry stays even if its hub closes.
    unconfirmed: LiteMap<HubId, UnconfirmedWrite>,
    log_backoffs: LiteMap<HubId, Trouble>,
}

struct UnconfirmedWrite {
    number: u64,
    state: Box<SavedState>,
    schedule: Write,
}

impl Persister {
    /// Creates a persister. Returns `None` if the store cannot keep the hubs' states.
    pub(crate) fn new(store: Store, results: mpsc::UnboundedSender<WriteResult>) -> Option<Self> {
        store.0.states()?;
        Some(Self { store, results, unconfirmed: LiteMap::new(), log_backoffs: LiteMap::new() })
    }

    pub(crate) fn states(&self) -> Option<&dyn SavedStateStore> {
        self.store.0.states()
    }

    /// Loads the saved state of a hub that the node `me` is about to open, as an `Input::Disk` for the core.
    pub(crate) fn load(&self, hub: &HubId, me: &NodeId) -> Input {
        let last = self.store.0.states().and_then(|states| states.load_state(hub));
        if let Some(by) = last.as_ref().map(|state| &state.by().node).filter(|by| *by != me) {
            crate::log::warn!(%hub, %by, "ignoring the hub's saved state, because a node of another name wrote it");
        }
        Input::Disk { hub: hub.clone(), last: last.map(Box::new) }
    }

    pub(crate) fn write(&mut self, now: Time, number: u64, state: Box<SavedState>) {
        let Some(states) = self.store.0.states() else { return };
        let write = UnconfirmedWrite { number, state: state.clone(), schedule: Write::begin(now, File::State) };
        self.unconfirmed.insert(state.hub().clone(), write);
        states.save_state(StateWrite { state, number, results: self.results.clone() });
    }

    /// Handles the result of a write. Returns the confirmation for the core if it has succeeded.
    pub(crate) fn write_finished(
        &mut self,
        now: Time,
        WriteResult { hub, number, result }: WriteResult,
    ) -> Option<Input> {
        let latest = self.unconfirmed.get_mut(&hub).filter(|latest| latest.number == number);
        if let Err(error) = result {
            if let Some(latest) = latest {
                latest.schedule.fail(now);
            }

            if let Some(times) = self.log_backoffs.entry(hub.clone()).or_default().happened(now) {
                crate::log::error!(%hub, error = with_causes(&error, MAX_LEN), times, "the hub's state is not saved; retrying");
            }
            return None;
        }

        if latest.is_some() {
            self.unconfirmed.remove(&hub);
        }
        if let Some(lasted) = self.log_backoffs.get_mut(&hub).and_then(|trouble| trouble.over(now)) {
            crate::log::info!(%hub, seconds = lasted.as_secs(), "the hub's state is saved again");
        }

        Some(Input::Persisted { hub, number })
    }

    /// When `retry_due` next has work to do.
    pub(crate) fn next_due(&self) -> Option<Time> {
        self.unconfirmed.values().map(|write| write.schedule.due_at()).min()
    }

    /// Repeats the writes that have failed, and logs those that hang.
    pub(crate) fn retry_due(&mut self, now: Time) {
        let due = self
            .unconfirmed
            .iter_mut()
            .filter_map(|(hub, write)| Some((hub.clone(), write.schedule.poll(now)?)));
        for (hub, job) in due.collect::<Vec<_>>() {
            match job {
                Due::Repeat => {
                    if let Some(write) = self.unconfirmed.remove(&hub) {
                        self.write(now, write.number, write.state);
                    }
                }
                Due::LogHang => {
                    if self.log_backoffs.entry(hub.clone()).or_default().happened(now).is_some() {
                        crate::log::error!(%hub, "the hub's state is not saved: its disk hangs, or is too slow");
                    }
                }
            }
        }
    }

    /// Waits for the last writes at shutdown. Repeats failed ones until `retry_until`.
    pub(crate) async fn finish(mut self, inbox: &mut Inbox, runtime: &AnyRuntime, retry_until: Time) {
        let until = runtime.now() + LAST_WRITE_TIMEOUT;
        loop {
            let now = runtime.now();
            for result in inbox.take_write_results() {
                self.write_finished(now, result);
            }

            let is_given_up =
                |write: &UnconfirmedWrite| now >= if write.schedule.has_failed() { retry_until } else { until };
            if self.unconfirmed.values().all(is_given_up) {
                break;
            }

            self.retry_due(now);
            runtime.sleep_until(now + Duration::from_millis(2)).await;
        }

        for hub in self.unconfirmed.keys() {
            crate::log::error!(%hub, "the hub's last state is not saved: this node restarts from an earlier one");
        }
    }
}
