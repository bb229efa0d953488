//! Hook handlers: registration before and after the hub starts, order, cancellation, and isolation of their failures.

#[path = "../../../../fuzz/bodies/hooks.rs"]
mod any_order;

use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Redundancy};
use process_hub_typed::core::hook::{HookEvent, HookKind};
use process_hub_typed::core::id::HubId;
use process_hub_typed::core::spec::{ChildSpec, MetaValue, Metadata};
use process_hub_typed::{HookError, HookHandler, Hub, HubEvent, NodeHandle, OpenHubError, SpecExt};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::support::notes::Notes;
use crate::support::{self, Ask, Counter, Network, cluster, cluster_of, id, node, until};

impl Notes {
    /// A handler that logs its id and the event's key.
    fn handler(&self, id: &str) -> HookHandler {
        let notes = self.clone();
        let name = id.to_owned();
        HookHandler::new(id, move |_, event: HookEvent| {
            let notes = notes.clone();
            let name = name.clone();
            async move { notes.add(format!("{name} {}", event.key())) }
        })
    }

    fn alter(&self, id: &str) -> HookHandler {
        let notes = self.clone();
        let name = id.to_owned();
        HookHandler::alter(id, move |_, mut spec: ChildSpec| {
            let notes = notes.clone();
            let name = name.clone();
            async move {
                notes.add(format!("{name} child_data_alter"));
                let before = match spec.metadata.get("by") {
                    Some(MetaValue::Text(text)) => text.to_string(),
                    _ => String::new(),
                };
                spec.metadata = spec.metadata.with("by", &(before + &name));
                spec
            }
        })
    }
}

fn counter(name: &str) -> ChildSpec {
    ChildSpec::of::<Counter>(name, 0).unwrap()
}

fn config() -> HubConfig {
    HubConfig::new(HubId::new("demo").unwrap())
}

async fn one_node() -> (NodeHandle, Hub) {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = support::hub(&node).await;
    (node, hub)
}

#[tokio::test(start_paused = true)]
async fn handlers_run_by_priority_and_then_as_registered() {
    let (_node, hub) = one_node().await;
    let notes = Notes::default();
    let kind = HookKind::ChildRegistered;
    hub.hooks()
        .register(kind, [notes.handler("b"), notes.handler("first").priority(5)])
        .await
        .unwrap();

    hub.hooks()
        .register(kind, [notes.handler("a"), notes.handler("last").priority(-5)])
        .await
        .unwrap();

    let listed: Vec<_> = hub.hooks().list().into_iter().map(|info| (info.id, info.priority)).collect();
    assert_eq!(listed, [("first".into(), 5), ("b".into(), 0), ("a".into(), 0), ("last".into(), -5)]);

    hub.start_child(counter("c")).await.unwrap().unwrap();
    until("all have run", || notes.all().len() == 4).await;
    assert_eq!(notes.all(), ["first", "b", "a", "last"].map(|name| format!("{name} child_registered")));
}

#[tokio::test(start_paused = true)]
async fn start_hooks_run_in_the_reference_order() {
    let (_node, hub) = one_node().await;
    let notes = Notes::default();
    for kind in [HookKind::ChildRegistered, HookKind::PostChildrenStart, HookKind::PreChildrenStart] {
        hub.hooks().register(kind, [notes.handler("h")]).await.unwrap();
    }

    hub.hooks()
        .register(HookKind::ChildDataAlter, [notes.alter("h")])
        .await
        .unwrap();
    hub.start_child(counter("c")).await.unwrap().unwrap();
    until("all have run", || notes.all().len() == 4).await;

    let order = ["pre_children_start", "child_data_alter", "post_children_start", "child_registered"];
    assert_eq!(notes.all(), order.map(|key| format!("h {key}")));
}

