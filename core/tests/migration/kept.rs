//! A node keeps the state of a stopped copy for the child's next owner, and then that owner or the link to it is lost.

use std::time::Duration;

use process_hub_core::driver::{ChildEvent, ExitReason};
use process_hub_core::id::Member;
use process_hub_core::internals::{HandoverStep, HubInput, HubMessage};

use crate::migration::steps::{Moving, cold};
use crate::world::{id, node};

/// Waits for the next effects on the child. Returns the milliseconds waited and the effects.
fn next_effects(moving: &mut Moving) -> (u64, Vec<String>) {
    for after in (0..100_000).step_by(500) {
        let words = moving.take_effects();
        if !words.is_empty() {
            return (after, words);
        }
        moving.wait(500);
    }
    panic!("nothing is wanted of the child any more");
}

fn state(state: Vec<u8>) -> ChildEvent {
    ChildEvent::State { attempt: 1, state: Ok(state.into()), queued: Vec::new() }
}

const ENDED: ChildEvent = ChildEvent::Exited { reason: ExitReason::Shutdown };

#[test]
fn kept_state_returns_when_its_target_leaves() {
    for lost in [false, true] {
        let mut moving = Moving::new(cold());
        moving.state(1, b"state", Vec::new());
        moving.old(ENDED);
        moving.new_copy(ChildEvent::Started);

        let from = moving.from.clone();
        let to = moving.to.clone();
        let way = (node(&from), node(&to));
        let sequence = moving.world.hubs[&node(&to)].local().next().unwrap().1;
        if lost {
            // Drop the message that allows the new copy to serve.
            moving.world.cut.insert(way.clone());
            moving.child(&to, sequence, ChildEvent::StateTaken { result: Ok(()) });
            moving.world.cut.remove(&way);
        }

        moving.input(&to, HubInput::Leave);
        moving.run();
        moving.take_effects();
        moving.child(&to, sequence, ENDED);
        assert_eq!(next_effects(&mut moving), (0, vec!["old: start standby".to_owned()]), "lost: {lost}");
    }
}

/// A child runs on `from` and also on a third node that is cut off. One of the two copies has since restarted twice, so
/// it has the higher fencing token and is the one to survive.
struct Partitioned {
    moving: Moving,
    third: String,
}

impl Partitioned {
    fn new(before: bool) -> Self {
        let names = ["n1", "n2", "n3"];
        let mut moving = Moving::at_rest(&names, cold());
        let third = names
            .into_iter()
            .find(|name| *name != moving.from && *name != moving.to)
            .unwrap()
            .to_owned();

        let [old, taker, cut_off] = [&moving.from, &moving.to, &third].map(|name| moving.world.member(name).unwrap());
        moving.partition(&[&old, &taker], &[&cut_off]);
        moving.run();
        moving.child(&third, 1, ChildEvent::Started);

        let fails = if before { moving.from.clone() } else { third.clone() };
        for sequence in 1..3 {
            moving.child(&fails, sequence, ChildEvent::Exited { reason: ExitReason::Error("failed".into()) });
            moving.wait(1_000);
            moving.child(&fails, sequence + 1, ChildEvent::Started);
        }

        moving.request_move();
        Self { moving, third }
    }

    /// Reconnects the nodes in `with` to the third node.
    fn heal(&mut self, with: &[String]) {
        let cut_off = self.moving.world.member(&self.third).unwrap();
        self.moving.world.cut.clear();
        for name in with {
            let one = self.moving.world.member(name).unwrap();
            self.moving.input(name, HubInput::MemberUp(cut_off.clone()));
            self.moving.input(&self.third, HubInput::MemberUp(one));
        }
    }
}

#[test]
fn abandoned_transfer_frees_its_buffer_budget() {
    for len in [1_000, 3 << 20] {
        let mut apart = Partitioned::new(true);
        let from = apart.moving.from.clone();
        let to = apart.moving.to.clone();
        apart.moving.child(&from, 3, state(vec![7; len]));
        apart.moving.child(&from, 3, ENDED);
        apart.heal(&[from.clone(), to.clone()]);

        let Partitioned { mut moving, third } = apart;
        moving.run();
        moving.child(&third, 1, state(vec![7; len]));
        moving.child(&third, 1, ENDED);

        // The first state is offered, but its node is lost before the transfer completes.
        moving.drops_acks = true;
        let sequence = moving.world.hubs[&node(&to)].local().next().unwrap().1;
        moving.child(&to, sequence, ChildEvent::Started);
        moving.take_effects();

        let [old, taker, other] = [&from, &to, &third].map(|name| moving.world.member(name).unwrap());
        moving.partition(&[&old], &[&taker, &other]);
        moving.drops_acks = false;
        moving.run();
        moving.seen.retain(|(name, _)| *name != from);
        assert_eq!(next_effects(&mut moving), (0, vec![format!("new: give {len}")]));
    }
}

