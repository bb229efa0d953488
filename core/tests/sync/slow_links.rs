//! The membership view changes while a link has a backlog. The member behind that link stays in the view while the link
//! makes progress, up to a time limit.

use std::sync::Arc;

use process_hub_core::Hub;
use process_hub_core::driver::Request;
use process_hub_core::hook::HookKind;
use process_hub_core::id::Kind;
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;

use crate::world::build::{config, direction, steer};
use crate::world::{World, hub_id, id, spec};

/// The default `barrier_timeout`, in milliseconds.
const BARRIER: u64 = 5_000;

fn declare(world: &mut World, at: &str, children: Vec<ChildSpec>) {
    let options = StartOptions { wait: false, ..StartOptions::default() };
    world.request(at, Request::Start { hub: hub_id(), children, options });
}

fn with_backlog() -> World {
    let mut world = World::new(&["n1", "n2"]);
    add_backlog(&mut world);
    world
}

/// Starts 20 children. Then n2 declares 30 large ones, which take half a minute to reach n1.
fn add_backlog(world: &mut World) {
    world.start_ok("n1", 20);
    world.rates.insert(direction("n2", "n1"), 64 << 10);
    let large = |at| ChildSpec::new(id(format!("large{at}")), Kind::new("counter").unwrap(), vec![0; 60 << 10]);
    declare(world, "n2", (0..30).map(large).collect());
}

/// Runs until n1 drops a member or `most` milliseconds have passed, calling `meanwhile` every 100 ms. Returns the
/// milliseconds until the drop, if there was one.
fn until_dropped(world: &mut World, most: u64, mut meanwhile: impl FnMut(&mut World, u64)) -> Option<u64> {
    world.hooks.clear();
    (100..=most).step_by(100).find(|now| {
        meanwhile(world, *now);
        world.run_for(100);
        !world.hooks_on("n1", |event| event.kind() == HookKind::PreNodeLeave).is_empty()
    })
}

fn chatter(world: &mut World, now: u64) {
    declare(world, "n2", vec![spec(format!("more{now}"))]);
}

#[test]
fn member_stays_while_its_mark_waits_behind_a_backlog() {
    let mut world = with_backlog();
    world.request("n1", steer(Steer::Cordon));
    assert_eq!(until_dropped(&mut world, 90_000, |_, _| ()), None);

    world.request("n1", steer(Steer::Uncordon));
    world.rates.clear();
    world.run_for(30_000);
    assert!(world.hubs.values().all(Hub::is_settled));
    assert_eq!(world.live.len(), 50);
}

#[test]
fn member_stays_while_the_view_waits_behind_a_backlog() {
    let mut world = with_backlog();
    // Pausing changes the view, and n1 can learn of that only over the backlogged link from n2.
    world.request("n2", steer(Steer::Pause));
    world.hooks.clear();
    world.run_for(90_000);
    assert_eq!(world.hooks_of(HookKind::PreNodeLeave), []);

    world.assert_converged(50);
    assert_eq!(world.starts, 50);
}

#[test]
fn slow_link_does_not_fill_with_copies() {
    let mut world = with_backlog();
    world.run_for(35_000);
    let waiting = world.later.iter().filter(|(.., input)| {
        matches!(input, HubInput::Message { body: HubMessage::Batch { batch, .. }, .. } if !batch.starts.is_empty())
    });
    assert_eq!(waiting.count(), 0);
}

#[test]
fn member_is_dropped_a_timeout_after_its_progress_ends() {
    let mut world = with_backlog();
    world.request("n1", steer(Steer::Cordon));
    assert_eq!(until_dropped(&mut world, 2 * BARRIER, |_, _| ()), None);
    world.held_links.insert(direction("n2", "n1"));
    world.later.clear();
    assert!(until_dropped(&mut world, BARRIER, |_, _| ()).is_some());
}

/// Forwards n2's messages to n1, with the marks removed. Acknowledgements are dropped unless `acks` is set.
fn pass_without_marks(world: &mut World, acks: bool) {
    for (from, _, mut body) in std::mem::take(&mut world.held_messages) {
        match &mut body {
            HubMessage::Batch { batch, .. } => Arc::make_mut(batch).installed = None,
            HubMessage::BatchAck { .. } if !acks => continue,
            _ => {}
        }
        world.input("n1", HubInput::Message { from, body });
    }
}

#[test]
fn busy_member_without_a_backlog_must_mark_in_time() {
    let mut world = World::new(&["n1", "n2"]);
    world.held_links.insert(direction("n2", "n1"));
    world.request("n1", steer(Steer::Pause));

    let took = until_dropped(&mut world, 2 * BARRIER, |world, now| {
        chatter(world, now);
        pass_without_marks(world, true);
    });
    assert!(took.is_some_and(|took| (BARRIER - 200..=BARRIER + 300).contains(&took)), "{took:?}");
}

#[test]
fn endless_stream_delays_a_view_for_120_timeouts() {
    let mut world = World::with(&["n1", "n2"], config(&[("barrier_timeout", "200ms")]));
    world.held_links.insert(direction("n2", "n1"));
    world.request("n1", steer(Steer::Pause));

    let took = until_dropped(&mut world, 30_000, |world, now| {
        chatter(world, now);
        pass_without_marks(world, false);
    });
    assert_eq!(took.map(|took| took / 1_000), Some(24));
}

/// Three nodes. n2 cordons itself, and that news waits behind half a minute of backlog on its link to n1.
fn with_backlog_between_others() -> World {
    let mut world = World::new(&["n1", "n2", "n3"]);
    add_backlog(&mut world);
    world.request("n2", steer(Steer::Cordon));
    world.hooks.clear();
    world
}

#[test]
fn member_stays_while_the_news_of_a_third_waits_behind_a_backlog() {
    let mut world = with_backlog_between_others();
    world.run_for(90_000);

    assert_eq!(world.hooks_of(HookKind::PreNodeLeave), []);
    assert!(world.hubs.values().all(Hub::is_settled));
}

#[test]
fn member_goes_when_the_third_gives_it_up() {
    let mut world = with_backlog_between_others();
    world.run_for(2 * BARRIER);
    world.held_links.insert(direction("n2", "n1"));
    world.later.clear();

    let has_dropped = |world: &World, node| !world.hooks_on(node, |it| it.kind() == HookKind::PreNodeLeave).is_empty();
    for _ in 0..2 * BARRIER / 100 {
        if !has_dropped(&world, "n2") {
            assert!(!has_dropped(&world, "n3"));
            world.run_for(100);
        }
    }
    assert!(has_dropped(&world, "n2"));

    world.run_for(BARRIER / 10);
    assert!(has_dropped(&world, "n3"));
}

#[test]
fn member_stays_while_two_others_have_news() {
    let mut world = World::new(&["n1", "n2", "n3", "n4"]);
    add_backlog(&mut world);
    world.request("n2", steer(Steer::Cordon));
    world.request("n4", steer(Steer::Cordon));
    world.hooks.clear();
    world.run_for(90_000);

    assert_eq!(world.hooks_of(HookKind::PreNodeLeave), []);
    assert!(world.hubs.values().all(Hub::is_settled));
}
