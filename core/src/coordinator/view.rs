//! Completes a view, and releases the children that have waited for that.

use crate::coordinator::Hub;
use crate::membership::Membership;
use crate::step::Step;
use crate::work::Job;

impl Hub {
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
