//! Simulates hook handlers that send a request while they handle an event. The node receives the request right after
//! the step that emitted the event.

use process_hub_core::config::Distribution;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::ChildId;

use super::World;
use super::act::{Act, Declared, Restarts};
use super::host::Arrival;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;

/// The lowest version that hook handlers give their starts. The versions of ordinary callers stay below it.
const FIRST_VERSION: u64 = 1 << 48;

/// The timeout of a hook handler's request, in microseconds.
const TIMEOUT: u64 = 5_000_000;

/// The first child that an event mentions, if any.
fn child(event: &HookEvent) -> Option<&ChildId> {
    match event {
        HookEvent::PreChildrenStart { children }
        | HookEvent::PreChildrenRedistribution { children, .. }
        | HookEvent::MigrationCompleted { children, .. }
        | HookEvent::HandoverDelivered { children, .. } => children.first(),
        HookEvent::PostChildrenStart { children } => children.first().map(|started| &started.id),
        HookEvent::ChildRegistered { id, .. }
        | HookEvent::ChildUnregistered { id, .. }
        | HookEvent::ChildSuperseded { id, .. }
        | HookEvent::ChildStartFailed { id, .. }
        | HookEvent::MigrationFailed { id, .. } => Some(id),
        _ => None,
    }
}

impl World {
    /// Simulates a hook handler that sometimes sends a start, stop or explain request. The request names either the
    /// event's child or a child with an adjacent number, such as `c5` for `c4`.
    pub(super) fn ask_in_hook(&mut self, host: HostId, event: &HookEvent) {
        let rate = self.child_faults.hook_requests;
        let Some(id) = child(event) else { return };
        let Some(number) = id.as_str().strip_prefix('c').and_then(|digits| digits.parse::<usize>().ok()) else {
            return;
        };
        let Some(mut roll) = self.dice.roll_for(QuirkKind::HookAsks, rate, Occasion::Hook, host, id.as_str()) else {
            return;
        };

        let child = if roll.coin() { number } else { number ^ 1 };
        let id = self.next_request_id();
        let act = match roll.below(3) {
            0 => {
                let declared = Declared {
                    child,
                    version: FIRST_VERSION + id.0,
                    restart: Restarts::Permanent,
                    tagged: false,
                };

                let hub = &self.config.hub;
                let guided = hub.distribution == Distribution::Guided;
                let mapped = if guided { hub.redundancy.copies(self.config.nodes.len()) } else { 0 };
                let check_existing = roll.coin();
                Act::Start {
                    host,
                    children: vec![declared],
                    wait: true,
                    timeout: TIMEOUT,
                    check_existing,
                    rollback: false,
                    mapped,
                }
            }
            1 => Act::Stop { host, children: vec![child], wait: true, timeout: TIMEOUT },
            _ => Act::Explain { host, child },
        };

        if let Some((_, request)) = act.request(self) {
            self.count("hook_asks");
            self.defer_arrival(host, Arrival::Request { id, request });
        }
    }
}
