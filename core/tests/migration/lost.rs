//! Moves in which one node considers the other dead, or a message between them is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::driver::{ChildEvent, Effect, Effects, ExitReason, Packet, Request, StateUse, StopReason};
use process_hub_core::id::{RequestId, Token};
use process_hub_core::internals::{HandoverStep, Hello, HubInput, HubMessage, Message, WireOffer};
use process_hub_core::request::{StartOptions, StopOptions, Target};
use process_hub_core::spec::{ChildSpec, Restart};
use process_hub_core::steering::Steer;

use crate::migration::steps::{Moving, cold, hot};
use crate::world::{World, hub_id, id, node, spec};

/// A stopping copy still acknowledges a repeated offer of a state that it has merged. Otherwise its successor would
/// merge that state again.
#[test]
fn stopping_copy_acknowledges_a_merged_state() {
    let mut moving = Moving::new(cold());
    let from = moving.from.clone();
    let other = moving.world.member(&moving.to).unwrap();
    moving.old(ChildEvent::State { attempt: 1, state: Err("not now".into()), queued: Vec::new() });

    let token = Token { lineage: 0, counter: 1, node: other.node.clone(), boot: other.boot };
    let checksum = process_hub_core::hashing::stable_hash(b"lost");
    let offer = HandoverStep::Offer(WireOffer::plain(4, checksum, StateUse::Merge { token }, 1));
    let send_step = |moving: &mut Moving, step: HandoverStep| {
        let body = HubMessage::Handover { id: id("c"), source: 90, to: 1, attempt: 7, step };
        moving.input(&from, HubInput::Message { from: other.clone(), body });
    };

    send_step(&mut moving, offer.clone());
    send_step(&mut moving, HandoverStep::Chunk { offset: 0, bytes: "lost".into() });
    moving.old(ChildEvent::StateTaken { result: Ok(()) });
    moving.wait(2_000);
    moving.state(2, b"state with what was lost", Vec::new());
    assert_eq!(moving.take_effects().last().unwrap(), "old: stop Moved");

    send_step(&mut moving, offer);
    let taken =
        |body: &HubMessage| matches!(body, HubMessage::Handover { source: 90, step: HandoverStep::Taken(Ok(())), .. });
    assert!(moving.world.wires.iter().any(|(_, _, body)| taken(body)));
}

/// A standby that was presumed dead before it received `Commit` must be stopped, or it could later serve an outdated
/// state.
#[test]
fn standby_presumed_dead_is_stopped() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.state(1, b"state", Vec::new());

    let from = moving.from.clone();
    let to = moving.to.clone();
    moving.world.cut.insert((node(&from), node(&to)));
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });

    let lost = moving.world.member(&to).unwrap();
    moving.input(&from, HubInput::MemberDown(lost.clone()));
    moving.wait(100);
    assert_eq!(moving.take_effects().last().unwrap(), "old: serve");

    moving.world.cut.clear();
    moving.input(&from, HubInput::MemberUp(lost));
    moving.wait(3_000);
    assert_eq!(moving.take_effects(), [format!("new: stop {:?}", StopReason::NotNeeded)]);
}

/// A copy that was frozen for a handover and presumed dead returns, after a new copy has started without its state.
/// That state must survive.
#[test]
fn presumed_dead_copy_has_its_state_merged() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);

    let from = moving.from.clone();
    let to = moving.to.clone();
    moving.world.cut.insert((node(&from), node(&to)));
    moving.state(1, b"state", Vec::new());

    let old = moving.world.member(&from).unwrap();
    moving.input(&to, HubInput::MemberDown(old.clone()));
    moving.run();
    // The standby is restarted: it never received the state, and may have read the child's external data too early.
    assert_eq!(moving.take_effects().last().unwrap(), "new: stop NotNeeded");

    moving.new_copy(ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.run();
    assert_eq!(moving.take_effects(), ["new: start"]);

    moving.new_copy(ChildEvent::Started);
    moving.new_copy(ChildEvent::Changed);
    moving.world.cut.clear();
    moving.input(&to, HubInput::MemberUp(old));
    moving.run();
    assert_eq!(moving.take_effects(), [format!("old: stop {:?}", StopReason::Superseded)]);

    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.wait(1_000);
    assert_eq!(moving.take_effects(), ["new: give 5 merge"]);
}

