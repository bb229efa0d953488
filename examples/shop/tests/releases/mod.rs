//! Descriptions that earlier shops have written with `PROCESS_HUB_RECORD_RELEASE`. Never write one again.

mod events;

use process_hub::durable::release::{Release, Types};
use process_hub::durable::{Log, Map};
use shop::kinds::{Charge, Item, Ledger, Order, Refund};

fn release() -> Release {
    Release::new()
        .kind(Types::<Order>::new().activity::<Charge>().activity::<Refund>())
        .kind(Types::<Item>::new().map(Map::<String, u16>::new("taken")))
        .kind(Types::<Ledger>::new().log(Log::<(String, i64)>::new("entries")))
}

#[test]
fn the_shop_follows_the_release_of_protocol_6() {
    release().assert_follows(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/protocol-6.json"));
}

#[test]
fn the_shop_follows_the_release_of_protocol_7() {
    release().assert_follows(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/protocol-7.json"));
}

#[test]
fn the_shop_follows_the_first_description_with_parameters() {
    release().assert_follows(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/with-parameters.json"));
}

#[test]
fn the_shop_follows_the_first_description_with_events() {
    release().assert_follows(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/with-events.json"));
}
