//! Metadata that changes while its child runs.

use std::time::Duration;

use process_hub_core::__private::files;
use process_hub_core::Time;
use process_hub_core::config::limits;
use process_hub_core::driver::{Input, Reply, Request};
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::RequestId;
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::metadata::{MetadataChange, MetadataError};
use process_hub_core::request::StartOptions;
use process_hub_core::saved::SavedPart;
use process_hub_core::spec::Metadata;
use process_hub_core::wire::record::RecordedStep;
use proptest::prelude::*;

use crate::world::build::{config, direction};
use crate::world::{World, hub_id, id, node, spec};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn set(key: &str, text: &str) -> MetadataChange {
    MetadataChange::new().set(key, text)
}

fn remove(key: &str) -> MetadataChange {
    MetadataChange::new().remove(key)
}

fn tag(text: &str) -> Metadata {
    Metadata::new().with("tag", text)
}

/// Starts the child `c` with the tag `red`.
fn start(world: &mut World) {
    assert_eq!(
        world
            .start("n1", vec![spec("c").metadata(tag("red"))], StartOptions::default())
            .unwrap()
            .errors,
        []
    );
}

fn cluster() -> World {
    let mut world = World::new(&NODES);
    start(&mut world);
    world
}

fn begin(world: &mut World, at: &str, change: MetadataChange) -> RequestId {
    world.request(at, Request::ChangeMetadata { hub: hub_id(), id: id("c"), change, timeout: Duration::from_secs(5) })
}

fn answer(world: &mut World, request: RequestId) -> Result<(), MetadataError> {
    if !world.replies.contains_key(&request) {
        world.run_for(5_100);
    }
    let Some(Reply::MetadataChanged(result)) = world.replies.remove(&request) else { panic!("no answer") };
    result
}

fn change(world: &mut World, at: &str, change: MetadataChange) -> Result<(), MetadataError> {
    let request = begin(world, at, change);
    answer(world, request)
}

fn on(world: &World, at: &str) -> Metadata {
    world.hubs[at]
        .registry()
        .lookup(&id("c"))
        .unwrap()
        .spec
        .unwrap()
        .metadata
        .clone()
}

fn agreed(world: &World) -> Metadata {
    world.assert_converged(1);
    on(world, world.hubs.keys().next().unwrap().as_str())
}

fn saved(world: &World) -> SavedPart {
    world.hubs["n1"].save_part(&mut world.hubs["n1"].begin_saving()).unwrap()
}

#[test]
fn the_last_change_wins_restarts_nothing_and_outlasts_comparisons_and_all_nodes() {
    let mut world = cluster();
    for at in ["n3", "n1", "n2", "n1"] {
        change(&mut world, at, set("tag", at)).unwrap();
        assert_eq!((agreed(&world), world.starts), (tag(at), 1));
    }

    for name in NODES {
        world.crash(name);
        world.join(name, 2, false);
        world.run_for(40_000);
    }
    assert_eq!(agreed(&world), tag("n1"));
}

#[test]
fn the_sides_of_a_partition_merge_key_by_key() {
    let mut world = cluster();
    world.partition(&["n1"], &["n2", "n3"]);
    change(&mut world, "n1", remove("tag").set("left", "1").set("x", "a").set("y", "b")).unwrap();
    change(&mut world, "n2", set("right", "2").set("x", "b").set("y", "a")).unwrap();
    world.heal();

    let with = |x, y| Metadata::new().with("left", "1").with("right", "2").with("x", x).with("y", y);
    assert!([with("a", "b"), with("b", "a")].contains(&agreed(&world)));
}

#[test]
fn a_change_waits_for_a_start_that_has_yet_to_reach_its_node() {
    let mut world = World::new(&NODES);
    world.held_links.insert(direction("n1", "n3"));
    world.request("n1", crate::world::build::start(vec![spec("c").metadata(tag("red"))]));
    let request = begin(&mut world, "n3", set("tag", "blue"));

    world.release();
    assert_eq!(answer(&mut world, request), Ok(()));
    assert_eq!(agreed(&world), tag("blue"));
}

#[test]
fn a_change_neither_revives_a_stopped_child_nor_reaches_its_next_start() {
    let mut world = cluster();
    world.partition(&["n3"], &["n1", "n2"]);
    world.stop("n1", &["c"]);
    change(&mut world, "n3", set("tag", "blue")).unwrap();
    world.heal();
    world.assert_converged(0);
    assert_eq!(change(&mut world, "n3", set("tag", "blue")), Err(MetadataError::NotFound(id("c"))));

    start(&mut world);
    assert_eq!(agreed(&world), tag("red"));
}

