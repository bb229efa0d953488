//! Unit tests of the registry, for cases that the properties in `tests` do not cover.

#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::id::{Kind, NodeId};

fn member(node: &str, boot: u64) -> Member {
    Member { node: NodeId::new(node).unwrap(), boot: Boot(boot) }
}

fn registry() -> Registry {
    Registry::new(member("me", 1), Boot(1))
}

fn key(id: &str) -> Key {
    Key::new(&ChildId::new(id).unwrap())
}

fn spec(id: &str) -> ChildSpec {
    ChildSpec::new(ChildId::new(id).unwrap(), Kind::new("k").unwrap(), Vec::new())
}

fn dot(registry: &mut Registry, by: &Member, counter: u64) -> Dot {
    Dot::new(registry.intern_origin(by).unwrap(), counter)
}

fn declare(registry: &mut Registry, by: &Member, counter: u64, id: &str) -> (Key, Dot) {
    let dot = dot(registry, by, counter);
    assert_ne!(registry.declare(&key(id), dot, Arc::new(spec(id))), DeclareOutcome::Known);
    (key(id), dot)
}

fn assignment(version: u64, node: &str) -> Assignment {
    let name = |text: &str| NodeId::new(text).unwrap();
    Assignment { version, by: name("n"), nodes: alloc::vec![name(node)], is_preference: true }
}

/// Nodes of different releases compare these digests. If a release computed one differently, such nodes would never
/// find that they agree.
#[test]
fn digests_are_stable_across_releases() {
    let mut registry = registry();
    assert_eq!((registry.declared_digest(), registry.is_empty()), (0, true));
    let (a, first) = declare(&mut registry, &member("n", 5), 1, "a");
    assert_eq!((registry.buckets()[923], registry.is_empty()), (0x09a5_863e_c953_84f0, false));

    let (b, second) = declare(&mut registry, &member("n", 5), 2, "b");
    registry.assign(&b, second, assignment(1, "m"));
    assert_eq!(registry.declared_digest(), 0xf911_7029_b680_469c);
    assert_eq!(digest_of_seen(Boot(5), 3, [7]), 0xd6bd_15a9_9ea8_e81e);

    registry.remove(&a, first);
    registry.remove(&b, second);
    assert_eq!((registry.declared_digest(), registry.buckets()[923], registry.is_empty()), (0, 0, true));
}

#[test]
fn buckets_partition_the_hash_space() {
    for bucket in 0..BUCKETS {
        let from = (bucket as u64) << 54;
        assert_eq!(Registry::bucket_range(bucket), (from, from | ((1 << 54) - 1)));
    }
}

#[test]
fn pins_and_labels_constrain_starts() {
    let mut registry = registry();
    let by = member("n", 1);
    let (a, plain) = declare(&mut registry, &by, 1, "a");
    assert!(!registry.has_constrained_starts());

    for version in [1, 2] {
        assert_eq!(registry.assign(&a, plain, assignment(version, "m")), AttachOutcome::Applied);
        assert_eq!(registry.assign(&a, plain, assignment(version, "m")), AttachOutcome::Outranked);
    }

    let picky = dot(&mut registry, &by, 2);
    registry.declare(&key("b"), picky, Arc::new(spec("b").requires(["gpu"])));
    registry.remove(&a, plain);
    assert!(registry.has_constrained_starts());

    registry.assign(&key("b"), picky, assignment(1, "m"));
    registry.remove(&key("b"), picky);
    assert!(!registry.has_constrained_starts());
}

#[test]
fn early_assignments_wait_for_their_starts() {
    let mut registry = registry();
    let by = member("n", 1);
    let first = dot(&mut registry, &by, 1);
    for (version, node) in [(2, "x"), (3, "y"), (1, "z")] {
        assert_eq!(registry.assign(&key("a"), first, assignment(version, node)), AttachOutcome::Buffered);
    }
    registry.assign(&key("b"), first, assignment(9, "w"));
    assert_eq!(registry.early_attachments.len(), 1);
    declare(&mut registry, &by, 1, "a");
    assert_eq!(
        (registry.assignment(&key("a"), first), registry.early_attachments.len()),
        (Some(&assignment(3, "y")), 0)
    );

    let gone = dot(&mut registry, &by, 2);
    registry.assign(&key("a"), gone, assignment(1, "m"));
    let mut peer = Context::default();
    peer.insert(gone);
    registry.join_context(&peer);
    assert_eq!(registry.early_attachments.len(), 0, "the peer's context shows that the start was removed");
    assert_eq!(registry.assign(&key("a"), gone, assignment(2, "m")), AttachOutcome::StartRemoved);
}

#[test]
fn early_assignments_are_bounded() {
    let mut registry = registry();
    let by = member("n", 1);
    for counter in 1..=4_100 {
        let early = dot(&mut registry, &by, counter);
        registry.assign(&key("a"), early, assignment(1, "m"));
    }
    assert_eq!(registry.early_attachments.len(), 4_096);
}

