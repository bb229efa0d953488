//! The consistent-hashing ring: it is deterministic, moves as little as possible, spreads evenly, and is stable across
//! releases.

use std::collections::BTreeSet;

use process_hub_core::hashing::{MovedRange, Ring, moved, moved_owners, stable_hash};
use process_hub_core::id::NodeId;
use proptest::prelude::*;

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn ring_of(names: &[&str]) -> Ring {
    Ring::new(names.iter().map(|name| (node(name), 1)))
}

/// Up to six nodes out of twelve, with weights from 0 to 3.
fn members() -> impl Strategy<Value = Vec<(NodeId, u32)>> {
    proptest::collection::btree_map(0..12_u32, 0..4_u32, 0..6).prop_map(|nodes| {
        nodes
            .into_iter()
            .map(|(number, weight)| (node(&format!("n{number}")), weight))
            .collect()
    })
}

/// The hashes to check: random ones, both ends of the hash space, and the edges and middles of the moved ranges.
fn probes(ranges: &[MovedRange], random: &[u64]) -> BTreeSet<u64> {
    let edges = ranges.iter().flat_map(|range| {
        [range.from.saturating_sub(1), range.from, range.to, range.to.saturating_add(1), range.from.midpoint(range.to)]
    });
    edges
        .chain(random.iter().copied())
        .chain([0, 1, u64::MAX - 1, u64::MAX])
        .collect()
}

