//! Standbys, failovers and restored backups.

use std::pin::pin;
use std::time::Duration;

use process_hub_durable::StateStore;
use process_hub_durable::store::{Postgres, StoreId, StoreTrouble, conformance};
use tokio::time::{sleep, timeout};

use super::counter::{self, Load};
use super::server::{Server, database, sql};
use crate::support::{Items, add, cart, start, until};

const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
/// Time for the hub to resend a write and reload its record.
const RETRIES: Duration = Duration::from_secs(3);

/// The name of the cluster that owns the store.
fn cluster(url: &str) -> String {
    sql(url, "SELECT cluster FROM process_hub_store")
}

/// `reveal` makes a commit visible while it waits for the standby.
async fn no_reply_before_the_standby_confirms(is_pooled: bool, reveal: impl Fn(&Server)) {
    let Some(primary) = Server::primary() else { return };
    let standby = primary.synchronous_standby().await;
    let pooler = is_pooled.then(|| primary.pooler());
    let (_node, hub) = start(Postgres::new(&pooler.as_ref().unwrap_or(&primary).url()).unwrap()).await;
    let cart = cart(&hub, "c").with_timeout(Duration::from_secs(60));
    assert_eq!(cart.ask(add("tea")).await, Ok(1));

    standby.ctl("stop --mode immediate");
    let mut call = pin!(cart.ask_once("k", add("jam")));
    let is_written = "SELECT count(*) FROM process_hub_children WHERE id = 'c' AND xmax <> 0";
    until("the write waits", async || {
        assert!(timeout(Duration::from_millis(50), &mut call).await.is_err());
        sql(&primary.url(), is_written) == "1"
    })
    .await;
    reveal(&primary);

    let mut query = pin!(cart.read(Items));
    tokio::select! {
        reply = &mut call => panic!("the call got {reply:?}"),
        items = &mut query => panic!("the query got {items:?}"),
        () = sleep(RETRIES) => {}
    }
    standby.ctl("start");
    assert_eq!(call.await, Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_the_primary_confirms_nothing() {
    no_reply_before_the_standby_confirms(false, |primary| primary.ctl("restart --mode immediate")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_commit_confirms_nothing_behind_a_pooler() {
    no_reply_before_the_standby_confirms(true, |primary| {
        sql(&primary.url(), &format!("SELECT pg_cancel_backend(pid) {WAITING}"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_standby_is_named_and_leaves_no_commit_waiting() {
    let Some(primary) = Server::primary() else { return };
    let standby = primary.synchronous_standby().await;
    let pooler = primary.pooler();
    let urls = [primary.url(), pooler.url()];
    for url in &urls {
        conformance::run(|| Postgres::new(url).unwrap()).await.unwrap();
    }
    standby.ctl("stop --mode immediate");

    let waiting = || sql(&primary.url(), &format!("SELECT count(*) {WAITING}"));
    let open = async |url| Postgres::new(url).unwrap().open("conformance", StoreId(1)).await;
    for url in &urls {
        tokio::select! {
            opened = open(url) => panic!("{opened:?}"),
            () = until("a commit waits", async || waiting() == "1") => {}
        }
        until("a dropped request ends", async || waiting() == "0").await;
    }

    for opened in <[_; 2]>::from(tokio::join!(open(&urls[0]), open(&urls[1]))) {
        let error = opened.unwrap_err();
        assert!(error.to_string().contains("no synchronous standby has confirmed"), "{error}");
    }
    assert_eq!(waiting(), "0");
}

pub(super) async fn risks(url: &str) -> String {
    let store = Postgres::new(url).unwrap();
    store.open("shop", StoreId(1)).await.unwrap();
    Vec::from_iter(store.risks().into_iter().map(|risk| risk.check)).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_can_lose_writes_are_reported_or_overridden() {
    let Some(primary) = Server::primary() else { return };
    let standby = primary.synchronous_standby().await;
    sql(&primary.url(), "CREATE ROLE node LOGIN PASSWORD 'only-for-tests'; CREATE SCHEMA AUTHORIZATION node");
    let one = primary.url().replacen("test:", "node:", 1);
    let both = one.replace('@', &format!("@127.0.0.1:{},", standby.port));
    assert_eq!(risks(&both).await, "");
    primary.set("synchronous_standby_names", "");
    until("a listed standby is unsafe", async || risks(&both).await == "store_unsafe").await;
    until("another standby is noted", async || risks(&one).await == "standby_asynchronous").await;
    primary.set("synchronous_standby_names", "ANY 1 (\"db 2\", WalReceiver)");
    until("a named standby is safe", async || risks(&both).await.is_empty()).await;
    primary.set("fsync", "off");
    until("fsync is reported", async || risks(&both).await == "store_unsafe").await;
    sql(
        &primary.url(),
        "REVOKE ALL ON pg_stat_replication FROM PUBLIC; ALTER ROLE node SET synchronous_commit = local",
    );
    until("the failed check is reported", async || risks(&both).await == "store_unchecked").await;

    standby.ctl("stop --mode immediate");
    let error = Postgres::new(&one).unwrap().open("shop", StoreId(1)).await.unwrap_err();
    assert!(error.to_string().contains("no synchronous standby has confirmed"), "{error}");
}

async fn failovers(rounds: usize) {
    let Some(mut primary) = Server::primary() else { return };
    let mut standby = primary.synchronous_standby().await;
    let hosts = format!("host=127.0.0.1,127.0.0.1 port={},{}", standby.port, primary.port);
    let store = Postgres::new(&format!("{hosts} user=test password=only-for-tests dbname=postgres")).unwrap();
    let (_node, hub) = counter::start(&store).await;
    let mut load = Load::start(&hub, 16, Duration::from_millis(5));

    for round in 0..rounds {
        load.advance(0, 10).await;
        if round % 4 != 3 {
            standby.ctl("stop --mode immediate");
            sleep(Duration::from_millis(100)).await;

            // After one restart, the writes that were queued take the hub's batches and wait. After two, all are visible.
            for _ in 0..2 {
                primary.ctl(["restart --mode immediate", "restart --mode fast"][round % 2]);
                sleep(RETRIES).await;
            }
        }

        primary.ctl("stop --mode immediate");
        if round % 4 != 3 {
            standby.ctl("start");
        }

        standby.ctl("promote");
        (primary, standby) = (standby, primary);
        standby.follow(&primary).await;
    }

    load.advance(0, 10).await;
    println!("{rounds} failovers, {} acknowledged calls", load.end().await);
    assert_eq!(store.lost_writes(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_loses_no_acknowledged_call() {
    failovers(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn twenty_failovers_lose_no_acknowledged_call() {
    failovers(20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pooler_that_has_moved_to_a_replica_answers_no_query() {
    let Some(primary) = Server::primary() else { return };
    let pooler = primary.pooler();
    let (_node, hub) = start(Postgres::new(&pooler.url()).unwrap()).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    primary.demote();

    let query = cart(&hub, "c").with_timeout(Duration::from_millis(500));
    until("the replica is named", async || {
        query.read(Items).await.unwrap_err().to_string().contains("it is a replica")
    })
    .await;
}

const BACK_UP: &str = "CREATE TABLE backup AS SELECT * FROM process_hub_children";

#[tokio::test]
async fn a_restored_backup_is_reported_without_a_call() {
    let Some(url) = database("restored") else { return };
    let store = Postgres::new(&url).unwrap();
    let (_node, hub) = start(store.clone()).await;
    sql(&url, BACK_UP);
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    store.open(&cluster(&url), StoreId(1)).await.unwrap();
    assert_eq!(store.lost_writes(), None);

    sql(&url, "DELETE FROM process_hub_children; INSERT INTO process_hub_children SELECT * FROM backup");
    store.open(&cluster(&url), StoreId(1)).await.unwrap();
    assert_eq!(store.lost_writes().unwrap().trouble(), StoreTrouble::Rewound);
}

#[tokio::test]
async fn one_lost_write_is_reported_at_the_next_call() {
    let Some(url) = database("rewound") else { return };
    let store = Postgres::new(&url).unwrap();
    let (_node, hub) = start(store.clone()).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    sql(&url, BACK_UP);
    cart(&hub, "c").ask(add("jam")).await.unwrap();

    sql(
        &url,
        "UPDATE process_hub_children c SET version = b.version, body = b.body FROM backup b WHERE c.id = 'c' AND b.id = 'c'",
    );
    assert_eq!(cart(&hub, "c").ask(add("oil")).await, Ok(2));
    let report = store.lost_writes().unwrap().to_string();
    assert!(report.contains("has gone back in time") && report.contains("\"c\" of shop/cart"), "{report}");
}
