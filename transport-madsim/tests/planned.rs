//! Part of the test program `shop`: under planned acts every order is paid, and the harness reports acts that are noticed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use madsim::time::Instant;
use process_hub::{ChildError, HubBuilder};
use process_hub_durable::ActivityError;
use process_hub_durable::prelude::*;
use process_hub_madsim::{Cluster, Faults, Promise, Simulation};
use serde::{Deserialize, Serialize};

use crate::kinds::*;

const ORDERS: u64 = 24;

/// A provider that always answers, after 2 to 8 s. It notes when each card is charged.
#[derive(Default)]
struct Steady(Mutex<BTreeMap<String, Vec<Instant>>>);

impl Provider for Steady {
    fn charge<'a>(&'a self, _: &'a str, charge: Charge) -> BoxFuture<'a, Result<(), ActivityError>> {
        self.0.lock().unwrap().entry(charge.card).or_default().push(Instant::now());
        Box::pin(async {
            madsim::time::sleep(Duration::from_millis(2_000 + madsim::rand::random::<u64>() % 6_000)).await;
            Ok(())
        })
    }

    fn refund<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), ActivityError>> {
        panic!("the charge {key} is refunded")
    }
}

/// Counts the visits to the shop. `RELEASE` 2 adds a field with a default, and 3 a version that the others cannot read.
#[derive(Default, Serialize, Deserialize)]
struct Visits<const RELEASE: u32> {
    count: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last: Option<u64>,
}

impl<const RELEASE: u32> Durable for Visits<RELEASE> {
    const KIND: &'static str = "visits";
    const VERSION: u32 = if RELEASE == 3 { 2 } else { 1 };
    type Message = u64;
    type Query = ();
    type Reply = u64;

    async fn handle(&mut self, visitor: u64, ctx: &mut Turn<Self>) -> u64 {
        self.count += 1;
        self.last = (RELEASE > 1).then_some(visitor);
        ctx.set_alarm(format!("bye {visitor}"), Duration::from_secs(1));
        self.count
    }

    async fn alarm(&mut self, _: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        Ok(())
    }

    fn query(&self, (): ()) -> u64 {
        self.count
    }
}

fn release<const RELEASE: u32>(hub: HubBuilder) -> HubBuilder {
    register(hub).durable::<Visits<RELEASE>>()
}

fn acts() -> Faults {
    Faults::planned().between(Duration::from_millis(500)..Duration::from_secs(10))
}

fn shop(kinds: fn(HubBuilder) -> HubBuilder) -> Simulation {
    let shop = Simulation::of(kinds).resources(|hub, machine| hub.resource::<Payments>(machine.shared::<Steady>()));
    shop.faults(acts()).seeds(1..20)
}

async fn orders(cluster: Arc<Cluster>) {
    cluster
        .call_durable::<Item>("tea", Stock::Add(Item { stock: ORDERS, cents: 250 }))
        .await
        .unwrap()
        .unwrap();

    let place = async |number| {
        cluster
            .call_durable::<Visits<1>>(&format!("v{}", number % 4), number)
            .await
            .unwrap();

        let id = format!("o{number}");
        let basket = Basket { item: "tea".into(), count: 1, card: id.clone() };
        cluster.call_durable::<Order>(&id, Step::Place(basket)).await.unwrap().unwrap();
        (id, Instant::now())
    };

    for (id, placed) in cluster.workload(ORDERS, place).await {
        let order = async || cluster.query_durable::<Order>(&id, ()).await.unwrap().unwrap();
        cluster
            .until_async(&format!("order {id} ends"), async || !order().await.is_open())
            .await;
        assert_eq!(order().await.status, Status::Paid, "{id}");

        let waits: Vec<_> = cluster.shared::<Steady>().0.lock().unwrap()[&id]
            .iter()
            .map(|at| *at - placed)
            .collect();
        assert!(matches!(waits[..], [wait] if wait < Duration::from_secs(4)), "{id} is charged after {waits:?}");
    }
}

#[test]
fn every_order_is_paid_by_one_attempt() {
    shop(release::<1>).upgrade(release::<2>).seeds(1..3).run(orders);
}

#[track_caller]
fn assert_noticed(simulation: Simulation, words: &str) {
    let failure = simulation.shrink_runs(0).try_run(orders).unwrap_err();
    assert!(failure.promise == Promise::Unnoticed && failure.message.contains(words), "{failure}");
}

#[test]
fn a_short_leave_timeout_is_noticed() {
    assert_noticed(shop(release::<1>).faults(acts().leave_timeout(Duration::from_secs(3))), "short: raise");
}

#[test]
fn a_release_that_the_last_cannot_read_is_noticed() {
    assert_noticed(shop(release::<1>).upgrade(release::<3>).seeds(2..100), "has failed");
}

#[test]
fn a_long_wait_is_noticed() {
    assert_noticed(shop(release::<1>).faults(acts().longest_wait(Duration::from_millis(150))), "has waited for");
}
