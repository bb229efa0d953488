//! PostgreSQL, on the server that `.ci/servers` starts.

mod counter;
mod hosted;
#[cfg(feature = "json")]
mod inbox;
mod pooler;
#[cfg(feature = "json")]
mod schema;
mod server;
mod standby;
mod strings;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use process_hub_durable::StateStore;
use process_hub_durable::store::{AnyStore, Postgres, StoreId, conformance};

use self::counter::Load;
use self::server::{Transaction, close_connections, database, pooled, sql, variable};
use crate::support::{Items, add, assert_store_fails, cart, refusal, start, survives_a_crash, until};

#[tokio::test]
async fn conforms_over_tls() {
    let Some(url) = database("conformance") else { return };
    let url = format!("{url}?sslmode=verify-full&sslrootcert={}/authority.crt", variable("TEST_SERVERS"));
    conformance::run(|| Postgres::new(&url).unwrap()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mark_of_a_move_waits_for_an_open_write() {
    use process_hub_durable::DurableHub;
    use process_hub_durable::backup::Maintenance;

    let Some(url) = database("fence") else { return };
    let (_node, hub) = start(Postgres::new(&pooled(&url)).unwrap()).await;
    cart(&hub, "c").ask(add("tea")).await.unwrap();
    let token = hub.durables().begin_maintenance(Maintenance::Moved).await.unwrap().token;
    let open = Transaction::begin(&url, "UPDATE process_hub_children SET due = NULL WHERE id = 'c'");
    let error = hub
        .durables()
        .hold_maintenance(token, Maintenance::Moved)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("stays open") || error.contains("does not answer"), "{error}");
    drop(open);
    hub.durables().hold_maintenance(token, Maintenance::Moved).await.unwrap();
}

#[tokio::test]
async fn everything_survives_a_crash() {
    let Some(url) = database("crash") else { return };
    survives_a_crash(|| Postgres::new(&url).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_queues_cost_linearly() {
    let Some(_) = database("queues") else { return };
    crate::queues::large::costs_grow_linearly(|name| Postgres::new(&database(name).unwrap()).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_queues_delay_no_stranger() {
    let Some(url) = database("strangers") else { return };
    crate::queues::large::strangers_do_not_wait(Postgres::new(&url).unwrap()).await;
}

#[tokio::test]
async fn the_index_follows_releases_imports_and_a_move() {
    let Some((url, target)) = database("indexed").zip(database("indexed_target")) else { return };
    crate::index::follows_releases(|| Postgres::new(&url).unwrap(), |query| sql(&url, query)).await;
    crate::index::follows_imports_and_a_move(|| Postgres::new(&pooled(&target)).unwrap()).await;
}

#[tokio::test]
async fn an_unchanged_name_is_searched_through_a_roll_and_its_rollback() {
    let Some(url) = database("rolled") else { return };
    crate::releases::index::rolls_out_and_back(|| Postgres::new(&url).unwrap()).await;
}

#[cfg(feature = "json")]
#[tokio::test]
async fn the_check_of_a_store_finds_unreadable_values_and_writes_nothing() {
    let Some(url) = database("checked") else { return };
    let versions = || sql(&url, "SELECT string_agg(version::text, '' ORDER BY space, id) FROM process_hub_children");
    crate::releases::checks::finds_unreadable_values(|| Postgres::new(&url).unwrap(), versions).await;
}

#[tokio::test]
async fn a_user_who_cannot_create_the_index_gets_the_sql() {
    let Some(url) = database("index_privileges") else { return };
    Postgres::new(&url).unwrap().open("shop", StoreId(1)).await.unwrap();
    sql(
        &url,
        "CREATE ROLE seeker LOGIN PASSWORD 'only-for-tests'; GRANT ALL ON ALL TABLES IN SCHEMA public TO seeker",
    );

    let rows = Postgres::new(&url.replacen("test:", "seeker:", 1)).unwrap().rows().unwrap();
    for undo in ["REVOKE DELETE ON process_hub_index FROM seeker", ""] {
        let error = rows.index().unwrap().prepare("shop/order").await.unwrap_err().to_string();
        let statements = error.split_once("must run: ").unwrap().1.rsplit_once("): ").unwrap().0;
        for statement in statements.split(';') {
            _ = sql(&url, statement);
        }
        rows.index().unwrap().prepare("shop/order").await.unwrap();
        sql(&url, undo);
    }
}

#[tokio::test]
async fn a_long_transaction_refuses_the_index_once() {
    let Some(url) = database("index_dump") else { return };
    let [first, restarted] = [(); 2].map(|()| Postgres::new(&url).unwrap());
    let prepare = async |store: &Postgres| store.rows().unwrap().index().unwrap().prepare("shop/order").await;
    first.open("shop", StoreId(1)).await.unwrap();

    let dump = Transaction::begin(&url, "SELECT count(*) FROM process_hub_children");
    let error = prepare(&first).await.unwrap_err();
    assert!(
        error.to_string().contains("cannot be used") && error.to_string().contains("a long transaction"),
        "{error}"
    );

    drop(dump);
    assert_eq!(prepare(&first).await, Err(error));
    assert_eq!((prepare(&restarted).await, prepare(&first).await), (Ok(()), Ok(())));
}

#[tokio::test]
async fn unfit_servers_fail_the_start() {
    let Some(url) = database("unfit") else { return };
    sql(&url, "ALTER DATABASE unfit SET default_transaction_read_only = on");
    for (url, words) in [
        (url.replacen('@', "-wrong@", 1), "password authentication failed"),
        (format!("{url}-missing"), "does not exist"),
        (format!("{url}?sslmode=require"), "`sslrootcert=FILE`"),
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

    let query = cart(&hub, "c").with_timeout(Duration::from_millis(500));
    until("the query fails", async || {
        query
            .read(Items)
            .await
            .unwrap_err()
            .to_string()
            .contains("was emptied or replaced")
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

#[tokio::test]
async fn a_user_who_may_only_read_gets_the_sql() {
    let Some(url) = database("reader") else { return };
    Postgres::new(&url).unwrap().open("shop", StoreId(1)).await.unwrap();
    sql(
        &url,
        "CREATE ROLE reader LOGIN PASSWORD 'only-for-tests'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader",
    );

    let store = Postgres::new(&url.replacen("test:", "reader:", 1)).unwrap();
    for undo in ["REVOKE UPDATE ON process_hub_children FROM reader", ""] {
        let error = store.open("shop", StoreId(1)).await.unwrap_err().to_string();
        sql(&url, error.split_once("must run: ").unwrap().1.rsplit_once("): ").unwrap().0);
        store.open("shop", StoreId(1)).await.unwrap();
        sql(&url, undo);
    }
}

#[tokio::test]
async fn a_read_only_store_or_a_narrow_encoding_fails_the_start() {
    let Some(url) = database("narrow") else { return };
    start(Postgres::new(&url).unwrap()).await.0.shutdown().await;
    sql(&url, "CREATE DATABASE narrow_latin ENCODING LATIN1 TEMPLATE template0");
    assert!(
        refusal(Postgres::new(&format!("{url}_latin")).unwrap())
            .await
            .contains("its encoding LATIN1")
    );

    sql(&url, "ALTER DATABASE narrow SET default_transaction_read_only = on");
    assert!(refusal(Postgres::new(&url).unwrap()).await.contains("is read-only"));
}

#[tokio::test]
async fn rotated_passwords_are_read_again() {
    let Some(url) = database("rotated") else { return };
    sql(&url, "CREATE ROLE rotated LOGIN SUPERUSER PASSWORD 'first'");

    let file = tempfile::NamedTempFile::new().unwrap();
    let login = |login: &str| url.replacen("test:only-for-tests", login, 1);
    let latest = Arc::new(Mutex::new(login("rotated:first")));
    let source = latest.clone();
    let store = AnyStore::from_rotating_url(&login("rotated:first"), move || Some(source.lock().unwrap().clone()));
    let (_node, hub) = start(store.unwrap()).await;
    let filed = format!("{}?passfile={}", login("rotated"), file.path().display());
    let steps = [
        ("first", "half written".to_owned()),
        ("second", login("rotated:second")),
        ("third", filed.clone()),
        ("fourth", filed),
    ];

    for (len, (password, text)) in (1..).zip(steps) {
        sql(&url, &format!("ALTER ROLE rotated PASSWORD '{password}'"));
        std::fs::write(&file, format!("*:*:*:*:{password}")).unwrap();
        *latest.lock().unwrap() = text;
        close_connections(&url);
        assert_eq!(cart(&hub, "c").ask(add("tea")).await, Ok(len));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_rows_delay_only_their_children() {
    let Some(url) = database("locked") else { return };
    for way in [url.clone(), pooled(&url)] {
        let (node, hub) = counter::start(&Postgres::new(&way).unwrap()).await;
        let mut load = Load::start(&hub, 10, Duration::from_millis(5));
        load.advance(0, 1).await;
        let began = Instant::now();
        load.advance(0, 100).await;

        let free = began.elapsed();
        let began = Instant::now();
        let lock = Transaction::begin(&url, "SELECT FROM process_hub_children WHERE id IN ('0', '1') FOR UPDATE");
        load.advance(2, 100).await;
        println!("100 calls each took {free:?}, and {:?} beside two locked rows", began.elapsed());
        drop(lock);
        load.advance(0, 1).await;
        load.end().await;
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_locked_table_is_named() {
    let Some(url) = database("locked_table") else { return };
    let (_node, hub) = start(Postgres::new(&url).unwrap()).await;
    let _lock = Transaction::begin(&url, "LOCK process_hub_children");
    assert_store_fails(&hub, "c", "another transaction holds a lock").await;
}
