//! The answer to a stop that a member does not acknowledge.

use process_hub_core::driver::{Reply, Request};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{ChildFailure, Failure, StopOptions, StopOutcome};

use crate::world::build::direction;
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
