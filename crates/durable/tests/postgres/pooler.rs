//! PgBouncer in transaction mode.

use std::time::Duration;

use process_hub_durable::store::{Postgres, conformance};

use super::counter::{self, Load};
use super::server::{Transaction, database, pooled, sql, variable};
use crate::support::{add, cart, start, survives_a_crash};

#[tokio::test]
async fn conforms_and_leaves_no_state() {
    let Some(url) = database("pooled") else { return };
    let url = format!("{}?sslrootcert={}/authority.crt", pooled(&url), variable("TEST_SERVERS"));
    conformance::run(|| Postgres::new(&url).unwrap()).await.unwrap();

    // Each open transaction holds one of the pooler's six connections. PgBouncer sets the first three itself.
    let check = "DO $$ BEGIN
        ASSERT NOT EXISTS (SELECT FROM pg_settings WHERE source = 'session' AND setting <> reset_val
            AND name NOT IN ('application_name', 'client_encoding', 'TimeZone'));
        ASSERT NOT EXISTS (SELECT FROM pg_prepared_statements);
        ASSERT NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid());
    END $$";
    drop([(); 6].map(|()| Transaction::begin(&url, check)));
}

#[tokio::test]
async fn everything_survives_a_crash() {
    let Some(url) = database("pooled_crash") else { return };
    survives_a_crash(|| Postgres::new(&pooled(&url)).unwrap()).await;
}

#[tokio::test]
async fn a_direct_connection_is_not_taken_for_a_pooler() {
    let Some(url) = database("direct") else { return };
    let (_node, hub) = start(Postgres::new(&url).unwrap()).await;
    sql(
        &url,
        "CREATE FUNCTION direct() RETURNS trigger LANGUAGE plpgsql AS
         $$ BEGIN ASSERT EXISTS (SELECT FROM pg_prepared_statements); RETURN NULL; END $$;
         CREATE TRIGGER direct BEFORE INSERT ON process_hub_children EXECUTE FUNCTION direct()",
    );
    assert_eq!(cart(&hub, "c").ask(add("tea")).await, Ok(1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn calls_are_exact_under_load() {
    for callers in [1, 64] {
        let Some(url) = database(&format!("rate_{callers}")) else { return };
        for (way, url) in [("direct", url.clone()), ("pooled", pooled(&url))].iter().cycle().take(6) {
            let (node, hub) = counter::start(&Postgres::new(url).unwrap()).await;
            let load = Load::start(&hub, callers, Duration::ZERO);
            tokio::time::sleep(Duration::from_secs(3)).await;
            println!("{callers} callers, {way}: {} calls a second", load.end().await / 3);
            node.shutdown().await;
        }
    }
}
