//! The ring of consistent hashing: a pure function of a set of weighted nodes.
//!
//! The hash space is cut into [`STRATA`] equal ranges, called strata. A node of weight *w* has *w* points in each
//! stratum, at positions that depend only on its name. All strata thus have the same number of points, so each can be
//! sorted separately, its offset is found by multiplication, and a lookup searches only one stratum. A hash belongs to
//! the node of the first point at or after it, wrapping around at the end.
//!
//! The table of all points costs as much as thousands of lookups without it. So a ring may also compute its points for
//! each lookup, with the same result.

use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::stable_hash;
use crate::config::node::MAX_WEIGHT;
use crate::id::NodeId;

/// The number of equal sections (strata) of the ring. A node of weight 1 has one point in each. Fewer sections would
/// make the nodes' shares less even; see the evenness test.
const STRATA: usize = 1 << STRATA_BITS;
const STRATA_BITS: u32 = 12;

/// The number of low bits of a ring point that hold its node's index. The upper 48 bits of the `u64` are the point's
/// position. Indexes follow the order of node names, so points sort by position, and by node name on a tie.
const INDEX_BITS: u32 = 16;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;

/// A consistent-hashing ring: maps each hash to the node that owns it.
///
/// Two rings compare and hash equal exactly if they have the same nodes with the same weights. Cloning is cheap.
#[derive(Clone, Default)]
pub struct Ring {
    nodes: Arc<Vec<NodeId>>,
    weights: Arc<Vec<u32>>,
    points: Arc<Points>,
    /// The number of nodes with a weight above 0.
    weighted_node_count: usize,
    /// The number of points in each stratum.
    points_per_stratum: usize,
}

enum Points {
    Table(Vec<u64>),
    Computed(Vec<PointGenerator>),
}

impl Default for Points {
    fn default() -> Self {
        Self::Table(Vec::new())
    }
}

