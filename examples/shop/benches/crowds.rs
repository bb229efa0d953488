//! One node of the shop with 5,000 slow payments, and then with 10,000 subscribers. Needs `ulimit -n 20000`.
//!
//!     cargo bench -p shop

#![expect(clippy::unwrap_used, reason = "a benchmark")]

#[expect(dead_code, reason = "the faults are for the tests")]
#[path = "../tests/support/mod.rs"]
mod support;

use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use process_hub::client::Update;
use shop::kinds::{Basket, Order, Status};
use tokio::time::sleep;

use self::support::{CALLERS, Process, Shop, until};

const PAYMENTS: u64 = 5_000;
const SAMPLE: u64 = 100;
const SUBSCRIBERS: u64 = 10_000;

impl Shop {
    /// Places orders, and waits until the provider has their charges.
    async fn place(&self, orders: u64, card: &str) {
        let card = |number| format!("{card} {number}");
        let place = async |number| {
            let basket = Basket { item: "tea".into(), count: 1, card: card(number) };
            self.call("order", &format!("o{number}"), "place", &basket).await;
        };
        stream::iter(0..orders).for_each_concurrent(CALLERS, place).await;
        until("all are charged", async || (0..orders).all(|number| self.bank.taken(&card(number)) > 0)).await;
    }

    /// Queries and cancels the first orders while they are paying, one at a time, and prints the latencies.
    async fn sample(&self) {
        let mut queries = Vec::new();
        let mut cancels = Vec::new();
        for id in (0..SAMPLE).map(|number| format!("o{number}")) {
            sleep(Duration::from_millis(10)).await;
            let began = Instant::now();
            assert_eq!(self.show::<Order>("order", &id).await.status, Status::Paying);

            queries.push(began.elapsed());
            let began = Instant::now();
            self.call("order", &id, "cancel", &()).await;
            cancels.push(began.elapsed());
        }

        for (name, mut times) in [("a query", queries), ("a cancellation", cancels)] {
            times.sort();
            let [median, high] = [50, 90].map(|percent| times[times.len() * percent / 100]);
            println!("{name}: median {median:.2?}, 90 % within {high:.2?}");
        }
    }
}

fn mebibytes(process: &Process) -> u64 {
    let output = Command::new("ps").args(["-o", "rss=", "-p", &process.pid()]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().parse::<u64>().unwrap() >> 10
}

async fn slow_payments(orders: u64) {
    let (shop, _node) = Shop::open(1, orders).await;
    let began = Instant::now();
    shop.place(orders, "slow").await;
    println!("{orders} payments of 20 s are under way after {:.1?}", began.elapsed());
    shop.sample().await;
    shop.audit(orders, orders).await;
}

/// Each subscriber follows one of the orders until that is paying.
async fn subscribers(orders: u64) {
    let (shop, node) = Shop::open(1, orders).await;
    let before = mebibytes(&node[0]);
    let subscribe = async |number| shop.client.child("order", format!("o{}", number % orders)).subscribe().await;
    let all: Vec<_> = stream::iter(0..SUBSCRIBERS)
        .map(subscribe)
        .buffered(CALLERS)
        .map(Result::unwrap)
        .collect()
        .await;
    println!("{SUBSCRIBERS} subscribers of {orders} orders add {} MiB to {before}", mebibytes(&node[0]) - before);

    let follow = |mut updates: process_hub::client::Subscription<Order>| {
        tokio::spawn(async move {
            assert!(matches!(updates.next().await, Ok(Update::Gap)));
            for status in [Status::Reserving, Status::Paying] {
                let update = updates.next().await;
                assert!(
                    matches!(&update, Ok(Update::Event(_, order)) if order.status == status),
                    "{update:?} instead of {status:?}"
                );
            }

            updates
        })
    };

    let followers = Vec::from_iter(all.into_iter().map(follow));
    let began = Instant::now();
    shop.place(orders, "good").await;

    let _open = futures_util::future::try_join_all(followers).await.unwrap();
    println!(
        "the orders are placed, and all subscribers have their first two events, after {:.1?}",
        began.elapsed()
    );
}

#[tokio::main]
async fn main() {
    slow_payments(2 * SAMPLE).await;
    slow_payments(PAYMENTS).await;
    subscribers(1).await;
    subscribers(SUBSCRIBERS).await;
}
