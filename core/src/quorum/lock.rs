//! Decides when the hub locks and unlocks, and when this node may mark the view that it has installed.

use super::{Progress, Quorum};
use crate::config::Partition;
use crate::id::Member;
use crate::membership::view::View;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Mark, Standing};

/// A change in whether this node may serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockChange {
    Locked,
    Unlocked,
}

impl Quorum {
    /// Locks if this node may no longer serve, or unlocks if it may serve again.
    pub(crate) fn update_lock(&mut self, now: Time) -> Option<LockChange> {
        if self.partition == Partition::Divergence && !self.locked {
            return None;
        }

        self.lease.expire(now);
        match (self.may_serve(now), self.locked) {
            (false, false) => {
                reached!(LockByLease, if self.votes_needed().is_some_and(|needed| self.connected_count >= needed));
                self.locked = true;
                // The members may act on the lock, so only votes that are given after it may unlock the hub.
                self.lease.clear();
                Some(LockChange::Locked)
            }
            (true, true) if sabotaged!(self.defect, NeverUnlock) && self.progress == Progress::HeldQuorum => None,
            (true, true) => {
                invariant!(!self.must_confirm() || self.lease.is_held(now), "[lock] the hub unlocks without a lease");
                self.locked = false;
                Some(LockChange::Unlocked)
            }
            _ => None,
        }
    }

    /// This node's mark of the installed view, once it is sent.
    pub(crate) fn own_mark(&self) -> Option<Mark> {
        self.own_mark
    }

    /// Withdraws the mark, because another view is installed.
    pub(crate) fn unmark(&mut self) {
        self.own_mark = None;
        // This timer would mark the next view before its claims are published.
        self.mark_at = None;
        self.abstains_until = None;
    }

    /// Marks the view, but only once nothing can still run on a lease that this node has granted to a node outside it
    /// (rule V2 in `docs/internals/placement.md`). Until then it returns `None`, and sets a timer.
    ///
    /// The grants of an earlier incarnation delay no mark: each restart begins their fences again, and a quorum of
    /// other members may know better. This node abstains instead.
    pub(crate) fn mark(&mut self, now: Time, view: &View) -> Option<Mark> {
        self.mark_at = self.lease.fenced_at(now, |member| view.has_member(member));
        let fenced_at = self.lease.last_fence_end(|member| !view.has_member(member));
        if sabotaged!(self.defect, ForgetGrants) {
            self.mark_at = None;
        } else if self.mark_at.is_some() {
            reached!(MarkAwaitsFence);
            return None;
        } else {
            self.abstains_until = fenced_at;
        }

        self.own_mark = Some(view.mark(self.known().ballot));
        self.own_mark
    }

    /// Whether this node has marked the view, but withholds its vote to confirm it.
    pub(super) fn abstains(&self) -> bool {
        self.abstains_until.is_some()
    }

    /// Ends the abstention once it is due. Returns the members whose lease requests are to be answered again, each with
    /// its round.
    pub(crate) fn end_abstention(&mut self, now: Time, view: &View) -> Option<SmallMap<Member, u64>> {
        self.abstains_until.take_if(|until| *until <= now)?;
        // This drops the grants that have run out. A change of settings may have made the others last longer.
        self.lease.fenced_at(now, |member| view.has_member(member));
        self.abstains_until = self.lease.last_fence_end(|member| !view.has_member(member));
        Some(self.take_owed_answers())
    }

    /// Whether this node may yet place children, and its own mark still waits for a fence. A node that needs no lease
    /// itself may have granted leases to others.
    pub(crate) fn owes_mark(&self) -> bool {
        self.mark_at.is_some() && !self.lease.is_released()
    }

    pub(crate) fn is_mark_due(&self, now: Time) -> bool {
        self.mark_at.is_some_and(|at| at <= now)
    }

    /// Forgets the losses that no longer count. Returns false if the rule counts none.
    pub(crate) fn expire_losses(&mut self, now: Time) -> bool {
        let counts_losses = matches!(self.partition, Partition::DynamicQuorum { .. });
        if counts_losses {
            self.memory.expire_losses(now);
        }
        counts_losses
    }

    /// Ends the wait after a restart, if the leases that an earlier incarnation may have granted have expired.
    pub(crate) fn end_restart_wait(&mut self, now: Time) {
        // During the wait, a lease may last that this node has granted and forgotten.
        if self.standing == Standing::Waiting && self.restart_wait_until <= now {
            self.standing = Standing::Waited;
        }
    }
}
