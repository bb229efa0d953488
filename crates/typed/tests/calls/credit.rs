//! A burst of casts to another node goes on credit, and still arrives once and in order.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{Migration, NodeHandle, State};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, cluster_of, config, id, until};

const DELAY: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Counts the casts that come in order. Any other cast stops the counting.
struct Tally<const IS_IDLE_KIND: bool = false>(u32);

#[derive(Serialize, Deserialize)]
enum Do {
    Get,
    Count(u32),
    /// Works for this many milliseconds.
    Work(u64),
    /// Casts the next `Count` to the child `tally`, this many times.
    Send(u32),
}

impl<const IS_IDLE_KIND: bool> Child for Tally<IS_IDLE_KIND> {
    const KIND: &'static str = "tally";
    const IDLE_TIMEOUT: Option<Duration> = if IS_IDLE_KIND { Some(Duration::from_secs(60)) } else { None };
    type Args = ();
    type Message = Do;
    type Reply = u32;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(0))
    }

    async fn handle(&mut self, message: Do, ctx: &mut Context<Self>) -> u32 {
        match message {
            Do::Get => {}
            Do::Count(count) => self.0 = if count == self.0 { count + 1 } else { u32::MAX },
            Do::Work(millis) => ctx.sleep(Duration::from_millis(millis)).await,
            Do::Send(casts) => {
                let tally = ctx.hub().child_ref::<Self>("tally").unwrap();
                count(&tally, self.0..self.0 + casts).await;
                self.0 += casts;
            }
        }
        self.0
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

async fn count<C: Child<Message = Do>>(tally: &ChildRef<C>, counts: std::ops::Range<u32>) {
    for count in counts {
        tally.cast(Do::Count(count)).await.unwrap();
    }
}

/// Three nodes, with the child `tally` on n2.
struct Rig {
    network: Network,
    nodes: Vec<(NodeHandle, Hub)>,
}

impl Rig {
    async fn new<C: Child<Args = ()>>(migration: Migration) -> Self {
        let network = Network::slow(DELAY);
        let nodes = cluster_of::<C>(&network, 3, HubConfig { migration, ..config() }).await;
        let rig = Self { network, nodes };

        rig.hub(1).get_or_start::<C>("tally", ()).await.unwrap();
        rig.migrate("tally", 2).await;
        rig
    }

    async fn plain() -> Self {
        Self::new::<Tally>(Migration::cold_swap()).await
    }

    fn hub(&self, node: usize) -> &Hub {
        &self.nodes[node - 1].1
    }

    fn tally(&self, node: usize) -> ChildRef<Tally> {
        self.hub(node).child_ref("tally").unwrap()
    }

    async fn migrate(&self, child: &str, to: usize) {
        let to = &self.hub(to).member().node;
        if self.hub(1).child(&id(child)).pid().is_none_or(|pid| pid.node != *to) {
            self.hub(1).operator().migrate(&id(child), to, TIMEOUT).await.unwrap();
        }
    }

    /// Casts from n1 until the rest of a burst goes on credit, and returns the next count.
    async fn gain_credit<C: Child<Message = Do>>(&self, tally: &ChildRef<C>) -> u32 {
        let mut on_credit = 0;
        for next in 0..10_000 {
            let began = Instant::now();
            count(tally, next..next + 1).await;

            on_credit = if began.elapsed().is_zero() { on_credit + 1 } else { 0 };
            if on_credit == 100 {
                return next + 1;
            }
        }
        panic!("each cast awaits its confirmation");
    }

    fn dropped(&self) -> u64 {
        self.nodes.iter().map(|(node, _)| node.stats().casts_dropped).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_needs_few_round_trips_and_a_call_follows_it() {
    let rig = Rig::plain().await;
    let tally = rig.tally(1);

    let began = Instant::now();
    count(&tally, 0..10_000).await;
    assert_eq!(tally.call(Do::Get).await, Ok(10_000));
    assert!(began.elapsed() < 200 * DELAY, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn senders_on_one_node_share_the_credit() {
    let rig = Rig::plain().await;
    let send = async || {
        let tally = rig.tally(1);
        for _ in 0..5_000 {
            tally.cast(Do::Get).await.unwrap();
        }
    };

    let began = Instant::now();
    tokio::join!(send(), send(), send());
    assert!(began.elapsed() < 300 * DELAY, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_handle_with_backpressure_awaits_each_confirmation() {
    let rig = Rig::plain().await;
    let tally = ChildRef::with_backpressure(rig.tally(1));

    let began = Instant::now();
    count(&tally, 0..100).await;
    assert!(began.elapsed() >= 200 * DELAY);
}

#[tokio::test(start_paused = true)]
async fn a_slow_child_fails_no_cast_of_two_nodes() {
    let rig = Rig::plain().await;
    let send = async |node| {
        let tally = rig.tally(node);
        for _ in 0..1_000 {
            tally.cast(Do::Work(100)).await.unwrap();
        }
    };

    tokio::join!(send(1), send(3));
    assert_eq!(rig.dropped(), 0);
}

#[tokio::test(start_paused = true)]
async fn casts_follow_their_child_to_any_node() {
    for migration in [Migration::cold_swap(), Migration::hot_swap()] {
        let rig = Rig::new::<Tally>(migration).await;
        let tally = rig.tally(1);
        let moves = async {
            for to in [3, 2, 1, 2, 3, 1, 3] {
                sleep(30 * DELAY).await;
                rig.migrate("tally", to).await;
            }
        };
        let casts = async {
            for first in (0..20_000).step_by(50) {
                count(&tally, first..first + 50).await;
                sleep(DELAY).await;
            }
        };

        tokio::join!(moves, casts);
        assert_eq!((tally.call(Do::Get).await, rig.dropped()), (Ok(20_000), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn casts_survive_a_broken_link() {
    let rig = Rig::plain().await;
    let tally = rig.tally(1);
    let next = rig.gain_credit(&tally).await;

    // The bundle is the next write, and the junk before it breaks the link.
    rig.network.inject(vec![0xff; 64]);
    count(&tally, next..next + 2_000).await;
    assert!(rig.network.is_injected());
    assert_eq!((tally.call(Do::Get).await, rig.dropped()), (Ok(next + 2_000), 0));
}

#[tokio::test(start_paused = true)]
async fn a_leave_waits_for_the_casts_behind_a_bundle() {
    let rig = Rig::plain().await;
    let tally = rig.tally(1);
    let next = rig.gain_credit(&tally).await;

    rig.network.stall(true);
    sleep(DELAY).await;
    count(&tally, next..next + 50).await;
    let leave = rig.nodes[0].0.leave(TIMEOUT);
    let recovery = async {
        sleep(Duration::from_millis(500)).await;
        rig.network.stall(false);
    };

    assert_eq!(tokio::join!(leave, recovery).0, Ok(0));
    assert_eq!((rig.tally(3).call(Do::Get).await, rig.dropped()), (Ok(next + 50), 0));
}

#[tokio::test(start_paused = true)]
async fn casts_that_a_crash_takes_are_counted() {
    let rig = Rig::plain().await;
    rig.gain_credit(&rig.tally(1)).await;

    rig.network.stall(true);
    sleep(DELAY).await;
    rig.nodes[1].0.shutdown().await;
    rig.network.stall(false);
    until("the casts are counted", || rig.nodes[0].0.stats().casts_dropped == 100).await;
}

#[tokio::test(start_paused = true)]
async fn a_moving_sender_keeps_its_order() {
    for migration in [Migration::cold_swap(), Migration::hot_swap()] {
        let rig = Rig::new::<Tally>(migration).await;
        let sender = rig.hub(1).get_or_start::<Tally>("sender", ()).await.unwrap();
        let moves = async {
            for to in [1, 2, 3, 2, 1, 3, 2] {
                rig.migrate("sender", to).await;
                sleep(50 * DELAY).await;
            }
        };
        let casts = async {
            for _ in 0..200 {
                sender.call(Do::Send(100)).await.unwrap();
            }
        };

        tokio::join!(moves, casts);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(rig.tally(1).call(Do::Get).await, Ok(20_000));
    }
}

#[tokio::test(start_paused = true)]
async fn casts_on_credit_start_a_missing_child_of_an_idle_kind() {
    let rig = Rig::new::<Tally<true>>(Migration::cold_swap()).await;
    let tally = rig.hub(1).get_or_start::<Tally<true>>("tally", ()).await.unwrap();
    let next = rig.gain_credit(&tally).await;
    assert_eq!(tally.call(Do::Get).await, Ok(next));

    // The child ends on n2 before the casts arrive, and n1 does not know that yet.
    let stop = rig.hub(2).stop_children([id("tally")]);
    let (stopped, ()) = tokio::join!(stop.into_future(), count(&tally, 0..100));
    stopped.unwrap();
    assert_eq!((tally.call(Do::Get).await, rig.dropped()), (Ok(100), 0));
}
