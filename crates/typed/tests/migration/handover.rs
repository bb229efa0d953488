//! Children take their state along when they move. These tests use the real driver, on an in-memory network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Migration};
use process_hub_typed::core::id::{ChildId, NodeId};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::steering::{Change, Obstacle, SteerError as Refused};
use process_hub_typed::{Child, ChildError, Context, Hub, NodeHandle, SpecExt, State, SteerError};
use serde::{Deserialize, Serialize};

use crate::support::{Network, config, id, log, node, until};

const SOON: Duration = Duration::from_secs(20);

/// Records every number that it receives, in order.
struct Ledger {
    numbers: Vec<u64>,
    behaviour: Behaviour,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Behaviour {
    Willing,
    /// Fails `prepare_handover`.
    Stubborn,
    /// Fails `accept_handover`.
    Proud,
}

#[derive(Serialize, Deserialize)]
enum Order {
    Note(u64),
    Read,
}

impl Child for Ledger {
    const KIND: &'static str = "ledger";
    type Args = Behaviour;
    type Message = Order;
    type Reply = Vec<u64>;

    async fn start(behaviour: Behaviour, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Ledger { numbers: Vec::new(), behaviour })
    }

    async fn handle(&mut self, message: Order, ctx: &mut Context<Self>) -> Vec<u64> {
        match message {
            Order::Note(n) => {
                // Take long enough that other messages queue behind this one.
                ctx.sleep(Duration::from_millis(1)).await;
                self.numbers.push(n);
                Vec::new()
            }
            Order::Read => self.numbers.clone(),
        }
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        match self.behaviour {
            Behaviour::Stubborn => Err(ChildError::new("over my dead body")),
            _ => State::of(&self.numbers).map(Some),
        }
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        if self.behaviour == Behaviour::Proud {
            return Err(ChildError::new("I start my own"));
        }
        self.numbers = state.read()?;
        Ok(())
    }
}

async fn open(node: &NodeHandle, migration: &Migration) -> Hub {
    let config = HubConfig { migration: migration.clone(), ..config() };
    node.hub(config).child::<Ledger>().start().await.unwrap()
}

async fn cluster(network: &Network, size: usize, migration: &Migration) -> Vec<(NodeHandle, Hub)> {
    let mut nodes = Vec::new();
    for number in 1..=size {
        let node = node(network, &format!("n{number}"), &["n1"]).await;
        let hub = open(&node, migration).await;
        nodes.push((node, hub));
    }

    until("all views are complete", || nodes.iter().all(|(_, hub)| hub.members().len() == size)).await;
    nodes
}

fn ledgers(count: usize, behaviour: Behaviour) -> Vec<ChildSpec> {
    (0..count)
        .map(|n| ChildSpec::of::<Ledger>(format!("c{n}"), behaviour).unwrap())
        .collect()
}

fn here(hub: &Hub) -> usize {
    hub.children().local().running().len()
}

async fn read(hub: &Hub, child: &ChildId) -> Vec<u64> {
    hub.child(child).typed::<Ledger>().call(Order::Read).await.unwrap()
}

/// The numbers that callers have sent, and those that were acknowledged.
#[derive(Default)]
struct CallLog {
    sent: BTreeMap<ChildId, BTreeSet<u64>>,
    acknowledged: BTreeMap<ChildId, BTreeSet<u64>>,
    refused: Vec<String>,
    is_finished: bool,
}

/// Concurrent callers per child: enough that nearly every mailbox has queued messages when its child moves.
const CALLERS: usize = 4;

/// Sends numbers to one child until `CallLog::is_finished` is set.
async fn send_numbers(hub: Hub, child: ChildId, first: u64, book: Arc<Mutex<CallLog>>) {
    for number in (first..).step_by(CALLERS) {
        let child = child.clone();
        {
            let mut book = book.lock().unwrap();
            if book.is_finished {
                return;
            }
            book.sent.entry(child.clone()).or_default().insert(number);
        }

        let reply = hub.child(&child).typed::<Ledger>().call(Order::Note(number)).await;
        let mut book = book.lock().unwrap();
        match reply {
            Ok(_) => drop(book.acknowledged.entry(child).or_default().insert(number)),
            Err(error) => book.refused.push(error.to_string()),
        }
    }
}

