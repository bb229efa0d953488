//! The results that callers get for start requests.

use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::{Factor, HubConfig, Model, Partition, Redundancy, Signal};
use process_hub_core::driver::{ChildEvent, ExitReason, Reply, Request};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{OnFailure, StartOptions, StartOutcome, StartResult, Status, StopOptions};
use process_hub_core::spec::{ChildSpec, Restart};
use process_hub_core::steering::Steer;

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id, node, spec};

/// A child id that is owned by the node `at`.
fn child_owned_by(world: &World, at: &str) -> String {
    let mut names = (0..).map(|count| format!("c{count}"));
    names.find(|name| world.hubs["n1"].owner(&id(name)) == Some(&node(at))).unwrap()
}

fn ask(world: &mut World, child: ChildSpec, options: StartOptions) -> process_hub_core::id::RequestId {
    world.request("n1", Request::Start { hub: hub_id(), children: vec![child], options })
}

fn answer(world: &mut World, request: process_hub_core::id::RequestId) -> Option<StartResult> {
    match world.replies.remove(&request)? {
        Reply::Start(Ok(StartOutcome::Done(result))) => Some(result),
        other => panic!("{other:?}"),
    }
}

/// A job that finishes on another node, before that node has announced it as running, counts as started. It must not
/// count as stopped, which would roll back the whole request.
#[test]
fn instantly_finished_job_counts_as_started() {
    for restart in [Restart::Temporary, Restart::Transient] {
        let mut world = World::new(&["n1", "n2"]);
        let job = child_owned_by(&world, "n2");
        world.start_duration = Duration::from_millis(10);

        let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
        let request = ask(&mut world, ChildSpec { restart, ..spec(&job) }, options);
        let sequence = world.live[&(id(&job), node("n2"))];
        let done = HubInput::Child { sequence, event: ChildEvent::Exited { reason: ExitReason::Normal } };
        let at = world.later[0].0;
        world.later.push((at, node("n2"), done));
        world.run_for(1_000);

        let result = answer(&mut world, request).unwrap();
        assert_eq!((result.status, result.errors.as_slice(), result.rollback), (Status::Ok, [].as_slice(), false));
        assert_eq!(result.started.len(), 1);
        world.assert_converged(0);
    }
}

/// A replicated job counts as started, not stopped, if one copy finishes before all are up.
#[test]
fn early_finished_replica_counts_as_started() {
    for asked in ["n1", "n2"] {
        let factor = Factor::Copies(2);
        let redundancy = Redundancy::Replication { factor, model: Model::ActiveActive, signal: Signal::None };
        let mut world = World::with(&["n1", "n2"], HubConfig { redundancy, ..without_handover() });
        let job = ChildSpec { restart: Restart::Transient, ..spec("job") };
        let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };

        // n2's copies are slow, and n1's are not.
        if asked == "n1" {
            world.held_links.insert((node("n2"), node("n1")));
        } else {
            world.start_duration = Duration::from_millis(100);
        }

        let children = vec![job, spec("other")];
        let request = world.request(asked, Request::Start { hub: hub_id(), children, options });

        if asked == "n2" {
            let slow = world.later.extract_if(.., |(_, at, _)| *at == node("n2")).collect::<Vec<_>>();
            world.run_for(100);
            world.later.extend(
                slow.into_iter()
                    .map(|(at, name, event)| (at + Duration::from_secs(1), name, event)),
            );
        }

        world.exit("n1", "job", ExitReason::Normal);
        world.release();
        world.run_for(2_000);

        let result = answer(&mut world, request).unwrap();
        assert_eq!((result.status, result.errors.as_slice(), result.rollback), (Status::Ok, [].as_slice(), false));
        assert_eq!(world.live.keys().filter(|(child, _)| *child == id("other")).count(), 2);
    }
}

/// A job finishes while its hub is locked or its node is leaving. The job must not run again after the hub unlocks, or
/// after the last node restarts.
#[test]
fn job_finishing_during_lock_or_leave_ends() {
    for leaves in [false, true] {
        let partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(100) };
        let names = if leaves { &["n1"][..] } else { &["n1", "n2", "n3"] };
        let mut world = World::with(names, HubConfig { partition, ..without_handover() });
        let job = child_owned_by(&world, "n1");
        world.hangs.insert(id(&job));
        ask(&mut world, spec(&job).restart(Restart::Temporary), StartOptions::default());

        if leaves {
            world.input("n1", HubInput::Leave);
        } else {
            world.partition(&["n1"], &["n2", "n3"]);
            assert!(world.hubs.values().all(Hub::is_locked));
        }

        world.exit("n1", &job, ExitReason::Normal);
        world.heal();
        world.run_for(10_000);
        assert!(world.live.is_empty() && world.hubs.values().all(|hub| hub.registry().is_empty()), "{leaves}");
    }
}

