//! A single node: starting, finding, calling, failing and stopping children.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Partition};
use process_hub_typed::core::id::HubId;
use process_hub_typed::core::request::{self, ChildFailure, OnFailure, Status};
use process_hub_typed::core::spec::{ChildSpec, Metadata, Restart};
use process_hub_typed::{CallError, Child, ChildError, Context, HubEvent, OpenHubError, SpecExt, StartError};

use crate::support::{Ask, Counter, Network, config, hub, hub_with, id, node, until};

fn counters(range: std::ops::Range<usize>) -> impl Iterator<Item = ChildSpec> {
    range.map(|n| ChildSpec::of::<Counter>(format!("c{n}"), n as i64).unwrap())
}

#[tokio::test(start_paused = true)]
async fn children_are_started_found_called_and_stopped() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let started = hub
        .start_children(counters(0..10))
        .metadata(Metadata::new().with("tag", "even"))
        .await
        .unwrap();
    assert_eq!(started.status(), Status::Ok);
    assert_eq!(started.cids().count(), 10);
    // Lookups show the children as soon as the awaited start has returned.
    assert_eq!(hub.child(&id("c3")).pid().as_ref(), started.pids().nth(3));
    assert_eq!(hub.children().local().running(), hub.children().running());
    assert_eq!(hub.children().local().running().len(), 10);
    assert_eq!(hub.children().tagged("even").running().len(), 10);
    assert_eq!(hub.children().tagged("odd").running().len(), 0);
    assert_eq!(hub.children().lookups().len(), 10);
    let lookup = hub.child(&id("c3")).lookup().unwrap();
    assert_eq!(lookup.spec.unwrap().metadata.tag(), Some("even"));

    let pid = hub.child(&id("c3")).pid().unwrap();
    assert_eq!(hub.child(&id("c3")).typed::<Counter>().call(Ask::Add(4)).await.unwrap(), (7, pid.to_string()));
    hub.child(&id("c3")).typed::<Counter>().cast(Ask::Add(1)).await.unwrap();
    assert_eq!(
        hub.child(&id("c3"))
            .typed::<Counter>()
            .with_pid(pid.clone())
            .call(Ask::Get)
            .await
            .unwrap()
            .0,
        8
    );

    let stopped = hub.stop_children([id("c3"), id("c4")]).await.unwrap();
    assert_eq!(stopped.status(), Status::Ok);
    assert_eq!(hub.child(&id("c3")).pid(), None);
    assert_eq!(hub.child(&id("c3")).lookup(), None);
    let gone = hub.child(&id("c3")).typed::<Counter>().call(Ask::Get).await;
    assert_eq!(gone, Err(CallError::Refused(request::CallError::NotFound(id("c3")))));
    assert_eq!(hub.children().count(), 8);
}

