//! Repairs the registry from listings of declared children, which come from a comparison with a member or from a disk.

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use crate::coordinator::Hub;
use crate::id::{Member, NodeId};
use crate::membership::Membership;
use crate::membership::peers::incarnations::FORGOTTEN_WINDOW;
use crate::registry::{BUCKETS, Context, Dot};
use crate::saved::{RestoreError, SavedPart, SavedSize, Saving};
use crate::step::Step;
use crate::step::outbox::resolve;
use crate::sync::compare::{AppliedListing, Listing, differing_ranges, list_range, repeat_removals};
use crate::sync::{save_part, whole_context};
use crate::wire::protocol::{Phase, WireContext};

/// 2^64 divided by the golden ratio. It spreads a small lineage over all bits of a digest.
const LINEAGE_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

impl Hub {
    /// Runs once per sync interval: plans comparisons, and drops old history. The next run is delayed by `late`.
    pub(super) fn anti_entropy(&mut self, step: &mut Step<'_>, late: Duration) {
        self.site.sync.plan_comparisons(step.now, &self.site.membership, late);
        // Check the requests that wait for acknowledgements again: the quorum may have changed without any
        // acknowledgement arriving.
        self.requests.wake_unacked();
        self.placement.prune_early_reports(&self.site);
        self.compact_incarnations();
        self.site.sync.prune_tombstones(step.now);

        self.calls.prune_replies(step.now);
        self.site
            .supervisor
            .prune_restart_histories(step.now, self.site.membership.config().restart_window);
    }

    pub(super) fn receive_pull_same(&mut self, step: &mut Step<'_>, from: &Member, round: u32, context: &WireContext) {
        let context = self.read_answer_context(&from.node, context);
        let ranges = self.site.sync.pulls().dirty_ranges(&from.node);
        let pulls = self.site.sync.pulls_mut();
        let is_awaited = pulls.record_first_answer(step.now, &from.node, round, context, ranges);
        if is_awaited {
            if let Some(peer) = self.site.membership.peers_mut().get_mut(&from.node) {
                peer.found_in_sync();
            }
            self.pull_next_range(step, from);
        }
    }

    pub(super) fn receive_pull_digests(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        round: u32,
        context: &WireContext,
        theirs: &[u64],
    ) {
        if theirs.len() != BUCKETS {
            return;
        }

        let context = self.read_answer_context(&from.node, context);
        let ranges = differing_ranges(&self.site.registry, theirs);
        let may_defer =
            self.serves_during_join_of(&from.node) && self.site.peers.is_large_hub(self.site.config(), step.now);
        if may_defer && self.site.sync.pulls_mut().defer(&from.node, round, &ranges) {
            return;
        }

        let pulls = self.site.sync.pulls_mut();
        let is_awaited = pulls.record_first_answer(step.now, &from.node, round, context, ranges);
        if is_awaited {
            self.pull_next_range(step, from);
        }
    }

    /// Whether this node serves while `peer` joins. A large difference then means that the peer still fetches the
    /// children, and it would have to list them for each member.
    fn serves_during_join_of(&self, peer: &NodeId) -> bool {
        let is_joining = self
            .site
            .peers
            .get(peer)
            .is_some_and(|peer| peer.phase() == Some(Phase::Joining));
        is_joining && self.site.phase == Phase::Ready && !self.site.quorum().is_locked()
    }

    /// Begins the comparisons that are due.
    pub(super) fn begin_comparisons(&mut self, step: &mut Step<'_>) {
        let next_due = |hub: &Self| {
            let mut deferred = hub.site.sync.pulls().deferred();
            deferred.find(|peer| !hub.serves_during_join_of(peer)).cloned()
        };

        while let Some(peer) = next_due(self) {
            self.site.sync.pulls_mut().resume(&peer);
        }
        self.site.sync.begin_pull(step, &self.site.membership, &self.site.registry);
    }

