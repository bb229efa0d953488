//! A kind for the tests, and nodes that run it.

use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_durable::{ErrorKind, StateStore};
use process_hub_tcp::Node;
use process_hub_typed::{ChildError, Hub, HubBuilder, HubConfig, HubId, NodeHandle, OpenHubError};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Cart {
    items: Vec<String>,
}

/// Adds an item to the cart. Some item names trigger special behaviour, such as a panic: see [`Cart::add`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Add(pub(crate) String);
#[derive(Serialize, Deserialize)]
pub(crate) struct Items;

process_hub_durable::messages! {
    pub(crate) enum Change, Question -> Answer for Cart {
        calls { add(Add) -> usize; }
        queries { items(Items) -> Vec<String>; }
    }
}

impl Cart {
    async fn add(&mut self, Add(item): Add, ctx: &mut Turn<Self>) -> usize {
        self.items.push(if item == "huge" { "x".repeat(1 << 20) } else { item.clone() });
        match item.as_str() {
            "bomb" => panic!("on purpose"),
            "milk" => ctx.set_alarm("sour", Duration::from_millis(300)),
            _ => {}
        }

        self.items.len()
    }

    pub(crate) fn items(&self, _: Items) -> Vec<String> {
        self.items.clone()
    }
}

impl Durable for Cart {
    const KIND: &'static str = "cart";
    type Message = Change;
    type Query = Question;
    type Reply = Answer;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Answer {
        change.dispatch(self, ctx).await
    }

    fn query(&self, question: Question) -> Answer {
        question.dispatch(self)
    }

    async fn alarm(&mut self, name: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        ctx.send::<Cart>("bin", Change::Add(Add(format!("{name} milk of {}", ctx.id()))))?;
        ctx.delete();
        Ok(())
    }
}

pub(crate) fn add(item: &str) -> Add {
    Add(item.to_owned())
}

pub(crate) fn file(dir: &TempDir) -> Sqlite {
    Sqlite::open(dir.path().join("store.db"))
}

pub(crate) async fn node(name: &str, join: Option<&NodeHandle>) -> NodeHandle {
    Node::builder(name)
        .listen("127.0.0.1:0")
        .join(join.map(|node| node.listens_at().as_str()))
        .start()
        .await
        .unwrap()
}

pub(crate) fn shop(node: &NodeHandle, store: impl StateStore) -> HubBuilder {
    let mut config = HubConfig::new(HubId::new("shop").unwrap());
    config.first_start = node.member().node.as_str() == "n1";
    node.hub(config).state_store(store)
}

pub(crate) async fn try_start(store: impl StateStore) -> Result<(NodeHandle, Hub), OpenHubError> {
    let node = node("n1", None).await;
    shop(&node, store).durable::<Cart>().start().await.map(|hub| (node, hub))
}

/// The first node of a cluster, with the kind [`Cart`].
pub(crate) async fn start(store: impl StateStore) -> (NodeHandle, Hub) {
    try_start(store).await.unwrap()
}

/// The reason why a node does not start on this store.
pub(crate) async fn refusal(store: impl StateStore) -> String {
    try_start(store).await.unwrap_err().to_string()
}

pub(crate) fn cart(hub: &Hub, id: &str) -> DurableRef<Cart> {
    hub.durable_ref(id).unwrap()
}

pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(60), poll).await.is_ok(), "{what}: not within a minute");
}

#[track_caller]
pub(crate) fn assert_error<T>(result: Result<T, DurableError>, kind: ErrorKind, words: &str) {
    let error = result.err().unwrap();
    assert!(
        error.kind() == kind && error.to_string().contains(words),
        "{error:?} is not {kind:?} with {words:?}"
    );
}

/// Waits until a call to the sleeping child `id` fails with a store error whose text contains `words`.
pub(crate) async fn assert_store_fails(hub: &Hub, id: &str, words: &str) {
    let cart = cart(hub, id).with_timeout(Duration::from_millis(500));
    until(words, async || {
        let error = cart.ask(add("never")).await.unwrap_err();
        error.kind() == ErrorKind::Store && error.to_string().contains(words)
    })
    .await;
}

/// Checks that states, idempotency keys, alarms and sent messages survive a restart of the node.
pub(crate) async fn survives_a_crash<S: StateStore>(connect: impl Fn() -> S) {
    let (node, hub) = start(connect()).await;
    assert_eq!(cart(&hub, "c1").ask_once("order-17", add("tea")).await, Ok(1));
    assert_eq!(cart(&hub, "c2").ask(add("milk")).await, Ok(1));

    node.shutdown().await;
    let (_node, hub) = start(connect()).await;
    assert_eq!(cart(&hub, "c1").ask(add("jam")).await, Ok(2));
    assert_eq!(cart(&hub, "c1").ask_once("order-17", add("tea")).await, Ok(1));
    assert_eq!(cart(&hub, "c1").read(Items).await.unwrap(), ["tea", "jam"]);

    until("the alarm fires", async || cart(&hub, "bin").read(Items).await.unwrap() == ["sour milk of c2"]).await;
    assert_eq!(hub.durables().list("cart", None, 9).await.unwrap(), ["bin", "c1"].map(|id| id.parse().unwrap()));
}

/// The URL of a test server, from the environment variable `variable` (see `.ci/servers`). If that is unset, prints
/// that the test is skipped and returns `None`.
#[cfg(any(feature = "postgres", feature = "s3"))]
pub(crate) fn server(variable: &str, store: &str) -> Option<String> {
    use std::io::Write;

    let url = std::env::var(variable).ok();
    if url.is_none() {
        // Avoid `eprintln!`: the test harness hides its output when the test passes.
        let _ = writeln!(std::io::stderr(), "SKIPPED: {store} needs a server; `.ci/run stores` starts one");
    }
    url
}
