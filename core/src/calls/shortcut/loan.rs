//! The core's side of a shortcut: lends numbers and the record of a caller, and recalls the calls.

use alloc::boxed::Box;
use core::mem::take;

use smallvec::smallvec;

use super::{OpenCall, RemoteCopy, Shortcut};
use crate::calls::send::serves;
use crate::calls::{Call, Calls, Destination, Routes};
use crate::config::limits;
use crate::driver::CallKey;
use crate::id::{ChildId, Member, RequestId};
use crate::peers::Topology;
use crate::protocol::Phase;
use crate::registry::{Key, ME, Registry};
use crate::request::Target;
use crate::requests::Caller;
use crate::sabotage::InjectedDefect;
use crate::spec::Role;
use crate::time::Time;

/// How many call numbers a shortcut gets at a time. The unused ones are skipped.
const NUMBERS_PER_LOAN: u64 = 1 << 16;
/// The most open calls of local callers in one shortcut, which bounds the work of a recall.
const MAX_OPEN_CALLS: usize = 8_192;

impl RemoteCopy {
    /// The copy that a new call to this child goes to, and its member; `None` unless that is another member.
    pub(crate) fn of<'a>(registry: &'a Registry, id: &ChildId) -> Option<(&'a Member, Self)> {
        let rows = registry.record(&Key::new(id))?.rows().iter();
        let active = rows.filter(|row| row.role == Role::Active && serves(row, registry));
        let row = active.min_by_key(|row| row.host != ME).filter(|row| row.host != ME)?;
        let copy = Self { boot: registry.pid(row).boot, sequence: row.sequence, token: row.token };
        Some((&registry.host(row.host).member, copy))
    }
}

impl Calls {
    /// See [`Node::lend`](crate::Node::lend).
    pub(crate) fn lend<T>(&mut self, routes: &Routes<'_>, shortcut: &mut Shortcut<T>) -> bool {
        let (topology, peer) = (routes.site, &shortcut.peer);
        let is_ready = topology.phase == Phase::Ready && !routes.site.quorum().is_locked();
        // The shortcuts share one half of the limit on open requests, for as long as the core needs only the other.
        let half = limits::OPEN_REQUESTS / 2;
        let has_room = self.len() + routes.other_request_count < half && self.next_number < u64::MAX / 2;
        // A shortcut would hide a deliberate defect from the check that must find it.
        let is_sound = self.defect == InjectedDefect::default();
        let is_reachable = topology.view.has_member(peer) && topology.can_call(peer);
        if shortcut.is_closed || !(is_ready && has_room && is_sound && is_reachable) {
            return false;
        }
        shortcut.max_sent = MAX_OPEN_CALLS.min(half / topology.peers.len());
        shortcut.version = topology.protocol_with(&peer.node);
        (shortcut.lent_numbers, shortcut.core_calls_since_loan) =
            (self.next_number + 1..self.next_number + 1 + NUMBERS_PER_LOAN, 0);
        self.next_number += NUMBERS_PER_LOAN;
        if shortcut.caller_history.is_none() {
            shortcut.caller_history = self.callers.continuation(peer);
        }
        true
    }

    /// See [`Node::recall`](crate::Node::recall). Leaves the calls to a member that is down in the shortcut.
    pub(crate) fn recall<T>(
        &mut self,
        now: Time,
        topology: &Topology,
        shortcut: &mut Shortcut<T>,
        mut request: impl FnMut(T) -> RequestId,
    ) {
        let (peer, delivered) = (&shortcut.peer, take(&mut shortcut.delivered));
        if let Some(received) = shortcut.caller_history.take() {
            self.callers.merge(peer, received, delivered.iter().map(|(_, number)| *number));
        }
        for (sequence, number) in delivered {
            self.delivered.insert((sequence, CallKey { caller: peer.clone(), number }));
        }
        if shortcut.sent.is_empty() || topology.peers.of(peer).is_none() {
            return;
        }
        for (number, open) in take(&mut shortcut.sent) {
            let OpenCall { caller, to, copy, payload, options, sent_at } = *open;
            let (key, pid) = match to {
                Target::Child(id) => (Key::new(&id), None),
                Target::Pid(id, pid) => (Key::new(&id), Some(pid)),
            };
            let caller = Some(Caller::Driver(request(caller)));
            let sent = smallvec![Destination { to: peer.clone(), sequence: copy.sequence, token: copy.token }];
            let call =
                Call { sent_to: sent, is_remote: true, ..Call::new(caller, key, pid, payload, options, sent_at) };
            invariant!(!self.open.contains_key(&number), "the core has used the number {number} of a shortcut");
            self.deadlines.insert((call.deadline, number));
            self.open.insert(number, Box::new(call));
        }
        self.plan_inquiry(now);
    }
}
