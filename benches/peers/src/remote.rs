//! Benchmarks calls between two processes over loopback, compared with a round trip on bare sockets.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use process_hub::ChildRef;
use process_hub_tcp::{Node, NodeBuilder};
use tokio::task::JoinSet;

use crate::echo::{Address, Echo};
use crate::{PAYLOADS, ROUND, ROUNDS, Result, cases, children, median, open, rate};

/// The latency of small calls is also measured for `BESIDE`, while this many callers send `LARGE` payloads.
const LARGE_CALLERS: usize = 8;
const LARGE: usize = 500 << 10;
const BESIDE: Duration = Duration::from_secs(2);
const BUSY_POLL_US: u64 = 100;

/// Runs each setup in a fresh pair of processes. By default tokio would give each process a thread for every core.
pub fn compare() -> Result<()> {
    let cores = thread::available_parallelism()?.get();
    for (threads, busy) in [(cores, 0), (cores.div_ceil(2), 0), (cores.div_ceil(2), BUSY_POLL_US)] {
        println!("\n{threads} threads a process, busy_poll {busy} µs. Bare blocking sockets: p50 {:.0} µs", bare()?);
        let mut caller = Command::new(std::env::current_exe()?);
        if !caller
            .args(["caller", &busy.to_string()])
            .env("TOKIO_WORKER_THREADS", threads.to_string())
            .status()?
            .success()
        {
            return Err("the calling process has failed".into());
        }
    }
    Ok(())
}

/// The median time that two threads take to exchange eight bytes, in microseconds.
fn bare() -> Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (mut here, mut there) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0);
    here.set_nodelay(true).and(there.set_nodelay(true))?;
    let (mut bytes, mut times, began) = ([0; 8], Vec::new(), Instant::now());
    thread::spawn(move || while there.read_exact(&mut bytes).and_then(|()| there.write_all(&bytes)).is_ok() {});
    while began.elapsed() < ROUND * 5 {
        let sent = Instant::now();
        here.write_all(&bytes).and_then(|()| here.read_exact(&mut bytes))?;
        times.push(sent.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(times))
}

pub async fn caller(busy: u64) -> Result<()> {
    let (mut host, ours) = pair(busy).await?;
    println!("| remote: bytes | callers | k/s | p50 µs |\n|---|---|---|---|");
    for (len, callers) in cases() {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(rate(&ours, len, callers).await);
        }
        let p50 = if callers == 1 {
            format!("{:.0}", tokio::spawn(latency(ours[0].clone(), len, ROUND * 5)).await?)
        } else {
            String::new()
        };
        println!("| {len} | {callers} | {:.0} | {p50} |", median(rounds));
    }
    let (mut large, began) = (JoinSet::new(), Instant::now());
    for child in ours.iter().skip(1).take(LARGE_CALLERS).cloned() {
        large.spawn(async move {
            let (payload, mut calls) = (Bytes::from(vec![7; LARGE]), 0_u32);
            while began.elapsed() < BESIDE {
                child.echo(payload.clone()).await;
                calls += 1;
            }
            calls
        });
    }
    let p50 = tokio::spawn(latency(ours[0].clone(), PAYLOADS[0], BESIDE)).await?;
    let large = f64::from(large.join_all().await.iter().sum::<u32>()) / began.elapsed().as_secs_f64();
    println!("\nBeside {LARGE_CALLERS} callers of {LARGE} bytes, who make {large:.0} calls a second: p50 {p50:.0} µs");
    host.wait()?;
    Ok(())
}

/// The second process. It ends when the first closes its standard input.
pub async fn host(busy: u64, join: &str) -> Result<()> {
    open(&node("host", busy).join([join]).start().await?).await?;
    std::io::read_to_string(std::io::stdin())?;
    Ok(())
}

/// A fixed number of remote calls, so that a profiler's counts can be compared between builds.
pub async fn profile(len: usize, callers: usize, calls: usize) -> Result<()> {
    let (mut host, ours) = pair(0).await?;
    let mut tasks = JoinSet::new();
    for child in ours.into_iter().cycle().take(callers) {
        tasks.spawn(async move {
            for _ in 0..calls / callers {
                child.echo(vec![7; len].into()).await;
            }
        });
    }
    tasks.join_all().await;
    host.wait()?;
    Ok(())
}

/// Starts the second process, and the children on it.
async fn pair(busy: u64) -> Result<(Child, Vec<ChildRef<Echo>>)> {
    let node = node("caller", busy).weight(0).start().await?;
    let hub = open(&node).await?;
    let mut host = Command::new(std::env::current_exe()?);
    let host = host.args(["host", &busy.to_string(), node.listens_at()]).stdin(Stdio::piped()).spawn()?;
    Ok((host, children(&hub).await?))
}

fn node(name: &str, busy: u64) -> NodeBuilder {
    Node::builder(name).busy_poll(Duration::from_micros(busy))
}

/// The median time of a call, in microseconds.
async fn latency(actor: impl Address, len: usize, span: Duration) -> f64 {
    let (mut times, end) = (Vec::new(), Instant::now() + span);
    while Instant::now() < end {
        let began = Instant::now();
        actor.echo(vec![7; len].into()).await;
        times.push(began.elapsed().as_secs_f64() * 1e6);
    }
    median(times)
}
