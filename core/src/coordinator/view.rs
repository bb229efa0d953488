//! Ends the holds of marks, completes a view, and releases the children that have waited for that.

use crate::coordinator::Hub;
use crate::membership::Membership;
use crate::step::Step;
use crate::step::work::Job;
use crate::time::Time;
use crate::wire::protocol::Phase;

impl Hub {
    /// When this node ends its own hold of a mark, or those of the members.
    #[inline]
    pub(super) fn mark_hold_deadline(&self) -> Option<Time> {
        if self.site.view.is_complete() {
            None
        } else if self.must_hasten_view() {
            Some(Time::ZERO)
        } else {
            self.site.view.mark_held_until()
        }
    }

    /// Sends this node's held mark. If a caller waits, asks the members for their marks too.
    pub(super) fn end_mark_holds(&mut self, step: &mut Step<'_>) {
        if self.site.view.is_mark_held() {
            self.update_membership(step, Membership::send_held_mark);
        }
        if self.must_hasten_view() {
            self.site.membership.request_marks(&mut self.outbox);
        }
    }

    /// Whether a request or a leave may wait for the incomplete view, and this node can shorten that wait now.
    fn must_hasten_view(&self) -> bool {
        let has_requests =
            self.requests.len() > 0 || self.get_or_starts.has_callers() || self.placement.moves().len() > 0;
        let leaves = self.site.phase == Phase::Leaving || self.site.presence().wishes_to_leave();
        (has_requests || leaves) && self.site.can_hasten_view()
    }

    /// The members may have taken this node's children over. They answer a new epoch with their rows, and then a mark.
    pub(super) fn wake_from_stall(&mut self, step: &mut Step<'_>) {
        if !self.site.may_be_taken_over() {
            return;
        }

        self.migrations.heal.node_stalled();
        self.update_membership(step, |membership, update| membership.renew_view(update, membership.view.epoch() + 1));
    }

    /// Completes the view once every member has announced that it installed it, and queues the children that the view
    /// may move.
    pub(super) fn complete_view(&mut self, step: &mut Step<'_>) {
        let is_marked = self.site.awaits_confirmation();
        if is_marked && self.site.quorum().is_leased() {
            // These comparisons take the same round trip as the confirmation.
            self.site.sync.pulls_mut().recheck_newly_met(&self.site.membership.view);
        }

        let may_confirm = is_marked && !self.site.presence().may_have_cofounder(&self.site.peers);
        let is_confirmed = may_confirm && self.update_membership(step, Membership::confirms_view);
        if is_confirmed {
            self.requests.wake_unacked();
            let children = self.site.registry.children_summary(self.site.config().full_scan_limit());
            let ranges = self.site.membership.complete_view(&children);
            self.migrations.note_complete_view(&self.site, &mut self.work);

            let waiting = self.work.take_awaiting_view().into_iter().chain(self.work.take_misplaced());
            self.work.add_ranges(ranges.into_iter().chain(waiting), Job::Reconcile);
            if self.site.config().redundancy.is_several() && self.requests.awaits_starts() {
                // Check every child again: a start request that waits for all copies may need fewer of them in this
                // view.
                self.work.reconcile_all();
            }
        }

        self.site.sync.pulls_mut().clear_newly_met(&self.site.membership.view);

        if self.site.view.is_complete()
            && self.work.is_done()
            && self.site.view.is_redistributing()
            && !self.placement.grants().are_expected()
        {
            self.site.membership.announce_redistributed(step);
        }
    }
}
