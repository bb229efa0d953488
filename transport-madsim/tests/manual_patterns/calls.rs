use std::sync::Arc;
use std::time::Duration;

use process_hub::madsim::{Cluster, Database, Faults, Reached, Simulation};
use process_hub::prelude::*;

/// The orders that were charged, with their amounts.
type Charges = Vec<(String, u64)>;

#[derive(Default)]
struct Account;

#[process_hub::child(kind = "account")]
impl Account {
    /// Charges an order once, however often it arrives.
    #[call]
    async fn charge(&mut self, order: String, cents: u64, ctx: &mut Context<Self>) {
        let database = ctx.resource::<Database>().unwrap();
        loop {
            let before: Option<Charges> = database.get(ctx.id().as_str()).await;
            let mut charges = before.clone().unwrap_or_default();
            if charges.iter().any(|(known, _)| *known == order) {
                return;
            }

            charges.push((order.clone(), cents));
            if database.put_if(ctx.id().as_str(), &charges, |stored| stored == before).await {
                return;
            }
        }
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    cents: u64,
    is_paid: bool,
}

#[process_hub::child(kind = "order", handover, derive(Clone))]
impl Order {
    fn start(cents: u64, ctx: &mut Context<Self>) -> Self {
        ctx.set_timer("pay", Duration::ZERO, OrderMessage::Pay);
        Self { cents, is_paid: false }
    }

    #[call]
    async fn pay(&mut self, ctx: &mut Context<Self>) {
        let account = ctx.hub().child_ref::<Account>("ada").unwrap();
        match account.charge(ctx.id().to_string(), self.cents).await {
            Ok(()) => self.is_paid = true,
            Err(_) => ctx.set_timer("pay", Duration::from_secs(1), OrderMessage::Pay),
        }
    }

    #[call]
    fn is_paid(&self) -> bool {
        self.is_paid
    }
}

async fn shop(cluster: Arc<Cluster>) {
    cluster.hub(0).get_or_start::<Account>("ada", ()).await.unwrap();

    let buy = async |number| {
        let order = format!("order{number}");
        let is_paid = async || cluster.call_or_start::<Order>(&order, 250, OrderMessage::IsPaid).await;
        is_paid().await;
        let description = format!("{order} is paid");
        cluster
            .until_async(&description, async || matches!(is_paid().await, OrderReply::IsPaid(true)))
            .await;
        order
    };
    let orders = cluster.workload(10, buy).await;

    let charges: Charges = cluster.database().get("ada").await.unwrap_or_default();
    cluster.assert_applied_once(orders, charges.into_iter().map(|(order, _)| order));
}

#[test]
fn each_order_is_charged_once() {
    Simulation::of(|hub| hub.child::<Account>().child::<Order>())
        .hub(|config| config.migration = Migration::hot_swap())
        .faults(Faults::any())
        .wait_limit(Duration::from_secs(30))
        .require([Reached::Move, Reached::Takeover, Reached::UncertainCall])
        .run(shop);
}
