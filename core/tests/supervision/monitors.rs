//! Monitors, and the removal of idle children. The world fails a test if a request is answered twice.

use std::time::Duration;

use process_hub_core::driver::{ChildEvent, ExitReason, Reply, Request};
use process_hub_core::id::{Boot, Pid, RequestId};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::monitor::{EndReason, MonitorError, WatchFrom};
use process_hub_core::request::Target;
use process_hub_core::steering::Steer;

use crate::world::build::{balanced, direction, handing_over, steer};
use crate::world::log::warnings_during;
use crate::world::{World, hub_id, id};

/// Two nodes, with a child and its instance on `n2`.
fn pair() -> (World, String, Pid) {
    let mut world = World::new(&["n1"]);
    world.join("n2", 5, false);
    let started = world.start_ok("n1", 10).started;
    let (child, pids) = started.iter().find(|(_, pids)| pids[0].node.as_str() == "n2").unwrap();
    (world, child.to_string(), pids[0].clone())
}

fn watch(world: &mut World, at: &str, child: &str, pid: &Pid) -> RequestId {
    world.request(at, Request::Monitor { hub: hub_id(), id: id(child), pid: pid.clone() })
}

fn reason(world: &World, monitor: RequestId) -> Option<EndReason> {
    world.replies.get(&monitor).map(|reply| match reply {
        Reply::Ended(Ok(reason)) => reason.clone(),
        other => panic!("{other:?}"),
    })
}

fn idle(world: &mut World, pid: &Pid) {
    world.input(pid.node.as_str(), HubInput::Child { sequence: pid.sequence, event: ChildEvent::Idle });
}

#[test]
fn monitors_before_and_after_an_end_get_its_reason_once() {
    use EndReason::{Failed, Finished, Idle, Moved, Stopped};

    for expected in [Stopped, Finished, Failed("broken".into()), Idle, Moved] {
        let (mut world, child, pid) = pair();
        let early = ["n1", "n1", "n2"].map(|at| watch(&mut world, at, &child, &pid));
        world.run_for(3_000);
        assert_eq!(early.map(|monitor| reason(&world, monitor)), [None, None, None]);

        match &expected {
            Stopped => drop(world.stop("n1", &[&child])),
            Finished => world.exit("n2", &child, ExitReason::Normal),
            Failed(text) => world.exit("n2", &child, ExitReason::Error(text.clone())),
            Idle => idle(&mut world, &pid),
            _ => world.input("n2", HubInput::Leave),
        }

        world.run_for(100);
        let late = ["n1", "n2"].map(|at| watch(&mut world, at, &child, &pid));
        world.crash("n2");
        for monitor in early.into_iter().chain(late) {
            assert_eq!(reason(&world, monitor).as_ref(), Some(&expected));
        }
    }
}

#[test]
fn instances_of_a_lost_node_are_lost_even_if_its_successor_has_their_numbers() {
    let (mut world, child, pid) = pair();
    let early = watch(&mut world, "n1", &child, &pid);
    world.crash("n2");
    assert_eq!(reason(&world, early), Some(EndReason::Lost));

    world.join("n2", 6, false);
    let late = ["n1", "n2"].map(|at| watch(&mut world, at, &child, &pid));
    world.run_for(1_100);
    assert_eq!(late.map(|monitor| reason(&world, monitor)), [Some(EndReason::Lost), Some(EndReason::Lost)]);
}

#[test]
fn a_node_that_has_raised_its_boot_reports_reasons() {
    let (mut world, child, _) = pair();
    world.raise("n2", 9);
    world.run_for(1_000);

    let pid = world.hubs["n1"].registry().lookup(&id(&child)).unwrap().placements[0]
        .pid
        .clone();
    assert_eq!(pid.boot, Boot(5));

    let monitor = watch(&mut world, "n1", &child, &pid);
    world.stop("n1", &[&child]);
    assert_eq!(reason(&world, monitor), Some(EndReason::Stopped));
}

#[test]
fn a_lost_reason_is_asked_for_again() {
    let (mut world, child, pid) = pair();
    let monitor = watch(&mut world, "n1", &child, &pid);
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Ended { .. }));
    world.stop("n1", &[&child]);
    assert_eq!(reason(&world, monitor), None);

    world.loses = None;
    world.run_for(1_100);
    assert_eq!(reason(&world, monitor), Some(EndReason::Stopped));
}

