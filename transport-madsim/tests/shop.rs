//! `examples/shop` under every fault. `examples/shop/plant-bugs` shows that this test finds mistakes in it.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test")]

#[allow(dead_code, unreachable_pub)]
#[path = "../../examples/shop/src/bank.rs"]
mod bank;
#[allow(dead_code, unreachable_pub, unused_imports)]
#[path = "../../examples/shop/src/kinds/mod.rs"]
mod kinds;
mod planned;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use process_hub_durable::{ActivityError, DurableHub, Search};
use process_hub_madsim::{Cluster, Faults, Simulation, note};

use self::bank::Bank;
use self::kinds::*;

const TEA: Item = Item { stock: 8, cents: 250 };

impl Provider for Bank {
    fn charge<'a>(&'a self, key: &'a str, charge: Charge) -> BoxFuture<'a, Result<(), ActivityError>> {
        Box::pin(async move {
            let is_accepted = self.take(key, &charge.card, charge.cents);
            note(format_args!(
                "the bank gets the key {key}, and has {} from {}",
                self.taken(&charge.card),
                charge.card
            ));
            answer(key).await?;

            if is_accepted {
                Ok(())
            } else {
                Err(ActivityError::rejected("declined"))
            }
        })
    }

    fn refund<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), ActivityError>> {
        self.give_back(key);
        Box::pin(answer(key))
    }
}

/// Delays the bank's answer, and loses one in four.
async fn answer(key: &str) -> Result<(), ActivityError> {
    let luck: u64 = madsim::rand::random();
    madsim::time::sleep(Duration::from_millis(luck % 1_500)).await;
    if luck >> 62 == 0 {
        Err(ActivityError::unknown(format!("no answer for {key}")))
    } else {
        Ok(())
    }
}

async fn orders(cluster: Arc<Cluster>) {
    cluster.call_durable::<Item>("tea", Stock::Add(TEA)).await.unwrap().unwrap();
    let place = async |number| {
        let id = format!("o{number}");
        let card = if number % 5 == 4 { bank::DECLINED.into() } else { id.clone() };
        let basket = Basket { item: "tea".into(), count: 1, card };
        cluster.call_durable::<Order>(&id, Step::Place(basket)).await.unwrap().unwrap();

        if let Some(millis) = cluster.pick(number, &[None, None, None, Some(200), Some(2_000)]) {
            cluster.sleep(Duration::from_millis(millis)).await;
            cluster.call_durable::<Order>(&id, Step::Cancel).await.unwrap().unwrap();
        }

        id
    };

    let ids = cluster.workload(12, place).await;
    let mut paid = Vec::new();
    for id in &ids {
        let order = async || cluster.query_durable::<Order>(id, ()).await.unwrap().unwrap();
        cluster
            .until_async(&format!("order {id} ends"), async || !order().await.is_open())
            .await;

        let status = order().await.status;
        let taken = cluster.shared::<Bank>().taken(id);
        assert!(taken == if status == Status::Paid { 250 } else { 0 }, "{id} is {status:?}, and has paid {taken}");
        paid.extend((status == Status::Paid).then_some(id.as_str()));
    }

    cluster.quiet().await;
    let adds_up = async || {
        let stock = cluster.query_durable::<Item>("tea", ()).await.unwrap().unwrap().stock;
        let cents = cluster.query_durable::<Ledger>(Ledger::ID, ()).await.unwrap().unwrap().cents;
        stock + paid.len() as u64 == TEA.stock && cents == 250 * paid.len() as i64
    };
    cluster.until_async("the stock of \"tea\" and the ledger add up", adds_up).await;

    // A node that has restarted without its store opens it a moment after the last fault. Searches are not retried.
    let search = async || {
        cluster
            .hub(0)
            .durables()
            .search("order", &Search::equal("status", "paid"))
            .await
    };

    cluster
        .until_async("a search is answered", async || search().await.is_ok())
        .await;

    let found = search().await.unwrap();
    paid.sort_unstable();
    assert_eq!(found.hits.iter().map(|hit| hit.id.as_str()).collect::<Vec<_>>(), paid);
}

#[test]
fn each_order_is_paid_once_or_released() {
    let shop = Simulation::of(register).resources(|hub, machine| hub.resource::<Payments>(machine.shared::<Bank>()));
    shop.faults(Faults::any()).run(orders);
}