fn agrees_with_brute_force(old: &Ring, new: &Ring, random: &[u64]) -> Result<(), TestCaseError> {
    let ranges = moved(old, new);
    for pair in ranges.windows(2) {
        prop_assert!(pair[0].to < pair[1].from, "ascending and apart: {pair:?}");
        let touching = pair[0].to + 1 == pair[1].from;
        prop_assert!(!touching || (pair[0].old, pair[0].new) != (pair[1].old, pair[1].new), "coalesced: {pair:?}");
    }

    for hash in probes(&ranges, random) {
        let was = old.owner(hash).cloned();
        let is = new.owner(hash).cloned();
        let at = ranges.partition_point(|range| range.to < hash);
        let range = ranges.get(at).filter(|range| range.from <= hash);
        prop_assert_eq!(range.is_some(), was != is, "{} moves from {:?} to {:?}", hash, was, is);

        if let Some(range) = range {
            prop_assert_eq!(range.old.map(|at| old.nodes()[at].clone()), was);
            prop_assert_eq!(range.new.map(|at| new.nodes()[at].clone()), is);
        }
    }

    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::size(8, 64)))]

    #[test]
    fn a_ring_is_a_function_of_the_set(
        (members, shuffled) in members().prop_flat_map(|m| (Just(m.clone()), Just(m).prop_shuffle())),
        random in proptest::collection::vec(any::<u64>(), 200),
    ) {
        let at_once = Ring::new(members);
        let mut one_by_one = Ring::default();
        for (node, weight) in &shuffled {
            one_by_one = one_by_one.with(node, *weight);
        }

        let reordered = Ring::new(shuffled);
        prop_assert_eq!(&at_once, &reordered);
        prop_assert_eq!(&at_once, &one_by_one);

        for hash in random {
            prop_assert_eq!(at_once.owner_index(hash), reordered.owner_index(hash));
            prop_assert_eq!(at_once.owner_index(hash), one_by_one.owner_index(hash));
            prop_assert!(at_once.owners(hash, 9).eq(one_by_one.owners(hash, 9)));
        }

        // Compare the whole rings, not just samples. `moved` returns early for rings with the same nodes and weights,
        // so add a node of weight 0 to one ring.
        let marker = node("other");
        prop_assert_eq!(moved(&at_once, &one_by_one.with(&marker, 0)), vec![]);
    }

    #[test]
    fn arcs_cover_the_hashes_that_a_node_owns(members in members(), hashes in proptest::collection::vec(any::<u64>(), 50)) {
        let ring = Ring::new(members);
        for node in ring.nodes() {
            let arcs = ring.arcs(node);
            let ends = arcs.iter().step_by(crate::size(32, 1)).flat_map(|arc| [arc.0, arc.1]);
            for hash in hashes.iter().copied().chain(ends).chain([0, u64::MAX]) {
                let within = arcs.iter().any(|arc| (arc.0..=arc.1).contains(&hash));
                prop_assert_eq!(within, ring.owner(hash) == Some(node));
            }
        }
    }

    #[test]
    fn leaving_undoes_joining(members in members(), weight in 0..4_u32) {
        let ring = Ring::new(members);
        let joiner = node("n3x");
        let back = ring.with(&joiner, weight).without(&joiner);
        prop_assert_eq!(&back, &ring);
        // `moved` returns early for rings with the same nodes and weights. Adding a node of weight 0 makes it compare
        // them point by point.
        prop_assert_eq!(moved(&back, &ring.with(&node("z"), 0)), vec![]);
    }

    #[test]
    fn reweighting_equals_rebuilding_the_ring(members in members(), weight in 0..4_u32, hashes in proptest::collection::vec(any::<u64>(), 50)) {
        for at in 0..members.len() {
            let mut changed = members.clone();
            changed[at].1 = weight;
            let rebuilt = Ring::new(changed);
            let from_old = Ring::new(members.clone()).with(&members[at].0, weight);
            prop_assert_eq!(&rebuilt, &from_old);
            prop_assert!(hashes.iter().all(|hash| rebuilt.owner(*hash) == from_old.owner(*hash)));
        }
    }

    #[test]
    fn joins_and_leaves_move_the_minimum(members in members()) {
        let without = Ring::new(members);
        let joiner = node("joiner");
        let with = without.with(&joiner, 1);
        prop_assert!(!moved(&without, &with).is_empty());

        for range in moved(&without, &with) {
            prop_assert_eq!(range.new.map(|at| &with.nodes()[at]), Some(&joiner));
        }
        for range in moved(&with, &without) {
            prop_assert_eq!(range.old.map(|at| &with.nodes()[at]), Some(&joiner));
        }
    }

    #[test]
    fn moved_is_complete_and_exact(
        old in members(),
        new in members(),
        random in proptest::collection::vec(any::<u64>(), 200),
    ) {
        agrees_with_brute_force(&Ring::new(old), &Ring::new(new), &random)?;
    }

    #[test]
    fn moved_owners_is_complete_and_exact(
        old in members(),
        new in members(),
        was in 1..4_usize,
        other in prop::option::weighted(0.3, 1..4_usize),
        random in proptest::collection::vec(any::<u64>(), 100),
    ) {
        let old = Ring::new(old);
        let new = Ring::new(new);
        let is = other.unwrap_or(was);
        let ranges = moved_owners(&old, was, &new, is);
        prop_assert!(ranges.windows(2).all(|pair| pair[0].1 < pair[1].0 && pair[0].1 + 1 < pair[1].0));

        let whole = (old != new || was != is) && ranges == [(0, u64::MAX)];
        let ends = ranges.iter().take(100).flat_map(|(from, to)| [*from, *to, from.wrapping_sub(1), to.wrapping_add(1)]);
        for hash in random.into_iter().chain(ends).chain([0, u64::MAX]) {
            let within = ranges.iter().any(|range| (range.0..=range.1).contains(&hash));
            let same = old.owners(hash, was).eq(new.owners(hash, is));
            // With no more nodes than copies, the whole ring is reported as moved.
            prop_assert!(within != same || whole, "{hash}");
        }
    }

    #[test]
    fn owners_are_distinct_and_complete(members in members(), hash: u64, k in 0..8_usize) {
        let serving = members.iter().filter(|(_, weight)| *weight > 0).count();
        let ring = Ring::new(members);
        let owners: Vec<_> = ring.owners(hash, k).collect();
        prop_assert_eq!(owners.len(), k.min(serving));
        prop_assert_eq!(owners.iter().collect::<BTreeSet<_>>().len(), owners.len());
        prop_assert_eq!(owners.first().copied(), ring.owner(hash).filter(|_| k > 0));
        prop_assert!(owners.iter().all(|node| ring.weight(node) != Some(0)));
    }

    #[test]
    fn the_next_owner_takes_over(members in members(), hash: u64) {
        let ring = Ring::new(members);
        let heirs: Vec<_> = ring.owners(hash, 2).cloned().collect();
        if let Some(first) = heirs.first() {
            let rest = ring.without(first);
            prop_assert_eq!(rest.owner(hash), heirs.get(1));
        }
    }
}

