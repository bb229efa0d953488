//! The end of a move, step by step.

use process_hub_core::config::HubConfig;
use process_hub_core::driver::{ChildEvent, ExitReason};
use process_hub_core::internals::HubInput;

use super::steps::Moving;
use crate::world::build::config;
use crate::world::{node, spec};

const BEGUN: ChildEvent = ChildEvent::ServingBegun { result: Ok(()) };
const EXITED: ChildEvent = ChildEvent::Exited { reason: ExitReason::Shutdown };

fn failed() -> ChildEvent {
    ChildEvent::ServingBegun { result: Err("no connection".into()) }
}

/// A hot move whose old copy has been asked for its snapshot.
fn freezing(partition: &str) -> Moving {
    let config: HubConfig = config(&[("migration", "hot:handover"), ("partition", partition)]);
    let mut moving = Moving::with(&["n1", "n2", "n3"], config, spec("c"));
    moving.begins_by_hand = true;

    moving.request_move();
    moving.new_copy(ChildEvent::Started);
    assert_eq!(moving.take_effects(), ["new: start standby", "old: take"]);
    moving
}

/// A hot move whose successor has been asked to begin serving.
fn beginning(partition: &str) -> Moving {
    let mut moving = freezing(partition);
    moving.state(1, b"state", Vec::new());
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(moving.take_effects(), ["new: give 5", "new: begin"]);
    moving
}

/// Cuts the successor's node off from the others.
fn isolate_successor(moving: &mut Moving) {
    let members = ["n1", "n2", "n3"].map(|name| moving.world.member(name).unwrap());
    let (alone, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.node.as_str() == moving.to);
    moving.partition(&alone, &others);
    moving.run();
}

fn heal(moving: &mut Moving) {
    for (at, other) in std::mem::take(&mut moving.world.cut) {
        let member = moving.world.member(other.as_str()).unwrap();
        moving.input(at.as_str(), HubInput::MemberUp(member));
    }
    moving.run();
}

#[test]
fn the_old_copy_ends_only_after_the_callback_of_its_successor() {
    let mut moving = beginning("divergence");
    moving.wait(30_000);
    assert_eq!(moving.take_effects(), [""; 0], "the callback has no timeout");

    moving.new_copy(BEGUN);
    assert_eq!(moving.take_effects(), ["new: serve", "old: stop Moved"]);
}

#[test]
fn a_resumed_copy_gets_its_messages_only_after_its_callback() {
    let mut moving = beginning("divergence");
    moving.call("n3", "hello");
    moving.new_copy(failed());
    moving.new_copy(EXITED);
    assert_eq!(moving.take_effects(), ["new: stop NotNeeded", "old: begin"]);

    moving.old(BEGUN);
    assert_eq!(moving.take_effects(), ["old: serve", "old: deliver hello"]);
}

#[test]
fn a_late_snapshot_outlives_a_copy_that_fails_to_resume() {
    for (attempt, is_kept) in [(1, true), (2, false)] {
        let mut moving = freezing("divergence");
        moving.wait(5_000);
        assert_eq!(moving.take_effects(), ["old: begin"]);

        moving.state(attempt, b"state", Vec::new());
        assert_eq!(moving.take_effects(), [""; 0], "the move stays aborted");

        moving.old(ChildEvent::Exited { reason: ExitReason::Error("a panic".into()) });
        moving.wait(2_000);
        assert_eq!(moving.take_effects().contains(&"new: give 5".to_owned()), is_kept);
    }
}

#[test]
fn a_successor_yields_to_a_copy_that_has_resumed_during_its_callback() {
    let mut moving = beginning("divergence");
    isolate_successor(&mut moving);
    moving.old(BEGUN);
    moving.drops_aborts = true;
    heal(&mut moving);
    assert_eq!(moving.take_effects(), ["old: begin", "old: serve"]);

    moving.new_copy(BEGUN);
    assert_eq!(moving.take_effects(), ["new: stop NotNeeded"]);
}

#[test]
fn a_lock_does_not_make_a_snapshot_an_orphan() {
    let mut moving = beginning("majority:3");
    isolate_successor(&mut moving);
    moving.new_copy(EXITED);
    moving.wait(15_000);
    moving.old(BEGUN);
    assert_eq!(moving.take_effects(), ["new: stop Locked", "old: begin", "old: serve"]);

    heal(&mut moving);
    moving.wait(5_000);
    assert_eq!(moving.world.hubs[&node(&moving.to)].lost_states(), 0, "the stale snapshot was kept");
}