#[tokio::test(start_paused = true)]
async fn cancelled_handlers_no_longer_run() {
    let (_node, hub) = one_node().await;
    let notes = Notes::default();
    let kind = HookKind::ChildRegistered;
    hub.hooks().cancel(kind, ["nobody"]).await.unwrap();
    hub.hooks()
        .register(kind, [notes.handler("a"), notes.handler("b")])
        .await
        .unwrap();

    hub.start_child(counter("c1")).await.unwrap().unwrap();
    until("both have run", || notes.all().len() == 2).await;
    hub.hooks().cancel(kind, ["a", "nobody"]).await.unwrap();
    hub.start_child(counter("c2")).await.unwrap().unwrap();
    until("the other has run", || notes.all().len() == 3).await;
    assert_eq!(notes.all()[2], "b child_registered");
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_id_refuses_the_whole_group() {
    let (_node, hub) = one_node().await;
    let notes = Notes::default();
    let kind = HookKind::ChildRegistered;
    hub.hooks().register(kind, [notes.handler("a")]).await.unwrap();

    let refused = hub.hooks().register(kind, [notes.handler("b"), notes.handler("a")]).await;
    assert_eq!(refused, Err(HookError::AlreadyRegistered { kind, ids: vec!["a".into()] }));
    assert_eq!(hub.hooks().list().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn handlers_of_the_builder_miss_nothing() {
    let node = node(&Network::default(), "n1", &[]).await;
    let notes = Notes::default();
    let twice = [notes.handler("a"), notes.handler("a")];
    let refused = node.hub(config()).hook_handlers(HookKind::PreNodeJoin, twice).start().await;
    assert!(matches!(refused, Err(OpenHubError::Hook(HookError::AlreadyRegistered { .. }))), "{refused:?}");

    let hub = node
        .hub(config())
        .child::<Counter>()
        .hook_handlers(HookKind::PreNodeJoin, [notes.handler("a")])
        .hook_handlers(HookKind::ChildDataAlter, [notes.alter("a")])
        .hook_handlers(HookKind::ChildRegistered, [notes.handler("a")])
        .static_children([counter("s")])
        .start()
        .await
        .unwrap();

    until("the static child runs", || hub.child(&id("s")).pid().is_some()).await;
    until("all handlers have run", || notes.all().len() == 3).await;
    assert_eq!(notes.all(), ["pre_node_join", "child_data_alter", "child_registered"].map(|key| format!("a {key}")));
}

#[tokio::test(start_paused = true)]
async fn failing_handlers_are_reported_without_blocking() {
    let (node, hub) = one_node().await;
    let notes = Notes::default();
    let mut events = hub.events();
    let panics = HookHandler::new("panics", |_, _| async { panic!("no") }).priority(3);

    let panics_at_once = HookHandler::new("at once", |_, _| -> std::future::Ready<()> { panic!("never") }).priority(2);
    let hangs = HookHandler::new("hangs", |_, _| std::future::pending())
        .timeout(Duration::from_secs(1))
        .priority(1);
    let kind = HookKind::ChildRegistered;
    hub.hooks()
        .register(kind, [panics, panics_at_once, hangs, notes.handler("last")])
        .await
        .unwrap();
    hub.start_child(counter("c")).await.unwrap().unwrap();

    // The hub keeps serving while the handlers run.
    hub.child(&id("c")).typed::<Counter>().call(Ask::Add(1)).await.unwrap();
    assert_eq!(notes.all(), [""; 0]);

    until("the last one has run", || notes.all().len() == 1).await;
    let mut failed = Vec::new();
    while let Some(event) = events.try_next() {
        if let HubEvent::HandlerFailed { id, why, .. } = event {
            failed.push((id, why));
        }
    }

    let words = [("panics", "panicked: no"), ("at once", "panicked: never"), ("hangs", "it took longer than 1s")];
    assert_eq!(failed, words.map(|(id, why)| (id.into(), why.into())));
    assert_eq!(node.stats().hook_handlers_failed, 3);
}

#[tokio::test(start_paused = true)]
async fn alter_handlers_chain_without_changing_declared_specs() {
    let (_node, hub) = one_node().await;
    let notes = Notes::default();
    let swaps = HookHandler::alter("swaps", |_, _| async { counter("another") }).priority(1);
    let panics = HookHandler::alter("panics", |_, _| async { panic!("no") }).priority(2);
    let kind = HookKind::ChildDataAlter;
    hub.hooks()
        .register(kind, [notes.alter("x"), notes.alter("y"), swaps, panics])
        .await
        .unwrap();

    let seen = Notes::default();
    let altered = seen.clone();
    let watch = HookHandler::alter("watch", move |_, spec: ChildSpec| {
        altered.add(format!("{:?}", spec.metadata.get("by")));
        async { spec }
    });
    hub.hooks().register(kind, [watch.priority(-1)]).await.unwrap();

    hub.start_children([counter("c")])
        .metadata(Metadata::new().with("tag", "t"))
        .await
        .unwrap();
    assert_eq!(seen.all(), [r#"Some(Text("xy"))"#]);
    let declared = hub.child(&id("c")).lookup().unwrap().spec.unwrap();
    assert_eq!((declared.metadata.tag(), declared.metadata.get("by")), (Some("t"), None));

    // A hanging handler delays the start until its timeout; then the start continues without it.
    let hangs = HookHandler::alter("hangs", |_, _| std::future::pending()).timeout(Duration::from_secs(2));
    hub.hooks().register(kind, [hangs]).await.unwrap();
    hub.start_child(counter("d")).await.unwrap().unwrap();
    hub.hooks()
        .cancel(kind, ["x", "y", "swaps", "panics", "watch", "hangs"])
        .await
        .unwrap();
    hub.start_child(counter("e")).await.unwrap().unwrap();
    assert_eq!(seen.all().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn alter_handlers_see_the_nodes_of_all_copies() {
    let config = HubConfig { redundancy: Redundancy::replication(2), ..config() };
    let nodes = cluster_of::<Counter>(&Network::default(), 3, config).await;
    let notes = Notes::default();
    for (_, hub) in &nodes {
        let notes = notes.clone();
        let alter = HookHandler::alter_with_nodes("rank", move |hub: Hub, spec: ChildSpec, nodes| {
            notes.add(format!("{nodes:?}"));
            let rank = nodes.iter().position(|node| *node == hub.member().node).unwrap();
            async move { ChildSpec::of::<Counter>(spec.id, rank as i64 + 1).unwrap() }
        });
        hub.hooks().register(HookKind::ChildDataAlter, [alter]).await.unwrap();
    }

    nodes[0].1.start_child(counter("c")).await.unwrap().unwrap();
    let owners = nodes[0].1.operator().explain(&id("c")).await.unwrap().owners;
    assert_eq!((owners.len(), notes.all()), (2, vec![format!("{owners:?}"); 2]));
    let (rank, pid) = nodes[0].1.child(&id("c")).typed::<Counter>().call(Ask::Get).await.unwrap();
    assert!(pid.contains(owners[rank as usize - 1].as_str()), "{pid} has started from {rank}");
}

#[tokio::test(start_paused = true)]
async fn users_dispatch_their_own_events_and_the_hubs() {
    #[derive(Clone)]
    struct Paid(u32);
    #[derive(Clone)]
    struct Shipped;

    let (node, hub) = one_node().await;
    let notes = Notes::default();
    let paid = |id: &'static str| {
        let notes = notes.clone();
        HookHandler::custom(id, move |_, Paid(cents)| {
            notes.add(format!("{id} {cents}"));
            async {}
        })
    };
    let hangs = HookHandler::custom("hangs", |_, _: Paid| std::future::pending());
    let nested =
        HookHandler::custom("nested", |hub: Hub, _: Shipped| async move { hub.hooks().dispatch(Paid(2)).await });
    let handlers = [paid("b"), paid("a").priority(2), hangs.priority(1), nested];
    hub.hooks().register(HookKind::Custom, handlers).await.unwrap();
    hub.hooks().dispatch(Paid(1)).await;
    assert_eq!(notes.all(), ["a 1", "b 1"]);
    assert_eq!(node.stats().hook_handlers_failed, 1);
    hub.hooks().cancel(HookKind::Custom, ["hangs", "a"]).await.unwrap();
    hub.hooks().dispatch(Shipped).await;
    assert_eq!(notes.all()[2..], ["b 2"]);

    let mut events = hub.events();
    hub.hooks().register(HookKind::QuorumLost, [notes.handler("h")]).await.unwrap();
    hub.hooks().dispatch(HookEvent::QuorumLost { members: 1, needed: None }).await;
    assert_eq!(notes.all()[3..], ["h quorum_lost"]);
    assert!(events.try_next().is_none() && !hub.is_locked());

    for (kind, handler) in [(HookKind::Custom, notes.handler("x")), (HookKind::QuorumLost, paid("x"))] {
        assert_eq!(hub.hooks().register(kind, [handler]).await, Err(HookError::WrongKind { kind, id: "x".into() }));
    }
}

#[tokio::test(start_paused = true)]
async fn restart_hooks_run_on_every_node() {
    let nodes = cluster(&Network::default(), 3).await;
    let logs: Vec<Notes> = nodes.iter().map(|_| Notes::default()).collect();
    for ((_, hub), notes) in nodes.iter().zip(&logs) {
        hub.hooks()
            .register(HookKind::ChildPidUpdated, [notes.handler("h")])
            .await
            .unwrap();
    }

    let hub = &nodes[0].1;
    let pid = hub.start_child(counter("c")).await.unwrap().unwrap();
    hub.child(&id("c")).typed::<Counter>().call(Ask::Panic).await.unwrap_err();
    until("it is back", || hub.child(&id("c")).pid().is_some_and(|new| new != pid)).await;
    until("all handlers have run", || logs.iter().all(|notes| notes.all() == ["h child_pid_updated"])).await;
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_hook_runs_once() {
    for leaves in [true, false] {
        let (node, hub) = one_node().await;
        let notes = Notes::default();
        hub.hooks()
            .register(HookKind::CoordinatorShutdown, [notes.handler("h")])
            .await
            .unwrap();

        if leaves {
            node.leave(Duration::from_secs(5)).await.unwrap();
        } else {
            node.shutdown().await;
        }

        until("the handler has run", || !notes.all().is_empty()).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(notes.all(), ["h coordinator_shutdown"]);
        let closed = hub.hooks().register(HookKind::PreNodeJoin, []).await;
        assert!(matches!(closed, Err(HookError::Closed(_))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(crate::size(15, 200)) })]

    #[test]
    fn changing_handlers_match_a_reference_model(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let (_node, hub) = one_node().await;
            any_order::run(&hub, &bytes, true, counter).await;
        });
    }
}

/// Regression: a panic while dropping a cancelled or refused handler ended the node's driver.
#[tokio::test(start_paused = true)]
async fn handler_drop_panics_are_contained() {
    struct PanicsOnDrop;

    impl Drop for PanicsOnDrop {
        fn drop(&mut self) {
            panic!("not here");
        }
    }

    let handler = |id: &str| {
        let touchy = PanicsOnDrop;
        HookHandler::new(id, move |_, _| {
            let _held = &touchy;
            std::future::ready(())
        })
    };
    let (node, hub) = one_node().await;
    hub.start_child(counter("c")).await.unwrap().unwrap();

    let kind = HookKind::ChildRegistered;
    hub.hooks().register(kind, [handler("a")]).await.unwrap();
    assert!(hub.hooks().register(kind, [handler("a")]).await.is_err());

    hub.hooks().cancel(kind, ["a"]).await.unwrap();
    assert!(node.is_alive());
    hub.child(&id("c")).typed::<Counter>().call(Ask::Add(1)).await.unwrap();
}
