//! The shop's processes, through their gateways. `SHOP_ORDERS` sets the size of the long test.

#![allow(clippy::unwrap_used)]

mod deploy;
mod support;

use std::time::Duration;

use futures_util::{StreamExt, stream};
use shop::bank::DECLINED;
use shop::kinds::Basket;
use tokio::time::sleep;

use self::support::{CALLERS, SHOP, Shop, TOKEN, until};

impl Shop {
    /// Places orders, of which some are declined, stuck or cancelled.
    async fn place(&self, orders: u64) {
        let place = async |number| {
            let id = format!("o{number}");
            let card = match number % 50 {
                3 => DECLINED.to_owned(),
                49 => format!("stuck {id}"),
                _ => id.clone(),
            };
            self.call("order", &id, "place", &Basket { item: "tea".into(), count: 1, card })
                .await;
            sleep(Duration::from_millis(number % 7 * 50)).await;

            if number % 10 == 5 {
                self.call("order", &id, "cancel", &()).await;
            }
        };
        stream::iter(0..orders).for_each_concurrent(CALLERS, place).await;
    }
}

#[tokio::test]
async fn one_node_sells_no_more_than_its_stock() {
    let (shop, _process) = Shop::open(1, 10).await;
    shop.place(20).await;
    shop.audit(20, 10).await;
}

#[tokio::test]
async fn reservations_of_a_sold_out_item_stay_in_the_inbox_and_are_reported() {
    let (shop, mut processes) = Shop::prepare(1, None, |bank| shop::provider::server(bank, Duration::ZERO)).await;
    processes[0].start(SHOP);
    shop.add_stock(0).await;

    let database = rusqlite::Connection::open(shop.dir.path().join("shop.db")).unwrap();
    let rows = [r#"('shop', 'item', 'tea', NULL, '{"Reserve":1}')"#; 50].join(", ");
    let send = format!("INSERT INTO process_hub_send VALUES {rows}");
    until("the inbox is open", async || database.execute_batch(&send).is_ok()).await;

    #[allow(deprecated, reason = "the provider with post-quantum key exchange takes long to build")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let http = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only(Vec::new())
        .build()
        .unwrap();
    let get = async |path: &str| {
        let request = http.get(format!("http://{}/v1/{path}", processes[0].admin)).bearer_auth(TOKEN);
        request.send().await.unwrap().text().await.unwrap()
    };
    until("no message waits", async || !get("hubs/shop/inbox/item").await.contains(r#""parked":false"#)).await;
    assert_eq!(get("hubs/shop/inbox/item").await.matches("sold out").count(), 50);
    until("the node reports the messages", async || get("checkup").await.contains("inbox_parked")).await;
}

#[tokio::test]
#[ignore = "long"]
async fn each_order_is_paid_once_or_released_under_kills_and_partitions() {
    let orders = std::env::var("SHOP_ORDERS").map_or(2_000, |orders| orders.parse().unwrap());
    let (shop, mut processes) = Shop::open(3, orders).await;
    let faults = async {
        for node in (0..3).cycle() {
            sleep(Duration::from_secs(2)).await;
            println!("n{node} is killed, and then all links are cut");
            processes[node].kill();
            processes[node].start(SHOP);

            for is_cut in [false, true, false] {
                shop.is_cut.send_replace(is_cut);
                sleep(Duration::from_secs(6)).await;
            }
        }
    };

    tokio::select! {
        () = faults => {}
        () = shop.place(orders) => {}
    }
    shop.is_cut.send_replace(false);
    shop.audit(orders, orders).await;
}
