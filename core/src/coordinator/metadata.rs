//! Carries out changes of metadata. No change concerns placement, so no child is reconciled.

use crate::coordinator::{Hub, Step};
use crate::protocol::VersionedMetadata;
use crate::registry::{AttachOutcome, Dot, Key};

impl Hub {
    /// Sends and answers a bounded number of the open changes.
    pub(super) fn advance_metadata(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.config.full_scan_limit() {
            if self.is_metadata_confirmed() {
                self.metadata.confirm(step, &self.registry);
            } else if !self.can_send_metadata() {
                return;
            } else if let Some((key, dot, metadata)) = self.metadata.proceed(step, site!(self), &mut self.outbox) {
                self.merge_metadata(step, &key, dot, &metadata);
            }
        }
    }

    pub(super) fn has_metadata_work(&self) -> bool {
        self.is_metadata_confirmed() || self.can_send_metadata()
    }

    fn can_send_metadata(&self) -> bool {
        !self.metadata.is_empty() && self.metadata.can_proceed(site!(self)) && !self.is_congested()
    }

    /// Whether all members have the oldest sent change, and are a quorum where the hub needs one.
    fn is_metadata_confirmed(&self) -> bool {
        self.metadata.awaited_op().is_some_and(|op| {
            !self.quorum.is_locked()
                && topology!(self).is_acked_by_all(op)
                && self.requests.is_replicated(cluster!(self), op)
        })
    }

    /// Applies metadata that this node or another member has written.
    pub(super) fn merge_metadata(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        dot: Dot,
        metadata: &VersionedMetadata,
    ) -> AttachOutcome {
        let taken = self.registry.merge_metadata(key, dot, metadata);
        if taken == AttachOutcome::Applied {
            self.emit_registry_changed(step, &key.id);
        }
        taken
    }
}
