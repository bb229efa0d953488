//! Searches among a million children, beside the same searches among 100,000.

use process_hub_durable::prelude::*;
use process_hub_durable::{Index, Search};
use process_hub_typed::{Hub, NodeHandle};
use serde::{Deserialize, Serialize};

use super::life::Store;
use super::{ROUNDS, latency, report, scatter};

const SIZES: [u64; 2] = [1_000_000, 100_000];
const PAGE: usize = 20;

#[derive(Default, Serialize, Deserialize)]
struct Order(i64);

impl Durable for Order {
    const KIND: &'static str = "order";
    const INDEX_VERSION: u32 = 1;
    type Message = ();
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, (): (), _: &mut Turn<Self>) {}

    fn query(&self, (): ()) {}

    fn index(&self, index: &mut Index) {
        index.text("status", if self.0 % 2 == 0 { "open" } else { "paid" });
        index.integer("placed_at", self.0);
    }
}

/// Fills a store by SQL. The heads have no bodies, since a search reads none. An id has eight digits, of which the
/// first six stand for a customer.
async fn filled(store: &str, size: u64) -> (Hub, NodeHandle, Store) {
    let store = Store::new(store, &format!("search_{size}")).await;
    let (node, hub) = store.start_with::<Order>().await;
    let rows = |table: &str, columns: &str| {
        format!(
            "WITH RECURSIVE s (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n + 1 < {size})
            INSERT INTO {table} SELECT 'bench/order', CAST(10000000 + n AS text), {columns} FROM s;"
        )
    };

    let values = rows("process_hub_index", "'status', CASE n % 2 WHEN 0 THEN 'open' ELSE 'paid' END, NULL")
        + &rows("process_hub_index", "'placed_at', NULL, n");
    match &store {
        Store::Sqlite(dir) => {
            let heads = rows("process_hub_indexed", "1") + &rows("process_hub_children", "0, '', NULL, false, ''");
            rusqlite::Connection::open(dir.path().join("store.db"))
                .unwrap()
                .execute_batch(&(heads + &values))
                .unwrap();
        }
        Store::Postgres(_, pool) => {
            let heads = rows("process_hub_children", "0, '', NULL, false, '', 1");
            pool.get().await.unwrap().batch_execute(&(heads + &values)).await.unwrap();
            // Otherwise the first read of each page also writes it, and autovacuum runs beside the searches.
            pool.get().await.unwrap().batch_execute("VACUUM ANALYZE").await.unwrap();
        }
    }

    (hub, node, store)
}

pub(super) async fn search(store: &str) {
    let hubs = [filled(store, SIZES[0]).await, filled(store, SIZES[1]).await];
    let compare = async |what: &str, len: usize, search: fn(i64) -> Search| {
        let mut pairs = Vec::new();
        for round in 0..ROUNDS as u64 {
            let measure = |at: usize| {
                let durables = hubs[at].0.durables();
                latency(50, move |number| {
                    let place = 100 + scatter(round << 32 | number, SIZES[at] - 200) as i64;
                    let durables = durables.clone();
                    let search = search(place);
                    async move { assert_eq!(durables.search("order", &search).await.unwrap().hits.len(), len) }
                })
            };
            pairs.push((measure(0).await, measure(1).await));
        }
        report(&format!("a million beside 100,000, µs for {what}"), &mut pairs);
    };

    fn customer(n: i64) -> String {
        (100_000 + n / 100).to_string()
    }

    fn later(search: Search, n: i64) -> Search {
        search.limit(PAGE).after(format!("8:{}open", 10_000_000 + n))
    }

    compare("one value", 1, |n| Search::equal("placed_at", n)).await;
    compare("a page of equal values", PAGE, |n| later(Search::equal("status", "open"), n)).await;
    compare("a page of a prefix", PAGE, |n| later(Search::prefix("status", "op").descending(), n)).await;
    compare("a page of a range", PAGE, |n| Search::range("placed_at", n..).limit(PAGE)).await;
    compare("an empty range", 0, |_| Search::range("status", "p".."paid")).await;
    compare("a customer's equal values", 50, |n| Search::equal("status", "open").id_prefix(customer(n))).await;
    compare("a customer's range", PAGE, |n| Search::range("placed_at", 0..).id_prefix(customer(n)).limit(PAGE)).await;
}