async fn nothing_is_lost_or_done_twice(migration: Migration) {
    let network = Network::default();
    let nodes = cluster(&network, 3, &migration).await;
    let first = nodes[0].1.clone();
    let second = &nodes[1].1;
    first.start_children(ledgers(24, Behaviour::Willing)).await.unwrap();
    let book = Arc::new(Mutex::new(CallLog::default()));
    let spawn_caller = |n: usize| {
        let child = id(&format!("c{}", n / CALLERS));
        tokio::spawn(send_numbers(first.clone(), child, (n % CALLERS) as u64, book.clone()))
    };
    let callers: Vec<_> = (0..24 * CALLERS).map(spawn_caller).collect();

    // A node joins, a node is drained and undrained, a node leaves, and a child is migrated.
    let fourth = open(&node(&network, "n4", &["n1"]).await, &migration).await;
    until("the fourth has its share", || here(&fourth) > 2).await;
    assert_eq!(second.operator().drain(SOON).await, Ok(0));
    second.operator().undrain().await.unwrap();
    until("the second has its share again", || here(second) > 2).await;
    assert_eq!(nodes[2].0.leave(SOON).await, Ok(0));
    let away = if first.child(&id("c3")).pid().unwrap().node.as_str() == "n1" {
        "n2"
    } else {
        "n1"
    };
    first
        .operator()
        .migrate(&id("c3"), &NodeId::new(away).unwrap(), SOON)
        .await
        .unwrap();

    book.lock().unwrap().is_finished = true;
    for caller in callers {
        caller.await.unwrap();
    }
    let book = std::mem::take(&mut *book.lock().unwrap());
    assert_eq!(book.refused, Vec::<String>::new(), "planned moves refuse no call");
    for (child, sent) in &book.sent {
        let reply = read(&first, child).await;
        let once: BTreeSet<u64> = reply.iter().copied().collect();
        assert_eq!(once.len(), reply.len(), "{child} handled a number twice: {reply:?}");
        assert!(book.acknowledged[child].is_subset(&once), "{child} has forgotten something");
        assert!(once.is_subset(sent), "{child} has a number that was never sent");
    }
    let acknowledged: usize = book.acknowledged.values().map(BTreeSet::len).sum();
    assert!(acknowledged > 200, "{acknowledged}");
}

#[tokio::test(start_paused = true)]
async fn hot_handover_applies_acknowledged_calls_once() {
    nothing_is_lost_or_done_twice(Migration::hot_swap().with_handover()).await;
}

#[tokio::test(start_paused = true)]
async fn cold_handover_applies_acknowledged_calls_once() {
    nothing_is_lost_or_done_twice(Migration::cold_swap().with_handover()).await;
}

#[tokio::test(start_paused = true)]
async fn children_stay_if_their_snapshot_fails() {
    let network = Network::default();
    let migration = Migration::hot_swap().with_handover();
    let nodes = cluster(&network, 1, &migration).await;
    let first = &nodes[0].1;
    first.start_children(ledgers(8, Behaviour::Stubborn)).await.unwrap();
    first.child(&id("c1")).typed::<Ledger>().call(Order::Note(7)).await.unwrap();

    let second = open(&node(&network, "n2", &["n1"]).await, &migration).await;
    until("it is there", || first.members().len() == 2).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((here(first), here(&second)), (8, 0));
    assert_eq!(read(&second, &id("c1")).await, [7]);
}

