//! A node of the shop's next release, without the page. Only its orders differ from today's.

mod order;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use process_hub::admin::Admin;
use process_hub::durable::release::{Release, Types};
use process_hub::durable::store::AnyStore;
use process_hub::durable::{Log, Map};
use process_hub::gateway::{Exposed, Grant, Limits, Tokens, Verb};
use process_hub::prelude::*;
use process_hub::tcp::leave_on_signal;
use shop::kinds::{Charge, Item, Ledger, Payments, Refund};
use shop::provider;
use tokio::net::TcpListener;

use self::order::Order;

/// The flags that the deploy test gives to both releases.
#[derive(Parser)]
struct Options {
    #[arg(long)]
    port: u16,
    #[arg(long)]
    admin_port: u16,
    #[arg(long)]
    store: String,
    #[arg(long)]
    provider: String,
    #[arg(long)]
    name: String,
    #[arg(long)]
    listen: String,
    #[arg(long)]
    join: Vec<String>,
    /// Checks that this release can read the store, and exits
    #[arg(long)]
    check_store: bool,
}

fn release() -> Release {
    Release::new()
        .kind(Types::<Order>::new().activity::<Charge>().activity::<Refund>())
        .kind(Types::<Item>::new().map(Map::<String, u16>::new("taken")))
        .kind(Types::<Ledger>::new().log(Log::<(String, i64)>::new("entries")))
}

#[tokio::main]
async fn main() -> Result<()> {
    let log = std::env::var("RUST_LOG").unwrap_or("warn".into());
    tracing_subscriber::fmt()
        .with_env_filter(log)
        .with_writer(std::io::stderr)
        .init();
    let options = Options::parse();
    let token = std::env::var("SHOP_TOKEN")?;
    let store = AnyStore::from_url(&options.store)?;
    if options.check_store {
        let checked = release().check_store(&store, "shop").await?;
        println!("{} records and {} rows", checked.records, checked.rows);
        return Ok(checked.result?);
    }
    let listener = TcpListener::bind(("127.0.0.1", options.port)).await?;
    let node = Node::builder(options.name)
        .listen(options.listen)
        .join(options.join)
        .start()
        .await?;
    let payments: Payments = Arc::new(provider::Client::new(options.provider)?);
    let hub = node
        .hub(HubConfig::new("shop".parse()?))
        .durable::<Order>()
        .durable::<Item>()
        .durable::<Ledger>();
    let hub = hub.state_store(store).resource(payments).start().await?;

    let tokens = Tokens::default();
    let mut limits = Limits::default();
    tokens.insert(&token, Grant::new("clerk").allow(Order::KIND, "", Verb::ALL))?;
    limits.per_principal = limits.streams;
    let orders = Exposed::<Order>::public().search(["status", "cents", "item"]);
    let app: axum::Router = Gateway::new(hub).limits(limits).expose(orders).tokens(tokens).router()?;
    let operators = TcpListener::bind(("127.0.0.1", options.admin_port)).await?;
    let _admin = Admin::new(node.clone()).token(&token).serve(operators)?;
    tokio::select! {
        served = axum::serve(listener, app) => Ok(served?),
        left = leave_on_signal(&node).timeout(Duration::from_secs(48)) => Ok(left?),
    }
}