/// If more owners are requested than there are nodes with a non-zero weight, a lookup must not scan the whole ring for
/// the missing owners. That would make `moved_owners` quadratic.
#[test]
fn owner_search_stops_at_weighted_nodes() {
    let members = |serving: u32| (0..6).map(move |at| (node(&format!("n{at}")), u32::from(at < serving) * 64));
    let old = Ring::new(members(2));
    let new = Ring::new(members(3));
    assert_eq!((old.nodes().len(), old.owning(), new.owning()), (6, 2, 3));
    assert_eq!(moved_owners(&old, 3, &new, 3), [(0, u64::MAX)]);
    let each = (0..100_000_u64).map(|hash| old.owners(hash << 40, 5).count());
    assert!(each.into_iter().all(|count| count == 2));
}

/// The high weights put so many points into each section of the ring that lookups use binary search, which this test
/// covers.
#[test]
#[ignore = "long"]
fn heavy_ring_depends_only_on_its_set() {
    let all: Vec<(NodeId, u32)> = (0..12).map(|number| (node(&format!("n{number}")), 64)).collect();
    let one_by_one = |order: &mut dyn Iterator<Item = &(NodeId, u32)>| {
        order.fold(Ring::new(Vec::new()), |ring, (node, weight)| ring.with(node, *weight))
    };
    let ring = one_by_one(&mut all.iter());
    assert_eq!(ring, one_by_one(&mut all.iter().rev()));
    assert_eq!(ring, Ring::new(all));

    let shares = shares(&ring, 24_000);
    assert!(shares.values().all(|share| (1_600..2_400).contains(share)), "{shares:?}");
}

fn shares(ring: &Ring, ids: u64) -> std::collections::BTreeMap<NodeId, u64> {
    let mut shares = std::collections::BTreeMap::new();
    for id in 0..ids {
        let hash = process_hub_core::hashing::stable_hash(&id.to_le_bytes());
        *shares.entry(ring.owner(hash).unwrap().clone()).or_default() += 1;
    }
    shares
}

#[test]
fn an_empty_ring_owns_nothing() {
    let empty = Ring::default();
    assert!(empty.is_empty());
    assert_eq!((empty.owner(7), empty.owners(7, 3).count()), (None, 0));
    assert_eq!(moved(&empty, &empty), []);

    let idle = empty.with(&node("idle"), 0);
    assert!(idle.is_empty() && idle.nodes().len() == 1 && idle != empty);
    let first = empty.with(&node("n1"), 1);
    assert_eq!(moved(&empty, &first), [MovedRange { from: 0, to: u64::MAX, old: None, new: Some(0) }]);
    assert_eq!(moved(&first, &empty), [MovedRange { from: 0, to: u64::MAX, old: Some(0), new: None }]);
}

/// With several copies, adding or removing a node reports exactly the ranges whose owner lists change.
#[test]
#[ignore = "long"]
fn added_node_reports_exact_owner_changes() {
    let few = Ring::new((1..9).map(|at| (node(&format!("n{at}")), 1)));
    let more = few.with(&node("n4b"), 1);
    for (old, new) in [(&few, &more), (&more, &few)] {
        let ranges = moved_owners(old, 3, new, 3);
        assert_ne!(ranges, [(0, u64::MAX)]);
        for hash in (0..20_000_u64).map(|at| stable_hash(&at.to_le_bytes())) {
            let within = ranges.iter().any(|range| (range.0..=range.1).contains(&hash));
            assert_eq!(within, !old.owners(hash, 3).eq(new.owners(hash, 3)), "{hash}");
        }
    }
}

/// With many copies the whole ring is reported as moved: comparing long owner lists at every point would cost more than
/// checking every child.
#[test]
fn long_owner_lists_report_the_whole_ring() {
    let all = [(0, u64::MAX)];
    let twelve = Ring::new((0..12).map(|at| (node(&format!("n{at}")), 1)));
    let eleven = twelve.without(&node("n3"));
    assert_ne!(moved_owners(&twelve, 8, &eleven, 8), all);
    assert_eq!(moved_owners(&twelve, 9, &eleven, 9), all);

    let three = ring_of(&["a", "b", "c"]);
    let two = ring_of(&["a", "b"]);
    assert_eq!(moved_owners(&three, 2, &two, 2), all);
    assert_eq!(moved_owners(&two, 2, &three, 2), all);
}

#[test]
fn arcs_that_touch_are_one() {
    let alone = node("n2");
    let idle = node("n1");
    let ring = Ring::new([(alone.clone(), 3), (idle.clone(), 0)]);
    assert_eq!((ring.arcs(&alone), ring.arcs(&idle)), (vec![(0, u64::MAX)], vec![]));
}

