//! A host with too little processor time: what its steps cost, and what goes ahead of its backlog.

use process_hub_core::driver::Packet;
use process_hub_core::wire::PREFIX;

use super::World;
use super::host::{Arrival, Process};
use super::net::SocketId;
use super::sockets::SocketEvent;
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
            && this.inbox.front().is_none_or(|next| !next.overtakes())
            && self.hosts[host]
                .process
                .as_ref()
                .and_then(Process::next_timeout)
                .is_some_and(has_waited)
    }

    /// Queues an arrival on a busy host.
    pub(super) fn queue_up(&mut self, host: HostId, arrival: Arrival) {
        let inbox = &mut self.hosts[host].inbox;
        let at = if arrival.overtakes() {
            inbox.iter().take_while(|it| it.overtakes()).count()
        } else {
            inbox.len()
        };
        inbox.insert(at, arrival);
    }

    /// Whether the `nth` frame to a socket goes ahead of its host's backlog. The real driver runs a handshake in a task
    /// of its own, so only the frame that opens the link waits. Later frames stay behind that one.
    pub(super) fn is_urgent(&self, host: HostId, id: SocketId, nth: u64, frame: &[u8]) -> bool {
        let this = &self.hosts[host];
        let has_backlog = this.busy_until > self.now || !this.inbox.is_empty() || this.disk.is_restoring();
        nth <= 1 + u64::from(id.is_accepted)
            || has_backlog
                && self.net.is_used(id)
                && Packet::decode(&frame[PREFIX..]).is_ok_and(|packet| packet.is_urgent())
    }
}

impl Arrival {
    /// As in the real driver, urgent frames, confirmed writes and the links' own work go ahead of timers and other
    /// arrivals.
    pub(super) fn overtakes(&self) -> bool {
        use SocketEvent::{Accepted, Received, Writable};
        matches!(
            self,
            Self::Persisted { .. } | Self::Socket(_, Accepted | Writable | Received { is_urgent: true, .. })
        )
    }
}
