//! An old release rewrites the states and rows of a later one that has kept its `VERSION`.

use std::collections::{HashMap, HashSet};

use driver::Runtime;
use driver::layer::Layer;
use process_hub_durable::Map;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::start;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Customer {
    #[serde(alias = "full_name")]
    name: String,
    tiers: Vec<Tier>,
    payments: Vec<Payment>,
    friends: HashMap<String, Customer>,
    tags: HashSet<String>,
    #[serde(skip_deserializing)]
    label: String,
    #[serde(skip_deserializing)]
    cache: HashMap<String, u8>,
}

#[derive(Serialize, Deserialize)]
enum Tier {
    #[serde(alias = "Standard")]
    Basic,
    #[serde(other)]
    Unknown,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Payment {
    Card { last: u16 },
}

/// A message sets the state and a row. Without one, the kind reads both and writes them again.
#[derive(Default, Serialize, Deserialize)]
struct File<T>(T);

impl<T: Default + Serialize + DeserializeOwned + Send + Sync + 'static> Durable for File<T> {
    const KIND: &'static str = "file";
    const ROWS: bool = true;
    type Message = Option<(T, T)>;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, message: Option<(T, T)>, ctx: &mut Turn<Self>) {
        let rows = Map::<u32, T>::new("rows");
        let mut row = ctx.map(rows).get(&1).await.unwrap_or_default();
        if let Some(both) = message {
            (self.0, row) = both;
        }
        ctx.map(rows).put(&1, &row).unwrap();
    }

    fn query(&self, (): ()) {}
}

#[tokio::test]
async fn a_turn_that_erases_an_unknown_field_or_variant_is_reported() {
    let kept = json!({"full_name": "Ann", "tiers": ["Standard", "Unknown"], "tags": ["a", "b", "c"], "label": "x", "cache": {"a": 1}, "unused": []});
    let cases = [
        (kept.clone(), kept, None),
        (json!({"coupon": "winter"}), json!({}), Some("field `coupon` of its state")),
        (json!({"friends": {"bob": {"age": 7}}}), json!({}), Some("field `age` of its state")),
        (
            json!({"payments": [{"type": "Card", "last": 1, "code": 2}]}),
            json!({}),
            Some("field `code` of its state"),
        ),
        (json!({"tiers": ["Unknown", "Premium"]}), json!({}), Some("variant `Premium` of its state")),
        (json!({}), json!({"coupon": "winter"}), Some("field `coupon` of a row in `rows`")),
    ];

    let runs = cases.map(async |(state, row, lost)| {
        let store = Memory::default();
        let (node, _, new) = start::<File<Value>>(store.clone()).await;
        new.call(Some((state, row))).await.unwrap();
        node.shutdown().await;

        let (_node, hub, old) = start::<File<Customer>>(store).await;
        let layer = Layer::of(&hub);
        let report = || {
            layer
                .vitals()
                .symptoms(layer.now())
                .into_iter()
                .find(|it| it.check == "values_erased")
        };
        old.query(()).await.unwrap();
        assert!(report().is_none());
        old.call(None).await.unwrap();
        let expected = lost.map(|part| format!("file `a` has lost the {part}, which this release does not know"));
        assert_eq!(report().map(|symptom| symptom.message), expected);
    });
    futures_util::future::join_all(runs).await;
}
