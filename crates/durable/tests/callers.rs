//! Calls that name their principal, or demand a child that exists.

use std::collections::BTreeSet;

use process_hub_durable::ErrorKind;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::testing::TestChild;
use process_hub_tcp::Node;
use process_hub_typed::{Hub, NodeHandle};
use serde::{Deserialize, Serialize};

use crate::support::{assert_error, node, shop, until};

#[derive(Default, Serialize, Deserialize)]
struct Guestbook(u32);

#[derive(Serialize, Deserialize)]
enum Visit {
    Sign,
    Burn,
}

impl Durable for Guestbook {
    const KIND: &'static str = "guestbook";
    type Message = Visit;
    type Query = ();
    /// The principal, and the node that has handled the call.
    type Reply = (Option<String>, String);

    async fn handle(&mut self, visit: Visit, ctx: &mut Turn<Self>) -> Self::Reply {
        match visit {
            Visit::Sign => self.0 += 1,
            Visit::Burn => ctx.delete(),
        }
        (ctx.principal().map(str::to_owned), ctx.resource::<String>().unwrap().to_string())
    }

    fn query(&self, (): ()) -> Self::Reply {
        Self::Reply::default()
    }
}

async fn open(node: &NodeHandle, store: Memory) -> Hub {
    let name = node.member().node.as_str().to_owned();
    shop(node, store).durable::<Guestbook>().resource(name).start().await.unwrap()
}

fn book(hub: &Hub, id: &str) -> DurableRef<Guestbook> {
    hub.durable_ref(id).unwrap()
}

#[tokio::test]
async fn a_handler_on_any_node_gets_the_principal_of_its_own_call() {
    let first = node("n1", None).await;
    let store = Memory::default();
    let hub = open(&first, store.clone()).await;
    let second = node("n2", Some(&first)).await;
    let _other = open(&second, store).await;
    let mut hosts = BTreeSet::new();
    let mut number = 0;
    until("both nodes have handled a call", async || {
        number += 1;
        let book = book(&hub, &format!("b{number}"));
        let (principal, host) = book.clone().on_behalf_of("zoë").unwrap().call(Visit::Sign).await.unwrap();
        assert_eq!(principal.as_deref(), Some("zoë"));
        assert_eq!(book.call(Visit::Sign).await.unwrap().0, None);

        hosts.insert(host);
        hosts.len() == 2
    })
    .await;
    assert_error(book(&hub, "b").on_behalf_of(&"x".repeat(1_025)), ErrorKind::Invalid, "up to 1024");
}

#[tokio::test]
async fn a_principal_does_not_get_the_reply_under_the_key_of_another() {
    let node = node("n1", None).await;
    let hub = open(&node, Memory::default()).await;
    hub.ready().await.unwrap();

    let [ann, bob] = ["ann", "bob"].map(|name| book(&hub, "b").on_behalf_of(name).unwrap());
    let first = ann.call_once("key", Visit::Sign).await.unwrap();
    assert_error(bob.call_once("key", Visit::Sign).await, ErrorKind::KeyReused, "another principal");
    assert_eq!(ann.call_once("key", Visit::Sign).await.unwrap(), first);
}

#[test]
fn a_test_child_has_a_principal_once_the_test_sets_one() {
    let mut book = TestChild::<Guestbook>::new("b").with_resource(String::new());
    assert_eq!(book.call(Visit::Sign).0, None);
    book.set_principal(Some("ann"));
    assert_eq!(book.call(Visit::Sign).0.as_deref(), Some("ann"));
    assert_eq!(book.receive::<Guestbook>("other", Visit::Sign).0, None);
}

#[tokio::test]
async fn a_missing_child_is_neither_created_nor_revived() {
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let hub = open(&node, Memory::default()).await;
    let existing = book(&hub, "b").existing();
    assert_error(existing.call_once("key", Visit::Sign).await, ErrorKind::NotFound, "does not exist");
    assert_error(existing.query(()).await, ErrorKind::NotFound, "guestbook `b`: it does not exist");
    assert_error(existing.delete().await, ErrorKind::NotFound, "does not exist");
    assert!(hub.durables().info("guestbook", "b").await.unwrap().is_none());

    book(&hub, "b").call(Visit::Sign).await.unwrap();
    existing.call_once("key", Visit::Sign).await.unwrap();
    for _ in 0..2 {
        existing.call_once("burn", Visit::Burn).await.unwrap();
    }
    assert_error(existing.call_once("later", Visit::Sign).await, ErrorKind::NotFound, "does not exist");
}
