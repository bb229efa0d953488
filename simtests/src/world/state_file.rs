//! Simulates the file that holds a hub's `SavedState`, such as operators' decisions. A write takes time and may fail.
//! If the host crashes during a write, the write may or may not reach the disk.

use process_hub_core::driver::Input;
use process_hub_core::saved::SavedState;

use super::World;
use super::event::Event;
use super::host::Arrival;
use super::moment::Moment;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// The range of times for a write, in microseconds, on a normal and on a slow disk.
const WRITE_TIMES: (u64, u64) = (200, 10_000);
const SLOW_WRITE_TIMES: (u64, u64) = (1_000, 300_000);
/// The delay before a failed write is repeated, as in the real driver.
const RETRY_DELAY: u64 = 200_000;
/// The key of the random draws for writes of the state file. It keeps them independent of the draws for saves of the
/// declared children.
const RANDOM_KEY: &str = "state";

/// A host's state file, and the writes that have not reached it.
#[derive(Debug, Default)]
pub(crate) struct StateFile {
    /// The encoded state.
    pub(crate) stored: Option<Vec<u8>>,
    /// The last incarnation that has completed a write.
    pub(super) written_in: u32,
    /// The write in progress, with its number.
    writing: Option<(u64, Vec<u8>)>,
    /// The latest write that was requested while another was in progress.
    queued_write: Option<(u64, Vec<u8>)>,
    /// Until this time no write completes, unless the faults end first.
    pub(super) stalled_until: u64,
}

fn decoded(bytes: &[u8]) -> SavedState {
    SavedState::decode(bytes).unwrap_or_else(|error| unreachable!("an encoded state decodes: {error}"))
}

impl World {
    /// Passes the state that is stored on the host's disk, if any, to a node that is about to open its hub. Does
    /// nothing in runs without disks.
    pub(super) fn load_state_file(&mut self, host: HostId) {
        self.observer.truth.saves_states = self.has_disks;
        if !self.has_disks {
            return;
        }
        let last = self.hosts[host].state.stored.as_deref().map(|bytes| Box::new(decoded(bytes)));
        self.step(host, Input::Disk { hub: self.hub_id().clone(), last });
    }

    pub(super) fn persist(&mut self, host: HostId, number: u64, state: &SavedState) {
        let mut bytes = Vec::new();
        if let Err(error) = state.encode(&mut bytes) {
            return self.observer.fail("ROBUST", self.now, format!("a durable state has no encoding: {error}"));
        }
        self.hosts[host].state.queued_write = Some((number, bytes));
        if self.hosts[host].state.writing.is_none() {
            self.begin_write(host, 0);
        }
    }

    /// Begins the next write after `delay`, or repeats the one in progress if there is no other.
    fn begin_write(&mut self, host: HostId, delay: u64) {
        let file = &mut self.hosts[host].state;
        file.writing = file.queued_write.take().or(file.writing.take());
        if file.writing.is_none() {
            return;
        }
        if self.want_moments {
            self.moments.push((host, Moment::Part));
        }
        let (low, high) = if self.slow_disks && !self.healed { SLOW_WRITE_TIMES } else { WRITE_TIMES };
        let takes = self.dice.roll(Occasion::Part, host, RANDOM_KEY).span(low, high);
        self.queue.push(self.now + delay + takes, Event::Persist { host, incarnation: self.hosts[host].incarnation });
    }

    pub(super) fn persist_due(&mut self, host: HostId, incarnation: u32) {
        if !self.is_up(host) || self.hosts[host].incarnation != incarnation {
            return;
        }
        if !self.healed && self.now < self.hosts[host].state.stalled_until {
            self.count("state_write_stalled");
            return self.queue.push(self.now + RETRY_DELAY / 4, Event::Persist { host, incarnation });
        }
        let rate = self.disk_failure_rate / 2;
        if !self.healed && self.dice.roll_for(QuirkKind::SaveFails, rate, Occasion::Save, host, RANDOM_KEY).is_some() {
            self.count("state_write_failed");
            return self.begin_write(host, RETRY_DELAY);
        }
        let Some((number, bytes)) = self.hosts[host].state.writing.take() else { return };
        let state = decoded(&bytes);
        self.notify_oracles(&Seen::StatePersisted { host, promises: state.promised() });
        self.hosts[host].state.stored = Some(bytes);
        self.hosts[host].state.written_in = incarnation;
        self.count("state_written");
        self.begin_write(host, 0);
        self.arrive(host, Arrival::Persisted { number });
    }

    /// On an orderly exit: finishes the last write.
    pub(super) fn persist_on_exit(&mut self, host: HostId) {
        let file = &mut self.hosts[host].state;
        if let Some((_, bytes)) = file.queued_write.take().or(file.writing.take()) {
            file.stored = Some(bytes);
        }
    }

    /// On a crash: the write in progress may have reached the disk, although the node never got its confirmation.
    pub(super) fn interrupt_write(&mut self, host: HostId) {
        self.hosts[host].state.queued_write = None;
        let Some((_, bytes)) = self.hosts[host].state.writing.take() else { return };
        self.count("state_write_interrupted");
        if self.dice.roll(Occasion::Part, host, RANDOM_KEY).coin() {
            self.hosts[host].state.stored = Some(bytes);
        }
    }
}
