//! Idempotency keys in a user's service with default settings. Each call is made by a new process of the service.

use std::path::Path;
use std::process::Command;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_tcp::Node;
use process_hub_typed::HubConfig;
use serde::{Deserialize, Serialize};

/// The key and the amount of a deposit. In a process of the service, they follow the name of its release.
const DEPOSIT: &str = "SERVICE_DEPOSIT";
const STORE: &str = "SERVICE_STORE";

#[derive(Default, Serialize, Deserialize)]
struct Account<const HAS_BUG: bool>(u32);

impl<const HAS_BUG: bool> Durable for Account<HAS_BUG> {
    const KIND: &'static str = "account";
    type Message = u32;
    type Query = ();
    type Reply = u32;

    async fn handle(&mut self, amount: u32, _: &mut Turn<Self>) -> u32 {
        self.0 += amount;
        assert!(!HAS_BUG, "a bug");
        self.0
    }

    fn query(&self, (): ()) -> u32 {
        self.0
    }
}

async fn serve<const HAS_BUG: bool>(key: &str, amount: u32) {
    let store = Sqlite::open(std::env::var(STORE).unwrap());
    let node = Node::builder("n1").start().await.unwrap();
    let hub = node.hub(HubConfig::new("bank".parse().unwrap())).state_store(store);
    let hub = hub.durable::<Account<HAS_BUG>>().start().await.unwrap();

    let account = hub.durable_ref::<Account<HAS_BUG>>("ann").unwrap();
    let reply = account.call_once(key, amount).await.map_err(|error| error.kind());
    println!("\noutcome: {reply:?}, balance {}", account.query(()).await.unwrap());
    node.shutdown().await;
}

/// If [`deposit`] has started this process, runs the service and then exits.
fn serve_if_asked() {
    let Ok(words) = std::env::var(DEPOSIT) else { return };
    let [release, key, amount] = Vec::from_iter(words.split(' '))[..] else { panic!("{words}") };

    let runtime = tokio::runtime::Runtime::new().unwrap();
    match release {
        "bad" => runtime.block_on(serve::<true>(key, amount.parse().unwrap())),
        _ => runtime.block_on(serve::<false>(key, amount.parse().unwrap())),
    }
    std::process::exit(0);
}

fn deposit(dir: &Path, words: &str) -> String {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(DEPOSIT, words)
        .env(STORE, dir.join("bank.db"))
        .output()
        .unwrap();

    let printed = String::from_utf8_lossy(&output.stdout);
    let outcome = printed.lines().find_map(|line| line.strip_prefix("outcome: "));
    outcome.unwrap_or_else(|| panic!("{output:?}")).to_owned()
}

#[test]
fn a_used_key_refuses_another_deposit() {
    serve_if_asked();
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(deposit(dir.path(), "good k1 5"), "Ok(5), balance 5");
    assert_eq!(deposit(dir.path(), "good k1 70"), "Err(KeyReused), balance 5");
    assert_eq!(deposit(dir.path(), "good k1 5"), "Ok(5), balance 5");
}

#[test]
fn a_rollback_heals_a_caller_that_repeats_under_its_key() {
    serve_if_asked();
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(deposit(dir.path(), "bad k1 5"), "Err(Failed), balance 0");
    assert_eq!(deposit(dir.path(), "good k1 5"), "Ok(5), balance 5");
    assert_eq!(deposit(dir.path(), "bad k1 5"), "Ok(5), balance 5");
}