#[test]
#[ignore = "long"]
fn a_full_ring_keeps_the_first_names() {
    let full = Ring::new((1..=65_536).map(|at| (node(&format!("n{at:05}")), 0)));
    let more = full.with(&node("n00000"), 1);
    let names: Vec<_> = [0, 1, 65_534, 65_535].map(|at| more.nodes()[at].as_str()).into();
    assert_eq!((more.nodes().len(), names), (65_536, vec!["n00000", "n00001", "n65534", "n65535"]));
    assert_eq!(more.owner(7), Some(&more.nodes()[0]));
}

/// Places `ids` children on `ring`, and returns the largest node's share divided by the mean share.
fn unevenness(ring: &Ring, ids: usize) -> f64 {
    let mut shares = vec![0_u32; ring.nodes().len()];
    for id in 0..ids {
        shares[ring.owner_index(stable_hash(format!("child-{id}").as_bytes())).unwrap()] += 1;
    }
    let mean = ids as f64 / shares.len() as f64;
    f64::from(*shares.iter().max().unwrap()) / mean
}

/// The 95th percentile and the maximum of [`unevenness`] over 100 rings of `size` nodes.
fn percentile(size: usize, ids: usize) -> (f64, f64) {
    let mut figures: Vec<f64> = (0..100)
        .map(|set| unevenness(&Ring::new((0..size).map(|n| (node(&format!("set{set}-node{n}")), 1))), ids))
        .collect();
    figures.sort_by(f64::total_cmp);
    (figures[94], figures[99])
}

#[test]
fn shares_are_even() {
    for (size, bound) in [(2, 1.05), (3, 1.06), (10, 1.10)] {
        let (p95, max) = percentile(size, 10_000);
        println!("{size} nodes: max/mean {p95:.4} at the 95th percentile, {max:.4} at most");
        assert!(p95 <= bound, "{size} nodes: {p95}");
    }
}

#[test]
fn shares_follow_weights() {
    let ring = Ring::new([(node("small"), 1), (node("large"), 3)]);
    let large = (0..10_000).filter(|id| ring.owner(stable_hash(format!("{id}").as_bytes())) == Some(&node("large")));
    let large = large.count();
    assert!((7_200..7_800).contains(&large), "three quarters, not {large} of 10,000");
}

/// Checks placement against `tests/data/ring.txt`. Each line has a member set, `|`, a child's name, its hash, and its
/// owners in order.
#[test]
fn placement_never_changes() {
    let golden = include_str!("../data/ring.txt");
    let mut lines = 0;
    for line in golden.lines().filter(|line| !line.starts_with('#')) {
        let (members, rest) = line.split_once(" | ").unwrap();
        let [id, hash, owners] = rest.split(' ').collect::<Vec<_>>().try_into().unwrap();
        assert_eq!(golden_line(members, id), line, "placement of {id} ({hash}) on {members} was {owners}");
        lines += 1;
    }
    assert_eq!(lines, 60, "the file is whole");
}

fn golden_line(members: &str, id: &str) -> String {
    let ring = Ring::new(members.split(' ').map(|member| {
        let (name, weight) = member.split_once('*').unwrap_or((member, "1"));
        (node(name), weight.parse().unwrap())
    }));
    let hash = stable_hash(id.as_bytes());
    let owners: Vec<_> = ring.owners(hash, 3).map(NodeId::as_str).collect();
    format!("{members} | {id} {hash:016x} {}", owners.join(","))
}

/// Regenerates the golden file. Do this only for a deliberate change of placement, which changes the protocol.
#[test]
fn golden_file_is_written_on_request() {
    if std::env::var_os("UPDATE_GOLDEN").is_none() {
        return;
    }

    let sets = ["n1", "n1 n2 n3", "alpha beta gamma delta", "n1 n2*2 n3*0 n4*3", "a b c d e f g h i j"];
    let ids =
        ["c1", "c2", "counter-1", "counter-2", "user/42", "größe", "日本", "x", "child_17", "session:0001", "zz", "-"];
    let mut text = String::from("# member set (name*weight) | child, hash of its name, first three owners\n");
    for set in sets {
        for id in ids {
            text += &golden_line(set, id);
            text.push('\n');
        }
    }
    std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/data/ring.txt"), text).unwrap();
}

#[test]
fn ring_ignores_order_and_duplicates() {
    assert_eq!(ring_of(&["n3", "n1", "n2"]), ring_of(&["n1", "n2", "n3", "n1"]));
}
