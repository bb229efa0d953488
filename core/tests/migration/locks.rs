//! Tests of children's states while a hub is locked. A state survives if no other node has run its child meanwhile.
//! Otherwise it is dropped, and the loss is reported.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::driver::{ChildEvent, Effect, Effects, ExitReason, StopReason};
use process_hub_core::hook::HookKind;
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::internals::{HandoverStep, HubInput, HubMessage, RowState};
use process_hub_core::request::StartOptions;
use process_hub_core::steering::Steer;

use crate::world::build::{children, config, steer};
use crate::world::{World, id, node};

const ALL: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const MIGRATIONS: [&str; 2] = ["hot:handover", "cold:handover"];
const CHILDREN: usize = 20;

fn five_nodes(settings: &[(&str, &str)]) -> World {
    let mut world = World::with(&ALL, config(&[&[("partition", "majority:5")], settings].concat()));
    world.states = Some(BTreeMap::new());
    world.run_for(15_000);
    world
}

/// Five nodes, whose children each have their own id as their state.
fn working(way: &str) -> World {
    let mut world = five_nodes(&[("migration", way)]);
    world.start_ok("n1", CHILDREN);
    work(&mut world);
    world
}

fn work(world: &mut World) {
    for copy in world.live.keys() {
        world
            .states
            .as_mut()
            .unwrap()
            .insert(copy.clone(), Bytes::from(copy.0.to_string()));
    }
}

/// The running children that lack the state which `work` gave them.
fn children_without_state(world: &World) -> Vec<ChildId> {
    let states = world.states.as_ref().unwrap();
    world
        .live
        .keys()
        .filter(|copy| states[*copy] != copy.0.as_str())
        .map(|(child, _)| child.clone())
        .collect()
}

fn on(world: &World, names: &[&str]) -> Vec<ChildId> {
    world
        .live
        .keys()
        .filter(|(_, at)| names.contains(&at.as_str()))
        .map(|(child, _)| child.clone())
        .collect()
}

/// The number of lost states. Checks that it equals the number of `MigrationFailed` hooks.
fn lost(world: &World) -> usize {
    let lost = world.hubs.values().map(|hub| hub.lost_states()).sum::<u64>();
    assert_eq!(lost, world.hooks_of(HookKind::MigrationFailed).len() as u64);
    usize::try_from(lost).unwrap()
}

fn cut_all(world: &mut World, millis: u64) {
    for at in 1..ALL.len() {
        world.partition(&ALL[..at], &ALL[at..=at]);
    }
    world.run_for(millis);
    assert!(world.live.is_empty() && world.hubs.values().all(|hub| hub.is_locked()));
}

fn connect(world: &mut World, names: &[&str]) {
    for (one, other) in names.iter().flat_map(|one| names.iter().map(move |other| (*one, *other))) {
        if world.cut.remove(&(node(one), node(other))) {
            world.input(one, HubInput::MemberUp(world.member(other).unwrap()));
        }
    }
    world.run();
}

fn heal(world: &mut World, declared: usize) {
    world.loses = None;
    connect(world, &ALL);
    world.run_for(5_000);
    world.assert_converged(declared);
}

#[test]
fn repeated_outages_lose_no_state() {
    for way in MIGRATIONS {
        let mut world = working(way);
        for millis in [4_000, 40_000] {
            cut_all(&mut world, millis);
            heal(&mut world, CHILDREN);
        }
        assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0), "{way}");
    }
}

#[test]
fn first_majority_serves_and_waits_for_the_others() {
    for way in MIGRATIONS {
        let mut world = working(way);
        let early = on(&world, &ALL[..3]);
        cut_all(&mut world, 15_000);
        connect(&mut world, &ALL[..3]);
        world.run_for(4_000);
        assert_eq!(on(&world, &ALL), early, "{way}");

        connect(&mut world, &ALL[..4]);
        world.run_for(4_000);
        heal(&mut world, CHILDREN);
        assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0), "{way}");
    }
}

#[test]
fn late_members_children_are_taken_over() {
    let mut world = working(MIGRATIONS[0]);
    let late = on(&world, &["n5"]);
    cut_all(&mut world, 15_000);
    connect(&mut world, &ALL[..4]);
    world.run_for(12_000);
    assert_eq!((world.live.len(), children_without_state(&world)), (CHILDREN, late.clone()));

    heal(&mut world, CHILDREN);
    assert_eq!((lost(&world), children_without_state(&world)), (late.len(), late));
}

#[test]
fn minority_gets_its_states_back_within_the_fence() {
    for way in MIGRATIONS {
        let mut world = working(way);
        world.partition(&ALL[..4], &["n5"]);
        world.run_for(6_000);
        assert_eq!(world.count("n5"), 0);
        heal(&mut world, CHILDREN);
        assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0), "{way}");
    }
}

