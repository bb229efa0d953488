//! Concurrent starts of one child that together are too large for one message.

use crate::world::{World, id};
use process_hub_core::id::Kind;
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::Phase;

/// Forms a cluster, then partitions every node from all others.
fn all_apart(names: &[&str]) -> World {
    let mut world = World::new(names);
    for (at, name) in names.iter().enumerate() {
        world.partition(&[name], &names[at + 1..]);
    }
    world.run_for(1_000);
    world
}

/// Many isolated nodes each start the same child with arguments near the size limit. Together the starts exceed a
/// frame.
#[test]
#[ignore = "long"]
fn large_concurrent_starts_are_sent_in_parts() {
    let names: Vec<String> = (1..=20).map(|at| format!("n{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut world = all_apart(&names);
    for name in &names {
        let child = ChildSpec::new(id("c"), Kind::new("k").unwrap(), vec![1; 60 << 10]);
        world.start(name, vec![child], StartOptions::default()).unwrap();
    }

    world.heal();
    world.run_for(30_000);
    world.join("late", 1, false);
    world.run_for(5_000);
    world.assert_converged(1);
    assert!(world.hubs.values().all(|hub| hub.registry().declared(&id("c")).count() == 20));

    world.stop("late", &["c"]);
    world.run_for(1_000);
    world.assert_converged(0);
}

/// The joiner's context is truncated to fit a frame. It must still cover the starts of the large child `c`, or the
/// joiner would be sent those starts again for ever.
#[test]
#[ignore = "long"]
fn large_starts_sync_despite_truncated_context() {
    let names = ["n1", "n2", "n3", "n4", "n5", "n6"];
    let mut world = all_apart(&names);
    for name in &names {
        world.start_ok_named(name, &format!("of-{name}-"), 1_500);
        let child = ChildSpec::new(id("c"), Kind::new("k").unwrap(), vec![1; 60 << 10]);
        world.start(name, vec![child], StartOptions::default()).unwrap();
    }

    world.heal();
    world.run_for(30_000);
    world.join("late", 1, false);
    world.run_for(5_000);
    assert_eq!(world.hubs["late"].phase(), Phase::Ready);
    world.assert_converged(9_001);
}
