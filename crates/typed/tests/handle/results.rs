//! The results of starts and stops: their entries and accessors, deadlines, rollbacks and logging.

use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Model, Redundancy};
use process_hub_typed::core::hook::HookEvent;
use process_hub_typed::core::id::{ChildId, NodeId, Pid};
use process_hub_typed::core::request::{ChildFailure, Failure, OnFailure, Status};
use process_hub_typed::core::spec::{ChildSpec, Role};
use process_hub_typed::{Hub, HubEvent, NodeHandle, SpecExt};
use tokio::time::Instant;

use crate::support::{Counter, Network, Slow, cluster_with, config, id, log, node, until};

/// A single node whose hub has the kinds `Slow` and `Counter`.
async fn slow_hub() -> (NodeHandle, Hub) {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(config()).child::<Slow>().child::<Counter>().start().await.unwrap();
    hub.joined().await.unwrap();
    (node, hub)
}

fn slow(name: &str, takes: u64) -> ChildSpec {
    ChildSpec::of::<Slow>(name, Some(takes)).unwrap()
}

/// A child whose start fails.
fn bad(name: &str) -> ChildSpec {
    ChildSpec::of::<Slow>(name, None).unwrap()
}

fn n1() -> NodeId {
    NodeId::new("n1").unwrap()
}

fn timed_out(name: &str) -> Failure {
    Failure { id: id(name), node: None, reason: ChildFailure::Timeout }
}

fn never(name: &str) -> Failure {
    Failure {
        id: id(name),
        node: Some(n1()),
        reason: ChildFailure::StartFailed("never".into()),
    }
}

fn ids<'a>(cids: impl Iterator<Item = &'a ChildId>) -> Vec<&'a str> {
    cids.map(ChildId::as_str).collect()
}

#[tokio::test(start_paused = true)]
async fn a_zero_timeout_fails_every_entry() {
    let (_node, hub) = slow_hub().await;
    let started = hub
        .start_children([slow("a", 0), slow("b", 50)])
        .timeout(Duration::ZERO)
        .await
        .unwrap();
    assert_eq!(started.status(), Status::Error);
    assert_eq!(started.errors(), [timed_out("a"), timed_out("b")]);
    assert_eq!((started.cids().count(), started.pids().count(), started.nodes().count()), (0, 0, 0));
    assert_eq!((started.first(), started.pid(), started.node(), started.rollback), (None, None, None, false));

    until("they come up all the same", || hub.children().running().len() == 2).await;

    hub.start_children([slow("c", 0)]).await.unwrap();
    let stopped = hub
        .stop_children([id("c"), id("nobody")])
        .timeout(Duration::ZERO)
        .await
        .unwrap();
    assert_eq!((stopped.status(), stopped.cids().count(), stopped.first()), (Status::Error, 0, None));
    assert!(stopped.errors().contains(&timed_out("c")), "{stopped:?}");
}