#[test]
fn a_pid_that_overtakes_its_row_is_not_reported() {
    let (mut world, child, _) = pair();
    world.held_links.insert(direction("n2", "n1"));
    world.exit("n2", &child, ExitReason::Normal);
    world.run();

    let pid = world.hubs["n2"].registry().lookup(&id(&child)).unwrap().placements[0]
        .pid
        .clone();
    let monitor = watch(&mut world, "n1", &child, &pid);

    world.run_for(2_500);
    world.release();
    world.run_for(2_500);
    assert_eq!(reason(&world, monitor), None);

    world.stop("n1", &[&child]);
    assert_eq!(reason(&world, monitor), Some(EndReason::Stopped));
}

#[test]
fn a_mass_stop_keeps_the_reasons_of_all_watched_instances() {
    let mut world = World::new(&["n1", "n2"]);
    let started = world.start_ok("n1", 1_000).started;
    let watch_all =
        |world: &mut World| Vec::from_iter(started.iter().map(|(id, pids)| watch(world, "n1", id.as_str(), &pids[0])));
    let early = watch_all(&mut world);
    world.stop("n2", &Vec::from_iter(started.iter().map(|(id, _)| id.as_str())));

    let late = watch_all(&mut world);
    let count =
        |all: &[RequestId], wanted| all.iter().filter(|it| reason(&world, **it).as_ref() == Some(wanted)).count();
    assert_eq!(count(&early, &EndReason::Stopped), 1_000);
    assert_eq!([count(&late, &EndReason::Stopped), count(&late, &EndReason::Unknown)], [1_000, 0]);
}

#[test]
fn cancelling_ends_one_monitor_and_closing_ends_all() {
    let (mut world, child, pid) = pair();
    let [first, second] = [(); 2].map(|()| watch(&mut world, "n1", &child, &pid));
    world.input("n1", HubInput::Cancel(first));
    assert_eq!(
        (&world.replies[&first], reason(&world, second)),
        (&Reply::Ended(Err(MonitorError::Cancelled)), None)
    );

    world.input("n1", HubInput::Close);
    assert_eq!(reason(&world, second), Some(EndReason::Lost));
}

#[test]
fn an_idle_child_stays_while_it_has_a_call_or_defers_its_move() {
    let (mut world, child, pid) = pair();
    let to = Target::Child(id(&child));
    let timeout = Duration::from_secs(1);
    let request = Request::Call { hub: hub_id(), to, payload: "hi".into(), timeout };
    world.input("n2", HubInput::Request { id: RequestId(99), request });

    for (limit, left) in [(Duration::ZERO, 10), (timeout, 10), (Duration::ZERO, 9)] {
        world.input("n2", HubInput::DeferMove { sequence: pid.sequence, limit });
        idle(&mut world, &pid);
        world.run();
        world.assert_converged(left);
    }
}

#[test]
fn an_idle_copy_does_not_remove_another_active_copy() {
    let mut world = World::with(&["n1", "n2"], balanced());
    let pid = world.start_ok("n1", 1).pid().unwrap().clone();
    idle(&mut world, &pid);
    world.run();
    assert_eq!(world.live.len(), 2);
}

#[test]
fn idle_removals_cause_one_warning_in_each_partition() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    let started = world.start_ok("n1", 60).started;
    let mut pids = started.iter().map(|(_, pids)| &pids[0]).filter(|pid| pid.node.as_str() == "n2");
    let mut remove_two = |world: &mut World| {
        world.run_for(10_000);
        let warnings = warnings_during(|| {
            pids.by_ref().take(2).for_each(|pid| idle(world, pid));
            world.run_for(1_000);
        });
        warnings.matches("lost=n1").count()
    };

    for _ in 0..2 {
        assert_eq!(remove_two(&mut world), 0);
        world.partition(&["n1"], &["n2", "n3"]);
        assert_eq!(remove_two(&mut world), 1);
        world.heal();
    }
}

