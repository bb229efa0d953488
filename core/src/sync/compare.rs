//! Anti-entropy: two members compare their sets of declared children. The asker adds the starts that it lacks, and
//! drops those that the answerer has removed. The asker drives the exchange, and the answerer keeps no state.

use alloc::vec::Vec;
use core::time::Duration;

use crate::config::{HubConfig, limits};
use crate::id::{Member, NodeId};
use crate::membership::Membership;
use crate::membership::peers::Presence;
use crate::registry::{BUCKETS, Context, Key, Registry};
use crate::step::Step;
use crate::step::outbox::{OriginTable, Outbox, resolve};
use crate::sync::Synchronizer;
use crate::sync::context::{cover_starts_at, names_of, wire_context};
use crate::sync::recipients::choose;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, Phase, WireAttached, WireContext, WireDot, WireEntry};

/// The size in bytes at which a listing of declared children is cut off. The last entry may exceed it by
/// [`limits::SPEC`].
pub(crate) const LISTING_BYTES: usize = 192 << 10;

/// The most members that a node compares with in one sync interval, unless gossip sets the number.
const MAX_COMPARISONS: usize = 12;

/// One request spans several ranges that differ, as long as it covers about this many children. That saves round trips.
const CHILDREN_PER_REQUEST: u64 = 256;

/// A received listing: a peer's declared starts in one hash range.
pub(crate) struct Listing {
    pub(crate) range: (u64, u64),
    pub(crate) context: WireContext,
    pub(crate) origins: Vec<Member>,
    pub(crate) dots: Vec<WireDot>,
    pub(crate) entries: Vec<WireEntry>,
    pub(crate) assigns: WireAttached,
}

/// The result of applying a listing.
pub(crate) struct AppliedListing {
    /// The last hash that was processed.
    pub(crate) to: u64,
    /// How many of the listed starts this node had not seen before.
    pub(crate) unseen_before: usize,
    /// How many listed starts are still unseen, because the listing had their ids but not their specs.
    pub(crate) still_unseen: usize,
}

pub(crate) fn answer_pull(
    step: &mut Step<'_>,
    presence: &Presence,
    registry: &Registry,
    from: &Member,
    round: u32,
    (root, incarnations_digest): (u64, u64),
) {
    let names = presence.incarnations().list_for_round(round);
    let listed = names.iter().map(|incarnation| &incarnation.member.node);
    let mut context =
        wire_context(presence, registry, round, |incarnation| registry.is_origin_referenced(incarnation), listed);
    if incarnations_digest != presence.incarnations().digest() {
        context.names = names;
    }

    let body = if root == registry.digest() {
        HubMessage::Same { round, context }
    } else {
        HubMessage::Digests { round, context, buckets: registry.digests() }
    };
    step.send(from, body);
}

/// The hash ranges in which the declared children differ from those with the digests `theirs`.
pub(crate) fn differing_ranges(registry: &Registry, theirs: &[u64]) -> Vec<(u64, u64)> {
    let ours = registry.digests();
    let differing = (0..BUCKETS).filter(|&at| ours[at] != theirs[at]).map(Registry::bucket_range);
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for (first, last) in differing {
        match ranges.last_mut() {
            Some((_, end)) if end.checked_add(1) == Some(first) => *end = last,
            _ => ranges.push((first, last)),
        }
    }

    ranges
}

