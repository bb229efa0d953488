//! Chooses a relay to a member whose link is cut.

use core::time::Duration;

use super::{FailureDetector, Route};
use crate::hashing::stable_hash;
use crate::id::Member;
use crate::time::Time;

/// How long a relay is avoided after a failure.
const RELAY_BACKOFF: Duration = Duration::from_secs(1);

impl FailureDetector {
    /// How a message reaches `to`. The relay chosen for a member changes only when links open or close, or when a relay
    /// fails.
    pub(crate) fn route(&self, to: &Member) -> Route {
        if self.names.has_link(to) {
            return Route::Direct;
        }
        let Some(target) = self.names.get(&to.node).filter(|name| name.up_incarnation == Some(to.boot)) else {
            return Route::Nowhere;
        };

        let open = |failed: &Time| self.now.since(*failed) >= RELAY_BACKOFF;
        let relays = self.names.linked().filter(|(node, name)| {
            name.link.as_ref().map(|link| link.boot) == name.up_incarnation
                && target.failed_relays.get(*node).is_none_or(open)
        });

        // Each pair of nodes ranks the relays differently, which spreads the load. The ranking is stable, which keeps a
        // stream on one path.
        let mut pair = [0; 24];
        pair[..8].copy_from_slice(&stable_hash(self.me.node.as_str().as_bytes()).to_le_bytes());
        pair[8..16].copy_from_slice(&target.hash.to_le_bytes());

        // Prefer a relay that is known to reach the target, then one that never failed, then the one that failed
        // longest ago. Each failure loses a message, so a node that sends rarely would otherwise take minutes to try
        // all relays.
        let relay = relays.min_by_key(|(node, name)| {
            pair[16..].copy_from_slice(&name.hash.to_le_bytes());
            (
                target.proven_relay.as_ref() != Some(*node),
                target.failed_relays.get(*node).copied(),
                stable_hash(&pair),
            )
        });

        relay.map_or(Route::Nowhere, |(_, name)| Route::Via(name.id.member()))
    }

    /// Records that `via` has relayed a message from `origin`, and so has a link to it.
    pub(crate) fn record_relayed(&mut self, via: &Member, origin: &Member) {
        if let Some(name) = self.names.get_mut(&origin.node) {
            name.record_working_relay(&via.node);
        }
    }

    /// Records that the relay `via` has no link to `to` either.
    pub(crate) fn relay_failed(&mut self, now: Time, via: &Member, to: &Member) {
        self.advance_clock(now);
        if self.names.get(&via.node).is_none() {
            return;
        }

        if let Some(target) = self.names.get_mut(&to.node) {
            target.failed_relays.insert(via.node.clone(), self.now);
            target.proven_relay.take_if(|proven| *proven == via.node);
        }
    }
}
