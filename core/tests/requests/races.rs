//! Requests whose results depend on messages that overtake each other.

use crate::world::build::{balanced, children, direction, start, without_handover};
use crate::world::{World, hub_id, node};
use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::internals::HubMessage;
use process_hub_core::request::{StopOptions, StopOutcome};
use process_hub_core::spec::ChildSpec;
use std::time::Duration;

#[test]
fn start_completes_when_rows_precede_pins() {
    let mut world = World::with(&["n1", "n2", "n3", "n4", "n5"], balanced());
    world.held_links.insert(direction("n1", "n5"));
    let request = world.request("n5", start(children(20)));
    assert!(!world.replies.contains_key(&request), "n5 has received no assignment");
    world.release();
    assert!(world.replies.contains_key(&request), "the start is answered once the assignments arrive");
}

#[test]
fn stop_does_not_confirm_restarted_child() {
    let config = HubConfig { migration: Migration::Autonomous, ..HubConfig::new(hub_id()) };
    let mut world = World::with(&["n1", "n2", "n3"], config);
    world.start_ok("n1", 60);

    let on = |world: &World, name: &str| -> Vec<ChildId> {
        world
            .live
            .keys()
            .filter(|(_, at)| at.as_str() == name)
            .map(|(child, _)| child.clone())
            .collect()
    };

    let slow = on(&world, "n3")[0].clone();
    let ended = on(&world, "n2");
    world.hangs.insert(slow.clone());

    // n2 crashes before n1 has received the stop, so n1 restarts n2's children.
    world.held_links.insert(direction("n3", "n1"));

    let ids = ended.iter().cloned().chain([slow]).collect();
    let options = StopOptions { timeout: Duration::from_secs(3), ..StopOptions::default() };
    let request = world.request("n3", Request::Stop { hub: hub_id(), ids, options });
    assert_eq!(world.count("n2"), 0);

    // To n1 these children look like starts that the crash has interrupted, so it delays them.
    world.crash("n2");
    world.run_for(600);
    let again: Vec<ChildId> = on(&world, "n1").into_iter().filter(|child| ended.contains(child)).collect();
    assert!(!again.is_empty(), "n1 has started none of them");

    world.hangs.extend(again.iter().cloned());
    world.release();
    world.run_for(4_000);

    let Some(Reply::Stop(Ok(StopOutcome::Done(result)))) = world.replies.remove(&request) else { panic!("no answer") };
    let stopped = |child: &&ChildId| result.stopped.iter().any(|(id, _)| id == *child);
    assert_eq!(again.iter().find(stopped), None, "it runs on n1");
}

/// While a child's copies are stopping, a call must not be passed back and forth between them until its deadline.
#[test]
fn rejected_call_does_not_bounce() {
    let redundancy = balanced().redundancy;
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { redundancy, ..without_handover() });
    world.start_ok("n1", 20);
    let elsewhere = |child: &ChildSpec| !world.live.contains_key(&(child.id.clone(), node("n1")));
    let child = children(20).into_iter().find(elsewhere).expect("one of them").id;

    // The copies are slow to stop, and n1 does not learn that they are stopping.
    world.hangs.insert(child.clone());
    world.loses = Some(|_, to, body| to.as_str() == "n1" && matches!(body, HubMessage::Batch { .. }));
    world.request("n2", Request::Stop { hub: hub_id(), ids: vec![child.clone()], options: StopOptions::default() });

    let before = world.messages;
    assert!(world.call("n1", child.as_str()).is_err());
    assert!(world.messages - before < 100, "{} messages", world.messages - before);
}
