//! Publishes the claims of starting instances, which must all precede this node's mark of a view.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::registry::Key;
use crate::step::Step;

impl Hub {
    /// Publishes the claims of starting instances, a slice at a time, and then marks the view. The mark announces that
    /// this node has installed the view, and has published all its claims.
    pub(super) fn claim_starting(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.site.view.claim_cursor() else { return };
        if self.site.view.is_mark_held() {
            return;
        }

        let most = self.site.config().children_per_slice();
        let starting = self.site.supervisor.starting_after(from).take(most);
        let starting: Vec<(u64, Key)> = starting.map(|(sequence, key)| (sequence, key.clone())).collect();

        // Only a full slice can have left instances out.
        let is_full = starting.len() == most;
        let cursor = if is_full { starting.last().map(|(last, _)| *last) } else { None };
        reached!(ClaimsInSlices, if cursor.is_some());

        for (_, key) in starting {
            self.publish_row_if_unpublished(&key);
        }
        self.site.membership.claims_published(step.now, &mut self.outbox, cursor);
    }

    /// Whether claims of starting instances remain to be published, and the outbox has room for them.
    pub(super) fn has_claims_to_publish(&self) -> bool {
        self.site.view.claim_cursor().is_some() && !self.site.view.is_mark_held() && !self.outbox.is_full()
    }

    pub(super) fn continue_claiming(&mut self, step: &mut Step<'_>) {
        // A new view has used up this step's share of work.
        if !step.has_new_view && self.has_claims_to_publish() {
            self.claim_starting(step);
        }
    }
}
