//! A successor refuses a state with a renamed field, and reports the other fields that it drops.

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Runtime;
use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use serde::{Deserialize, Serialize};

use crate::support::log;

const WARNING: &str = "fields that this release does not know";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    voucher: Option<u32>,
    #[serde(alias = "lines")]
    items: Vec<Item>,
    sum: u32,
}

#[derive(Serialize, Deserialize)]
struct Item {
    name: String,
}

impl Child for Cart {
    const KIND: &'static str = "cart";
    const RETIRED_FIELDS: &'static [&'static str] = &["points"];
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self::default())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&*self).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        #[derive(Serialize, Deserialize)]
        struct Part {}

        // A look at a part of the state loses nothing.
        *self = state.read()?;
        state.read::<Part>().map(drop)
    }
}

fn findings(cart: &mut TestChild<Cart>) -> Vec<(String, String)> {
    let layer = cart.with(|_, ctx| Layer::of(ctx.hub()));
    let symptoms = layer.vitals().symptoms(layer.now()).into_iter();
    symptoms.map(|symptom| (symptom.check, symptom.message)).collect()
}

#[test]
fn the_added_fields_of_a_later_release_get_a_finding_and_one_warning() {
    log::listen();
    let mut cart = TestChild::<Cart>::start("c", ());
    let aliased = serde_json::json!({ "lines": [{ "name": "tea" }], "sum": 3 });
    cart.hand_over_state(State::of(&aliased).unwrap()).unwrap();
    cart.hand_over().unwrap();
    assert_eq!((findings(&mut cart), log::about(WARNING)), (vec![], vec![]));

    let old = serde_json::json!({ "voucher": 1, "lines": [], "sum": 3, "coupon": 7, "total": 90 });
    for warnings in [1, 0] {
        cart.hand_over_state(State::of(&old).unwrap()).unwrap();
        assert_eq!(log::about(WARNING).len(), warnings);
    }

    let problem = "cart `c` has ignored these fields of its state: coupon, total";
    assert_eq!(findings(&mut cart), [("fields_ignored".into(), problem.into())]);
}

#[test]
fn a_renamed_field_is_refused_although_another_read_has_skipped_its_parent() {
    let mut cart = TestChild::<Cart>::start("c", ());
    let old = serde_json::json!({ "items": [{ "name": "tea", "price": { "cents": 5 } }] });
    let error = cart.hand_over_state(State::of(&old).unwrap()).unwrap_err().to_string();

    for words in ["a value in `price`", "`#[serde(alias)]`", "the label `retired:cart.price`", "`RETIRED_FIELDS`"] {
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn a_retired_field_is_dropped_without_a_finding() {
    let mut cart = TestChild::<Cart>::start("c", ());
    let old = serde_json::json!({ "points": 7, "sum": 3 });
    cart.hand_over_state(State::of(&old).unwrap()).unwrap();

    assert_eq!((cart.with(|cart, _| cart.sum), findings(&mut cart)), (3, vec![]));
}