#[test]
fn listings_respect_size_and_entry_limits() {
    let mut registry = registry();
    let by = member("n", 1);
    let mut children: Vec<(Key, Dot)> = ["a", "b", "c", "d"]
        .into_iter()
        .zip(1..)
        .map(|(id, at)| declare(&mut registry, &by, at, id))
        .collect();

    children.sort();
    let mut seen = Context::default();
    seen.insert(children[0].1);

    let listed = |registry: &Registry, asker: &Context, budget, most| {
        let part = registry.listing(0, u64::MAX, asker, budget, most);
        let count = part.seen.len() + part.unseen.len();
        assert_eq!(part.to, children.get(count).map_or(u64::MAX, |(next, _)| next.hash - 1));
        (part.seen.len(), part.unseen.len())
    };

    let unseen = 16 + spec("a").size();
    let empty = Context::default();
    for most in 1..=4 {
        assert_eq!(listed(&registry, &empty, usize::MAX, most), (0, most));
        assert_eq!(listed(&registry, &seen, usize::MAX, most), (1, most - 1));
        assert_eq!(listed(&registry, &empty, unseen * most, 9), (0, most));
        assert_eq!(listed(&registry, &empty, unseen * most + 1, 9), (0, 4.min(most + 1)));
        assert_eq!(listed(&registry, &seen, 10 + unseen * most, 9), (1, 3.min(most)));
        assert_eq!(listed(&registry, &seen, 11 + unseen * most, 9), (1, 3.min(most + 1)));
    }

    let (first, of_first) = children[0].clone();
    registry.assign(&first, of_first, assignment(1, "m"));
    let assigned = unseen + assignment(1, "m").size() + 1 + 10;
    assert_eq!(listed(&registry, &empty, assigned, 9), (0, 1));
    assert_eq!(listed(&registry, &empty, assigned + 1, 9), (0, 2));
}

#[test]
fn running_copies_stay_visible_after_removal() {
    let mut registry = registry();
    let by = member("n", 1);
    let (a, start) = declare(&mut registry, &by, 1, "a");
    let host = registry.add_host(by.clone(), Boot(7));
    assert_eq!(registry.shown().collect::<Vec<_>>(), [member("me", 1), member("n", 7)]);

    registry.put_row(&a, Row::new(host, start, 3, 0, 1));
    let placements = |registry: &Registry| registry.lookup(&a.id).map(|found| found.placements.len());
    assert_eq!(placements(&registry), Some(0), "the instance is not up yet");

    let mut running = Row::new(host, start, 3, 0, 1);
    running.state = RowState::Running;
    assert!(registry.put_row(&a, running).is_some() && registry.host_row_count(host) == 1);
    assert_eq!(placements(&registry), Some(1));

    registry.remove(&a, start);
    assert!(!registry.record(&a).unwrap().is_declared());
    assert_eq!((placements(&registry), registry.iter().count(), registry.len()), (Some(1), 1, 0));
    assert_eq!(registry.record(&a).unwrap().peer_rows(&registry).count(), 1);

    registry.retire_host(host);
    assert_eq!((placements(&registry), registry.iter().count()), (None, 0));
    assert_eq!(registry.record(&a).unwrap().peer_rows(&registry).count(), 0);
    assert!(registry.take_row(&a, host, Some(4)).is_none() && registry.take_row(&a, host, Some(3)).is_some());
    assert!(registry.record(&a).is_none() && registry.host_row_count(host) == 0, "the record is removed");
}

#[test]
fn rows_order_by_sequence_then_token() {
    let start = dot(&mut registry(), &member("n", 1), 1);
    let row = |(sequence, lineage, token)| Row::new(1, start, sequence, lineage, token);
    for (other, newer) in
        [((4, 9, 9), true), ((5, 1, 3), true), ((5, 1, 4), false), ((5, 0, 3), false), ((6, 1, 3), false)]
    {
        assert_eq!(row((5, 1, 4)).is_newer_than(&row(other)), newer, "{other:?}");
    }
}

