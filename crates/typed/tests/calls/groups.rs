//! Tests of sending one message to all children that have a given tag.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{Gathered, Group, GroupError, Metadata, MetadataChange, NodeHandle};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Counter, Network, config, id, node, until};

const SECOND: Duration = Duration::from_secs(1);

/// How many sensors are reading now, and the most that ever read at once.
#[derive(Default)]
struct Busy(AtomicUsize, AtomicUsize);

/// A sensor whose reading takes `millis` milliseconds, or panics if that is `None`.
struct Sensor {
    millis: Option<u64>,
    value: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Add(u64);
/// Asks for a reading. On the named node, if any, the reading never ends.
#[derive(Clone, Serialize, Deserialize)]
struct Read(Option<String>);

process_hub_typed::messages! {
    #[derive(Clone)]
    enum Request -> Response for Sensor {
        add(Add) -> ();
        read(Read) -> u64;
    }
}

impl Sensor {
    async fn add(&mut self, Add(amount): Add, _: &mut Context<Self>) {
        self.value += amount;
    }

    async fn read(&mut self, Read(silent): Read, ctx: &mut Context<Self>) -> u64 {
        if silent.as_deref() == Some(ctx.pid().node.as_str()) {
            std::future::pending::<()>().await;
        }

        let busy = ctx.resource::<Arc<Busy>>().unwrap();
        busy.1.fetch_max(busy.0.fetch_add(1, SeqCst) + 1, SeqCst);
        ctx.sleep(Duration::from_millis(self.millis.expect("a broken sensor"))).await;
        busy.0.fetch_sub(1, SeqCst);
        self.value
    }
}

impl Child for Sensor {
    const KIND: &'static str = "sensor";
    /// The milliseconds that a reading takes, and the milliseconds that the child's start takes.
    type Args = (Option<u64>, u64);
    type Message = Request;
    type Reply = Response;

    async fn start((millis, start): Self::Args, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.sleep(Duration::from_millis(start)).await;
        Ok(Sensor { millis, value: 0 })
    }

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        request.dispatch(self, ctx).await
    }
}

fn tagged(spec: ChildSpec, tag: &str) -> ChildSpec {
    spec.metadata(Metadata::new().with("tag", tag))
}

fn sensor(name: &str, millis: Option<u64>) -> ChildSpec {
    tagged(ChildSpec::of::<Sensor>(name, (millis, 0)).unwrap(), "hall")
}

/// Starts three nodes with `count` sensors whose readings take 10 ms. Also returns the first node's group of them.
async fn hall(count: usize) -> (Vec<(NodeHandle, Hub)>, Group<Sensor>, Arc<Busy>) {
    let network = Network::slow(Duration::from_millis(1));
    let busy = Arc::<Busy>::default();
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = node(&network, name, &["n1"]).await;
        let hub = node
            .hub(config())
            .resource(busy.clone())
            .child::<Sensor>()
            .child::<Counter>()
            .start()
            .await
            .unwrap();
        nodes.push((node, hub));
    }

    until("all are ready", || nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 3)).await;
    let hub = &nodes[0].1;
    let group = hub.children().tagged("hall").group();
    hub.start_children((0..count).map(|n| sensor(&format!("s{n}"), Some(10))))
        .await
        .unwrap();
    (nodes, group, busy)
}

fn count<T>(gathered: &Gathered<T>, wanted: &GroupError) -> usize {
    gathered.errors().filter(|(_, error)| *error == wanted).count()
}

#[tokio::test(start_paused = true)]
async fn each_child_has_its_own_result_by_the_deadline() {
    let (nodes, group, _) = hall(6).await;
    let counter = tagged(ChildSpec::of::<Counter>("counter", 0).unwrap(), "hall");
    let others =
        [sensor("slow", Some(60_000)), sensor("broken", None), tagged(sensor("far", Some(0)), "yard"), counter];
    nodes[0].1.start_children(others).await.unwrap();

    let began = Instant::now();
    // Spawned, to show that the future is `Send`.
    let read = tokio::spawn(async move { group.with_timeout(SECOND).ask(Read(None)).await })
        .await
        .unwrap();
    assert!((SECOND..SECOND + Duration::from_millis(5)).contains(&began.elapsed()));
    assert_eq!((read.results.len(), read.replies().count(), read.is_complete()), (8, 6, false));
    assert_eq!(read.results[&id("slow")], Err(GroupError::NoAnswer));
    assert!(matches!(
        read.results[&id("broken")],
        Err(GroupError::Failed(CallError::Refused(CallRefusal::Failed(..))))
    ));
    assert_eq!(read.other_kinds, [id("counter")]);
}

#[tokio::test(start_paused = true)]
async fn every_way_of_sending_reaches_each_child_once() {
    let (nodes, group, _) = hall(600).await;
    assert!(group.tell(Add(1)).await.is_complete());
    assert!(group.cast(Request::Add(Add(10))).await.is_complete());
    assert!(group.call(Request::Add(Add(100))).await.is_complete());
    let read = group.ask(Read(None)).await;
    assert_eq!(read.replies().map(|(_, value)| *value).collect::<Vec<_>>(), [111; 600]);

    let local = nodes[0].1.children().local();
    let here = local.group::<Sensor>().ask(Read(None)).await;
    assert!(here.results.len() < 600 && here.results.keys().eq(local.running().iter().map(|(id, _)| id)));
}

