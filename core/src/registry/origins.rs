//! Gives a small index to each origin (the node incarnation that accepted a start), for use in start ids. Reclaims the
//! indices of closed incarnations: past ones whose starts all count as seen.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use smallvec::SmallVec;

use super::context::ALL_STARTS;
use super::{Context, Dot, Key, Registry};
use crate::hashing::stable_hash;
use crate::id::{Boot, Member, NodeId};

/// The maximum number of node incarnations that a registry tracks. Beyond it, the starts accepted by further
/// incarnations are rejected, as are the records of their instances.
pub(crate) const MAX_ORIGINS: usize = 60_000;

/// One incarnation of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Origin {
    member: Member,
    /// How many declared starts and rows refer to this incarnation.
    ref_count: u32,
}

/// The table of known incarnations, with a free list of indices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Origins {
    slots: Vec<Origin>,
    index: BTreeMap<Member, u16>,
    free: Vec<u16>,
}

impl Origins {
    fn add(&mut self, member: &Member) -> Option<u16> {
        let origin = Origin { member: member.clone(), ref_count: 0 };
        let at = match self.free.pop() {
            Some(at) => {
                self.slots[usize::from(at)] = origin;
                at
            }
            None if self.slots.len() >= MAX_ORIGINS => return None,
            None => {
                self.slots.push(origin);
                u16::try_from(self.slots.len() - 1).ok()?
            }
        };

        self.index.insert(member.clone(), at);
        Some(at)
    }

    /// The boots and indices of a node's incarnations from `from` to `to`, inclusive.
    fn incarnations_of(&self, node: &NodeId, from: Boot, to: Boot) -> impl Iterator<Item = (Boot, u16)> {
        let member = |boot| Member { node: node.clone(), boot };
        self.index
            .range(member(from)..=member(to))
            .map(|(member, at)| (member.boot, *at))
    }

    pub(super) fn add_ref(&mut self, dot: Dot) {
        let ref_count = &mut self.slots[usize::from(dot.origin())].ref_count;
        *ref_count = ref_count.saturating_add(1);
    }

    pub(super) fn drop_ref(&mut self, dot: Dot) {
        let ref_count = &mut self.slots[usize::from(dot.origin())].ref_count;
        invariant!(*ref_count > 0, "the origin of {dot:?} is released more often than it was referenced");
        *ref_count = ref_count.saturating_sub(1);
    }

    #[cfg(feature = "buggify")]
    pub(super) fn ref_counts(&self) -> Vec<u32> {
        self.slots.iter().map(|origin| origin.ref_count).collect()
    }

    /// Whether every index is either in use or free, exactly once.
    #[cfg(feature = "buggify")]
    pub(super) fn is_consistent(&self) -> bool {
        let mut used: Vec<u16> = self.index.values().chain(&self.free).copied().collect();
        used.sort_unstable();
        used.into_iter().map(usize::from).eq(0..self.slots.len())
    }
}

/// A digest of the start ids seen from one incarnation: all counters up to `upto`, and those in `beyond`.
pub(crate) fn digest_of_seen(boot: Boot, upto: u64, beyond: impl IntoIterator<Item = u64>) -> u64 {
    let mut text = Vec::with_capacity(24);
    for word in [boot.0, upto].into_iter().chain(beyond) {
        text.extend_from_slice(&word.to_le_bytes());
    }
    stable_hash(&text)
}

impl Registry {
    /// Returns an incarnation's index, and allocates one if needed. `None` if the table is full.
    pub(crate) fn intern_origin(&mut self, member: &Member) -> Option<u16> {
        if let Some(&at) = self.origins.index.get(member) {
            return Some(at);
        }

        let at = self.origins.add(member)?;
        self.seen.clear_origin(at);
        if self
            .seen
            .last_closed_boot(&member.node)
            .is_some_and(|closed| member.boot <= closed)
        {
            self.seen.insert_upto(at, ALL_STARTS);
        }

        Some(at)
    }

