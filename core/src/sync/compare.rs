//! Anti-entropy: two members compare their sets of declared children. The asker adds the starts that it lacks, and
//! drops those that the answerer has removed. The asker drives the exchange, and the answerer keeps no state.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::config::limits;
use crate::hashing::stable_hash;
use crate::hub::{Hub, Step};
use crate::id::{Boot, Member, NodeId};
use crate::peers::incarnations::WINDOW;
use crate::protocol::{HubMessage, WireAssign, WireContext, WireDot, WireEntry, WireSeen};
use crate::registry::{ALL, BUCKETS, Context, Dot, Key, RangeStart, Registry};
use crate::sync::apply::resolve;
use crate::sync::outbox::Table;
use crate::sync::recipients::choose;

/// The size in bytes at which a listing of declared children is cut off. The last entry may exceed it by
/// [`limits::SPEC`].
pub(crate) const LISTING_BYTES: usize = 192 << 10;

/// The maximum size in bytes of a causal context (the set of starts that a node has seen) in a message. It leaves room
/// for a listing of children, or for all nodes' incarnations.
const CONTEXT_BYTES: usize = 320 << 10;

/// The most members that a node compares with in one sync interval, unless gossip sets the number.
const COMPARISONS: usize = 12;

/// The maximum number of start ids that one `WireSeen` entry lists in `beyond`: those seen after a gap in the
/// numbering.
const MOST_BEYOND: usize = limits::BATCH / 8;

/// An estimate of an entry's encoded size, in bytes.
fn size(seen: &WireSeen) -> usize {
    seen.origin.node.as_str().len() + 24 + 9 * seen.beyond.len()
}

/// A received listing: a peer's declared starts in one hash range.
pub(crate) struct Listing {
    pub(crate) range: (u64, u64),
    pub(crate) context: WireContext,
    pub(crate) origins: Vec<Member>,
    pub(crate) dots: Vec<WireDot>,
    pub(crate) entries: Vec<WireEntry>,
    pub(crate) assigns: Vec<WireAssign>,
}

/// The result of applying a listing.
pub(crate) struct Taken {
    /// The last hash that was processed.
    pub(crate) to: u64,
    /// How many of the listed starts this node had not seen before.
    before: usize,
    /// How many listed starts are still unseen, because the listing had their ids but not their specs.
    lacking: usize,
}

impl Hub {
    /// Runs once per sync interval: queues a comparison of the declared children with every member in a small hub, or
    /// with a few members in a large one.
    pub(crate) fn anti_entropy(&mut self, step: &mut Step<'_>) {
        // Enforce a minimum interval: a custom strategy may return zero even though it passed validation.
        let sync_interval = self.config.synchronization.sync_interval().max(core::time::Duration::from_millis(1));
        self.sync.sync_at = step.now + sync_interval;
        let late = self.compare_wrongly(step);
        self.sync.sync_at += late;
        let accepted = self.peers.iter().filter(|(_, peer)| peer.is_accepted()).map(|(node, _)| (node.clone(), ()));
        let mut accepted: Vec<(NodeId, ())> = accepted.collect();
        let recipients = self.config.synchronization.recipients();
        if recipients.is_none() && accepted.len() > COMPARISONS {
            // Take the members in rotation, so that none is left out: the records of past incarnations can be compacted
            // only after a comparison with every member.
            let turn = u128::from(step.now.0) / sync_interval.as_micros() * COMPARISONS as u128;
            let first = accepted.partition_point(|(node, ())| *node < self.me.node) as u128 + turn;
            let first = usize::try_from(first % accepted.len() as u128).unwrap_or(0);
            accepted.rotate_left(first);
            accepted.truncate(COMPARISONS);
        }
        for (node, ()) in choose(accepted, &self.me.node, step.now.0, recipients.unwrap_or(usize::MAX)) {
            self.sync.pulls.want(&node);
        }
        // Check the requests that wait for acknowledgements again: the quorum may have changed without any
        // acknowledgement arriving.
        self.requests.recount();
        self.compact();
        self.sync.tombstones.expire(step.now);
        self.calls.prune(step.now);
        self.supervisor.prune(step.now, self.config.restart_window);
    }

    /// Begins the next queued comparison.
    pub(crate) fn begin_pull(&mut self, step: &mut Step<'_>) {
        if let Some(peer) = self.sync.pulls.begin(step.now) {
            self.ask(step, &peer);
        }
    }

