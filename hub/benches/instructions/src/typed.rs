//! Calls, starts and moves of typed children. A batch has three nodes with default settings. The other operations run
//! one at a time, on two nodes with handover.

use std::time::Duration;

use bytes::Bytes;
use process_hub::core::config::HubConfig;
use process_hub::core::spec::ChildSpec;
use process_hub::core::wire::Cookie;
use process_hub::prelude::*;
use process_hub::{Child, ChildError, ChildRef, Context, Hub, NodeHandle, NodeOptions, State};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};

use crate::growth::Ticker;
use crate::memory::{Network, Paused};
use crate::{CALLS, CHILDREN, LARGE_BYTES, LARGE_VALUES, Result, counted};

const TIMEOUT: Duration = Duration::from_secs(5);
/// After this time, the nodes have finished the work that the last request has caused.
const SETTLING_TIME: Duration = Duration::from_millis(100);
const BATCHES: usize = 30;
const BATCH_SIZE: usize = 100;

pub struct Counter(u64);

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type Message = u64;
    type Reply = u64;

    async fn start((): (), _: &mut Context<Self>) -> std::result::Result<Self, ChildError> {
        Ok(Counter(0))
    }

    async fn handle(&mut self, amount: u64, _: &mut Context<Self>) -> u64 {
        self.0 += amount;
        self.0
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> std::result::Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> std::result::Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

struct Echo;

impl Child for Echo {
    const KIND: &'static str = "echo";
    type Args = ();
    type Message = Bytes;
    type Reply = Bytes;

    async fn start((): (), _: &mut Context<Self>) -> std::result::Result<Self, ChildError> {
        Ok(Echo)
    }

    async fn handle(&mut self, payload: Bytes, _: &mut Context<Self>) -> Bytes {
        payload
    }
}

pub struct Cluster {
    /// The hub on n1, which makes all requests.
    pub hub: Hub,
    nodes: Vec<(NodeHandle, Hub)>,
    pub runtime: Runtime,
}

impl Cluster {
    fn with_handover() -> Result<Self> {
        let mut config = HubConfig::new("bench".parse()?);
        config.set("migration", "hot:handover")?;
        Self::new(2, &config)
    }

    pub fn new(size: usize, config: &HubConfig) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let nodes = runtime.block_on(async {
            let network = Network::default();
            let mut nodes = vec![open("n1", &[], config, &network).await?];
            for number in 2..=size {
                nodes.push(open(&format!("n{number}"), &["n1:1"], config, &network).await?);
            }

            sleep(TIMEOUT).await;
            Result::Ok(nodes)
        })?;
        Ok(Self { hub: nodes[0].1.clone(), nodes, runtime })
    }

    pub fn count(&self, mut work: impl AsyncFnMut() -> Result<()>) -> Result<()> {
        self.runtime.block_on(async { sleep(TIMEOUT).await });
        counted(&mut || {
            self.runtime.block_on(async {
                work().await?;
                sleep(SETTLING_TIME).await;
                Ok(())
            })
        })
    }

    async fn start_children(&self) -> Result<Vec<ChildRef<Counter>>> {
        let mut children = Vec::new();
        for number in 0..CHILDREN {
            children.push(self.hub.get_or_start(format!("c{number}"), ()).await?);
        }
        Ok(children)
    }
}

async fn open(name: &str, join: &[&str], config: &HubConfig, network: &Network) -> Result<(NodeHandle, Hub)> {
    let mut options = NodeOptions::new(name.parse()?, format!("{name}:1"));
    options.join = join.iter().map(|addr| (*addr).into()).collect();
    options.cookies = vec![Cookie::new("the secret of a benchmark's cluster")?];
    let node = process_hub::start(options, Paused(Instant::now()), network.clone()).await?;

    let hub = node
        .hub(config.clone())
        .child::<Counter>()
        .child::<Echo>()
        .child::<Ticker>()
        .start()
        .await?;
    Ok((node, hub))
}

