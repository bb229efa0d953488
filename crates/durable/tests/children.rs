//! Tests of the API of durable children, with an SQLite store.

use process_hub_durable::prelude::*;
use process_hub_durable::store::conformance;
use process_hub_durable::{ErrorKind, OldState};
use process_hub_typed::{ChildError, ChildId, HubConfig, HubId};
use serde::{Deserialize, Serialize};
use tempfile::tempdir;

use crate::support::{
    Answer, Cart, Items, Question, add, assert_error, cart, file, node, shop, start, survives_a_crash, until,
};

#[tokio::test]
async fn sqlite_conforms() {
    let dir = tempdir().unwrap();
    conformance::run(|| file(&dir)).await.unwrap();
}

#[tokio::test]
async fn everything_survives_a_crash() {
    let dir = tempdir().unwrap();
    survives_a_crash(|| file(&dir)).await;
}

#[tokio::test]
async fn a_file_of_format_1_opens() {
    let dir = tempdir().unwrap();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store-1.sqlite");
    std::fs::copy(fixture, dir.path().join("store.db")).unwrap();
    let mut config = HubConfig::new(HubId::new("demo").unwrap());
    config.first_start = true;

    let node = node("n1", None).await;
    let hub = node
        .hub(config)
        .state_store(file(&dir))
        .durable::<Tally>()
        .start()
        .await
        .unwrap();

    assert_eq!(hub.durable_ref::<Tally>("a").unwrap().call(1).await, Ok(4));
    assert_eq!(hub.durables().info("tally", "b").await.unwrap().unwrap().alarms[0].name, "later-1");
}

/// Mirrors the kind `tally` of the `process-hub` program, which wrote the fixture `data/store-1.sqlite`.
#[derive(Default, Serialize, Deserialize)]
struct Tally {
    value: i64,
}

impl Durable for Tally {
    const KIND: &'static str = "tally";
    type Message = i64;
    type Query = ();
    type Reply = i64;

    async fn handle(&mut self, amount: i64, _: &mut Turn<Self>) -> i64 {
        self.value += amount;
        self.value
    }

