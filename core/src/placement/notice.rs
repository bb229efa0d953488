//! Gives the user's handlers notice of a move, and holds the move until they have run or their time is up. The instance
//! keeps serving and its grant stays valid meanwhile, as when a busy instance defers its move.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::driver::{Effect, StopReason};
use crate::hook::TopologyChange;
use crate::id::{ChildId, NodeId};
use crate::placement::Placement;
use crate::registry::Key;
use crate::site::Site;
use crate::site::supervision::Supervisor;
use crate::step::Step;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::Act;

type Instances = Vec<(ChildId, u64)>;

/// The notices of moves, at most one for each local instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MoveNotices {
    /// How long a move waits. Zero if no handler runs before moves.
    timeout: Duration,
    by_instance: BTreeMap<u64, Notice>,
    due: BTreeSet<(Time, u64)>,
    /// The notices of this step, by target and cause.
    unsent: SmallMap<(NodeId, Option<TopologyChange>), Instances>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Notice {
    WaitUntil(Time),
    /// The move may go ahead, and may be retried without another notice.
    Done,
}

impl MoveNotices {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(until, _)| *until)
    }

    /// Whether the handlers for this instance's move are still running.
    pub(super) fn delays_move(&self, sequence: u64) -> bool {
        matches!(self.by_instance.get(&sequence), Some(Notice::WaitUntil(_)))
    }

    pub(super) fn forget_instance(&mut self, sequence: u64) {
        if let Some(Notice::WaitUntil(until)) = self.by_instance.remove(&sequence) {
            self.due.remove(&(until, sequence));
        }
        invariant!(self.due.len() <= self.by_instance.len(), "a timer has outlived its notice");
    }
}

impl Placement {
    pub(crate) fn set_notice_timeout(&mut self, limit: Duration) {
        self.notices.timeout = limit;
    }

    /// Whether `act` is a move of the running instance that must wait for the handlers. Gives notice the first time.
    pub(crate) fn awaits_handlers(
        &mut self,
        now: Time,
        site: &Site,
        key: &Key,
        sequence: u64,
        act: Option<&Act>,
    ) -> bool {
        let moves = matches!(act, Some(Act::Keep { yields: false } | Act::HandOver(..) | Act::End(StopReason::Moved)));
        match self.notices.by_instance.get(&sequence).copied() {
            // An autonomous owner starts its copy without waiting, which turns the move into the end of a surplus copy.
            Some(Notice::WaitUntil(_)) => moves || act == Some(&Act::End(StopReason::Superseded)),
            Some(Notice::Done) => {
                if !moves && site.view.is_complete() && self.decision(site, key).is_at_rest() {
                    // The move was cancelled, so the next move gets a new notice.
                    self.notices.forget_instance(sequence);
                }
                false
            }
            None if !moves || self.notices.timeout.is_zero() => false,
            None => {
                let Some(node) = site.successor(key) else { return false };
                let MoveNotices { timeout: limit, by_instance: given, due, unsent } = &mut self.notices;
                given.insert(sequence, Notice::WaitUntil(now + *limit));
                due.insert((now + *limit, sequence));
                unsent
                    .entry((node, site.view.topology_change()))
                    .or_default()
                    .push((key.id.clone(), sequence));
                true
            }
        }
    }

    /// Emits the notices of this step.
    pub(crate) fn emit_notices(&mut self, step: &mut Step<'_>) {
        if self.notices.unsent.is_empty() {
            return;
        }

        for ((node, cause), instances) in core::mem::take(&mut self.notices.unsent) {
            step.fx
                .push(Effect::BeforeMove { hub: step.hub.clone(), cause, node, instances });
        }
    }

    /// Lets an instance move, if it waits for the handlers.
    pub(crate) fn end_notice(&mut self, step: &mut Step<'_>, supervisor: &Supervisor, sequence: u64) {
        if self.notices.delays_move(sequence) {
            self.notices.forget_instance(sequence);
            self.notices.by_instance.insert(sequence, Notice::Done);
            if let Some(local) = supervisor.get(sequence) {
                step.queue_reconcile(&local.key);
            }
        }
    }

    pub(crate) fn expire_notices(&mut self, step: &mut Step<'_>, site: &Site) {
        for _ in 0..site.config().children_per_slice() {
            let Some(&(_, sequence)) = self.notices.due.first().filter(|(until, _)| *until <= step.now) else { return };
            self.end_notice(step, &site.supervisor, sequence);
        }
    }
}
