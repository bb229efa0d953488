//! Measures a cluster: starting children, adding a node, killing a node, and processor use while idle.

use std::time::{Duration, Instant};

use process_hub::core::hook::HookEvent;
use process_hub::prelude::*;
use process_hub::{HubEvent, NodeHandle};
use process_hub_tcp::Node;

use crate::echo::Echo;
use crate::process::{Process, ask, members, now, open};
use crate::{Result, median, report};

const CHILDREN: usize = 100_000;
const FEW_CHILDREN: usize = 10_000;
/// How long an idle cluster is left to settle. Its processor use is then measured for the same length of time.
const REST: Duration = Duration::from_secs(5);
/// The pause between two lone starts.
pub const IDLE: Duration = Duration::from_millis(5);

struct Cluster {
    nodes: Vec<Process>,
    seed: String,
}

impl Cluster {
    fn start(size: usize) -> Result<Self> {
        let mut first = Process::spawn(&["node", "n1"])?;
        let mut cluster = Self { seed: first.line()?, nodes: vec![first] };
        for _ in 1..size {
            cluster.add()?;
        }

        ask(&mut cluster.nodes, &format!("members {size}"))?;
        Ok(cluster)
    }

    fn add(&mut self) -> Result<()> {
        let mut node = Process::spawn(&["node", &format!("n{}", self.nodes.len() + 1), &self.seed])?;
        node.line()?;
        self.nodes.push(node);
        Ok(())
    }

    /// Starts children through the first node, and returns the seconds until all nodes see all of them.
    fn start_children(&mut self, count: usize) -> Result<f64> {
        let began = now();
        let placed = format!("placed {} {count}", self.nodes.len());
        self.nodes[0].send(&format!("start {count}"))?;
        let answered = self.nodes[0].line()?.parse()?;
        Ok(ask(&mut self.nodes, &placed)?.into_iter().fold(answered, f64::max) - began)
    }

    /// The seconds from `began` until all nodes see all children in their final places.
    fn placed(&mut self, began: f64, children: usize) -> Result<f64> {
        let command = format!("placed {} {children}", self.nodes.len());
        let took = ask(&mut self.nodes, &command)?.into_iter().fold(began, f64::max) - began;
        self.check(children)?;
        Ok(took)
    }

    /// Fails unless all nodes see each child in the same place, and only the children that had to move have moved.
    fn check(&mut self, children: usize) -> Result<()> {
        let digests = ask(&mut self.nodes, &format!("check {children}"))?;
        if digests.iter().any(|digest| *digest != digests[0]) {
            return Err("the nodes disagree on where the children run".into());
        }
        Ok(())
    }
}

impl Drop for Cluster {
    /// Ends all nodes at once, so that none spends time on taking over the children of another.
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.close();
        }
    }
}

pub fn starts_join_and_kill() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    let empty = ask(&mut cluster.nodes, "memory")?;
    report("starts", cluster.start_children(CHILDREN)?);
    let full = ask(&mut cluster.nodes, "memory")?;
    report("memory", (full.iter().sum::<f64>() - empty.iter().sum::<f64>()) / 3.0 / CHILDREN as f64);
    cluster.check(CHILDREN)?;

    let began = now();
    cluster.add()?;
    report("join", cluster.placed(began, CHILDREN)?);

    let began = now();
    let mut killed = cluster.nodes.remove(1);
    killed.kill()?;
    report("kill", cluster.placed(began, CHILDREN)?);
    Ok(())
}

/// Kills one of three nodes with few children, where a fixed wait would show.
pub fn small_takeover() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    cluster.start_children(FEW_CHILDREN)?;
    cluster.check(FEW_CHILDREN)?;

    let began = now();
    let mut killed = cluster.nodes.remove(1);
    killed.kill()?;
    report("kill-few", cluster.placed(began, FEW_CHILDREN)?);
    Ok(())
}

pub fn starts_only(count: usize) -> Result<()> {
    report(&format!("starts-{count}"), Cluster::start(3)?.start_children(count)?);
    Ok(())
}

/// Reports the mean share of a core, in percent, that each node of an idle cluster of `size` nodes uses.
pub fn rest(size: usize) -> Result<()> {
    let began = Instant::now();
    let mut cluster = Cluster::start(size)?;
    report(&format!("agree-{size}"), began.elapsed().as_secs_f64());
    cluster.start_children(100 * size)?;
    std::thread::sleep(REST);

    let began = Instant::now();
    let before = ask(&mut cluster.nodes, "processor")?;
    std::thread::sleep(REST);

    let span = began.elapsed();
    let after = ask(&mut cluster.nodes, "processor")?;
    let used = after.iter().sum::<f64>() - before.iter().sum::<f64>();
    report(&format!("rest-{size}"), 100.0 * used / size as f64 / span.as_secs_f64());
    Ok(())
}

/// Reports the median time from starting a child on one idle node until another node finds the child. The three nodes
/// share this process.
pub async fn visible() -> Result<()> {
    let mut nodes: Vec<NodeHandle> = Vec::new();
    let mut hubs: Vec<Hub> = Vec::new();
    for n in 1..=3 {
        let seed = nodes.first().map(|node| node.listens_at().to_string());
        let node = Node::builder(format!("n{n}")).listen("127.0.0.1:0").join(seed).start().await?;
        hubs.push(open(&node).await?);
        nodes.push(node);
    }

    for hub in &hubs {
        members(hub, 3).await?;
    }

    let mut times = Vec::new();
    for n in 0..300 {
        let id: ChildId = format!("c{n}").parse()?;
        let mut events = hubs[2].events();
        let began = Instant::now();
        hubs[0]
            .start_children([ChildSpec::of::<Echo>(id.clone(), ())?])
            .initiate()
            .await?;

        while let Some(event) = events.next().await {
            if matches!(event, HubEvent::Hook(HookEvent::ChildRegistered { id: of, .. }) if of == id) {
                break;
            }
        }

        times.push(began.elapsed().as_secs_f64() * 1e6);
        hubs[2].child(&id).pid().ok_or("the child was not visible at its event")?;
        // Let the cluster become idle, because changes in quick succession are sent as one batch.
        tokio::time::sleep(IDLE).await;
    }

    times.sort_by(f64::total_cmp);
    report("visible-p99", times[times.len() * 99 / 100]);
    report("visible", median(times));
    Ok(())
}