/// Lists the declared starts in a range, with the specs that the asker has not seen.
pub(crate) fn list_range(
    config: &HubConfig,
    presence: &Presence,
    registry: &Registry,
    round: u32,
    (first, last): (u64, u64),
    asker: &Context,
) -> HubMessage {
    let mut part = registry.listing(first, last, asker, LISTING_BYTES, config.children_per_slice().div_ceil(2));
    // Partitions can leave one child with many starts. Those that do not fit are sent as ids without specs, and the
    // asker requests them again.
    let mut bytes = 0;
    let fits = part.unseen.iter().take_while(|(_, spec)| {
        bytes += spec.size();
        bytes <= LISTING_BYTES + limits::SPEC
    });
    let later = part.unseen.split_off(fits.count());
    part.seen.extend(later.iter().map(|(dot, _)| *dot));

    // The metadata of a winning start always fits. That of a dormant start may have to wait until the start wins.
    let mut bytes = 0;
    part.metadata.retain(|(.., metadata)| {
        bytes += metadata.size();
        bytes <= LISTING_BYTES + limits::SPEC
    });

    let mut table = OriginTable::default();
    let dots = part.seen.iter().map(|dot| table.dot(registry, *dot)).collect();
    let entries = part.unseen.into_iter().map(|start| table.entry(registry, start)).collect();
    let assigns = table.attachments_to_wire(registry, part.assigned, part.metadata);
    // If the context must be truncated, prefer the incarnations that the asker listed: they issued the starts that it
    // has declared.
    let named = names_of(registry, |incarnation| asker.knows_origin(incarnation))
        .chain(asker.all_closed().map(|(node, _)| node));
    let context = wire_context(presence, registry, round, |incarnation| asker.knows_origin(incarnation), named);
    let origins = table.into_members();
    HubMessage::Listing { round, from: first, to: part.to, context, origins, dots, entries, assigns }
}

/// Broadcasts again the removal of starts that a member still lists. The member might otherwise never learn of the
/// removal, since the sets of seen starts that members exchange are truncated to fit a frame.
pub(crate) fn repeat_removals(registry: &mut Registry, outbox: &mut Outbox, listing: &Listing) {
    let origins = registry.intern_origins(&listing.origins);
    for entry in &listing.entries {
        let Some(dot) = resolve(&origins, entry.dot) else { continue };
        let declared = registry.record(&Key::new(&entry.spec.id)).is_some_and(|record| record.has(dot));
        // Only a start that this node has seen, and no longer has, was removed.
        if !declared && registry.context().covers(dot) {
            outbox.advance_op();
            outbox.add_stop(registry, &entry.spec.id, &[dot]);
        }
    }
}

impl Synchronizer {
    /// Queues a comparison with every member in a small hub, or with a few members in a large one. The next round is
    /// due one sync interval and `late` from now.
    pub(crate) fn plan_comparisons(&mut self, now: Time, membership: &Membership, late: Duration) {
        // Enforce a minimum interval: a custom strategy may return zero even though it passed validation.
        let sync_interval = membership
            .config()
            .synchronization
            .sync_interval()
            .max(Duration::from_millis(1));
        self.sync_at = now + sync_interval + late;

        let accepted = membership
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_accepted())
            .map(|(node, _)| (node.clone(), ()));
        let mut accepted: Vec<(NodeId, ())> = accepted.collect();
        let recipients = membership.config().synchronization.recipients();
        if recipients.is_none() && accepted.len() > MAX_COMPARISONS {
            // Take the members in rotation, so that none is left out: the records of past incarnations can be compacted
            // only after a comparison with every member.
            let turn = u128::from(now.0) / sync_interval.as_micros() * MAX_COMPARISONS as u128;
            let first = accepted.partition_point(|(node, ())| *node < membership.me.node) as u128 + turn;
            let first = usize::try_from(first % accepted.len() as u128).unwrap_or(0);
            accepted.rotate_left(first);
            accepted.truncate(MAX_COMPARISONS);
        }