/// The old state must be dropped even if the registry no longer shows that other nodes took the children over. Here
/// their instances have ended without a snapshot when the hub locked a second time.
#[test]
fn state_is_dropped_after_an_unseen_takeover() {
    let mut world = working(MIGRATIONS[0]);
    let taken = on(&world, &["n5"]);
    world.partition(&ALL[..4], &["n5"]);
    world.run_for(10_000);
    assert_eq!(children_without_state(&world), taken, "a majority that never locked waits only for the fence");

    world.failing_snapshots.extend(taken.iter().cloned());
    cut_all(&mut world, 4_000);
    world.failing_snapshots.clear();
    heal(&mut world, CHILDREN);
    assert_eq!((lost(&world), children_without_state(&world)), (2 * taken.len(), taken));
}

/// Only `n1` gets all answers to its lease requests, so it alone acts on the majority's view. The other nodes must
/// remember that view too, because `n1` then crashes.
#[test]
fn state_is_dropped_if_the_only_node_that_acted_is_gone() {
    let mut world = working(MIGRATIONS[0]);
    let count = world.count("n5");
    world.loses = Some(|from, _, body| from.as_str() == "n1" && matches!(body, HubMessage::LeaseGrant { .. }));
    world.partition(&ALL[..4], &["n5"]);
    world.run_for(10_000);
    assert!(world.hubs["n1"].is_settled() && !world.hubs["n2"].is_settled());

    world.crash("n1");
    world.heal();
    world.run_for(12_000);
    world.assert_converged(CHILDREN);
    assert_eq!(lost(&world), count);
}

#[test]
fn takeover_of_one_child_spares_the_others() {
    let mut world = five_nodes(&[("migration", MIGRATIONS[0]), ("distribution", "guided")]);
    let mapping = children(2).into_iter().map(|child| (child.id, vec![node("n5")])).collect();
    world
        .start("n1", children(2), StartOptions { child_mapping: Some(mapping), ..StartOptions::default() })
        .unwrap();
    work(&mut world);
    world.partition(&ALL[..4], &["n5"]);
    world.run_for(12_000);
    migrate(&mut world, &id("c1"), "n1");
    assert_eq!(on(&world, &ALL), [id("c1")]);

    heal(&mut world, 2);
    assert_eq!((children_without_state(&world), lost(&world)), (vec![id("c1")], 1));
}

/// The very slow start in this test stands in for a `takeover_delay`, which looks the same to the core.
#[test]
fn takeover_that_never_came_up_loses_no_state() {
    let mut world = working(MIGRATIONS[0]);
    world.start_duration = Duration::from_secs(1_000);
    world.partition(&ALL[..4], &["n5"]);
    world.run_for(12_000);
    assert!(world.hubs.values().any(|hub| hub.starting_len() > 0));

    world.start_duration = Duration::ZERO;
    heal(&mut world, CHILDREN);
    assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0));
}

#[test]
fn lock_during_the_question_keeps_the_states() {
    let mut world = working(MIGRATIONS[0]);
    cut_all(&mut world, 4_000);
    world.loses = Some(|_, _, body| matches!(body, HubMessage::History { .. }));
    connect(&mut world, &ALL);
    world.run_for(12_000);
    cut_all(&mut world, 4_000);
    heal(&mut world, CHILDREN);
    assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0));
}

#[test]
fn lock_during_the_restart_keeps_the_states() {
    let mut world = working(MIGRATIONS[0]);
    cut_all(&mut world, 4_000);
    world.start_duration = Duration::from_secs(4);
    connect(&mut world, &ALL);
    world.run_for(1_500);
    assert!(world.hubs.values().map(|hub| hub.starting_len()).sum::<usize>() == CHILDREN);

    world.start_duration = Duration::ZERO;
    world.later.clear();
    cut_all(&mut world, 12_000);
    heal(&mut world, CHILDREN);
    assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0));
}

fn migrate(world: &mut World, child: &ChildId, to: &str) {
    world.request("n1", steer(Steer::Migrate { id: child.clone(), to: node(to), timeout: Duration::from_secs(1) }));
}

type Loses = fn(&NodeId, &NodeId, &HubMessage) -> bool;

/// Drops the updates from which the old node, `n2`, would learn that the new copy on `n5` serves.
const UNSEEN: Loses = |from, to, body| {
    let HubMessage::Batch { batch, .. } = body else { return false };
    (from.as_str(), to.as_str()) == ("n5", "n2") && batch.rows.iter().any(|row| row.state == RowState::Running)
};

