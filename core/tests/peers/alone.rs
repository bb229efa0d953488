//! A node fails to find its cluster, starts children that already run in that cluster, and meets the cluster later.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_core::Hub;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::Request;
use process_hub_core::id::{Boot, ChildId, Member};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;

use crate::world::build::{children, config};
use crate::world::{World, hub_id, node};

const COUNT: usize = 30;
const RUNNING: &str = "has been running";
const MIGRATIONS: [&str; 2] = ["hot:handover", "cold:handover"];

/// The boot number of a process that starts at the given second.
fn boot(second: u64) -> Boot {
    Boot((second * 1_000) << 20)
}

fn world(names: &[&str], config: HubConfig) -> World {
    let mut world = World::with(&[], config);
    world.states = Some(BTreeMap::new());
    for (at, name) in names.iter().enumerate() {
        world.join(name, boot(1).0, at == 0);
    }

    world
}

/// Starts the children through n1, and gives each a state.
fn populate(world: &mut World) {
    // Start other children first, so that n1's start counters for the shared ids are higher than the lone node's.
    world.start_ok_named("n1", "earlier", COUNT);
    world.start_ok("n1", COUNT);
    for state in world.states.as_mut().unwrap().values_mut() {
        *state = Bytes::from(RUNNING);
    }
}

/// Opens the hub on n3, which meets no other node until the world is healed.
fn begin_alone(world: &mut World) {
    let me = Member { node: node("n3"), boot: boot(60) };
    world
        .hubs
        .insert(me.node.clone(), Hub::new(world.config.clone(), me, true, world.now).unwrap());
    world.run();
}

fn start_again(world: &mut World) {
    let fresh = |spec: ChildSpec| ChildSpec::new(spec.id, spec.kind, b"fresh".to_vec());
    let started = world.start("n3", children(COUNT).into_iter().map(fresh).collect(), StartOptions::default());
    assert_eq!(started.unwrap().errors, []);
}

/// The children that serve without the state that they had in the cluster.
fn children_without_state(world: &World) -> Vec<&ChildId> {
    let states = world.states.as_ref().unwrap();
    world
        .live
        .keys()
        .filter(|copy| states[*copy] != RUNNING)
        .map(|(id, _)| id)
        .collect()
}

fn meet(world: &mut World) {
    world.heal();
    world.run_for(5_000);
    world.assert_converged(2 * COUNT);
    assert!(world.count("n3") > 0);
}

#[test]
fn running_children_win_over_lone_starts() {
    for way in MIGRATIONS {
        let mut world = world(&["n1", "n2"], config(&[("migration", way)]));
        populate(&mut world);
        begin_alone(&mut world);
        start_again(&mut world);
        meet(&mut world);
        assert!(children_without_state(&world).is_empty(), "{way}: {:?}", children_without_state(&world));
    }
}

/// n1 founds the cluster, so like n3 it is alone when it starts the children. n1's starts are earlier, and must win.
#[test]
fn the_earlier_of_two_lone_starts_wins() {
    let mut world = world(&["n1"], config(&[("migration", MIGRATIONS[0])]));
    populate(&mut world);
    begin_alone(&mut world);
    start_again(&mut world);
    meet(&mut world);
    assert!(children_without_state(&world).is_empty(), "{:?}", children_without_state(&world));
}

#[test]
fn without_handover_children_that_stay_keep_their_instance() {
    let mut world = world(&["n1", "n2"], config(&[]));
    populate(&mut world);

    let before = world.live.clone();
    begin_alone(&mut world);
    start_again(&mut world);
    meet(&mut world);

    for (copy, sequence) in world.live.iter().filter(|((_, at), _)| *at != node("n3")) {
        assert_eq!(before.get(copy), Some(sequence), "{copy:?}");
    }
}

/// n3 restores n1's saved registry, so both sides run children from the same start requests. The states survive only if
/// the hub prefers the instances that were already running to the restored ones.
#[test]
fn running_instances_win_over_restored_ones() {
    for (way, names) in MIGRATIONS
        .into_iter()
        .flat_map(|way| [&["n1"][..], &["n1", "n2"]].map(|names| (way, names)))
    {
        let mut world = world(names, config(&[("migration", way)]));
        populate(&mut world);

        let mut saving = world.hubs["n1"].begin_saving();
        let part = Box::new(world.hubs["n1"].save_part(&mut saving).unwrap());
        begin_alone(&mut world);
        world.request("n3", Request::Restore { hub: hub_id(), part });
        world.run_for(11_000);
        assert_eq!(world.count("n3"), 2 * COUNT);

        meet(&mut world);
        assert!(children_without_state(&world).is_empty(), "{way}, {names:?}: {:?}", children_without_state(&world));
    }
}

/// n1 started its instances while alone. They must still win over the fresh copies that a later partition creates.
#[test]
fn a_founders_instances_win_over_takeovers() {
    let mut world = world(&["n1"], config(&[("migration", MIGRATIONS[0])]));
    populate(&mut world);
    for name in ["n2", "n3"] {
        world.join(name, boot(2).0, false);
        world.run_for(1_000);
    }

    let on_n1 = |world: &World| {
        let mut live = world.live.clone();
        live.retain(|(_, at), _| *at == node("n1"));
        live
    };
    let before = on_n1(&world);

    world.partition(&["n1", "n2"], &["n3"]);
    world.run_for(1_000);
    meet(&mut world);
    assert_eq!(on_n1(&world), before);
    assert!(before.keys().all(|(id, _)| !children_without_state(&world).contains(&id)));
}
