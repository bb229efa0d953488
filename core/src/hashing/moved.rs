//! Finds the hash ranges whose owners differ between two rings.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::ring::{Ring, last_hash, node_index_of};

/// A range of hashes whose owner differs, by name, between two rings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MovedRange {
    /// The first hash.
    pub from: u64,
    /// The last hash.
    pub to: u64,
    /// The previous owner, as an index into the old ring's nodes.
    pub old: Option<usize>,
    /// The new owner, as an index into the new ring's nodes.
    pub new: Option<usize>,
}

/// All ranges whose owner differs between two rings, in ascending order. Adjacent ranges with the same old and new
/// owner are merged. A range that wraps around the end of the hash space is split in two. Linear in the number of
/// points.
#[must_use]
pub fn moved(old: &Ring, new: &Ring) -> Vec<MovedRange> {
    if old == new {
        return Vec::new();
    }

    let renamed = index_mapping(old, new);
    let old = old.points();
    let new = new.points();
    let mut before = ArcCursor::new(&old);
    let mut after = ArcCursor::new(&new);
    let mut ranges: Vec<MovedRange> = Vec::new();
    let mut from = 0;
    loop {
        let to = before.range_end.min(after.range_end);
        let kept = match (before.owner, after.owner) {
            (Some(old), Some(new)) => renamed[old] == Some(new),
            (None, None) => true,
            _ => false,
        };

        if !kept {
            match ranges.last_mut() {
                Some(last)
                    if last.old == before.owner && last.new == after.owner && last.to.wrapping_add(1) == from =>
                {
                    last.to = to;
                }
                _ => ranges.push(MovedRange { from, to, old: before.owner, new: after.owner }),
            }
        }

        let Some(next) = to.checked_add(1) else { return ranges };
        from = next;
        before.advance_past(to);
        after.advance_past(to);
    }
}

/// Above this many owners per child, [`moved_owners`] reports the whole hash space: comparing so many owners at every
/// point would cost more than checking every child.
const MAX_COMPARED_OWNERS: usize = 8;

/// The hash ranges in which the list of owners differs, in names or order, between two rings. A child has `was` owners
/// on the old ring and `is` owners on the new ring. The ranges are ascending and not adjacent. With one owner per child
/// they are the ranges of [`moved`]. With more than `MAX_COMPARED_OWNERS` owners, or at least as many as there are
/// nodes of non-zero weight, any change yields the whole hash space.
#[must_use]
pub fn moved_owners(old: &Ring, was: usize, new: &Ring, is: usize) -> Vec<(u64, u64)> {
    if old == new && was == is {
        return Vec::new();
    }
    if was == 1 && is == 1 {
        return compare_changed_nodes(old, new).unwrap_or_else(|| compare_all_points(old, new));
    }
    if was != is || is > MAX_COMPARED_OWNERS || is >= new.owning() || was >= old.owning() {
        return alloc::vec![(0, u64::MAX)];
    }

    let renamed = index_mapping(old, new);
    let old = old.points();
    let new = new.points();
    let mut before = PointCursor::new(&old);
    let mut after = PointCursor::new(&new);
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    let mut from = 0;
    loop {
        let to = before.range_end().min(after.range_end());
        let old = before.first_owners(was);
        let new = after.first_owners(is);
        if !old.iter().map(|old| renamed[*old]).eq(new.iter().map(|new| Some(*new))) {
            ranges.push((from, to));
        }

        let Some(next) = to.checked_add(1) else { return merge_ranges(ranges) };
        from = next;
        before.advance_past(to);
        after.advance_past(to);
    }
}

fn compare_all_points(old: &Ring, new: &Ring) -> Vec<(u64, u64)> {
    merge_ranges(moved(old, new).into_iter().map(|range| (range.from, range.to)))
}

/// The most joining or leaving nodes that [`compare_changed_nodes`] handles.
const MAX_CHANGED_NODES: usize = 4;