/// With `startup_confirm` off, children run before the quorum is first reached. The start must then succeed at once,
/// instead of timing out for a child that runs.
#[test]
fn start_before_first_quorum_succeeds_immediately() {
    let partition = Partition::StaticQuorum { quorum_size: 3, startup_confirm: false };
    let mut world = World::with(&["n1", "n2"], HubConfig { partition, ..without_handover() });
    let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
    let request = ask(&mut world, spec("c"), options);
    assert_eq!(answer(&mut world, request).map(|result| result.status), Some(Status::Ok));
}

/// A child that came up but was rolled back, because no peer acknowledged it in time, must be reported as failed.
#[test]
fn rolled_back_batch_reports_failure() {
    let mut world = World::new(&["n1", "n2"]);
    world.cut.insert((node("n1"), node("n2")));

    let child = child_owned_by(&world, "n1");
    let timeout = Duration::from_secs(1);
    let options = StartOptions { on_failure: OnFailure::Rollback, timeout, ..StartOptions::default() };
    let request = ask(&mut world, spec(child), options);
    world.run_for(2_000);

    let result = answer(&mut world, request).unwrap();
    assert_eq!((result.status, result.errors.len(), result.rollback, world.live.len()), (Status::Error, 1, true, 0));
}

/// A start counts as safely replicated only once a member that is not leaving has acknowledged it.
#[test]
fn leaving_members_ack_is_not_durable() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.input("n2", HubInput::Leave);
    world.run_for(100);
    world.cut.insert((node("n1"), node("n3")));

    let child = child_owned_by(&world, "n1");
    let request = ask(&mut world, spec(child), StartOptions::default());
    world.run_for(200);
    assert_eq!(answer(&mut world, request), None);

    world.cut.clear();
    world.run_for(2_000);
    assert_eq!(answer(&mut world, request).unwrap().status, Status::Ok);
}

/// While rebalancing is paused, a new owner starts no copy if enough run elsewhere. The start must not wait for it.
#[test]
fn paused_start_completes_with_enough_copies() {
    let redundancy =
        Redundancy::Replication { factor: Factor::Copies(2), model: Model::ActiveActive, signal: Signal::None };
    let config = HubConfig { redundancy, ..without_handover() };
    let all = World::with(&["n1", "n2", "n3", "n4"], config.clone());
    let mut world = World::with(&["n1", "n2", "n3"], config);
    let mut names = (0..).map(|at| format!("c{at}"));
    let child = names
        .find(|name| all.hubs["n1"].owners(&id(name)).contains(&&node("n4")))
        .unwrap();

    world.request("n1", Request::Steer { hub: hub_id(), act: Steer::Pause });
    world.run_for(500);
    world.start_duration = Duration::from_secs(3);

    let request = ask(&mut world, spec(child), StartOptions::default());
    world.run_for(1_000);
    world.join("n4", 1, false);
    world.run_for(4_000);

    let result = answer(&mut world, request).unwrap();
    assert_eq!((result.status, result.started[0].1.len()), (Status::Ok, 2));
}

/// A job is stopped, but finishes by itself before its node receives the stop. Its exit must not end a later start of
/// the same id.
#[test]
fn finished_job_spares_a_later_start() {
    // `takes` decides whether the first copy is already up or still starting.
    for (restart, takes) in [(Restart::Temporary, 0), (Restart::Transient, 0), (Restart::Temporary, 200)] {
        let mut world = World::new(&["n1", "n2", "n3"]);
        world.start_duration = Duration::from_millis(takes);

        let job = child_owned_by(&world, "n1");
        let here = (id(&job), node("n1"));
        let start = |job: &str| Request::Start {
            hub: hub_id(),
            children: vec![ChildSpec { restart, ..spec(job) }],
            options: StartOptions::default(),
        };
        world.request("n2", start(&job));

        let first = world.live[&here];
        world.held_links.insert((node("n2"), node("n1")));
        world.request("n2", Request::Stop { hub: hub_id(), ids: vec![id(&job)], options: StopOptions::default() });
        world.request("n3", start(&job));
        world.run_for(takes);

        if world.live.get(&here) == Some(&first) {
            world.exit("n1", here.0.as_str(), ExitReason::Normal);
            world.run();
        }

        world.release();
        world.run_for(1_000);
        assert!(world.live.get(&here).is_some_and(|sequence| *sequence != first), "{restart:?}, {takes}");
        world.assert_converged(1);
    }
}

/// Invariant LISTED in `simtests/README.md`: a node may learn of a running copy before it receives the start that
/// declared the child. It must not then broadcast that start as stopped.
#[test]
fn unseen_start_is_not_considered_stopped() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    let child = child_owned_by(&world, "n1");
    let start = |arg: u8| {
        let children = vec![ChildSpec { args: vec![arg].into(), ..spec(&child) }];
        Request::Start { hub: hub_id(), children, options: StartOptions::default() }
    };

    world.held_links.insert((node("n2"), node("n3")));
    world.request("n2", start(2));
    world.request("n3", start(3));
    world.release();
    world.run_for(1_000);
    world.assert_converged(1);

    let spec = world.hubs["n1"].registry().lookup(&id(&child)).unwrap().spec.unwrap();
    assert_eq!(spec.args[0], 2, "the first one is carried out");
}
