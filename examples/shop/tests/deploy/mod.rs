//! Orders during a deploy, and after a crash. `SHOP_SECONDS` sets the length of the deploy. Its store is PostgreSQL
//! behind PgBouncer under `.ci/servers`, and otherwise SQLite.

mod journal;
mod old_release;
mod operator;

use std::cell::Cell;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::extract::Path;
use axum::routing::put;
use axum::{Json, Router};
use futures_util::{StreamExt, stream};
use process_hub::client::{Client, Search};
use shop::bank::Bank;
use shop::kinds::{Basket, Charge, DEADLINE, Order};
use tokio::time::{Instant, interval_at, sleep, sleep_until, timeout};

use self::journal::{Journal, log};
use self::operator::{Outcome, get, new_database, process_hub, run};
use crate::support::{Process, SHOP, Shop, TOKEN, until};

const NEXT_RELEASE: &str = env!("CARGO_BIN_EXE_shop-next");
const ORDERS_PER_SECOND: u32 = 15;
const STOCK: u64 = 1_000_000;
/// How long a reindex, or the last orders, may take before the test goes on to its report.
const LIMIT: Duration = Duration::from_secs(120);

const PLACED: &str = "the call begins";
const ACKNOWLEDGED: &str = "the call has succeeded";
const CHARGED: &str = "a charge reaches the provider";

/// A provider that answers after 2 to 8 s, unless the card is `stuck`. A card has the name of its order.
fn provider(bank: Arc<Bank>, journal: Arc<Journal>) -> Router {
    let books = bank.clone();
    let refund = move |key: Path<String>| async move { books.give_back(&key) };
    let charge = move |key: Path<String>, charge: Json<Charge>| async move {
        journal.note(&charge.card, CHARGED);
        bank.take(&key, &charge.card, charge.cents);

        let millis = if charge.card == "stuck" {
            u32::MAX
        } else {
            2_000 + getrandom::u32().unwrap() % 6_000
        };
        sleep(Duration::from_millis(millis.into())).await;
        journal.note(&charge.card, "the provider answers");
    };
    Router::new().route("/charges/{key}", put(charge).delete(refund))
}

/// The client turns to another gateway by itself. The test repeats no failed call.
async fn call(client: &Client, id: &str) -> Result<(), String> {
    let basket = Basket { item: "tea".into(), count: 1, card: id.to_owned() };
    match client
        .child("order", id)
        .call_once::<Result<Order, String>>("place", "place", &basket)
        .await
    {
        Ok(Ok(_)) => Ok(()),
        failure => Err(format!("{id}: {failure:?}")),
    }
}

struct Deploy {
    shop: Shop,
    journal: Arc<Journal>,
    admins: Vec<String>,
    backup: String,
}

impl Deploy {
    /// Restarts the first three nodes in rounds, and then adds the fourth and drains the first. Ten minutes have five
    /// rounds: today's release, the next one twice, and today's twice. Returns when the backup began.
    async fn operate(&self, nodes: &mut [Process], seconds: u32) -> SystemTime {
        let journal = &self.journal;
        let rounds = (seconds / 120).clamp(2, 5);
        let mut backup_began = None;
        let upgraded = rounds / 4..rounds.div_ceil(2);
        let slot = Duration::from_secs(seconds.into()) / (3 * rounds + 2);
        let mut slots = interval_at(Instant::now() + slot, slot);
        for round in 0..rounds {
            let (program, release) = if upgraded.contains(&round) {
                (NEXT_RELEASE, "the next")
            } else {
                (SHOP, "today's")
            };

            for (at, node) in nodes[..3].iter_mut().enumerate() {
                slots.tick().await;
                if (round, at) == (upgraded.start, 0) {
                    let mut check = node.command(NEXT_RELEASE);
                    check.arg("--check-store");
                    journal.act("the next release's check of the store", run(check)).await;
                }

                // Both releases run at this point.
                if (round, at) == (upgraded.end, 1) {
                    backup_began = Some(SystemTime::now());
                    journal
                        .act("the backup", node.operate(&["durable", "backup", &self.backup]))
                        .await;
                }

                journal.act(&format!("leave {} of n{at}", round + 1), node.leave()).await;
                journal
                    .act(&format!("the start of n{at} with {release} release"), node.join(program))
                    .await;
            }

            if round == upgraded.start {
                journal.act("the search by the new name", self.search_by_new_name()).await;
            }
        }

        slots.tick().await;
        journal.act("the start of n3", nodes[3].join(SHOP)).await;
        journal.act("the drain of n0", nodes[0].operate(&["drain"])).await;
        slots.tick().await;
        backup_began.unwrap()
    }

