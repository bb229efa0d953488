//! This node's causal context, the set of starts that it has seen, as messages and saved parts carry it.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use crate::config::limits;
use crate::hashing::stable_hash;
use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::Presence;
use crate::registry::{ALL_STARTS, Context, Dot, RangeStart, Registry};
use crate::sync::Synchronizer;
use crate::wire::protocol::{WireContext, WireSeen};

/// The maximum size in bytes of a causal context in a message. It leaves room for a listing of children, or for all
/// nodes' incarnations.
const MAX_CONTEXT_BYTES: usize = 320 << 10;

/// The maximum number of start ids that one `WireSeen` entry lists in `beyond`: those seen after a gap in the
/// numbering.
const MAX_DOTS_AFTER_GAP: usize = limits::BATCH / 8;

/// An estimate of an entry's encoded size, in bytes.
fn size(seen: &WireSeen) -> usize {
    seen.origin.node.as_str().len() + 24 + 9 * seen.beyond.len()
}

/// This node's context, truncated to fit a message. Truncation is safe but repairs less, so the incarnations that
/// `wanted` accepts come first, and the others are shuffled in each round. Entries are grouped by node name, which is
/// needed to close past incarnations (to count all their starts as seen). If operators have forgotten many nodes, the
/// closed incarnations of a forgotten node are included only if it is in `named` or still has open incarnations.
pub(super) fn wire_context<'a>(
    presence: &'a Presence,
    registry: &'a Registry,
    round: u32,
    wanted: impl Fn(u16) -> bool,
    named: impl Iterator<Item = &'a NodeId>,
) -> WireContext {
    let known = presence.incarnations();
    let open = registry
        .context()
        .iter()
        .map(|(incarnation, ..)| &registry.origin_at(incarnation).node);
    let only = known.is_abridged().then(|| known.names().chain(open).chain(named).collect());
    let tagged = |(incarnation, seen): (Option<u16>, WireSeen)| (incarnation.is_some_and(&wanted), seen);
    let mut seen: Vec<(bool, WireSeen)> = entries(registry, MAX_DOTS_AFTER_GAP, only).map(tagged).collect();

    if seen.len() > limits::BATCH || seen.iter().map(|(_, seen)| size(seen)).sum::<usize>() > MAX_CONTEXT_BYTES {
        let rank = |node: &NodeId| stable_hash(node.as_str().as_bytes()) ^ stable_hash(&round.to_le_bytes());
        seen.sort_by_cached_key(|(wanted, seen)| (!wanted, rank(&seen.origin.node), seen.origin.clone()));

        let most = MAX_CONTEXT_BYTES / 2 / 9 / seen.len();
        let mut bytes = 0;
        seen.retain_mut(|(_, seen)| {
            seen.beyond.truncate(most);
            bytes += size(seen);
            bytes <= MAX_CONTEXT_BYTES
        });
        seen.truncate(limits::BATCH);
    }

    let seen = seen.into_iter().map(|(_, seen)| seen).collect();
    WireContext { seen, lives: presence.incarnations().digest(), names: Vec::new() }
}

/// The node names of the incarnations whose indices `wanted` accepts.
pub(super) fn names_of(registry: &Registry, wanted: impl Fn(u16) -> bool) -> impl Iterator<Item = &NodeId> {
    registry
        .all_origins()
        .filter(move |(_, incarnation)| wanted(*incarnation))
        .map(|(member, _)| &member.node)
}

/// This node's whole context, in parts that each fit a message. The first parts also list all nodes' incarnations.
pub(crate) fn whole_context(presence: &Presence, registry: &Registry) -> VecDeque<WireContext> {
    let incarnations_digest = presence.incarnations().digest();
    let names = presence.incarnations().to_wire();
    let parts = names.chunks(limits::BATCH).map(|names| WireContext {
        seen: Vec::new(),
        lives: incarnations_digest,
        names: names.to_vec(),
    });

    let mut parts: VecDeque<WireContext> = parts.collect();
    let mut part = parts.pop_back().unwrap_or_default();
    let mut bytes = 0;
    for (_, WireSeen { origin, upto, beyond }) in entries(registry, usize::MAX, None) {
        let mut later = beyond.chunks(MAX_DOTS_AFTER_GAP);
        let mut next = Some(later.next().unwrap_or_default());
        while let Some(beyond) = next {
            let seen = WireSeen { origin: origin.clone(), upto, beyond: beyond.to_vec() };
            if part.seen.len() == limits::BATCH || bytes + size(&seen) > MAX_CONTEXT_BYTES {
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
pub(crate) fn entries<'a>(
    registry: &'a Registry,
    most: usize,
    only: Option<BTreeSet<&'a NodeId>>,
) -> impl Iterator<Item = (Option<u16>, WireSeen)> {
    let context = registry.context();
    let closed: Vec<(&NodeId, Boot)> = match only {
        Some(only) => only
            .into_iter()
            .filter_map(|node| Some((node, context.last_closed_boot(node)?)))
            .collect(),
        None => context.all_closed().collect(),
    };

    let closed = closed.into_iter().map(|(node, boot)| {
        let origin = Member { node: node.clone(), boot };
        (None, WireSeen { origin, upto: ALL_STARTS, beyond: Vec::new() })
    });
    let seen = context.iter().map(move |(incarnation, upto, beyond)| {
        let origin = registry.origin_at(incarnation).clone();
        let beyond = beyond.iter().take(most).collect();
        (Some(incarnation), WireSeen { origin, upto, beyond })
    });
    closed.chain(seen)
}

/// Adds the declared starts at this hash to `context`, which may have been truncated. If a child has more starts than
/// fit a message, the answerer sends the remaining ones only once the context covers those already sent.
pub(super) fn cover_starts_at(registry: &Registry, context: &mut WireContext, hash: u64) {
    for (_, record) in registry.range(&RangeStart::Hash(hash), hash) {
        for dot in record.starts().iter().map(|start| start.dot) {
            let origin = registry.origin_of(dot);
            let counter = dot.counter();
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

impl Synchronizer {
    /// Adds one entry of another member's context to `context`.
    pub(crate) fn read_seen(
        &mut self,
        me: &Member,
        presence: &Presence,
        registry: &mut Registry,
        context: &mut Context,
        seen: &WireSeen,
    ) {
        if seen.upto == ALL_STARTS && seen.origin.boot <= Boot::MAX {
            registry.close_incarnations_in(context, &seen.origin.node, seen.origin.boot);
        }
        if seen.upto >= Dot::COUNTER_END {
            return;
        }

        let Some(origin) = registry.intern_origin(&seen.origin) else { return };
        context.insert_upto(origin, seen.upto);
        for &counter in seen.beyond.iter().filter(|counter| **counter < Dot::COUNTER_END) {
            context.insert(Dot::new(origin, counter));
        }

        if seen.origin.node == me.node && seen.origin.boot == presence.start_boot() {
            // This node may have forgotten its own starts, if it restarted without a disk and under the same
            // incarnation number. Never reuse their counters.
            let last = seen.beyond.last().copied().unwrap_or(0).max(seen.upto);
            self.start_counter = self.start_counter.max(last.min(Dot::COUNTER_END - 1));
        }
    }
}
