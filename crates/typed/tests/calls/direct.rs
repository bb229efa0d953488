//! Messages to a child on the caller's own node bypass the driver, but have the same guarantees as messages that go
//! through it.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{Closed, NodeHandle, Partition};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Ask, Counter, Network, cluster_of, config, id, moves, node, until};

struct Probe(u32);

#[derive(Serialize, Deserialize)]
enum Do {
    /// Replies 1 if the flag is still set. Encoding skips the flag, so 1 means that the message was sent directly.
    Flag(#[serde(skip)] bool),
    /// Increments the count only if it equals this number, so a message out of order stops the counting.
    Count(u32),
    Sleep(u64),
    Panic,
}

impl Child for Probe {
    const KIND: &'static str = "probe";
    type Args = ();
    type Message = Do;
    type Reply = u32;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Probe(0))
    }

    async fn handle(&mut self, message: Do, ctx: &mut Context<Self>) -> u32 {
        match message {
            Do::Flag(flag) => return flag.into(),
            Do::Count(count) => self.0 += u32::from(count == self.0),
            Do::Sleep(seconds) => ctx.sleep(Duration::from_secs(seconds)).await,
            Do::Panic => panic!("asked to"),
        }

        self.0
    }
}

async fn is_direct(child: &ChildRef<Probe>) -> bool {
    child.call(Do::Flag(true)).await.unwrap();
    child.call(Do::Flag(true)).await == Ok(1)
}

async fn routed() -> (NodeHandle, Hub, ChildRef<Probe>) {
    let (node, hub) = cluster_of::<Probe>(&Network::default(), 1, config()).await.remove(0);
    let child = hub.get_or_start("p", ()).await.unwrap();
    assert!(is_direct(&child).await);
    (node, hub, child)
}

#[tokio::test(start_paused = true)]
async fn direct_messages_arrive_in_order() {
    let (node, _, child) = routed().await;
    let before = node.stats().inputs;

    // Send more casts than the mailbox holds, without a pause.
    for count in 0..5_000 {
        child.cast(Do::Count(count)).await.unwrap();
    }
    assert_eq!(child.call(Do::Count(5_000)).await, Ok(5_001));
    assert_eq!(node.stats().inputs, before);
}

#[tokio::test(start_paused = true)]
async fn direct_messages_can_be_disabled() {
    let builder = node(&Network::default(), "n1", &[]).await.hub(config()).child::<Probe>();
    let hub = builder.direct_messages(false).start().await.unwrap();
    assert!(!is_direct(&hub.get_or_start("p", ()).await.unwrap()).await);
}