    /// Sends the next request of the comparison with a peer: first for its digests, then for each range that differs.
    pub(crate) fn ask(&mut self, step: &mut Step<'_>, peer: &NodeId) {
        let to = self.peers.get(peer).filter(|peer| peer.is_accepted()).map(|peer| peer.member.clone());
        let (Some(to), Some(round)) = (to, self.sync.pulls.of(peer)) else {
            return self.sync.pulls.forget(peer);
        };
        let body = match (round.number, round.ranges.front()) {
            (round, None) => {
                HubMessage::Pull { round, root: self.registry.root(), lives: self.presence.incarnations().print() }
            }
            (round, Some(&(from, to))) => {
                let carries = |life| self.registry.carries(life);
                let mut context = self.wire_context(round, carries, self.names_of(carries));
                self.claim_starts_at(&mut context, from);
                let context = if sabotaged!(self, ForgetRemoval) { WireContext::default() } else { context };
                HubMessage::PullRange { round, from, to, context }
            }
        };
        step.send(&to, body);
    }

    pub(crate) fn pull_asked(&mut self, step: &mut Step<'_>, from: &Member, round: u32, (root, lives): (u64, u64)) {
        let names = self.presence.incarnations().list(round);
        let listed = names.iter().map(|life| &life.member.node);
        let mut context = self.wire_context(round, |life| self.registry.carries(life), listed);
        if lives != self.presence.incarnations().print() {
            context.names = names;
        }
        let body = if root == self.registry.root() {
            HubMessage::Same { round, context }
        } else {
            HubMessage::Digests { round, context, buckets: self.registry.buckets().to_vec() }
        };
        step.send(from, body);
    }

    pub(crate) fn pull_same(&mut self, step: &mut Step<'_>, from: &Member, round: u32, context: &WireContext) {
        let context = self.answer_context(&from.node, context);
        if let Some(round) = self.sync.pulls.unanswered(&from.node, round) {
            round.context = Some(context);
            round.ranges.clear();
            if let Some(peer) = self.peers.get_mut(&from.node) {
                peer.found_in_sync();
            }
            self.next_range(step, from);
        }
    }

    pub(crate) fn pull_digests(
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
        let context = self.answer_context(&from.node, context);
        let ours = self.registry.buckets();
        let differing = (0..BUCKETS).filter(|&at| ours[at] != theirs[at]).map(Registry::bucket_range);
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for (first, last) in differing {
            match ranges.last_mut() {
                Some(range) if range.1.checked_add(1) == Some(first) => range.1 = last,
                _ => ranges.push((first, last)),
            }
        }
        if let Some(round) = self.sync.pulls.unanswered(&from.node, round) {
            round.context = Some(context);
            round.ranges = ranges.into();
            self.next_range(step, from);
        }
    }

    /// Requests the next hash range that differs. After the last range, merges the peer's context (the set of starts
    /// that it has seen) and ends the comparison.
    fn next_range(&mut self, step: &mut Step<'_>, from: &Member) {
        let Some(round) = self.sync.pulls.take(&from.node) else { return };
        if round.ranges.is_empty() {
            if let Some(seen) = &round.context {
                self.registry.join_context(seen);
            }
            self.compact();
            if let Some(peer) = self.peers.get_mut(&from.node) {
                peer.end_comparison();
            }
            return self.join(step);
        }
        self.sync.pulls.go_on(round, step.now);
        self.ask(step, &from.node);
    }

    pub(crate) fn pull_range_asked(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        round: u32,
        range: (u64, u64),
        asker: &WireContext,
    ) {
        if range.0 > range.1 {
            return;
        }
        let asker = self.context(asker);
        let mut part = self.registry.listing(range.0, range.1, &asker, LISTING_BYTES, self.config.slice().div_ceil(2));
        // Partitions can leave one child with many starts. Those that do not fit are sent as ids without specs, and the
        // asker requests them again.
        let mut bytes = 0;
        let fits = part.unseen.iter().take_while(|(_, spec)| {
            bytes += spec.size();
            bytes <= LISTING_BYTES + limits::SPEC
        });
        let later = part.unseen.split_off(fits.count());
        part.seen.extend(later.iter().map(|(dot, _)| *dot));
        let mut table = Table::default();
        let dots = part.seen.iter().map(|dot| table.dot(&self.registry, *dot)).collect();
        let entries = part.unseen.into_iter().map(|start| table.entry(&self.registry, start)).collect();
        let assigns = part.assigned.into_iter().map(|assigned| table.assign(&self.registry, assigned)).collect();
        // If the context (the set of seen starts) must be truncated, prefer the incarnations that the asker listed:
        // they issued the starts that it has declared.
        let named = self.names_of(|life| asker.knows(life)).chain(asker.all_closed().map(|(node, _)| node));
        let context = self.wire_context(round, |life| asker.knows(life), named);
        let origins = table.into_members();
        let body = HubMessage::Listing { round, from: range.0, to: part.to, context, origins, dots, entries, assigns };
        step.send(from, body);
    }

