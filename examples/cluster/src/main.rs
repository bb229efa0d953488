//! A cluster of processes on this machine: 300 counters spread over three nodes, a fourth joins, and one is killed.
//!
//! This process is the node `n1`. It starts the other nodes as copies of itself.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::{Child as Process, Command, Stdio};
use std::time::{Duration, Instant};

use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_tcp::Node;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const COUNTERS: usize = 300;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The scale of the bars that show each node's share.
const COUNTERS_PER_MARK: usize = 3;

/// A child that adds up the numbers that it receives, and replies with the sum.
struct Counter(u32);

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type Message = u32;
    type Reply = u32;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Counter(0))
    }

    async fn handle(&mut self, number: u32, _: &mut Context<Self>) -> u32 {
        self.0 += number;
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

#[tokio::main]
async fn main() -> Outcome {
    let mut args = std::env::args().skip(1);
    match args.next() {
        None => demonstrate().await,
        Some(name) => serve(&name, args.next()).await,
    }
}

/// Starts a node on a free port, and the hub that runs the counters.
async fn start_node(name: &str, join: Option<String>) -> Outcome<(NodeHandle, Hub)> {
    let node = Node::builder(name).join(join).start().await?;

    let mut config = HubConfig::new(HubId::new("counters")?);
    config.migration = Migration::hot_swap();
    let hub = node.hub(config).child::<Counter>().start().await?;
    Ok((node, hub))
}

/// Runs a node until its standard input closes, as it does when `n1` exits for any reason.
async fn serve(name: &str, join: Option<String>) -> Outcome {
    let (node, _hub) = start_node(name, join).await?;
    tokio::task::spawn_blocking(|| std::io::stdin().lines().count()).await?;
    node.shutdown().await;
    Ok(())
}

async fn demonstrate() -> Outcome {
    let (n1, hub) = start_node("n1", None).await?;
    let spawn = |name: &str| -> Outcome<Process> {
        let program = std::env::current_exe()?;
        Ok(Command::new(program)
            .args([name, n1.listens_at().as_str()])
            .stdin(Stdio::piped())
            .spawn()?)
    };

    println!("Three processes form a cluster, and start {COUNTERS} counters.");
    let mut n2 = spawn("n2")?;
    let n3 = spawn("n3")?;
    for number in 0..COUNTERS {
        let counter = hub.get_or_start::<Counter>(format!("counter-{number}"), ()).await?;
        counter.call(7).await?;
    }
    let three = settled(&hub, 3).await?;
    check(count_sevens(&hub).await? == COUNTERS, "each counter was called by its name, and holds 7")?;

    println!("\nA fourth process joins.");
    let n4 = spawn("n4")?;
    let four = settled(&hub, 4).await?;
    let moved: Vec<&String> = four
        .iter()
        .filter(|(id, node)| three[*id] != **node)
        .map(|(_, node)| node)
        .collect();
    check(
        moved.iter().all(|node| *node == "n4"),
        &format!("{} counters moved, all of them to n4", moved.len()),
    )?;
    check(count_sevens(&hub).await? == COUNTERS, "their state moved with them: each still holds 7")?;

    println!("\nThe process of n2 is killed.");
    n2.kill()?;
    let after = settled(&hub, 3).await?;
    let lost = four.values().filter(|node| *node == "n2").count();
    let restarted = after.iter().filter(|(id, node)| four[*id] != **node).count();
    check(
        restarted == lost,
        &format!("its {lost} counters run on other nodes, from 0, since they are not durable"),
    )?;
    check(count_sevens(&hub).await? == COUNTERS - lost, &format!("the other {} still hold 7", COUNTERS - lost))?;

    n1.shutdown().await;
    for mut process in [n2, n3, n4] {
        // `wait` first closes the process's standard input.
        process.wait()?;
    }
    println!("\nThis program is examples/cluster/src/main.rs.");
    Ok(())
}

/// Waits until all counters run on `nodes` nodes and have stopped moving. Prints each node's share, and returns each
/// counter's node.
async fn settled(hub: &Hub, nodes: usize) -> Outcome<BTreeMap<ChildId, String>> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while !is_settled(hub, nodes).await? {
        if Instant::now() > deadline {
            let shares = hub.children().copies_by_node();
            let seconds = SETTLE_TIMEOUT.as_secs();
            return Err(format!("the counters did not settle on {nodes} nodes within {seconds} s: {shares:?}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    for (node, count) in hub.children().copies_by_node() {
        println!("  {node} {count:>4} {}", "#".repeat(count / COUNTERS_PER_MARK));
    }

    let node_of = |id: ChildId| Some((id.clone(), hub.child(&id).pid()?.node.to_string()));
    Ok(hub.children().lookups().into_keys().filter_map(node_of).collect())
}

/// Whether `nodes` nodes have counters, and each counter runs once, on the node that the hub has chosen for it.
async fn is_settled(hub: &Hub, nodes: usize) -> Outcome<bool> {
    if hub.children().copies_by_node().len() != nodes {
        return Ok(false);
    }

    for id in hub.children().lookups().into_keys() {
        let why = hub.operator().explain(&id).await?;
        let node = hub.child(&id).pid().map(|pid| pid.node);
        if why.copies.len() != 1 || !why.obstacles.is_empty() || node.as_ref() != why.owners.first() {
            return Ok(false);
        }
    }

    Ok(true)
}

/// Calls every counter, and counts those that hold 7.
async fn count_sevens(hub: &Hub) -> Outcome<usize> {
    let mut sevens = 0;
    for number in 0..COUNTERS {
        let counter = hub.child_ref::<Counter>(format!("counter-{number}"))?;
        let sum = counter.call(0).await?;
        if sum == 7 {
            sevens += 1;
        }
    }

    Ok(sevens)
}

fn check(holds: bool, claim: &str) -> Outcome {
    if !holds {
        return Err(format!("this does not hold: {claim}").into());
    }
    println!("  ok: {claim}");
    Ok(())
}