#[tokio::test(start_paused = true)]
async fn failed_starts_report_their_reason() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let refused = ChildSpec::of::<Counter>("bad", i64::MIN).unwrap();
    let failure = hub.start_child(refused.clone()).await.unwrap().unwrap_err();
    assert!(
        matches!(&failure.reason, ChildFailure::StartFailed(why) if why == "cannot count from there"),
        "{failure:?}"
    );
    let mut unknown = ChildSpec::of::<Counter>("odd", 1).unwrap();
    unknown.kind = "clock".parse().unwrap();
    let failure = hub.start_child(unknown).await.unwrap().unwrap_err();
    let expected = "unknown kind `clock` on node `n1`, which knows: `counter`";
    assert!(matches!(&failure.reason, ChildFailure::StartFailed(why) if why == expected), "{failure:?}");

    let batch = counters(0..5).chain([refused]);
    let result = hub
        .start_children(batch)
        .on_failure(OnFailure::Rollback)
        .check_existing(false)
        .await
        .unwrap();
    assert!(result.rollback);
    until("the batch is rolled back", || hub.children().running().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_batch_gets_an_empty_result() {
    let locked = Partition::StaticQuorum { quorum_size: 2, startup_confirm: true };
    let guided = HubConfig { distribution: process_hub_typed::core::config::Distribution::Guided, ..config() };
    for config in [config(), guided, HubConfig { partition: locked, ..config() }] {
        let node = node(&Network::default(), "n1", &[]).await;
        let hub = hub_with(&node, config).await;
        let no_specs = Vec::<ChildSpec>::new;
        let no_ids = Vec::<process_hub_typed::core::id::ChildId>::new;

        let started = hub.start_children(no_specs()).await.unwrap();
        assert_eq!((started.status, started.started, started.errors), (Status::Ok, vec![], vec![]));
        let stopped = hub.stop_children(no_ids()).await.unwrap();
        assert_eq!((stopped.status, stopped.stopped, stopped.errors), (Status::Ok, vec![], vec![]));

        assert_eq!(hub.start_children(no_specs()).initiate().await, Ok(()));
        assert_eq!(hub.stop_children(no_ids()).initiate().await, Ok(()));
    }
}

/// A `main` that returns an error prints its `Debug`.
#[test]
fn an_error_from_main_prints_its_sentence_and_its_causes() {
    fn printed(error: impl Into<Box<dyn std::error::Error>>) -> String {
        format!("{:?}", error.into())
    }

    let locked = StartError::from(request::StartError::Locked(config().id));
    assert_eq!(printed(locked.clone()), locked.to_string());
    let bad_name = HubId::new("").unwrap_err();
    assert_eq!(printed(bad_name.clone()), bad_name.to_string());
    assert_eq!(printed(process_hub_typed::Closed), "this node was shut down: start a new one");

    #[derive(Debug, thiserror::Error)]
    #[error("no interface")]
    struct NoInterface(#[source] std::io::Error);

    let source = std::io::Error::other(NoInterface(std::io::Error::other("the cable is loose")));
    assert_eq!(
        printed(process_hub_typed::StartNodeError::Listen { addr: "n1".into(), source }),
        "cannot listen at n1: no interface; choose an address of this machine and a port that is free: the cable is loose"
    );
}

#[tokio::test(start_paused = true)]
async fn panics_fail_the_call_and_restart() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let pid = hub
        .start_child(ChildSpec::of::<Counter>("c", 5).unwrap())
        .await
        .unwrap()
        .unwrap();

    let result = hub.child(&id("c")).typed::<Counter>().call(Ask::Panic).await;
    let Err(CallError::Refused(request::CallError::Failed(_, why))) = result else { panic!("{result:?}") };
    assert_eq!(why, "panicked: asked to");

    until("it is back", || hub.child(&id("c")).pid().is_some_and(|new| new != pid)).await;
    assert_eq!(hub.child(&id("c")).typed::<Counter>().call(Ask::Get).await.unwrap().0, 5);

    let stale = hub
        .child(&id("c"))
        .typed::<Counter>()
        .with_pid(pid.clone())
        .call(Ask::Get)
        .await;
    assert_eq!(stale, Err(CallError::Refused(request::CallError::NotFound(id("c")))));

    let temporary = ChildSpec::of::<Counter>("t", 5).unwrap().restart(Restart::Temporary);
    hub.start_child(temporary).await.unwrap().unwrap();
    let _ = hub.child(&id("t")).typed::<Counter>().call(Ask::Panic).await;
    until("it is gone for good", || hub.child(&id("t")).lookup().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_message_of_another_type_is_an_error() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    hub.start_children(counters(0..1)).await.unwrap();

    let bytes = vec![99, 1, 2].into();
    let refused = hub
        .child(&id("c0"))
        .raw()
        .with_timeout(Duration::from_secs(1))
        .call(bytes)
        .await;

    let error = refused.unwrap_err();
    assert!(error.is_undecodable() && !error.may_have_been_handled(), "{error}");
    let CallError::Refused(request::CallError::Failed(_, why)) = error else { panic!("{error:?}") };
    assert!(why.starts_with("the message does not fit kind `counter`"));

    // A child that fails with the reason of another child has handled its own message.
    assert!(request::CallError::Failed(id("proxy"), why).may_have_been_handled());
}

#[test]
fn the_mark_of_an_undecodable_message_is_pinned_and_survives_a_long_reason() {
    let reason = |problem: &str| request::CallError::undecodable_reason(&id("c"), "game", problem);
    assert_eq!(
        reason("no such method"),
        "the message does not fit kind `game`: no such method; `c` has not handled it"
    );

    let long = reason(&"é".repeat(2_000));
    assert!(long.len() <= process_hub_typed::ChildError::MAX_LEN);
    assert!(request::CallError::Failed(id("c"), long).is_undecodable());
}

#[tokio::test(start_paused = true)]
async fn dropping_a_start_cancels_only_the_wait() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let start = std::future::IntoFuture::into_future(hub.start_children(counters(0..10)));
    let cut = tokio::time::timeout(Duration::ZERO, start).await;
    assert!(cut.is_err());
    until("they run all the same", || hub.children().running().len() == 10).await;
}

#[tokio::test(start_paused = true)]
async fn event_streams_report_hooks_and_lag() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let mut events = hub.events();
    hub.start_children(counters(0..1)).await.unwrap();

    let mut keys = Vec::new();
    while let Some(event) = events.try_next() {
        if let HubEvent::Hook(event) = event {
            keys.push(event.key());
        }
    }
    assert_eq!(keys, ["pre_children_start", "post_children_start", "child_registered"]);

    hub.start_children(counters(1..3_000)).await.unwrap();
    assert!(matches!(events.next().await, Some(HubEvent::Lagged(1..))));
}

