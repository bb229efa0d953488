//! Handles starts of jobs (children that can finish for good) that another member removes before this node has seen
//! them run.
//!
//! A job that finishes removes its own start, and any member may pass that removal on before the job's node has
//! reported that the job ran. The removal then looks like a stop. So this node broadcasts the removal once more, and
//! answers the start request only when all members have acknowledged it: each acknowledgement arrives after all the
//! instances that its sender has reported.

use smallvec::smallvec;

use crate::hub::Hub;
use crate::id::Pid;
use crate::protocol::RowState;
use crate::registry::{Dot, Key, Record, Row};
use crate::requests::{Open, Outcome, Requests};

impl Hub {
    /// Handles another member's removal of a job's start, for which a local request waits.
    pub(crate) fn awaited_job_is_removed(&mut self, key: &Key, dot: Dot) {
        let rows = self.registry.record(key).map_or(&[][..], Record::rows);
        let runs = |row: &&Row| row.dot() == dot && row.state == RowState::Running;
        if let Some(pid) = rows.iter().find(runs).map(|row| self.registry.pid(row)) {
            self.resolve(dot, || Outcome::Started(smallvec![pid]));
        } else {
            self.replication.count_op();
            self.outbox.stop(&self.registry, &key.id, &[dot]);
            self.requests.doubt(dot.counter(), self.replication.op());
        }
    }
}

impl Requests {
    /// Lets [`Requests::has_run`] still change a start's outcome, until all members have acknowledged operation `op`.
    fn doubt(&mut self, counter: u64, op: u64) {
        let Some((number, at)) = self.by_dot.get(&counter).copied() else { return };
        if let Some(Open::Start(start)) = self.open.get_mut(&number) {
            (start.op, start.doubts) = (op, start.doubts + 1);
            self.doubted.insert(counter, (number, at));
        }
    }

    /// Records that a start of this node has run. If the start looked stopped, its outcome is corrected to `Started`.
    pub(super) fn has_run(&mut self, counter: u64, pid: impl FnOnce() -> Pid) {
        let Some((number, at)) = self.doubted.remove(&counter) else { return };
        if let Some(Open::Start(start)) = self.open.get_mut(&number)
            && let Some((.., outcome)) = start.slots.get_mut(at)
        {
            *outcome = Outcome::Started(smallvec![pid()]);
            start.doubts -= 1;
            self.touched.insert(number);
        }
    }
}
