//! Stores and records that cannot be used, on SQLite. Each gives an error that names the cause, and never an empty
//! state.

use std::time::Duration;

use process_hub_durable::ErrorKind;
use process_hub_durable::prelude::*;
use process_hub_durable::store::{AnyStore, Sqlite};
use process_hub_tcp::Node;
use process_hub_typed::{HubConfig, HubId, NotReady};
use rusqlite::Connection;
use tempfile::{TempDir, tempdir};

use crate::support::{
    Cart, Items, add, assert_error, assert_store_fails, cart, file, node, refusal, shop, start, until,
};

fn sql(dir: &TempDir, statements: &str) -> Connection {
    let connection = Connection::open(dir.path().join("store.db")).unwrap();
    connection.execute_batch(statements).unwrap();
    connection
}

#[tokio::test]
async fn unfit_stores_fail_the_start() {
    let dir = tempdir().unwrap();
    assert!(
        refusal(Sqlite::open(dir.path().join("missing/store.db")))
            .await
            .contains("cannot be used")
    );

    std::fs::write(dir.path().join("text"), "no database ".repeat(99)).unwrap();
    assert!(
        refusal(Sqlite::open(dir.path().join("text")))
            .await
            .contains("is not one of ProcessHub")
    );

    start(file(&dir)).await.0.shutdown().await;
    sql(&dir, "UPDATE process_hub_store SET cluster = 'staging'");
    assert!(refusal(file(&dir)).await.contains("belongs to another cluster"));

    sql(&dir, "UPDATE process_hub_store SET format = 2");
    assert!(
        refusal(file(&dir))
            .await
            .contains("it has format 2, and this release reads 1): upgrade this node")
    );
}

#[tokio::test]
async fn unfit_settings_fail_the_start() {
    let dir = tempdir().unwrap();
    let plain = node("n1", None).await;
    let mut config = HubConfig::new(HubId::new("shop").unwrap());
    assert!(
        plain
            .hub(config.clone())
            .durable::<Cart>()
            .start()
            .await
            .unwrap_err()
            .to_string()
            .contains("need a store")
    );
    config.set("redundancy", "replication:2").unwrap();
    let replicated = plain.hub(config).state_store(file(&dir)).durable::<Cart>().start().await;
    assert!(replicated.unwrap_err().to_string().contains("guided or replicated"));
    assert_error(
        shop(&plain, file(&dir)).start().await.unwrap().durable_ref::<Cart>("c"),
        ErrorKind::UnknownKind,
        "knows none",
    );

    let open = Node::builder("n1")
        .listen("0.0.0.0:0")
        .advertise("127.0.0.1:1")
        .cookie("a".repeat(32))
        .accept_plaintext();
    let open = open.start().await.unwrap();
    assert!(
        shop(&open, file(&dir))
            .durable::<Cart>()
            .start()
            .await
            .unwrap_err()
            .to_string()
            .contains("serves one machine")
    );
    shop(&open, file(&dir).one_machine()).durable::<Cart>().start().await.unwrap();
}

#[test]
fn bad_urls_are_refused_without_their_passwords() {
    let urls = [
        "mysql://u:secret@h/d",
        "secret",
        "sqlite:",
        "sqlite:f?secret",
        "s3://key:secret@b",
        "postgres://u:secret@h:x/d",
    ];

    for url in urls.into_iter().chain([
        "postgres://u:a@secret@h/d",
        "postgres://u:a/secret@h/d",
        "postgres://h/d?a=secret",
        "host=h password=a secret",
        "sqlite: secret",
        "sqlite:f # secret",
    ]) {
        let error = AnyStore::from_url(url).unwrap_err().to_string();
        assert!(error.contains("the URL is invalid") && !error.contains("secret"), "{url}: {error}");
    }
}

#[tokio::test]
async fn unreadable_records_are_refused_until_they_are_deleted() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    let cases = [
        ("substr(body, 1, 20)", ErrorKind::Unreadable, "is damaged"),
        ("x''", ErrorKind::Unreadable, "is not one of ProcessHub"),
        ("CAST(x'50484401' || zeroblob(3000000) AS BLOB)", ErrorKind::Unreadable, "has 3000004 bytes"),
        ("x'5048440400'", ErrorKind::Newer, "has format 4"),
    ];

    for (body, kind, words) in cases {
        let cart = cart(&hub, "c");
        assert_eq!(cart.ask(add("tea")).await, Ok(1));

        sql(&dir, &format!("UPDATE process_hub_children SET body = {body}, version = randomblob(16)"));
        assert_error(cart.read(Items).await, kind, words);
        assert_error(cart.ask(add("jam")).await, kind, words);
        assert_error(hub.durables().info("cart", "c").await, kind, words);
        assert_eq!(cart.delete().await.is_ok(), kind == ErrorKind::Unreadable);
    }
}

#[tokio::test]
#[cfg_attr(windows, ignore = "Windows deletes no file that SQLite has open")]
async fn a_deleted_file_is_not_taken_for_a_store() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    std::fs::remove_file(dir.path().join("store.db")).unwrap();
    assert_store_fails(&hub, "c", "was emptied or replaced").await;
    assert!(!dir.path().join("store.db").exists());
}

#[tokio::test]
async fn a_call_outlasts_a_short_outage() {
    let dir = tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();

    let lock = sql(&dir, "BEGIN IMMEDIATE");
    let error = cart(&hub, "c")
        .with_timeout(Duration::from_millis(300))
        .ask_once("k", add("jam"))
        .await
        .unwrap_err();
    assert!(error.may_have_taken_effect(), "{error}");
    assert_eq!(hub.readiness(), Ok(()));

    drop(lock);
    assert_eq!(cart(&hub, "c").ask_once("k", add("jam")).await, Ok(2));
}

#[tokio::test]
async fn a_node_with_another_store_is_not_ready_until_the_hub_adopts_it() {
    let old = tempdir().unwrap();
    let new = tempdir().unwrap();
    let (first, hub) = start(file(&old)).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();

    let second = node("n2", Some(&first)).await;
    let hub = shop(&second, file(&new)).durable::<Cart>().start().await.unwrap();
    let readiness = hub
        .readiness_when(|now| matches!(now, Ok(()) | Err(NotReady::OtherStore)))
        .await;
    assert_eq!(readiness, Err(NotReady::OtherStore));
    assert_error(cart(&hub, "c").read(Items).await, ErrorKind::OtherStore, "give it the store of the others");
    assert_error(hub.durables().list("cart", None, 9).await, ErrorKind::OtherStore, "adopt-store");
    assert_error(hub.durables().adopt_store().await, ErrorKind::OtherStore, "node n1 still runs");

    first.shutdown().await;
    until("the hub adopts the store", async || hub.durables().adopt_store().await == Ok(256)).await;
    hub.ready().await.unwrap();
    assert_eq!(cart(&hub, "c").ask(add("jam")).await, Ok(1));
}
