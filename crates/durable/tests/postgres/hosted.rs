//! The limits of a hosted database: few connections, and little room.

use std::time::Duration;

use futures_util::future::join_all;
use process_hub_durable::backup::Maintenance;
use process_hub_durable::store::{Postgres, StoreId, conformance};
use process_hub_durable::{DurableHub, StateStore};

use super::counter::{self, Load};
use super::server::{Server, Transaction, database, sql};
use crate::support::until;

/// The number of open connections with the application name `few`.
fn connections(url: &str) -> String {
    sql(
        url,
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'few'",
    )
}

#[test]
fn a_pool_that_cannot_work_is_refused() {
    for size in ["0", "1", "-1", "1001", "many"] {
        let error = Postgres::new(&format!("host=localhost pool_max_conns={size}"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("`pool_max_conns`"), "{size}: {error}");
    }
}

#[tokio::test]
async fn a_snapshot_outlasts_the_timeouts_of_the_server() {
    let Some(url) = database("timeouts") else { return };
    Postgres::new(&url).unwrap().open("shop", StoreId(1)).await.unwrap();
    let settings = "SELECT format('ALTER DATABASE %I SET %s = 2000;', current_database(), name) FROM pg_settings \
                    WHERE name IN ('transaction_timeout', 'idle_in_transaction_session_timeout')";
    sql(&url, &sql(&url, settings));

    let store = Postgres::new(&url).unwrap();
    store.open("shop", StoreId(1)).await.unwrap();
    let snapshot = store.snapshot().await.unwrap().unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(snapshot.spaces("").await, Ok(Some(vec!["$store".to_owned()])));
}

#[tokio::test]
async fn the_smallest_pool_conforms() {
    let Some(url) = database("smallest_pool") else { return };
    conformance::run(|| Postgres::new(&format!("{url}?pool_max_conns=2")).unwrap())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_connections_serve_calls_beside_a_backup_and_the_mark_of_a_move() {
    let Some(url) = database("two_connections") else { return };
    let store = Postgres::new(&format!("{url}?pool_max_conns=2&application_name=few")).unwrap();
    let (_node, hub) = counter::start(&store).await;
    let mut load = Load::start(&hub, 20, Duration::from_millis(20));
    load.advance(0, 5).await;

    let snapshot = store.snapshot().await.unwrap().unwrap();
    let second = store.snapshot().await.unwrap_err().to_string();
    assert!(second.contains("no connection for another backup"), "{second}");

    load.advance(0, 5).await;
    load.end().await;

    let token = hub.durables().begin_maintenance(Maintenance::Moved).await.unwrap().token;
    hub.durables().hold_maintenance(token, Maintenance::Moved).await.unwrap();
    until("the store has two connections", async || connections(&url) == "2").await;
    drop(snapshot);
    store.snapshot().await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn surplus_connections_are_closed() {
    let Some(url) = database("surplus") else { return };
    let store = Postgres::new(&format!("{url}?application_name=few")).unwrap();
    store.open("shop", StoreId(1)).await.unwrap();
    assert!(join_all((0..20).map(|_| store.spaces(""))).await.iter().all(Result::is_ok));
    assert_eq!(connections(&url), "8");
    until("one is left", async || store.open("shop", StoreId(1)).await.is_ok() && connections(&url) == "1").await;
}

/// The report of a new store, which measures when it opens. Empty if there is none.
async fn bloat(url: &str) -> String {
    let store = Postgres::new(url).unwrap();
    store.open("shop", StoreId(1)).await.unwrap();
    store.bloat().map(|bloat| bloat.to_string()).unwrap_or_default()
}

#[tokio::test]
async fn a_failed_measurement_of_bloat_is_reported() {
    let Some(server) = Server::primary() else { return };
    let url = server.url();
    assert_eq!(bloat(&url).await, "");

    sql(
        &url,
        "CREATE ROLE node LOGIN PASSWORD 'only-for-tests'; GRANT ALL ON ALL TABLES IN SCHEMA public TO node",
    );
    sql(&url, "REVOKE SELECT ON pg_prepared_xacts FROM PUBLIC");

    let node = url.replacen("test:", "node:", 1);
    until("the failure is named", async || super::standby::risks(&node).await.contains("store_unchecked")).await;
}

fn leave_dead_rows(url: &str, count: u32, bytes: u32) {
    let rows =
        format!("SELECT 'old', n, 0, '', NULL, false, repeat('x', {bytes})::bytea FROM generate_series(1, {count}) n");
    sql(
        url,
        &format!("INSERT INTO process_hub_children {rows}; DELETE FROM process_hub_children WHERE space = 'old'"),
    );
}

#[tokio::test]
async fn an_old_snapshot_that_keeps_dead_rows_is_named() {
    let Some(server) = Server::primary() else { return };
    let url = server.url();
    assert_eq!(bloat(&url).await, "");

    // This user may not see when the transactions of other users began.
    sql(
        &url,
        "CREATE ROLE node LOGIN PASSWORD 'only-for-tests'; GRANT ALL ON ALL TABLES IN SCHEMA public TO node",
    );

    let node = url.replacen("test:", "node:", 1);
    let repeatable = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET application_name = pg_dump";
    let dump = Transaction::begin(&url, repeatable);
    leave_dead_rows(&url, 20_000, 0);
    assert_eq!(bloat(&node).await, "", "a young snapshot is no fault");

    sql(&url, "DO $$ BEGIN FOR n IN 1..100000 LOOP PERFORM txid_current(); ROLLBACK; END LOOP; END $$");
    until("the dump is named", async || {
        let report = bloat(&node).await;
        ["is bloated", "application 'pg_dump'", "pg_terminate_backend"]
            .iter()
            .all(|words| report.contains(words))
    })
    .await;
    drop(dump);
    until("the report ends", async || bloat(&node).await.is_empty()).await;
}

#[tokio::test]
#[ignore = "long"]
async fn dead_rows_that_no_vacuum_removes_are_reported() {
    let Some(server) = Server::primary() else { return };
    let url = server.url();
    assert_eq!(bloat(&url).await, "");

    let settings = "SET (autovacuum_enabled = off), SET UNLOGGED, ALTER body SET STORAGE EXTERNAL";
    sql(&url, &format!("ALTER TABLE process_hub_children {settings}"));
    leave_dead_rows(&url, 300, 1_000_000);
    until("vacuum is advised", async || bloat(&url).await.contains("check that autovacuum is on")).await;
    sql(&url, "VACUUM process_hub_children");
    until("the report ends", async || bloat(&url).await.is_empty()).await;
}
