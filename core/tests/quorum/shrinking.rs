//! Removal of nodes from the quorum: nodes that an operator has forgotten, and nodes that leave a cluster which has
//! grown.

use process_hub_core::driver::Reply;
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::steering::{Steer, Steered};

use super::{founded, leave, locks, serving};
use crate::world::build::steer;
use crate::world::{World, node};

const FIVE: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

fn forget(world: &mut World, at: &str, name: &str) {
    let request = world.request(at, steer(Steer::Forget { node: node(name) }));
    assert_eq!(world.replies.remove(&request), Some(Reply::Steered(Ok(Steered::Done))));
}

/// Adds a node to a running cluster.
fn add(world: &mut World, name: &str, boot: u64) {
    world.join(name, boot, false);
    world.run_for(10_000);
    assert!(serving(world).contains(&name));
}

/// Asserts that two of the first three nodes are a quorum.
fn assert_two_serve(mut world: World) {
    let before = locks(&world);
    world.crash("n2");
    world.run_for(10_000);
    assert_eq!((serving(&world), locks(&world)), (vec!["n1", "n3"], before));
    add(&mut world, "n2", 30);
    world.assert_converged(30);
}

#[test]
fn node_that_came_and_went_no_longer_counts() {
    let mut world = founded("majority:3", &FIVE[..3], false);
    add(&mut world, "n4", 10);
    leave(&mut world, "n4");
    world.run_for(1_000);
    assert_two_serve(world);
}

/// Only n2 hears the goodbye of n4, and its message to n1, which shrinks the quorum, is lost.
#[test]
fn comparison_brings_a_missed_leaver() {
    let mut world = founded("majority:3", &FIVE[..3], false);
    add(&mut world, "n4", 10);

    let gone = world.member("n4").unwrap();
    world.input("n4", HubInput::Leave);
    world.run_for(500);
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Leavers { .. } | HubMessage::Retire { .. }));
    world.input("n2", HubInput::MemberLeft(gone));
    world.crash("n4");
    world.loses = None;
    world.run_for(40_000);
    assert_two_serve(world);
}

#[test]
fn newcomer_locks_no_quorum_without_margin() {
    let mut world = founded("majority:3", &FIVE[..3], false);
    let before = locks(&world);
    world.crash("n3");
    add(&mut world, "n4", 10);
    assert_eq!(locks(&world), before);
}

#[test]
fn leaves_keep_the_configured_size() {
    let mut world = founded("majority:5", &FIVE, false);
    leave(&mut world, "n5");
    leave(&mut world, "n4");
    world.run_for(1_000);
    world.crash("n3");
    assert_eq!(serving(&world).len(), 0);
}

#[test]
fn forgotten_names_no_longer_count() {
    for with_disks in [false, true] {
        let mut world = founded("majority:5", &FIVE, with_disks);
        let before = locks(&world);
        world.crash("n4");
        world.crash("n5");

        // Make the requests in the hardest way: before the new view is complete, and not through the first member (n1),
        // which is the node that shrinks the quorum.
        forget(&mut world, "n3", "n4");
        forget(&mut world, "n2", "n5");
        world.run_for(10_000);
        assert_eq!(locks(&world), before);
        assert_two_serve(world);
    }
}

#[test]
fn minority_cannot_forget_itself_into_a_quorum() {
    let mut world = founded("majority:5", &FIVE, false);
    world.partition(&FIVE[..2], &FIVE[2..]);
    for name in &FIVE[2..] {
        forget(&mut world, "n1", name);
    }
    world.run_for(30_000);
    assert_eq!(serving(&world), FIVE[2..]);
}

/// The forgotten nodes n4 and n5 return with disks on which three of five nodes are still a quorum. Together with n3
/// they are three, but must not serve.
#[test]
fn forgotten_nodes_cannot_return_as_a_quorum() {
    let mut world = founded("majority:5", &FIVE, true);
    world.crash("n4");
    world.crash("n5");
    forget(&mut world, "n1", "n4");
    forget(&mut world, "n1", "n5");
    world.run_for(10_000);
    world.partition(&FIVE[..2], &FIVE[2..]);

    world.join("n4", 20, false);
    world.join("n5", 20, false);
    world.run_for(40_000);
    assert_eq!(serving(&world), ["n1", "n2"]);

    world.heal();
    world.run_for(15_000);
    assert_eq!(serving(&world), FIVE);
    world.assert_converged(30);
}

#[test]
fn forgetting_frees_a_fixed_place() {
    let mut world = founded("static:2:startup-confirm", &FIVE[..3], false);
    world.crash("n3");
    world.join("n4", 10, false);
    world.run_for(15_000);
    assert_eq!(serving(&world), ["n1", "n2"]);

    forget(&mut world, "n2", "n3");
    world.run_for(3_000);
    assert_eq!(serving(&world), ["n1", "n2", "n4"]);
}

/// The newcomers n4 and n5 both get the quorum state from a majority, but only n1 learns their names before the
/// partition. These three must not count as a majority.
#[test]
fn two_newcomers_cannot_outvote_the_members() {
    let mut world = founded("majority:3", &FIVE[..3], false);
    world.join("n4", 10, false);
    world.join("n5", 10, false);
    world.run_for(8_900);

    world.loses = Some(|from, to, body| {
        let is_old = ["n2", "n3"].contains(&to.as_str());
        let is_new = !["n2", "n3"].contains(&from.as_str());
        let reads = matches!(body, HubMessage::LeaseAsk { known, .. } if known.size == 3);
        is_old && is_new && !reads
    });

    world.run_for(300);
    world.partition(&["n1", "n4", "n5"], &["n2", "n3"]);
    world.run_for(30_000);
    assert_eq!(serving(&world), ["n2", "n3"]);
}
