//! Carries out changes of metadata. No change concerns placement, so no child is reconciled.

use crate::coordinator::Hub;
use crate::step::Step;

impl Hub {
    /// Sends and answers a bounded number of the open changes.
    pub(super) fn advance_metadata(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.site.config().full_scan_limit() {
            if self.is_metadata_confirmed() {
                self.metadata.confirm(step, &self.site);
            } else if !self.can_send_metadata() {
                return;
            } else if let Some((key, dot, metadata)) = self.metadata.proceed(step, &self.site, &mut self.outbox) {
                self.merge_metadata(step, &key, dot, &metadata);
            }
        }
    }

    pub(super) fn has_metadata_work(&self) -> bool {
        self.is_metadata_confirmed() || self.can_send_metadata()
    }

    fn can_send_metadata(&self) -> bool {
        !self.metadata.is_empty() && self.metadata.can_proceed(&self.site) && !self.is_congested()
    }

    /// Whether all members have the oldest sent change, and are a quorum where the hub needs one.
    fn is_metadata_confirmed(&self) -> bool {
        self.metadata.awaited_op().is_some_and(|op| {
            !self.site.quorum().is_locked()
                && self.site.is_acked_by_all(op)
                && self.requests.is_replicated(&self.site, op)
        })
    }
}
