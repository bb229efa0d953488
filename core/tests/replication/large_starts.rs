//! More starts of one name than a message holds.

use crate::world::{World, id};
use process_hub_core::Phase;
use process_hub_core::id::Kind;
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;

/// Nodes that had met, each of them alone now.
fn all_apart(names: &[&str]) -> World {
    let mut world = World::new(names);
    for (at, name) in names.iter().enumerate() {
        world.partition(&[name], &names[at + 1..]);
    }
    world.run_for(1_000);
    world
}

/// Each of many nodes that did not know of each other has started the same child, with as many arguments as it may have: more than
/// fits into a frame.
#[test]
fn many_large_starts_of_one_name_are_told_one_part_after_the_other() {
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

/// The newcomer's context is cut. It must still cover the child's starts, or it is sent the same ones for ever.
#[test]
fn many_large_starts_reach_a_node_that_lacks_earlier_ones() {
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
