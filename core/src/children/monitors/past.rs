//! The recent ends that this node's registry has seen. A watch that arrives with a moved watcher catches up from them.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::{Boot, ChildId, NodeId, Pid};
use crate::monitor::{EndReason, WatchMark};
use crate::time::Time;

/// The most ends that a node keeps, and the most reasons that it keeps from other nodes.
const MAX_ENDS: usize = 8_192;
/// Longer than a watcher's state waits for an instance by default.
const MAX_AGE: Duration = Duration::from_secs(900);

/// An instance that has left the registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct End {
    pub(super) pid: Pid,
    pub(super) mark: WatchMark,
    /// False if the instance has only gone from view with its node, and that node has not returned.
    pub(super) is_confirmed: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct PastEnds {
    /// Oldest first. The ends are numbered from `first`.
    ends: VecDeque<(Time, ChildId, End)>,
    first: u64,
    /// The numbers below `indexed`, by child. Only a lookup extends the index, so a hub without watches has none.
    index: BTreeSet<(ChildId, u64)>,
    indexed: u64,
    shared: u64,
    reasons: BTreeMap<Pid, EndReason>,
    reasons_by_age: VecDeque<Pid>,
}

impl PastEnds {
    pub(super) fn push(&mut self, now: Time, id: &ChildId, end: End) {
        self.prune(now, MAX_ENDS - 1);
        self.ends.push_back((now, id.clone(), end));
    }

    fn prune(&mut self, now: Time, most: usize) {
        while self
            .ends
            .front()
            .is_some_and(|(at, ..)| self.ends.len() > most || now.since(*at) > MAX_AGE)
            && let Some((_, id, _)) = self.ends.pop_front()
        {
            self.index.remove(&(id, self.first));
            self.first += 1;
        }
    }

    /// Lets no end on this node count as a loss. Each of its instances is listed again, or the node has removed it.
    pub(super) fn disprove_loss(&mut self, node: &NodeId, boot: Boot) {
        for (.., end) in &mut self.ends {
            if !end.is_confirmed && end.pid.node == *node && end.pid.boot == boot {
                end.is_confirmed = true;
            }
        }
    }

    /// A child's ends, oldest first.
    pub(super) fn of(&mut self, now: Time, id: &ChildId) -> impl DoubleEndedIterator<Item = &End> {
        self.prune(now, MAX_ENDS);
        for number in self.indexed.max(self.first)..self.first + self.ends.len() as u64 {
            let (_, ended_id, _) = &self.ends[(number - self.first) as usize];
            self.index.insert((ended_id.clone(), number));
            self.indexed = number + 1;
        }

        let numbers = self.index.range((id.clone(), 0)..(id.clone(), u64::MAX));
        numbers.map(|(_, number)| &self.ends[(number - self.first) as usize].2)
    }

    /// The sequence numbers of this node's instances that have ended since the last call.
    pub(super) fn take_unshared(&mut self, is_own: impl Fn(&Pid) -> bool) -> Vec<u64> {
        let from = core::mem::replace(&mut self.shared, self.first + self.ends.len() as u64);
        let pids = self
            .ends
            .range(from.saturating_sub(self.first) as usize..)
            .map(|(.., end)| &end.pid);
        pids.filter(|pid| is_own(pid)).map(|pid| pid.sequence).collect()
    }

    pub(super) fn reason(&self, pid: &Pid) -> Option<&EndReason> {
        self.reasons.get(pid)
    }

    pub(super) fn record_reason(&mut self, pid: &Pid, reason: &EndReason) {
        if !self.reasons.contains_key(pid) {
            self.reasons.insert(pid.clone(), reason.clone());
            self.reasons_by_age.push_back(pid.clone());
        }

        if self.reasons.len() > MAX_ENDS
            && let Some(oldest) = self.reasons_by_age.pop_front()
        {
            self.reasons.remove(&oldest);
        }
    }
}