    pub(crate) fn origin_of(&self, dot: Dot) -> &Member {
        self.origin_at(dot.origin())
    }

    pub(crate) fn origin_at(&self, origin: u16) -> &Member {
        &self.origins.slots[usize::from(origin)].member
    }

    /// Every incarnation that has an index, with that index.
    pub(crate) fn all_origins(&self) -> impl Iterator<Item = (&Member, u16)> {
        self.origins.index.iter().map(|(member, at)| (member, *at))
    }

    /// Whether any declared start or row refers to the incarnation with index `origin`.
    pub(crate) fn is_origin_referenced(&self, origin: u16) -> bool {
        self.origins.slots[usize::from(origin)].ref_count > 0
    }

    /// How many incarnations of nodes are remembered.
    #[must_use]
    pub fn lives(&self) -> usize {
        self.origins.index.len()
    }

    /// Merges a peer's context into this node's. Call it only after a full comparison with that peer: otherwise starts
    /// that this node has not received would count as removed.
    pub(crate) fn join_context(&mut self, peer: &Context) {
        self.seen.join(peer);
        for (node, upto) in peer.all_closed() {
            self.close_incarnations(node, upto);
        }
        self.early_attachments.prune_removed_starts(&self.seen);
    }

    /// Closes a node's incarnations up to boot `upto`: all their starts now count as seen. Declared starts remain.
    pub(crate) fn close_incarnations(&mut self, node: &NodeId, upto: Boot) {
        self.seen.close_incarnations(node, upto);
        for (_, at) in self.origins.incarnations_of(node, Boot(0), upto) {
            self.seen.insert_upto(at, ALL_STARTS);
        }
        self.early_attachments.prune_removed_starts(&self.seen);
    }

    /// Like `close_incarnations`, but changes `context`, which came from another node: all starts of `node` up to
    /// boot `upto` then count as seen in it.
    pub(crate) fn close_incarnations_in(&self, context: &mut Context, node: &NodeId, upto: Boot) {
        context.close_incarnations(node, upto);
        for (_, at) in self.origins.incarnations_of(node, Boot(0), upto) {
            context.insert_upto(at, ALL_STARTS);
        }
    }

    /// Finds incarnations that need no longer be tracked individually: those that satisfy `is_past`, except the last
    /// `spared` of each node. For each node it returns the name, the highest boot found, and a digest of the start ids
    /// seen from the incarnations found.
    pub(crate) fn closable_incarnations(
        &self,
        spared: impl Fn(&NodeId) -> usize,
        is_past: impl Fn(&Member) -> bool,
    ) -> Vec<(NodeId, Boot, u64)> {
        let one_by_one = self.origins.index.iter().filter_map(|(member, at)| {
            let (upto, beyond) = self
                .seen
                .seen_from(*at)
                .filter(|(upto, beyond)| *upto > 0 || !beyond.is_empty())?;
            let counts = upto != ALL_STARTS && is_past(member);
            counts.then(|| (member, digest_of_seen(member.boot, upto, beyond.iter())))
        });

        let incarnations: Vec<(&Member, u64)> = one_by_one.collect();
        let mut past: Vec<(NodeId, Boot, u64)> = Vec::new();
        for (at, (member, digest)) in incarnations.iter().enumerate() {
            if incarnations
                .get(at + spared(&member.node))
                .is_none_or(|(later, _)| later.node != member.node)
            {
                continue;
            }

            match past.last_mut().filter(|(node, _, _)| *node == member.node) {
                Some((_, last_boot, sum)) => {
                    *last_boot = member.boot;
                    *sum = sum.wrapping_add(*digest);
                }
                None => past.push((member.node.clone(), member.boot, *digest)),
            }
        }

        past
    }

