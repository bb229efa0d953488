//! Joining nodes that do not have the declared children yet, while other nodes join, leave or make requests.

use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::driver::{ExitReason, Reply, Request};
use process_hub_core::hook::HookKind;
use process_hub_core::id::{Boot, Member, RequestId};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{StartError, StartOptions};

use crate::world::{World, hub_id, id, node, spec};

/// The last ready node must not leave while a joiner is still synchronizing, or all children would be lost.
#[test]
fn last_ready_node_waits_for_joiner() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 40);
    world
        .anti_entropy_delays
        .insert((node("n2"), node("n1")), Duration::from_millis(50));
    world.join("n2", 1, false);
    world.input("n1", HubInput::Leave);
    world.run();

    for _ in 0..1_000 {
        if world.hubs["n1"].local_len() + world.hubs["n1"].in_flight() == 0 {
            break;
        }
        world.run_for(50);
    }

    world.crash("n1");
    world.run_for(5_000);
    world.assert_converged(40);
}

/// Two nodes that join simultaneously, and meet each other before they have synchronized with n1.
struct TwoJoin {
    world: World,
    all: [Member; 3],
}

impl TwoJoin {
    fn new() -> Self {
        let mut world = World::new(&["n1"]);
        world.start_ok("n1", 5);

        let joining = ["n2", "n3"].map(|name| Member { node: node(name), boot: Boot(1) });
        for me in &joining {
            let hub = Hub::new(world.config.clone(), me.clone(), false, world.now).unwrap();
            world.hubs.insert(me.node.clone(), hub);
        }

        let [n2, n3] = joining;
        let options = StartOptions::default();
        let start = Request::Start { hub: hub_id(), children: vec![spec("c4")], options };
        world.input("n2", HubInput::Request { id: RequestId(700), request: start });

        let n1 = world.member("n1").unwrap();
        Self { world, all: [n1, n2, n3] }
    }

    fn meet(&mut self, one: usize, other: usize) {
        let one = self.all[one].clone();
        let other = self.all[other].clone();
        self.world.input(one.node.as_str(), HubInput::MemberUp(other.clone()));
        self.world.input(other.node.as_str(), HubInput::MemberUp(one));
    }

    /// Checks that the joiner rejects its start of an existing child, and that no running child is superseded.
    fn assert_nothing_restarts(mut self) {
        self.world.run_for(10_000);
        let existing = StartError::AlreadyStarted(vec![id("c4")]);
        assert_eq!(self.world.replies.remove(&RequestId(700)), Some(Reply::Start(Err(existing))));
        assert_eq!(self.world.hooks_of(HookKind::ChildSuperseded), []);
        self.world.assert_converged(5);
    }
}

/// A joiner that has synchronized only with another joiner must not become ready just because the other joiner does.
#[test]
fn syncing_with_a_joiner_is_not_enough() {
    let mut two = TwoJoin::new();
    two.world
        .anti_entropy_delays
        .insert((node("n1"), node("n2")), Duration::from_millis(500));
    two.meet(1, 2);
    two.meet(1, 0);
    two.meet(2, 0);
    two.assert_nothing_restarts();
}

/// Two joiners that have found only each other must keep looking for a ready node.
#[test]
fn joiners_alone_keep_looking() {
    let mut two = TwoJoin::new();
    two.meet(1, 2);
    two.world.run_for(500);
    two.meet(1, 0);
    two.meet(2, 0);
    two.assert_nothing_restarts();
}

/// A joiner that has not met all members yet must not delay the restarts of children on the other nodes.
#[test]
fn partly_connected_joiner_delays_no_restart() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 40);
    world.run_for(1_000);

    let [n1, n3] = ["n1", "n3"].map(|name| world.member(name).unwrap());
    let n4 = Member { node: node("n4"), boot: Boot(1) };
    let hub = Hub::new(world.config.clone(), n4.clone(), false, world.now).unwrap();
    world.hubs.insert(n4.node.clone(), hub);

    for met in [n1, n3] {
        world.input("n4", HubInput::MemberUp(met.clone()));
        world.input(met.node.as_str(), HubInput::MemberUp(n4.clone()));
        world.run();
        let knows = |hub: &Hub| hub.view().contains(&n4);
        assert!(knows(&world.hubs["n4"]) && knows(&world.hubs[met.node.as_str()]));
    }

    let restarted = world.hubs["n3"].local_len();
    let starts = world.starts;

    for (child, _) in world.live.clone().into_keys().filter(|(_, host)| *host == node("n3")) {
        world.exit("n3", child.as_str(), ExitReason::Error("broken".into()));
    }
    world.run_for(500);
    // Not all of the children restart, since some now belong to the joiner or soon will.
    assert!(world.starts - starts > restarted / 2, "{} of {restarted}", world.starts - starts);
}