    /// Requests the next hash range that differs. After the last range, merges the peer's context and ends the
    /// comparison.
    fn pull_next_range(&mut self, step: &mut Step<'_>, from: &Member) {
        let seen = self.site.sync.end_comparison(step.now, &from.node);
        self.resume_postponed();

        let Some(seen) = seen else {
            return self
                .site
                .sync
                .send_next_request(step, &self.site.membership, &self.site.registry, &from.node);
        };

        self.join_context(&seen);
        self.compact_incarnations();
        if let Some(peer) = self.site.membership.peers_mut().get_mut(&from.node) {
            peer.end_comparison();
        }
        self.join(step);
    }

    pub(super) fn answer_pull_range(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        round: u32,
        range: (u64, u64),
        asker: &WireContext,
    ) {
        let (first, last) = range;
        if first > last {
            return;
        }

        if self.site.quorum().is_locked() && self.site.peers.of(from).is_some_and(|peer| !peer.takes_part()) {
            // Without a quorum the asker stays joining. Only a comparison shows when it has all children, so that this
            // node may leave.
            self.site.sync.compare_with(&from.node);
        }

        let asker = self.context_from_wire(asker);
        let listing = list_range(self.site.config(), self.site.presence(), &self.site.registry, round, range, &asker);
        step.send(from, listing);
    }

    pub(super) fn receive_pull_listing(&mut self, step: &mut Step<'_>, from: &Member, round: u32, listing: Listing) {
        let (first, last) = listing.range;
        if !self.site.sync.awaits_listing(&from.node, round, listing.range) {
            return;
        }

        let taken = self.apply_listing(step, first, last, &listing);
        repeat_removals(&mut self.site.registry, &mut self.outbox, &listing);
        if self.site.sync.listing_applied(&from.node, round, &listing, taken) {
            self.pull_next_range(step, from);
        }
    }

    /// Applies a listing: adds the peer's starts in the range, and drops the starts that the peer has removed.
    fn apply_listing(&mut self, step: &mut Step<'_>, first: u64, last: u64, listing: &Listing) -> AppliedListing {
        let origins = self.site.registry.intern_origins(&listing.origins);
        let theirs = self.context_from_wire(&listing.context);

        let listed = listing.dots.iter().chain(listing.entries.iter().map(|entry| &entry.dot));
        let listed: Vec<Dot> = listed.filter_map(|dot| resolve(&origins, *dot)).collect();
        let lacking = |hub: &Hub| listed.iter().filter(|dot| !hub.site.registry.context().covers(**dot)).count();
        let unseen_before = lacking(self);

        let most = self.site.config().children_per_slice();
        let (removed, to) = self.site.registry.removed_by_peer(first, last, &theirs, &listed, most);
        for (key, dot) in &removed {
            self.warn_if_closed_unseen(&theirs, key, *dot);
        }

        // All starts of a child go together, so that none of them becomes the winner in between.
        for starts in removed.chunk_by(|one, next| one.0 == next.0) {
            let dots: SmallVec<Dot, 1> = starts.iter().map(|(_, dot)| *dot).collect();
            self.undeclare(step, &starts[0].0, &dots);
        }

        self.apply_starts(step, &origins, listing.entries.iter(), &listing.assigns.pins, &listing.assigns.metadata);
        AppliedListing { to, unseen_before, still_unseen: lacking(self) }
    }

    /// Decodes the answerer's context. Also records the incarnations that it lists, and which past incarnations it
    /// acknowledges.
    fn read_answer_context(&mut self, from: &NodeId, wire: &WireContext) -> Context {
        let known = self.site.presence().incarnations().count();
        self.site.membership.merge_incarnations(&self.site.registry, from, wire);

        let count = self.site.presence().incarnations().count();
        if wire.names.len() >= FORGOTTEN_WINDOW && (count > known || self.site.sync.pulls().catches_up_with(from)) {
            // The list of incarnations may be incomplete. Each further comparison brings its next part. An answer
            // without new names may only repeat the part that another peer has sent.
            self.site.sync.pulls_mut().enqueue_series(from, count / FORGOTTEN_WINDOW + 1);
        }

        self.context_from_wire(wire)
    }