#[test]
fn a_change_may_overtake_its_start() {
    let mut world = World::new(&NODES);
    world.held_links.insert(direction("n1", "n3"));
    world.request("n1", crate::world::build::start(vec![spec("c")]));
    change(&mut world, "n2", set("tag", "blue")).unwrap();
    world.release();
    assert_eq!(agreed(&world), tag("blue"));
}

#[test]
fn a_silent_member_leaves_a_change_unconfirmed() {
    let mut world = cluster();
    world.held_links.insert(direction("n1", "n3"));
    assert_eq!(change(&mut world, "n1", set("tag", "blue")), Err(MetadataError::Unconfirmed(id("c"))));
}

#[test]
fn a_new_stream_repeats_an_open_change() {
    let mut world = cluster();
    world.cut.insert(direction("n1", "n3"));

    let request = begin(&mut world, "n1", set("tag", "blue"));
    world.cut.clear();
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Listing { .. }));
    world.input(
        "n1",
        HubInput::Message { from: world.member("n3").unwrap(), body: HubMessage::Resync { epoch: 99 } },
    );
    assert_eq!((answer(&mut world, request), on(&world, "n3")), (Ok(()), tag("blue")));
}

#[test]
fn a_minority_confirms_no_change() {
    let mut world = World::with(&NODES, config(&[("partition", "majority:3")]));
    world.run_for(30_000);
    start(&mut world);
    world.cut.extend([direction("n1", "n2"), direction("n1", "n3")]);

    let request = begin(&mut world, "n1", set("tag", "blue"));
    world.partition(&["n1"], &["n2", "n3"]);
    assert_eq!(answer(&mut world, request), Err(MetadataError::Unconfirmed(id("c"))));
    assert_eq!(change(&mut world, "n1", set("tag", "blue")), Err(MetadataError::Locked(hub_id())));
}

#[test]
fn limits_hold_for_one_change_and_for_merged_changes() {
    let mut world = cluster();
    let half = "x".repeat(limits::METADATA / 2);
    let many = (0..limits::METADATA_KEYS).fold(MetadataChange::new(), |all, key| all.set(&key.to_string(), ""));
    for large in [set("a", &half).set("b", &half), many] {
        assert!(matches!(change(&mut world, "n1", large), Err(MetadataError::TooLarge { .. })));
    }

    world.partition(&["n1"], &["n2", "n3"]);
    change(&mut world, "n1", set("a", &half)).unwrap();
    change(&mut world, "n2", set("b", &half)).unwrap();
    world.heal();
    assert_eq!(agreed(&world), tag("red").with("a", &half));
}

#[test]
fn removals_take_bounded_room_and_stay_when_an_outdated_node_returns() {
    let mut world = cluster();
    change(&mut world, "n1", set("0", "")).unwrap();
    world.partition(&["n3"], &["n1", "n2"]);

    for key in 0..1_000 {
        change(&mut world, "n1", remove(&key.to_string()).set(&(key + 1).to_string(), "")).unwrap();
    }
    world.heal();
    assert_eq!(agreed(&world), tag("red").with("1000", ""));

    let mut bytes = Vec::new();
    saved(&world).encode(&mut bytes).unwrap();
    assert!(bytes.len() < 20 * limits::METADATA_KEYS, "{}", bytes.len());
}

