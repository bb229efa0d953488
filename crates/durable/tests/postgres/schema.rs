//! The inbox's schema after copies and upgrades, and its cost in an application's transaction.

use std::process::Command;

use process_hub_durable::__private;
use process_hub_durable::store::Postgres;
use process_hub_durable::{DurableHub, StateStore};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{Hub, NodeHandle, Runtime};

use super::server::{Transaction, database, sql};
use crate::inbox::{arguments, has, item};
use crate::support::{start, until};

const FUNCTION: &str = "FUNCTION process_hub_send(text, text, text, text, text)";

async fn ready(url: &str) -> (NodeHandle, Hub) {
    let (node, hub) = start(Postgres::new(url).unwrap()).await;
    hub.ready().await.unwrap();
    (node, hub)
}

/// A store with the first version of the functions.
async fn old_store(url: &str) {
    ready(url).await.0.shutdown().await;
    sql(url, &include_str!("../data/inbox-1.sql").replace('@', "public"));
}

fn send(name: &str) -> String {
    format!("SELECT process_hub_send{};", arguments(&item("c", name)))
}

fn is_refused(url: &str, role: &str) -> bool {
    let done = Command::new("psql")
        .args([url, "-Xc", &format!("SET ROLE {role}; {}", send(role))])
        .output()
        .unwrap();
    String::from_utf8_lossy(&done.stderr).contains("permission denied")
}

fn doubtful_senders(hub: &Hub) -> Option<String> {
    let layer = Layer::of(hub);
    layer
        .vitals()
        .symptoms(layer.now())
        .into_iter()
        .find(|it| it.check == "inbox_senders")
        .map(|it| it.message)
}

#[tokio::test]
async fn after_a_copy_no_stranger_sends_and_messages_keep_their_order() {
    let Some(url) = database("schema_source") else { return };
    let copy = |options: &str| {
        let target = database("schema_copy").unwrap();
        let dump = format!("pg_dump --no-acl --no-owner {options} {url} | psql -qXv ON_ERROR_STOP=1 {target}");
        assert!(Command::new("sh").args(["-c", &dump]).output().unwrap().status.success());
        target
    };
    ready(&url).await.0.shutdown().await;
    sql(&url, &format!("CREATE ROLE stranger; CREATE ROLE friend; {}", send("tea")));
    let target = copy("--exclude-table-data process_hub_inbox_number");
    assert!(is_refused(&target, "stranger"), "the function needs no node to refuse");
    sql(&target, &format!("GRANT EXECUTE ON {FUNCTION} TO friend; SET ROLE friend; {}", send("jam")));
    let (node, hub) = ready(&target).await;
    has(&hub, "c", &["tea", "jam"]).await;
    node.shutdown().await;

    sql(&url, &include_str!("../data/inbox-1.sql").replace('@', "public"));
    // The message stays in the inbox until the test ends its pause.
    sql(&url, "UPDATE process_hub_inbox SET retry_ms = sent_ms + 600000");
    sql(&url, "SELECT setval('process_hub_inbox_number', min(number) - 9) FROM process_hub_inbox");
    for options in ["", "-t 'process_hub*'", "-t 'process_hub*' -T 'process_hub_inbox_*'"] {
        let target = copy(options);
        let (node, hub) = ready(&target).await;
        assert!(is_refused(&target, "stranger"), "{options}");

        sql(&target, &format!("{} UPDATE process_hub_inbox SET retry_ms = 0", send("jam")));
        has(&hub, "c", &["tea", "jam"]).await;
        assert_eq!(__private::inbox_repair(&hub.durables(),).await, Ok(None));
        node.shutdown().await;
    }
}

#[tokio::test]
async fn default_privileges_are_revoked_from_a_new_function_and_reported_for_an_old_one() {
    let Some(url) = database("schema_defaults") else { return };
    sql(
        &url,
        "CREATE ROLE web; CREATE ROLE api; ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO web, api",
    );
    old_store(&url).await;
    assert!(is_refused(&url, "web"));

    sql(
        &url,
        &format!("GRANT EXECUTE ON {FUNCTION} TO web, api; GRANT SELECT (hub) ON process_hub_inboxes TO api"),
    );

    let (_node, hub) = ready(&url).await;
    until("the unconfirmed role is named", async || {
        doubtful_senders(&hub).is_some_and(|it| it.ends_with(": web"))
    })
    .await;
    assert!(!is_refused(&url, "api"));
    has(&hub, "c", &["api"]).await;
}

#[tokio::test]
async fn a_deliberate_grant_to_all_roles_is_kept_and_reported() {
    let Some(url) = database("schema_public") else { return };
    old_store(&url).await;
    sql(&url, &format!("CREATE ROLE anyone; GRANT EXECUTE ON {FUNCTION} TO PUBLIC"));
    let (_node, hub) = ready(&url).await;
    until("the grant is named", async || doubtful_senders(&hub).is_some_and(|it| it.ends_with(": PUBLIC"))).await;
    assert!(!is_refused(&url, "anyone"));
}

/// The pages that a connection's hundredth send reads.
fn pages(url: &str) -> u32 {
    let sends = format!("BEGIN; {} EXPLAIN (ANALYZE, BUFFERS) {}", send("tea").repeat(99), send("tea"));
    let plan = sql(url, &sends);
    let counts = plan.lines().find(|line| line.contains("Buffers")).unwrap().split(' ');
    counts
        .filter_map(|it| it.strip_prefix("hit=").or(it.strip_prefix("read="))?.parse::<u32>().ok())
        .sum()
}

#[tokio::test]
async fn a_send_reads_few_pages_once_a_node_has_replaced_the_old_function() {
    let Some(url) = database("schema_pages") else { return };
    old_store(&url).await;
    let children = "SELECT 'other/cart', n, 0, '', 1e15, false, '' FROM generate_series(1, 20000) n";
    sql(&url, &format!("INSERT INTO process_hub_children {children}; ANALYZE"));

    let before = pages(&url);
    let open = Transaction::begin(&url, &send("open"));
    let _node = ready(&url).await;
    drop(open);
    assert!(before > 100 && pages(&url) < 20, "{before} pages before, and {} now", pages(&url));
}

#[tokio::test]
async fn an_open_sender_does_not_block_the_first_index_and_bytes_are_json() {
    let Some(url) = database("schema_index") else { return };
    let (_node, hub) = ready(&url).await;
    let _open = Transaction::begin(&url, &send("open"));

    Postgres::new(&url)
        .unwrap()
        .rows()
        .unwrap()
        .index()
        .unwrap()
        .prepare("shop/order")
        .await
        .unwrap();
    sql(&url, "CREATE DOMAIN raw AS bytea");

    let types = ["bytea", "raw", "json", "varchar"];
    for name in types {
        sql(&url, &send(name).replace("');", &format!("'::{name});")));
    }
    has(&hub, "c", &types).await;
}