    fn query(&self, (): ()) -> i64 {
        self.value
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_go_on_while_a_node_joins_and_another_leaves() {
    let dir = tempdir().unwrap();
    let (first, _) = start(file(&dir)).await;
    let second = node("n2", Some(&first)).await;
    let hub = shop(&second, file(&dir)).durable::<Cart>().start().await.unwrap();
    let callers = (0..8).map(|number| {
        let cart = cart(&hub, &format!("c{number}"));
        tokio::spawn(async move {
            for count in 1..=40 {
                assert_eq!(cart.ask(add("tea")).await, Ok(count));
            }
        })
    });

    let callers: Vec<_> = callers.collect();
    until("the second node has shards", async || hub.children().local().count() > 0).await;
    assert_eq!(first.leave(std::time::Duration::from_secs(20)).await, Ok(0));

    for caller in callers {
        caller.await.unwrap();
    }
}

/// The core recognises shards by their ids and their label. The ring alone would give the second node 20.
#[tokio::test]
async fn a_node_gets_at_most_a_quarter_more_shards_than_its_share() {
    let dir = tempdir().unwrap();
    let (first, heavy) = start(file(&dir)).await;
    heavy.operator().set_weight(20).await.unwrap();

    let second = node("n2", Some(&first)).await;
    let hub = shop(&second, file(&dir)).durable::<Cart>().start().await.unwrap();
    until("the second node owns 15 shards", async || {
        let mut owned = 0;
        for number in 0..256 {
            let why = hub
                .operator()
                .explain(&ChildId::new(format!("cart.shard.{number}")).unwrap())
                .await;
            owned += usize::from(why.is_ok_and(|why| why.owners.contains(&second.member().node)));
        }

        owned == 15
    })
    .await;
}

#[tokio::test]
async fn a_failed_call_changes_nothing_and_leaves_its_key_unused() {
    let dir = tempdir().unwrap();
    let (node, hub) = start(file(&dir)).await;
    let cart = cart(&hub, "c");
    cart.ask(add("tea")).await.unwrap();
    assert_error(cart.ask_once("k", add("bomb")).await, ErrorKind::Failed, "panicked: on purpose");
    assert_error(cart.ask_once("k", add("huge")).await, ErrorKind::Failed, "the limit is 1048576");
    assert_error(cart.ask(add("huge")).await, ErrorKind::Failed, "the limit is 1048576");
    assert_error(cart.ask(add(&"x".repeat(1 << 19))).await, ErrorKind::Invalid, "make it smaller");
    assert_error(cart.ask_once("", add("jam")).await, ErrorKind::Invalid, "give one of 1 to 256");
    assert!(matches!(cart.query_cached(Question::Items(Items)).await, Ok(Answer::Items(items)) if items == ["tea"]));
    assert_eq!(node.stats().children_panicked, 1);

    cart.ask_once("k", add("jam")).await.unwrap();
    cart.ask_once("k", add("jam")).await.unwrap();
    assert_error(cart.ask_once("k", add("bomb")).await, ErrorKind::KeyReused, "used for another message");
    assert!(matches!(cart.query(Question::Items(Items)).await, Ok(Answer::Items(items)) if items == ["tea", "jam"]));
}

#[tokio::test]
async fn a_deleted_child_is_new_but_keeps_its_keys() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    let cart = cart(&hub, "c");
    cart.ask_once("k", add("tea")).await.unwrap();
    cart.delete().await.unwrap();
    assert_eq!(cart.ask_once("k", add("tea")).await, Ok(1));
    assert_eq!(cart.read(Items).await, Ok(Vec::new()));
    assert_eq!(hub.durables().list("cart", None, 9).await, Ok(Vec::new()));
    assert_eq!(hub.durables().info("cart", "c").await.unwrap().unwrap().state_version, None);
}

#[tokio::test]
async fn an_export_moves_children_to_another_store() {
    let old = tempdir().unwrap();
    let new = tempdir().unwrap();
    let (_one, from) = start(file(&old)).await;
    let (_other, to) = start(file(&new)).await;

    cart(&from, "a").ask_once("k", add("tea")).await.unwrap();
    cart(&from, "b").ask(add("tea")).await.unwrap();
    cart(&to, "b").ask(add("jam")).await.unwrap();
    assert_eq!(cart(&to, "a").read(Items).await, Ok(Vec::new()), "it is awake without a record");

    let mut records = from.durables().export("cart", None).await.unwrap().records;
    let imported = to.durables().import("cart", &records, false).await.unwrap();
    assert_eq!((imported.written, imported.kept), (1, vec![ChildId::new("b").unwrap()]));
    assert_eq!(cart(&to, "a").ask_once("k", add("tea")).await, Ok(1));
    assert_eq!(cart(&to, "b").read(Items).await.unwrap(), ["jam"]);
    assert_eq!(to.durables().import("cart", &records, true).await.unwrap().written, 2);
    assert_eq!(cart(&to, "b").read(Items).await.unwrap(), ["tea"]);

    records[1].1.truncate(9);
    assert_error(
        to.durables().import("cart", &records, true).await,
        ErrorKind::Invalid,
        "cart `b`: its exported record is damaged",
    );
}

/// A later version of the kind `cart`, whose state is only a count of items. The const parameters let tests model
/// different releases of it.
#[derive(Default, Serialize, Deserialize)]
struct Count<const VERSION: u32, const READS: u32> {
    count: usize,
}

impl<const VERSION: u32, const READS: u32> Durable for Count<VERSION, READS> {
    const KIND: &'static str = "cart";
    type Message = ();
    type Query = ();
    type Reply = usize;
    const VERSION: u32 = VERSION;
    const READS: u32 = READS;

    async fn handle(&mut self, (): (), _: &mut Turn<Self>) -> usize {
        self.count += 1;
        self.count
    }

    fn query(&self, (): ()) -> usize {
        self.count
    }

    fn migrate_state(old: OldState<'_>) -> Result<Self, ChildError> {
        if old.version() == 0 {
            Ok(Self { count: old.read::<Cart>()?.items(Items).len() })
        } else {
            old.read()
        }
    }
}

#[tokio::test]
async fn a_release_converts_older_states_and_refuses_newer_ones() {
    async fn call<D: Durable<Message = (), Reply = usize>>(dir: &tempfile::TempDir) -> Result<usize, DurableError> {
        let node = node("n1", None).await;
        let hub = shop(&node, file(dir)).durable::<D>().start().await.unwrap();
        let reply = hub.durable_ref::<D>("c")?.call(()).await;
        node.shutdown().await;
        reply
    }

    let dir = tempdir().unwrap();
    let (node, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    assert_error(hub.durable_ref::<Count<0, 0>>("c").unwrap().call(()).await, ErrorKind::Invalid, "does not fit");
    node.shutdown().await;
    assert_error(call::<Count<0, 0>>(&dir).await, ErrorKind::Unreadable, "missing field `count`");
    assert_eq!(call::<Count<2, 2>>(&dir).await, Ok(2));
    assert_eq!(call::<Count<1, 2>>(&dir).await, Ok(3));
    assert_error(call::<Count<1, 1>>(&dir).await, ErrorKind::Newer, "its state has version 2");
}