/// Every later release must read the fixture.
#[test]
fn changed_metadata_is_saved_recorded_and_restored() {
    let mut world = cluster();
    let before = saved(&world);
    let print = world.hubs["n1"].saved_print();
    change(&mut world, "n2", remove("tag").set("room", "é")).unwrap();
    assert_ne!(world.hubs["n1"].saved_print(), print);

    let mut file = files::begin_children("default").unwrap();
    files::write_part(&saved(&world), &mut file).unwrap();

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/data/changed-metadata.phsaved");
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !std::fs::exists(path).unwrap() {
        std::fs::write(path, &file).unwrap();
    }

    for file in [file, std::fs::read(path).unwrap()] {
        let mut world = World::new(&["n9"]);
        for part in files::read_children(&file).unwrap().1.into_iter().chain([before.clone()]) {
            let request = Request::Restore { hub: hub_id(), part: part.into() };
            let input = Input::Request { id: RequestId(1), request: request.clone() };
            let mut record = Vec::new();
            RecordedStep::open(Time::ZERO, &input, &mut record).unwrap();
            RecordedStep::close(0, &mut record);
            assert_eq!(RecordedStep::decode(&record).unwrap().0.input, input);
            world.request("n9", request);
        }
        assert_eq!(on(&world, "n9"), Metadata::new().with("room", "é"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// The keys are so long that three values, or three removals, reach the limits.
    #[test]
    fn concurrent_changes_converge_at_the_limits(steps in prop::collection::vec((0..3_usize, 0..8_u8, 0..9_u8), 1..120)) {
        let mut world = cluster();
        for (at, key, act) in steps {
            let key = key.to_string().repeat(5_000);
            world.held_links.extend(NODES.map(|to| direction(NODES[at], to)));
            begin(&mut world, NODES[at], if act < 5 { remove(&key) } else { set(&key, NODES[at]) });
            if act == 0 {
                world.release();
            }
        }

        world.release();
        world.run_for(100_000);
        prop_assert!(agreed(&world).size() <= limits::METADATA && agreed(&world).tag() == Some("red"));
        prop_assert!(world.hubs.values().all(|hub| hub.registry().digest() == world.hubs["n1"].registry().digest()));
    }
}

#[test]
fn a_change_without_effect_leaves_the_way_back_open() {
    let mut world = cluster();
    change(&mut world, "n1", remove("absent")).unwrap();
    assert_eq!(agreed(&world), tag("red"));
    assert!(world.hubs.values().all(|hub| !hub.registry().has_changed_metadata()));
}

#[test]
fn a_node_that_is_down_hinders_no_change_after_a_restore() {
    let mut world = cluster();
    world.crash("n3");
    let mut bytes = Vec::new();
    saved(&world).encode(&mut bytes).unwrap();

    let part = SavedPart::decode(&bytes).unwrap().into();
    let mut world = World::new(&[]);
    world.join("n1", 2, true);
    world.request("n1", Request::Restore { hub: hub_id(), part });
    world.join("n2", 2, false);
    world.run_for(120_000);

    assert!(world.hubs["n2"].remembered_nodes().any(|name| *name == node("n3")));
    assert_eq!(change(&mut world, "n2", remove("tag")), Ok(()));
}

#[test]
fn each_node_reports_a_new_value_once() {
    let mut world = cluster();
    for at in NODES {
        change(&mut world, at, set("tag", "blue")).unwrap();
    }
    world.run_for(40_000);

    for at in NODES {
        let events = world.hooks_on(at, |event| event.kind() == HookKind::ChildMetadataChanged);
        let [HookEvent::ChildMetadataChanged { id: child, metadata, .. }] = &events[..] else { panic!("{events:?}") };
        assert_eq!((child, metadata), (&id("c"), &tag("blue")));
    }
}

#[test]
fn a_leaving_node_changes_a_child_until_the_child_has_moved() {
    let mut world = World::with(&NODES, config(&[("migration", "hot:handover=false")]));
    start(&mut world);
    let host = NODES.into_iter().find(|name| world.count(name) == 1).unwrap();
    world.held_links.extend(NODES.map(|to| direction(host, to)));
    world.input(host, HubInput::Leave);

    let request = begin(&mut world, host, set("tag", "blue"));
    world.release();
    assert_eq!(answer(&mut world, request), Ok(()));
    assert!(
        NODES
            .into_iter()
            .filter(|name| *name != host)
            .all(|name| on(&world, name) == tag("blue"))
    );
}

#[test]
fn a_leaving_node_that_loses_all_members_confirms_no_change() {
    let mut world = World::new(&NODES);
    start(&mut world);
    let host = NODES.into_iter().find(|name| world.count(name) == 1).unwrap();
    world.held_links.extend(NODES.map(|to| direction(host, to)));
    world.input(host, HubInput::Leave);

    let request = begin(&mut world, host, set("tag", "blue"));
    world.partition(&[host], &Vec::from_iter(NODES.into_iter().filter(|name| *name != host)));
    assert_eq!(answer(&mut world, request), Err(MetadataError::Unconfirmed(id("c"))));
}

#[test]
fn a_child_that_started_with_300_keys_can_remove_one() {
    let keys = |from| (from..300).fold(Metadata::new(), |all, key: u32| all.with(&key.to_string(), ""));
    let mut world = World::new(&NODES);
    let warnings = crate::world::log::warnings_during(|| {
        world
            .start("n1", vec![spec("c").metadata(keys(0))], StartOptions::default())
            .unwrap();
    });
    assert!(warnings.contains("too many keys"), "{warnings}");
    assert!(matches!(change(&mut world, "n1", set("more", "")), Err(MetadataError::TooLarge { .. })));

    change(&mut world, "n1", remove("0")).unwrap();
    world.join("n4", 1, false);
    assert_eq!((agreed(&world), on(&world, "n4")), (keys(1), keys(1)));
}
