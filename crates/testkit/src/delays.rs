//! Injects [`Fault::Delay`]: something that a child awaits takes long, and still succeeds.
//!
//! [`Fault::Delay`]: crate::Fault::Delay

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::faults::{DrawnEvent, PlannedFault};
use crate::history::ClusterFault;
use crate::notes;
use crate::platform::Task;
use crate::world::{World, lock};

/// A fault takes only one sort of wait in this many. Otherwise a frequent wait would leave no fault for a rare one.
const ONE_SORT_IN: u64 = 3;

#[derive(Default)]
pub(crate) struct Delays {
    /// The faults that have yet to find a wait, by their numbers in the plan.
    armed: BTreeMap<usize, PlannedFault>,
    /// When the last delay ends.
    end: Duration,
}

impl Delays {
    pub(crate) fn disarm(&mut self) {
        self.armed.clear();
    }

    pub(crate) fn are_under_way(&self, now: Duration) -> bool {
        now < self.end
    }
}

impl Cluster {
    /// From its time on, the fault looks for a wait until all faults are over, and at least to the end of their window.
    pub(crate) async fn arm_delay(&self, number: usize, fault: PlannedFault) {
        self.world.platform.sleep_until(self.began_at() + fault.at).await;
        lock(&self.world.delays).armed.insert(number, fault);
        self.world.platform.sleep_until(self.began_at() + self.plan.window.end).await;
    }
}

impl World {
    pub(crate) fn has_armed_delay(&self) -> bool {
        !lock(&self.delays).armed.is_empty()
    }

    /// The delay that strikes a wait of the present task's child, if any. It lasts for at most `limit`.
    ///
    /// `sort` is equal for similar waits, and `awaited` has the words for the story.
    pub(crate) fn delay(&self, machine: usize, sort: &str, awaited: impl Display, limit: Duration) -> Option<Task> {
        if limit.is_zero() || notes::current_owner().is_none() {
            return None;
        }

        let mut delays = lock(&self.delays);
        let takes_sort = |fault: &PlannedFault| fault.choose(sort).is_multiple_of(ONE_SORT_IN);
        let (number, fault) = delays.armed.extract_if(.., |_, fault| takes_sort(fault)).next()?;
        let span = fault.duration.min(limit);
        delays.end = delays.end.max(self.now() + span);
        drop(delays);

        let mut log = lock(&self.log);
        log.struck_faults.insert(DrawnEvent::Delay(number), fault.family);
        log.has_tested_children = true;
        drop(log);

        self.record_fault(ClusterFault::Disturbance);
        let line = format!("{} waits {:.2} s longer for {awaited}.", self.actor(machine), span.as_secs_f64());
        self.log_strike(machine, DrawnEvent::Delay(number), line);
        Some(self.sleep(span))
    }
}