/// Begins to move a child from `n2` to `n5`, as far as the lost messages allow.
fn moving(way: &str, loses: Loses) -> (World, ChildId) {
    let mut world = working(way);
    let child = on(&world, &["n2"]).remove(0);
    world.loses = Some(loses);
    migrate(&mut world, &child, "n5");
    (world, child)
}

#[test]
fn moves_under_way_keep_their_states() {
    let stages: [Loses; 4] = [
        |_, _, body| matches!(body, HubMessage::Handover { .. }),
        |_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Taken(_), .. }),
        |_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Commit, .. }),
        UNSEEN,
    ];

    for (way, (stage, loses)) in MIGRATIONS
        .into_iter()
        .flat_map(|way| (0..).zip(stages).map(move |it| (way, it)))
    {
        let (mut world, child) = moving(way, loses);
        let newest = Bytes::from(if stage == 3 { "later work".to_owned() } else { child.to_string() });
        world
            .states
            .as_mut()
            .unwrap()
            .insert((child.clone(), node("n5")), newest.clone());

        cut_all(&mut world, 10_000);
        world.loses = None;
        connect(&mut world, &ALL[..3]);
        world.run_for(3_000);
        heal(&mut world, CHILDREN);
        assert_eq!(
            (&world.states.as_ref().unwrap()[&(child, node("n5"))], lost(&world)),
            (&newest, 0),
            "{way} {stage}"
        );
    }
}

#[test]
fn committed_state_is_dropped_if_its_successor_stays_away() {
    let (mut world, child) = moving(MIGRATIONS[0], UNSEEN);
    cut_all(&mut world, 10_000);
    connect(&mut world, &ALL[..4]);
    world.run_for(15_000);
    assert!(children_without_state(&world).contains(&child) && world.hubs["n2"].lost_states() == 1);
}

#[test]
fn snapshot_and_stop_share_the_stop_timeout() {
    let mut world = working(MIGRATIONS[0]);
    let count = world.count("n5");
    let hub = world.hubs.get_mut("n5").unwrap();

    let locked = world.now + Duration::from_secs(4);
    let mut tick = |after| {
        let mut effects = Effects::new();
        hub.step(locked + Duration::from_millis(after), HubInput::Tick, &mut effects);

        let deadline = |effect| match effect {
            Effect::TakeState { deadline, .. } => Some(("take", deadline.as_millis())),
            Effect::Stop { deadline, why: StopReason::Locked, .. } => Some(("stop", deadline.as_millis())),
            _ => None,
        };
        effects.into_iter().filter_map(deadline).collect::<Vec<_>>()
    };

    assert_eq!(
        [0, 2_499, 2_600].map(&mut tick),
        [vec![("take", 2_500); count], vec![], vec![("stop", 2_400); count]]
    );
    // A snapshot may still arrive, until its instance has ended.
    assert_eq!(hub.lost_states(), 0);

    for sequence in hub.local().map(|(_, sequence)| sequence).collect::<Vec<_>>() {
        let event = ChildEvent::Exited { reason: ExitReason::Shutdown };
        hub.step(locked + Duration::from_secs(5), HubInput::Child { sequence, event }, &mut Effects::new());
    }
    assert_eq!(hub.lost_states(), count as u64);
}

#[test]
fn unprovable_states_are_reported() {
    let mut world = World::with(&[], config(&[("partition", "dynamic:60"), ("migration", MIGRATIONS[0])]));
    world.states = Some(BTreeMap::new());

    for name in &ALL {
        world.join(name, 1, *name == "n1");
    }
    world.run_for(15_000);
    world.start_ok("n1", CHILDREN);

    let count = world.count("n5");
    world.partition(&ALL[..4], &["n5"]);
    world.run_for(4_000);
    heal(&mut world, CHILDREN);
    assert_eq!(lost(&world), count);
}

#[test]
fn closing_a_locked_hub_reports_its_states() {
    let mut world = working(MIGRATIONS[0]);
    let count = world.count("n5");
    cut_all(&mut world, 4_000);
    world.input("n5", HubInput::Close);
    assert_eq!(lost(&world), count);
}

#[test]
fn a_child_waits_for_the_node_with_its_state_although_its_standby_has_returned() {
    for holder in ALL {
        for standby in ALL.into_iter().filter(|it| *it != holder) {
            let mut world = working("cold:handover");
            let child = on(&world, &[holder]).remove(0);
            world.loses = Some(|_, _, body| matches!(body, HubMessage::Handover { .. }));
            migrate(&mut world, &child, standby);

            cut_all(&mut world, 10_000);
            world.loses = None;
            connect(&mut world, &Vec::from_iter(ALL.into_iter().filter(|it| *it != holder)));
            world.run_for(3_000);
            heal(&mut world, CHILDREN);
            assert_eq!((children_without_state(&world), lost(&world)), (vec![], 0), "{holder} to {standby}");
        }
    }
}
