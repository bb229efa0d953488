//! Benchmarks local calls against kameo and ractor, and remote calls between two processes over loopback.
//!
//! ```sh
//! cargo run --release --manifest-path benches/peers/Cargo.toml [-- local|remote]
//! ```
//!
//! Each of 64 actors replies with the payload that it received. The frameworks take turns in short rounds, and a ratio
//! is the median of the rounds' ratios, so that a busy machine slows all alike. Compare figures only within one run.

mod echo;
mod remote;

use std::error::Error;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kameo::actor::Spawn;
use process_hub::prelude::*;
use process_hub_tcp::Node;
use tokio::task::JoinSet;

use crate::echo::{Address, Echo};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ACTORS: usize = 64;
const PAYLOADS: [usize; 2] = [8, 1_024];
const CALLERS: [usize; 3] = [1, 64, 512];
const ROUNDS: usize = 15;
const ROUND: Duration = Duration::from_millis(100);

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => local().await.and(remote::compare()),
        ["local"] => local().await,
        ["remote"] => remote::compare(),
        ["profile", len, callers, calls] => remote::profile(len.parse()?, callers.parse()?, calls.parse()?).await,
        ["caller", busy] => remote::caller(busy.parse()?).await,
        ["host", busy, join] => remote::host(busy.parse()?, join).await,
        _ => Err("usage: peers [local | remote | profile BYTES CALLERS CALLS]".into()),
    }
}

async fn local() -> Result<()> {
    let node = Node::builder("caller").listen("127.0.0.1:0").start().await?;
    let ours = children(&open(&node).await?).await?;
    let (mut kameo, mut ractor) = (Vec::new(), Vec::new());
    for _ in 0..ACTORS {
        kameo.push(<Echo as Spawn>::spawn(Echo));
        ractor.push(<Echo as ractor::Actor>::spawn(None, Echo, ()).await?.0);
    }
    println!("| local: bytes | callers | ProcessHub k/s | kameo k/s | ractor k/s | to kameo | to ractor |");
    println!("|---|---|---|---|---|---|---|");
    for (len, callers) in cases() {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([
                rate(&ours, len, callers).await,
                rate(&kameo, len, callers).await,
                rate(&ractor, len, callers).await,
            ]);
        }
        let [ours, kameo, ractor] = [0, 1, 2].map(|at| median(rounds.iter().map(|round| round[at])));
        let [to_kameo, to_ractor] = [1, 2].map(|at| median(rounds.iter().map(|round| round[0] / round[at])));
        println!("| {len} | {callers} | {ours:.0} | {kameo:.0} | {ractor:.0} | {to_kameo:.2} | {to_ractor:.2} |");
    }
    node.shutdown().await;
    Ok(())
}

async fn open(node: &process_hub::NodeHandle) -> Result<Hub> {
    Ok(node.hub(HubConfig::new("bench".parse()?)).child::<Echo>().start().await?)
}

async fn children(hub: &Hub) -> Result<Vec<ChildRef<Echo>>> {
    let mut children = Vec::new();
    for number in 0..ACTORS {
        children.push(hub.get_or_start(format!("echo-{number}"), ()).await?);
    }
    Ok(children)
}

fn cases() -> impl Iterator<Item = (usize, usize)> {
    PAYLOADS.into_iter().flat_map(|len| CALLERS.map(|callers| (len, callers)))
}

/// Runs one round and returns its rate in thousands of calls per second.
async fn rate(actors: &[impl Address], len: usize, callers: usize) -> f64 {
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    for actor in actors.iter().cycle().take(callers).cloned() {
        tasks.spawn(async move {
            let (payload, mut calls) = (vec![7; len], 0_u32);
            while calls % 16 != 0 || began.elapsed() < ROUND {
                assert_eq!(actor.echo(Bytes::copy_from_slice(&payload)).await.len(), len);
                calls += 1;
            }
            calls
        });
    }
    f64::from(tasks.join_all().await.iter().sum::<u32>()) / began.elapsed().as_secs_f64() / 1e3
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
