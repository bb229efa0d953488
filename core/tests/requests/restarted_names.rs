//! A child id that is started, stopped and started again.

use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::{ExitReason, Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::internals::HubInput;
use process_hub_core::request::{
    ChildFailure, Failure, OnFailure, StartOptions, StartOutcome, Status, StopOptions, StopOutcome,
};
use process_hub_core::spec::Restart;

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id, node, spec};

/// A child id that is owned by the node `at`.
fn child_owned_by(world: &World, at: &str) -> String {
    let mut names = (0..).map(|count| format!("c{count}"));
    names.find(|name| world.hubs["n1"].owner(&id(name)) == Some(&node(at))).unwrap()
}

fn start(child: &str, wait: bool) -> Request {
    let options = StartOptions { wait, ..StartOptions::default() };
    Request::Start { hub: hub_id(), children: vec![spec(child)], options }
}

/// Submits a request without delivering any messages or ticks.
fn ask(world: &mut World, at: &str, request: Request) -> RequestId {
    world.next += 1;
    let request_id = RequestId(world.next);
    world.input(at, HubInput::Request { id: request_id, request });
    request_id
}

#[test]
fn stop_waits_for_earlier_starts_copy() {
    let mut world = World::new(&["n1", "n2"]);
    let child = child_owned_by(&world, "n2");
    world.request("n1", start(&child, true));
    world.hangs.insert(id(&child));
    assert_eq!(world.stop("n1", &[&child]).status, Status::Error);

    world.request("n1", start(&child, false));
    let result = world.stop("n1", &[&child]);
    assert_eq!((result.status, world.live.len()), (Status::Error, 1), "{result:?}");
}

/// Starts and stops a child twice, before the row of its first copy arrives from `n2`. That copy does not end. Returns
/// the child and the second stop.
fn stop_ahead_of_earlier_row(world: &mut World) -> (String, RequestId) {
    let child = child_owned_by(world, "n2");
    let stop = |wait| Request::Stop {
        hub: hub_id(),
        ids: vec![id(&child)],
        options: StopOptions { wait, ..StopOptions::default() },
    };

    world.hangs.insert(id(&child));
    world.held_links.insert((node("n2"), node("n1")));
    for request in [start(&child, false), stop(false), start(&child, false)] {
        world.request("n1", request);
    }

    let second = world.request("n1", stop(true));
    world.release();
    assert_eq!((world.live.len(), world.replies.get(&second)), (1, None));

    (child, second)
}

#[test]
fn stop_waits_for_earlier_copy_that_is_reported_late() {
    let mut world = World::new(&["n1", "n2"]);
    let (child, stop) = stop_ahead_of_earlier_row(&mut world);
    world.exit("n2", &child, ExitReason::Shutdown);
    world.run();
    let Reply::Stop(Ok(StopOutcome::Done(result))) = &world.replies[&stop] else { panic!("the stop is refused") };
    assert_eq!(result.stopped, [(id(child), vec![node("n2")])]);
}

#[test]
fn stop_reports_lost_node_of_earlier_copy() {
    let mut world = World::new(&["n1", "n2"]);
    let (child, stop) = stop_ahead_of_earlier_row(&mut world);
    world.crash("n2");
    let Reply::Stop(Ok(StopOutcome::Done(result))) = &world.replies[&stop] else { panic!("the stop is refused") };
    assert_eq!(result.errors, [Failure { id: id(child), node: Some(node("n2")), reason: ChildFailure::NodeDown }]);
}

#[test]
fn new_start_resets_restart_backoff() {
    let config = HubConfig { max_restarts: 1, restart_window: Duration::from_secs(60), ..without_handover() };
    let mut world = World::with(&["n1", "n2"], config);
    let child = child_owned_by(&world, "n2");
    world.request("n1", start(&child, true));

    for _ in 0..2 {
        world.exit("n2", &child, ExitReason::Error("failed".into()));
        world.run_for(1_000);
    }
    assert_eq!(world.live.len(), 0, "it is held back for a while");

    let stop = Request::Stop {
        hub: hub_id(),
        ids: vec![id(&child)],
        options: StopOptions { wait: false, ..StopOptions::default() },
    };
    ask(&mut world, "n1", stop);
    ask(&mut world, "n1", start(&child, true));
    world.run_for(1_000);
    assert_eq!(world.live.len(), 1);
}