#[tokio::test(start_paused = true)]
async fn a_child_whose_successor_refuses_stays_and_serves() {
    let network = Network::default();
    let migration = Migration::hot_swap().with_handover();
    let nodes = cluster(&network, 2, &migration).await;
    let first = &nodes[0].1;
    first.start_children(ledgers(1, Behaviour::Proud)).await.unwrap();
    first.child(&id("c0")).typed::<Ledger>().call(Order::Note(7)).await.unwrap();

    let before = first.child(&id("c0")).pid().unwrap();
    let away = if before.node.as_str() == "n1" { "n2" } else { "n1" };
    let refused = first
        .operator()
        .migrate(&id("c0"), &NodeId::new(away).unwrap(), Duration::from_secs(3))
        .await;
    assert!(matches!(refused, Err(SteerError::Refused(Refused::Unreadable { .. }))), "{refused:?}");
    assert_eq!(first.child(&id("c0")).pid(), Some(before));
    assert_eq!(read(first, &id("c0")).await, [7]);
}

#[tokio::test(start_paused = true)]
async fn failed_handovers_are_explained_and_logged_with_back_off() {
    log::listen();
    let refused = "its successor refused the state: I start my own";
    for (migration, behaviour, why, loggers) in [
        (Migration::hot_swap(), Behaviour::Proud, refused, 2),
        (Migration::cold_swap(), Behaviour::Proud, refused, 2),
        (Migration::hot_swap(), Behaviour::Stubborn, "it gave no state: over my dead body", 1),
    ] {
        let nodes = cluster(&Network::default(), 2, &migration.with_handover()).await;
        let first = &nodes[0].1;

        let second = &nodes[1].1;
        second.operator().set_weight(0).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        first.start_children(ledgers(3, behaviour)).await.unwrap();
        second.operator().set_weight(1).await.unwrap();
        first.operator().set_weight(0).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;

        let obstacles = first.operator().explain(&id("c0")).await.unwrap().obstacles;
        assert!(
            obstacles.iter().any(
                |it| matches!(it, Obstacle::HandoverFailed { node, reason, .. } if node.as_str() == "n2" && reason == why)
            ),
            "{obstacles:?}"
        );

        tokio::time::sleep(Duration::from_secs(40)).await;
        let lines = log::about("a handover has failed");
        assert!(
            !lines.is_empty() && lines.iter().all(|line| line.starts_with("WARN") && line.contains(why)),
            "{lines:#?}"
        );
        // At once, and with the first failures after 10 and 30 s, for all children together. The tries back off too.
        assert!((2 * loggers..=3 * loggers).contains(&lines.len()), "{lines:#?}");

        for (node, _) in nodes {
            node.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn drained_children_keep_their_state() {
    let network = Network::default();
    let migration = Migration::hot_swap().with_handover();
    let nodes = cluster(&network, 2, &migration).await;
    let first = &nodes[0].1;
    first.start_children(ledgers(40, Behaviour::Willing)).await.unwrap();

    for n in 0..40 {
        first
            .child(&id(&format!("c{n}")))
            .typed::<Ledger>()
            .call(Order::Note(n))
            .await
            .unwrap();
    }

    let plan = first.operator().plan(Change::Leave(NodeId::new("n2").unwrap())).await.unwrap();
    assert!(plan.total > 5, "{}", plan.total);
    assert_eq!(nodes[1].1.operator().drain(SOON).await, Ok(0));

    for n in 0..40 {
        assert_eq!(read(first, &id(&format!("c{n}"))).await, [n]);
    }
    assert_eq!(here(first), 40);
}

#[tokio::test(start_paused = true)]
async fn drains_work_while_rebalancing_is_paused() {
    let network = Network::default();
    let migration = Migration::hot_swap().with_handover();
    let nodes = cluster(&network, 2, &migration).await;
    let first = &nodes[0].1;
    let second = &nodes[1].1;

    first.start_children(ledgers(20, Behaviour::Willing)).await.unwrap();
    first.operator().pause().await.unwrap();
    assert!(here(second) > 2);
    assert_eq!(second.operator().drain(SOON).await, Ok(0));
    assert_eq!(here(first), 20);
}
