//! Three processes on loopback hold auctions through moves, aborted moves and a roll.
#![cfg(all(unix, not(madsim)))]

mod audit;

use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use auction::{Agent, AgentCalls, BoxError, Lot};
use process_hub::prelude::*;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

/// Long enough for a starved machine.
const TIMEOUT: Duration = Duration::from_secs(90);

struct Process(std::process::Child);

impl Process {
    fn start(number: usize, addresses: &[String]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_auction"));
        command
            .args([&format!("n{number}"), &addresses[number]])
            .args(addresses)
            .stderr(std::process::Stdio::piped());

        let mut child = command.env("NO_COLOR", "1").spawn().unwrap();
        let lines = std::io::BufRead::lines(std::io::BufReader::new(child.stderr.take().unwrap()));
        std::thread::spawn(|| lines.map_while(Result::ok).for_each(|line| eprintln!("{line}")));
        Self(child)
    }

    async fn terminate(&mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        until("the node has left", async || self.0.try_wait().unwrap().is_some()).await;
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn until(condition: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(timeout(TIMEOUT, wait).await.is_ok(), "waited in vain until {condition}");
}

/// A faulty release of either kind. Each move to its node is aborted after the snapshot.
struct Faulty<const IS_LOT: bool>;

impl<const IS_LOT: bool> Child for Faulty<IS_LOT> {
    const KIND: &'static str = if IS_LOT { Lot::KIND } else { Agent::KIND };
    type Args = ();
    type Message = ();
    type Reply = ();

    fn migrate_args(_: process_hub::OldArgs<'_>) -> Option<()> {
        Some(())
    }

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}

    async fn accept_handover(&mut self, _: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        ctx.resource::<Arc<[AtomicUsize; 2]>>()?[usize::from(IS_LOT)].fetch_add(1, Ordering::Relaxed);
        Err(ChildError::new("this release refuses the state"))
    }
}

/// Runs the faulty release as `n0` until it has refused `aborts` states of each kind.
async fn deploy_faulty_release(addresses: &[String], aborts: usize) -> Result<(), BoxError> {
    let node = Node::builder("n0").listen(&addresses[0]).join(addresses).start().await?;
    let refused = Arc::<[AtomicUsize; 2]>::default();
    node.hub(auction::config()?)
        .resource(refused.clone())
        .child::<Faulty<true>>()
        .child::<Faulty<false>>()
        .start()
        .await?;

    until("enough moves are aborted", async || refused.iter().all(|it| it.load(Ordering::Relaxed) >= aborts)).await;
    Ok(node.try_leave(TIMEOUT).await.map(drop)?)
}

/// Moves a child to the next node, and returns the number of that node.
async fn move_on(hub: &Hub, child: &ChildId) -> Result<usize, BoxError> {
    let from: usize = hub.child(child).pid().ok_or("the child has ended")?.node.as_str()[1..].parse()?;
    let to = (from + 1) % 3;
    hub.operator().migrate(child, &format!("n{to}").parse()?, TIMEOUT).await?;
    let has_moved = async || hub.child(child).pid().is_none_or(|pid| pid.node.as_str() != format!("n{from}"));
    until("the old instance is gone", has_moved).await;
    Ok(to)
}

async fn run(lots: usize, moves: usize, aborts: usize, restarts: usize) -> Result<(), BoxError> {
    let addresses = [(); 3]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|it| it.local_addr().unwrap().to_string());
    let mut nodes = [0, 1, 2].map(|number| Process::start(number, &addresses));

    // The test is a fourth node, which runs no child.
    let node = Node::builder("test")
        .listen("127.0.0.1:0")
        .join(&addresses)
        .weight(0)
        .start()
        .await?;

    let hub = auction::open(&node).await?;
    let has_members =
        async |count| until("all agree", async || hub.readiness().is_ok() && hub.members().len() == count).await;
    has_members(4).await;

    let mut children = Vec::new();
    let mut agents = Vec::new();
    for lot in (0..lots).map(|number| format!("lot{number}")) {
        children.push(hub.get_or_start::<Lot>(&lot, auction::EXTENSION).await?.id().clone());

        // The agents bid faster than the lot works, so its mailbox is never empty.
        for name in ["a", "b"] {
            let agent = hub
                .get_or_start::<Agent>(format!("{lot}-{name}"), (lot.clone(), Duration::from_millis(50)))
                .await?;
            children.push(agent.id().clone());
            agents.push(agent.with_timeout(TIMEOUT));
        }
    }

    for agent in &agents {
        until("the agent bids", async || agent.diary().await.unwrap().offered > 0).await;
    }
    for child in children.iter().cycle().take(moves) {
        move_on(&hub, child).await?;
    }

    // The pins draw a lot and an agent to the faulty release.
    for child in &children[..2] {
        while move_on(&hub, child).await? != 0 {}
    }

    for (number, process) in nodes.iter_mut().enumerate().take(restarts) {
        process.terminate().await;
        if number == 0 {
            deploy_faulty_release(&addresses, aborts).await?;
        }

        has_members(3).await;
        *process = Process::start(number, &addresses);
        has_members(4).await;
    }

    for agent in &agents {
        agent.withdraw().await?;
    }

    // The children keep moving while the deadlines pass. A move fails once its lot has closed.
    for agent in &agents {
        until("the agent has seen the end", async || {
            for child in &children {
                let _ = move_on(&hub, child).await;
            }
            !agent.diary().await.unwrap().ends.is_empty()
        })
        .await;

        // A subscriber reports its publisher's absence after a second on one node.
        until("the subscription has ended", async || audit::is_complete(&agent.diary().await.unwrap())).await;

        let diary = agent.diary().await?;
        println!(
            "{}: {} bids, closed {:?} late",
            agent.id(),
            diary.offered,
            audit::check(agent.id().as_str(), &diary)
        );
    }

    Ok(())
}

#[tokio::test]
async fn nothing_is_lost_in_a_few_moves_and_a_restart() -> Result<(), BoxError> {
    run(1, 6, 1, 1).await
}

#[tokio::test]
#[ignore = "long"]
async fn nothing_is_lost_in_a_hundred_moves_aborted_moves_and_a_roll() -> Result<(), BoxError> {
    run(6, 100, 10, 3).await
}