#[test]
fn failed_concurrent_starts_leave_nothing() {
    let mut world = World::new(&["n1", "n2"]);
    let child = child_owned_by(&world, "n1");
    world.broken.insert(id(&child));

    // Make the instance ignore a stop while it is starting, so that it still reports a failed start.
    world.hangs.insert(id(&child));
    world.start_duration = Duration::from_millis(100);
    world.held_links.extend([(node("n1"), node("n2")), (node("n2"), node("n1"))]);

    let requests = ["n1", "n2"].map(|at| world.request(at, start(&child, true)));
    world.release();
    world.run_for(15_000);

    let failures = requests.map(|request| match world.replies.remove(&request) {
        Some(Reply::Start(Ok(StartOutcome::Done(result)))) => result.errors[0].reason.clone(),
        other => panic!("{other:?}"),
    });
    assert!(failures.contains(&ChildFailure::Superseded), "{failures:?}");

    let before = world.starts;
    world.run_for(60_000);
    assert_eq!(world.starts, before);
    world.assert_converged(0);
}

/// The node stalls, so that a member's loss and the request's timeout are due together. The start must report success
/// if the child runs, and a rollback if it does not.
#[test]
fn start_completing_at_deadline_is_consistent() {
    let mut world = World::new(&["n1", "n2"]);
    let child = child_owned_by(&world, "n1");
    world.cut.extend([(node("n1"), node("n2")), (node("n2"), node("n1"))]);

    let timeout = Duration::from_secs(5);
    let options = StartOptions { on_failure: OnFailure::Rollback, timeout, ..StartOptions::default() };
    let request = world.request("n1", Request::Start { hub: hub_id(), children: vec![spec(&child)], options });
    let act = process_hub_core::steering::Steer::Pause;
    world.request("n1", Request::Steer { hub: hub_id(), act });
    world.now += Duration::from_secs(6);
    world.run();
    world.run_for(1_000);

    match world.replies.remove(&request) {
        Some(Reply::Start(Ok(StartOutcome::Done(result)))) => {
            assert_eq!(result.status == Status::Ok, world.count("n1") == 1, "{result:?}");
            assert_eq!(result.status == Status::Ok, !result.rollback, "{result:?}");
        }
        other => panic!("{other:?}"),
    }
}

/// `n1` starts a job that runs on `n2`, and gets nothing from `n2`. `n3` starts the id again, after the job has
/// finished or after `n3` has stopped it. Returns the errors of the first start.
fn job_started_again(finishes: bool) -> Vec<ChildFailure> {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.run_for(500);

    let child = child_owned_by(&world, "n2");
    let job = || {
        let children = vec![spec(&child).restart(Restart::Temporary)];
        Request::Start { hub: hub_id(), children, options: StartOptions::default() }
    };

    world.held_links.insert((node("n2"), node("n1")));
    if !finishes {
        world.held_links.extend([(node("n1"), node("n2")), (node("n3"), node("n2"))]);
    }

    let first = world.request("n1", job());
    if finishes {
        world.exit("n2", &child, ExitReason::Normal);
        world.run();
    } else {
        world.request("n3", Request::Stop { hub: hub_id(), ids: vec![id(&child)], options: StopOptions::default() });
    }
    world.request("n3", job());

    // `n2` learns of the stop before the start.
    world
        .held_messages
        .make_contiguous()
        .sort_by_key(|(from, ..)| from.node == node("n1"));
    world.release();

    match world.replies.remove(&first) {
        Some(Reply::Start(Ok(StartOutcome::Done(result)))) => result.errors.into_iter().map(|it| it.reason).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_finished_job_is_not_reported_as_stopped() {
    assert_eq!(job_started_again(true), []);
}

#[test]
fn a_job_that_never_ran_is_reported_as_stopped() {
    assert_eq!(job_started_again(false), [ChildFailure::Stopped]);
}
