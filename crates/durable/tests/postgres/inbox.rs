//! The function `process_hub_send`.

use process_hub_durable::DurableHub;
use process_hub_durable::backup::Maintenance;
use process_hub_durable::store::Postgres;
use tokio_postgres::{Client, NoTls};

use super::server::{database, pooled, sql};
use crate::inbox::{arguments, arrives_parks_and_moves, has, item};
use crate::support::start;

async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_arrive_are_parked_and_move_through_a_pooler() {
    let Some((url, target)) = database("inbox").zip(database("inbox_target")) else { return };
    let send = |arguments: &str| {
        let statement = format!("SELECT process_hub_send{arguments}");
        let done = std::process::Command::new("psql")
            .arg(pooled(&url))
            .args(["-qXc", &statement])
            .output()
            .unwrap();

        if done.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&done.stderr).into_owned())
        }
    };
    arrives_parks_and_moves((|| Postgres::new(&pooled(&url)).unwrap(), || Postgres::new(&target).unwrap()), send).await;
}

#[tokio::test]
async fn rejected_credits_are_parked_and_take_effect_once() {
    let Some(url) = database("inbox_rejections") else { return };
    let client = connect(&url).await;
    let send = async |all: &[String]| {
        let calls = Vec::from_iter(all.iter().map(|arguments| format!("SELECT process_hub_send{arguments}")));
        client.batch_execute(&calls.join(";")).await.unwrap();
    };
    crate::rejections::the_inbox_keeps_rejected_credits(Postgres::new(&url).unwrap(), send).await;
}

#[tokio::test]
async fn an_open_sender_delays_only_a_move() {
    let Some(url) = database("inbox_open") else { return };
    let (_node, hub) = start(Postgres::new(&url).unwrap()).await;
    hub.ready().await.unwrap();
    let mut slow = connect(&url).await;
    let mut other = connect(&pooled(&url)).await;
    let late = slow.transaction().await.unwrap();
    let undone = other.transaction().await.unwrap();
    item("c", "late").send_postgres(&late).await.unwrap();
    item("c", "undone").send_postgres(&undone).await.unwrap();
    undone.rollback().await.unwrap();
    item("c", "quick").send_postgres(&other).await.unwrap();
    has(&hub, "c", &["quick"]).await;
    late.commit().await.unwrap();
    has(&hub, "c", &["quick", "late"]).await;

    let durables = hub.durables();
    let open = slow.transaction().await.unwrap();
    item("c", "open").send_postgres(&open).await.unwrap();
    other
        .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await
        .unwrap();
    let token = durables.begin_maintenance(Maintenance::Moved).await.unwrap().token;
    let error = durables
        .hold_maintenance(token, Maintenance::Moved)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("stays open") || error.contains("does not answer"), "{error}");
    open.commit().await.unwrap();
    durables.hold_maintenance(token, Maintenance::Moved).await.unwrap();
    let refusal = item("c", "old snapshot").send_postgres(&other).await.unwrap_err();
    assert_eq!(refusal.code().unwrap().code(), "40001");
    assert_eq!(durables.inbox_backlog().await.unwrap()[0].waiting, 1);
}

#[tokio::test]
async fn another_role_needs_one_grant_and_no_search_path() {
    let Some(url) = database("inbox_roles") else { return };
    sql(&url, "CREATE SCHEMA \"The Hub\"; ALTER DATABASE inbox_roles SET search_path = \"The Hub\"");
    sql(
        &url,
        "CREATE ROLE teller LOGIN PASSWORD 'only-for-tests'; GRANT USAGE ON SCHEMA \"The Hub\" TO teller",
    );

    let (_node, hub) = start(Postgres::new(&url).unwrap()).await;
    hub.ready().await.unwrap();

    let app = connect(&url.replacen("test:", "teller:", 1)).await;
    app.batch_execute("SET search_path = public; CREATE TEMPORARY TABLE process_hub_inbox (decoy int)")
        .await
        .unwrap();

    let send =
        format!("SELECT \"The Hub\".process_hub_send{}", arguments(&item("c", "tea")).replace("')", "'::jsonb)"));
    assert_eq!(app.batch_execute(&send).await.unwrap_err().code().unwrap().code(), "42501");

    sql(&url, "GRANT EXECUTE ON FUNCTION process_hub_send(text, text, text, text, text) TO teller");
    app.batch_execute(&send).await.unwrap();
    has(&hub, "c", &["tea"]).await;
}