    pub(crate) fn pull_listing(&mut self, step: &mut Step<'_>, from: &Member, round: u32, listing: Listing) {
        let (first, last) = listing.range;
        let Some(asked) = self.sync.pulls.round(&from.node, round) else { return };
        if !asked.ranges.front().is_some_and(|range| range.0 == first && first <= last && last <= range.1) {
            return;
        }
        let end = asked.ranges.pop_front().map_or(last, |range| range.1);
        let Taken { to: last, before, lacking } = self.take_listing(step, first, last, &listing);
        self.repeat_removals(&listing);
        let Some(asked) = self.sync.pulls.round(&from.node, round) else { return };
        if last < end {
            asked.ranges.push_front((last + 1, end));
        }
        if lacking > 0 {
            // The starts that came without specs are the last ones, so request the end of the range again.
            let from = listing.entries.iter().map(|entry| Key::new(&entry.spec.id).hash).max();
            let first = from.unwrap_or(first).clamp(first, last);
            asked.ranges.push_front((first, last));
            if lacking == before {
                // No progress: leave it to the timer to repeat the request.
                return;
            }
        }
        self.next_range(step, from);
    }

    /// Broadcasts again the removal of starts that a member still lists. The member might otherwise never learn of the
    /// removal, since the sets of seen starts that members exchange are truncated to fit a frame.
    fn repeat_removals(&mut self, listing: &Listing) {
        let origins = self.origins(&listing.origins);
        for entry in &listing.entries {
            let Some(dot) = resolve(&origins, entry.dot) else { continue };
            let declared = self.registry.record(&Key::new(&entry.spec.id)).is_some_and(|record| record.has(dot));
            if !declared && self.registry.context().covers(dot) {
                self.outbox.count_op();
                self.outbox.stop(&self.registry, &entry.spec.id, &[dot]);
            }
        }
    }

    /// Applies a listing: adds the peer's starts in the range, and drops the starts that the peer has removed.
    pub(crate) fn take_listing(&mut self, step: &mut Step<'_>, first: u64, last: u64, listing: &Listing) -> Taken {
        let origins = self.origins(&listing.origins);
        let theirs = self.context(&listing.context);
        let listed = listing.dots.iter().chain(listing.entries.iter().map(|entry| &entry.dot));
        let listed: Vec<Dot> = listed.filter_map(|dot| resolve(&origins, *dot)).collect();
        let lacking = |hub: &Hub| listed.iter().filter(|dot| !hub.registry.context().covers(**dot)).count();
        let before = lacking(self);
        let (removed, to) = self.registry.removed_at(first, last, &theirs, &listed, self.config.slice());
        for starts in removed.chunk_by(|one, next| one.0 == next.0) {
            let dots: SmallVec<[Dot; 1]> = starts.iter().map(|(_, dot)| *dot).collect();
            self.undeclare(step, &starts[0].0, &dots);
        }
        self.apply_starts(step, &origins, listing.entries.iter(), &listing.assigns);
        Taken { to, before, lacking: lacking(self) }
    }

