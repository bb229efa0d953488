//! One node of the shop, with its gateway and its page: `cargo run -p shop`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::http::header::CONTENT_TYPE;
use axum::response::Html;
use axum::routing::get;
use clap::Parser;
use process_hub::admin::Admin;
use process_hub::durable::store::AnyStore;
use process_hub::gateway::{Exposed, Grant, Limits, Tokens, Verb};
use process_hub::prelude::*;
use process_hub::tcp::leave_on_signal;
use shop::kinds::{self, Item, Ledger, Order, Payments};
use shop::provider;
use tokio::net::TcpListener;

/// The pretend provider answers within this time.
const PROVIDER_DELAY: Duration = Duration::from_secs(3);

/// Runs one node of the shop. Its gateway takes the token in SHOP_TOKEN, or else a random one.
#[derive(Parser)]
struct Options {
    /// The port of the page and the gateway, on loopback
    #[arg(long, default_value_t = 8_100)]
    port: u16,
    /// The port of the operator's page and API, on loopback [default: a free one]
    #[arg(long)]
    admin_port: Option<u16>,
    /// A `postgres://` URL needs the feature `postgres`
    #[arg(long, default_value = "sqlite:shop.db")]
    store: String,
    /// The payment provider's URL [default: a pretend one in this process]
    #[arg(long)]
    provider: Option<String>,
    /// This node's name
    #[arg(long, default_value = "n1")]
    name: String,
    /// Where it listens for other nodes
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: String,
    /// Where other nodes reach it, if that differs
    #[arg(long)]
    advertise: Option<String>,
    /// The addresses of other nodes
    #[arg(long, value_delimiter = ',')]
    join: Vec<String>,
    /// A file with the cluster's secret [default: this user's, in ~/.process-hub]
    #[arg(long)]
    cookie_file: Option<std::path::PathBuf>,
    /// The highest protocol version to speak: that of the previous release, for as long as you may go back to it
    #[arg(long)]
    max_protocol: Option<u16>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let log = std::env::var("RUST_LOG").unwrap_or("warn".into());
    tracing_subscriber::fmt()
        .with_env_filter(log)
        .with_writer(std::io::stderr)
        // By default, this subscriber panics when it cannot write.
        .log_internal_errors(false)
        .init();

    let options = Options::parse();
    let listener = TcpListener::bind(("127.0.0.1", options.port))
        .await
        .context("choose another --port")?;
    let url = format!("http://{}", listener.local_addr()?);

    let mut config = HubConfig::new("shop".parse()?);
    config.first_start = options.join.is_empty();

    let mut node = Node::builder(options.name).listen(options.listen).join(options.join);
    if let Some(file) = options.cookie_file {
        node = node.cookie(std::fs::read_to_string(file).context("name a readable --cookie-file")?.trim());
    }
    if let Some(version) = options.max_protocol {
        node = node.max_protocol(version);
    }
    if let Some(address) = options.advertise {
        node = node.advertise(address);
    }
    let node = node.start().await?;

    let provider_url = options.provider.unwrap_or(format!("{url}/provider"));
    let payments: Payments = Arc::new(provider::Client::new(provider_url)?);
    let hub = kinds::register(node.hub(config))
        .state_store(AnyStore::from_url(&options.store)?)
        .resource(payments);

    let random = format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?);
    let token = std::env::var("SHOP_TOKEN").unwrap_or(random);

    let hub = hub.start().await?;
    let app = gateway(hub, &token)?
        .router()?
        .route("/", get(Html(include_str!("../page/index.html"))))
        .route("/shop.js", get(([(CONTENT_TYPE, "text/javascript")], include_str!("../page/shop.js"))))
        .nest("/provider", provider::server(Arc::default(), PROVIDER_DELAY));
    println!("The shop is open: {url}/#{token}");

    let operators = TcpListener::bind(("127.0.0.1", options.admin_port.unwrap_or(0))).await?;
    println!("The operator's page takes the same token: http://{}", operators.local_addr()?);
    let _admin = Admin::new(node.clone()).token(&token).serve(operators)?;

    tokio::select! {
        served = axum::serve(listener, app) => Ok(served?),
        left = leave_on_signal(&node) => Ok(left?),
    }
}

/// Outsiders reach only the methods marked `public`, so none can forge the result of a charge.
fn gateway(hub: Hub, token: &str) -> Result<Gateway> {
    let tokens = Tokens::default();
    let clerk = Grant::new("clerk")
        .allow(Order::KIND, "", Verb::ALL)
        .allow(Item::KIND, "", Verb::ALL)
        .allow(Ledger::KIND, "", Verb::ALL);
    tokens.insert(token, clerk)?;

    // The clerk is the only principal, so it may take all of the gateway.
    let mut limits = Limits::default();
    limits.per_principal = limits.streams;

    Ok(Gateway::new(hub)
        .limits(limits)
        .expose(Exposed::<Order>::public().search(["status", "cents"]).events())
        .expose(Exposed::<Item>::public())
        .expose(Exposed::<Ledger>::public().events())
        .tokens(tokens))
}
