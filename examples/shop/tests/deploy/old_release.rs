//! Today's shop after and beside the shop of the previous release, on SQLite. `OLD_SHOP` is the absolute path of that
//! program, which `.ci/run upgrades` builds. Without it, today's shop plays both parts.

use std::cell::Cell;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::put;
use axum::{Json, Router};
use futures_util::{StreamExt, stream};
use process_hub::client::Client;
use serde_json::{Value, json};
use shop::bank::Bank;
use tokio::time::sleep;

use crate::support::{Process, SHOP, Shop, TOKEN, until};

const STOCK: u64 = 1_000_000;
/// How many orders each stage of a test takes.
const ORDERS: u64 = 20;

#[derive(Default)]
struct Provider {
    /// Whether the provider takes the money, but answers with an error.
    is_failing: AtomicBool,
    charges: AtomicU64,
}

fn server(bank: Arc<Bank>, provider: Arc<Provider>) -> Router {
    let books = bank.clone();
    let refund = move |key: Path<String>| async move { books.give_back(&key) };
    let charge = move |key: Path<String>, charge: Json<Value>| async move {
        bank.take(&key, charge["card"].as_str().unwrap(), charge["cents"].as_i64().unwrap());
        provider.charges.fetch_add(1, Ordering::Relaxed);
        if provider.is_failing.load(Ordering::Relaxed) {
            return StatusCode::BAD_GATEWAY;
        }

        sleep(Duration::from_millis(200)).await;
        StatusCode::OK
    };
    Router::new().route("/charges/{key}", put(charge).delete(refund))
}

fn old_shop() -> String {
    std::env::var("OLD_SHOP").unwrap_or_else(|_| SHOP.to_owned())
}

/// Starts a node, and waits until its own gateway answers.
async fn start(shop: &Shop, nodes: &mut [Process], at: usize, program: &str) {
    println!("n{at} starts as {program}");
    nodes[at].start(program);

    let item = Client::new([&shop.gateways[at]], TOKEN).unwrap().child("item", "tea");
    let child = nodes[at].child.as_mut().unwrap();
    until("the node answers", async || {
        assert_eq!(child.try_wait().unwrap(), None, "n{at} has exited");
        item.query::<Value>("show", &()).await.is_ok()
    })
    .await;
}

/// Starts a cluster of the old shop, and adds stock.
async fn open(count: usize, provider: &Arc<Provider>) -> (Shop, Vec<Process>) {
    let (shop, mut nodes) = Shop::prepare(count, None, |bank| server(bank, provider.clone())).await;
    start(&shop, &mut nodes, 0, &old_shop()).await;

    let peers: Vec<_> = nodes
        .iter()
        .filter(|_| count > 1)
        .map(|node| format!("--join={}", node.listen))
        .collect();
    for node in &mut nodes {
        node.flags.extend_from_slice(&peers);
    }

    for at in 1..count {
        start(&shop, &mut nodes, at, &old_shop()).await;
    }
    shop.add_stock(STOCK).await;
    (shop, nodes)
}

/// A repeat must get the first reply: an order that is placed twice replies with an error, which fails the test.
async fn place(shop: &Shop, number: u64) {
    let id = format!("o{number}");
    shop.call("order", &id, "place", &json!({"item": "tea", "count": 1, "card": id}))
        .await;
}

async fn cancel(shop: &Shop, number: u64) {
    shop.call("order", &format!("o{number}"), "cancel", &()).await;
}

#[tokio::test]
#[ignore = "long"]
async fn todays_shop_finishes_the_orders_in_an_old_store() {
    let provider = Arc::<Provider>::default();
    let (shop, mut nodes) = open(1, &provider).await;
    stream::iter(0..ORDERS)
        .for_each_concurrent(None, |number| place(&shop, number))
        .await;
    shop.check_books(ORDERS, STOCK).await;
    cancel(&shop, 0).await;
    shop.audit(ORDERS, STOCK).await;

    // These orders stay in the store with their charges and deadlines.
    provider.is_failing.store(true, Ordering::Relaxed);
    stream::iter(ORDERS..2 * ORDERS)
        .for_each_concurrent(None, |number| place(&shop, number))
        .await;
    let is_charged = |number: u64| shop.bank.taken(&format!("o{number}")) > 0;
    until("the charges begin", async || (ORDERS..2 * ORDERS).all(is_charged)).await;
    nodes[0].leave().await.unwrap();
    provider.is_failing.store(false, Ordering::Relaxed);

    start(&shop, &mut nodes, 0, SHOP).await;
    // The first two stages are repeats. The cancellation needs the stock's rows, and refunds the old charge.
    stream::iter(0..3 * ORDERS)
        .for_each_concurrent(None, |number| place(&shop, number))
        .await;
    shop.add_stock(STOCK).await;
    cancel(&shop, 1).await;
    shop.audit(3 * ORDERS, STOCK).await;
    let paid = shop.search("paid").await;
    let unpaid = (0..3 * ORDERS).filter(|number| !paid.contains(&format!("o{number}")));
    // A charge that the stop cuts short is retried only after its timeout, close to the order's deadline.
    let (expired, others): (Vec<u64>, Vec<u64>) = unpaid.partition(|number| (ORDERS..2 * ORDERS).contains(number));
    assert_eq!(others, [0, 1], "only the cancelled orders are released");
    assert!(expired.len() < ORDERS as usize, "none of the old shop's open orders is paid");
}

#[tokio::test]
#[ignore = "long"]
async fn the_old_shop_and_todays_take_orders_side_by_side_in_a_roll() {
    let provider = Arc::<Provider>::default();
    let old = old_shop();
    let is_over = Cell::new(false);
    let (shop, mut nodes) = open(2, &provider).await;
    let stage = async || {
        let wanted = provider.charges.load(Ordering::Relaxed) + ORDERS;
        until("further orders are charged", async || provider.charges.load(Ordering::Relaxed) >= wanted).await;
    };
    let roll = async {
        // The first node goes back once, so that the old shop also reads the records of today's.
        for (at, program) in [(0, SHOP), (0, old.as_str()), (0, SHOP), (1, SHOP)] {
            stage().await;
            nodes[at].leave().await.unwrap();
            start(&shop, &mut nodes, at, program).await;
            stage().await;
        }
        is_over.set(true);
    };

    let order = async |number: u64| {
        place(&shop, number).await;
        place(&shop, number / 2).await;
        sleep(Duration::from_millis(400)).await;
        if number % 10 == 5 {
            cancel(&shop, number).await;
        }
    };

    let load = stream::iter(0_u64..)
        .take_while(|_| ready(!is_over.get()))
        .map(order)
        .buffer_unordered(4)
        .count();
    let ((), orders) = tokio::join!(roll, load);
    shop.audit(orders as u64, STOCK).await;

    let paid = shop.search("paid").await.len();
    println!("{paid} of {orders} orders are paid");
    assert!(paid > orders / 2, "only {paid} of {orders} orders are paid");
}
