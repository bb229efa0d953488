//! Calls and casts to children, with duplicated messages and unreliable links.

use std::time::Duration;

use process_hub_core::driver::{ChildEvent, Effect, Effects, ExitReason, Reply, Request};
use process_hub_core::id::{Boot, Member, NodeId, Pid, RequestId};
use process_hub_core::internals::{CallTerms, Form, HubInput, HubMessage, Wait, WireCall};
use process_hub_core::request::{CallError, StopOptions, Target};

use crate::migration::steps::{Moving, cold};
use crate::world::build::config;
use crate::world::{World, hub_id, id, node};

/// Passes message `number` from `from` to the node `host`, and returns how often that node delivers it to the child
/// `c0`.
fn delivered(world: &mut World, host: &NodeId, from: &Member, number: u64) -> usize {
    let sequence = world.live[&(id("c0"), host.clone())];
    let terms = CallTerms { form: Form::Cast, wait: Wait::Never };
    let body = HubMessage::Call(WireCall { terms, ..WireCall::plain(number, id("c0"), sequence, "x".into()) });
    let mut effects = Effects::new();
    let input = HubInput::Message { from: from.clone(), body };
    world.hubs.get_mut(host).unwrap().step(world.now, input, &mut effects);

    effects
        .into_iter()
        .filter(|effect| matches!(effect, Effect::Deliver { .. }))
        .count()
}

/// A message is handled at most once, even if a relaying node repeats it after the child's node has lost the caller's
/// node and reconnected to the same process.
#[test]
fn duplicate_after_reconnect_is_not_delivered() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 1);
    let host = world.live.keys().next().unwrap().1.clone();
    let other = if host == node("n1") { "n2" } else { "n1" };
    let caller = world.member(other).unwrap();
    for number in [101, 103] {
        assert_eq!(delivered(&mut world, &host, &caller, number), 1);
    }
    assert_eq!(delivered(&mut world, &host, &caller, 101), 0);

    world.input(host.as_str(), HubInput::MemberDown(caller.clone()));
    world.input(host.as_str(), HubInput::MemberUp(caller.clone()));
    world.run();
    for number in [101, 103] {
        assert_eq!(delivered(&mut world, &host, &caller, number), 0, "message {number} comes again");
    }
    assert_eq!(delivered(&mut world, &host, &caller, 104), 1, "a new message is not a duplicate");

    // A new incarnation of the caller restarts its message numbers.
    world.hubs.remove(&caller.node);
    world.join(other, caller.boot.0 + 1, false);
    let next = world.member(other).unwrap();
    assert!(next.boot > caller.boot);
    assert_eq!(delivered(&mut world, &host, &next, 101), 1);
    assert_eq!(delivered(&mut world, &host, &next, 101), 0);
}

/// A call that is made while the child's node is considered down is sent as soon as that node is back.
#[test]
fn waiting_call_is_sent_after_reconnect() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 1);

    let host = world.live.keys().next().unwrap().1.clone();
    let caller = ["n1", "n2", "n3"].into_iter().find(|name| node(name) != host).unwrap();
    let member = world.member(host.as_str()).unwrap();
    world.input(caller, HubInput::MemberDown(member.clone()));

    let asked = RequestId(77);
    call(&mut world, caller, asked);
    assert!(!world.replies.contains_key(&asked), "no copy is reachable");

    world.input(caller, HubInput::MemberUp(member));
    world.run_for(1);
    assert!(matches!(world.replies.get(&asked), Some(Reply::Call(Ok(_)))), "{:?}", world.replies.get(&asked));
}

fn call(world: &mut World, caller: &str, asked: RequestId) {
    let to = Target::Child(id("c0"));
    let request = Request::Call { hub: hub_id(), to, payload: "x".into(), timeout: Duration::from_secs(60) };
    world.input(caller, HubInput::Request { id: asked, request });
}

