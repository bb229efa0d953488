//! Calls, starts and moves of typed children, one at a time, on two nodes with handover.

use std::time::Duration;

use process_hub::core::config::HubConfig;
use process_hub::core::wire::Cookie;
use process_hub::{Child, ChildError, ChildRef, Context, Hub, NodeHandle, NodeOptions, State};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};

use crate::memory::{Network, Paused};
use crate::{CALLS, CHILDREN, Result, counted};

const TIMEOUT: Duration = Duration::from_secs(5);
/// After this time, the nodes have finished the work that the last request has caused.
const SETTLING_TIME: Duration = Duration::from_millis(100);

struct Counter(u64);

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

struct Cluster {
    /// The hub on n1, which makes all requests.
    hub: Hub,
    _nodes: Vec<(NodeHandle, Hub)>,
    runtime: Runtime,
}

impl Cluster {
    fn new() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let nodes = runtime.block_on(async {
            let network = Network::default();
            let first = open("n1", &[], &network).await?;
            let second = open("n2", &["n1:1"], &network).await?;
            sleep(TIMEOUT).await;
            Result::Ok(vec![first, second])
        })?;
        Ok(Self { hub: nodes[0].1.clone(), _nodes: nodes, runtime })
    }

    fn count(&self, mut work: impl AsyncFnMut() -> Result<()>) -> Result<()> {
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

async fn open(name: &str, join: &[&str], network: &Network) -> Result<(NodeHandle, Hub)> {
    let mut options = NodeOptions::new(name.parse()?, format!("{name}:1"));
    options.join = join.iter().map(|addr| (*addr).into()).collect();
    options.cookies = vec![Cookie::new("the secret of a benchmark's cluster")?];
    let node = process_hub::start(options, Paused(Instant::now()), network.clone()).await?;

    let mut config = HubConfig::new("bench".parse()?);
    config.set("migration", "hot:handover")?;
    let hub = node.hub(config).child::<Counter>().start().await?;
    Ok((node, hub))
}

fn runs_on(child: &ChildRef<Counter>, node: &str) -> bool {
    child.pid().is_some_and(|pid| pid.node.as_str() == node)
}

/// Calls a child on `node`.
pub fn calls(node: &str) -> Result<usize> {
    let cluster = Cluster::new()?;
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

pub fn starts() -> Result<usize> {
    let cluster = Cluster::new()?;
    cluster.count(async || cluster.start_children().await.map(drop))?;
    Ok(CHILDREN)
}

/// Moves each child to the other node.
pub fn moves() -> Result<usize> {
    let cluster = Cluster::new()?;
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
