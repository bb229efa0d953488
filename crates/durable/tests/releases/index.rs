//! A release adds an indexed name, and is rolled back.

use process_hub_durable::prelude::*;
use process_hub_durable::{ErrorKind, Index, Search, StateStore};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{Hub, NodeHandle, Runtime};
use serde::{Deserialize, Serialize};

use crate::support::{assert_error, file, node, shop, until};

#[derive(Default, Serialize, Deserialize)]
struct Endpoint<const RELEASE: u32>(i64);

impl<const RELEASE: u32> Durable for Endpoint<RELEASE> {
    const KIND: &'static str = "endpoint";
    const INDEX_VERSION: u32 = RELEASE;
    const INDEX_NAMES: &'static [(&'static str, u32)] = if RELEASE == 1 { &[] } else { &[("status", 1)] };
    type Message = i64;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, tries: i64, _: &mut Turn<Self>) {
        self.0 = tries;
    }

    fn query(&self, (): ()) {}

    fn index(&self, index: &mut Index) {
        index.text("status", "on");
        if RELEASE == 2 {
            assert!(self.0 >= 0, "on purpose");
            index.integer("tries", self.0);
        }
    }
}

async fn start<const RELEASE: u32>(name: &str, join: Option<&NodeHandle>, store: impl StateStore) -> (NodeHandle, Hub) {
    let node = node(name, join).await;
    let hub = shop(&node, store).durable::<Endpoint<RELEASE>>().start().await.unwrap();
    hub.ready().await.unwrap();
    (node, hub)
}

async fn set(hub: &Hub, id: &str, tries: i64) {
    hub.durable_ref::<Endpoint<1>>(id).unwrap().call(tries).await.unwrap();
}

async fn count(hub: &Hub, search: Search) -> Result<usize, DurableError> {
    hub.durables().search("endpoint", &search).await.map(|page| page.hits.len())
}

fn reports(hub: &Hub, words: &str) -> bool {
    let layer = Layer::of(hub);
    layer
        .vitals()
        .symptoms(layer.now())
        .iter()
        .any(|symptom| symptom.message.contains(words))
}

pub(crate) async fn rolls_out_and_back<S: StateStore>(connect: impl Fn() -> S) {
    let on = || Search::equal("status", "on");
    let tries = || Search::range("tries", 0..);
    let (n1, old) = start::<1>("n1", None, connect()).await;
    set(&old, "asleep", 1).await;
    set(&old, "broken", -1).await;
    let (n2, new) = start::<2>("n2", Some(&n1), connect()).await;
    let mut children = 2;
    until("the new node has written a child", async || {
        children += 1;
        set(&old, &format!("e{children}"), 2).await;
        count(&new, tries().partial()).await.unwrap() > 0
    })
    .await;
    until("the reindex waits", async || reports(&old, "waits until n1 and n2")).await;
    assert_eq!((count(&old, on()).await, count(&new, on()).await), (Ok(children), Ok(children)));
    assert_error(count(&new, tries()).await, ErrorKind::IndexOutdated, "wait for the reindex");

    n1.leave(std::time::Duration::from_secs(60)).await.unwrap();
    until("the failure is reported", async || reports(&new, "1 cannot be indexed, such as `broken`")).await;
    assert_eq!(count(&new, on()).await, Ok(children));
    new.durables().delete("endpoint", "broken").await.unwrap();
    assert_eq!(count(&new, tries()).await, Ok(children - 1));
    n2.shutdown().await;

    let (_n1, old) = start::<1>("n1", None, connect()).await;
    until("the old release has reindexed", async || {
        assert_eq!(count(&old, on()).await, Ok(children - 1));
        reports(&old, &format!("its end; children indexed: {}", children - 1))
    })
    .await;
    assert_eq!(count(&old, tries()).await, Ok(0));
}

#[tokio::test]
async fn an_unchanged_name_is_searched_through_a_roll_and_its_rollback() {
    let dir = tempfile::tempdir().unwrap();
    rolls_out_and_back(|| file(&dir)).await;
}