impl Ring {
    /// Builds the ring of these nodes, which may be given in any order. A weight is a node's relative share: 1 is
    /// normal, 0 owns nothing, and weights above [`MAX_WEIGHT`] are clamped. For a duplicate name the first entry
    /// counts; names beyond the first 65,536 are left out.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = (NodeId, u32)>) -> Ring {
        Ring::computed(nodes).tabulated()
    }

    /// Like [`Ring::new`], but without the table of points. Each lookup computes the points of a stratum or two, which
    /// costs less for up to a few thousand lookups.
    #[must_use]
    pub fn computed(nodes: impl IntoIterator<Item = (NodeId, u32)>) -> Ring {
        let mut sorted: Vec<(NodeId, u32)> = nodes.into_iter().collect();
        sorted.sort_by(|(a, _), (b, _)| a.cmp(b));
        sorted.dedup_by(|later, first| later.0 == first.0);
        sorted.truncate(1 << INDEX_BITS);

        let (nodes, weights): (Vec<NodeId>, Vec<u32>) =
            sorted.into_iter().map(|(node, weight)| (node, weight.min(MAX_WEIGHT))).unzip();
        let makers: Vec<PointGenerator> = (0..)
            .zip(&nodes)
            .zip(&weights)
            .map(|((i, n), w)| PointGenerator::new(n, *w, i))
            .collect();
        Ring::of(nodes, weights, Points::Computed(makers))
    }

    fn of(nodes: Vec<NodeId>, weights: Vec<u32>, points: Points) -> Ring {
        let owning = weights.iter().filter(|weight| **weight > 0).count();
        let width = weights.iter().map(|weight| *weight as usize).sum();
        Ring {
            nodes: Arc::new(nodes),
            weights: Arc::new(weights),
            points: Arc::new(points),
            weighted_node_count: owning,
            points_per_stratum: width,
        }
    }

    /// The same ring with a table.
    fn tabulated(&self) -> Ring {
        match self.points() {
            Cow::Borrowed(_) => self.clone(),
            Cow::Owned(points) => Ring { points: Arc::new(Points::Table(points)), ..self.clone() },
        }
    }

    /// The same ring with a table, which is derived from the table of `earlier` if few nodes differ.
    pub(crate) fn tabulated_from(&self, earlier: &Ring) -> Ring {
        let gone = || earlier.nodes.iter().filter(|node| self.weight(node).is_none());
        let new = || {
            self.nodes
                .iter()
                .zip(&*self.weights)
                .filter(|(node, weight)| earlier.weight(node) != Some(**weight))
        };

        if gone().count() + new().count() > MAX_TABLE_EDITS {
            return self.tabulated();
        }

        let rest = gone().fold(earlier.tabulated(), |ring, node| ring.without(node));
        new().fold(rest, |ring, (node, weight)| ring.with(node, *weight))
    }

    /// Whether the ring has no table, although its lookups are frequent or would each compute many points.
    pub(crate) fn needs_table(&self, has_many_lookups: bool) -> bool {
        (has_many_lookups || self.points_per_stratum > LARGE_STRATUM) && matches!(*self.points, Points::Computed(_))
    }

    /// Returns the ring with `node` added, or with its weight changed. The result equals a ring built from scratch, and
    /// takes time linear in the number of points.
    #[must_use]
    pub fn with(&self, node: &NodeId, weight: u32) -> Ring {
        let weight = weight.min(MAX_WEIGHT);
        let at = match self.nodes.binary_search(node) {
            Ok(at) if self.weights[at] == weight => return self.clone(),
            Ok(_) => return self.without(node).with(node, weight),
            Err(at) => at,
        };

        if self.nodes.len() >= 1 << INDEX_BITS {
            // The ring is full: rebuild it, so that `Ring::new` decides which name to drop.
            let known = self.nodes.iter().cloned().zip(self.weights.iter().copied());
            return Ring::new(known.chain([(node.clone(), weight)]));
        }

        let mut nodes = Vec::clone(&self.nodes);
        nodes.insert(at, node.clone());
        let mut weights = Vec::clone(&self.weights);
        weights.insert(at, weight);

        let points = insert(&self.points(), &PointGenerator::new(node, weight, at as u64));
        Ring::of(nodes, weights, Points::Table(points))
    }

    /// Returns the ring without `node`. The result equals a ring built from scratch, and takes time linear in the
    /// number of points.
    #[must_use]
    pub fn without(&self, node: &NodeId) -> Ring {
        let Ok(at) = self.nodes.binary_search(node) else { return self.clone() };
        let mut nodes = Vec::clone(&self.nodes);
        nodes.remove(at);

        let mut weights = Vec::clone(&self.weights);
        let weight = weights.remove(at) as usize;
        let at = at as u64;
        let old = self.points();
        let mut points = Vec::with_capacity(STRATA * (self.points_per_stratum - weight));
        let rest = old.iter().filter(|point| **point & INDEX_MASK != at);
        points.extend(rest.map(|point| point - u64::from(point & INDEX_MASK > at)));
        Ring::of(nodes, weights, Points::Table(points))
    }

    /// The ring's nodes, sorted by name, including those of weight 0.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// The weight of a node, if it is on the ring.
    #[must_use]
    pub fn weight(&self, node: &NodeId) -> Option<u32> {
        self.nodes.binary_search(node).ok().map(|at| self.weights[at])
    }

    /// The number of nodes that own part of the ring: those with a weight above 0.
    #[must_use]
    pub fn owning(&self) -> usize {
        self.weighted_node_count
    }

    /// Whether no hash has an owner: there is no node, or none with a weight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.weighted_node_count == 0
    }

    /// The node that a hash belongs to; `None` only on an empty ring.
    #[must_use]
    pub fn owner(&self, hash: u64) -> Option<&NodeId> {
        self.owner_index(hash).map(|at| &self.nodes[at])
    }

    /// Like [`Ring::owner`], but returns an index into [`Ring::nodes`].
    #[must_use]
    pub fn owner_index(&self, hash: u64) -> Option<usize> {
        match &*self.points {
            Points::Table(points) => points.get(self.owning_point_index(points, hash)).copied().map(node_index_of),
            Points::Computed(makers) => nearest(makers, hash, |_| true),
        }
    }

    /// The first `k` distinct nodes along the ring from `hash`, beginning with its owner. Yields fewer if fewer than
    /// `k` nodes own part of the ring.
    #[must_use]
    pub fn owners(&self, hash: u64, k: usize) -> Owners<'_> {
        let words = self.nodes.len().div_ceil(64);
        // Without this bound, asking for more owners than exist would walk the whole ring.
        let left = k.min(self.weighted_node_count);
        Owners { ring: self, hash, at: None, left, seen: core::iter::repeat_n(0, words).collect() }
    }

    /// The ranges of hashes that belong to a node, both ends included, ascending.
    #[must_use]
    pub fn arcs(&self, node: &NodeId) -> Vec<(u64, u64)> {
        let Ok(index) = self.nodes.binary_search(node) else { return Vec::new() };
        let mut arcs: Vec<(u64, u64)> = Vec::new();
        let points = self.points();
        let mut from = 0;
        for &point in points.iter() {
            // If two points share a position, the first owns the arc before them.
            if node_index_of(point) == index && from <= last_hash(point) {
                match arcs.last_mut() {
                    Some((_, end)) if from > 0 && *end == from - 1 => *end = last_hash(point),
                    _ => arcs.push((from, last_hash(point))),
                }
            }
            from = last_hash(point).saturating_add(1);
        }

        // The hashes after the last point wrap around to the first point.
        if points.first().is_some_and(|first| node_index_of(*first) == index) && from > 0 {
            match arcs.last_mut() {
                Some((_, end)) if *end == from - 1 => *end = u64::MAX,
                _ => arcs.push((from, u64::MAX)),
            }
        }

        arcs
    }

    /// The ring's points in ascending order: the position in the upper 48 bits, the node's index in the lower 16.
    pub(super) fn points(&self) -> Cow<'_, [u64]> {
        let makers = match &*self.points {
            Points::Table(points) => return Cow::Borrowed(points),
            Points::Computed(makers) => makers,
        };
        let mut points = Vec::with_capacity(STRATA * self.points_per_stratum);
        for stratum in 0..STRATA as u64 {
            let start = points.len();
            for maker in makers {
                points.extend(maker.points(stratum));
            }
            points[start..].sort_unstable();
        }

        Cow::Owned(points)
    }

    /// The index in the table `points` of the point that owns `hash`; 0 on an empty ring.
    fn owning_point_index(&self, points: &[u64], hash: u64) -> usize {
        let stratum = (hash >> (64 - STRATA_BITS)) as usize;
        let start = stratum * self.points_per_stratum;
        let place = hash & !INDEX_MASK;
        let within = points[start..start + self.points_per_stratum].partition_point(|point| *point < place);
        let at = start + within;
        if at == points.len() { 0 } else { at }
    }
}

