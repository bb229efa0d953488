//! The core's side of a shortcut: lends numbers and the record of a caller, and recalls the calls.

use alloc::boxed::Box;
use core::mem::take;

use super::{OpenCall, RemoteCopy, Shortcut};
use crate::children::calls::call::{Call, Destination};
use crate::children::calls::copies::serves;
use crate::children::calls::{Calls, Routes};
use crate::config::limits;
use crate::driver::CallKey;
use crate::id::{ChildId, Member, RequestId};
use crate::membership::peers::Topology;
use crate::registry::{Key, ME, Registry};
use crate::spec::Role;
use crate::time::Time;
use crate::util::sabotage::InjectedDefect;
use crate::wire::protocol::Phase;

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
    /// See [`Node::lend`](crate::__private::NodeExt::lend).
    pub(crate) fn lend<T>(&mut self, routes: &Routes<'_>, shortcut: &mut Shortcut<T>) -> bool {
        let topology = routes.site;
        let peer = &shortcut.peer;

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

        let first = self.next_number + 1;
        shortcut.lent_numbers = first..first + NUMBERS_PER_LOAN;
        shortcut.core_calls_since_loan = 0;
        self.next_number += NUMBERS_PER_LOAN;

        if shortcut.caller_history.is_none() {
            shortcut.caller_history = self.callers.continuation(peer);
        }
        true
    }

    /// See [`Node::recall`](crate::__private::NodeExt::recall). Leaves the calls to a member that is down in the shortcut.
    pub(crate) fn recall<T>(
        &mut self,
        now: Time,
        topology: &Topology,
        shortcut: &mut Shortcut<T>,
        mut request: impl FnMut(T) -> RequestId,
    ) {
        let peer = &shortcut.peer;

        // The peer's calls to this node.
        let delivered = take(&mut shortcut.delivered);
        if let Some(received) = shortcut.caller_history.take() {
            self.callers.merge(peer, received, delivered.keys().map(|(_, number)| *number));
        }
        for ((sequence, number), deadline) in delivered {
            self.delivered
                .insert((sequence, CallKey { caller: peer.clone(), number }), deadline);
        }

        let cast_bytes = take(&mut shortcut.cast_bytes);
        if cast_bytes > 0 && topology.peers.of(peer).is_some() {
            self.receipts.casts_arrived(now, peer, cast_bytes);
        }

        // This node's calls to the peer.
        if shortcut.sent.is_empty() || topology.peers.of(peer).is_none() {
            return;
        }
        for (number, open) in take(&mut shortcut.sent) {
            let OpenCall { caller, to, copy, payload, options, sent_at } = *open;
            let mut call = Call::to_target(request(caller), to, payload, options, sent_at);
            call.record_sent_remotely(Destination { to: peer.clone(), sequence: copy.sequence, token: copy.token });

            invariant!(!self.open.contains_key(&number), "the core has used the number {number} of a shortcut");
            self.insert_as(number, Box::new(call));
        }
        self.plan_inquiry(now);
    }
}
