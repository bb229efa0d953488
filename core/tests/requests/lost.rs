//! Calls, replies and forwarded starts that a link loses while both nodes stay in each other's view.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::limits;
use process_hub_core::driver::{ChildEvent, Effects, Reply, Request};
use process_hub_core::id::{Boot, Member, RequestId};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{CallError, GetOrStartOutcome, Target};

use crate::world::build::direction;
use crate::world::{World, hub_id, id, node, spec};

/// Two nodes, of which `n1` calls a child on `n2`. The test answers the calls itself.
struct Pair {
    world: World,
    child: String,
    /// The child's replies that the test has not passed to the hub yet. `handled` counts the messages that the child
    /// has received.
    owed: Vec<(String, HubInput)>,
    handled: usize,
}

impl Pair {
    fn new() -> Pair {
        let mut world = World::new(&["n1"]);
        world.join("n2", 1, false);
        world.run_for(500);

        let mut names = (0..).map(|count| format!("c{count}"));
        let child = names
            .find(|name| world.hubs["n1"].owner(&id(name)) == Some(&node("n2")))
            .unwrap();
        Pair { world, child, owed: Vec::new(), handled: 0 }
    }

    fn started() -> Pair {
        let mut pair = Pair::new();
        pair.world.start("n1", vec![spec(&pair.child)], Default::default()).unwrap();
        pair
    }

    fn call(&mut self, payload: Bytes) -> RequestId {
        self.world.next += 1;
        let asked = RequestId(self.world.next);
        let to = Target::Child(id(&self.child));
        let request = Request::Call { hub: hub_id(), to, payload, timeout: Duration::from_secs(60) };
        self.world.input("n1", HubInput::Request { id: asked, request });
        asked
    }

    /// Delivers all messages, and keeps the child's replies in `owed`.
    fn deliver(&mut self) {
        while let Some((from, to, body)) = self.world.wires.pop_front() {
            self.world.input(to.node.as_str(), HubInput::Message { from, body });
        }

        for (at, event) in self.world.events.drain(..) {
            assert!(matches!(event, HubInput::Child { event: ChildEvent::Replied { .. }, .. }), "{event:?}");
            self.handled += 1;
            self.owed.push((at.to_string(), event));
        }
    }

    fn reply(&mut self) {
        for (at, event) in std::mem::take(&mut self.owed) {
            self.world.input(&at, event);
        }
    }

    fn settle(&mut self) {
        self.deliver();
        self.reply();
        self.deliver();
    }

    /// A new link replaces the old one, and the messages on the old one are lost.
    fn relink(&mut self) {
        self.world.wires.clear();
        let host = self.world.member("n2").unwrap();
        self.world.input("n1", HubInput::Reachable(host));
    }

    fn outcome(&mut self, call: RequestId) -> Option<Result<Bytes, CallError>> {
        self.world.replies.remove(&call).map(|reply| match reply {
            Reply::Call(outcome) => outcome,
            other => panic!("{other:?}"),
        })
    }

    fn gone(&self) -> Option<Result<Bytes, CallError>> {
        Some(Err(CallError::Gone(id(&self.child))))
    }
}

#[test]
fn a_lost_call_is_sent_again() {
    let mut pair = Pair::started();
    let call = pair.call("x".into());
    pair.relink();
    pair.settle();
    assert_eq!((pair.outcome(call), pair.handled), (Some(Ok("x".into())), 1));
}

#[test]
fn a_lost_reply_is_sent_again() {
    let mut pair = Pair::started();
    let call = pair.call("x".into());
    pair.deliver();
    pair.reply();
    pair.relink();
    pair.settle();
    assert_eq!((pair.outcome(call), pair.handled), (Some(Ok("x".into())), 1));
}

#[test]
fn a_call_in_progress_outlasts_its_link() {
    let mut pair = Pair::started();
    let call = pair.call("x".into());
    pair.deliver();
    pair.relink();
    pair.deliver();
    assert_eq!(pair.outcome(call), None);

    pair.settle();
    assert_eq!((pair.outcome(call), pair.handled), (Some(Ok("x".into())), 1));
}

