//! Saves and restores the set of declared children: see [`crate::saved`].

use alloc::vec::Vec;
use core::time::Duration;

use crate::config::HubConfig;
use crate::membership::Membership;
use crate::membership::peers::Presence;
use crate::registry::{Context, Registry};
use crate::saved::{RestoreError, SavedPart, Saving};
use crate::step::outbox::OriginTable;
use crate::sync::compare::{LISTING_BYTES, Listing};
use crate::sync::{Synchronizer, whole_context};
use crate::time::Time;
use crate::wire::protocol::WireContext;

/// How long a joining hub waits for the next part of a restore before it assumes that the driver (the code that reads
/// the saved parts) has given up.
const NEXT_PART_TIMEOUT: Duration = Duration::from_secs(10);

/// See [`Hub::save_part`](crate::Hub::save_part).
pub(crate) fn save_part(membership: &Membership, registry: &Registry, saving: &mut Saving) -> Option<SavedPart> {
    let from = saving.next_hash?;
    // If the context needs several parts, those parts are saved ahead of the declared starts.
    let (context, to) = match saving.contexts.len() {
        0 | 1 => (saving.contexts.front().cloned().unwrap_or_default(), u64::MAX),
        _ => (saving.contexts.pop_front().unwrap_or_default(), from),
    };
    let context = if sabotaged!(membership.config(), ClaimLater) {
        inject_claim_later(membership.presence(), registry, context)
    } else {
        context
    };

    let listing = registry.listing(from, to, &Context::default(), LISTING_BYTES, membership.config().saved_part_len());
    saving.next_hash = listing.to.checked_add(1);

    let mut table = OriginTable::default();
    let entries = listing.unseen.into_iter().map(|start| table.entry(registry, start)).collect();
    let assigns = table.attachments_to_wire(registry, listing.assigned, listing.metadata);
    Some(SavedPart {
        hub: membership.config().id.clone(),
        by: saving.writer.clone(),
        token: membership.quorum().highest_token(),
        lineage: membership.quorum().known().lineage,
        range: (from, listing.to),
        context,
        origins: table.into_members(),
        entries,
        assigns,
    })
}

/// Injects `ClaimLater`: a save to disk records the child starts that this node has seen by now (its causal
/// context), instead of those that it had seen when the save began.
fn inject_claim_later(presence: &Presence, registry: &Registry, context: WireContext) -> WireContext {
    match whole_context(presence, registry).pop_back() {
        Some(now) => WireContext { seen: now.seen, ..context },
        None => context,
    }
}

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
