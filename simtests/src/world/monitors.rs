//! Callers that watch instances, and instances that become idle.

use process_hub_core::driver::{Reply, Request};
use process_hub_core::monitor::{EndReason, WatchFrom};

use super::World;
use super::event::{ChildStep, Event, Task};
use super::host::Arrival;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;

impl World {
    /// Sometimes lets callers on any hosts watch an instance that begins, comes up or ends just now. So a watch may be
    /// ahead of the instance's row, or race with the end. A third of the callers follow the name.
    pub(super) fn draw_monitors(&mut self, host: HostId, sequence: u64) {
        let Some(instance) = self.observer.truth.instance(host, sequence).filter(|_| !self.healed) else { return };
        let child = &instance.id;
        let rate = self.child_faults.watched;
        let Some(mut roll) = self
            .dice
            .roll_for(QuirkKind::Watched, rate, Occasion::Watch, host, child.as_str())
        else {
            return;
        };

        let hub = self.hub_id().clone();
        let id = child.clone();
        let request = match roll.below(3) {
            0 => Request::Watch { hub, id, from: WatchFrom::Now },
            _ => Request::Monitor { hub, id, pid: instance.pid.clone() },
        };
        let up = self.running_hosts();
        for _ in 0..up.len().min(1 + roll.below(3)) {
            let watcher = up[roll.below(up.len())];
            let id = self.next_request_id();
            self.defer_arrival(watcher, Arrival::Request { id, request: request.clone() });
            if roll.below(10) == 0 {
                self.defer_arrival(watcher, Arrival::Cancel { id });
            }
        }
    }

    /// Sometimes gives an instance that has come up an idle time.
    pub(super) fn draw_idle_time(&mut self, host: HostId, sequence: u64) {
        let Some(instance) = self.observer.truth.instance(host, sequence) else { return };
        let child = instance.id.as_str();
        let rate = self.child_faults.idles;
        if let Some(mut roll) = self.dice.roll_for(QuirkKind::Idles, rate, Occasion::Idle, host, child) {
            let event = Event::Task((host, self.hosts[host].incarnation), Task::Child(sequence, ChildStep::Idle));
            self.queue.push(self.now + roll.span(1_000, 20_000_000), event);
        }
    }

    pub(super) fn count_monitor(&mut self, reply: &Reply) {
        let Reply::Ended(outcome) = reply else { return };
        self.count(match outcome {
            Ok(EndReason::Stopped) => "monitor_stopped",
            Ok(EndReason::Failed(_)) => "monitor_failed",
            Ok(EndReason::Moved) => "monitor_moved",
            Ok(EndReason::Idle) => "monitor_idle",
            Ok(EndReason::Lost) => "monitor_lost",
            Ok(EndReason::Unknown) => "monitor_unknown",
            Ok(_) => "monitor_other_reason",
            Err(_) => "monitor_cancelled",
        });
    }
}
