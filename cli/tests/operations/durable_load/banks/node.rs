//! The messages and the node that the banks share.

use std::error::Error;

use clap::Parser;
use process_hub_durable::Budget;
use process_hub_durable::prelude::*;
use process_hub_durable::store::AnyStore;
use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Add(i64),
    Later { add: i64, after_ms: u64 },
    Credit { from: String, amount: i64 },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    Get,
    /// The sum of the additions.
    Added,
    /// The sum of the credits from this child.
    Credits(String),
}

/// The arguments that the tests give to `process-hub node`.
#[derive(Parser)]
struct Args {
    _command: String,
    #[arg(long)]
    name: String,
    #[arg(long)]
    log: String,
    #[arg(long)]
    listen: String,
    #[arg(long)]
    admin: String,
    #[arg(long)]
    advertise: Option<String>,
    #[arg(long)]
    join: Vec<String>,
    #[arg(long)]
    cookie_file: Option<String>,
    #[arg(long)]
    awake_children: usize,
    #[arg(long)]
    max_protocol: Option<u16>,
    #[arg(long = "leave-timeout")]
    _leave_timeout: String,
}

#[tokio::main]
pub(crate) async fn run<D: Durable>() -> Result<(), Box<dyn Error>> {
    let args = Args::parse();
    let mut budget = Budget::default();
    budget.children = args.awake_children;
    tracing_subscriber::fmt()
        .with_env_filter(args.log)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();

    let node = process_hub_tcp::Node::builder(args.name).listen(args.listen);
    let node = args.advertise.into_iter().fold(node, |node, address| node.advertise(address));
    let node = args
        .max_protocol
        .into_iter()
        .fold(node, |node, version| node.max_protocol(version));
    let node = match args.cookie_file {
        Some(file) => node.cookie(std::fs::read_to_string(file)?.trim()),
        None => node,
    };
    let node = node.join(args.join).start().await?;

    let store = AnyStore::from_url(&std::env::var("PROCESS_HUB_STORE")?)?;
    node.hub(HubConfig::new("demo".parse()?))
        .state_store(store)
        .durable_budget(budget)
        .durable::<D>()
        .start()
        .await?;

    let listener = tokio::net::TcpListener::bind(args.admin).await?;
    tracing::info!(listen = %node.listens_at(), admin = %format_args!("http://{}", listener.local_addr()?), "the node runs");
    let _server = process_hub_admin::Admin::new(node.clone()).serve(listener)?;
    Ok(process_hub_admin::leave_on_signal(&node).await?)
}