/// The last hash that a point owns.
pub(super) fn last_hash(point: u64) -> u64 {
    point | INDEX_MASK
}

/// The index of a point's node.
pub(super) fn node_index_of(point: u64) -> usize {
    (point & INDEX_MASK) as usize
}

/// Makes the points of one node.
struct PointGenerator {
    seed: u64,
    weight: u64,
    index: u64,
}

impl PointGenerator {
    fn new(node: &NodeId, weight: u32, index: u64) -> PointGenerator {
        PointGenerator { seed: stable_hash(node.as_str().as_bytes()), weight: u64::from(weight), index }
    }

    /// The node's points in a stratum, in no order.
    fn points(&self, stratum: u64) -> impl Iterator<Item = u64> {
        (0..self.weight).map(move |copy| {
            let number = (stratum << 32) | copy;
            let within = xxh3_64_with_seed(&number.to_le_bytes(), self.seed) >> STRATA_BITS;
            let place = (stratum << (64 - STRATA_BITS)) | within;
            (place & !INDEX_MASK) | self.index
        })
    }
}

/// The index of the node with the first point at or after `hash`, among the nodes that `counts` accepts. Each node has
/// a point in each stratum, so the search ends in the next stratum at the latest.
fn nearest(makers: &[PointGenerator], hash: u64, counts: impl Fn(usize) -> bool) -> Option<usize> {
    let first = |stratum: u64, place: u64| {
        let makers = makers.iter().filter(|maker| counts(node_index_of(maker.index)));
        makers
            .flat_map(|maker| maker.points(stratum))
            .filter(|point| *point >= place)
            .min()
    };

    let stratum = hash >> (64 - STRATA_BITS);
    first(stratum, hash & !INDEX_MASK)
        .or_else(|| first((stratum + 1) % STRATA as u64, 0))
        .map(node_index_of)
}

/// Up to this many changes of a table cost less than a new table.
const MAX_TABLE_EDITS: usize = 4;

/// The stratum size up to which insertion is a branchless scan.
const SMALL_STRATUM: usize = 16;

/// The stratum size above which insertion uses binary search, and even rare lookups need a table.
const LARGE_STRATUM: usize = 256;

