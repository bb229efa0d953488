//! The shop writes the same values as its first release, whose kinds were written by hand.

use process_hub::__private::layer::encode;
use process_hub::durable::Failure;
use process_hub::durable::release::{Release, Types};
use process_hub::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shop::kinds::{self, Basket, Charge, Item, Ledger, Order, Refund};

#[derive(Serialize, Deserialize)]
enum Stock {
    Add(Item),
    Reserve(u16),
    Release,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Place(Basket),
    Cancel,
    Reserved(Stock, Result<Result<Item, ChildError>, Failure>),
    Charged(Charge, Result<(), Failure>),
    Refunded(Refund, Result<(), Failure>),
}

/// Compiles only for a kind with these types.
fn has_types<D: Durable<Message = M, Query = (), Reply = Result<D, ChildError>>, M>() {}

#[test]
fn messages_have_the_same_bytes() {
    fn bytes(message: impl Serialize) -> Vec<u8> {
        encode(&message, usize::MAX).unwrap().to_vec()
    }

    has_types::<Order, kinds::Step>();
    has_types::<Item, kinds::Stock>();
    has_types::<Ledger, i64>();

    let basket = Basket { item: "tea".into(), count: 2, card: "good".into() };
    let item = Item { stock: 3, cents: 250 };
    assert_eq!(bytes(kinds::Stock::Add(item)), bytes(Stock::Add(item)));
    assert_eq!(bytes(kinds::Stock::Reserve(2)), bytes(Stock::Reserve(2)));
    assert_eq!(bytes(kinds::Stock::Release), bytes(Stock::Release));
    assert_eq!(bytes(kinds::Step::Place(basket.clone())), bytes(Step::Place(basket)));
    assert_eq!(bytes(kinds::Step::Cancel), bytes(Step::Cancel));
}

/// A kind that has nothing but the messages `M`.
#[derive(Serialize, Deserialize)]
struct Takes<M>(Option<M>);

impl<M> Default for Takes<M> {
    fn default() -> Self {
        Self(None)
    }
}

impl<M: Serialize + DeserializeOwned + Send + 'static> Durable for Takes<M> {
    const KIND: &'static str = "kind";
    type Message = M;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, _: M, _: &mut Turn<Self>) {}

    fn query(&self, (): ()) {}
}

/// A keyed call stores a fingerprint of the whole type, which includes the variants for results.
#[test]
fn messages_have_the_same_variants_and_fields() {
    fn described<M: Serialize + DeserializeOwned + Send + 'static>() -> String {
        Release::new().kind(Types::<Takes<M>>::new()).describe().unwrap()
    }
    assert_eq!(described::<kinds::Step>(), described::<Step>());
    assert_eq!(described::<kinds::Stock>(), described::<Stock>());
}