/// A call to a congested node would be dropped, so it fails at once with `Overloaded` instead of timing out.
#[test]
fn call_to_congested_node_fails_immediately() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 1);

    let host = world.live.keys().next().unwrap().1.clone();
    let caller = if host == node("n1") { "n2" } else { "n1" };
    let member = world.member(host.as_str()).unwrap();
    world.input(caller, HubInput::Congested(member.clone()));
    call(&mut world, caller, RequestId(77));
    assert_eq!(world.replies.get(&RequestId(77)), Some(&Reply::Call(Err(CallError::Overloaded(id("c0"))))));

    world.input(caller, HubInput::Drained(member));
    call(&mut world, caller, RequestId(78));
    world.run();
    assert!(matches!(world.replies.get(&RequestId(78)), Some(Reply::Call(Ok(_)))), "{:?}", world.replies);
}

/// A slow node is dropped from the view until it sends a new hello. Its children's replies still count meanwhile.
#[test]
fn reply_from_outside_the_view_counts() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 1);

    let host = world.live.keys().next().unwrap().1.clone();
    let caller = if host == node("n1") { "n2" } else { "n1" };
    world.cut.insert((host.clone(), node(caller)));
    call(&mut world, caller, RequestId(77));
    world.run();
    world.join("n3", 1, false);
    world.run_for(6_000);
    assert!(!world.hubs[caller].view().iter().any(|member| member.node == host), "it was left out");

    let from = world.member(host.as_str()).unwrap();
    for number in 1..4 {
        let body = HubMessage::CallReply { number, reply: Ok("y".into()) };
        world.input(caller, HubInput::Message { from: from.clone(), body });
    }
    assert_eq!(world.replies.get(&RequestId(77)), Some(&Reply::Call(Ok("y".into()))));
}

/// A call is queued while its node takes a higher boot number, as a node does that was wrongly considered down. The
/// reply must still count as coming from the member that was called.
#[test]
fn queued_call_survives_raised_boot() {
    let mut moving = Moving::new(cold());
    assert_eq!(moving.take_effects(), ["old: take"]);

    let from = moving.from.clone();
    let call = moving.call(&from, "hi");
    let before = moving.world.member(&from).unwrap();
    moving.input(&from, HubInput::Raised(Member { boot: Boot(9), ..before }));

    let stop = Request::Stop { hub: hub_id(), ids: vec![id("c")], options: StopOptions::default() };
    moving.input(&from, HubInput::Request { id: RequestId(1_000), request: stop });
    moving.wait(1_000);
    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.wait(1_000);
    assert_eq!(moving.world.replies.get(&call), Some(&Reply::Call(Err(CallError::NotFound(id("c"))))));
}

#[test]
fn services_answer_in_a_locked_hub() {
    let mut world = World::with(&["n1", "n2"], config(&[("partition", "majority:7")]));
    // This member is up, but does not run the hub.
    world.input("n1", HubInput::MemberUp(Member { node: node("hubless"), boot: Boot(1) }));
    world.run_for(100);
    assert!(world.hubs["n1"].is_locked());

    let ask = |world: &mut World, name: &str| {
        let to = Target::Pid(id("echo"), Pid::services(node(name)));
        let request = Request::Call { hub: hub_id(), to, payload: "x".into(), timeout: Duration::from_secs(5) };
        let request = world.request("n1", request);

        world.run();
        world.loses = None;
        world.run_for(2_000);
        world.replies[&request].clone()
    };

    for name in ["n1", "n2"] {
        assert_eq!(ask(&mut world, name), Reply::Call(Ok("x".into())));
    }

    for name in ["hubless", "absent"] {
        assert_eq!(ask(&mut world, name), Reply::Call(Err(CallError::NotFound(id("echo")))));
    }
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Call(_)));
    assert_eq!(ask(&mut world, "n2"), Reply::Call(Ok("x".into())), "a lost call is sent again");

    world.input("n1", HubInput::Congested(world.member("n2").unwrap()));
    assert_eq!(ask(&mut world, "n2"), Reply::Call(Err(CallError::Overloaded(id("echo")))));
}
