//! Saves the set of declared children, whole or as the changes since the last save: see [`crate::saved`].

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::membership::Membership;
use crate::membership::peers::Presence;
use crate::registry::{Context, ListingPart, RangeStart, Registry};
use crate::saved::changes::{Change, NO_RANGE};
use crate::saved::{SavedPart, Saving};
use crate::step::outbox::OriginTable;
use crate::sync::compare::LISTING_BYTES;
use crate::sync::whole_context;
use crate::wire::protocol::WireContext;

/// The estimated bytes of a part's own fields, and of each incarnation in its context.
const BYTES_PER_HEADER_ITEM: usize = 32;

impl Saving {
    /// Limits this save to the changes since `last`, unless a new snapshot is as cheap or overdue.
    pub(crate) fn follow(&mut self, last: &Saving, registry: &Registry) {
        let is_large = last.size.parts > 1;
        let has_room = last.size.change_bytes < last.size.bytes;
        // Each part of a change has the whole context.
        if last.next_hash.is_some() || !is_large || !has_room || self.contexts.len() > 1 {
            return;
        }

        self.changed = registry.journal().since(last.position);
        if self.is_change() {
            self.size = last.size;
        }
    }
}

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

    let most = membership.config().saved_part_len();
    let header_bytes = BYTES_PER_HEADER_ITEM * (1 + context.seen.len() + context.names.len());
    let (listing, range, change) = if let Some(changed) = &mut saving.changed {
        let (listing, change) = list_changed(registry, changed, most);
        saving.next_hash = saving.next_hash.filter(|_| !change.is_last);
        saving.size.change_bytes += header_bytes + listing.bytes + size_of_val(&change.hashes[..]);
        (listing, NO_RANGE, Some(change))
    } else {
        let listing = registry.listing(from, to, &Context::default(), LISTING_BYTES, most);
        let range = (from, listing.to);
        saving.next_hash = listing.to.checked_add(1);
        saving.size.parts += 1;
        saving.size.bytes += header_bytes + listing.bytes;
        (listing, range, None)
    };

    let mut table = OriginTable::default();
    let entries = listing.unseen.into_iter().map(|start| table.entry(registry, start)).collect();
    let assigns = table.attachments_to_wire(registry, listing.assigned, listing.metadata);
    Some(SavedPart {
        hub: membership.config().id.clone(),
        by: saving.writer.clone(),
        token: membership.quorum().highest_token(),
        lineage: membership.quorum().known().lineage,
        range,
        context,
        origins: table.into_members(),
        entries,
        assigns,
        change,
    })
}

/// Takes about `most` children out of `changed`, and lists their present starts.
fn list_changed(registry: &Registry, changed: &mut Vec<u64>, most: usize) -> (ListingPart, Change) {
    let mut listing = ListingPart::default();
    let mut hashes = BTreeSet::new();
    while hashes.len().max(listing.unseen.len()) < most
        && listing.bytes < LISTING_BYTES
        && let Some(hash) = changed.pop()
    {
        if hashes.insert(hash) {
            for (key, record) in registry.range(&RangeStart::Hash(hash), hash) {
                listing.add(key, record, &Context::default());
            }
        }
    }

    (listing, Change { hashes: hashes.into_iter().collect(), is_last: changed.is_empty() })
}

/// Injects `ClaimLater`: a save to disk records the child starts that this node has seen by now (its causal
/// context), instead of those that it had seen when the save began.
fn inject_claim_later(presence: &Presence, registry: &Registry, context: WireContext) -> WireContext {
    match whole_context(presence, registry).pop_back() {
        Some(now) => WireContext { seen: now.seen, ..context },
        None => context,
    }
}