        for (node, ()) in choose(accepted, &membership.me.node, now.0, recipients.unwrap_or(usize::MAX)) {
            self.pulls.enqueue(&node);
        }
    }

    /// Begins the queued comparisons that are due.
    pub(crate) fn begin_pull(&mut self, step: &mut Step<'_>, membership: &Membership, registry: &Registry) {
        while let Some(peer) = self.pulls.begin(step.now, membership.phase != Phase::Joining) {
            self.send_next_request(step, membership, registry, &peer);
        }
    }

    /// Repeats the requests whose answers are overdue.
    pub(crate) fn repeat_pulls(&mut self, step: &mut Step<'_>, membership: &Membership, registry: &Registry) {
        // The round trip may have grown since the request.
        for peer in self
            .pulls
            .overdue(step.now)
            .iter()
            .filter_map(|node| membership.peers.get(node))
        {
            self.pulls.set_timeout(&peer.member.node, peer.channel.resend_timeout());
        }

        for peer in &self.pulls.retry_overdue(step.now) {
            self.send_next_request(step, membership, registry, peer);
        }
    }

    /// Sends the next request of the comparison with a peer: first for its digests, then for each range that differs.
    pub(crate) fn send_next_request(
        &mut self,
        step: &mut Step<'_>,
        membership: &Membership,
        registry: &Registry,
        peer: &NodeId,
    ) {
        let to = membership.peers.get(peer).filter(|peer| peer.is_accepted());
        let (Some(to), Some(comparison)) = (to, self.pulls.comparison_with(peer)) else {
            return self.pulls.forget_peer(peer);
        };
        let width = (u64::MAX / registry.len().max(1) as u64).saturating_mul(CHILDREN_PER_REQUEST);
        let span = comparison.ranges.front().map(|&(from, to)| {
            let near = comparison
                .ranges
                .iter()
                .take_while(|(_, last)| last.saturating_sub(from) <= width);
            (from, near.last().map_or(to, |&(_, last)| last))
        });
        let body = match (comparison.number, span) {
            _ if comparison.is_parked() => return,
            (round, None) => {
                let root = registry.digest();
                HubMessage::Pull { round, root, lives: membership.presence().incarnations().digest() }
            }
            (round, Some((from, to))) => {
                let is_referenced = |incarnation| registry.is_origin_referenced(incarnation);
                let mut context = wire_context(
                    membership.presence(),
                    registry,
                    round,
                    is_referenced,
                    names_of(registry, is_referenced),
                );

                cover_starts_at(registry, &mut context, from);
                let context = if sabotaged!(membership.config(), ForgetRemoval) {
                    WireContext::default()
                } else {
                    context
                };
                HubMessage::PullRange { round, from, to, context }
            }
        };

        self.pulls.set_timeout(peer, to.channel.resend_timeout());
        step.send(&to.member, body);
    }

    /// Whether a listing of this range answers the last request.
    pub(crate) fn awaits_listing(&self, peer: &NodeId, round: u32, (first, last): (u64, u64)) -> bool {
        // Any other listing would count ranges as compared that were not, or compared before the last gap.
        let asked = self
            .pulls
            .comparison_with(peer)
            .filter(|asked| asked.number == round && !asked.is_parked());
        let ends = asked.and_then(|asked| asked.ranges.front().zip(asked.ranges.back()));
        ends.is_some_and(|(&(from, _), &(_, to))| from == first && first <= last && last <= to)
    }

    /// Drops the ranges that a listing has answered. Returns false if it brought no progress: the timer then repeats
    /// the request.
    pub(crate) fn listing_applied(
        &mut self,
        peer: &NodeId,
        round: u32,
        listing: &Listing,
        taken: AppliedListing,
    ) -> bool {
        let Some(asked) = self.pulls.comparison_numbered(peer, round) else { return false };
        let first = listing.range.0;
        while asked.ranges.pop_front_if(|(_, last)| *last <= taken.to).is_some() {}
        if let Some(range) = asked.ranges.front_mut() {
            range.0 = range.0.max(taken.to + 1);
        }

        if taken.still_unseen > 0 {
            // The starts that came without specs are the last ones, so request the end of the range again.
            let from = listing.entries.iter().map(|entry| Key::new(&entry.spec.id).hash).max();
            asked
                .ranges
                .push_front((from.unwrap_or(first).clamp(first, taken.to), taken.to));
        }

        taken.still_unseen == 0 || taken.still_unseen != taken.unseen_before
    }

    /// Ends a comparison that has no range left, and only then gives out the peer's context. Otherwise restarts its
    /// timer.
    pub(crate) fn end_comparison(&mut self, now: Time, peer: &NodeId) -> Option<Context> {
        let comparison = self.pulls.take(peer)?;
        if comparison.ranges.is_empty() {
            self.pulls.complete(&comparison);
            return comparison.context;
        }

        self.pulls.put_back(comparison, now);
        None
    }
}
