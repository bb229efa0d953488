//! A node that begins alone may have missed its cluster. Its starts and instances then duplicate children that have
//! been running there, so they must lose when the two meet (`docs/ALGORITHM.md`, "A node that began alone").

use crate::hub::Hub;
use crate::id::{Boot, NodeId};
use crate::registry::{Dot, Row};
use crate::time::Time;

/// The first protocol version whose hellos name the instances that were started alone.
const SINCE: u16 = 4;

/// The lowest counter of a start that is declared alone. Ordinary counters, which begin at 1, never get this high.
const FIRST_COUNTER: u64 = Dot::END / 2;

/// Whether this node has met another node in the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Company {
    /// The node has been alone since it opened the hub at this time.
    NotSince(Time),
    /// The node has met another. `lone` is the sequence of the last instance that it started before then.
    Met { lone: u64 },
}

/// The counter of a start that is declared alone, `millis` after the boot. It follows the wall clock if the boot does
/// (milliseconds, shifted by 20 bits), so the earlier of two lone nodes' starts wins.
fn lone_counter(boot: Boot, millis: u128) -> u64 {
    let elapsed = u64::try_from(millis << 4).unwrap_or(u64::MAX).min(FIRST_COUNTER / 4);
    FIRST_COUNTER + (boot.min(Boot::MAX).0 >> 16) + elapsed
}

impl Hub {
    /// If this node has met no other, makes its next starts lose against those of a cluster. In every release the start
    /// with the lowest counter wins, so this node skips to a high counter.
    pub(crate) fn rank_lone_starts(&mut self, now: Time, origin: u16) {
        let Company::NotSince(opened) = self.part.company else { return };
        let skipped = self.replication.skip_to(lone_counter(self.part.pid_boot, now.since(opened).as_millis()));
        // The skipped counters count as seen, which keeps the context free of gaps on all nodes.
        self.registry.see_upto(origin, skipped);
    }

    /// Records that this node has accepted another's hello.
    pub(crate) fn end_solitude(&mut self) {
        if let Company::NotSince(_) = self.part.company {
            self.part.company = Company::Met { lone: self.supervisor.last_sequence() };
        }
    }

    /// The sequence of the last instance that this node started alone, for its hellos; 0 if there is none.
    pub(crate) fn lone_for_hello(&self) -> u64 {
        if self.options.max_protocol < SINCE { 0 } else { self.last_lone() }
    }

    fn last_lone(&self) -> u64 {
        match self.part.company {
            Company::NotSince(_) => self.supervisor.last_sequence(),
            Company::Met { lone } => lone,
        }
    }

    /// Forgets which instances were started alone, because this node and a member have lost each other. Further
    /// duplicates come from takeovers, and the instances of a cluster's founder must not lose to those.
    pub(crate) fn forget_lone_instances(&mut self) {
        if let Company::Met { lone } = &mut self.part.company {
            *lone = 0;
        }
        self.peers.values_mut().for_each(|peer| peer.lone = 0);
    }

    /// The boot of `node`, if it started the instance of `row` before it had met another node. Always `None` with
    /// leases, where tokens show which instance is the later one.
    pub(crate) fn started_alone(&self, node: &NodeId, row: &Row) -> Option<Boot> {
        let (lone, boot) = match self.peers.get(node) {
            Some(peer) => (peer.lone, peer.minted),
            None => (self.last_lone(), self.part.pid_boot),
        };
        (lone > 0 && row.sequence <= lone && !self.config.partition.is_leased()).then_some(boot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_counters_follow_the_wall_clock() {
        let boot = |millis: u64| Boot((1_800_000_000_000 + millis) << 20);
        assert!(lone_counter(boot(0), 5_000) < lone_counter(boot(4_000), 1_001));
        assert!(lone_counter(boot(0), 5_000) > lone_counter(boot(4_000), 999));
        assert!(lone_counter(Boot(u64::MAX), u128::from(u64::MAX)) <= Dot::END - (1 << 45));
    }
}