/// The owner keeps a stopped copy's state, and a copy that was started during a partition has a higher fencing token.
/// That second copy merges the kept state and then moves back to the owner.
#[test]
fn kept_state_merges_into_higher_token_copy() {
    let mut apart = Partitioned::new(false);
    let from = apart.moving.from.clone();
    let to = apart.moving.to.clone();
    apart.moving.child(&from, 1, state(b"state".to_vec()));
    apart.moving.child(&from, 1, ENDED);
    apart.moving.wait(5_000);

    // The move's target is lost, and the node that was cut off is back.
    apart.heal(std::slice::from_ref(&from));

    let Partitioned { mut moving, third } = apart;
    let [old, taker] = [&from, &to].map(|name| moving.world.member(name).unwrap());
    moving.partition(&[&old], &[&taker]);
    moving.run();
    assert_eq!(moving.take_effects().last().unwrap(), "new: give 5 merge");

    // A late rejection of the earlier handover offer must not count as the answer to the merge offer.
    let step = HandoverStep::Taken(Err("the instance was given another state".into()));
    let body = HubMessage::Handover { id: id("c"), source: 1, to: 3, attempt: 1, step };
    moving.input(&from, HubInput::Message { from: moving.world.member(&third).unwrap(), body });
    assert_eq!(moving.world.hubs[&node(&from)].migrations(), 1, "the state is still kept");

    moving.child(&third, 3, ChildEvent::StateTaken { result: Ok(()) });
    moving.child(&third, 3, state(b"both states".to_vec()));
    moving.child(&third, 3, ENDED);
    moving.child(&from, 2, ChildEvent::Started);
    moving.child(&from, 2, ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(
        moving.take_effects(),
        ["new: take", "new: stop Moved", "old: start standby", "old: give 11", "old: serve"]
    );
}

/// `from` has merged the state of the copy on `to`, but its acknowledgement was lost in a second partition. So `to` has
/// started a standby to take the state back.
fn merged_unacknowledged() -> (Moving, [Member; 2]) {
    let mut moving = Moving::at_rest(&["n1", "n2"], cold());
    let from = moving.from.clone();
    let to = moving.to.clone();
    let both = [&from, &to].map(|name| moving.world.member(name).unwrap());
    moving.partition(&[&both[0]], &[&both[1]]);
    moving.run();
    moving.child(&to, 1, ChildEvent::Started);

    meet(&mut moving, &both);
    moving.run();
    moving.child(&to, 1, state(b"state".to_vec()));
    moving.child(&to, 1, ENDED);
    assert_eq!(moving.take_effects().last().unwrap(), "old: give 5 merge");

    moving.partition(&[&both[0]], &[&both[1]]);
    moving.old(ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(moving.take_effects(), ["new: start standby"]);

    (moving, both)
}

fn meet(moving: &mut Moving, [one, other]: &[Member; 2]) {
    moving.world.cut.clear();
    moving.input(one.node.as_str(), HubInput::MemberUp(other.clone()));
    moving.input(other.node.as_str(), HubInput::MemberUp(one.clone()));
}

#[test]
fn failed_take_back_causes_no_second_merge() {
    let (mut moving, both) = merged_unacknowledged();
    moving.new_copy(ChildEvent::Started);
    moving.new_copy(ChildEvent::StateTaken { result: Err("no".into()) });
    moving.new_copy(ENDED);
    assert_eq!(moving.take_effects(), ["new: give 5", "new: stop NotNeeded"]);

    meet(&mut moving, &both);
    moving.run();
    assert_eq!((moving.take_effects(), moving.world.hubs[&both[1].node].migrations()), (vec![], 0));
}

#[test]
fn no_take_back_beside_a_serving_copy() {
    let (mut moving, both) = merged_unacknowledged();
    meet(&mut moving, &both);

    // The standby comes up after its node has learned of the other node's copy, but before any placement decision has
    // arrived.
    let is_known = |moving: &Moving| {
        moving.world.hubs[&both[1].node]
            .registry()
            .lookup(&id("c"))
            .is_some_and(|found| !found.placements.is_empty())
    };

    while !is_known(&moving) {
        match moving.world.wires.pop_front() {
            Some((from, to, body)) => moving.input(to.node.as_str(), HubInput::Message { from, body }),
            None => {
                moving.world.now += Duration::from_millis(1);
                for member in &both {
                    moving.input(member.node.as_str(), HubInput::Tick);
                }
            }
        }
    }

    moving.new_copy(ChildEvent::Started);
    moving.new_copy(ENDED);
    assert!(matches!(&moving.take_effects()[..], [only] if only.starts_with("new: stop")));
    assert_eq!(moving.world.hubs[&both[1].node].migrations(), 0);
}

/// The standby must restart: while it waited, a copy on the other side of the partition may have written to the child's
/// database.
#[test]
fn standby_restarts_when_kept_state_never_arrives() {
    let mut moving = Moving::new(cold());
    moving.state(1, b"state", Vec::new());
    moving.old(ENDED);
    moving.drops_acks = true;
    moving.new_copy(ChildEvent::Started);
    moving.take_effects();

    let [old, taker] = [&moving.from, &moving.to].map(|name| moving.world.member(name).unwrap());
    moving.partition(&[&old], &[&taker]);
    moving.run();
    moving.seen.retain(|(name, _)| name == taker.node.as_str());
    assert_eq!(moving.take_effects(), ["new: stop NotNeeded"]);

    moving.new_copy(ENDED);
    assert_eq!(moving.take_effects(), ["new: start"]);
}
