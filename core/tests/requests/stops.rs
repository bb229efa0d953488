//! The answer to a stop that a member does not acknowledge, or whose node does not know the child.

use process_hub_core::driver::{Reply, Request};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{ChildFailure, Failure, StopOptions, StopOutcome};

use crate::world::build::{children, direction, start};
use crate::world::{World, hub_id, id, node};

/// Stops a child through its own node. The other node receives nothing, and is then removed by the input that `goes`
/// builds. Returns the errors.
fn stop_unacknowledged(goes: fn(process_hub_core::id::Member) -> HubInput) -> (Vec<Failure>, &'static str) {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 1);
    let (host, other) = if world.count("n1") == 1 { ("n1", "n2") } else { ("n2", "n1") };
    world.cut.insert(direction(host, other));

    let stop =
        world.request(host, Request::Stop { hub: hub_id(), ids: vec![id("c0")], options: StopOptions::default() });
    assert!(world.live.is_empty() && !world.replies.contains_key(&stop));

    world.input(host, goes(world.member(other).unwrap()));
    world.run();
    match world.replies.remove(&stop) {
        Some(Reply::Stop(Ok(StopOutcome::Done(result)))) => (result.errors, other),
        reply => panic!("{reply:?}"),
    }
}

#[test]
fn a_lost_member_without_a_copy_is_reported() {
    let (errors, lost) = stop_unacknowledged(HubInput::MemberDown);
    assert_eq!(errors, [Failure { id: id("c0"), node: Some(node(lost)), reason: ChildFailure::NodeDown }]);
}

#[test]
fn a_member_that_has_left_is_no_error() {
    assert_eq!(stop_unacknowledged(HubInput::MemberLeft).0, []);
}

#[test]
fn a_stop_through_a_third_node_finds_an_awaited_start() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 1);
    let mut names = ["n1", "n2", "n3"];
    names.sort_by_key(|name| world.count(name));
    let [third, starter, _host] = names;
    world.stop(starter, &["c0"]);

    world.held_links.insert(direction(starter, third));
    world.start_ok(starter, 1);
    let ids = vec![id("c0"), id("absent")];
    let stop = world.request(third, Request::Stop { hub: hub_id(), ids, options: StopOptions::default() });
    world.release();
    world.run_for(100);
    let Some(Reply::Stop(Ok(StopOutcome::Done(result)))) = world.replies.remove(&stop) else { panic!("no result") };
    assert_eq!(result.errors, [Failure { id: id("absent"), node: None, reason: ChildFailure::NotFound }]);
    world.assert_converged(0);
}

#[test]
fn a_stop_of_an_unknown_child_spares_the_next_start_on_its_node() {
    let mut world = World::new(&["n1", "n2"]);
    world.held_links.insert(direction("n2", "n1"));
    world.request("n1", Request::Stop { hub: hub_id(), ids: vec![id("c0")], options: StopOptions::default() });
    world.request("n1", start(children(1)));
    world.release();
    world.run_for(100);
    world.assert_converged(1);
}
