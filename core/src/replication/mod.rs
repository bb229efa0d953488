//! Replication between members: numbered streams of changes, anti-entropy of the declared set, and gossip.

pub(crate) mod apply;
mod broadcast;
pub(crate) mod compare;
pub(crate) mod outbox;
pub(crate) mod pulls;
pub(crate) mod recipients;
mod restore;
mod spread;
pub(crate) mod stream;
pub(crate) mod tombstones;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::hashing::stable_hash;
use crate::id::NodeId;
use crate::protocol::WireSeen;
use crate::time::Time;

/// How far this node is with sending its changes to the other members, and with repairing what it has missed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Replication {
    pub(crate) pulls: pulls::Pulls,
    pub(crate) tombstones: tombstones::Tombstones,
    /// The number of the last start that this node has minted.
    counter: u64,
    op: u64,
    /// The highest epoch of a stream of this node's.
    epoch: u32,
    /// The place of this node's last batch, which under gossip is the same for all members.
    log: u64,
    pace: outbox::Pace,
    /// Members that are sent an acknowledgement at the end of this step.
    acks: Vec<NodeId>,
    /// Members that have yet to be listed some of this node's rows.
    listing: BTreeSet<NodeId>,
    sync_at: Time,
    /// The hash at which the next part to be restored begins, and what the parts before it had seen.
    restored_to: u64,
    restored_context: Vec<WireSeen>,
}

impl Replication {
    pub(crate) fn new(config: &HubConfig, me: &NodeId, now: Time) -> Self {
        let interval = config.synchronization.sync_interval();
        // Members spread their repairs over the interval.
        let share = u32::try_from(stable_hash(me.as_str().as_bytes()) % 1_000).unwrap_or(0);
        Self { sync_at: now + interval * share / 1_000 + interval / 10, ..Self::default() }
    }

    /// The number of this node's last change whose acknowledgement may be waited for.
    pub(crate) fn op(&self) -> u64 {
        self.op
    }

    /// Counts such a change. The caller puts it into the outbox.
    pub(crate) fn count_op(&mut self) {
        self.op += 1;
    }

    /// The number of a new start.
    pub(crate) fn mint(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub(crate) fn sync_at(&self) -> Time {
        self.sync_at
    }

    pub(crate) fn owes_acks(&self) -> bool {
        !self.acks.is_empty()
    }

    /// The next broadcast does not wait, however many there were recently.
    pub(crate) fn hurry(&mut self) {
        self.pace = outbox::Pace::default();
    }

    /// A member is gone.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.pulls.forget(node);
        self.listing.remove(node);
    }
}
