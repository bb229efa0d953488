//! Simulates the file that holds a hub's `SavedState`, such as operators' decisions. A write takes time and may fail.
//! If the host crashes during a write, the write may or may not reach the disk.

use process_hub_core::__private::host::saves::{Due, File, Write};
use process_hub_core::Time;
use process_hub_core::saved::SavedState;

use super::{Context, Disk, Moment, Occasion, Task};

/// The range of times for a write, in microseconds, on a normal and on a slow disk.
const WRITE_TIMES: (u64, u64) = (200, 10_000);
const SLOW_WRITE_TIMES: (u64, u64) = (1_000, 300_000);
/// How often a stalled or failed write is looked at, in microseconds.
const POLL_INTERVAL: u64 = 50_000;
/// The key of the random draws for writes of the state file. It keeps them independent of the draws for saves of the
/// declared children.
const RANDOM_KEY: &str = "state";

/// The writes to the state file.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The last incarnation that has completed a write.
    written_in: u32,
    /// The write in progress, with its number.
    current: Option<(u64, Vec<u8>)>,
    /// The driver's schedule for that write.
    schedule: Option<Write>,
    /// The latest write that was requested while another was in progress.
    queued: Option<(u64, Vec<u8>)>,
    /// Until this time no write completes, unless the faults end first.
    stalled_until: u64,
}

fn decoded(bytes: &[u8]) -> SavedState {
    SavedState::decode(bytes).unwrap_or_else(|error| unreachable!("an encoded state decodes: {error}"))
}

impl Disk {
    pub(crate) fn read_state(&self) -> Option<SavedState> {
        self.files.state.as_deref().map(decoded)
    }

    /// Whether the last incarnation has completed a write.
    pub(crate) fn has_own_state(&self) -> bool {
        self.writes.written_in == self.incarnation
    }

    pub(crate) fn stall(&mut self, now: u64, span: u64) {
        self.writes.stalled_until = now.saturating_add(span);
    }

    pub(crate) fn persist(&mut self, cx: &mut Context<'_>, number: u64, state: &SavedState) -> Result<(), String> {
        let mut bytes = Vec::new();
        state
            .encode(&mut bytes)
            .map_err(|error| format!("a durable state has no encoding: {error}"))?;
        self.writes.queued = Some((number, bytes));

        if self.writes.current.is_none() {
            self.begin_write(cx);
        }

        Ok(())
    }

    /// Begins the next write, or repeats the one in progress if there is no other.
    fn begin_write(&mut self, cx: &mut Context<'_>) {
        self.writes.current = self.writes.queued.take().or(self.writes.current.take());
        if self.writes.current.is_some() {
            cx.offer(self.host, Moment::Part);
            let (low, high) = if cx.slow_disks && !cx.healed { SLOW_WRITE_TIMES } else { WRITE_TIMES };
            let takes = cx.dice.roll(Occasion::Part, self.host, RANDOM_KEY).span(low, high);
            self.writes.schedule = Some(Write::begin(Time(cx.now), File::State));
            self.schedule(cx, takes, Task::Persist);
        }
    }

    /// Returns the number and the state of the write that is due, unless that write stalls or fails.
    pub(crate) fn finish_write(&mut self, cx: &mut Context<'_>) -> Option<(u64, SavedState)> {
        let schedule = self.writes.schedule.as_mut()?;
        match schedule.poll(Time(cx.now)) {
            Some(Due::Repeat) => {
                self.begin_write(cx);
                return None;
            }
            Some(Due::LogHang) => cx.count("state_write_hangs"),
            None => {}
        }

        let is_stalled = !cx.healed && cx.now < self.writes.stalled_until;
        cx.count_if(is_stalled, "state_write_stalled");
        if is_stalled || schedule.has_failed() {
            self.schedule(cx, POLL_INTERVAL, Task::Persist);
            return None;
        }

        if self.fails_write(cx, cx.disk_failure_rate / 2, RANDOM_KEY) {
            cx.count("state_write_failed");
            self.writes.schedule.as_mut()?.fail(Time(cx.now));
            self.schedule(cx, POLL_INTERVAL, Task::Persist);
            return None;
        }

        let (number, bytes) = self.writes.current.take()?;
        self.files.state = Some(bytes);
        self.writes.written_in = self.incarnation;
        cx.count("state_written");
        self.begin_write(cx);
        Some((number, self.read_state()?))
    }

    /// On an orderly exit: finishes the last write.
    pub(crate) fn flush_state(&mut self) {
        if let Some((_, bytes)) = self.writes.queued.take().or(self.writes.current.take()) {
            self.files.state = Some(bytes);
        }
    }

    /// On a crash: the write in progress may have reached the disk, although the node never got its confirmation.
    pub(super) fn interrupt_write(&mut self, cx: &mut Context<'_>) {
        self.writes.queued = None;
        let Some((_, bytes)) = self.writes.current.take() else { return };
        cx.count("state_write_interrupted");
        if cx.dice.roll(Occasion::Part, self.host, RANDOM_KEY).coin() {
            self.files.state = Some(bytes);
        }
    }
}
