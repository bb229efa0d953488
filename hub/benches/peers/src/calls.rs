//! Measures local calls, compared with the actor libraries kameo and ractor, and remote calls between two processes
//! over loopback. Each of 64 actors replies with the payload that it received.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kameo::actor::Spawn;
use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_tcp::Node;
use tokio::task::JoinSet;

use crate::echo::{Address, Echo};
use crate::process::{Process, members, open};
use crate::{Result, median, report};

const ACTORS: usize = 64;
/// A rate is the median of this many short rounds, in which the frameworks take turns.
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_millis(100);
/// The latency of one caller is measured for this long.
pub const SPAN: Duration = Duration::from_secs(1);
pub const SMALL: usize = 8;
pub const LARGE: usize = 500 << 10;
pub const LARGE_CALLERS: usize = 8;

pub async fn local() -> Result<()> {
    let node = Node::builder("caller").listen("127.0.0.1:0").start().await?;
    let ours = children(&open(&node).await?).await?;
    let mut kameo = Vec::new();
    let mut ractor = Vec::new();
    for _ in 0..ACTORS {
        kameo.push(<Echo as Spawn>::spawn(Echo));
        ractor.push(<Echo as ractor::Actor>::spawn(None, Echo, ()).await?.0);
    }

    for callers in [1, 64] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([rate(&ours, callers).await, rate(&kameo, callers).await, rate(&ractor, callers).await]);
        }
        for (at, name) in ["local", "kameo", "ractor"].into_iter().enumerate() {
            report(&format!("{name}-{callers}"), median(rounds.iter().map(|round| round[at])));
        }
    }

    Ok(())
}

pub async fn remote() -> Result<()> {
    let (_host, ours) = pair(caller().await?, "node").await?;
    report("remote-1", tokio::spawn(latency(ours[0].clone())).await?);
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS * 2 {
        rounds.push(rate(&ours, 64).await);
    }
    report("remote-64", median(rounds));

    let mut large = JoinSet::new();
    let began = Instant::now();
    for child in ours.iter().skip(1).take(LARGE_CALLERS) {
        let child = child.clone();
        large.spawn(async move {
            let payload = Bytes::from(vec![7; LARGE]);
            let mut calls = 0_u32;
            while began.elapsed() < SPAN {
                child.echo(payload.clone()).await;
                calls += 1;
            }

            calls
        });
    }
    report("beside-large", tokio::spawn(latency(ours[0].clone())).await?);
    report("large", f64::from(large.join_all().await.iter().sum::<u32>()) / began.elapsed().as_secs_f64());
    Ok(())
}

/// Makes a fixed number of remote calls, so that a profiler's counts can be compared between builds.
pub async fn fixed(callers: usize, calls: usize) -> Result<()> {
    let (_host, ours) = pair(caller().await?, "node").await?;
    let began = Instant::now();
    make(&ours, callers, calls).await;
    report("microseconds-a-call", began.elapsed().as_secs_f64() * 1e6 / calls as f64);
    Ok(())
}

/// Makes this many small calls in all.
pub async fn make(children: &[ChildRef<Echo>], callers: usize, calls: usize) {
    let mut tasks = JoinSet::new();
    for child in children.iter().cycle().take(callers) {
        let child = child.clone();
        tasks.spawn(async move {
            for _ in 0..calls / callers {
                child.echo(vec![7; SMALL].into()).await;
            }
        });
    }
    tasks.join_all().await;
}

async fn caller() -> Result<NodeHandle> {
    Ok(Node::builder("caller").listen("127.0.0.1:0").weight(0).start().await?)
}

/// Starts a second process with the measurement `host`, and the children on it.
pub async fn pair(node: NodeHandle, host: &str) -> Result<(Process, Vec<ChildRef<Echo>>)> {
    let hub = open(&node).await?;
    let mut host = Process::spawn(&[host, "host", node.listens_at()])?;
    host.line()?;
    members(&hub, 2).await?;
    Ok((host, children(&hub).await?))
}

async fn children(hub: &Hub) -> Result<Vec<ChildRef<Echo>>> {
    let mut children = Vec::new();
    for number in 0..ACTORS {
        children.push(hub.get_or_start(format!("echo-{number}"), ()).await?);
    }
    Ok(children)
}

/// Runs one round, and returns its rate in thousands of calls a second.
async fn rate(actors: &[impl Address], callers: usize) -> f64 {
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for actor in actors.iter().cycle().take(callers) {
        let actor = actor.clone();
        tasks.spawn(async move {
            let mut calls = 0_u32;
            while !calls.is_multiple_of(16) || began.elapsed() < ROUND {
                assert_eq!(actor.echo(Bytes::copy_from_slice(&[7; SMALL])).await.len(), SMALL);
                calls += 1;
            }
            calls
        });
    }

    f64::from(tasks.join_all().await.iter().sum::<u32>()) / began.elapsed().as_secs_f64() / 1e3
}

/// The median time of a small call, in microseconds.
async fn latency(actor: impl Address) -> f64 {
    let mut times = Vec::new();
    let end = Instant::now() + SPAN;
    while Instant::now() < end {
        let began = Instant::now();
        actor.echo(vec![7; SMALL].into()).await;
        times.push(began.elapsed().as_secs_f64() * 1e6);
    }

    median(times)
}