#[tokio::test(start_paused = true)]
async fn concurrency_is_bounded() {
    let (_nodes, group, busy) = hall(60).await;
    assert!(group.clone().with_concurrency(7).ask(Read(None)).await.is_complete());
    assert_eq!(busy.1.load(SeqCst), 7);

    let unsent = group.clone().with_timeout(Duration::ZERO).ask(Add(1)).await;
    assert_eq!(count(&unsent, &GroupError::NotSent), 60);
    let read = group.with_concurrency(0).with_timeout(Duration::MAX).ask(Read(None)).await;
    assert_eq!(read.replies().map(|(_, value)| *value).collect::<Vec<_>>(), [0; 60]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_does_not_hold_up_the_others() {
    let (nodes, group, _) = hall(90).await;
    let silent = nodes[0].1.children().copies_by_node()[&nodes[1].1.member().node];
    let read = group.with_concurrency(6).ask(Read(Some("n2".into()))).await;
    assert_eq!(read.replies().count(), 90 - silent);
    assert_eq!((count(&read, &GroupError::NoAnswer), count(&read, &GroupError::NotSent)), (6, silent - 6));
    assert_eq!(read.errors().filter(|(_, error)| error.may_have_been_handled()).count(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_child_that_is_starting_belongs_to_its_group() {
    let (nodes, group, _) = hall(1).await;
    let late = tagged(ChildSpec::of::<Sensor>("late", (Some(0), 2_000)).unwrap(), "hall");
    nodes[0].1.start_children([late]).initiate().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(nodes[0].1.child(&id("late")).pid(), None);
    assert_eq!(group.ask(Read(None)).await.replies().count(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_empty_group_is_complete_only_while_its_node_is_ready() {
    let (nodes, ..) = hall(1).await;
    let group = nodes[0].1.children().tagged("cellar").group::<Sensor>();
    assert!(group.ask(Read(None)).await.is_complete());
    nodes[0].0.shutdown().await;
    let read = group.ask(Read(None)).await;
    assert!(read.stale && !read.is_complete());
}

/// Joins the group `hall` when called, and replies with its tag and its cause at the start.
struct Joiner;

impl Child for Joiner {
    const KIND: &'static str = "joiner";
    type Args = ();
    type Message = ();
    type Reply = (Option<String>, String);

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Joiner)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> Self::Reply {
        ctx.hub()
            .child(ctx.id())
            .change_metadata(MetadataChange::new().set("tag", "hall"))
            .await
            .unwrap();
        (ctx.metadata().tag().map(str::to_owned), format!("{:?}", ctx.start_cause()))
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_changes_its_own_metadata_and_still_moves_as_the_same_child() {
    let network = Network::slow(Duration::from_millis(1));
    let mut nodes = Vec::new();
    for name in ["n1", "n2"] {
        let node = node(&network, name, &["n1"]).await;
        nodes.push((node.hub(config()).child::<Joiner>().start().await.unwrap(), node));
    }
    until("all are ready", || nodes.iter().all(|(hub, _)| hub.readiness().is_ok() && hub.members().len() == 2)).await;

    let hub = &nodes[0].0;
    let mut replies = Vec::new();
    for (name, changes) in [("plain", 0), ("changed", 2)] {
        let child = hub.get_or_start::<Joiner>(name, ()).await.unwrap();
        for _ in 0..changes {
            child.call(()).await.unwrap();
        }

        let other = nodes
            .iter()
            .map(|(hub, _)| &hub.member().node)
            .find(|it| **it != child.pid().unwrap().node);
        hub.operator().migrate(child.id(), other.unwrap(), 10 * SECOND).await.unwrap();
        replies.push(child.call(()).await.unwrap());
    }
    assert_eq!((&replies[0].0, &replies[1]), (&None, &(Some("hall".to_owned()), replies[0].1.clone())));
}

#[tokio::test(start_paused = true)]
async fn a_child_leaves_and_joins_a_group_and_keeps_its_state() {
    let (nodes, group, _) = hall(3).await;
    assert!(group.ask(Add(1)).await.is_complete());

    nodes[1]
        .1
        .child(&id("s0"))
        .change_metadata(MetadataChange::new().remove("tag"))
        .await
        .unwrap();
    assert_eq!(nodes[2].1.child(&id("s0")).metadata(), Some(Metadata::new()));
    assert!(group.ask(Add(1)).await.is_complete());

    nodes[2]
        .1
        .child(&id("s0"))
        .change_metadata(MetadataChange::new().set("tag", "hall"))
        .await
        .unwrap();
    assert_eq!(Vec::from_iter(group.ask(Read(None)).await.replies().map(|(_, value)| *value)), [1, 2, 2]);
}
