//! Nodes that save their quorum state, such as the leases that they have granted, to disk.

use process_hub_core::id::Token;
use process_hub_core::saved::SavedState;

use super::{founded, leave, locks, serving};
use crate::world::{World, node};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn tokens(world: &World, name: &str) -> Vec<Token> {
    world.hubs[name]
        .registry()
        .iter()
        .flat_map(|(_, row)| row.placements)
        .map(|place| place.token)
        .collect()
}

#[test]
fn node_counts_at_once_after_an_orderly_leave() {
    let mut world = founded("majority:3", &NAMES, true);
    for name in NAMES {
        leave(&mut world, name);
        world.join(name, 20, false);
        world.run_for(100);
        assert_eq!(serving(&world), NAMES);
    }
    world.assert_converged(30);
}

#[test]
fn node_without_a_disk_waits_out_the_fence() {
    let mut world = founded("majority:3", &NAMES, false);
    leave(&mut world, "n2");
    world.join("n2", 20, false);
    world.run_for(8_900);
    assert_eq!(serving(&world), ["n1", "n3"]);

    world.run_for(300);
    assert_eq!(serving(&world), NAMES);
}

#[test]
fn two_of_three_with_disks_serve() {
    for rule in ["majority:3", "static:2:startup-confirm"] {
        let mut world = founded(rule, &NAMES, true);
        let before = tokens(&world, "n1").into_iter().max();
        world.crash("n3");
        world.crash("n2");
        world.join("n2", 20, false);
        world.run_for(9_200);
        assert_eq!(serving(&world), ["n1", "n2"], "{rule}");

        world.assert_converged(30);
        let after = tokens(&world, "n1").into_iter().min();
        assert!(after > before && after.map(|token| token.lineage) == before.map(|token| token.lineage));
    }
}

/// n3's lease depends on n2's vote alone. n2 restarts and reaches only n1, which has not voted for n3 for a long time.
/// The two must start no child until the lease that n2 granted before its restart has expired.
#[test]
fn restarted_node_waits_out_its_earlier_grants() {
    let mut world = founded("majority:3", &NAMES, true);
    world.partition(&["n1"], &["n2", "n3"]);
    world.run_for(20_000);
    world.crash("n2");
    world.cut = [(node("n3"), node("n1")), (node("n3"), node("n2"))].into();
    world.join("n2", 20, false);
    world.run_for(8_900);
    assert_eq!((world.count("n1"), world.count("n2")), (0, 0));

    world.run_for(600);
    assert_eq!(world.count("n1") + world.count("n2"), 30);
}

/// Fencing tokens must keep growing, although after the crashes only n2's disk holds the latest ballot (a counter that
/// is part of each token).
#[test]
fn tokens_grow_across_a_restart_of_the_common_member() {
    let mut world = founded("majority:3", &NAMES, true);
    world.partition(&["n1"], &["n2", "n3"]);
    for _ in 0..3 {
        world.run_for(10_000);
        world.raise("n3", world.member("n3").unwrap().boot.0 + 2);
    }
    world.run_for(10_000);

    let before = tokens(&world, "n2").into_iter().max();
    world.crash("n3");
    world.crash("n2");
    world.cut.clear();
    world.join("n2", 20, false);
    world.run_for(10_000);
    world.assert_converged(30);
    assert!(tokens(&world, "n1").into_iter().min() > before);
}

#[test]
fn one_stuck_disk_delays_no_view() {
    let mut world = founded("majority:3", &NAMES, true);
    let before = locks(&world);
    world.stuck_disks.insert(node("n1"));
    leave(&mut world, "n3");
    world.join("n3", 20, false);
    world.run_for(1_000);
    assert_eq!((serving(&world), locks(&world)), (NAMES.to_vec(), before));
    world.assert_converged(30);
}

#[test]
fn unsaved_promises_do_not_count() {
    let mut world = founded("majority:3", &NAMES, true);
    world.crash("n3");
    world.crash("n2");
    world.stuck_disks.insert(node("n2"));
    world.join("n2", 20, false);
    world.run_for(30_000);
    assert_eq!((serving(&world).len(), world.live.len()), (0, 0));
}

#[test]
fn promises_under_another_rule_are_ignored() {
    let mut world = founded("majority:3", &NAMES, true);
    for name in NAMES {
        world.crash(name);
    }

    world.config.set("partition", "majority:2").unwrap();
    world.join("n1", 20, false);
    world.join("n2", 20, false);
    world.run_for(8_900);
    assert_eq!(serving(&world).len(), 0);
}

/// A saved state with the section `quorum`, in the first released format: node n2 with boot number 10, under
/// `majority:3`, with the `ballot` counter at 5.
const SAVED: &[u8] =
    b"\x01h\x02n2\x0a\x01\x06quorum\x41\x01\x0a\x1fmajority:initial_cluster_size=3\x09\x00\x00\x03\x00\x05\
    \x03\x02n1\x02n2\x02n3\x00\x03\x02n1\x0a\x02n3\x0a\x02n2\x0a\x00";

#[test]
fn released_format_of_leavers_is_read() {
    // The state of n2 with boot number 10, which has seen n4 leave with boot number 7.
    let saved = b"\x01h\x02n2\x0a\x01\x07leavers\x05\x01\x02n4\x07";
    let mut again = Vec::new();
    SavedState::decode(saved).unwrap().encode(&mut again).unwrap();
    assert_eq!(again, saved);
}

#[test]
fn released_format_of_promises_is_read() {
    let state = SavedState::decode(SAVED).unwrap();
    let mut again = Vec::new();
    state.encode(&mut again).unwrap();
    assert_eq!(again, SAVED);

    let mut world = founded("majority:3", &NAMES, true);
    leave(&mut world, "n2");
    world.disks.insert(node("n2"), Some(state));
    world.join("n2", 20, false);
    world.run_for(9_100);
    assert_eq!(serving(&world), NAMES);
    assert!(world.hubs["n1"].epoch().is_some_and(|(_, ballot)| ballot > 5));
}