#[test]
fn a_moved_watch_passes_over_the_loss_of_an_instance_that_came_back() {
    let (mut world, child, pid) = pair();
    let copy = |world: &World| world.hubs["n1"].registry().lookup(&id(&child)).unwrap().placements[0].clone();
    let from = WatchFrom::Mark((&copy(&world).token).into());

    // The cordon keeps n1 from starting a duplicate.
    world.request("n1", steer(Steer::Cordon));
    world.partition(&["n1"], &["n2"]);
    world.run_for(1_000);
    world.heal();
    world.run_for(1_000);
    assert_eq!(copy(&world).pid, pid);

    world.request("n1", steer(Steer::Uncordon));
    world.input("n2", HubInput::Leave);
    world.run_for(1_000);
    world.crash("n2");

    let watch = world.request("n1", Request::Watch { hub: hub_id(), id: id(&child), from });
    world.run_for(3_000);
    assert_eq!(reason(&world, watch), None);

    world.stop("n1", &[&child]);
    assert_eq!(reason(&world, watch), Some(EndReason::Stopped));
}

#[test]
fn a_heal_disproves_the_loss_of_an_instance_that_later_moves_in_order() {
    let mut world = World::with(&["n1", "n2", "n3"], handing_over());
    world.states = Some(Default::default());
    let started = world.start_ok("n1", 30).started;
    let on_n2 = started.iter().filter(|(_, pids)| pids[0].node.as_str() == "n2");
    let mark = |child| (&world.hubs["n1"].registry().lookup(child).unwrap().placements[0].token).into();
    let marks = Vec::from_iter(on_n2.map(|(child, _)| (child.clone(), mark(child))));
    assert!(!marks.is_empty());

    world.partition(&["n3"], &["n1", "n2"]);
    world.run_for(3_000);
    world.heal();
    world.run_for(3_000);
    world.input("n2", HubInput::Leave);
    world.run_for(3_000);
    world.crash("n2");

    for (child, mark) in marks {
        let watch =
            world.request("n3", Request::Watch { hub: hub_id(), id: child.clone(), from: WatchFrom::Mark(mark) });
        world.run_for(3_000);
        assert_eq!(reason(&world, watch), None, "{child}");

        world.stop("n1", &[child.as_str()]);
        assert_eq!(reason(&world, watch), Some(EndReason::Stopped));
    }
}

#[test]
fn watching_again_withdraws_an_answer_only_while_a_newer_instance_runs() {
    let (mut world, child, _) = pair();
    let watch = |world: &mut World, from| world.request("n1", Request::Watch { hub: hub_id(), id: id(&child), from });
    let first = watch(&mut world, WatchFrom::Now);
    world.start_duration = Duration::from_secs(10);
    world.exit("n2", &child, ExitReason::Error("broken".into()));
    world.run_for(3_000);
    assert_eq!(reason(&world, first), Some(EndReason::Failed("broken".into())));

    // The newer instance is still starting.
    let second = watch(&mut world, WatchFrom::Again(first));
    let third = watch(&mut world, WatchFrom::Again(second));
    world.run_for(10_000);
    assert_eq!(world.replies[&second], Reply::Ended(Err(MonitorError::Cancelled)));
    assert_eq!(reason(&world, third), None);

    world.stop("n1", &[&child]);
    let fourth = watch(&mut world, WatchFrom::Again(third));
    world.run_for(100);
    assert_eq!([third, fourth].map(|it| reason(&world, it)), [Some(EndReason::Stopped), Some(EndReason::Stopped)]);
}

#[test]
fn a_joining_node_judges_a_current_mark_only_once_it_has_the_rows() {
    let mut world = World::new(&["n1"]);
    let (child, _) = world.start_ok("n1", 1).started.remove(0);
    let mark = (&world.hubs["n1"].registry().lookup(&child).unwrap().placements[0].token).into();

    world.held_links.insert(direction("n1", "n2"));
    world.join("n2", 1, false);
    let from = WatchFrom::CurrentMark(mark);
    let watch = world.request("n2", Request::Watch { hub: hub_id(), id: child, from });
    world.run_for(500);

    world.release();
    world.run_for(3_000);
    assert_eq!(reason(&world, watch), None);
}
