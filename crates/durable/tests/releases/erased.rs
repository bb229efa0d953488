//! An old release erases no value in the states and rows of another one, unless that value is retired.

use std::collections::{HashMap, HashSet};

use process_hub_durable::prelude::*;
use process_hub_durable::release::{Release, Types};
use process_hub_durable::store::Memory;
use process_hub_durable::{ErrorKind, Map};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{Hub, Runtime};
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
struct File<T, const VERSION: u32 = 0>(T);

impl<T: Default + Serialize + DeserializeOwned + Send + Sync + 'static, const VERSION: u32> Durable
    for File<T, VERSION>
{
    const KIND: &'static str = "file";
    const ROWS: bool = true;
    const VERSION: u32 = VERSION;
    const RETIRED_FIELDS: &'static [&'static str] = &["points"];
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

fn checks(hub: &Hub) -> Vec<String> {
    let layer = Layer::of(hub);
    let checks = layer.vitals().symptoms(layer.now()).into_iter().map(|it| it.check);
    checks.filter(|it| it == "values_erased" || it == "fields_unknown").collect()
}

/// Stores a state and a row, and lets the kind `D` write both again. `lost` is the part that `D` does not know.
async fn rewrite<D: Durable<Message = Option<(Customer, Customer)>, Query = (), Reply = ()>>(
    state: Value,
    row: Value,
    lost: Option<(&str, &str)>,
) {
    let store = Memory::default();
    let (node, _, writer) = start::<File<Value>>(store.clone()).await;
    writer.call(Some((state, row))).await.unwrap();
    node.shutdown().await;

    let (_node, hub, reader) = start::<D>(store).await;
    reader.query(()).await.unwrap();
    let Some((name, part)) = lost else {
        reader.call(None).await.unwrap();
        return assert_eq!(checks(&hub), [""; 0]);
    };

    // The second refusal shows that the value is still stored.
    let label = format!("retired:file.{name}");
    for _ in 0..2 {
        let error = reader.call_once("key", None).await.unwrap_err();
        let text = error.to_string();
        assert!(error.kind() == ErrorKind::Newer && !error.may_have_taken_effect(), "{text}");
        assert!(text.contains(&format!("would erase the {part}")) && text.contains(&label), "{text}");
    }
    assert_eq!(checks(&hub), ["fields_unknown"]);

    hub.operator().set_labels([label].into_iter().collect()).await.unwrap();
    reader.call_once("key", None).await.unwrap();
    assert!(checks(&hub).contains(&"values_erased".to_owned()));
}

#[tokio::test]
async fn a_turn_that_would_erase_a_value_is_refused_until_a_label_retires_it() {
    let kept = json!({"full_name": "Ann", "tiers": ["Standard", "Unknown"], "tags": ["a", "b", "c"], "label": "x", "cache": {"a": 1}, "unused": [], "points": 3});
    let cases = [
        (kept.clone(), kept, None),
        (json!({"coupon": "winter"}), json!({}), Some(("coupon", "field `coupon` of its state"))),
        (json!({"friends": {"bob": {"age": 7}}}), json!({}), Some(("age", "field `age` of its state"))),
        (
            json!({"payments": [{"type": "Card", "last": 1, "code": 2}]}),
            json!({}),
            Some(("code", "field `code` of its state")),
        ),
        (
            json!({"tiers": ["Unknown", "Premium"]}),
            json!({}),
            Some(("Premium", "variant `Premium` of its state")),
        ),
        (json!({}), json!({"coupon": "winter"}), Some(("coupon", "field `coupon` of a row in `rows`"))),
    ];

    // A higher version hides no loss.
    let runs = cases.map(async |(state, row, lost)| {
        rewrite::<File<Customer>>(state.clone(), row.clone(), lost).await;
        rewrite::<File<Customer, 1>>(state, row, lost).await;
    });
    futures_util::future::join_all(runs).await;
}

#[tokio::test]
async fn the_check_of_a_store_finds_the_values_that_a_turn_would_erase() {
    let store = Memory::default();
    let (node, _, writer) = start::<File<Value>>(store.clone()).await;
    writer
        .call(Some((json!({"coupon": 7}), json!({"age": 7, "points": 3}))))
        .await
        .unwrap();
    node.shutdown().await;

    let release = Release::new().kind(Types::<File<Customer>>::new().map(Map::<u32, Customer>::new("rows")));
    let problems = release.check_store(&store, "shop").await.unwrap().result.unwrap_err();
    let [row, state] = problems.list() else { panic!("{problems}") };
    assert!(row.text.contains("would erase `age`") && state.text.contains("would erase `coupon`"), "{problems}");
}