/// A cast that is addressed to the old, frozen instance must not be handled by its successor.
#[test]
fn cast_to_pid_skips_the_successor() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    assert_eq!(moving.take_effects().last().unwrap(), "old: take");

    let from = moving.from.clone();
    let to = moving.to.clone();
    let pid = moving.world.hubs[&node(&from)].registry().lookup(&id("c")).unwrap().placements[0]
        .pid
        .clone();
    for (at, request) in [(&from, 900), (&to, 901)] {
        let to = Target::Pid(id("c"), pid.clone());
        let request = HubInput::Request {
            id: process_hub_core::id::RequestId(request),
            request: Request::Cast { hub: hub_id(), to, payload: "to that one".into() },
        };
        moving.input(at, request);
        moving.run();
    }

    moving.state(1, b"state", Vec::new());
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    moving.wait(1_000);
    assert_eq!(moving.take_effects(), ["new: give 5", "new: serve", "old: stop Moved"]);
}

/// Partitions the two nodes, calls `meanwhile`, and reconnects them.
fn while_partitioned(moving: &mut Moving, meanwhile: impl FnOnce(&mut Moving)) {
    let [old, new] = [&moving.from, &moving.to].map(|name| moving.world.member(name).unwrap());
    moving.partition(&[&old], &[&new]);
    moving.run();
    meanwhile(moving);
    moving.world.cut.clear();
    moving.input(old.node.as_str(), HubInput::MemberUp(new.clone()));
    moving.input(new.node.as_str(), HubInput::MemberUp(old));
    moving.run();
}

/// A copy that resumed after a handover has a new state, which must not count as merged already.
#[test]
fn work_done_after_a_snapshot_is_merged() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.state(1, b"state", Vec::new());

    let way = (node(&moving.to), node(&moving.from));
    moving.world.cut.insert(way);
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    while_partitioned(&mut moving, |_| {});
    assert_eq!(moving.take_effects().last().unwrap(), "old: take");

    moving.state(2, b"state and more", Vec::new());
    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.wait(1_000);
    assert_eq!(moving.take_effects(), ["old: stop Superseded", "new: give 14 merge"]);
}

/// A job that finishes while its node stops it for a move must not run again at the target.
#[test]
fn job_finishing_during_move_is_not_restarted() {
    for restart in [Restart::Temporary, Restart::Transient, Restart::Permanent] {
        let child = ChildSpec { restart, ..spec("c") };
        let mut moving = Moving::of(&["n1", "n2"], Migration::cold_swap().without_handover(), child);
        moving.request_move();
        assert_eq!(moving.take_effects(), ["old: stop Moved"]);

        moving.old(ChildEvent::Exited { reason: ExitReason::Normal });
        moving.wait(1_000);

        let goes_on = restart == Restart::Permanent;
        assert_eq!(moving.take_effects(), if goes_on { vec!["new: start"] } else { Vec::new() }, "{restart:?}");
        assert!(
            moving
                .world
                .hubs
                .values()
                .all(|hub| hub.registry().lookup(&id("c")).is_some() == goes_on)
        );
    }
}

/// Once the successor serves, a failure of the old copy must not end the child, even a temporary one.
#[test]
fn old_copy_failure_spares_the_successor() {
    let child = ChildSpec { restart: Restart::Temporary, ..spec("c") };
    let mut moving = Moving::of(&["n1", "n2"], Migration::hot_swap().without_handover(), child);
    moving.request_move();
    moving.new_copy(ChildEvent::Started);
    assert_eq!(moving.take_effects(), ["new: start", "old: stop Moved"]);

    moving.old(ChildEvent::Exited { reason: ExitReason::Error("failed".into()) });
    moving.wait(1_000);
    assert_eq!(moving.take_effects(), [""; 0]);
}

