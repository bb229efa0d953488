//! The cost of loading one child and moving it, at two sizes: with queued bytes, timers, watches or waiting senders.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::support::{Network, TestRuntime, config, options, until};
use crate::{ALLOCATED_BYTES, Meter, PEAK_BYTES};

const LONG: Duration = Duration::from_secs(600);

struct Porter;

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Load {
    Bytes(Bytes),
    Timers(usize),
    Watches(usize),
    /// Keeps later messages in the mailbox, until the move has begun.
    Wait,
}

impl Child for Porter {
    const KIND: &'static str = "porter";
    type Args = ();
    type Message = Load;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, load: Load, ctx: &mut Context<Self>) {
        match load {
            Load::Bytes(_) => {}
            Load::Timers(count) => {
                for n in 0..count {
                    ctx.set_timer(n.to_string(), LONG, Load::Wait);
                }
            }
            Load::Watches(count) => {
                for n in 0..count {
                    ctx.watch(&ctx.hub().child_ref::<Self>(n.to_string()).unwrap());
                }
            }
            Load::Wait => ctx.resource::<Arc<Notify>>().unwrap().notified().await,
        }
    }
}

pub(crate) async fn measure(count: usize) {
    println!("-- 2 nodes, one child that moves");
    for sort in ["casts of 8 KiB", "timers", "watches", "waiting senders"] {
        for count in [count / 10, count] {
            move_with(sort, count).await;
        }
    }
}

async fn move_with(sort: &str, count: usize) {
    let network = Network::default();
    let go = Arc::<Notify>::default();
    let mut nodes = Vec::new();
    for name in ["n1", "n2"] {
        let mut options = options(name, &["n1"]);
        options.mailbox_capacity = if sort == "waiting senders" { 16 } else { 2 * count + 16 };
        let node = process_hub_typed::start(options, TestRuntime::current(), network.clone())
            .await
            .unwrap();
        let hub = node.hub(HubConfig { migration: Migration::hot_swap(), ..config() });
        let hub = hub.resource(go.clone()).child::<Porter>().start().await.unwrap();
        nodes.push((node, hub));
    }

    until("both are ready", || {
        nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 2)
    })
    .await;

    let host = nodes[0].1.get_or_start::<Porter>("p", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(node, _)| node.member().node != host);
    let hub = &nodes[0].1;
    let to = &nodes[1].1.member().node;
    let porter = ChildRef::with_backpressure(hub.child_ref::<Porter>("p").unwrap()).with_timeout(LONG);

    if sort == "watches" {
        let specs = (0..count).map(|n| ChildSpec::of::<Porter>(n.to_string(), ()).unwrap());
        hub.start_children(specs).timeout(LONG).await.unwrap();
    }

    let before = ALLOCATED_BYTES.load(Relaxed);
    let meter = Meter::start();
    let mut senders = Vec::new();
    PEAK_BYTES.store(before, Relaxed);

    match sort {
        "timers" => porter.call(Load::Timers(count)).await.unwrap(),
        "watches" => porter.call(Load::Watches(count)).await.unwrap(),
        _ => {
            porter.cast(Load::Wait).await.unwrap();
            for porter in std::iter::repeat_n(porter.clone(), count) {
                let load = Load::Bytes(vec![7; if sort == "waiting senders" { 8 } else { 8 << 10 }].into());
                senders.push(tokio::spawn(async move { porter.cast(load).await.unwrap() }));
            }
        }
    }

    wait_until_quiet(&nodes[0].0).await;
    let release = async {
        wait_until_quiet(&nodes[0].0).await;
        go.notify_one();
    };
    tokio::join!(hub.operator().migrate(porter.id(), to, LONG), release).0.unwrap();
    futures_util::future::try_join_all(senders).await.unwrap();

    porter.call(Load::Timers(0)).await.unwrap();
    wait_until_quiet(&nodes[1].0).await;
    meter.print(sort, count);
    println!("{:<46} {:>8}  bytes each, at the peak", "held", (PEAK_BYTES.load(Relaxed) - before) / count);

    for (node, _) in nodes {
        assert_eq!(node.stats().casts_dropped, 0);
        node.shutdown().await;
    }
}

async fn wait_until_quiet(node: &process_hub_typed::NodeHandle) {
    loop {
        let before = node.stats().inputs;
        tokio::time::sleep(Duration::from_millis(200)).await;
        if node.stats().inputs < before + 20 {
            return;
        }
    }
}
