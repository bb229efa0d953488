//! A successor reports the fields of its state that it has ignored.

use driver::Runtime;
use driver::layer::Layer;
use driver::prelude::*;
use driver::testing::TestChild;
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
        #[derive(Deserialize)]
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
fn renamed_fields_get_a_finding_and_one_warning() {
    log::listen();
    let mut cart = TestChild::<Cart>::start("c", ());
    let aliased = serde_json::json!({ "lines": [{ "name": "tea" }], "sum": 3 });
    cart.hand_over_state(State::of(&aliased).unwrap()).unwrap();
    cart.hand_over().unwrap();
    assert_eq!((findings(&mut cart), log::about(WARNING)), (vec![], vec![]));

    let old = serde_json::json!({ "coupon": 7, "total": 90 });
    for warnings in [1, 0] {
        cart.hand_over_state(State::of(&old).unwrap()).unwrap();
        assert_eq!(log::about(WARNING).len(), warnings);
    }

    let problem = "cart `c` has ignored these fields of its state: coupon, total";
    assert_eq!(findings(&mut cart), [("fields_ignored".into(), problem.into())]);
}

#[test]
fn a_nested_field_is_reported_although_another_read_has_skipped_its_parent() {
    let mut cart = TestChild::<Cart>::start("c", ());
    let old = serde_json::json!({ "items": [{ "name": "tea", "price": { "cents": 5 } }] });
    cart.hand_over_state(State::of(&old).unwrap()).unwrap();

    let problem = "cart `c` has ignored these fields of its state: price";
    assert_eq!(findings(&mut cart), [("fields_ignored".into(), problem.into())]);
}