/// A temporary child that fails while it is stopped for a move must not run again on the target.
#[test]
fn temporary_child_failing_during_move_ends() {
    for restart in [Restart::Temporary, Restart::Transient, Restart::Permanent] {
        let child = ChildSpec { restart, ..spec("c") };
        let mut moving = Moving::of(&["n1", "n2"], Migration::cold_swap().without_handover(), child);
        moving.request_move();
        assert_eq!(moving.take_effects(), ["old: stop Moved"]);

        moving.old(ChildEvent::Exited { reason: ExitReason::Error("failed".into()) });
        moving.wait(1_000);
        let goes_on = restart != Restart::Temporary;
        assert_eq!(moving.take_effects(), if goes_on { vec!["new: start"] } else { Vec::new() }, "{restart:?}");
    }
}

/// A state that is to be merged is kept and waits, even if the receiver has no room for it for some time.
#[test]
fn merge_waits_for_a_busy_receiver() {
    let mut moving = Moving::at_rest(&["n1", "n2"], hot());
    while_partitioned(&mut moving, |moving| moving.new_copy(ChildEvent::Started));

    let taken = moving.take_effects();
    let loser = taken.iter().find(|word| word.ends_with("take")).unwrap()[..3].to_owned();
    let at = if loser == "old" { moving.from.clone() } else { moving.to.clone() };
    moving.busy = true;

    let sequence = moving.world.hubs[&node(&at)].local().next().unwrap().1;
    moving.child(&at, sequence, ChildEvent::State { attempt: 1, state: Ok("state".into()), queued: Vec::new() });
    moving.child(&at, sequence, ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.wait(60_000);
    moving.busy = false;
    moving.take_effects();
    moving.wait(1_000);

    let winner = if loser == "old" { "new" } else { "old" };
    assert_eq!(moving.take_effects(), [format!("{winner}: give 5 merge")]);
}

/// If the target never takes the state in time, the child must not be frozen again every second.
#[test]
fn failing_move_backs_off() {
    let mut moving = Moving::new(hot());
    let mut asked = 0;
    let end = moving.world.now + Duration::from_secs(300);
    while moving.world.now < end {
        for (name, effect) in std::mem::take(&mut moving.seen) {
            let (sequence, event) = match effect {
                Effect::Start { pid, .. } => (pid.sequence, ChildEvent::Started),
                Effect::Stop { sequence, .. } => (sequence, ChildEvent::Exited { reason: ExitReason::Shutdown }),
                Effect::TakeState { sequence, attempt, .. } => {
                    asked += 1;
                    (sequence, ChildEvent::State { attempt, state: Ok("state".into()), queued: Vec::new() })
                }
                _ => continue,
            };
            moving.child(&name, sequence, event);
        }
        moving.wait(50);
    }
    assert!((4..=12).contains(&asked), "{asked} times");
}

/// The target is lost during the snapshot. The copy must not end without a successor.
#[test]
fn copy_resumes_when_target_is_lost() {
    let mut moving = Moving::among(&["n1", "n2", "n3"], cold());
    assert_eq!(moving.take_effects(), ["old: take"]);

    let from = moving.from.clone();
    let lost = moving.world.member(&moving.to).unwrap();
    moving.input(&from, HubInput::MemberDown(lost));

    let state = ChildEvent::State { attempt: 1, state: Ok("state".into()), queued: Vec::new() };
    moving.input(&from, HubInput::Child { sequence: 1, event: state });
    assert_eq!(moving.take_effects(), ["old: serve"]);
}

/// The standby must stop even if the `Abort` message is lost. Otherwise it could serve an outdated state when the
/// resumed copy fails.
#[test]
fn standby_ends_although_abort_is_lost() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.state(1, b"state", Vec::new());

    let from = node(&moving.from);
    let to = node(&moving.to);
    moving.world.cut.extend([(from.clone(), to.clone()), (to, from)]);
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    moving.wait(12_000);
    moving.world.cut.clear();
    moving.take_effects();
    moving.wait(5_000);
    assert_eq!(moving.take_effects().first().map(String::as_str), Some("new: stop NotNeeded"));
}

