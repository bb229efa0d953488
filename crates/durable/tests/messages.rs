//! Messages between children that fail, pile up or circle, on a real node and SQLite.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use process_hub_durable::prelude::*;
use process_hub_durable::{Parked, SentMessage};
use process_hub_typed::{ChildError, Hub, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::{TempDir, tempdir};

use crate::support::{file, node, shop, until};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account {
    booked: Vec<i64>,
    undelivered: Vec<i64>,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Pay(Vec<i64>),
    /// Panics on a negative amount, until the resource says that the bug is fixed.
    Book(i64),
    /// Goes to the child itself while it has hops left, and is then booked at the bank.
    Job(u8, String),
}

impl Durable for Account {
    const KIND: &'static str = "account";
    const MESSAGE_ATTEMPTS: Option<u32> = Some(1);
    type Message = Change;
    type Query = ();
    type Reply = Option<Self>;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Option<Self> {
        match change {
            Change::Pay(amounts) => {
                for it in amounts {
                    ctx.send::<Self>("bank", Change::Book(it)).unwrap();
                }
            }
            Change::Book(amount) => {
                assert!(
                    amount >= 0 || ctx.resource::<Arc<AtomicBool>>().unwrap().load(Ordering::Relaxed),
                    "on purpose"
                );
                self.booked.push(amount);
            }
            Change::Job(0, _) => ctx.send::<Self>("bank", Change::Book(1)).unwrap(),
            Change::Job(hops, load) => ctx.send::<Self>(ctx.id().clone(), Change::Job(hops - 1, load)).unwrap(),
        }

        None
    }

    fn query(&self, (): ()) -> Option<Self> {
        Some(self.clone())
    }

    async fn undelivered(&mut self, message: &SentMessage, _: &mut Turn<Self>) -> Result<Parked, ChildError> {
        let Some(Change::Book(amount)) = message.message::<Self>() else { return Ok(Parked::Keep) };
        self.undelivered.push(amount);
        Ok(if amount == -1 { Parked::Drop } else { Parked::Keep })
    }
}

async fn start(dir: &TempDir, is_fixed: &Arc<AtomicBool>) -> (NodeHandle, Hub) {
    let node = node("n1", None).await;
    let hub = shop(&node, file(dir))
        .resource(is_fixed.clone())
        .durable::<Account>()
        .start()
        .await
        .unwrap();

    (node, hub)
}

fn account(hub: &Hub, id: &str) -> DurableRef<Account> {
    hub.durable_ref(id).unwrap().with_timeout(Duration::from_secs(120))
}

async fn state(hub: &Hub, id: &str) -> Account {
    account(hub, id).query(()).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_failed_message_is_parked_reported_and_redelivered() {
    let dir = tempdir().unwrap();
    let is_fixed = Arc::default();
    let (_node, hub) = start(&dir, &is_fixed).await;
    account(&hub, "a").call(Change::Pay(vec![1, -1, -2, 2, -3, 3])).await.unwrap();
    until("later messages pass", async || state(&hub, "bank").await.booked == [1, 2, 3]).await;
    until("the sender is notified", async || state(&hub, "a").await.undelivered == [-1, -2, -3]).await;

    let durables = hub.durables();
    until("only parked messages remain", async || {
        durables.messages("account", "a", None).await.unwrap().len() == 2
    })
    .await;
    until("the node counts them", async || durables.backlog().parked == 2).await;
    let senders = durables.senders("account", None).await.unwrap().senders;
    assert_eq!(Vec::from_iter(senders.iter().map(|(id, info)| (id.as_str(), info.parked))), [("a", 2)]);
    let parked = durables.messages("account", "a", None).await.unwrap();
    assert!(parked.iter().all(|it| it.is_parked && !it.may_have_taken_effect), "{parked:?}");
    assert!(parked[0].error.as_ref().unwrap().contains("on purpose"));

    is_fixed.store(true, Ordering::Relaxed);
    assert_eq!(durables.redeliver("account", "a", parked[0].number).await, Ok(true));
    assert_eq!(durables.redeliver("account", "a", parked[0].number).await, Ok(false));
    assert_eq!(durables.drop_message("account", "a", parked[1].number).await, Ok(true));
    until("no message remains", async || durables.senders("account", None).await.unwrap().senders.is_empty()).await;
    assert_eq!((state(&hub, "bank").await.booked, durables.backlog().parked), (vec![1, 2, 3, -2], 0));
}

#[tokio::test]
async fn jobs_that_fill_the_outbox_are_all_done() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(&dir, &Arc::default()).await;
    let worker = account(&hub, "worker");
    let results = join_all((0..200).map(|_| worker.call(Change::Job(2, "x".repeat(10_000))))).await;
    assert_eq!(results.iter().find(|result| result.is_err()), None);
    until("all jobs are booked", async || state(&hub, "bank").await.booked.len() == 200).await;
}
