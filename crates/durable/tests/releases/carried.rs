//! A release carries the fields of a later one through its turns, and a node that cannot do so halts its roll.

use std::collections::BTreeMap;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::{ErrorKind, Map};
use process_hub_typed::{Hub, NodeHandle, NotReady};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::start;
use crate::support::{assert_error, node, shop, until};

/// Stands for any release: it stores the state and the row that it is given, and replies with the stored ones.
#[derive(Default, Serialize, Deserialize)]
struct Raw(Value);

impl Durable for Raw {
    const KIND: &'static str = "site";
    const ROWS: bool = true;
    type Message = Option<(Value, Value)>;
    type Query = ();
    type Reply = (Value, Value);

    async fn handle(&mut self, both: Self::Message, ctx: &mut Turn<Self>) -> (Value, Value) {
        let rows = Map::<u32, Value>::new("meters");
        if let Some((state, row)) = both {
            self.0 = state;
            ctx.map(rows).put(&1, &row).unwrap();
        }
        (self.0.clone(), ctx.map(rows).get(&1).await.unwrap_or_default())
    }

    fn query(&self, (): ()) -> (Value, Value) {
        Default::default()
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Site {
    turns: u32,
    meters: BTreeMap<String, Meter>,
    history: Vec<Meter>,
}

#[derive(Default, Serialize, Deserialize)]
struct Meter {
    watts: u32,
}

#[derive(Serialize, Deserialize)]
enum Act {
    Count,
    Measure,
    EditHistory,
    Delete,
}

impl Durable for Site {
    const KIND: &'static str = "site";
    const ROWS: bool = true;
    type Message = Act;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, act: Act, ctx: &mut Turn<Self>) {
        self.turns += 1;
        match act {
            Act::Count => {}
            Act::Measure => {
                self.meters.entry("east".to_owned()).or_default().watts += 1;
                self.history.insert(0, Meter { watts: 9 });

                let rows = Map::<u32, Meter>::new("meters");
                let watts = ctx.map(rows).get(&1).await.unwrap_or_default().watts;
                for more in [1, 2] {
                    ctx.map(rows).put(&1, &Meter { watts: watts + more }).unwrap();
                }
            }
            Act::EditHistory => self.history[0].watts += 1,
            Act::Delete => ctx.delete(),
        }
    }

    fn query(&self, (): ()) {}
}

fn extended() -> (Value, Value) {
    let state = json!({
        "turns": 0,
        "meters": {"east": {"watts": 1, "peak": 11}},
        "history": [{"watts": 2, "peak": 12}],
        "owner": "Ann",
        "credits": 0,
    });
    (state, json!({"watts": 3, "peak": 13}))
}

fn renamed() -> (Value, Value) {
    (json!({"calls": 7, "meters": {}, "history": []}), json!({"watts": 3}))
}

/// Lets the raw release store a child if one is given, and returns the stored child.
async fn raw(store: &Memory, child: Option<(Value, Value)>) -> (Value, Value) {
    let (node, _, site) = start::<Raw>(store.clone()).await;
    let stored = site.call(child).await.unwrap();
    node.shutdown().await;
    stored
}

#[tokio::test]
async fn added_fields_pass_through_the_turns_of_the_earlier_release() {
    let store = Memory::default();
    raw(&store, Some(extended())).await;

    let (node, _, site) = start::<Site>(store.clone()).await;
    assert_error(site.call(Act::EditHistory).await, ErrorKind::Newer, "would erase the field `peak` of its state,");
    site.call(Act::Measure).await.unwrap();
    site.call(Act::Count).await.unwrap();
    node.shutdown().await;

    let state = json!({
        "turns": 2,
        "meters": {"east": {"watts": 2, "peak": 11}},
        "history": [{"watts": 9}, {"watts": 2, "peak": 12}],
        "owner": "Ann",
        "credits": 0,
    });
    assert_eq!(raw(&store, None).await, (state, json!({"watts": 5, "peak": 13})));
}

#[tokio::test]
async fn a_deletion_deletes_the_carried_fields() {
    let store = Memory::default();
    raw(&store, Some(extended())).await;

    let (node, _, site) = start::<Site>(store.clone()).await;
    for act in [Act::Count, Act::Delete, Act::Count] {
        site.call(act).await.unwrap();
    }
    node.shutdown().await;

    assert_eq!(raw(&store, None).await, (json!({"turns": 1, "meters": {}, "history": []}), Value::Null));
}

async fn join<D: Durable>(name: &str, first: &NodeHandle, store: &Memory) -> (NodeHandle, Hub) {
    let node = node(name, Some(first)).await;
    let hub = shop(&node, store.clone()).durable::<D>().start().await.unwrap();
    (node, hub)
}

/// Waits until a node that has joined is ready, or refuses to be.
async fn verdict(hub: &Hub) -> Result<(), NotReady> {
    hub.readiness_when(|it| matches!(it, Ok(()) | Err(NotReady::UndecodableStates)))
        .await
}

#[tokio::test]
async fn a_new_node_is_not_ready_while_a_ready_member_can_run_a_child_that_it_refuses() {
    let store = Memory::default();
    let (first, old, site) = start::<Raw>(store.clone()).await;
    site.call(Some(renamed())).await.unwrap();

    // No turn has been refused yet.
    let (_second, new) = join::<Site>("n2", &first, &store).await;
    assert_eq!(verdict(&new).await, Err(NotReady::UndecodableStates));
    assert_eq!(old.readiness(), Ok(()));

    first.shutdown().await;
    until("the last node is ready", async || new.readiness().is_ok()).await;
}

#[tokio::test]
async fn a_refused_turn_ends_the_readiness_of_a_new_node_until_a_label_retires_the_field() {
    let store = Memory::default();
    let (first, old, site) = start::<Raw>(store.clone()).await;
    site.call(Some(extended())).await.unwrap();
    let (_second, new) = join::<Site>("n2", &first, &store).await;
    assert_eq!(verdict(&new).await, Ok(()));

    old.operator().drain(std::time::Duration::from_secs(60)).await.unwrap();
    let site = new.durable_ref::<Site>("a").unwrap();
    assert_error(site.call(Act::EditHistory).await, ErrorKind::Newer, "`peak`");
    until("n2 is not ready", async || new.readiness() == Err(NotReady::UndecodableStates)).await;

    let labels = ["retired:site.peak", "retired:site.owner"].into_iter().collect();
    old.operator().set_labels(labels).await.unwrap();
    until("n2 is ready", async || new.readiness().is_ok()).await;
}

#[tokio::test]
async fn a_record_that_no_member_can_run_keeps_all_ready() {
    let store = Memory::default();
    raw(&store, Some(renamed())).await;

    let (first, old, site) = start::<Site>(store.clone()).await;
    assert_error(site.call(Act::Count).await, ErrorKind::Newer, "`calls`");
    let (_second, new) = join::<Site>("n2", &first, &store).await;
    assert_eq!((verdict(&new).await, old.readiness()), (Ok(()), Ok(())));
}