/// Merges a new node's points into `old`. Node indexes at or above the new node's index shift up by one.
fn insert(old: &[u64], maker: &PointGenerator) -> Vec<u64> {
    let raised = |point: u64| point + u64::from(point & INDEX_MASK >= maker.index);
    let width = old.len() / STRATA;
    let weight = maker.weight as usize;
    let mut points = alloc::vec![0; old.len() + STRATA * weight];
    if width + weight == 0 {
        return points;
    }

    let mut own = Vec::with_capacity(weight);
    for (stratum, mut place) in points.chunks_exact_mut(width + weight).enumerate() {
        let mut others = &old[stratum * width..(stratum + 1) * width];
        if weight == 1
            && width <= SMALL_STRATUM
            && let Some(point) = maker.points(stratum as u64).next()
        {
            // For a small stratum, a branchless linear scan is fastest.
            let mut before = 0;
            for (at, other) in others.iter().enumerate() {
                let other = raised(*other);
                let behind = usize::from(other > point);
                place[at + behind] = other;
                before += 1 - behind;
            }

            place[before] = point;
            continue;
        }

        own.clear();
        own.extend(maker.points(stratum as u64));
        own.sort_unstable();

        for point in &own {
            // With normal weights a stratum has only one point per node. For so few points, a linear count is faster
            // than a binary search.
            let before = if others.len() <= LARGE_STRATUM {
                others.iter().filter(|other| raised(**other) < *point).count()
            } else {
                others.partition_point(|other| raised(*other) < *point)
            };

            let (first, rest) = place.split_at_mut(before);
            for (place, other) in first.iter_mut().zip(others) {
                *place = raised(*other);
            }

            rest[0] = *point;
            place = &mut rest[1..];
            others = &others[before..];
        }

        for (place, other) in place.iter_mut().zip(others) {
            *place = raised(*other);
        }
    }

    points
}

/// The distinct nodes that a hash belongs to, nearest first. Made by [`Ring::owners`].
#[derive(Clone, Debug)]
pub struct Owners<'a> {
    ring: &'a Ring,
    hash: u64,
    /// Where the walk along the table continues.
    at: Option<usize>,
    left: usize,
    seen: SmallVec<u64, 16>,
}

impl<'a> Iterator for Owners<'a> {
    type Item = &'a NodeId;

    fn next(&mut self) -> Option<&'a NodeId> {
        self.left = self.left.checked_sub(1)?;
        let is_new = |index: usize| self.seen[index / 64] & (1 << (index % 64)) == 0;
        let index = match &*self.ring.points {
            Points::Computed(makers) => nearest(makers, self.hash, is_new)?,
            Points::Table(points) => {
                let from = self.at.unwrap_or_else(|| self.ring.owning_point_index(points, self.hash));
                let at = (from..points.len())
                    .chain(0..from)
                    .find(|at| is_new(node_index_of(points[*at])))?;
                self.at = Some(at + 1);
                node_index_of(points[at])
            }
        };

        self.seen[index / 64] |= 1 << (index % 64);
        Some(&self.ring.nodes[index])
    }
}

impl PartialEq for Ring {
    fn eq(&self, other: &Ring) -> bool {
        self.nodes == other.nodes && self.weights == other.weights
    }
}

impl Eq for Ring {}

impl Hash for Ring {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.nodes.hash(state);
        self.weights.hash(state);
    }
}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.nodes.iter().zip(self.weights.iter())).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn named(nodes: &[(u8, u32)]) -> impl Iterator<Item = (NodeId, u32)> {
        nodes
            .iter()
            .map(|(at, weight)| (NodeId::new(alloc::format!("n{at}")).unwrap(), *weight))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn a_table_changes_no_owner(
            nodes in prop::collection::vec((0..8_u8, 0..4_u32), 0..7),
            earlier in prop::collection::vec((0..8_u8, 0..4_u32), 0..4),
            hashes in prop::collection::vec(any::<u64>(), 200),
        ) {
            let computed = Ring::computed(named(&nodes));
            let table = Ring::new(named(&nodes));
            let points = table.points();
            let derived = computed.tabulated_from(&Ring::new(named(&earlier)));
            prop_assert!(derived.points() == points);

            let ends = points.iter().take(20).chain(points.iter().rev().take(20)).map(|point| last_hash(*point));
            for hash in ends.flat_map(|end| [end, end.wrapping_add(1)]).chain([0, u64::MAX]).chain(hashes) {
                prop_assert_eq!(computed.owner(hash), table.owner(hash));
                prop_assert!(computed.owners(hash, usize::MAX).eq(table.owners(hash, usize::MAX)));
            }
        }
    }
}
