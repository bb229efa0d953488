//! The causal context: the set of all dots (start ids) that a node has seen. For each incarnation it stores the counter
//! up to which all dots were seen, plus the few seen dots above that counter. A node's closed incarnations (past ones
//! whose starts all count as seen) share one entry.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::counters::Counters;
use super::declared::mix;
use super::key::Dot;
use crate::id::{Boot, NodeId};

/// The counter value that covers all starts of an incarnation.
pub(crate) const ALL_STARTS: u64 = u64::MAX;

/// The set of dots that a node has seen, grouped by origin: the index of the incarnation that accepted the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Context {
    seen: Vec<Seen>,
    /// For each node name, the last closed boot: all starts of incarnations up to and including it count as seen.
    closed_boots: BTreeMap<NodeId, Boot>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Seen {
    upto: u64,
    beyond: Counters,
}

impl Seen {
    fn covers(&self, counter: u64) -> bool {
        counter <= self.upto || self.beyond.contains(counter)
    }

    fn is_empty(&self) -> bool {
        self.upto == 0 && self.beyond.is_empty()
    }

    fn insert(&mut self, counter: u64) {
        if counter <= self.upto {
            return;
        }

        if counter == self.upto + 1 {
            self.upto = counter;
            self.close_gap();
        } else {
            self.beyond.insert(counter);
        }
    }

    fn insert_upto(&mut self, upto: u64) {
        if upto > self.upto {
            self.upto = upto;
            self.beyond.remove_upto(upto);
            self.close_gap();
        }
    }

    fn close_gap(&mut self) {
        while let Some(next) = self.upto.checked_add(1) {
            if !self.beyond.remove(next) {
                break;
            }
            self.upto = next;
        }
    }
}

impl Context {
    pub(crate) fn covers(&self, dot: Dot) -> bool {
        self.seen
            .get(usize::from(dot.origin()))
            .is_some_and(|seen| seen.covers(dot.counter()))
    }

    /// Whether any start was seen from the incarnation with index `origin`.
    pub(crate) fn knows_origin(&self, origin: u16) -> bool {
        self.seen.get(usize::from(origin)).is_some_and(|seen| !seen.is_empty())
    }

    pub(crate) fn insert(&mut self, dot: Dot) {
        self.slot(dot.origin()).insert(dot.counter());
    }

    /// Records as seen all starts of the incarnation `origin` whose counters are at most `upto`.
    pub(crate) fn insert_upto(&mut self, origin: u16, upto: u64) {
        self.slot(origin).insert_upto(upto);
    }

    /// The boot up to which the incarnations of `node` are closed, which means that all their starts count as seen.
    pub(crate) fn last_closed_boot(&self, node: &NodeId) -> Option<Boot> {
        self.closed_boots.get(node).copied()
    }

    /// Every node that has closed incarnations, with its last closed boot.
    pub(crate) fn all_closed(&self) -> impl Iterator<Item = (&NodeId, Boot)> {
        self.closed_boots.iter().map(|(node, boot)| (node, *boot))
    }

    /// Closes a node's incarnations up to boot `upto`, so that all their starts count as seen. The caller must also
    /// raise the counter of each of these incarnations to [`ALL_STARTS`].
    pub(crate) fn close_incarnations(&mut self, node: &NodeId, upto: Boot) {
        let closed = self.closed_boots.entry(node.clone()).or_insert(upto);
        *closed = upto.max(*closed);
    }

    /// Resets an origin's entry, so that its index can be reused for another incarnation.
    pub(crate) fn clear_origin(&mut self, origin: u16) {
        *self.slot(origin) = Seen::default();
    }

    /// Adds the dots that `other` has seen. Does not merge its `closed_boots` map.
    pub(crate) fn join(&mut self, other: &Context) {
        for (origin, seen) in (0u16..).zip(&other.seen) {
            if !seen.is_empty() {
                let slot = self.slot(origin);
                slot.insert_upto(seen.upto);
                for counter in seen.beyond.iter() {
                    slot.insert(counter);
                }
            }
        }
    }

    /// A digest of the context. It depends on the indices that this node has given to incarnations, so it cannot be
    /// compared between nodes.
    pub(crate) fn digest(&self) -> u64 {
        let closed = self.closed_boots.values().fold(0, |print, boot| mix(print ^ boot.0));
        let seen = |print, (origin, upto, beyond): (u16, u64, &Counters)| {
            mix(print ^ mix(u64::from(origin) ^ mix(upto ^ mix(beyond.len() as u64))))
        };
        self.iter().fold(closed, seen)
    }

    /// For each incarnation that is not closed: its index, the counter up to which all its starts were seen, and the
    /// higher counters that were also seen.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u16, u64, &Counters)> {
        (0u16..)
            .zip(&self.seen)
            .filter(|(_, seen)| !seen.is_empty() && seen.upto != ALL_STARTS)
            .map(|(origin, seen)| (origin, seen.upto, &seen.beyond))
    }

    /// For the incarnation with index `origin`: the counter up to which all its starts were seen, and the higher
    /// counters that were also seen.
    pub(crate) fn seen_from(&self, origin: u16) -> Option<(u64, &Counters)> {
        self.seen.get(usize::from(origin)).map(|seen| (seen.upto, &seen.beyond))
    }

    fn slot(&mut self, origin: u16) -> &mut Seen {
        let at = usize::from(origin);
        if self.seen.len() <= at {
            self.seen.resize_with(at + 1, Seen::default);
        }
        &mut self.seen[at]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_close_in_any_order() {
        let mut context = Context::default();
        for counter in [3, 1, 5, 2] {
            context.insert(Dot::new(1, counter));
        }

        let seen: Vec<_> = context.iter().map(|(o, upto, beyond)| (o, upto, beyond.len())).collect();
        assert_eq!(seen, [(1, 3, 1)]);
        assert!(context.covers(Dot::new(1, 5)));
        assert!(!context.covers(Dot::new(1, 4)));
        assert!(!context.covers(Dot::new(0, 1)));
        assert!(context.knows_origin(1) && !context.knows_origin(0) && !context.knows_origin(2));

        context.insert_upto(1, 4);
        assert_eq!(context.iter().next().map(|(_, upto, _)| upto), Some(5));
    }

    #[test]
    fn join_is_the_union() {
        let mut a = Context::default();
        let mut b = Context::default();

        for counter in [1, 2, 7] {
            a.insert(Dot::new(0, counter));
        }
        for counter in [3, 4, 9] {
            b.insert(Dot::new(0, counter));
        }
        a.join(&b);

        let seen: Vec<_> = a
            .iter()
            .map(|(_, upto, beyond)| (upto, beyond.iter().collect::<Vec<_>>()))
            .collect();
        assert_eq!(seen, [(4, Vec::from([7, 9]))]);
    }
}
