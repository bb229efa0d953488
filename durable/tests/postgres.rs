//! PostgreSQL, on the server that `.ci/servers` starts.

use std::process::Command;

use process_hub_durable::StateStore;
use process_hub_durable::store::{Postgres, StoreId, conformance};

use crate::support::{Items, add, assert_store_fails, cart, refusal, server, start, survives_a_crash, until};

const VARIABLE: &str = "TEST_POSTGRES";

fn sql(url: &str, statement: &str) -> String {
    let done = Command::new("psql").args([url, "-qXAtv", "ON_ERROR_STOP=1", "-c", statement]).output().unwrap();
    assert!(done.status.success(), "{statement}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

/// The URL of an empty database.
fn database(name: &str) -> Option<String> {
    let server = server(VARIABLE, "PostgreSQL")?;
    sql(&format!("{server}/postgres"), &format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"));
    sql(&format!("{server}/postgres"), &format!("CREATE DATABASE {name}"));
    Some(format!("{server}/{name}"))
}

fn close_connections(url: &str) {
    sql(
        url,
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()",
    );
}

#[tokio::test]
async fn conforms_over_tls() {
    let Some(url) = database("conformance") else { return };
    let url = format!("{url}?sslmode=verify-full&sslrootcert={}", std::env::var("TEST_POSTGRES_AUTHORITY").unwrap());
    conformance::run(|| Postgres::new(&url).unwrap()).await.unwrap();
}

#[tokio::test]
async fn everything_survives_a_crash() {
    let Some(url) = database("crash") else { return };
    survives_a_crash(|| Postgres::new(&url).unwrap()).await;
}

#[tokio::test]
async fn unfit_servers_fail_the_start() {
    let Some(url) = database("unfit") else { return };
    sql(&url, "ALTER DATABASE unfit SET default_transaction_read_only = on");
    for (url, words) in [
        (url.replacen('@', "-wrong@", 1), "password authentication failed"),
        (format!("{url}-missing"), "does not exist"),
        (format!("{url}?sslmode=require"), "add `sslrootcert=FILE`"),
        (url.clone(), "is read-only"),
    ] {
        let store = Postgres::new(&url).unwrap();
        let text = format!("{store:?} {}", refusal(store.clone()).await);
        assert!(text.contains(words) && !text.contains("only-for-tests"), "{text}");
    }
}

#[tokio::test]
async fn a_server_that_is_down_is_named_but_stops_no_node() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (_node, hub) = start(Postgres::new(&format!("postgres://user@{closed}/shop")).unwrap()).await;
    hub.ready().await.unwrap();
    assert_store_fails(&hub, "c", &format!("the store does not answer (PostgreSQL at {closed}, database shop")).await;
}

#[tokio::test]
async fn a_store_that_turns_full_read_only_or_empty_is_named() {
    let Some(url) = database("turns") else { return };
    let (_node, hub) = start(Postgres::new(&url).unwrap()).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    sql(
        &url,
        "CREATE FUNCTION no_room() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
         CREATE TRIGGER no_room BEFORE INSERT ON process_hub_children EXECUTE FUNCTION no_room()",
    );
    assert_store_fails(&hub, "d", "the store is full").await;
    sql(&url, "ALTER DATABASE turns SET default_transaction_read_only = on");
    close_connections(&url);
    assert_store_fails(&hub, "e", "the store is read-only").await;
    assert_eq!(cart(&hub, "c").read(Items).await.unwrap(), ["tea"]);
    let writable = format!("{url}?options=-c%20default_transaction_read_only%3Doff");
    sql(&writable, "DROP TABLE process_hub_children, process_hub_store");
    let (_other, _) = start(Postgres::new(&writable).unwrap()).await;
    close_connections(&url);
    let query = cart(&hub, "c").with_timeout(std::time::Duration::from_millis(500));
    until("the query fails", async || {
        query.read(Items).await.unwrap_err().to_string().contains("was emptied or replaced")
    })
    .await;
}

#[tokio::test]
async fn a_user_who_cannot_create_the_table_of_rows_gets_the_sql() {
    let Some(url) = database("privileges") else { return };
    Postgres::new(&url).unwrap().open("shop", StoreId(1)).await.unwrap();
    sql(
        &url,
        "CREATE ROLE clerk LOGIN PASSWORD 'only-for-tests'; GRANT ALL ON process_hub_store, process_hub_children TO clerk",
    );
    let rows = Postgres::new(&url.replacen("test:", "clerk:", 1)).unwrap().rows().unwrap();
    for undo in ["REVOKE DELETE ON process_hub_rows FROM clerk", ""] {
        let error = rows.prepare().await.unwrap_err().to_string();
        sql(&url, error.split_once("must run: ").unwrap().1.rsplit_once("): ").unwrap().0);
        rows.prepare().await.unwrap();
        sql(&url, undo);
    }
}