    /// Whether the registry knows of no start, not even of a removed one.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_empty() && self.seen.iter().next().is_none() && self.seen.all_closed().next().is_none()
    }

    /// Whether the incarnation that created this dot is closed, so that all its starts count as seen.
    pub(crate) fn is_origin_closed(&self, dot: Dot) -> bool {
        let member = self.origin_of(dot);
        self.seen
            .last_closed_boot(&member.node)
            .is_some_and(|closed| member.boot <= closed)
    }

    /// Frees the indices of closed incarnations that no start or instance record refers to. `named` must return true
    /// for every index that is still used in a `Dot` outside the registry.
    pub(crate) fn reclaim_origins(&mut self, named: impl Fn(u16) -> bool) {
        let closed = |member: &Member| {
            self.seen
                .last_closed_boot(&member.node)
                .is_some_and(|closed| member.boot <= closed)
        };
        let idle = |at: u16| self.origins.slots[usize::from(at)].ref_count == 0;
        let gone: Vec<(Member, u16)> = self
            .origins
            .index
            .iter()
            .filter(|(member, at)| closed(member) && idle(**at) && !named(**at))
            .map(|(member, at)| (member.clone(), *at))
            .collect();

        for (member, at) in gone {
            self.early_attachments.forget_origin(at);
            self.seen.clear_origin(at);
            self.origins.index.remove(&member);
            self.origins.free.push(at);
        }
    }

    /// Reattributes the starts that incarnation `former` accepted to incarnation `new`. Their old ids count as removed.
    /// Returns the affected starts, and the new index of `former`.
    pub(crate) fn rename_origin(&mut self, former: &Member, new: &Member) -> Option<(Vec<(Key, Dot)>, u16)> {
        let at = self.origins.index.remove(former)?;
        self.visits.add(self.records.len());

        let starts = self
            .records
            .iter()
            .flat_map(|(key, record)| record.starts.iter().map(move |start| (key, start)));
        let live: Vec<(Key, Dot)> = starts
            .filter(|(_, start)| start.dot.origin() == at)
            .map(|(key, start)| (key.clone(), start.dot))
            .collect();

        for (key, dot) in &live {
            self.update_digests(key, *dot, false);
            self.update_metadata_digests(key, *dot, false);
        }
        self.origins.slots[usize::from(at)].member = new.clone();
        self.origins.index.insert(new.clone(), at);

        for (key, dot) in &live {
            self.update_digests(key, *dot, true);
            self.update_metadata_digests(key, *dot, true);
            self.reposition_start(key, *dot);
        }

        let (upto, beyond) = self
            .seen
            .seen_from(at)
            .map(|(upto, beyond)| (upto, beyond.clone()))
            .unwrap_or_default();
        let known_as = self.intern_origin(former)?;
        self.seen.insert_upto(known_as, upto);

        for counter in beyond.iter() {
            self.seen.insert(Dot::new(known_as, counter));
        }

        Some((live, known_as))
    }

    /// Moves a start to its sorted position among the child's concurrent starts, after its rank has changed.
    fn reposition_start(&mut self, key: &Key, dot: Dot) {
        let Some(record) = self.records.get_mut(key).filter(|record| record.starts.len() > 1) else { return };
        let Some(start) = record.starts.take(|start| start.dot == dot) else { return };
        let rank = |dot: Dot| (dot.counter(), &self.origins.slots[usize::from(dot.origin())].member);
        let place = record.starts.iter().filter(|other| rank(other.dot) < rank(dot)).count();
        record.starts.insert(place, start);
    }

    /// Translates the incarnations that a message lists, and that its start ids refer to, into indices.
    pub(crate) fn intern_origins(&mut self, members: &[Member]) -> SmallVec<Option<u16>, 4> {
        members.iter().map(|member| self.intern_origin(member)).collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::id::{ChildId, Kind};
    use crate::spec::ChildSpec;

    fn member(boot: u64) -> Member {
        Member { node: NodeId::new("n").unwrap(), boot: Boot(boot) }
    }

    fn registry() -> Registry {
        Registry::new(Member { node: NodeId::new("me").unwrap(), boot: Boot(1) }, Boot(1))
    }

    fn declare(registry: &mut Registry, by: &Member, counter: u64, id: &str) -> (Key, Dot) {
        let id = ChildId::new(id).unwrap();
        let key = Key::new(&id);
        let dot = Dot::new(registry.intern_origin(by).unwrap(), counter);
        registry.declare(&key, dot, Arc::new(ChildSpec::new(id, Kind::new("k").unwrap(), Vec::new())));
        (key, dot)
    }

    #[cfg(feature = "buggify")]
    #[test]
    fn audit_detects_lost_or_duplicate_indices() {
        let mut registry = registry();
        declare(&mut registry, &member(1), 1, "a");
        assert!(registry.origins.is_consistent());

        registry.origins.free.push(0);
        assert!(!registry.origins.is_consistent());
        registry.origins.free.clear();
        registry.origins.index.clear();
        assert!(!registry.origins.is_consistent());
    }

    #[test]
    fn unreferenced_closed_incarnations_are_reclaimed() {
        let mut registry = registry();
        let (key, dot) = declare(&mut registry, &member(1), 1, "a");
        for boot in 2..200 {
            let (key, dot) = declare(&mut registry, &member(boot), 1, "b");
            registry.remove(&key, dot);
            assert!(!registry.is_origin_referenced(dot.origin()));
        }
        assert!(registry.is_origin_referenced(dot.origin()));
        assert_eq!(registry.lives(), 199);

        let past = registry.closable_incarnations(|_| 0, |member| member.boot < Boot(199));
        assert_eq!(past.iter().map(|(node, boot, _)| (node.as_str(), boot.0)).collect::<Vec<_>>(), [("n", 198)]);
        assert_eq!(
            registry
                .closable_incarnations(|_| 3, |member| member.boot < Boot(199))
                .first()
                .map(|of| of.1),
            Some(Boot(195))
        );

        assert!(
            registry
                .closable_incarnations(|_| 198, |member| member.boot < Boot(199))
                .is_empty()
        );

        let root = registry.root_digest();
        registry.close_incarnations(&member(0).node, Boot(198));
        registry.reclaim_origins(|_| false);
        assert_eq!(registry.lives(), 2, "one incarnation is open, and a start refers to another");
        assert_eq!((registry.len(), registry.root_digest()), (1, root));
        assert_eq!(
            registry.closable_incarnations(|_| 0, |_| true).len(),
            1,
            "the open incarnation is still tracked individually"
        );

        // A late start from a closed incarnation is not treated as new.
        let (late, _) = declare(&mut registry, &member(150), 7, "c");
        assert!(registry.record(&late).is_none());

        registry.remove(&key, dot);
        registry.reclaim_origins(|_| false);
        assert_eq!((registry.lives(), registry.len()), (1, 0));
    }

    #[test]
    fn renaming_an_origin_keeps_its_starts() {
        let mut registry = registry();
        let (key, dot) = declare(&mut registry, &member(5), 3, "a");
        let (other, rival) = declare(&mut registry, &member(7), 3, "a");
        assert_eq!((&key, registry.record(&key).unwrap().winner().unwrap().dot), (&other, dot));

        let (live, former) = registry.rename_origin(&member(5), &member(9)).unwrap();
        assert_eq!(live, [(key.clone(), dot)]);
        assert_eq!(registry.origin_of(dot), &member(9));
        assert!(
            registry.context().covers(Dot::new(former, 3)) && !registry.record(&key).unwrap().has(Dot::new(former, 3))
        );
        assert_eq!(registry.record(&key).unwrap().winner().unwrap().dot, rival, "ranked by their new origins");

        // The digest equals that of a registry in which the new incarnation declared the start.
        let mut straight = self::registry();
        declare(&mut straight, &member(9), 3, "a");
        declare(&mut straight, &member(7), 3, "a");
        assert_eq!(straight.root_digest(), registry.root_digest());
    }
}