#[tokio::test(start_paused = true)]
async fn one_deadline_is_for_the_whole_batch() {
    let (_node, hub) = slow_hub().await;
    // The starts finish 500 ms apart, so a 1,200 ms timeout that was reset by each finished start would never expire.
    let batch: Vec<_> = (1..=5).map(|n| slow(&format!("c{n}"), n * 500)).collect();
    let begun = Instant::now();
    let started = hub.start_children(batch).timeout(Duration::from_millis(1_200)).await.unwrap();
    assert!((1_200..1_210).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
    assert_eq!(ids(started.cids()), ["c1", "c2"]);
    assert_eq!(started.errors(), ["c3", "c4", "c5"].map(timed_out));
    // Children that timed out stay declared, and start later.
    until("all run", || hub.children().running().len() == 5).await;

    let begun = Instant::now();
    let started = hub.start_children([slow("later", 60_000)]).await.unwrap();
    assert_eq!((begun.elapsed().as_secs(), started.errors()), (10, &[timed_out("later")][..]), "the default");
}

#[tokio::test(start_paused = true)]
async fn each_failed_child_has_an_entry() {
    let (_node, hub) = slow_hub().await;
    let one = hub.start_children([bad("x"), slow("a", 0)]).await.unwrap();
    assert_eq!((one.status(), one.errors(), ids(one.cids())), (Status::Error, &[never("x")][..], vec!["a"]));
    let two = hub.start_children([bad("x"), bad("y")]).await.unwrap();
    assert_eq!((two.errors(), two.cids().count()), (&[never("x"), never("y")][..], 0));

    // A repeated id and an id that already runs each yield an error entry; the rest of the batch starts.
    let again = |name| Failure { id: id(name), node: None, reason: ChildFailure::AlreadyStarted };
    let before = hub.child(&id("a")).pid();
    let batch = [slow("b", 0), slow("b", 0), slow("a", 0)];
    let mixed = hub.start_children(batch).check_existing(false).await.unwrap();
    assert_eq!((ids(mixed.cids()), mixed.errors()), (vec!["b"], &[again("b"), again("a")][..]));
    assert_eq!(hub.child(&id("a")).pid(), before);
}

#[tokio::test(start_paused = true)]
async fn results_are_read_by_their_accessors() {
    let network = Network::default();
    let nodes = cluster_with(&network, 2, HubConfig { redundancy: Redundancy::replication(2), ..config() }).await;
    let hub = &nodes[0].1;
    let children = ["a", "b"].map(|name| ChildSpec::of::<Counter>(name, 1).unwrap());
    let started = hub.start_children(children).await.unwrap();
    let pids: Vec<Pid> = ["a", "b"].iter().flat_map(|name| hub.child(&id(name)).pids()).collect();
    assert_eq!((started.status(), started.errors(), started.rollback), (Status::Ok, &[][..], false));
    assert_eq!(ids(started.cids()), ["a", "b"]);
    assert_eq!(started.pids().count(), 4);
    assert!(started.pids().all(|pid| pids.contains(pid)), "{started:?} {pids:?}");
    let (first, copies) = started.first().unwrap();
    assert_eq!((first, started.pid()), (&id("a"), copies.first()));
    assert_eq!(started.node(), started.pid().map(|pid| &pid.node));
    let mut named: Vec<&str> = started.nodes().map(NodeId::as_str).collect();
    assert_eq!(started.nodes().collect::<Vec<_>>(), started.pids().map(|pid| &pid.node).collect::<Vec<_>>());
    named.sort_unstable();
    assert_eq!(named, ["n1", "n1", "n2", "n2"]);
    assert_eq!(started.clone().format(), Ok(started.started));

    let mixed = hub
        .start_children([ChildSpec::of::<Counter>("c", i64::MIN).unwrap()])
        .await
        .unwrap();
    let (errors, left) = mixed.clone().format().unwrap_err();
    assert_eq!((&errors[..], left), (mixed.errors(), vec![]));
    assert_eq!(errors.len(), 2, "each copy that did not start has a line");

    let stopped = hub.stop_children([id("b"), id("nobody"), id("a")]).await.unwrap();
    assert_eq!((stopped.status(), ids(stopped.cids())), (Status::Error, vec!["b", "a"]));
    let missing = Failure { id: id("nobody"), node: None, reason: ChildFailure::NotFound };
    assert_eq!(stopped.errors(), std::slice::from_ref(&missing));
    let (first, hosts) = stopped.first().unwrap();
    let mut hosts = hosts.clone();
    hosts.sort();
    assert_eq!((first, &hosts), (&id("b"), &vec![n1(), NodeId::new("n2").unwrap()]));
    assert_eq!(stopped.nodes().count(), 4);
    assert_eq!(stopped.clone().format(), Err((vec![missing], stopped.stopped)));
    hub.start_child(ChildSpec::of::<Counter>("d", 1).unwrap())
        .await
        .unwrap()
        .unwrap();
    let stopped = hub.stop_children([id("d")]).await.unwrap();
    assert_eq!(stopped.clone().format(), Ok(stopped.stopped));
}

#[tokio::test(start_paused = true)]
async fn lookups_list_every_copy() {
    let redundancy = Redundancy::Replication {
        factor: process_hub_typed::core::config::Factor::Copies(2),
        model: Model::ActivePassive,
        signal: process_hub_typed::core::config::Signal::None,
    };
    let network = Network::default();
    let nodes = cluster_with(&network, 3, HubConfig { redundancy, ..config() }).await;
    let first = &nodes[0].1;

    first
        .start_child(ChildSpec::of::<Counter>("a", 1).unwrap())
        .await
        .unwrap()
        .unwrap();

    let one_active = |hub: &Hub| {
        let lookup = hub.child(&id("a")).lookup();
        lookup.is_some_and(|row| {
            row.placements.iter().map(|place| place.role).collect::<Vec<_>>() == [Role::Active, Role::Passive]
        })
    };

    until("all see an active copy and a passive one", || nodes.iter().all(|(_, hub)| one_active(hub))).await;
    let pids = first.child(&id("a")).pids();
    assert_eq!(pids.len(), 2);
    assert_ne!(pids[0].node, pids[1].node);

    for (_, hub) in &nodes {
        assert_eq!((hub.child(&id("a")).pids(), hub.child(&id("a")).pid()), (pids.clone(), pids.first().cloned()));
        assert_eq!(*hub.children().running(), [(id("a"), pids.clone())]);
        let own: Vec<Pid> = pids.iter().filter(|pid| pid.node == hub.member().node).cloned().collect();
        let local = hub.children().local().running();
        assert_eq!(*local, if own.is_empty() { vec![] } else { vec![(id("a"), own)] });

        let missing = id("nobody");
        assert_eq!(
            (hub.child(&missing).pids(), hub.child(&missing).pid(), hub.child(&missing).lookup()),
            (vec![], None, None)
        );
        assert_eq!((hub.children().tagged("nobody").running().len(), hub.children().lookups().len()), (0, 1));
        assert_eq!(hub.members().len(), 3);
        assert!(hub.members().contains(hub.member()));
    }
}

/// The original ProcessHub rolls back only the children that started in time, and leaves later ones running.
#[tokio::test(start_paused = true)]
async fn late_starters_are_rolled_back_too() {
    let (_node, hub) = slow_hub().await;
    let mut events = hub.events();
    let batch = [slow("early", 0), slow("late", 5_000), bad("bad")];
    let start = hub
        .start_children(batch)
        .on_failure(OnFailure::Rollback)
        .timeout(Duration::from_secs(1));
    let undone = start.await.unwrap();
    assert!(undone.rollback);
    assert_eq!((ids(undone.cids()), undone.errors()), (vec!["early"], &[timed_out("late"), never("bad")][..]));
    assert_eq!(hub.children().count(), 0, "undeclared at once");

    // Wait until long after the late child would have started.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((hub.children().count(), hub.children().running().len()), (0, 0));

    let mut registered = Vec::new();
    while let Some(event) = events.try_next() {
        if let HubEvent::Hook(HookEvent::ChildRegistered { id, .. }) = event {
            registered.push(id);
        }
    }
    assert_eq!(registered, [id("early")]);
}

/// In the original ProcessHub, a static child (one given to the hub's builder) that fails to start keeps the hub from
/// starting.
#[tokio::test(start_paused = true)]
async fn hubs_survive_failing_static_children() {
    let node = node(&Network::default(), "n1", &[]).await;
    let children = (0..9).map(|n| slow(&format!("c{n}"), 0)).chain([bad("bad")]);
    let hub = node
        .hub(config())
        .child::<Slow>()
        .static_children(children)
        .start()
        .await
        .unwrap();

    let mut events = hub.events();
    until("the others run", || hub.children().running().len() == 9).await;

    let mut failed = Vec::new();
    while let Some(event) = events.try_next() {
        if let HubEvent::Hook(HookEvent::ChildStartFailed { id, .. }) = event {
            failed.push(id);
        }
    }

    assert_eq!(failed, [id("bad")]);
    assert!(hub.is_alive() && hub.child(&id("bad")).lookup().is_none());
    hub.start_child(slow("more", 0)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn start_failures_are_logged_unless_disabled() {
    log::listen();
    let (_node, hub) = slow_hub().await;
    hub.start_children([bad("culprit")]).await.unwrap();

    let hub_id = config().id;
    let expected =
        format!("WARN message=a child was not started hub={hub_id} id=culprit reason=\"start_failed: never\"");
    assert_eq!(log::about("culprit"), [expected]);
    let silent = hub.start_children([bad("culprit")]).disable_logging(true).await.unwrap();
    assert_eq!(silent.errors(), [never("culprit")], "the result still reports the failure");

    hub.start_children([slow("culprit", 60_000)])
        .disable_logging(true)
        .timeout(Duration::ZERO)
        .await
        .unwrap();
    assert_eq!(log::about("culprit"), [""; 0]);

    let explicit = hub.start_children([bad("other")]).disable_logging(false).await.unwrap();
    assert_eq!((explicit.errors().len(), log::about("other").len()), (1, 1));
}
