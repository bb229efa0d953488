//! Synchronization of the registry: numbered streams of changes, anti-entropy of the declared children, and gossip.

mod acks;
mod broadcast;
mod channel;
pub(crate) mod compare;
mod context;
mod gossip;
pub(crate) mod pulls;
mod recipients;
mod restore;
mod save;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
mod tombstones;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::hashing::stable_hash;
use crate::id::NodeId;
use crate::registry::{Dot, Key, Registry};
use crate::step::outbox::Pace;
use crate::time::Time;
use crate::wire::protocol::WireSeen;
pub(crate) use broadcast::{StreamOrigin, StreamedState};
pub(crate) use channel::Channel;
pub(crate) use context::whole_context;
pub(crate) use gossip::receive_rumor;
pub(crate) use save::save_part;

/// This node's progress in sending its changes to other members, and in repairing the changes that it has missed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Synchronizer {
    pulls: pulls::Pulls,
    tombstones: tombstones::Tombstones,
    /// The counter of the last start that this node created.
    start_counter: u64,
    /// The highest epoch of any outgoing stream.
    stream_epoch: u32,
    /// The position of this node's last batch in its log of changes. Under gossip, a batch has the same log position in
    /// the streams to all members.
    log_position: u64,
    broadcast_pace: Pace,
    acks: acks::OwedAcks,
    /// The members that have not yet been sent the whole listing of this node's instances.
    awaiting_listing: BTreeSet<NodeId>,
    sync_at: Time,
    /// While restoring saved children: the hash at which the next saved part begins. `restored_context` holds the seen
    /// starts that the parts so far have recorded.
    next_restore_hash: u64,
    restored_context: Vec<WireSeen>,
    /// While a joining hub restores its saved children: the time at which it stops waiting for the next saved part.
    restoring_until: Option<Time>,
}

impl Synchronizer {
    pub(crate) fn new(config: &HubConfig, me: &NodeId, now: Time) -> Self {
        let interval = config.synchronization.sync_interval();
        // Offset by node name, so that members do not all run anti-entropy at the same time.
        let share = u32::try_from(stable_hash(me.as_str().as_bytes()) % 1_000).unwrap_or(0);
        Self { sync_at: now + interval * share / 1_000 + interval / 10, ..Self::default() }
    }

    /// Allocates the counter for a new start.
    pub(crate) fn next_start_counter(&mut self) -> u64 {
        self.start_counter += 1;
        self.start_counter
    }

    /// Skips the start counters up to `last`, so that no new start uses them. Returns the highest counter that is now
    /// used or skipped.
    pub(crate) fn skip_counters_to(&mut self, last: u64) -> u64 {
        self.start_counter = self.start_counter.max(last);
        self.start_counter
    }

    pub(crate) fn sync_at(&self) -> Time {
        self.sync_at
    }

    /// Whether a member waits for an acknowledgement from this node.
    pub(crate) fn owes_acks(&self) -> bool {
        self.acks.has_prompt()
    }

    /// When the deferred acknowledgements stop waiting for a broadcast to carry them.
    pub(crate) fn deferred_acks_at(&self) -> Option<Time> {
        self.acks.deadline()
    }

    /// Makes the next flush send the deferred acknowledgements too.
    pub(crate) fn expedite_acks(&mut self) {
        self.acks.expedite();
    }

    /// Drops the comparisons with a member that is gone, and stops sending it the listing of this node's instances.
    pub(crate) fn forget_member(&mut self, node: &NodeId) {
        self.pulls.forget_peer(node);
        self.awaiting_listing.remove(node);
    }

    pub(crate) fn pulls(&self) -> &pulls::Pulls {
        &self.pulls
    }

    pub(crate) fn pulls_mut(&mut self) -> &mut pulls::Pulls {
        &mut self.pulls
    }

    /// Queues a comparison of the declared children with a peer.
    pub(crate) fn compare_with(&mut self, peer: &NodeId) {
        self.pulls.enqueue(peer);
    }

    /// Restarts the comparison with a peer, if one is under way.
    pub(crate) fn restart_comparison(&mut self, peer: &NodeId) {
        self.pulls.restart(peer);
    }

    pub(crate) fn add_tombstone(&mut self, key: &Key, dot: Dot, now: Time) {
        self.tombstones.add(key, dot, now);
    }

    pub(crate) fn drop_closed_tombstones(&mut self, registry: &Registry) {
        self.tombstones.retain(|dot| !registry.is_origin_closed(dot));
    }

    pub(crate) fn prune_tombstones(&mut self, now: Time) {
        self.tombstones.expire(now);
    }
}