    /// Converts another member's context to the indices by which this node identifies incarnations.
    fn context_from_wire(&mut self, wire: &WireContext) -> Context {
        // A member that has seen this node's starts may have stopped some, and under a new boot those would return. So
        // the starts keep their boot until `join_context`, when the removals are applied.
        if !self.lists_own_starts(wire) {
            for seen in &wire.seen {
                self.rise_above(&seen.origin, seen.upto);
            }
        }

        let mut context = Context::default();
        for seen in &wire.seen {
            self.site.sync.read_seen(
                &self.site.membership.me,
                self.site.membership.presence(),
                &mut self.site.registry,
                &mut context,
                seen,
            );
        }

        context
    }

    /// Merges the context of a member or a disk, whose removals this node has applied.
    fn join_context(&mut self, context: &Context) {
        self.site.registry.join_context(context);

        // A member with a gap may know of further stops.
        if !self.site.sync.pulls().has_gap(&self.site.view) {
            self.rise_above_seen_boots();
        }
    }

    /// Starts a save of the declared children. Does not modify the hub.
    #[must_use]
    pub fn begin_saving(&self) -> Saving {
        Saving {
            writer: Member { node: self.site.me.node.clone(), boot: self.site.presence().start_boot() },
            contexts: whole_context(self.site.presence(), &self.site.registry),
            next_hash: Some(0),
            position: self.site.registry.journal().position(),
            changed: None,
            size: SavedSize::default(),
        }
    }

    /// Starts a save that may have only the changes since `last`, which is this hub's previous save. The driver appends
    /// such [parts](SavedPart::is_change) to the stored ones, so it must not have lost any. From time to time the save is
    /// a whole snapshot again. Does not modify the hub.
    #[must_use]
    pub fn begin_saving_after(&self, last: &Saving) -> Saving {
        let mut saving = self.begin_saving();
        saving.follow(last, &self.site.registry);
        saving
    }

    /// Returns the next part of the save, of about 200 KiB; `None` after the last. The hub may handle inputs between
    /// two parts. Does not modify the hub.
    pub fn save_part(&self, saving: &mut Saving) -> Option<SavedPart> {
        save_part(&self.site, &self.site.registry, saving)
    }

    /// Restores one saved part. A joining hub stays in the joining phase until it has restored the last part, or has
    /// rejected a part.
    pub(super) fn restore(&mut self, step: &mut Step<'_>, part: SavedPart) -> Result<(), RestoreError> {
        let is_last = part.is_last();
        let restored = self.merge_saved_part(step, part);
        if restored.is_ok() && !is_last && self.site.phase == Phase::Joining {
            self.site.sync.await_part(step.now);
        } else {
            self.end_restore(step);
        }

        restored
    }

    /// Stops waiting for saved parts, and sends a `Hello` to the members whose own `Hello` was dropped during the
    /// restore.
    pub(super) fn end_restore(&mut self, step: &Step<'_>) {
        if self.site.sync.end_restore() && !self.site.peers.is_empty() {
            self.site.membership.extend_search(step.now);
            self.site.membership.peers_mut().schedule_hellos(step.now);
        }
    }

    fn merge_saved_part(&mut self, step: &mut Step<'_>, part: SavedPart) -> Result<(), RestoreError> {
        self.site.sync.accept_part(self.site.membership.config(), &part)?;
        let (from, to) = part.range;
        let last = part.is_last();

        if self.site.membership.restore_part(step, &part, &self.site.registry) {
            self.update_membership(step, Membership::refresh_view);
        }

        let listing = self.site.sync.part_to_listing(part);

        // One call removes at most a slice of starts, so the range may need several.
        let mut next = Some(from);
        while let Some(from) = next {
            let applied = self.apply_listing(step, from, to, &listing);
            next = applied.to.checked_add(1).filter(|next| *next <= to);
        }

        if last {
            let seen = self.context_from_wire(&listing.context);
            self.join_context(&seen);
        } else {
            self.site.sync.keep_restored_context(listing);
        }

        Ok(())
    }

    /// A digest of the state that a save would write, except for the token counter.
    #[must_use]
    pub fn saved_print(&self) -> u64 {
        let lineage = u64::from(self.site.quorum().known().lineage).wrapping_mul(LINEAGE_MULTIPLIER);
        self.site.registry.digest()
            ^ self.site.registry.context().digest()
            ^ self.site.presence().incarnations().digest()
            ^ lineage
    }
}

#[cfg(test)]
mod tests;
