//! Monitors, addresses in messages, and events as a stream.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use process_hub_typed::__private::layer;
use process_hub_typed::core::hook::HookEvent;
use process_hub_typed::prelude::*;
use process_hub_typed::{ChildAddress, EndReason, HubEvent, MonitorError};
use tokio::time::sleep;

use crate::support::{Ask, Counter, Network, cluster, cluster_with, config, id};

const SECOND: Duration = Duration::from_secs(1);

/// Increments and watches each counter that it is sent. Replies with the ends so far.
struct Watcher(Vec<EndReason>);

impl Child for Watcher {
    const KIND: &'static str = "watcher";
    type Args = ();
    type Message = Option<ChildAddress<Counter>>;
    type Reply = Vec<EndReason>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(Vec::new()))
    }

    async fn handle(&mut self, counter: Self::Message, ctx: &mut Context<Self>) -> Vec<EndReason> {
        if let Some(counter) = counter {
            let counter = counter.open(ctx.hub()).unwrap();
            counter.call(Ask::Add(1)).await.unwrap();
            ctx.monitor(&counter, |watcher, reason, _| watcher.0.push(reason.unwrap()));
        }
        self.0.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_on_any_node_learns_of_a_failure_and_of_a_stop() {
    for (_, hub) in &cluster(&Network::slow(Duration::from_millis(2)), 3).await {
        assert_eq!(hub.monitor(&id("c")).await.err(), Some(MonitorError::NotRunning(id("c"))));
        let child = hub.get_or_start::<Counter>("c", 0).await.unwrap();
        let mut monitor = hub.monitor(child.id()).await.unwrap();
        drop(hub.monitor(child.id()).await.unwrap());
        sleep(SECOND * 5).await;
        assert_eq!((&mut monitor).now_or_never(), None);
        child.cast(Ask::Panic).await.unwrap();
        assert_eq!((&mut monitor).await, EndReason::Failed("panicked: asked to".into()));
        assert_ne!(child.pid().as_ref(), Some(monitor.pid()));

        let pid = child.call(Ask::Where).await.unwrap().1.parse().unwrap();
        hub.stop_child(id("c")).await.unwrap().unwrap();
        assert_eq!(hub.monitor_pid(child.id(), pid).await.unwrap().await, EndReason::Stopped);
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_is_a_move_and_a_shutdown_is_a_loss() {
    let [hot, cold] = [Migration::hot_swap, Migration::cold_swap];
    for migration in [hot(), cold(), hot().with_handover(), cold().with_handover()] {
        let mut nodes =
            cluster_with(&Network::slow(Duration::from_millis(2)), 3, HubConfig { migration, ..config() }).await;
        for expected in [EndReason::Moved, EndReason::Lost] {
            sleep(SECOND * 5).await;
            let pid = nodes[0].1.get_or_start::<Counter>("c", 0).await.unwrap().pid().unwrap();
            let (host, hub) = nodes.remove(nodes.iter().position(|(_, hub)| hub.member().node == pid.node).unwrap());
            let local = hub.monitor_pid(&id("c"), pid.clone()).await.unwrap();
            let remote = nodes[0].1.monitor_pid(&id("c"), pid).await.unwrap();
            match expected {
                EndReason::Moved => _ = host.leave(SECOND * 30).await.unwrap(),
                _ => host.shutdown().await,
            }
            assert_eq!([local.await, remote.await], [expected.clone(), expected]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_calls_and_watches_an_address_from_another_hub() {
    let nodes = cluster(&Network::default(), 2).await;
    let other = nodes[1]
        .0
        .hub(HubConfig::new(HubId::new("other").unwrap()))
        .direct_messages(false);
    let watcher = other
        .child::<Watcher>()
        .start()
        .await
        .unwrap()
        .get_or_start::<Watcher>("w", ())
        .await
        .unwrap();

    let counter = nodes[0].1.get_or_start::<Counter>("c", 0).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(watcher.call(Some((&counter).into())).await, Ok(vec![]));
    assert_eq!(counter.call(Ask::Get).await.unwrap().0, 1);

    nodes[0].1.stop_child(id("c")).await.unwrap().unwrap();
    sleep(SECOND * 5).await;
    assert_eq!(watcher.call(None).await, Ok(vec![EndReason::Stopped]));
    let unknown = CallRefusal::UnknownHub(HubId::new("other").unwrap());
    assert_eq!(ChildAddress::from(&watcher).open(&nodes[0].1).err(), Some(unknown.into()));
}

#[tokio::test(start_paused = true)]
async fn an_address_keeps_its_written_form_and_its_pid() {
    let (_node, hub) = cluster(&Network::default(), 1).await.remove(0);
    let child = hub
        .get_or_start::<Counter>("c", 0)
        .await
        .unwrap()
        .with_pid("n1/2/3".parse().unwrap());
    let written = r#"{"hub":"demo","id":"c","pid":{"node":"n1","boot":2,"sequence":3}}"#;
    assert_eq!(serde_json::to_string(&ChildAddress::from(&child)).unwrap(), written);

    let read: ChildAddress<Counter> = layer::decode(&layer::encode(&ChildAddress::from(&child), 999).unwrap()).unwrap();
    assert_eq!(read.open(&hub).unwrap().call(Ask::Get).await, Err(CallRefusal::NotFound(id("c")).into()));
}

#[tokio::test(start_paused = true)]
async fn the_stream_has_the_same_events_and_ends_with_the_node() {
    let (node, hub) = cluster(&Network::default(), 1).await.remove(0);
    let streamed = tokio::spawn(hub.events().collect::<Vec<_>>());
    let mut plain = hub.events();

    for name in ["a", "b"] {
        sleep(SECOND).await;
        hub.get_or_start::<Counter>(name, 0).await.unwrap();
    }
    node.shutdown().await;

    let streamed = streamed.await.unwrap();
    assert_eq!(
        streamed
            .iter()
            .filter(|it| matches!(it, HubEvent::Hook(HookEvent::ChildRegistered { .. })))
            .count(),
        2
    );
    assert_eq!(streamed, Vec::from_iter(std::iter::from_fn(|| plain.try_next())));
}
