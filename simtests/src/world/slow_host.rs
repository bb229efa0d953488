//! A host with too little processor time: what its steps cost, and what goes ahead of its backlog.

use super::World;
use super::host::{Arrival, Process};
use crate::base::HostId;

/// Emitting this many effects, or looking at this many children, costs as much as taking one input.
const UNITS_PER_INPUT: u64 = 8;
/// How long a host may keep handling queued events before it handles an expired timer, in microseconds. The real driver
/// uses the same limit.
const MAX_TURN_TIME: u64 = 5_000;

impl World {
    /// Keeps a slow host busy for a step that has emitted or looked at `units` effects and children.
    pub(super) fn charge_step_time(&mut self, host: HostId, units: u64, is_tick: bool) {
        let this = &mut self.hosts[host];
        if this.service_time == 0 {
            return;
        }
        this.busy_until =
            this.busy_until.max(self.now) + this.service_time + this.service_time * units / UNITS_PER_INPUT;
        if is_tick {
            this.ticked_at = this.busy_until;
        }
    }

    /// Whether a slow host's timer is so overdue that its driver handles it before further arrivals.
    pub(super) fn is_timer_overdue(&self, host: HostId) -> bool {
        let this = &self.hosts[host];
        let has_waited = |at| this.clock.true_time_of(at).max(this.ticked_at) + MAX_TURN_TIME <= self.now;
        this.service_time > 0
            && this.inbox.front().is_none_or(|next| !self.overtakes(host, next))
            && self.hosts[host].process.as_ref().and_then(Process::next_timeout).is_some_and(has_waited)
    }

    /// Queues an arrival on a busy host.
    pub(super) fn queue_up(&mut self, host: HostId, arrival: Arrival) {
        let (inbox, overtakes) = (&self.hosts[host].inbox, |arrival: &Arrival| self.overtakes(host, arrival));
        let at = if overtakes(&arrival) { inbox.iter().take_while(|it| overtakes(it)).count() } else { inbox.len() };
        self.hosts[host].inbox.insert(at, arrival);
    }

    /// As in the real driver, urgent frames and confirmed writes go ahead of timers and other arrivals.
    fn overtakes(&self, host: HostId, arrival: &Arrival) -> bool {
        match arrival {
            // A frame stays behind the opening of its link.
            Arrival::Frame { link, dir, letter } => {
                letter.message.is_urgent() && self.peer_of(host, *link, *dir).is_some()
            }
            Arrival::Persisted { .. } => true,
            _ => false,
        }
    }
}
