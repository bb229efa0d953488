//! The shop's kinds, one at a time and without a node, and the macros with which they are written.

#![allow(clippy::unwrap_used)]

mod forms;
mod macros;
mod releases;

use std::time::Duration;

use process_hub::durable::testing::TestChild;
use process_hub::durable::{Failure, FailureKind};
use shop::kinds::*;

const TEA: Item = Item { stock: 3, cents: 250 };

fn placed() -> TestChild<Order> {
    let mut order = TestChild::<Order>::new("o1");
    order
        .place(Basket { item: "tea".into(), count: 2, card: "good".into() })
        .unwrap();
    assert_eq!(order.asked::<Item>(), [("tea".into(), Stock::Reserve(2))]);
    order
}

/// An order that waits for its charge, and the key of that charge.
fn paying() -> (TestChild<Order>, String) {
    let mut order = placed();
    order.answer::<Item>(Ok(Ok(TEA))).unwrap();
    let (key, charge) = order.running::<Charge>().remove(0);
    assert_eq!(charge.cents, 500);
    (order, key)
}

#[test]
fn a_paid_order_is_booked_and_can_be_refunded() {
    let (mut order, key) = paying();
    order.finish::<Charge>(Ok(())).unwrap();
    assert_eq!(order.alarm("deadline"), None);
    let statuses: Vec<_> = order.published().iter().map(|order| order.status).collect();
    assert_eq!(statuses, [Status::Reserving, Status::Paying, Status::Paid]);

    order.cancel().unwrap();
    assert_eq!(order.sent::<Ledger>(), [("main".into(), 500), ("main".into(), -500)]);
    assert_eq!(order.running::<Refund>()[0].1.charge, key);
    assert!(!order.finish::<Refund>(Ok(())).unwrap().is_open());
}

#[test]
fn a_late_charge_is_refunded_unless_it_has_certainly_failed() {
    let cancelled = |perhaps| Err(Failure::new(FailureKind::Cancelled, "", perhaps));
    for (result, refunds) in [(Ok(()), 1), (cancelled(true), 1), (cancelled(false), 0)] {
        let (mut order, key) = paying();
        order.advance(DEADLINE);
        assert!(order.is_cancelled(&key));
        assert_eq!(order.finish::<Charge>(result).unwrap().status, Status::Released(Reason::Expired));
        assert_eq!(order.running::<Refund>().len(), refunds);
        assert_eq!(order.sent::<Item>(), [("tea".into(), Stock::Release)]);
    }
}

#[test]
fn an_order_releases_a_reservation_that_was_never_confirmed() {
    let mut order = placed();
    order.advance(Duration::from_secs(600));
    assert_eq!((order.asked::<Item>(), order.sent::<Item>()), (vec![], vec![("tea".into(), Stock::Release)]));
}

#[test]
fn a_refused_order_leaves_nothing_behind() {
    let mut order = TestChild::<Order>::new("o1");
    assert!(order.place(Basket { count: 1, ..Basket::default() }).is_err());
    assert!(order.state().is_none());
}

#[test]
fn an_item_returns_only_the_units_that_the_sender_has_taken() {
    let mut item = TestChild::<Item>::new("tea").with_state(0, &TEA);
    item.receive::<Order>("o1", Stock::Reserve(2)).unwrap();
    assert!(item.receive::<Order>("o2", Stock::Reserve(2)).is_err());
    for (order, stock) in [("o2", 1), ("o1", 3), ("o1", 3)] {
        assert_eq!(item.receive::<Order>(order, Stock::Release).unwrap().stock, stock);
    }
}

#[test]
fn the_ledger_reports_each_night_at_three() {
    let mut ledger = TestChild::<Ledger>::new("main");
    ledger.book(500).unwrap();
    assert_eq!(ledger.alarm("report"), Some(Duration::from_secs(3 * 3_600)));
    ledger.advance(Duration::from_secs(48 * 3_600));
    assert_eq!(ledger.published(), [Books { entries: 1, cents: 500 }, Books::default()]);
}
