//! Messages from an application's own transactions, on a real node and SQLite. PostgreSQL runs the same story.

use process_hub_durable::backup::{Archive, INBOX, Maintenance};
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_durable::{Outgoing, StateStore};
use process_hub_typed::Hub;

use crate::support::{Cart, Change, Items, add, cart, file, start, until};

pub(crate) fn item(id: &str, item: &str) -> Outgoing {
    Outgoing::new::<Cart>("shop", id, &Change::Add(add(item))).unwrap()
}

/// The arguments of `process_hub_send`, in SQL.
pub(crate) fn arguments(message: &Outgoing) -> String {
    let quoted = |text: Option<&str>| text.map_or("NULL".to_owned(), |text| format!("'{}'", text.replace('\'', "''")));
    format!("({})", message.parameters().map(quoted).join(", "))
}

pub(crate) async fn has(hub: &Hub, id: &str, items: &[&str]) {
    until(&format!("{id} has {items:?}"), async || cart(hub, id).read(Items).await.unwrap() == items).await;
}

/// `send` commits a transaction that calls `process_hub_send` with these arguments.
pub(crate) async fn arrives_parks_and_moves<S: StateStore>(
    (store, target): (impl Fn() -> S, impl Fn() -> S),
    send: impl Fn(&str) -> Result<(), String>,
) {
    let (node, _) = start(store()).await;
    until("the inbox is open", async || send("('shop', 'unknown', 'c', NULL, '1')").is_ok()).await;
    for (bad, words) in [
        ("('shpo', 'cart', 'c', NULL, '1')", "has no inbox"),
        ("('shop', 'ca/rt', 'c', NULL, '1')", "the kind is invalid"),
        ("('shop', 'cart', '', NULL, '1')", "the id is invalid"),
        ("('shop', 'cart', 'c', '', '1')", "the key is invalid"),
        ("('shop', 'cart', 'c', NULL, NULL)", "256 KiB"),
        ("('shop', 'cart', 'c', NULL, '{')", "syntax"),
    ] {
        let error = send(bad).unwrap_err();
        assert!(error.contains(words), "{bad}: {error}");
    }
    node.shutdown().await;

    // The cluster is down, so each child gets its messages in one round.
    send("('shop', 'cart', 'c', NULL, '{\"nonsense\":1}')").unwrap();
    let keyed = ["tea", "tea", "gin"].map(|name| item("c", name).with_key("k"));
    for message in [item("b", "bomb"), item("b", "waits")]
        .into_iter()
        .chain(keyed)
        .chain([item("c", "Ann's jam")])
    {
        send(&arguments(&message)).unwrap();
    }
    let (node, hub) = start(store()).await;
    let durables = hub.durables();
    let parked = async || durables.inbox_messages("cart", true, 0).await.unwrap();
    let first = async || durables.inbox_messages("cart", false, 0).await.unwrap().remove(0);
    until("the first message fails", async || first().await.attempts > 0).await;
    let nonsense = first().await;
    assert!(!nonsense.parked && cart(&hub, "c").read(Items).await.unwrap().is_empty());
    assert_eq!(durables.drop_inbox_messages(&[nonsense.number, 1]).await, Ok(1));
    has(&hub, "c", &["tea", "Ann's jam"]).await;
    assert_eq!(cart(&hub, "c").ask_once("k", add("tea")).await, Ok(1));
    let [reused] = <[_; 1]>::try_from(parked().await).unwrap();
    assert!(nonsense.error.unwrap().contains("cannot be decoded") && reused.error.unwrap().contains("another message"));
    assert_eq!(durables.retry_inbox_messages(&[reused.number]).await, Ok(1));
    until("the message is parked again", async || parked().await.len() == 1).await;
    let backlog = durables.inbox_backlog().await.unwrap();
    let counts: Vec<_> = backlog.iter().map(|it| (it.kind.as_str(), it.waiting, it.parked)).collect();
    assert_eq!(counts, [("cart", 2, 1), ("unknown", 1, 0)]);

    let pause = durables.begin_maintenance(Maintenance::Moved).await.unwrap();
    send(&arguments(&item("c", "figs"))).unwrap();
    let source = durables.archive().unwrap();
    let moved = Archive::open(target(), &pause.origin, &pause.kinds).await.unwrap();
    durables.hold_maintenance(pause.token, Maintenance::Moved).await.unwrap();
    assert!(
        send(&arguments(&item("c", "too late")))
            .unwrap_err()
            .contains("the hub has moved")
    );
    assert_eq!(pause.kinds, ["cart", INBOX]);
    for kind in &pause.kinds {
        moved
            .import(kind, &source.export(kind, None).await.unwrap().records, true)
            .await
            .unwrap();
    }
    moved.finish_move().await.unwrap();
    node.shutdown().await;

    let (_node, hub) = start(target()).await;
    has(&hub, "c", &["tea", "Ann's jam", "figs"]).await;
    let left = hub.durables().inbox_messages("cart", false, 0).await.unwrap();
    let bomb = left.iter().find(|it| it.message.contains("bomb")).unwrap();
    assert!(cart(&hub, "b").read(Items).await.unwrap().is_empty());
    assert_eq!(hub.durables().drop_inbox_messages(&[bomb.number]).await, Ok(1));
    has(&hub, "b", &["waits"]).await;
}

#[tokio::test]
async fn messages_arrive_are_parked_and_move() {
    let dir = tempfile::tempdir().unwrap();
    let send = |arguments: &str| {
        let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
        database
            .execute_batch(&format!("INSERT INTO process_hub_send VALUES {arguments}"))
            .map_err(|it| it.to_string())
    };
    arrives_parks_and_moves((|| file(&dir), || Sqlite::open(dir.path().join("new.db"))), send).await;
}

#[tokio::test]
async fn only_a_committed_message_arrives() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, hub) = start(file(&dir)).await;
    hub.ready().await.unwrap();

    let mut database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    for (name, commits) in [("tea", true), ("gin", false), ("jam", true)] {
        let transaction = database
            .transaction_with_behavior(rusqlite::TransactionBehavior::Immediate)
            .unwrap();
        item("c", name).send_sqlite(&transaction).unwrap();
        if commits { transaction.commit() } else { transaction.rollback() }.unwrap();
    }
    has(&hub, "c", &["tea", "jam"]).await;
}
