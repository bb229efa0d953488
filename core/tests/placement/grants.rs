//! Grants: the placement orders sent by the node that decides where a child runs (its home), and how members carry them
//! out.

use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::{Distribution, HubConfig};
use process_hub_core::driver::{ChildEvent, ExitReason, Request};
use process_hub_core::id::{Boot, ChildId, Member};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{StartOptions, StopOptions};

use crate::migration::steps::{Moving, hot};
use crate::world::build::{children, config, direction, start, without_handover};
use crate::world::{World, hub_id, id, node, spec};

/// A hub with guided distribution, and the id of a child whose placement n1 decides.
fn guided() -> (World, ChildId) {
    let world = World::with(
        &["n1", "n2", "n3"],
        HubConfig {
            distribution: Distribution::Guided,
            restart_backoff: Duration::from_secs(1),
            ..without_handover()
        },
    );

    let mut children = (0..).map(|at| id(format!("c{at}")));
    let child =
        children.find(|child| process_hub_core::hashing::stable_hash(child.as_str().as_bytes()).is_multiple_of(3));
    (world, child.unwrap())
}

fn start_on(world: &mut World, asked: &str, child: &ChildId, on: &str) {
    let options = StartOptions {
        child_mapping: Some([(child.clone(), vec![node(on)])].into()),
        ..StartOptions::default()
    };
    world.request(asked, Request::Start { hub: hub_id(), children: vec![spec(child.as_str())], options });
}

fn hosts(world: &World) -> Vec<&str> {
    world.live.keys().map(|(_, host)| host.as_str()).collect()
}

#[test]
fn conflicting_mappings_never_run_together() {
    let (mut world, child) = guided();
    world.held_links.extend([direction("n2", "n3"), direction("n3", "n2")]);
    start_on(&mut world, "n3", &child, "n3");
    start_on(&mut world, "n2", &child, "n2");
    assert_eq!(hosts(&world), ["n3"]);

    world.release();
    assert_eq!(hosts(&world), ["n2"]);
}

#[test]
fn home_waits_for_withdrawal_ack() {
    let (mut world, child) = guided();
    world.held_links.insert(direction("n1", "n2"));
    start_on(&mut world, "n1", &child, "n2");
    world.request("n1", Request::Stop { hub: hub_id(), ids: vec![child.clone()], options: StopOptions::default() });
    start_on(&mut world, "n1", &child, "n3");
    assert_eq!(world.starts, 0, "n2 may have obeyed");

    world.release();
    assert_eq!(hosts(&world), ["n3"]);
}

#[test]
fn lost_grant_is_sent_again() {
    let (mut world, child) = guided();
    world.cut.insert(direction("n1", "n2"));
    start_on(&mut world, "n3", &child, "n2");
    assert_eq!(world.starts, 0);

    world.cut.clear();
    world.input("n1", HubInput::Message { from: world.member("n2").unwrap(), body: HubMessage::Resync { epoch: 9 } });
    world.run();
    assert_eq!((hosts(&world), world.starts), (vec!["n2"], 1));
}

/// If the stream of changes to a member restarts while a grant to it is pending, the view's epoch must rise, which
/// cancels the grant. Otherwise the granting node could mistake an old registry row that the new stream repeats for the
/// result of its grant.
#[test]
fn new_stream_with_pending_grant_raises_epoch() {
    let (mut world, child) = guided();
    world.held_links.insert(direction("n1", "n2"));
    start_on(&mut world, "n1", &child, "n2");

    let highest_mark = |world: &World| {
        let marks = world.held_messages.iter().filter_map(|(.., body)| match body {
            HubMessage::Batch { batch, .. } => batch.installed,
            _ => None,
        });
        marks.map(|mark| mark.number).max()
    };

    let restart_stream = |world: &mut World, at: &str| {
        world.input(at, HubInput::Message { from: world.member("n1").unwrap(), body: HubMessage::Resync { epoch: 9 } });
        world.run();
        highest_mark(world)
    };
    let repeated = restart_stream(&mut world, "n3");
    assert!(repeated.is_some() && restart_stream(&mut world, "n2") > repeated);

    world.release();
    assert_eq!((hosts(&world), world.starts), (vec!["n2"], 1));
}

/// n1 restarts with its clock set back, so its boot number is lower than those of its earlier incarnations, whose
/// records are compacted. It orders children to start before it learns that. Those starts then get new ids, so the
/// orders must be sent again.
#[test]
fn renamed_starts_are_granted_again() {
    let mut world = World::with(&["n2"], config(&[("redundancy", "replication:2"), ("past_lives", "1")]));
    for boot in 8..11 {
        world.join("n1", boot, false);
        world.start_ok("n1", 1);
        world.stop("n1", &["c0"]);
        world.run_for(120_000);
        world.crash("n1");
    }

    let me = Member { node: node("n1"), boot: Boot(5) };
    world
        .hubs
        .insert(node("n1"), Hub::new(world.config.clone(), me, true, world.now).unwrap());
    world.request("n1", start(children(20)));

    world
        .anti_entropy_delays
        .insert(direction("n2", "n1"), Duration::from_millis(200));
    world.input("n1", HubInput::Raised(Member { node: node("n1"), boot: Boot(11) }));
    world.heal();
    world.run_for(20_000);
    assert_eq!((world.count("n1"), world.count("n2")), (20, 20));
}

#[test]
fn a_child_restarts_while_its_home_is_silent() {
    let (mut world, child) = guided();
    start_on(&mut world, "n2", &child, "n2");
    world.held_links.insert(direction("n1", "n2"));

    while !world.live.is_empty() {
        world.exit("n2", &child, ExitReason::Killed);
        world.run();
    }
    assert_eq!((world.starts, world.hubs["n2"].local_len()), (2, 0), "the second restart waits");

    world.run_for(1_100);
    assert_eq!(hosts(&world), ["n2"]);
}

#[test]
fn standby_with_stale_token_is_replaced() {
    // Move the child away and then back, so that the standby is on the node that decides the child's placement.
    let mut moving = Moving::new(hot());
    let ended = || ChildEvent::Exited { reason: ExitReason::Killed };
    for back in [false, true] {
        moving.new_copy(ChildEvent::Started);
        moving.state(1, b"state", Vec::new());
        moving.world.cut.extend(back.then(|| direction(&moving.from, &moving.to)));
        moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });

        if !back {
            moving.old(ended());
            std::mem::swap(&mut moving.from, &mut moving.to);
            moving.request_move();
        }
    }

    // `Commit` was lost, and now the standby fails. The next standby starts just as the source resumes.
    moving.world.cut.clear();
    moving.take_effects();

    // Force a new view epoch. That cancels the order to hand over, so the node that sent the order need not withdraw it
    // and wait for an acknowledgement.
    let source = moving.from.clone();
    let from = moving.world.member(&moving.to).unwrap();
    moving.input(&source, HubInput::Message { from, body: HubMessage::Resync { epoch: 9 } });
    moving.input(&source, HubInput::Tick);

    // No message arrives until the target has tried again.
    let target = moving.to.clone();
    let (_, sequence) = moving.world.hubs[target.as_str()].local().next().unwrap();
    moving.input(&target, HubInput::Child { sequence, event: ended() });
    for _ in 0..10 {
        moving.world.now += Duration::from_millis(50);
        moving.input(&target, HubInput::Tick);
    }

    moving.run();
    moving.new_copy(ChildEvent::Started);
    moving.wait(1_100);
    assert_eq!(moving.take_effects(), ["new: start standby", "old: serve", "new: stop NotNeeded"]);
}