/// A copy can still move after its node had no room for an offered state, and the sender of that state was lost.
#[test]
fn undelivered_offer_does_not_block_a_move() {
    let mut moving = Moving::at_rest(&["n1", "n2", "n3"], cold());
    let at = moving.from.clone();
    moving.world.start_ok_named("n1", "d", 20);

    let (full, its) = moving
        .world
        .live
        .iter()
        .find(|((name, on), _)| *name != id("c") && on.as_str() == at)
        .unwrap();

    let full = full.0.clone();
    let its = *its;
    let others = ["n1", "n2", "n3"].into_iter().filter(|name| *name != at);
    let [one, other]: [_; 2] = others
        .map(|name| moving.world.member(name).unwrap())
        .collect::<Vec<_>>()
        .try_into()
        .unwrap();

    let token = Token { lineage: 0, counter: 1, node: one.node.clone(), boot: one.boot };
    let offers = |moving: &mut Moving, from: &process_hub_core::id::Member, name, to, len| {
        let step = HandoverStep::Offer(WireOffer::plain(len, 1, StateUse::Merge { token: token.clone() }, len));
        let body = HubMessage::Handover { id: name, source: 90, to, attempt: 7, step };
        moving.input(&at, HubInput::Message { from: from.clone(), body });
    };
    offers(&mut moving, &other, full, its, 3 << 20);
    offers(&mut moving, &one, id("c"), 1, 1 << 20);

    let lost = |moving: &mut Moving, gone: &process_hub_core::id::Member| {
        moving.input(&at, HubInput::MemberDown(gone.clone()));
    };
    lost(&mut moving, &one);
    offers(&mut moving, &other, id("c"), 1, 2 << 20);
    moving.input(&at, HubInput::MemberUp(one));
    moving.wait(5_000);

    moving.take_effects();
    moving.request_move();
    moving.wait(5_000);
    assert_eq!(moving.take_effects().first().map(String::as_str), Some("old: take"));
}

/// A standby that is still starting when no node is left for its child to move to must not stay for ever.
#[test]
fn standby_without_a_target_is_stopped() {
    let config = HubConfig { migration: hot(), ..HubConfig::new(hub_id()) };
    let mut world = World::with(&["n1", "n2"], config);
    world.states = Some(Default::default());
    world.start_ok("n1", 20);
    world.start_duration = Duration::from_secs(2);
    world.request("n1", Request::Steer { hub: hub_id(), act: Steer::Drain { deadline: Duration::from_secs(60) } });
    world.run_for(500);
    world.request("n2", Request::Steer { hub: hub_id(), act: Steer::Weight(0) });
    world.run_for(10_000);
    assert_eq!((world.live.len(), world.hubs["n2"].migrations()), (20, 0));
}

/// A copy that hangs in its start must not block other moves to its node.
#[test]
fn hanging_start_does_not_block_other_moves() {
    let config = HubConfig {
        migration: Migration::hot_swap().without_handover(),
        concurrent_moves: 1,
        ..HubConfig::new(hub_id())
    };
    let mut world = World::with(&["n1"], config);
    world.start_ok("n1", 60);

    world.start_duration = Duration::from_secs(1_000_000);
    world.join("n2", 1, false);
    world.run_for(500);
    world.start_duration = Duration::ZERO;
    world.run_for(30_000);
    assert!(world.count("n2") > 10, "{} have moved", world.count("n2"));
}

