//! Messages that a handler rejects or a release cannot decode, on a real node and SQLite. PostgreSQL runs the inbox's story.

use process_hub_durable::prelude::*;
use process_hub_durable::{Outgoing, Parked, SentMessage, StateStore};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{ChildError, Hub, NodeHandle, Runtime};
use serde::{Deserialize, Serialize};
use tempfile::{TempDir, tempdir};

use crate::inbox::arguments;
use crate::support::{file, node, shop, until};

/// Only the `NEW` release handles rejections.
#[derive(Default, Serialize, Deserialize)]
struct Account<const NEW: bool> {
    is_frozen: bool,
    booked: Vec<i64>,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Freeze(bool),
    Credit(i64),
    Fee(i64),
    Transfer(i64),
}

impl<const NEW: bool> Durable for Account<NEW> {
    const KIND: &'static str = "account";
    const HANDLES_REJECTIONS: bool = NEW;
    const MESSAGE_ATTEMPTS: Option<u32> = None;
    type Message = Change;
    type Query = ();
    type Reply = Result<Vec<i64>, String>;

    fn rolls_back(reply: &Self::Reply) -> bool {
        reply.is_err()
    }

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Self::Reply {
        match change {
            Change::Freeze(is_frozen) => self.is_frozen = is_frozen,
            // Neither the length of an error nor its characters may keep a message from being parked.
            Change::Credit(_) if self.is_frozen => return Err(format!("frozen\0{}", "é".repeat(40_000))),
            Change::Credit(amount) | Change::Fee(amount) => self.booked.push(amount),
            Change::Transfer(amount) => {
                self.booked.push(-amount);
                ctx.send::<Self>("bob", Change::Credit(amount)).unwrap();
                ctx.send::<Self>("bob", Change::Fee(-1)).unwrap();
            }
        }

        Ok(Vec::new())
    }

    fn query(&self, (): ()) -> Self::Reply {
        Ok(self.booked.clone())
    }

    async fn undelivered(&mut self, sent: &SentMessage, _: &mut Turn<Self>) -> Result<Parked, ChildError> {
        let Some(Change::Credit(amount)) = sent.message::<Self>() else { return Ok(Parked::Keep) };
        self.booked.push(amount);
        Ok(Parked::Drop)
    }
}

/// A node on which `bob` is frozen.
async fn start<const NEW: bool>(store: impl StateStore) -> (NodeHandle, Hub, DurableRef<Account<NEW>>) {
    let node = node("n1", None).await;
    let hub = shop(&node, store).durable::<Account<NEW>>().start().await.unwrap();
    let bob = hub.durable_ref::<Account<NEW>>("bob").unwrap();
    bob.call(Change::Freeze(true)).await.unwrap().unwrap();
    (node, hub, bob)
}

async fn books<const NEW: bool>(account: &DurableRef<Account<NEW>>, amounts: &[i64]) {
    until(&format!("{amounts:?} are booked"), async || account.query(()).await.unwrap().unwrap() == amounts).await;
}

fn finds(hub: &Hub, check: &str) -> bool {
    let layer = Layer::of(hub);
    layer
        .vitals()
        .symptoms(layer.now())
        .iter()
        .any(|symptom| symptom.check == check)
}

fn execute(dir: &TempDir, sql: &str) {
    rusqlite::Connection::open(dir.path().join("store.db"))
        .unwrap()
        .execute_batch(sql)
        .unwrap();
}

fn send(dir: &TempDir, all: &[String]) {
    execute(dir, &format!("INSERT INTO process_hub_send VALUES {}", all.join(", ")));
}

fn to_bob(key: &str, change: Change) -> String {
    arguments(&Outgoing::new::<Account<false>>("shop", "bob", &change).unwrap().with_key(key))
}