    /// This node's context (the set of starts that it has seen), truncated to fit a message. Truncation is safe but
    /// repairs less, so the incarnations that `wanted` accepts come first, and the others are shuffled in each round.
    /// Entries are grouped by node name, which is needed to close past incarnations (to count all their starts as
    /// seen). If operators have forgotten many nodes, the closed incarnations of a forgotten node are included only if
    /// it is in `named` or still has open incarnations.
    fn wire_context<'a>(
        &'a self,
        round: u32,
        wanted: impl Fn(u16) -> bool,
        named: impl Iterator<Item = &'a NodeId>,
    ) -> WireContext {
        let known = self.presence.incarnations();
        let open = self.registry.context().iter().map(|(life, ..)| &self.registry.origin_at(life).node);
        let only = known.is_abridged().then(|| known.names().chain(open).chain(named).collect());
        let tagged = |(life, seen): (Option<u16>, WireSeen)| (life.is_some_and(&wanted), seen);
        let mut seen: Vec<(bool, WireSeen)> = self.seen(MOST_BEYOND, only).map(tagged).collect();
        if seen.len() > limits::BATCH || seen.iter().map(|(_, seen)| size(seen)).sum::<usize>() > CONTEXT_BYTES {
            let rank = |node: &NodeId| stable_hash(node.as_str().as_bytes()) ^ stable_hash(&round.to_le_bytes());
            seen.sort_by_cached_key(|(wanted, seen)| (!wanted, rank(&seen.origin.node), seen.origin.clone()));
            let most = CONTEXT_BYTES / 2 / 9 / seen.len();
            let mut bytes = 0;
            seen.retain_mut(|(_, seen)| {
                seen.beyond.truncate(most);
                bytes += size(seen);
                bytes <= CONTEXT_BYTES
            });
            seen.truncate(limits::BATCH);
        }
        let seen = seen.into_iter().map(|(_, seen)| seen).collect();
        WireContext { seen, lives: self.presence.incarnations().print(), names: Vec::new() }
    }

    /// The node names of the incarnations whose indices `wanted` accepts.
    fn names_of(&self, wanted: impl Fn(u16) -> bool) -> impl Iterator<Item = &NodeId> {
        self.registry.all_origins().filter(move |(_, life)| wanted(*life)).map(|(member, _)| &member.node)
    }

    /// This node's whole context (the set of starts that it has seen), in parts that each fit a message. The first
    /// parts also list all nodes' incarnations.
    pub(crate) fn whole_context(&self) -> VecDeque<WireContext> {
        let (lives, names) = (self.presence.incarnations().print(), self.presence.incarnations().to_wire());
        let parts =
            names.chunks(limits::BATCH).map(|names| WireContext { seen: Vec::new(), lives, names: names.to_vec() });
        let mut parts: VecDeque<WireContext> = parts.collect();
        let mut part = parts.pop_back().unwrap_or_default();
        let mut bytes = 0;
        for (_, WireSeen { origin, upto, beyond }) in self.seen(usize::MAX, None) {
            let mut later = beyond.chunks(MOST_BEYOND);
            let mut next = Some(later.next().unwrap_or_default());
            while let Some(beyond) = next {
                let seen = WireSeen { origin: origin.clone(), upto, beyond: beyond.to_vec() };
                if part.seen.len() == limits::BATCH || bytes + size(&seen) > CONTEXT_BYTES {
                    let full = WireContext { seen: core::mem::take(&mut part.seen), ..part };
                    part = WireContext { lives: full.lives, ..WireContext::default() };
                    parts.push_back(full);
                    bytes = 0;
                }
                bytes += size(&seen);
                part.seen.push(seen);
                next = later.next();
            }
        }
        parts.push_back(part);
        parts
    }

    /// The starts that this node has seen, as one entry per incarnation, each with at most `most` start ids after a
    /// gap. Each entry comes with its incarnation's index, or with `None` if it covers closed incarnations (past ones
    /// whose starts all count as seen). If `only` is set, closed incarnations are included only for those node names.
    fn seen<'a>(
        &'a self,
        most: usize,
        only: Option<BTreeSet<&'a NodeId>>,
    ) -> impl Iterator<Item = (Option<u16>, WireSeen)> {
        let context = self.registry.context();
        let closed: Vec<(&NodeId, Boot)> = match only {
            Some(only) => only.into_iter().filter_map(|node| Some((node, context.closed(node)?))).collect(),
            None => context.all_closed().collect(),
        };
        let closed = closed.into_iter().map(|(node, boot)| {
            let origin = Member { node: node.clone(), boot };
            (None, WireSeen { origin, upto: ALL, beyond: Vec::new() })
        });
        let seen = context.iter().map(move |(life, upto, beyond)| {
            let (origin, beyond) = (self.registry.origin_at(life).clone(), beyond.iter().take(most).collect());
            (Some(life), WireSeen { origin, upto, beyond })
        });
        closed.chain(seen)
    }

    /// Adds the declared starts at this hash to `context` (a set of seen starts), which may have been truncated. If a
    /// child has more starts than fit a message, the answerer sends the remaining ones only once the context covers
    /// those already sent.
    fn claim_starts_at(&self, context: &mut WireContext, hash: u64) {
        for (_, record) in self.registry.range(&RangeStart::Hash(hash), hash) {
            for dot in record.starts().iter().map(|start| start.dot) {
                let (origin, counter) = (self.registry.origin_of(dot), dot.counter());
                match context.seen.iter_mut().find(|seen| seen.origin == *origin) {
                    Some(seen) if seen.upto >= counter => {}
                    Some(seen) => {
                        if let Err(at) = seen.beyond.binary_search(&counter) {
                            seen.beyond.insert(at, counter);
                        }
                    }
                    None => {
                        let seen = WireSeen { origin: origin.clone(), upto: 0, beyond: Vec::from([counter]) };
                        context.seen.insert(0, seen);
                    }
                }
            }
        }
        context.seen.truncate(limits::BATCH);
    }

    /// Decodes the answerer's context (the set of starts that it has seen). Also records the incarnations that it
    /// lists, and which past incarnations it acknowledges.
    fn answer_context(&mut self, from: &NodeId, wire: &WireContext) -> Context {
        let known = self.presence.incarnations().count();
        self.presence.merge_incarnations(topology!(self), from, &wire.names);
        if wire.names.len() >= WINDOW && self.presence.incarnations().count() > known {
            // The list of incarnations may be incomplete, so queue another comparison, which brings its next part.
            self.sync.pulls.want(from);
        }
        self.presence.acknowledged(&self.config, &self.registry, from, wire);
        self.context(wire)
    }

    /// Converts another member's context (the set of starts that it has seen) to the indices by which this node
    /// identifies incarnations.
    pub(crate) fn context(&mut self, wire: &WireContext) -> Context {
        let mut context = Context::default();
        for seen in &wire.seen {
            if seen.upto == ALL && seen.origin.boot <= Boot::MAX {
                if seen.origin.node == self.me.node && seen.origin.boot >= self.presence.start_boot() {
                    self.mint_above(seen.origin.boot);
                }
                self.registry.close_in(&mut context, &seen.origin.node, seen.origin.boot);
            }
            if seen.upto >= Dot::END {
                continue;
            }
            let Some(origin) = self.registry.origin(&seen.origin) else { continue };
            context.raise(origin, seen.upto);
            for &counter in seen.beyond.iter().filter(|counter| **counter < Dot::END) {
                context.insert(Dot::new(origin, counter));
            }
            if seen.origin.node == self.me.node && seen.origin.boot == self.presence.start_boot() {
                // This node may have forgotten its own starts, if it restarted without a disk and under the same
                // incarnation number. Never reuse their counters.
                let last = seen.beyond.last().copied().unwrap_or(0).max(seen.upto);
                self.sync.counter = self.sync.counter.max(last.min(Dot::END - 1));
            }
        }
        context
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::config::HubConfig;
    use crate::driver::{Effect, Effects, Packet};
    use crate::hub::HubInput;
    use crate::id::HubId;
    use crate::protocol::{Attributes, Batch, Hello, Message, Phase, Snapshot, WireMemory};
    use crate::time::Time;

    /// A new stream needs a new comparison, since the peer may have started a copy in between (check S14 in
    /// `simtests/README.md`).
    #[test]
    fn new_stream_requires_a_new_comparison() {
        let member = |name| Member { node: NodeId::new(name).unwrap(), boot: Boot(2) };
        let mut hub = Hub::new(HubConfig::new(HubId::new("h").unwrap()), member("n1"), false, Time::ZERO).unwrap();
        let mut now = Time::ZERO;
        // Feeds one input to the hub. Returns the round number of the comparison that the hub requests, if any.
        let mut feed = |hub: &mut Hub, input| {
            let mut effects = Effects::new();
            now += core::time::Duration::from_millis(1);
            hub.step(now, input, &mut effects);
            effects.into_iter().find_map(|effect| match effect {
                Effect::Send { message: Packet(Message::Hub { body: HubMessage::Pull { round, .. }, .. }), .. } => {
                    Some(round)
                }
                _ => None,
            })
        };
        let from_peer = |body| HubInput::Message { from: member("n2"), body };
        let same = |round| from_peer(HubMessage::Same { round, context: WireContext::default() });
        let hello = Hello {
            config: hub.config().digest(),
            terms: Default::default(),
            phase: Phase::Ready,
            minted: Boot(2),
            position: None,
            told: (0, 0),
            answer: false,
            attributes: Attributes::default(),
            memory: WireMemory::default(),
            known: None,
        };
        feed(&mut hub, HubInput::MemberUp(member("n2")));
        let first = feed(&mut hub, from_peer(HubMessage::Hello(hello.into()))).unwrap();
        let batch = Batch { snapshot: Snapshot::Last, phase: Some(Phase::Ready), ..Batch::default() };
        feed(&mut hub, from_peer(HubMessage::Batch { epoch: 1, number: 0, batch: Arc::new(batch) }));
        let next = feed(&mut hub, same(first)).unwrap();
        assert_eq!(feed(&mut hub, same(next)), None, "one more comparison, and no third");
    }
}