/// A copy that has merged a state must not move until the state's sender knows of the merge. Otherwise the copy's
/// successor would merge the state again.
#[test]
fn successor_does_not_repeat_a_merge() {
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { migration: hot(), ..HubConfig::new(hub_id()) });
    let apart = World::new(&["n2", "n3"]);
    let owner = |world: &World, name: &str| world.hubs["n2"].owner(&id(name)).cloned();
    let mut names = (0..).map(|at| format!("c{at}"));
    let child = names.find(|name| owner(&world, name) == Some(node("n1")) && owner(&apart, name) == Some(node("n2")));
    let child = child.unwrap();

    world.states = Some(BTreeMap::new());
    world.start("n1", vec![spec(&child)], StartOptions::default()).unwrap();
    world.partition(&["n1"], &["n2", "n3"]);
    world.run_for(2_000);

    // Restart the owner's copy, so that it has the higher fencing token of the two copies.
    for _ in 0..3 {
        world.exit("n1", &child, ExitReason::Error("again".into()));
        world.run_for(500);
    }
    assert_eq!(world.live.len(), 2);

    for state in world.states.iter_mut().flat_map(|states| states.values_mut()) {
        *state = "done".into();
    }

    // Drop n1's acknowledgement of the merge, so that n2 goes on keeping the state.
    world.loses = Some(|from, to, body| {
        let taken = matches!(body, HubMessage::Handover { step: HandoverStep::Taken(_), .. });
        taken && (from.as_str(), to.as_str()) == ("n1", "n2")
    });
    world.heal();

    let merged = |world: &World| world.received_states.keys().filter(|(at, _)| at.as_str() == "n1").count();
    assert_eq!(merged(&world), 1);

    let act = Steer::Migrate { id: id(&child), to: node("n3"), timeout: Duration::from_secs(20) };
    world.request("n1", Request::Steer { hub: hub_id(), act });
    world.run_for(400);
    world.loses = None;
    world.run_for(5_000);
    assert_eq!(world.live.keys().map(|(_, at)| at.as_str()).collect::<Vec<_>>(), ["n3"]);

    let last = world.live.values().next().unwrap();
    assert_eq!(
        world.received_states[&(node("n3"), *last)],
        1,
        "only the predecessor's state, which includes the merge"
    );
}

/// The reply to a late hello also acknowledges a stop. That must not complete the stop while the instance still runs.
#[test]
fn hello_does_not_complete_a_pending_stop() {
    let mut world = World::new(&["n1", "n2"]);
    let mut names = (0..).map(|count| format!("c{count}"));
    let child = names
        .find(|name| world.hubs["n1"].owner(&id(name)) == Some(&node("n2")))
        .unwrap();
    world.start_duration = Duration::from_secs(10);
    world.hangs.insert(id(&child));

    let options = StartOptions { wait: false, ..StartOptions::default() };
    world.request("n1", Request::Start { hub: hub_id(), children: vec![spec(&child)], options });
    world.run_for(100);

    // Build a hello from n1 that will arrive after the stop.
    let mut hello = None;
    let n1 = world.member("n1").unwrap();
    let n2 = world.member("n2").unwrap();
    let mut other = Hub::new(world.config.clone(), n1.clone(), true, world.now).unwrap();
    let mut effects = Effects::new();
    other.step(world.now, HubInput::MemberUp(n2.clone()), &mut effects);

    for effect in effects {
        if let Effect::Send { message: Packet(Message::Hub { body: HubMessage::Hello(sent_hello), .. }), .. } = effect {
            hello = Some(Box::new(Hello { answer: true, ..*sent_hello }));
        }
    }

    world.next += 1;
    let stop = RequestId(world.next);
    let request = Request::Stop { hub: hub_id(), ids: vec![id(&child)], options: StopOptions::default() };
    world.input("n1", HubInput::Request { id: stop, request });
    world.input("n1", HubInput::Tick);
    assert!(!world.wires.is_empty());

    world.wires.push_back((n1, n2, HubMessage::Hello(hello.unwrap())));
    world.run();
    assert!(world.live.contains_key(&(id(&child), node("n2"))));
    assert_eq!(world.replies.get(&stop), None);
}