#[tokio::test(start_paused = true)]
async fn duplicate_hubs_and_kinds_are_refused() {
    let node = node(&Network::default(), "n1", &[]).await;
    let opened = hub(&node).await;
    let config = || HubConfig::new(HubId::new("demo").unwrap());
    let again = node.hub(config()).start().await;
    assert_eq!(again.unwrap_err(), OpenHubError::AlreadyOpen(config().id));

    let twice = node.hub(config()).child::<Counter>().child::<Counter>().start().await;
    assert!(matches!(twice, Err(OpenHubError::DuplicateKind(_))));
    assert_eq!(node.get_hub(opened.id()).unwrap().id(), opened.id());
    assert_eq!(node.hubs().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn operations_fail_after_a_shutdown() {
    let network = Network::default();
    let first = node(&network, "n1", &[]).await;
    let hub = hub(&first).await;
    hub.start_children(counters(0..3)).await.unwrap();

    let mut events = hub.events();
    first.shutdown().await;
    assert!(!first.is_alive() && !hub.is_alive());
    assert!(matches!(hub.start_children(counters(3..4)).await, Err(StartError::Closed(_))));
    assert!(matches!(hub.child(&id("c0")).typed::<Counter>().call(Ask::Get).await, Err(CallError::Closed(_))));

    while events.try_next().is_some() {}
    // The node's address is free again.
    node(&network, "n1", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn hubs_are_locked_before_their_first_quorum() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub_with(
        &node,
        HubConfig {
            partition: Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true },
            ..config()
        },
    )
    .await;
    assert!(hub.is_locked());

    let refused = hub.start_children(counters(0..1)).await.unwrap_err();
    assert!(matches!(refused, StartError::Refused(request::StartError::Locked(_))), "{refused}");
    assert!(hub.child(&id("c0")).lookup().is_none());
    assert!(hub.children().running().stale && hub.children().tagged("any").running().stale);
}

/// Handles messages without a pause, and counts them.
#[derive(Debug)]
struct Busy;

static HANDLED: AtomicUsize = AtomicUsize::new(0);

impl Child for Busy {
    const KIND: &'static str = "busy";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Busy)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {
        HANDLED.fetch_add(1, Ordering::SeqCst);
    }
}

/// Regression: the node, and with it all callers and other children, waited until a child had emptied its mailbox.
#[tokio::test(start_paused = true)]
async fn busy_children_do_not_starve_the_driver() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(config()).child::<Busy>().start().await.unwrap();
    hub.start_child(ChildSpec::of::<Busy>("c", ()).unwrap()).await.unwrap().unwrap();

    let callers = (0..40).map(|_| {
        let hub = hub.clone();
        tokio::spawn(async move {
            hub.child(&id("c")).typed::<Busy>().call(()).await.unwrap();
            HANDLED.load(Ordering::SeqCst)
        })
    });

    let callers: Vec<_> = callers.collect();
    let mut seen = Vec::new();
    for caller in callers {
        seen.push(caller.await.unwrap());
    }
    assert!(seen[0] < 5, "the first was answered when {} had been handled", seen[0]);
}