#[test]
fn sweeping_frees_a_retired_hosts_index() {
    let mut registry = registry();
    let by = member("n", 1);
    let gone = registry.add_host(by.clone(), Boot(1));
    let stays = registry.add_host(member("o", 1), Boot(1));
    let start = dot(&mut registry, &by, 1);
    let mut keys = ["a", "b", "c"].map(key);
    keys.sort();

    for key in &keys {
        registry.put_row(key, Row::new(gone, start, 1, 0, 1));
    }
    registry.retire_host(gone);
    assert_eq!(registry.add_host(member("p", 1), Boot(1)), 3, "the retired host still has rows");

    let sweep = |registry: &mut Registry, from: &RangeStart, to, most| {
        let (taken, _, resume) = registry.sweep_retired_rows(from, to, most);
        (taken.into_iter().map(|(key, ..)| key).collect::<Vec<_>>(), resume)
    };
    let all = RangeStart::Hash(0);
    assert_eq!(sweep(&mut registry, &all, keys[0].hash - 1, 9), (Vec::new(), None));
    assert_eq!(sweep(&mut registry, &all, keys[0].hash, 9), (keys[..1].to_vec(), None));

    registry.put_row(&keys[0], Row::new(gone, start, 1, 0, 1));
    assert_eq!(sweep(&mut registry, &all, u64::MAX, 2), (keys[..2].to_vec(), Some(keys[1].clone())));
    assert_eq!(sweep(&mut registry, &RangeStart::After(keys[1].clone()), u64::MAX, 2), (keys[2..].to_vec(), None));
    assert_eq!((registry.host_row_count(gone), registry.record(&keys[0])), (0, None));
    assert_eq!(registry.add_host(member("q", 1), Boot(1)), gone);
    assert!(registry.is_visible(stays));
}

#[test]
fn reused_origin_indices_start_clean() {
    let mut registry = registry();
    let (a, start) = declare(&mut registry, &member("n", 1), 1, "a");
    assert!(!registry.is_origin_closed(start));

    registry.close_incarnations(&member("n", 1).node, Boot(1));
    assert!(registry.is_origin_closed(start));
    registry.reclaim_origins(|_| false);
    assert_eq!(registry.lives(), 1, "a start refers to the incarnation");

    registry.remove(&a, start);
    registry.reclaim_origins(|_| false);
    assert_eq!(registry.lives(), 0);
    let (_, next) = declare(&mut registry, &member("o", 1), 1, "b");
    assert_eq!((next, registry.is_origin_closed(next)), (start, false));

    let mut others = Context::default();
    registry.close_incarnations_in(&mut others, &member("o", 1).node, Boot(0));
    assert!(!others.covers(next));

    registry.close_incarnations_in(&mut others, &member("o", 1).node, Boot(1));
    assert!(
        others.covers(next) && !registry.is_origin_closed(next),
        "closing in a peer's context is not a local close"
    );

    let (_, later) = declare(&mut registry, &member("n", 2), 1, "c");
    assert!(
        !registry.is_origin_closed(later) && registry.rank(later) < registry.rank(next),
        "equal counters are ranked by node name"
    );
}

#[test]
fn unseen_incarnations_are_not_closable() {
    let mut registry = registry();
    registry.intern_origin(&member("n", 1)).unwrap();
    assert!(registry.closable_incarnations(|_| 0, |_| true).is_empty());
    declare(&mut registry, &member("n", 1), 5, "a");
    assert_eq!(registry.closable_incarnations(|_| 0, |_| true).len(), 1, "a dot beyond a gap counts as seen");
}

#[test]
fn remembered_incarnations_are_bounded() {
    let mut registry = registry();
    assert_eq!(
        (0..60_002)
            .filter(|boot| registry.intern_origin(&member("n", *boot)).is_some())
            .count(),
        60_000
    );
}

#[test]
fn renamed_start_still_outranks_later_ones() {
    let mut registry = registry();
    let (a, first) = declare(&mut registry, &member("n", 5), 1, "a");
    declare(&mut registry, &member("n", 7), 1, "a");
    registry.rename_origin(&member("n", 5), &member("n", 6)).unwrap();
    assert_eq!(registry.record(&a).unwrap().winner().unwrap().dot, first);
}

#[test]
fn raised_boot_does_not_change_pids() {
    let mut registry = registry();
    registry.update_own_boot(member("me", 9));
    assert_eq!(registry.host(ME).member, member("me", 9));
    assert_eq!(registry.shown().collect::<Vec<_>>(), [member("me", 1)]);
}

#[test]
fn dots_pack_origin_and_counter() {
    let last = Dot::new(3, u64::MAX);
    assert_eq!((last.origin(), last.counter()), (3, Dot::COUNTER_END - 1));
    assert_eq!(alloc::format!("{:?}", Dot::new(2, 9)), "Dot(2, 9)");
}

#[test]
fn different_contexts_have_different_digests() {
    let mut prints = alloc::collections::BTreeSet::new();
    let mut count = 0;
    let mut note = |change: &dyn Fn(&mut Context)| {
        let mut context = Context::default();
        change(&mut context);
        prints.insert(context.digest());
        count += 1;
    };

    note(&|_| {});
    note(&|context| context.insert(Dot::new(0, 2)));
    for bit in 0..48 {
        note(&|context| context.insert_upto(1, 1 << bit));
        note(&|context| {
            context.close_incarnations(&member("a", 0).node, Boot(7));
            context.close_incarnations(&member("b", 0).node, Boot(1 << bit));
        });
    }

    for origin in 2..20 {
        note(&|context| context.insert_upto(origin, 1));
    }
    assert_eq!(prints.len(), count);
}