#[tokio::test]
async fn a_rejected_credit_waits_for_an_operator() {
    let dir = tempdir().unwrap();
    let (_node, hub, bob) = start::<false>(file(&dir)).await;
    let ann = hub.durable_ref::<Account<false>>("ann").unwrap();
    let durables = hub.durables();
    ann.call(Change::Transfer(30)).await.unwrap().unwrap();
    books(&bob, &[-1]).await;
    until("the node counts the credit", async || durables.backlog().parked == 1).await;
    let credit = durables.messages("account", "ann", None).await.unwrap().remove(0);
    assert!(credit.is_parked && credit.is_rejected && !credit.may_have_taken_effect, "{credit:?}");
    assert!(credit.error.unwrap().starts_with(r#"[rejected] {"Err":"frozen"#));

    bob.call(Change::Freeze(false)).await.unwrap().unwrap();
    assert_eq!(durables.redeliver("account", "ann", credit.number).await, Ok(true));
    books(&bob, &[-1, 30]).await;
    books(&ann, &[-30]).await;
}

#[tokio::test]
async fn a_sender_that_handles_rejections_takes_its_money_back() {
    let dir = tempdir().unwrap();
    let (_node, hub, bob) = start::<true>(file(&dir)).await;
    let ann = hub.durable_ref::<Account<true>>("ann").unwrap();
    ann.call(Change::Transfer(30)).await.unwrap().unwrap();
    books(&ann, &[-30, 30]).await;
    books(&bob, &[-1]).await;
    until("no message remains", async || {
        hub.durables().messages("account", "ann", None).await.unwrap().is_empty()
    })
    .await;
}

/// `send` commits a transaction that calls `process_hub_send` with each of these lists of arguments.
pub(crate) async fn the_inbox_keeps_rejected_credits(store: impl StateStore, send: impl AsyncFn(&[String])) {
    let (_node, hub, bob) = start::<false>(store).await;
    hub.ready().await.unwrap();
    let credits = Vec::from_iter((0..100).map(|amount| to_bob(&format!("k{amount}"), Change::Credit(amount))));
    send(&credits).await;
    send(&[to_bob("fee", Change::Fee(-1))]).await;
    books(&bob, &[-1]).await;
    let durables = hub.durables();
    let parked = durables.inbox_messages("account", true, 0).await.unwrap();
    assert!(
        parked
            .iter()
            .all(|it| it.attempts == 1 && it.error.as_ref().unwrap().contains("frozen"))
    );
    assert_eq!((parked.len(), finds(&hub, "inbox_parked")), (100, true));

    // The application sends half of the credits again under their keys, and an operator retries all.
    bob.call(Change::Freeze(false)).await.unwrap().unwrap();
    send(&credits[..50]).await;
    books(&bob, &Vec::from_iter(-1..50)).await;
    assert_eq!(
        durables
            .retry_inbox_messages(&Vec::from_iter(parked.iter().map(|it| it.number)))
            .await,
        Ok(100)
    );
    until("the inbox is empty", async || durables.inbox_backlog().await.unwrap().is_empty()).await;
    books(&bob, &Vec::from_iter(-1..100)).await;
}

#[tokio::test]
async fn rejected_credits_are_parked_and_take_effect_once() {
    let dir = tempdir().unwrap();
    the_inbox_keeps_rejected_credits(file(&dir), async |all| send(&dir, all)).await;
}

#[tokio::test]
async fn a_dropped_rejection_is_a_finding_and_a_message_uses_up_its_key() {
    let dir = tempdir().unwrap();
    let (_node, hub, bob) = start::<false>(file(&dir)).await;
    hub.ready().await.unwrap();

    let fill = "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n LIMIT 100000)
        INSERT INTO process_hub_inbox SELECT 'shop', n, 'account', 'eve', NULL, 0, 1, 0, 1, 'no', '1' FROM n";
    execute(&dir, fill);
    send(&dir, &[to_bob("credit", Change::Credit(1)), to_bob("fee", Change::Fee(-1))]);
    books(&bob, &[-1]).await;
    assert_eq!(hub.durables().inbox_backlog().await.unwrap()[0].parked, 100_000);
    assert!(finds(&hub, "messages_dropped"));

    bob.call_once("fee", Change::Fee(-1)).await.unwrap().unwrap();
    let reused = bob.call_once("fee", Change::Fee(-2)).await.unwrap_err();
    assert_eq!(reused.kind(), process_hub_durable::ErrorKind::KeyReused);
}

/// Lists its messages. Each release has another type of message.
#[derive(Default, Serialize, Deserialize)]
struct Basket<M>(Vec<M>);

#[derive(Clone, Default, Serialize, Deserialize)]
enum OnlyCheckout {
    #[default]
    Checkout,
}

impl<M: Clone + Default + Serialize + serde::de::DeserializeOwned + Send + 'static> Durable for Basket<M> {
    const KIND: &'static str = "basket";
    type Message = M;
    type Query = ();
    type Reply = Vec<M>;

    async fn handle(&mut self, message: M, _: &mut Turn<Self>) -> Vec<M> {
        self.0.push(message);
        Vec::new()
    }

    fn query(&self, (): ()) -> Vec<M> {
        self.0.clone()
    }
}

#[tokio::test]
async fn a_new_message_keeps_its_place_until_its_release_runs() {
    let dir = tempdir().unwrap();
    let old = node("n1", None).await;
    let hub = shop(&old, file(&dir)).durable::<Basket<OnlyCheckout>>().start().await.unwrap();
    hub.ready().await.unwrap();
    let both = |id| ["Discount", "Checkout"].map(|name| format!("('shop', 'basket', 'b{id}', NULL, '\"{name}\"')"));
    send(&dir, &Vec::from_iter((0..40).flat_map(both)));
    until("each discount has failed", async || {
        let messages = hub.durables().inbox_messages("basket", false, 0).await.unwrap();
        messages.iter().filter(|it| it.attempts > 0).count() == 40
    })
    .await;
    old.shutdown().await;

    let new = node("n1", None).await;
    let hub = shop(&new, file(&dir)).durable::<Basket<String>>().start().await.unwrap();
    for id in 0..40 {
        let basket = hub.durable_ref::<Basket<String>>(&format!("b{id}")).unwrap();
        until("both arrive in order", async || basket.query(()).await.unwrap() == ["Discount", "Checkout"]).await;
    }
}
