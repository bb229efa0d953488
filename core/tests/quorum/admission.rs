//! Nodes that do not count for a quorum, or not yet.

use crate::world::World;
use crate::world::build::{direction, steer, without_handover};
use process_hub_core::config::{HubConfig, Partition, Synchronization};
use process_hub_core::id::RequestId;
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::steering::Steer;
use std::time::Duration;

/// Members must not forward a rumor from a node that is not admitted to the quorum. No member applies the change, so it
/// would look new each time and circulate for ever.
#[test]
fn rumors_of_unadmitted_nodes_are_not_forwarded() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 1, track_max_size: true };
    let synchronization = Synchronization::Gossip { sync_interval: Duration::from_secs(15), recipients: 1 };
    let names = ["n1", "n2", "n3", "n4", "n5"];
    let mut world = World::with(&names, HubConfig { partition, synchronization, ..without_handover() });
    world.run_for(60_000);
    // n6 joins but never receives the declared children. Meanwhile the others lose their majority.
    world.loses = Some(|_, to, body| {
        let declared =
            matches!(body, HubMessage::Same { .. } | HubMessage::Digests { .. } | HubMessage::Listing { .. });
        to.as_str() == "n6" && declared
    });
    world.join("n6", 1, false);
    for name in &["n3", "n4", "n5"] {
        world.crash(name);
    }
    world.run_for(60_000);
    assert!(world.hubs["n1"].is_locked() && world.hubs["n2"].is_locked());

    world.input("n6", HubInput::Request { id: RequestId(1_000), request: steer(Steer::Weight(7)) });
    world.now += Duration::from_millis(1);
    world.input("n6", HubInput::Tick);
    let (from, to, body) = world.wires.pop_front().expect("n6 gossips its new weight");
    assert!(matches!(body, HubMessage::Rumor { .. }) && world.wires.is_empty(), "to one of them");
    world.input(to.node.as_str(), HubInput::Message { from, body });
    assert_eq!(world.wires, []);
}

/// A restarted node that does not count for the quorum yet must not send a new round of lease requests each time it
/// receives an answer.
#[test]
fn uncounted_node_asks_once_per_round() {
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: true };
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { partition, ..without_handover() });
    world.run_for(60_000);
    world.crash("n3");

    // Only n1's lease grants reach n3. Answers from one member are not enough for n3 to recover its quorum state.
    world.loses = Some(|from, to, body| {
        from.as_str() == "n2" && to.as_str() == "n3" && matches!(body, HubMessage::LeaseGrant { .. })
    });
    world.join("n3", 2, false);
    world.input("n3", HubInput::Leave);

    let before = world.messages;
    world.run_for(60_000);
    assert!(world.messages - before < 2_000, "{} messages", world.messages - before);
}

/// Each side of a partition admits a different node to the last free place in the quorum. After the heal one of the two
/// is excluded, and its children must run on the other nodes.
#[test]
fn excluded_members_children_run_elsewhere() {
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
    let mut world = World::with(&["a", "b"], HubConfig { partition, ..without_handover() });
    world.run_for(30_000);
    world.start_ok("a", 40);
    world.partition(&["a"], &["b"]);
    for (name, others) in [("c", ["b", "d"]), ("d", ["a", "c"])] {
        world.cut.extend(
            others
                .into_iter()
                .flat_map(|other| [direction(name, other), direction(other, name)]),
        );
        world.join(name, 1, false);
    }
    world.partition(&["a", "c"], &["b", "d"]);
    world.run_for(60_000);
    assert!(world.count("c") > 0 && world.count("d") > 0, "both sides serve");

    world.heal();
    world.run_for(120_000);
    assert_eq!((world.count("d"), world.live.len()), (0, 40));
}
