//! Handles starts of jobs (children that can finish for good) that another member removes before this node has seen
//! them run.
//!
//! A job that finishes removes its own start, and any member may pass that removal on before the job's node has
//! reported that the job ran. The removal then looks like a stop. So this node broadcasts the removal once more, and
//! answers the start request only when all members have acknowledged it: each acknowledgement arrives after all the
//! instances that its sender has reported.

use crate::children::requests::{OpenRequest, Outcome, Requests};
use crate::id::Pid;
use crate::registry::{Dot, Key, Record};
use crate::site::Site;
use crate::wire::protocol::RowState;

impl Requests {
    /// Handles the removal of a declared start. Returns true for a job that a request waits for, and that this node has
    /// not seen run. The removal must then be broadcast again, and its operation passed to
    /// [`Requests::add_uncertain_start`].
    #[must_use]
    pub(crate) fn start_removed(&mut self, site: &Site, key: &Key, dot: Dot, is_job: bool) -> bool {
        self.take_superseded(site, dot);
        if !is_job || !self.awaits_this_start(site, dot) {
            return false;
        }

        let rows = site.registry.record(key).map_or(&[][..], Record::rows);
        let running = rows.iter().find(|row| row.dot() == dot && row.state == RowState::Running);
        if let Some(row) = running {
            self.resolve_with_copy(site, row);
        }

        running.is_none()
    }

    /// Lets [`Requests::record_start_ran`] still change a start's outcome, until all members have acknowledged operation
    /// `op`.
    pub(crate) fn add_uncertain_start(&mut self, counter: u64, op: u64) {
        let Some((number, at)) = self.start_waiters.get(&counter).copied() else { return };
        if let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) {
            start.op = op;
            start.uncertain_outcome_count += 1;
            self.uncertain_starts.insert(counter, (number, at));
        }
    }

    /// Records that a start of this node has run. If the start looked stopped, its outcome is corrected to `Started`.
    pub(super) fn record_start_ran(&mut self, counter: u64, pid: impl FnOnce() -> Pid) {
        let Some((number, at)) = self.uncertain_starts.remove(&counter) else { return };
        if let Some(OpenRequest::Start(start)) = self.open.get_mut(&number)
            && let Some((.., outcome)) = start.slots.get_mut(at)
        {
            *outcome = Outcome::Started([pid()].into());
            start.uncertain_outcome_count -= 1;
            self.touched.insert(number);
        }
    }
}
