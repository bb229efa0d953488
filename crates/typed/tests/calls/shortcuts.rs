//! Calls to a child on another node bypass both drivers, but have the same guarantees as calls that go through them.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{Closed, NodeHandle, Partition};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, cluster_of, config, id, until};

struct Probe(u32);

#[derive(Serialize, Deserialize)]
enum Do {
    Get,
    /// Increments the count only if it equals this number, so a message out of order stops the counting.
    Count(u32),
    /// Increments the count after this many milliseconds.
    Work(u64),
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
            Do::Get => {}
            Do::Count(count) => self.0 += u32::from(count == self.0),
            Do::Work(millis) => {
                ctx.sleep(Duration::from_millis(millis)).await;
                self.0 += 1;
            }
            Do::Panic => panic!("asked to"),
        }

        self.0
    }
}

/// A child on one of two nodes, and the other node's handle to it.
struct Pair {
    caller: NodeHandle,
    host: NodeHandle,
    hub: Hub,
    child: ChildRef<Probe>,
}

impl Pair {
    async fn new(network: &Network, config: HubConfig) -> Self {
        let mut nodes = cluster_of::<Probe>(network, 2, config).await;
        nodes[0].1.get_or_start::<Probe>("p", ()).await.unwrap();
        sleep(Duration::from_secs(30)).await;
        let host = nodes[0].1.child(&id("p")).pid().unwrap().node;
        nodes.sort_by_key(|(node, _)| node.member().node == host);

        let (host, _) = nodes.remove(1);
        let (caller, hub) = nodes.remove(0);
        let pair = Self { caller, host, child: hub.child_ref("p").unwrap(), hub };
        assert!(pair.is_direct(&pair.child).await);

        pair
    }

    async fn plain() -> Self {
        Self::new(&Network::default(), config()).await
    }

    /// Whether calls cost the two cores less than one input each. Through the drivers, each costs four.
    async fn is_direct(&self, child: &ChildRef<Probe>) -> bool {
        let inputs = || self.caller.stats().inputs + self.host.stats().inputs;
        let before = inputs();
        for _ in 0..100 {
            child.call(Do::Get).await.unwrap();
        }
        inputs() - before < 100
    }
}

#[tokio::test(start_paused = true)]
async fn messages_keep_their_order_across_both_paths() {
    let pair = Pair::plain().await;
    // Casts and calls with a short timeout go through the caller's driver.
    let child = &pair.child;
    let hurried = pair.child.clone().with_timeout(Duration::from_millis(50));
    for at in (0..500).step_by(5) {
        let replies = tokio::join!(
            child.call(Do::Count(at)),
            child.cast(Do::Count(at + 1)),
            child.call(Do::Count(at + 2)),
            hurried.call(Do::Count(at + 3)),
            child.call(Do::Count(at + 4)),
        );
        assert_eq!(replies, (Ok(at + 1), Ok(()), Ok(at + 3), Ok(at + 4), Ok(at + 5)));
    }
    assert!(pair.is_direct(child).await);
}

#[tokio::test(start_paused = true)]
async fn calls_time_out_on_time() {
    let pair = Pair::plain().await;
    for timeout in [700, 10, 100, 101, 5_000].map(Duration::from_millis) {
        let began = Instant::now();
        let result = pair.child.clone().with_timeout(timeout).call(Do::Work(60_000)).await;
        assert_eq!((result, began.elapsed()), (Err(CallRefusal::Timeout(id("p")).into()), timeout));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_calls_are_answered_by_the_cores() {
    let pair = Pair::plain().await;
    assert_eq!(pair.child.call(Do::Work(2_000)).await, Ok(1));
    assert!(pair.is_direct(&pair.child).await);
}

/// A frame that cannot be decoded closes the link, and the message behind it is lost.
#[tokio::test(start_paused = true)]
async fn a_broken_link_loses_no_call_and_repeats_none() {
    for loses_reply in [false, true] {
        let network = Network::slow(Duration::from_millis(1));
        let pair = Pair::new(&network, config()).await;
        let links = pair.caller.stats().links_down;

        let breaks = async {
            if loses_reply {
                sleep(Duration::from_millis(5)).await;
            }
            network.inject(u32::MAX.to_be_bytes().to_vec());
        };
        assert_eq!(tokio::join!(pair.child.call(Do::Work(10)), breaks).0, Ok(1));

        sleep(Duration::from_secs(5)).await;
        assert!(pair.caller.stats().links_down > links);
        assert_eq!(pair.child.call(Do::Get).await, Ok(1));
        assert!(pair.is_direct(&pair.child).await);
    }
}

#[tokio::test(start_paused = true)]
async fn calls_end_with_either_node() {
    let pair = Pair::plain().await;
    let (result, ()) = tokio::join!(pair.child.call(Do::Work(60_000)), pair.host.shutdown());
    assert_eq!(result, Err(CallRefusal::Gone(id("p")).into()));

    let pair = Pair::plain().await;
    let (result, ()) = tokio::join!(pair.child.call(Do::Work(60_000)), pair.caller.shutdown());
    assert_eq!((result, pair.child.call(Do::Get).await), (Err(Closed.into()), Err(Closed.into())));
}

#[tokio::test(start_paused = true)]
async fn only_calls_by_name_reach_the_next_instance() {
    let pair = Pair::plain().await;
    let child = &pair.child;
    let pinned = pair.child.clone().with_pid(pair.child.pid().unwrap());
    assert!(pair.is_direct(&pinned).await);

    let (panicked, by_name, by_pid) =
        tokio::join!(child.call(Do::Panic), child.call(Do::Count(0)), pinned.call(Do::Count(1)));
    assert_eq!(panicked, Err(CallRefusal::Failed(id("p"), "panicked: asked to".into()).into()));
    assert_eq!((by_name, by_pid), (Ok(1), Err(CallRefusal::NotFound(id("p")).into())));
    assert!(pair.is_direct(child).await);
    assert_eq!(pinned.call(Do::Get).await, Err(CallRefusal::NotFound(id("p")).into()));
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_rejects_calls() {
    let pair = Pair::plain().await;
    for _ in 0..1_025 {
        pair.child.cast_or_drop(Do::Work(60_000)).await.unwrap();
    }
    assert_eq!(pair.child.call(Do::Get).await, Err(CallRefusal::Overloaded(id("p")).into()));
    assert_eq!(pair.host.stats().mailbox_full, 1);
}

#[tokio::test(start_paused = true)]
async fn shortcuts_close_with_the_quorum() {
    let network = Network::slow(Duration::from_millis(1));
    let partition = "static:2:startup_confirm=false".parse::<Partition>().unwrap();
    let pair = Pair::new(&network, HubConfig { partition, ..config() }).await;
    network.stall(true);
    until("the hub is locked", || pair.hub.is_locked()).await;
    assert_eq!(pair.child.call(Do::Get).await, Err(CallRefusal::Locked(pair.hub.id().clone()).into()));
}