    /// Succeeds once the nodes have reindexed all orders.
    async fn search_by_new_name(&self) -> Outcome {
        let search = Search::equal("item", "tea").limit(1);
        let deadline = Instant::now() + LIMIT;
        loop {
            match self.shop.client.search("order", &search).await {
                Ok(page) if !page.hits.is_empty() => return Ok(format!("{:?}", page.hits[0])),
                Err(error) if error.code() == "index_outdated" && Instant::now() < deadline => {}
                other => return Err(format!("{other:?}")),
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Places orders at a steady rate, and returns their number.
    async fn load(&self, is_over: &Cell<bool>) -> usize {
        let began = Instant::now();
        let wall_clock = SystemTime::now();
        let pace = |number: u32| async move {
            let offset = Duration::from_secs(number.into()) / ORDERS_PER_SECOND;
            sleep_until(began + offset).await;
            // A long wait here shows that the machine was starved.
            self.journal
                .waited("the test's own timer", wall_clock + offset, SystemTime::now());
            number
        };

        let numbers = stream::iter(0_u32..).then(pace).take_while(|_| ready(!is_over.get()));
        let work = numbers.map(|number| async move { tokio::join!(self.place(number), self.probe(number)) });
        work.buffer_unordered(usize::MAX).count().await
    }

    /// Places an order. While its charge is late, its record goes into its history.
    async fn place(&self, number: u32) {
        let id = format!("o{number}");
        self.journal.note(&id, PLACED);
        if self.journal.request("a call", call(&self.shop.client, &id)).await {
            self.journal.note(&id, ACKNOWLEDGED);
        }

        for _ in 0..3 {
            sleep(DEADLINE / 4).await;
            if !self.journal.times(&id, CHARGED).is_empty() {
                return;
            }
            self.note_record(&id).await;
        }
    }

    /// Once a second, searches by the old names and repeats an earlier call, perhaps of another release. A new client
    /// begins at a random gateway.
    async fn probe(&self, number: u32) {
        if !number.is_multiple_of(ORDERS_PER_SECOND) {
            return;
        }

        let client = Client::new(&self.shop.gateways, TOKEN).unwrap();
        for search in [Search::equal("status", "open").limit(10), Search::equal("cents", 250).limit(10)] {
            let found = async {
                client
                    .search("order", &search)
                    .await
                    .map(drop)
                    .map_err(|error| format!("{search:?}: {error}"))
            };
            self.journal.request("a search", found).await;
        }

        self.journal
            .request("a repeated call", call(&client, &format!("o{}", number / 2)))
            .await;
    }

    /// Reads an order's record from the store, which does not wake the order.
    async fn note_record(&self, id: &str) {
        for admin in &self.admins {
            if let Ok(record) = get(admin, &format!("hubs/shop/durable/order/{id}")).await {
                return self.journal.note(id, format!("its record is {record}"));
            }
        }
        self.journal.note(id, "no node shows its record");
    }

    /// Fails each order that was not paid by one attempt, and prints the histories of those and of the slowest.
    async fn report(&self, ids: &[String]) {
        let shop = &self.shop;
        let journal = &self.journal;
        let mut slowest = (Duration::ZERO, &ids[0]);
        let _ = timeout(LIMIT, until("all orders end", async || shop.search("open").await.is_empty())).await;
        let paid = shop.search("paid").await;
        for id in ids {
            let placed = journal.times(id, PLACED)[0];
            let charges = journal.times(id, CHARGED);
            if let Some(&charged) = charges.first() {
                journal.waited("a charge to begin", placed, charged);
                slowest = slowest.max((charged.duration_since(placed).unwrap_or_default(), id));
            }

            if !paid.contains(id) || charges.len() != 1 {
                self.note_record(id).await;
                let end = if paid.contains(id) { "paid" } else { "not paid" };
                journal.fail(format!("{id} is {end} after {} charges:\n{}", charges.len(), journal.history(id)));
            }
        }

        println!(
            "{} of {} orders are paid; {} waited longest:\n{}",
            paid.len(),
            ids.len(),
            slowest.1,
            journal.history(slowest.1)
        );
        journal.print_waits();
    }
}

/// Restores a backup into another shop, with another provider. The backup must have the orders `earlier`.
async fn rehearse_restore(backup: &str, earlier: &[&String]) {
    let (shop, mut nodes) =
        Shop::prepare(1, new_database("restored").await, |bank| provider(bank, Arc::default())).await;
    nodes[0].join(SHOP).await.unwrap();
    log(nodes[0].operate(&["durable", "restore", backup]).await.unwrap());

    // The orders that were open in the backup are paid now, or expire.
    until("the restored orders end", async || shop.search("open").await.is_empty()).await;

    let paid = shop.search("paid").await;
    let released = shop.search("released").await;
    let lost: Vec<_> = earlier
        .iter()
        .copied()
        .filter(|id| !paid.contains(*id) && !released.contains(*id))
        .collect();
    assert!(!earlier.is_empty() && lost.is_empty(), "the backup lacks {lost:?} of {} orders", earlier.len());

    for id in &released {
        assert_eq!(shop.bank.taken(id), 0, "{id} is released, and not refunded");
    }

    shop.check_books(paid.len() as u64, STOCK).await;
    log(format!(
        "the restored stock and money add up: {} orders are paid, and {} released",
        paid.len(),
        released.len()
    ));
}

#[tokio::test]
#[ignore = "long"]
async fn every_order_is_paid_by_one_attempt_during_a_deploy() {
    let seconds: u32 = std::env::var("SHOP_SECONDS").map_or(60, |text| text.parse().unwrap());
    let journal = Arc::<Journal>::default();
    let store = new_database("deployed").await;
    let store_name = if store.is_some() { "PostgreSQL behind PgBouncer" } else { "SQLite" };
    let (mut shop, mut nodes) = Shop::prepare(4, store, |bank| provider(bank, journal.clone())).await;
    shop.dir.disable_cleanup(true);
    log(format!(
        "{store_name}, and {}; the logs stay in {}",
        process_hub().display(),
        shop.dir.path().display()
    ));

    let peers: Vec<_> = nodes[..3].iter().map(|node| format!("--join={}", node.listen)).collect();
    for node in &mut nodes {
        node.flags.extend_from_slice(&peers);
    }
    for node in &mut nodes[..3] {
        node.start(SHOP);
        node.passes("health").await;
    }
    for node in &mut nodes[..3] {
        node.passes("ready").await;
        node.passes("ready/durable").await;
    }
    shop.add_stock(STOCK).await;
    // The first start of the shards is no part of the deploy, and must not count as its longest wait.
    sleep(Duration::from_secs(3)).await;

    let backup = shop.dir.path().join("backup.jsonl").display().to_string();
    let deploy = Deploy {
        shop,
        journal,
        admins: nodes.iter().map(|node| node.admin.clone()).collect(),
        backup,
    };
    let is_over = Cell::new(false);
    let operator = async {
        let backup_began = deploy.operate(&mut nodes, seconds).await;
        is_over.set(true);
        backup_began
    };
    log("the orders begin");
    let (backup_began, orders) = tokio::join!(operator, deploy.load(&is_over));
    let ids: Vec<_> = (0..orders).map(|number| format!("o{number}")).collect();
    deploy.report(&ids).await;
    if deploy.journal.failures() == 0 {
        deploy.shop.audit(orders as u64, STOCK).await;
    }
    drop(nodes);

    let is_earlier = |id: &&String| deploy.journal.times(id, ACKNOWLEDGED).iter().any(|at| *at < backup_began);
    rehearse_restore(&deploy.backup, &ids.iter().filter(is_earlier).collect::<Vec<_>>()).await;
    assert_eq!(deploy.journal.failures(), 0, "the lines with FAILED above name the failures");
}

#[tokio::test]
#[ignore = "long"]
async fn a_killed_nodes_charge_is_retried_before_its_order_expires() {
    let journal = Arc::<Journal>::default();
    let (shop, mut nodes) = Shop::prepare(2, None, |bank| provider(bank, journal.clone())).await;
    let charges = || journal.times("stuck", CHARGED).len();

    nodes[0].start(SHOP);
    shop.add_stock(1).await;
    shop.call("order", "o0", "place", &Basket { item: "tea".into(), count: 1, card: "stuck".into() })
        .await;
    until("the charge begins", async || charges() == 1).await;

    let peer = format!("--join={}", nodes[0].listen);
    nodes[1].flags.push(peer);
    nodes[1].join(SHOP).await.unwrap();
    nodes[0].kill();

    let killed = Instant::now();
    // The order expires before the attempt's deadline, and would then get no further attempt.
    until("the charge is retried", async || charges() == 2).await;
    println!("the charge ran again {:.1?} after the kill", killed.elapsed());
}