#[test]
fn a_call_behind_its_inquiry_is_handled_once() {
    let mut pair = Pair::started();
    let call = pair.call("x".into());
    let late = pair.world.wires.pop_back().unwrap();
    pair.relink();
    pair.world.wires.push_back(late);
    pair.settle();
    assert_eq!((pair.outcome(call), pair.handled), (Some(Ok("x".into())), 1));
}

#[test]
fn a_slow_reply_is_not_sent_twice() {
    let mut pair = Pair::started();
    let call = pair.call("x".into());
    pair.deliver();
    pair.reply();
    pair.world.held_links.insert(direction("n2", "n1"));
    pair.world.run_for(3_000);

    let held = |wanted: fn(&HubMessage) -> bool| pair.world.held_messages.iter().filter(|held| wanted(&held.2)).count();
    assert!(held(|body| matches!(body, HubMessage::CallReport(_))) > 1);
    assert_eq!(held(|body| matches!(body, HubMessage::CallReply { .. })), 1);

    pair.world.release();
    assert_eq!(pair.outcome(call), Some(Ok("x".into())));
}

#[test]
fn a_loss_that_no_link_shows_is_found_within_a_second() {
    for (from, to) in [("n1", "n2"), ("n2", "n1")] {
        let mut pair = Pair::started();
        pair.world.cut.insert(direction(from, to));
        let call = pair.call("x".into());
        pair.world.run_for(1_200);
        assert_eq!(pair.outcome(call), None);

        pair.world.cut.clear();
        pair.world.run_for(1_000);
        assert_eq!(pair.outcome(call), Some(Ok("x".into())));
    }
}

#[test]
fn a_reply_that_was_not_kept_fails_at_once() {
    let mut pair = Pair::started();
    let large = Bytes::from(vec![7; limits::PAYLOAD]);
    let calls = [(); 4].map(|()| pair.call(large.clone()));

    pair.deliver();
    pair.reply();
    pair.relink();
    pair.settle();
    assert_eq!(pair.outcome(calls[0]), pair.gone());
    assert!(pair.outcome(calls[3]) == Some(Ok(large)) && pair.handled == 4);
}

#[test]
fn a_raised_boot_repeats_no_call() {
    let mut pair = Pair::started();
    let call = pair.call("x".into());
    pair.deliver();

    let before = pair.world.member("n1").unwrap();
    let raised = Member { boot: Boot(9), ..before.clone() };
    pair.world
        .hubs
        .get_mut("n1")
        .unwrap()
        .step(pair.world.now, HubInput::Raised(raised.clone()), &mut Effects::new());

    pair.world.down("n2", &before);
    pair.world.input("n2", HubInput::MemberUp(raised));
    pair.world.run_for(1_000);
    assert_eq!(pair.outcome(call), pair.gone());
}

#[test]
fn get_or_start_outlasts_its_link() {
    let mut pair = Pair::new();
    let asked = RequestId(77);
    let request = Request::GetOrStart { hub: hub_id(), spec: spec(&pair.child), timeout: Duration::from_secs(60) };
    pair.world.input("n1", HubInput::Request { id: asked, request });
    assert!(
        pair.world
            .wires
            .iter()
            .any(|(.., body)| matches!(body, HubMessage::StartOnce { .. }))
    );

    pair.relink();
    pair.world.run_for(50);
    assert_eq!(pair.world.replies.get(&asked), Some(&Reply::GetOrStart(Ok(GetOrStartOutcome::Started))));
    assert_eq!(pair.world.starts, 1);
}

#[test]
fn a_lost_decision_is_sent_again() {
    let mut pair = Pair::new();
    pair.world.broken.insert(id(&pair.child));
    pair.world.loses = Some(|_, _, body| matches!(body, HubMessage::CallReply { .. }));

    let request = Request::GetOrStart { hub: hub_id(), spec: spec(&pair.child), timeout: Duration::from_secs(60) };
    let asked = pair.world.request("n1", request);
    pair.world.loses = None;
    pair.relink();
    pair.world.run();

    let reply = pair.world.replies.get(&asked);
    assert!(
        matches!(reply, Some(Reply::GetOrStart(Err(error))) if error.to_string().contains("broken")),
        "{reply:?}"
    );
    assert_eq!(pair.world.starts, 1);
}
