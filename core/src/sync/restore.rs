//! Restores the set of declared children: see [`crate::saved`].

use alloc::vec::Vec;
use core::time::Duration;

use crate::config::HubConfig;
use crate::saved::{RestoreError, SavedPart};
use crate::sync::Synchronizer;
use crate::sync::compare::Listing;
use crate::time::Time;

/// How long a joining hub waits for the next part of a restore before it assumes that the driver (the code that reads
/// the saved parts) has given up.
const NEXT_PART_TIMEOUT: Duration = Duration::from_secs(10);

impl Synchronizer {
    /// Whether a joining hub is waiting for further saved parts. It accepts no member meanwhile: the member could
    /// declare children that the saved state records as stopped, or mistake the partly restored state for the whole.
    pub(crate) fn is_restoring(&self) -> bool {
        self.restoring_until.is_some()
    }

    /// Checks that a saved part is the next one for this hub.
    pub(crate) fn accept_part(&mut self, config: &HubConfig, part: &SavedPart) -> Result<(), RestoreError> {
        if part.hub != config.id {
            return Err(RestoreError::OtherHub { hub: config.id.clone(), of: part.hub.clone() });
        }

        let (from, to) = part.range;
        if from > to || (from != 0 && from != self.next_restore_hash) {
            return Err(RestoreError::OutOfOrder { begins: from, expected: self.next_restore_hash });
        }

        self.next_restore_hash = to.wrapping_add(1);
        Ok(())
    }

    /// Turns a saved part into a listing, with the context of all parts so far.
    pub(crate) fn part_to_listing(&mut self, part: SavedPart) -> Listing {
        let SavedPart { range, mut context, origins, entries, assigns, .. } = part;
        if range.0 == 0 {
            // The context of an abandoned restore would count its starts as removed.
            self.restored_context.clear();
        }

        if !self.restored_context.ends_with(&context.seen) {
            self.restored_context.append(&mut context.seen);
        }
        context.seen = core::mem::take(&mut self.restored_context);
        Listing { range, context, origins, dots: Vec::new(), entries, assigns }
    }

    /// Keeps the context of the parts so far for the next part.
    pub(crate) fn keep_restored_context(&mut self, listing: Listing) {
        self.restored_context = listing.context.seen;
    }

    pub(crate) fn await_part(&mut self, now: Time) {
        self.restoring_until = Some(now + NEXT_PART_TIMEOUT);
    }

    pub(crate) fn restore_deadline(&self) -> Option<Time> {
        self.restoring_until
    }

    /// Stops waiting for saved parts. Returns whether this node was waiting.
    pub(crate) fn end_restore(&mut self) -> bool {
        self.restoring_until.take().is_some()
    }

    #[cfg(test)]
    pub(crate) fn restored_context(&self) -> &[crate::wire::protocol::WireSeen] {
        &self.restored_context
    }
}