#[tokio::test(start_paused = true)]
async fn direct_calls_time_out_on_time() {
    let (_, _, child) = routed().await;
    for timeout in [700, 10, 101, 5_000].map(Duration::from_millis) {
        let began = Instant::now();
        let result = child.clone().with_timeout(timeout).call(Do::Sleep(60)).await;
        assert_eq!((result, began.elapsed()), (Err(CallRefusal::Timeout(id("p")).into()), timeout));
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_rejects_calls() {
    let (node, _, child) = routed().await;
    for _ in 0..1_025 {
        child.cast_or_drop(Do::Sleep(60)).await.unwrap();
    }
    assert_eq!(child.call(Do::Count(0)).await, Err(CallRefusal::Overloaded(id("p")).into()));
    assert_eq!(node.stats().mailbox_full, 1);
}

#[tokio::test(start_paused = true)]
async fn queued_calls_survive_a_panic() {
    let (_, _, child) = routed().await;
    let (panicked, behind) = tokio::join!(child.call(Do::Panic), child.call(Do::Count(0)));
    assert_eq!(panicked, Err(CallRefusal::Failed(id("p"), "panicked: asked to".into()).into()));
    assert_eq!(behind, Ok(1));
    assert!(is_direct(&child).await);
}

#[tokio::test(start_paused = true)]
async fn kills_distinguish_handled_from_queued_calls() {
    let (_, hub, child) = routed().await;
    let child = child.with_timeout(Duration::from_secs(30));
    let stop = async {
        sleep(Duration::from_secs(1)).await;
        hub.stop_child(id("p")).await.unwrap().unwrap();
    };
    let (seen, unseen, ()) = tokio::join!(child.call(Do::Sleep(60)), child.call(Do::Count(0)), stop);
    assert_eq!(seen, Err(CallRefusal::Gone(id("p")).into()));
    assert_eq!(unseen, Err(CallRefusal::NotFound(id("p")).into()));
    assert_eq!([seen, unseen].map(|failed| failed.unwrap_err().may_have_been_handled()), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn calls_end_with_the_node() {
    let (node, _, child) = routed().await;
    let (first, second, ()) = tokio::join!(child.call(Do::Sleep(60)), child.call(Do::Count(0)), node.shutdown());
    assert_eq!((first, second), (Err(Closed.into()), Err(Closed.into())));
    assert_eq!(child.cast(Do::Count(0)).await, Err(Closed.into()));
}

#[tokio::test(start_paused = true)]
async fn a_message_of_another_kind_is_rejected() {
    let (_, hub, _) = routed().await;
    let error = hub
        .child(&id("p"))
        .typed::<Counter>()
        .call(Ask::Get)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("is of kind `probe`"), "{error}");
}

/// Another kind with the messages of [`Probe`].
struct Twin;

impl Child for Twin {
    const KIND: &'static str = "twin";
    type Args = ();
    type Message = Do;
    type Reply = u32;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Twin)
    }

    async fn handle(&mut self, _: Do, _: &mut Context<Self>) -> u32 {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn a_handle_runs_no_method_of_another_kind() {
    let nodes = cluster_of::<Probe>(&Network::default(), 2, config()).await;
    for (_, hub) in &nodes {
        let probe = hub.get_or_start::<Probe>("p", ()).await.unwrap();
        until("this node knows the instance", || probe.pid().is_some()).await;
        let twin = hub.child_ref::<Twin>("p").unwrap();
        let twins = [twin.clone(), twin.clone().with_pid(probe.pid().unwrap()), ChildRef::with_backpressure(twin)];

        // The later rounds find open routes.
        for _ in 0..3 {
            for twin in &twins {
                for error in [twin.call(Do::Count(0)).await.unwrap_err(), twin.cast(Do::Count(0)).await.unwrap_err()] {
                    assert!(matches!(error, process_hub_typed::CallError::OtherKind { .. }), "{error}");
                    assert!(!error.may_have_been_handled());
                }
            }
            assert_eq!(probe.call(Do::Count(9)).await, Ok(0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn direct_routes_close_with_the_quorum() {
    let partition: Partition = "static:2:startup_confirm=false".parse().unwrap();
    let mut nodes = cluster_of::<Probe>(&Network::default(), 2, HubConfig { partition, ..config() }).await;
    let host = nodes[0].1.get_or_start::<Probe>("p", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(node, _)| node.member().node != host);

    let hub = &nodes[0].1;
    let child = nodes[0].1.child_ref("p").unwrap();
    sleep(Duration::from_secs(30)).await;
    assert!(is_direct(&child).await);

    nodes[1].0.shutdown().await;
    until("the hub is locked", || hub.is_locked()).await;
    assert_eq!(child.call(Do::Count(0)).await, Err(CallRefusal::Locked(hub.id().clone()).into()));
}

#[tokio::test(start_paused = true)]
async fn random_moves_lose_no_message_and_repeat_none() {
    for seed in 0..4 {
        for migration in [Migration::hot_swap().without_handover(), Migration::cold_swap().without_handover()] {
            assert_eq!(moves::lost_notes(migration.clone(), seed).await, 0, "seed {seed}, {migration}");
        }
    }
}