/// A faster [`compare_all_points`] for when few nodes join or leave and no weight changes, so that only those nodes' hash ranges
/// change owners. Returns `None` in any other case.
fn compare_changed_nodes(old: &Ring, new: &Ring) -> Option<Vec<(u64, u64)>> {
    let mut ranges = Vec::new();
    let mut changed = 0;
    for (here, there) in [(old, new), (new, old)] {
        for node in here.nodes().iter().filter(|node| there.weight(node) != here.weight(node)) {
            changed += 1;
            if changed > MAX_CHANGED_NODES || there.weight(node).is_some() {
                return None;
            }
            ranges.extend(here.arcs(node));
        }
    }

    ranges.sort_unstable();
    Some(merge_ranges(ranges))
}

/// Merges ranges that touch or overlap. They must be sorted by their beginnings.
fn merge_ranges(ranges: impl IntoIterator<Item = (u64, u64)>) -> Vec<(u64, u64)> {
    let mut joined: Vec<(u64, u64)> = Vec::new();
    for (from, to) in ranges {
        match joined.last_mut() {
            Some((_, end)) if from <= end.saturating_add(1) => *end = to.max(*end),
            _ => joined.push((from, to)),
        }
    }

    joined
}

/// A cursor over a ring's points, moving upwards from hash 0.
struct PointCursor<'a> {
    points: &'a [u64],
    at: usize,
}

impl<'a> PointCursor<'a> {
    fn new(points: &'a [u64]) -> Self {
        PointCursor { points, at: 0 }
    }

    /// The last hash that the current point owns.
    fn range_end(&self) -> u64 {
        self.points.get(self.at).map_or(u64::MAX, |point| last_hash(*point))
    }

    /// Advances to the point that owns the hash after `hash`.
    fn advance_past(&mut self, hash: u64) {
        while self.points.get(self.at).is_some_and(|point| last_hash(*point) <= hash) {
            self.at += 1;
        }
    }

    /// The first `most` distinct nodes from the current point on, wrapping around at the end of the ring.
    fn first_owners(&self, most: usize) -> SmallVec<usize, MAX_COMPARED_OWNERS> {
        let mut nodes = SmallVec::new();
        let (before, after) = self.points.split_at(self.at);
        for index in after.iter().chain(before).map(|point| node_index_of(*point)) {
            if nodes.len() == most {
                break;
            }
            if !nodes.contains(&index) {
                nodes.push(index);
            }
        }

        nodes
    }
}

/// For each node of `old`, its index in `new`.
fn index_mapping(old: &Ring, new: &Ring) -> Vec<Option<usize>> {
    old.nodes().iter().map(|node| new.nodes().binary_search(node).ok()).collect()
}

/// A cursor over a ring's arcs (the hash ranges between its points), from hash 0 upwards. It holds the current arc's
/// owner and last hash, and the remaining points.
struct ArcCursor<'a> {
    owner: Option<usize>,
    range_end: u64,
    first: Option<usize>,
    rest: &'a [u64],
}

impl<'a> ArcCursor<'a> {
    fn new(points: &'a [u64]) -> Self {
        let first = points.first().map(|point| node_index_of(*point));
        let mut arcs = ArcCursor { owner: first, range_end: 0, first, rest: points };
        arcs.take();
        arcs
    }

    /// Advances to the arc that contains the hash after `at`.
    fn advance_past(&mut self, at: u64) {
        // If several points share a position, the first owns the arc. Skip the others.
        while self.range_end <= at {
            self.take();
        }
    }

    fn take(&mut self) {
        match self.rest.split_first() {
            Some((point, rest)) => {
                self.owner = Some(node_index_of(*point));
                self.range_end = last_hash(*point);
                self.rest = rest;
            }
            None => {
                self.owner = self.first;
                self.range_end = u64::MAX;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::NodeId;

    fn ring(nodes: &[(u8, u32)]) -> Ring {
        Ring::new(
            nodes
                .iter()
                .map(|(at, weight)| (NodeId::new(alloc::format!("n{at}")).unwrap(), *weight)),
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn few_nodes_shortcut_matches_full_comparison(
            stay in prop::collection::vec((0..6_u8, 0..3_u32), 0..5),
            went in prop::collection::vec((10..13_u8, 0..3_u32), 0..3),
            came in prop::collection::vec((11..16_u8, 0..3_u32), 0..3),
        ) {
            let old = ring(&[stay.clone(), went].concat());
            let new = ring(&[stay, came].concat());
            if let Some(few) = compare_changed_nodes(&old, &new) {
                prop_assert_eq!(few, compare_all_points(&old, &new));
            }
        }
    }
}