fn runs_on(child: &ChildRef<impl Child>, node: &str) -> bool {
    child.pid().is_some_and(|pid| pid.node.as_str() == node)
}

/// Calls a child on `node`.
pub fn calls(node: &str) -> Result<usize> {
    let cluster = Cluster::with_handover()?;
    let children = cluster.runtime.block_on(cluster.start_children())?;
    let child = children
        .iter()
        .find(|child| runs_on(child, node))
        .ok_or("the node has no child")?;

    cluster.count(async || {
        for count in 1..=CALLS as u64 {
            assert_eq!(child.call(1).await?, count);
        }
        Ok(())
    })?;
    Ok(CALLS)
}

/// Casts in turn to at most this many children on the other node.
pub fn casts(receivers: usize) -> Result<usize> {
    /// After this many casts, the sender waits until they are handled. Earlier commits drop casts at a full mailbox.
    const WINDOW: usize = 500;

    let cluster = Cluster::with_handover()?;
    let mut children = cluster.runtime.block_on(cluster.start_children())?;
    children.retain(|child| runs_on(child, "n2"));
    children.truncate(receivers);

    cluster.count(async || {
        for (number, child) in (1..=CALLS).zip(children.iter().cycle()) {
            child.cast(1).await?;
            if number % WINDOW == 0 {
                child.call(0).await?;
            }
        }
        Ok(())
    })?;

    let mut total = 0;
    for child in &children {
        total += cluster.runtime.block_on(child.call(0))?;
    }
    assert_eq!(total, CALLS as u64);
    Ok(CALLS)
}

/// Sends a large `Bytes` to a child on the other node, which returns it.
pub fn large_calls() -> Result<usize> {
    let cluster = Cluster::with_handover()?;
    let child = cluster.runtime.block_on(async {
        for number in 0..CHILDREN {
            let child: ChildRef<Echo> = cluster.hub.get_or_start(format!("c{number}"), ()).await?;
            if runs_on(&child, "n2") {
                return Result::Ok(child);
            }
        }
        Err("the node has no child".into())
    })?;

    let payload = Bytes::from(vec![7; LARGE_BYTES]);
    cluster.count(async || {
        for _ in 0..LARGE_VALUES {
            assert_eq!(child.call(payload.clone()).await?.len(), LARGE_BYTES);
        }
        Ok(())
    })?;
    Ok(LARGE_VALUES)
}

pub fn starts() -> Result<usize> {
    let cluster = Cluster::with_handover()?;
    cluster.count(async || cluster.start_children().await.map(drop))?;
    Ok(CHILDREN)
}

/// Submits all requests, and then awaits them.
pub fn batches() -> Result<usize> {
    let cluster = Cluster::new(3, &HubConfig::new("bench".parse()?))?;
    let children = BATCHES * BATCH_SIZE;
    let mut requests = Vec::new();
    for first in (0..children).step_by(BATCH_SIZE) {
        let specs =
            (first..first + BATCH_SIZE).map(|number| Ok(ChildSpec::of::<Counter>(format!("child-{number}"), ())?));
        requests.push(specs.collect::<Result<Vec<_>>>()?);
    }

    cluster.count(async || {
        let mut submitted = Vec::new();
        for specs in requests.drain(..) {
            submitted.push(cluster.hub.start_children(specs).timeout(TIMEOUT).submit().await?);
        }
        for request in submitted {
            request.await?;
        }
        Ok(())
    })?;

    for (_, hub) in &cluster.nodes {
        assert_eq!(hub.children().copies_by_node().values().sum::<usize>(), children);
    }
    Ok(children)
}

/// Moves each child to the other node.
pub fn moves() -> Result<usize> {
    let cluster = Cluster::with_handover()?;
    let children = cluster.runtime.block_on(cluster.start_children())?;

    cluster.count(async || {
        for child in &children {
            let to = if runs_on(child, "n1") { "n2" } else { "n1" };
            cluster.hub.operator().migrate(child.id(), &to.parse()?, TIMEOUT).await?;
        }
        Ok(())
    })?;
    Ok(CHILDREN)
}
